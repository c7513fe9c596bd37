//! Small real file systems for tests: tmpfs, and images on a loop device. They require root;
//! without it a test is skipped.

use std::fs::{self, File};
use std::io::Write;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use spanlog::disk::{Disk, OsDisk};

/// A mounted file system, unmounted when it is dropped.
#[derive(Debug)]
pub struct Mount {
    dir: PathBuf,
    mounted: bool,
}

/// A frozen file system, thawed when this is dropped.
#[derive(Debug)]
pub struct Frozen<'a>(&'a Mount);

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        if let Err(error) = run("fsfreeze", &["-u", utf8(&self.0.dir)]) {
            eprintln!("{error}");
        }
    }
}

/// The file system on a loop device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Can reserve blocks.
    Ext4,
    /// Cannot reserve blocks.
    Ext2,
    /// Copy-on-write: overwriting a reserved block allocates a new one.
    Btrfs,
}

/// How long to wait for another process to close its files.
const PATIENCE: Duration = Duration::from_secs(120);

/// Runs a program and waits for it. An error contains its standard error output.
fn run(program: &str, arguments: &[&str]) -> Result<(), String> {
    let path = format!("{}:/usr/sbin:/sbin", std::env::var("PATH").unwrap_or_default());
    // `remount` compares the messages, so they must not be translated.
    let output =
        Command::new(program).args(arguments).env("PATH", path).env("LC_ALL", "C").output();
    let output = output.map_err(|error| format!("{program}: {error}"))?;
    if !output.status.success() {
        return Err(format!("{program}: {}", String::from_utf8_lossy(&output.stderr).trim()));
    }
    Ok(())
}

fn utf8(path: &Path) -> &str {
    path.to_str().expect("temporary paths are UTF-8")
}

impl Mount {
    /// Creates the directory `dir` and mounts a tmpfs of `bytes` bytes there.
    pub fn tmpfs(dir: &Path, bytes: u64) -> Result<Self, String> {
        fs::create_dir_all(dir).map_err(|error| error.to_string())?;
        run("mount", &["-t", "tmpfs", "-o", &format!("size={bytes}"), "spanlog-test", utf8(dir)])?;
        Ok(Self { dir: dir.to_owned(), mounted: true })
    }

    /// Creates the directory `dir` and mounts an image of `bytes` bytes there. The image is next to
    /// `dir`.
    pub fn image(dir: &Path, kind: Kind, bytes: u64) -> Result<Self, String> {
        fs::create_dir_all(dir).map_err(|error| error.to_string())?;
        let image = dir.with_extension("image");
        let file = File::create(&image).map_err(|error| error.to_string())?;
        file.set_len(bytes).map_err(|error| error.to_string())?;
        match kind {
            Kind::Ext4 => run("mkfs.ext4", &["-q", "-F", "-m", "0", utf8(&image)])?,
            Kind::Ext2 => run("mkfs.ext2", &["-q", "-F", "-m", "0", utf8(&image)])?,
            Kind::Btrfs => run("mkfs.btrfs", &["-q", utf8(&image)])?,
        }
        run("mount", &["-o", "loop", utf8(&image), utf8(dir)])?;
        Ok(Self { dir: dir.to_owned(), mounted: true })
    }

    /// Creates the directory `dir` and mounts this file system there too.
    pub fn bind(&self, dir: &Path) -> Result<Self, String> {
        fs::create_dir_all(dir).map_err(|error| error.to_string())?;
        run("mount", &["--bind", utf8(&self.dir), utf8(dir)])?;
        Ok(Self { dir: dir.to_owned(), mounted: true })
    }

    /// Makes all writes to the file system wait until the result is dropped.
    #[must_use]
    pub fn freeze(&self) -> Frozen<'_> {
        run("fsfreeze", &["-f", utf8(&self.dir)]).expect("cannot freeze the file system");
        Frozen(self)
    }

    /// Shuts ext4 down without a flush, as if its device had died. Reads fail too from now on.
    pub fn shut_down(&self) {
        const EXT4_IOC_SHUTDOWN: u32 = 0x8004_587d;
        const NO_LOG_FLUSH: u32 = 2;
        let dir = File::open(&self.dir).expect("the file system is mounted");
        let flags = NO_LOG_FLUSH;
        // SAFETY: the descriptor is open, and the call only reads the flags.
        let code =
            unsafe { libc::ioctl(dir.as_raw_fd(), EXT4_IOC_SHUTDOWN as _, &raw const flags) };
        assert_eq!(code, 0, "cannot shut the file system down");
    }

    /// Copies the device of a mounted image atomically. Requires: the image is on btrfs.
    pub fn copy_device(&self, number: u64) -> Result<(), String> {
        let device = self.dir.with_extension("image");
        let copy = self.copy(number);
        run("cp", &["--reflink=always", utf8(&device), utf8(&copy)])
    }

    /// Mounts copy `number` instead of the device.
    pub fn mount_copy(&mut self, number: u64) -> Result<(), String> {
        self.unmount();
        run("mount", &["-o", "loop", utf8(&self.copy(number)), utf8(&self.dir)])?;
        self.mounted = true;
        Ok(())
    }

    fn copy(&self, number: u64) -> PathBuf {
        self.dir.with_extension(format!("copy-{number}"))
    }

    /// Returns the mount point.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Flushes the file system, and returns the bytes that its device has received so far.
    #[must_use]
    pub fn written_bytes(&self) -> u64 {
        run("sync", &["-f", utf8(&self.dir)]).expect("cannot flush the file system");
        let device = fs::metadata(&self.dir).expect("the file system is mounted").dev();
        let path = format!(
            "/sys/dev/block/{}:{}/stat",
            libc::major(device as _),
            libc::minor(device as _)
        );
        let counters = fs::read_to_string(path).expect("the file system has a device");
        let sectors = counters.split_whitespace().nth(6).and_then(|text| text.parse::<u64>().ok());
        512 * sectors.expect("the seventh number counts written sectors")
    }

    /// Remounts with other options, such as `ro`, or `abort`, which makes ext4 behave as after an
    /// I/O error.
    pub fn remount(&self, options: &str) -> Result<(), String> {
        let began = Instant::now();
        let options = format!("remount,{options}");
        loop {
            match run("mount", &["-o", &options, utf8(&self.dir)]) {
                // A child process of another test may hold this test's files until it calls exec.
                Err(error) if error.contains("busy") && began.elapsed() < PATIENCE => {
                    thread::sleep(Duration::from_millis(50));
                }
                outcome => return outcome,
            }
        }
    }

    /// Waits until at least `bytes` are free. Deleted files occupy space for a moment if another
    /// test is starting a child process, which inherits all open descriptors.
    pub fn wait_for_space(&self, bytes: u64) {
        let free = || OsDisk::new().space(&self.dir).expect("the file system is mounted").available;
        let began = Instant::now();
        while free() < bytes {
            assert!(began.elapsed() < PATIENCE, "{} bytes are free, expected {bytes}", free());
            thread::sleep(Duration::from_millis(10));
        }
    }

    /// Unmounts the file system and keeps the empty directory.
    pub fn unmount(&mut self) {
        if std::mem::take(&mut self.mounted) {
            // Lazy, because a failing test may still have files open.
            if let Err(error) = run("umount", &["-l", utf8(&self.dir)]) {
                eprintln!("{error}");
            }
        }
    }

    /// Writes a file until the file system is full, and returns its path.
    #[must_use]
    pub fn fill(&self) -> PathBuf {
        let path = self.dir.join("ballast");
        let mut file = File::create(&path).expect("create failed");
        for size in [64 * 1024, 4096, 512, 1] {
            let chunk = vec![1; size];
            while file.write_all(&chunk).is_ok() {}
        }
        // With delayed allocation, only fsync reports that no blocks are left.
        drop(file.sync_all());
        path
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        self.unmount();
    }
}

/// Returns the mounted file system, or prints that the test is skipped.
pub fn mounted<T>(test: &str, outcome: Result<T, String>) -> Option<T> {
    outcome.inspect_err(|why| println!("skipped: {test}: {why}")).ok()
}
