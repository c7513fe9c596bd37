//! Behavior of a real kernel: full, small, read-only or old file systems, locks of other programs,
//! and files that another program truncates.

use std::fs::{self, File as SystemFile};
use std::io::{self, BufRead, Write};
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use rustix::event::PollFlags;

use super::file::OsFile;
use super::file_system::{list, space_of};
use super::mode::Mode;
use super::opening::MAX_WHOLE_FILE_BYTES;
use super::paths::{make_dir, rename_no_replace};
use super::*;
use crate::base::watermark::Published;
use crate::disk::{Access, Disk, Entry, EntryKind, File, Map, Space};
use crate::error::{ErrorKind, Result};

const MIB: u64 = 1 << 20;

fn temporary() -> tempfile::TempDir {
    tempfile::tempdir().unwrap()
}

fn kind_of<T: std::fmt::Debug>(outcome: Result<T>) -> ErrorKind {
    outcome.unwrap_err().kind()
}

/// Polls `condition` for up to ten minutes. That is long enough for child processes of other tests
/// to close the descriptors that they inherited.
fn eventually(mut condition: impl FnMut() -> bool) -> bool {
    let deadline = Deadline::after(Duration::from_secs(600));
    let pause = EventFd::new().unwrap();
    while !condition() {
        if deadline.remaining().is_zero() {
            return false;
        }
        poll([pause.descriptor()], PollFlags::IN, Some(Duration::from_millis(1))).unwrap();
    }
    true
}

/// A temporary file system. Dropping it unmounts it.
struct Mount {
    dir: tempfile::TempDir,
}

impl Mount {
    /// Mounts a file system. Returns `None` and prints the reason if that is not possible: it needs
    /// root, and some containers forbid it.
    #[allow(clippy::print_stdout)]
    fn new(kind: &str, options: &str) -> Option<Self> {
        let mount = Self { dir: temporary() };
        let outcome = mount.mount(&["-t", kind, "-o", options, "none"]);
        outcome.inspect_err(|why| println!("skipped: cannot mount {kind}: {why}")).ok()?;
        Some(mount)
    }

    fn mount(&self, arguments: &[&str]) -> std::result::Result<(), String> {
        let command = Command::new("mount").args(arguments).arg(self.path()).output();
        let output = command.map_err(|error| error.to_string())?;
        let text = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        output.status.success().then_some(()).ok_or(text)
    }

    fn path(&self) -> &Path {
        self.dir.path()
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(self.path()).output();
    }
}

#[test]
fn a_full_disk_is_reported_as_an_error_and_never_as_a_signal() {
    let Some(mount) = Mount::new("tmpfs", "size=2m") else { return };
    let disk = OsDisk::new();
    let error = disk.create_reserved(mount.path(), 4 * MIB).unwrap_err();
    assert_eq!((error.kind(), error.limit()), (ErrorKind::Full, Some(4 * MIB)));
    assert_eq!((error.path(), error.raw_os_error()), (Some(mount.path()), Some(libc::ENOSPC)));
    assert_eq!(disk.space(mount.path()).unwrap(), Space { used: 0, available: 2 * MIB });

    let first = disk.create_reserved(mount.path(), MIB + MIB / 2).unwrap();
    assert!(first.is_reserved());
    let sparse = disk.create(mount.path(), MIB).unwrap();
    let map = sparse.map(Access::Write).unwrap();
    assert_eq!(kind_of(map.populate(0..MIB, Access::Write)), ErrorKind::Io);
    assert_eq!(kind_of(sparse.reserve()), ErrorKind::Full);
    assert_eq!(kind_of(sparse.write_at(0, &vec![1; MIB as usize])), ErrorKind::Full);
    assert!(!sparse.is_reserved());
    assert_eq!(kind_of(disk.replace(&mount.path().join("a"), &[1; 1 << 20])), ErrorKind::Full);
    assert_eq!(disk.list(mount.path()).unwrap(), []);
    drop((first, map, sparse));
    // A child process that another test has just started may still hold the files.
    let space = || disk.space(mount.path()).unwrap();
    assert!(eventually(|| space().used == 0), "expected an empty disk, found {:?}", space());
    disk.lock(&mount.path().join("lock")).unwrap();
}

#[test]
fn zero_works_without_file_system_support() {
    let Some(mount) = Mount::new("tmpfs", "size=4m") else { return };
    check_zeroing(mount.path(), true);
    let Some(mount) = Mount::new("ramfs", "mode=700") else { return };
    check_zeroing(mount.path(), false);
}

fn check_zeroing(dir: &Path, reserves: bool) {
    let file = OsFile::create(&Arc::default(), dir, 3 * MIB).unwrap();
    file.reserve().unwrap();
    assert_eq!(file.is_reserved(), reserves);
    file.write_at(0, &vec![7; 3 * MIB as usize]).unwrap();
    file.zero(100, 3 * MIB - 100).unwrap();
    let map = file.map(Access::Read).unwrap();
    let bytes = map.bare_bytes(0..3 * MIB, Published::all()).unwrap();
    let sevens = bytes.iter().filter(|byte| **byte == 7).count();
    assert_eq!((sevens, &bytes[99..101]), (200, &[7, 0][..]));
    assert_eq!(file.is_reserved(), reserves);
}

#[test]
fn labels_fall_back_to_a_file_without_extended_attributes() {
    let Some(mount) = Mount::new("ramfs", "mode=700") else { return };
    let disk = OsDisk::new();
    let dir = mount.path();
    disk.set_label(dir, Some("store 1")).unwrap();
    assert_eq!(disk.read(&dir.join(".spanlog/label")).unwrap().unwrap(), b"store 1");
    assert_eq!(disk.label(dir).unwrap().as_deref(), Some("store 1"));
    disk.set_manifest(dir, b"options").unwrap();
    assert_eq!(disk.manifest(dir).unwrap().unwrap(), b"options");
    disk.set_label(dir, None).unwrap();
    assert_eq!(disk.label(dir).unwrap(), None);
    assert_eq!(disk.list(dir).unwrap(), []);
    // ramfs does not report its size.
    assert_eq!(disk.space(dir).unwrap(), Space { used: 0, available: 0 });
}

#[test]
fn an_extended_attribute_overrides_a_label_in_a_file() {
    let disk = OsDisk::new();
    let dir = temporary();
    label::set_in_file(dir.path(), b"moved here", Mode::Umask).unwrap();
    assert_eq!(disk.label(dir.path()).unwrap().as_deref(), Some("moved here"));
    disk.set_label(dir.path(), Some("newer")).unwrap();
    assert_eq!(disk.label(dir.path()).unwrap().as_deref(), Some("newer"));
    fs::write(dir.path().join(".spanlog/other"), b"").unwrap();
    disk.set_label(dir.path(), None).unwrap();
    assert_eq!(disk.label(dir.path()).unwrap(), None);
    assert!(dir.path().join(".spanlog/other").exists());
    label::set_in_file(dir.path(), b"\xFF", Mode::Umask).unwrap();
    assert_eq!(kind_of(disk.label(dir.path())), ErrorKind::Corrupt);
}

#[test]
fn a_read_only_disk_can_be_read_but_not_changed() {
    let Some(mount) = Mount::new("tmpfs", "size=4m") else { return };
    let disk = OsDisk::new();
    let dir = mount.path();
    let path = dir.join("a");
    disk.replace(&path, b"kept").unwrap();
    let read_only = || mount.mount(&["-o", "remount,ro"]);
    assert!(eventually(|| read_only().is_ok()), "{:?}", read_only());

    let file = disk.open(&path, Access::Read).unwrap();
    let map = file.map(Access::Read).unwrap();
    map.populate(0..4, Access::Read).unwrap();
    assert_eq!(map.bare_bytes(0..4, Published::all()).unwrap(), b"kept");
    disk.make_dir(dir).unwrap();
    let refused = [
        disk.open(&path, Access::Write).map(drop),
        disk.create(dir, 10).map(drop),
        disk.lock(&dir.join("lock")).map(drop),
        disk.lock(&path).map(drop),
        disk.replace(&path, b"new"),
        disk.remove(&path),
        disk.rename(&path, &dir.join("b")),
        disk.make_dir(&dir.join("d")),
        disk.set_label(dir, Some("label")),
        file.write_at(0, b"x"),
    ];
    for (step, outcome) in refused.into_iter().enumerate() {
        assert_eq!(outcome.unwrap_err().kind(), ErrorKind::Io, "{step}");
    }
    assert_eq!(disk.list(dir).unwrap().len(), 1);
}

/// Starts a child process that locks the first byte as Java does, with a lock that belongs to the
/// process. Returns `None` if Python is not installed.
#[allow(clippy::print_stdout)]
fn lock_in_python(path: &Path) -> Option<(Child, String)> {
    const CODE: &str = "import fcntl, os, sys\n\
        file = open(sys.argv[1], 'r+')\n\
        try:\n\
        \x20   fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, 0)\n\
        \x20   print(os.getpid(), flush=True)\n\
        except OSError:\n\
        \x20   print('refused', flush=True)\n\
        sys.stdin.read()";
    let mut command = Command::new("python3");
    command.arg("-c").arg(CODE).arg(path).stdin(Stdio::piped()).stdout(Stdio::piped());
    let why = |error: &io::Error| println!("skipped: cannot run python3: {error}");
    let mut child = command.spawn().inspect_err(why).ok()?;
    let mut line = String::new();
    io::BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
    Some((child, line.trim().to_owned()))
}

/// Returns a command that runs a test of this binary in a separate process.
fn spawn_test(name: &str) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", name, "--ignored", "--nocapture"]);
    command.stdin(Stdio::piped()).stdout(Stdio::null());
    command
}

fn end(mut child: Child) {
    drop(child.stdin.take());
    assert!(child.wait().unwrap().success());
}

#[test]
fn locks_exclude_other_programs_that_lock_like_java() {
    let disk = OsDisk::new();
    let dir = temporary();
    let path = dir.path().join("lock");
    fs::write(&path, b"lock").unwrap();
    let Some((child, pid)) = lock_in_python(&path) else { return };
    let error = disk.lock(&path).unwrap_err();
    assert_eq!((error.kind(), error.path()), (ErrorKind::Locked, Some(&*path)));
    assert!(error.message().ends_with(&format!("process {pid}")), "{error}");
    end(child);

    let lock = disk.lock(&path).unwrap();
    let (child, answer) = lock_in_python(&path).expect("python3 ran before");
    assert_eq!(answer, "refused");
    end(child);
    drop(lock);
    let (child, _) = lock_in_python(&path).expect("python3 ran before");
    end(child);
}

#[test]
fn closing_another_handle_does_not_release_a_lock() {
    let disk = OsDisk::new();
    let dir = temporary();
    let path = dir.path().join("lock");
    let _lock = disk.lock(&path).unwrap();
    drop(disk.open(&path, Access::Write).unwrap());
    assert_eq!(disk.read(&path).unwrap().unwrap(), b"lock");
    assert_eq!(kind_of(disk.lock(&path)), ErrorKind::Locked);
}

#[test]
fn a_killed_process_releases_its_lock() {
    let disk = OsDisk::new();
    let dir = temporary();
    let path = dir.path().join("lock");
    fs::write(&path, b"").unwrap();
    let Some((mut child, _)) = lock_in_python(&path) else { return };
    child.kill().unwrap();
    child.wait().unwrap();
    disk.lock(&path).unwrap();
    assert_eq!(fs::read(&path).unwrap(), b"lock");
}

#[test]
fn temporary_names_are_removed_without_o_tmpfile() {
    let dir = temporary();
    let private = dir.path().join(PRIVATE_DIR);
    let one = OsFile::create_temporary(&Arc::default(), dir.path(), 4096).unwrap();
    let two = OsFile::create_temporary(&Arc::default(), dir.path(), 4096).unwrap();
    let names: Vec<Entry> = list(&private).unwrap();
    assert!(names.iter().all(|entry| entry.name.starts_with(UNNAMED_PREFIX)), "{names:?}");
    assert_eq!(names.len(), 2);

    one.write_at(0, b"one").unwrap();
    one.link(&dir.path().join("a")).unwrap();
    assert_eq!(kind_of(two.link(&dir.path().join("a"))), ErrorKind::Io);
    assert_eq!(list(&private).unwrap().len(), 1);
    drop((one, two));
    assert!(!private.exists());
    assert_eq!(&fs::read(dir.path().join("a")).unwrap()[..3], b"one");
    let missing = OsFile::create_temporary(&Arc::default(), &private, 1);
    assert_eq!(kind_of(missing), ErrorKind::Io);
}

#[test]
fn rename_no_replace_moves_a_file_to_a_free_name() {
    let dir = temporary();
    let from = dir.path().join("from");
    let to = dir.path().join("to");
    fs::write(&from, b"x").unwrap();
    assert_eq!(calls::rename_no_replace(&from, &to).map_err(|error| error.kind()), Ok(()));
    rename_no_replace(&to, &from).unwrap();
    assert_eq!(fs::read(&from).unwrap(), b"x");
    assert!(!to.exists());
}

#[test]
fn stat_follows_symbolic_links_and_list_does_not() {
    let disk = OsDisk::new();
    let dir = temporary();
    let path = |name: &str| dir.path().join(name);
    disk.make_dir(&path("real")).unwrap();
    symlink(path("real"), path("link")).unwrap();
    symlink(path("nowhere"), path("dangling")).unwrap();
    symlink(path("loop"), path("loop")).unwrap();
    assert_eq!(disk.stat(&path("link")).unwrap(), disk.stat(&path("real")).unwrap());
    assert_eq!(disk.stat(&path("dangling")).unwrap(), None);
    assert_eq!(kind_of(disk.stat(&path("loop"))), ErrorKind::Io);
    // `make_dir` accepts a symbolic link to a directory.
    disk.make_dir(&path("link")).unwrap();
    disk.make_dir(&path("link/below")).unwrap();
    assert!(path("real/below").is_dir());
    let mut entries = disk.list(dir.path()).unwrap();
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    let kinds: Vec<EntryKind> = entries.iter().map(|entry| entry.kind).collect();
    let other = EntryKind::Other;
    assert_eq!(kinds, [other, other, other, EntryKind::Directory]);
}

#[test]
fn list_replaces_invalid_utf8_in_names() {
    use std::os::unix::ffi::OsStrExt;
    let dir = temporary();
    let name = std::ffi::OsStr::from_bytes(b"000\xFF");
    fs::write(dir.path().join(name), b"").unwrap();
    assert_eq!(OsDisk::new().list(dir.path()).unwrap()[0].name, "000\u{FFFD}");
}

#[test]
fn reading_does_not_change_file_times() {
    let disk = OsDisk::new();
    let dir = temporary();
    let path = dir.path().join("a");
    disk.replace(&path, b"bytes").unwrap();
    let before = fs::metadata(&path).unwrap();
    let file = disk.open(&path, Access::Read).unwrap();
    let map = file.map(Access::Read).unwrap();
    file.read_at(0, &mut [0; 5]).unwrap();
    map.populate(0..5, Access::Read).unwrap();
    disk.read(&path).unwrap().unwrap();
    let after = fs::metadata(&path).unwrap();
    let times = |found: &fs::Metadata| (found.atime(), found.atime_nsec(), found.ctime_nsec());
    assert_eq!(times(&before), times(&after));
}

#[test]
fn only_regular_files_are_opened() {
    let disk = OsDisk::new();
    let dir = temporary();
    assert_eq!(kind_of(disk.open(dir.path(), Access::Read)), ErrorKind::Io);
    assert_eq!(kind_of(disk.open(Path::new("/dev/null"), Access::Write)), ErrorKind::Io);
    assert_eq!(kind_of(disk.open(&dir.path().join("missing"), Access::Read)), ErrorKind::Io);
}

/// Regression: `replace` followed a symbolic link in place of its temporary file and overwrote the
/// target, and a FIFO in place of a file blocked the process that opened it.
#[test]
fn symbolic_links_and_fifos_are_neither_read_nor_written() {
    let disk = OsDisk::new();
    let dir = temporary();
    let path = |name: &str| dir.path().join(name);
    fs::write(path("other"), b"my only copy").unwrap();
    symlink(path("other"), path("link")).unwrap();
    symlink(path("new"), path("dangling")).unwrap();
    assert!(Command::new("mkfifo").arg(path("fifo")).status().unwrap().success());
    for name in ["link", "dangling", "fifo"] {
        let path = path(name);
        let refused = [
            disk.open(&path, Access::Read).map(drop),
            disk.open(&path, Access::Write).map(drop),
            disk.read(&path).map(drop),
            disk.lock(&path).map(drop),
        ];
        for (step, outcome) in refused.into_iter().enumerate() {
            let error = outcome.unwrap_err();
            assert_eq!((error.kind(), error.path()), (ErrorKind::Io, Some(&*path)), "{step}");
        }
        fs::rename(&path, dir.path().join(".file.new")).unwrap();
        disk.replace(&dir.path().join("file"), name.as_bytes()).unwrap();
        assert_eq!(fs::read(dir.path().join("file")).unwrap(), name.as_bytes());
    }
    assert_eq!(fs::read(path("other")).unwrap(), b"my only copy");
    assert!(!path("new").exists() && !path(".file.new").exists());
}

/// A sparse file of 1 TiB needs no disk space, but would exhaust the memory when read.
#[test]
fn read_refuses_a_huge_sparse_file() {
    let disk = OsDisk::new();
    let dir = temporary();
    let path = dir.path().join("marks");
    SystemFile::create(&path).unwrap().set_len(1 << 40).unwrap();
    let error = disk.read(&path).unwrap_err();
    assert_eq!((error.kind(), error.path()), (ErrorKind::Corrupt, Some(&*path)));
    assert_eq!((error.offset(), error.limit()), (Some(1 << 40), Some(MAX_WHOLE_FILE_BYTES)));
}

#[test]
fn unreadable_bytes_are_reported_as_errors() {
    let disk = OsDisk::new();
    let dir = temporary();
    let path = dir.path().join("a");
    let file = disk.create(dir.path(), MIB).unwrap();
    file.link(&path).unwrap();
    let map = file.map(Access::Read).unwrap();
    map.populate(0..MIB, Access::Read).unwrap();
    SystemFile::options().write(true).open(&path).unwrap().set_len(8192).unwrap();
    map.populate(0..8192, Access::Read).unwrap();
    let error = map.populate(4096..MIB, Access::Read).unwrap_err();
    assert_eq!((error.kind(), error.offset()), (ErrorKind::Io, Some(4096)));
    assert_eq!(kind_of(file.read_at(8000, &mut [0; 500])), ErrorKind::Io);
}

#[test]
fn a_failed_map_names_the_address_space_limit() {
    let dir = temporary();
    let file = OsFile::create(&Arc::default(), dir.path(), 12 << 40).unwrap();
    let maps: Result<Vec<Arc<Map>>> = (0..12).map(|_| file.map(Access::Read)).collect();
    let error = maps.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Io);
    assert!(error.message().contains("RLIMIT_AS"), "{error}");
}

/// Adjacent maps are unmapped as one range. A map between them that is still in use must stay, and
/// the freed range can be mapped again.
#[test]
fn unmapping_many_maps_keeps_those_in_use() {
    let dir = temporary();
    let path = dir.path().join("maps");
    let file = OsFile::create(&Arc::default(), dir.path(), 8192).unwrap();
    file.link(&path).unwrap();
    file.write_at(0, b"here").unwrap();
    // Maps of the first handle are listed under a temporary name, so open the file again.
    let file = OsFile::open(&Arc::default(), &path, Access::Read).unwrap();
    let count = || {
        let maps = fs::read_to_string("/proc/self/maps").unwrap();
        maps.lines().filter(|line| line.ends_with(path.to_str().unwrap())).count()
    };
    let maps: Vec<_> = (0..8).map(|_| file.map(Access::Read).unwrap()).collect();
    let held = maps[3].bare_slice(0..4, Published::all()).unwrap();
    Map::unmap_all(maps);
    assert_eq!((&*held, count()), (&b"here"[..], 1));
    drop(held);
    assert_eq!(count(), 0);
    file.map(Access::Read).unwrap();
}

#[test]
#[ignore = "uses up all maps of its process: the next test runs it in a separate process"]
fn exhaust_maps() {
    let dir = temporary();
    let file = OsFile::create(&Arc::default(), dir.path(), 4096).unwrap();
    let mut maps = Vec::with_capacity(1 << 20);
    let error = loop {
        match file.map(Access::Read) {
            Ok(map) => maps.push(map),
            Err(error) => break error,
        }
    };
    maps.truncate(maps.len() / 2);
    assert!(error.message().contains("vm.max_map_count"), "{error}");
    assert!(error.limit().is_some_and(|limit| limit > 1000), "{error}");
    file.map(Access::Read).unwrap();
}

#[test]
#[allow(clippy::print_stdout)]
fn a_failed_map_names_the_limit_of_maps() {
    let limit = fs::read_to_string("/proc/sys/vm/max_map_count").unwrap();
    if limit.trim().parse::<u64>().unwrap() > 1 << 20 {
        println!("skipped: {} maps need too much memory", limit.trim());
        return;
    }
    let mut command = spawn_test("disk::os::tests::exhaust_maps");
    let output = command.stdout(Stdio::piped()).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.contains("1 passed"), "{text}");
}

/// Number of batches of 1 MiB in the tests below.
const BATCHES: u64 = 32;

#[test]
#[ignore = "copies until it is killed: the next test runs it in a separate process"]
fn copy_batches_until_killed() {
    let mut path = String::new();
    io::stdin().read_line(&mut path).unwrap();
    let file = OsFile::open(&Arc::default(), Path::new(path.trim()), Access::Write).unwrap();
    let map = file.map(Access::Write).unwrap();
    map.populate(0..BATCHES * MIB, Access::Write).unwrap();
    let mut writer = map.writer().unwrap();
    for batch in 0..BATCHES {
        writer.put(batch * MIB, &vec![batch as u8 + 1; MIB as usize]).unwrap();
    }
    io::stdin().read_line(&mut path).unwrap();
}

#[test]
fn a_batch_whose_copy_was_killed_starts_with_zeros() {
    for round in 0..8 {
        let dir = temporary();
        let path = dir.path().join("a");
        let file = OsFile::create(&Arc::default(), dir.path(), BATCHES * MIB).unwrap();
        file.reserve().unwrap();
        file.link(&path).unwrap();
        let mut child = batches_copied_to(&path);
        let mut begun = [0];
        while begun == [0] {
            assert_eq!(child.try_wait().unwrap(), None, "the child failed");
            file.read_at(round * 3 * MIB + 8, &mut begun).unwrap();
        }
        child.kill().unwrap();
        child.wait().unwrap();
        let map = file.map(Access::Read).unwrap();
        for batch in 0..BATCHES {
            let bytes = map.bare_bytes(batch * MIB..(batch + 1) * MIB, Published::all()).unwrap();
            let is_whole = bytes.iter().all(|byte| *byte == batch as u8 + 1);
            assert!(is_whole || bytes[..8] == [0; 8], "batch {batch} of round {round}");
            assert!(is_whole || batch >= round * 3, "batch {batch} of round {round}");
        }
    }
}

fn batches_copied_to(path: &Path) -> Child {
    let mut child = spawn_test("disk::os::tests::copy_batches_until_killed").spawn().unwrap();
    writeln!(child.stdin.as_mut().unwrap(), "{}", path.display()).unwrap();
    child
}

#[test]
fn space_is_plausible_for_inconsistent_file_system_numbers() {
    let rows = [
        ([4096, 100, 40, 30], 60 * 4096, 30 * 4096),
        ([4096, 0, 0, 0], 0, 0),
        ([4096, 100, 200, 300], 0, 100 * 4096),
        ([4096, 100, 40, u64::MAX], 60 * 4096, 40 * 4096),
        ([0, 100, 40, 30], 0, 0),
        // 10 PiB in blocks of 512 bytes, and a size in bytes that exceeds 64 bits.
        ([512, 20 << 40, 10 << 40, 10 << 40], 5 << 50, 5 << 50),
        ([1 << 30, u64::MAX, 1, 1], u64::MAX, 1 << 30),
    ];
    for (numbers, used, available) in rows {
        assert_eq!(space_of(numbers), Space { used, available }, "{numbers:?}");
    }
}

#[test]
fn relative_paths_are_supported() {
    assert_eq!(parent_of(Path::new("a")), Path::new("."));
    assert_eq!(parent_of(Path::new("/")), Path::new("/"));
    make_dir(Path::new("."), Mode::Umask).unwrap();
    let stat = OsDisk::new().stat(Path::new(".")).unwrap().unwrap();
    assert!(stat.canonical.is_absolute());
    let none = PathBuf::from("..");
    assert_eq!(kind_of(OsDisk::new().replace(&none, b"")), ErrorKind::Io);
}

/// Regression: a file that was changed only through its map kept its modification time, and backups
/// skipped it.
#[test]
fn sync_updates_the_modification_time() {
    use std::time::SystemTime;
    let dir = temporary();
    let path = dir.path().join("mapped");
    let file = OsDisk::new().create_reserved(dir.path(), 8192).unwrap();
    file.link(&path).unwrap();
    let map = file.map(Access::Write).unwrap();
    let mut writer = map.writer().unwrap();
    writer.put(0, b"the page can be written from now on").unwrap();
    let is_changed = |flush: &dyn Fn() -> Result<()>| {
        SystemFile::open(&path).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        flush().unwrap();
        fs::metadata(&path).unwrap().modified().unwrap() > SystemTime::UNIX_EPOCH
    };
    writer.put(0, b"once more").unwrap();
    assert!(is_changed(&|| file.sync()));
    writer.put(0, b"and again").unwrap();
    assert!(is_changed(&|| file.sync_range(&map, 0..4096)));
}

/// The kernels of test machines often lack the device mapper, so this imitates its part of sysfs.
#[cfg(not(fallbacks))]
#[test]
fn volumes_count_as_the_disk_or_the_array_below_them() {
    let top = temporary();
    let add = |path: &str, minor: u32, lower: &[&str]| {
        let dir = top.path().join(path);
        fs::create_dir_all(dir.join("slaves")).unwrap();
        fs::write(dir.join("dev"), format!("8:{minor}\n")).unwrap();
        if path.contains('/') {
            fs::write(dir.join("partition"), "1\n").unwrap();
        }
        for (number, other) in lower.iter().enumerate() {
            symlink(top.path().join(other), dir.join(format!("slaves/{number}"))).unwrap();
        }
        system::disk_below(&dir).map(rustix::fs::minor)
    };
    assert_eq!(add("sda", 0, &[]), Some(0));
    assert_eq!(add("sda/sda1", 1, &[]), Some(0));
    assert_eq!(add("sda/sda2", 2, &[]), Some(0));
    assert_eq!(add("sdb", 16, &[]), Some(16));
    assert_eq!(add("volume", 20, &["sda/sda1", "sda/sda2"]), Some(0));
    assert_eq!(add("array", 30, &["sda/sda1", "sdb"]), Some(30));
    assert_eq!(add("encrypted", 40, &["array"]), Some(30));
}
