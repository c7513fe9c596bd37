//! Unusable directories on real file systems: not mounted, owned by another store, given twice,
//! full, or read-only. Some tests require root, and are skipped otherwise.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use spanlog::config::Placement;
use spanlog::embedding::Task;
use spanlog::read::ReadStatus;
use spanlog::{ErrorKind, Message, Options, QueueOffset, ReadLimits, Store};
use spanlog_tests::appender::{self, Plan};
use spanlog_tests::mounts::{Kind, Mount, mounted};

const MIB: u64 = 1 << 20;
const TOPIC: &str = "disks";

fn options(dirs: &[PathBuf]) -> Options {
    dirs.iter().fold(bare_options(), |options, dir| options.directory(dir))
}

fn bare_options() -> Options {
    Options::new().segment_size(64 * 1024).queue_file_size(20_000).prefault(0).background(false)
}

fn body(number: u64) -> Vec<u8> {
    let mut body = number.to_be_bytes().to_vec();
    body.resize(1000, number as u8);
    body
}

fn append(store: &Store, numbers: std::ops::Range<u64>) {
    for number in numbers {
        store.append(&Message::new(TOPIC, 0, &body(number))).unwrap();
    }
}

/// Asserts that the store contains exactly the `expected` messages.
fn check(store: &Store, expected: std::ops::Range<u64>) {
    store.wait_indexed().unwrap();
    assert_eq!(numbers(store, expected.start), expected.collect::<Vec<_>>());
}

/// Returns the numbers of all messages from `first`.
fn numbers(store: &Store, first: u64) -> Vec<u64> {
    let mut found = Vec::new();
    let mut from = QueueOffset::new(first);
    loop {
        let batch = store.read(TOPIC, 0, from, ReadLimits::new()).unwrap();
        if batch.status() != ReadStatus::Found {
            return found;
        }
        for stored in &batch {
            let view = stored.decode_verified().unwrap();
            let number = u64::from_be_bytes(view.stored_body()[..8].try_into().unwrap());
            assert_eq!(view.stored_body(), body(number));
            found.push(number);
        }
        from = batch.next();
    }
}

/// Returns everything below a directory.
fn files_below(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files_below(&path));
        }
        found.push(path);
    }
    found.sort();
    found
}

#[test]
fn an_unmounted_directory_is_offline() {
    let dir = tempfile::tempdir().unwrap();
    let make = |name: &str| Mount::tmpfs(&dir.path().join(name), 2 * MIB);
    let mount = make("a").and_then(|a| Ok([a, make("b")?, make("c")?]));
    let Some(mut disks) = mounted("an empty mount point", mount) else { return };
    let root = dir.path().join("root");
    let dirs: Vec<_> = disks.iter().map(|disk| disk.dir().to_owned()).collect();
    let store = Store::open(&root, options(&dirs)).unwrap();
    append(&store, 0..300);
    store.close().unwrap();
    drop(store);
    disks[1].unmount();
    for options in [options(&dirs), bare_options()] {
        assert!(Store::open(&root, options).unwrap().disks().unwrap()[1].offline.is_some());
        assert!(files_below(&dirs[1]).is_empty(), "a file was created in the mount point");
    }
    let store = Store::open(&root, options(&dirs)).unwrap();
    let missing = store.recovery().offline.clone();
    assert!(
        !missing.is_empty() && missing.iter().all(|range| range.end - range.start >= 64 * 1024)
    );
    let first = store.read(TOPIC, 0, QueueOffset::ZERO, ReadLimits::new()).unwrap();
    assert_eq!(first.status(), ReadStatus::Found);
    assert!(files_below(&dirs[1]).is_empty(), "a file was created in the mount point");
}

#[test]
fn a_directory_of_another_store_is_foreign() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    let first = Store::open(path("one"), options(&[path("a")])).unwrap();
    append(&first, 0..100);
    first.close().unwrap();
    for other in [options(&[path("a")]), options(&[path("b"), path("a")])] {
        let error = Store::open(path("two"), other).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Foreign, "{error}");
        assert_eq!(error.path().unwrap().file_name().unwrap(), "a");
    }
    check(&Store::open(path("one"), bare_options()).unwrap(), 0..100);
}

#[test]
fn different_paths_of_a_directory_are_recognized() {
    let dir = tempfile::tempdir().unwrap();
    let real = dir.path().join("real");
    fs::create_dir(&real).unwrap();
    let link = dir.path().join("link");
    std::os::unix::fs::symlink(&real, &link).unwrap();
    let mut slash = real.clone().into_os_string();
    slash.push("/");
    let dotted = dir.path().join("x/../real");
    fs::create_dir(dir.path().join("x")).unwrap();
    let relative = relative_path(&real);
    let path_variants = [real.clone(), link, slash.into(), dotted, relative];
    let root = dir.path().join("root");
    for first in &path_variants {
        for other in &path_variants {
            let error = Store::open(&root, options(&[first.clone(), other.clone()])).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Invalid, "{first:?} {other:?}: {error}");
        }
    }
    for (round, path_variant) in (0..).zip(&path_variants) {
        let store = Store::open(&root, options(std::slice::from_ref(path_variant))).unwrap();
        append(&store, 100 * round..100 * round + 100);
        check(&store, 0..100 * round + 100);
        store.close().unwrap();
    }
}

/// Returns `path` relative to the current directory.
fn relative_path(path: &Path) -> PathBuf {
    let here = std::env::current_dir().unwrap();
    let up: PathBuf = here.components().skip(1).map(|_| "..").collect();
    up.join(path.strip_prefix("/").unwrap())
}

#[test]
fn nested_directories_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    let cases = [
        (path("root"), vec![path("a"), path("a/b")]),
        (path("root"), vec![path("a/b"), path("a")]),
        (path("a/root"), vec![path("a")]),
        (path("a"), vec![path("a")]),
    ];
    for (root, dirs) in cases {
        let error = Store::open(&root, options(&dirs)).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Invalid, "{root:?} {dirs:?}: {error}");
    }
    // The default directory, inside the root, is allowed.
    let store = Store::open(path("r"), options(&[path("r/commitlog")])).unwrap();
    append(&store, 0..10);
}

/// Opening allocates no segment while the last one has free space.
#[test]
fn opening_needs_little_free_space() {
    let dir = tempfile::tempdir().unwrap();
    let mount = Mount::tmpfs(&dir.path().join("disk"), MIB);
    let Some(disk) = mounted("little free space", mount) else { return };
    let log = disk.dir().join("log");
    let root = disk.dir().join("root");
    let options = options(&[log]);
    let store = Store::open(&root, options.clone()).unwrap();
    append(&store, 0..70);
    store.close().unwrap();
    drop(store);
    // Leave a few pages for the watermarks.
    let ballast = disk.fill();
    let len = fs::metadata(&ballast).unwrap().len();
    fs::OpenOptions::new().write(true).open(&ballast).unwrap().set_len(len - 40_960).unwrap();
    let store = Store::open(&root, options.clone()).unwrap();
    check(&store, 0..70);
    store.close().unwrap();
    drop(store);
    fs::remove_file(ballast).unwrap();
    disk.wait_for_space(len / 2);
    let store = Store::open(&root, options).unwrap();
    append(&store, 70..90);
    check(&store, 0..90);
}

#[test]
fn a_completely_full_disk_can_be_cleaned() {
    let dir = tempfile::tempdir().unwrap();
    let mount = Mount::tmpfs(&dir.path().join("disk"), 4 * MIB);
    let Some(disk) = mounted("cleaning a full disk", mount) else { return };
    // Queues, watermarks and segments are on the same disk, which is completely full.
    let options = options(&[disk.dir().join("log")]).retention(Duration::ZERO);
    let store = Store::open(disk.dir().join("root"), options).unwrap();
    append(&store, 0..1500);
    let _ballast = disk.fill();
    store.run(Task::Probe).unwrap();
    assert!(store.metrics().unwrap().is_full);
    store.clean_round(None, 20).unwrap();
    let start = store.watermarks().unwrap().start.get();
    assert!(start > MIB / 2, "the log starts at {start}");
    disk.wait_for_space(MIB / 2);
    store.run(Task::Probe).unwrap();
    append(&store, 1500..1520);
    store.wait_indexed().unwrap();
    let bounds = store.bounds(TOPIC, 0).unwrap().unwrap();
    assert_eq!(bounds.max.get(), 1520);
    check(&store, bounds.min.get()..1520);
}

#[test]
fn a_read_only_open_needs_no_free_space() {
    let dir = tempfile::tempdir().unwrap();
    let mount = Mount::image(&dir.path().join("disk"), Kind::Ext4, 16 * MIB);
    let Some(disk) = mounted("a full read-only disk", mount) else { return };
    let plan = Plan { dir: disk.dir().join("x"), group: false, placement: Placement::Rocketmq };
    fs::create_dir(&plan.dir).unwrap();
    // Killed, so that the store needs recovery.
    let mut child = Command::new(env!("CARGO_BIN_EXE_appender"))
        .arg("0")
        .args(plan.arguments())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = std::io::BufReader::new(child.stdout.take().unwrap());
    let acknowledged = std::io::BufRead::lines(lines).take(100).count() as u64;
    child.kill().unwrap();
    child.wait().unwrap();
    let _ballast = disk.fill();
    disk.remount("ro").unwrap();
    let store = Store::open(plan.root(), plan.options().read_only(true)).unwrap();
    assert!(!store.recovery().was_clean);
    let mut messages = 0;
    for queue in 0..appender::QUEUES {
        let bounds = store.bounds(appender::TOPIC, queue).unwrap().unwrap();
        let limits = ReadLimits::new().max_messages(1000).max_bytes(1 << 24);
        let batch = store.read(appender::TOPIC, queue, bounds.min, limits).unwrap();
        assert!(batch.iter().all(|stored| stored.decode_verified().is_ok()));
        messages += bounds.max - bounds.min;
    }
    assert!(messages >= (0..acknowledged).map(appender::batch_len).sum());
    let error = store.append(&Message::new(TOPIC, 0, b"x")).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Invalid);
}
