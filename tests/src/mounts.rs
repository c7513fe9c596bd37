//! Small real file systems for tests: tmpfs, and images on a loop device. They require root;
//! without it a test is skipped.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use spanlog::internal::disk::{Disk, OsDisk};

/// A mounted file system, unmounted when it is dropped.
#[derive(Debug)]
pub struct Mount {
    dir: PathBuf,
    mounted: bool,
    /// The path of a loop device that outlives its mounts, and the file that keeps it attached.
    device: Option<(String, File)>,
}

/// A frozen file system, thawed when this is dropped.
#[derive(Debug)]
pub struct Frozen {
    /// Dropping the sender lets the thread thaw. It returns false if its patience ended first.
    thawer: Option<(Sender<()>, JoinHandle<bool>)>,
}

impl Drop for Frozen {
    fn drop(&mut self) {
        let Some((sender, thawer)) = self.thawer.take() else { return };
        drop(sender);
        let is_in_time = thawer.join().expect("thawing does not panic");
        assert!(is_in_time || thread::panicking(), "a call waited for the frozen file system");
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
    /// Answers no call once it is shut down, not even from its caches. Needs 300 MiB.
    Xfs,
    /// As older systems create it. It overwrites in place, so it is written through mappings.
    XfsWithoutReflinks,
}

/// How long to wait for another process to close its files, and for a test to thaw its disk.
const PATIENCE: Duration = Duration::from_secs(120);

/// Runs a program and waits for it. An error contains its standard error output.
fn run(program: &str, arguments: &[&str]) -> Result<(), String> {
    output_of(program, arguments).map(drop)
}

/// Like [`run`], but returns the standard output.
fn output_of(program: &str, arguments: &[&str]) -> Result<String, String> {
    let path = format!("{}:/usr/sbin:/sbin", std::env::var("PATH").unwrap_or_default());
    // `run_when_idle` compares the messages, so they must not be translated.
    let output =
        Command::new(program).args(arguments).env("PATH", path).env("LC_ALL", "C").output();
    let output = output.map_err(|error| format!("{program}: {error}"))?;
    if !output.status.success() {
        return Err(format!("{program}: {}", String::from_utf8_lossy(&output.stderr).trim()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Like [`run`], but waits while the file system is busy. A child process of another test may hold
/// this test's files until it calls exec, and a closed store may have left a slow call behind.
fn run_when_idle(program: &str, arguments: &[&str]) -> Result<(), String> {
    let began = Instant::now();
    loop {
        match run(program, arguments) {
            Err(error) if error.contains("busy") && began.elapsed() < PATIENCE => {
                thread::sleep(Duration::from_millis(50));
            }
            outcome => return outcome,
        }
    }
}

/// Creates the directory `dir` and an empty image next to it, whose path it returns.
fn create_image(dir: &Path, bytes: u64) -> Result<PathBuf, String> {
    fs::create_dir_all(dir).map_err(|error| error.to_string())?;
    let image = dir.with_extension("image");
    let file = File::create(&image).map_err(|error| error.to_string())?;
    file.set_len(bytes).map_err(|error| error.to_string())?;
    Ok(image)
}

/// Keeps `mkfs.btrfs` and the unmounting of other tests apart: it examines each mounted loop
/// device, and fails if one is detached meanwhile. Returns `None` if there are no such devices.
fn lock_loop_devices(operation: libc::c_int) -> Option<File> {
    let control = File::open("/dev/loop-control").ok()?;
    // SAFETY: the descriptor is open.
    let code = unsafe { libc::flock(control.as_raw_fd(), operation) };
    assert_eq!(code, 0, "cannot lock the loop devices: {}", io::Error::last_os_error());
    Some(control)
}

fn make_file_system(kind: Kind, device: &str) -> Result<(), String> {
    match kind {
        Kind::Ext4 => run("mkfs.ext4", &["-q", "-F", "-m", "0", device]),
        Kind::Ext2 => run("mkfs.ext2", &["-q", "-F", "-m", "0", device]),
        Kind::Btrfs => {
            let _locked = lock_loop_devices(libc::LOCK_EX);
            run("mkfs.btrfs", &["-q", device])
        }
        Kind::Xfs => run("mkfs.xfs", &["-q", device]),
        Kind::XfsWithoutReflinks => run("mkfs.xfs", &["-q", "-m", "reflink=0", device]),
    }
}

fn utf8(path: &Path) -> &str {
    path.to_str().expect("temporary paths are UTF-8")
}

impl Mount {
    /// Creates the directory `dir` and mounts a tmpfs of `bytes` bytes there.
    pub fn tmpfs(dir: &Path, bytes: u64) -> Result<Self, String> {
        fs::create_dir_all(dir).map_err(|error| error.to_string())?;
        run("mount", &["-t", "tmpfs", "-o", &format!("size={bytes}"), "spanlog-test", utf8(dir)])?;
        Ok(Self { dir: dir.to_owned(), mounted: true, device: None })
    }

    /// Creates the directory `dir` and mounts an image of `bytes` bytes there. The image is next to
    /// `dir`.
    pub fn image(dir: &Path, kind: Kind, bytes: u64) -> Result<Self, String> {
        let image = create_image(dir, bytes)?;
        make_file_system(kind, utf8(&image))?;
        run("mount", &["-o", "loop", utf8(&image), utf8(dir)])?;
        Ok(Self { dir: dir.to_owned(), mounted: true, device: None })
    }

    /// Like [`Mount::image`], with sectors of 4 KiB and without a cache below the device. So an
    /// unreadable block of the image is exactly one bad sector.
    pub fn uncached_image(dir: &Path, kind: Kind, bytes: u64) -> Result<Self, String> {
        let image = create_image(dir, bytes)?;
        let attach = ["--find", "--show", "--sector-size=4096", "--direct-io=on", utf8(&image)];
        let device = output_of("losetup", &attach)?;
        let file = File::open(&device).map_err(|error| error.to_string());
        // This takes effect when the file is closed, even if the test is killed.
        run("losetup", &["--detach", &device])?;
        let file = file?;
        make_file_system(kind, &device)?;
        run("mount", &[&device, utf8(dir)])?;
        Ok(Self { dir: dir.to_owned(), mounted: true, device: Some((device, file)) })
    }

    /// Mounts two partitions of one image, of `bytes` bytes each, below the new directory `dir`.
    pub fn partitions(dir: &Path, bytes: u64) -> Result<[Self; 2], String> {
        let image = create_image(dir, 2 * bytes)?;
        let device = output_of("losetup", &["--find", "--show", "--partscan", utf8(&image)])?;
        let file = File::open(&device).map_err(|error| error.to_string());
        run("losetup", &["--detach", &device])?;
        let _file = file?;
        let sectors = bytes / 512;
        let mount = |number: u64| {
            let numbers = [number, (number - 1) * sectors, sectors].map(|one| one.to_string());
            run("addpart", &[&device, &numbers[0], &numbers[1], &numbers[2]])?;
            // A container gets no node for it.
            let name = device.trim_start_matches("/dev/");
            let id = fs::read_to_string(format!("/sys/class/block/{name}p{number}/dev"));
            let id = id.map_err(|error| error.to_string())?;
            let (major, minor) = id.trim().split_once(':').expect("a device has two numbers");
            let node = dir.join(format!("node{number}"));
            run("mknod", &[utf8(&node), "b", major, minor])?;
            make_file_system(Kind::Ext4, utf8(&node))?;
            let point = dir.join(&numbers[0]);
            fs::create_dir(&point).map_err(|error| error.to_string())?;
            run("mount", &[utf8(&node), utf8(&point)])?;
            Ok::<_, String>(Self { dir: point, mounted: true, device: None })
        };
        Ok([mount(1)?, mount(2)?])
    }

    /// Creates a subvolume of btrfs, and returns its path.
    pub fn subvolume(&self, name: &str) -> Result<PathBuf, String> {
        let path = self.dir.join(name);
        run("btrfs", &["subvolume", "create", utf8(&path)])?;
        Ok(path)
    }

    /// Creates the directory `dir` and mounts this file system there too.
    pub fn bind(&self, dir: &Path) -> Result<Self, String> {
        fs::create_dir_all(dir).map_err(|error| error.to_string())?;
        run("mount", &["--bind", utf8(&self.dir), utf8(dir)])?;
        Ok(Self { dir: dir.to_owned(), mounted: true, device: None })
    }

    /// Makes all writes to the file system wait until the result is dropped. If the test itself
    /// waits, the file system is thawed and the test fails: no signal could end it.
    #[must_use]
    pub fn freeze(&self) -> Frozen {
        run("fsfreeze", &["-f", utf8(&self.dir)]).expect("cannot freeze the file system");
        let dir = self.dir.clone();
        let (sender, dropped) = channel();
        let thawer = thread::spawn(move || {
            let is_in_time = dropped.recv_timeout(PATIENCE) != Err(RecvTimeoutError::Timeout);
            if let Err(error) = run("fsfreeze", &["-u", utf8(&dir)]) {
                eprintln!("{error}");
            }
            is_in_time
        });
        Frozen { thawer: Some((sender, thawer)) }
    }

    /// Shuts the file system down without a flush, as if its device had died. Reads fail too from
    /// now on. Only some kernels can do that with btrfs. On the others, its device dies.
    pub fn shut_down(&self) -> Result<(), String> {
        const FS_IOC_SHUTDOWN: u32 = 0x8004_587d;
        const NO_LOG_FLUSH: u32 = 2;
        let dir = File::open(&self.dir).expect("the file system is mounted");
        let flags = NO_LOG_FLUSH;
        // SAFETY: the descriptor is open, and the call only reads the flags.
        let code = unsafe { libc::ioctl(dir.as_raw_fd(), FS_IOC_SHUTDOWN as _, &raw const flags) };
        if code == 0 {
            return Ok(());
        }
        match io::Error::last_os_error() {
            error if error.raw_os_error() == Some(libc::ENOTTY) => self.kill_device(),
            error => Err(format!("cannot shut down: {error}")),
        }
    }

    /// Lets all requests of the loop device fail, and has the file system notice that.
    fn kill_device(&self) -> Result<(), String> {
        const LOOP_GET_STATUS64: u32 = 0x4C05;
        const LOOP_SET_STATUS64: u32 = 0x4C04;
        /// The index of `lo_sizelimit` in `struct loop_info64`.
        const SIZE_LIMIT: usize = 4;
        let path = output_of("findmnt", &["--noheadings", "--output=SOURCE", utf8(&self.dir)])?;
        let device = File::open(path).map_err(|error| error.to_string())?;
        let control = |request: u32, status: &mut [u64; 29]| {
            // SAFETY: the descriptor is open, and `status` has the length of that structure.
            match unsafe { libc::ioctl(device.as_raw_fd(), request as _, status.as_mut_ptr()) } {
                0 => Ok(()),
                _ => Err(format!("cannot shorten the device: {}", io::Error::last_os_error())),
            }
        };
        // This leaves the file system with something to commit.
        File::create(self.dir.join("last")).map_err(|error| error.to_string())?;
        let mut status = [0; 29];
        control(LOOP_GET_STATUS64, &mut status)?;
        status[SIZE_LIMIT] = 4096;
        control(LOOP_SET_STATUS64, &mut status)?;
        assert!(run("sync", &["-f", utf8(&self.dir)]).is_err(), "the device still works");
        Ok(())
    }

    /// Unmounts an image and mounts it again, as a restart of the machine does. Requires: no file
    /// is open.
    pub fn mount_again(&self) {
        let image = self.dir.with_extension("image");
        let locked = lock_loop_devices(libc::LOCK_SH);
        run_when_idle("umount", &[utf8(&self.dir)]).expect("cannot unmount the file system");
        drop(locked);
        let outcome = match &self.device {
            Some((device, _)) => run("mount", &[device, utf8(&self.dir)]),
            None => run("mount", &["-o", "loop", utf8(&image), utf8(&self.dir)]),
        };
        outcome.expect("cannot mount the file system");
    }

    /// Makes each block of this image that contains `bytes` unreadable until it is overwritten, as
    /// a bad sector is. Requires: this is a [`Mount::uncached_image`] on `medium`, an image of
    /// btrfs, and no file is open.
    ///
    /// The bytes are changed below btrfs, whose checksum then fails the reads of the loop device.
    pub fn spoil_sector(&self, medium: &Self, bytes: &[u8]) {
        // Empties the cache of the files.
        self.mount_again();
        medium.spoil_blocks(|block| block.windows(bytes.len()).any(|window| window == bytes));
    }

    /// Flips bits in byte `at` of a file on this image of ext4, but not in its cached page.
    pub fn flip_on_device(&self, path: &Path, at: u64, mask: u8) {
        const FIBMAP: u32 = 1;
        let file = File::open(path).expect("open failed");
        let mut block = (at / 4096) as u32;
        // SAFETY: the descriptor is open, and the call only replaces the number.
        let code = unsafe { libc::ioctl(file.as_raw_fd(), FIBMAP as _, &raw mut block) };
        assert_eq!(code, 0, "cannot locate a block: {}", io::Error::last_os_error());
        // It was never written.
        if block == 0 {
            return;
        }
        let at = u64::from(block) * 4096 + at % 4096;
        let image = self.dir.with_extension("image");
        let device = File::options().read(true).write(true).open(image).expect("open failed");
        let mut byte = [0];
        device.read_exact_at(&mut byte, at).expect("read failed");
        device.write_all_at(&[byte[0] ^ mask], at).expect("write failed");
    }

    /// Makes the selected blocks of this medium unreadable: see [`Mount::spoil_sector`]. The file
    /// systems on it keep their caches.
    pub fn spoil_blocks(&self, is_selected: impl Fn(&[u8; 4096]) -> bool) {
        run("sync", &["-f", utf8(&self.dir)]).expect("cannot flush the medium");
        let path = self.dir.with_extension("image");
        let device = File::options().read(true).write(true).open(path).expect("open failed");
        let mut block = [0; 4096];
        let mut at = 0;
        while device.read_exact_at(&mut block, at).is_ok() {
            // Most blocks are empty, and the comparison is much faster than the search.
            if block != [0; 4096] && is_selected(&block) {
                device.write_all_at(&[0; 4096], at).expect("write failed");
            }
            at += block.len() as u64;
        }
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
        run_when_idle("mount", &["-o", &format!("remount,{options}"), utf8(&self.dir)])
    }

    /// Waits until at least `bytes` are free. Deleted files occupy space for a moment if another
    /// test is starting a child process, which inherits all open descriptors.
    pub fn wait_for_space(&self, bytes: u64) {
        let free = || OsDisk::new().space(&self.dir).expect("the file system is mounted").available;
        let began = Instant::now();
        while free() < bytes {
            assert!(began.elapsed() < PATIENCE, "{} bytes are free, expected {bytes}", free());
            // btrfs frees blocks only with its next commit.
            run("sync", &["-f", utf8(&self.dir)]).expect("cannot flush the file system");
            thread::sleep(Duration::from_millis(10));
        }
    }

    /// Unmounts the file system and keeps the empty directory.
    pub fn unmount(&mut self) {
        if std::mem::take(&mut self.mounted) {
            let _locked = lock_loop_devices(libc::LOCK_SH);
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
        loop {
            let before = file.metadata().expect("stat failed").len();
            for size in [64 * 1024, 4096, 512, 1] {
                let chunk = vec![1; size];
                while file.write_all(&chunk).is_ok() {}
            }
            // With delayed allocation, only fsync reports that no blocks are left. It can also
            // release blocks that were reserved for the worst case.
            drop(file.sync_all());
            if file.metadata().expect("stat failed").len() == before {
                return path;
            }
        }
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
