//! Behavior that macOS needs. The suite `fallbacks` also runs this with the code for macOS.

use std::fs;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;
use std::time::Duration;

use spanlog::internal::disk::{Disk, OsDisk};
use spanlog::{ErrorKind, Message, Options, QueueOffset, ReadLimits, Result, Store};
use spanlog_tests::fork::succeeds_in_child;

const MIB: u64 = 1 << 20;

fn open(root: &Path) -> Result<Store> {
    Store::open(root, Options::new().segment_size(MIB))
}

/// Creates a closed store with one message in each topic.
fn create(topics: &[&str]) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path()).unwrap();
    for topic in topics {
        store.append(&Message::new(topic, 0, b"first")).unwrap();
    }
    store.close().unwrap();
    dir
}

fn count(store: &Store, topic: &str) -> usize {
    store.read(topic, 0, QueueOffset::ZERO, ReadLimits::new()).unwrap().len()
}

/// Makes a store conclude that its file system is case-insensitive.
fn ignore_case(root: &Path) {
    fs::hard_link(root.join("lock"), root.join("LOCK")).unwrap();
}

#[test]
fn the_fallbacks_are_in_use_only_if_expected() {
    let is_expected = std::env::var_os("SPANLOG_EXPECT_FALLBACKS").is_some();
    let dir = create(&[]);
    let store = open(dir.path()).unwrap();
    let watch = store.watch_appended().unwrap();
    let event = fs::File::from(watch.event_fd().unwrap().try_clone_to_owned().unwrap());
    assert_eq!(event.metadata().unwrap().file_type().is_fifo(), is_expected);
    if is_expected {
        let file = OsDisk::new().create_reserved(dir.path(), MIB).unwrap();
        assert!(!file.is_reserved() && !file.overwrites_in_place());
        assert_eq!(file.next_data(0).unwrap(), Some(0));
        // SAFETY: the call takes only integers.
        assert_ne!(unsafe { libc::fcntl(event.as_raw_fd(), libc::F_GETFL) } & libc::O_NONBLOCK, 0);
    }
}

#[test]
fn a_forked_child_does_not_remove_an_unnamed_file_of_its_parent() {
    let dir = tempfile::tempdir().unwrap();
    let file = std::sync::Mutex::new(OsDisk::new().create(dir.path(), MIB).ok());
    let take = || file.lock().unwrap().take();
    assert!(succeeds_in_child(|| take().is_some()));
    take().unwrap().link(&dir.path().join("a")).unwrap();
}

#[test]
fn destroying_a_store_removes_the_unnamed_files_of_a_killed_process() {
    let dir = create(&[]);
    std::mem::forget(OsDisk::new().create(&dir.path().join(".spanlog"), MIB).unwrap());
    spanlog::Store::destroy(dir.path(), &spanlog::Options::new()).unwrap();
    assert!(!dir.path().join(".spanlog").exists());
}

#[test]
fn zeroing_keeps_a_file_sparse() {
    let dir = tempfile::tempdir().unwrap();
    let file = OsDisk::new().create(dir.path(), 16 * MIB).unwrap();
    let path = dir.path().join("a");
    file.link(&path).unwrap();
    for at in [0, 5 * MIB, 16 * MIB - 2] {
        file.write_at(at, b"xx").unwrap();
    }
    file.zero(1, 16 * MIB - 1).unwrap();
    file.sync().unwrap();
    assert!(fs::metadata(&path).unwrap().blocks() * 512 < 8 * MIB);
    let expected = [&b"x"[..], &vec![0; 16 * MIB as usize - 2], b"x"].concat();
    assert!(fs::read(&path).unwrap() == expected);
}

#[test]
fn a_case_insensitive_store_accepts_one_spelling_of_a_topic() {
    let dir = create(&["old"]);
    ignore_case(dir.path());
    let store = open(dir.path()).unwrap();
    let hour = Duration::from_secs(3600);
    store.append(&Message::new("New", 0, b"")).unwrap();
    store.append(&Message::new("later", 0, b"").delay(hour)).unwrap();
    for (topic, queue) in [("OLD", 0), ("Old", 1), ("new", 0), ("Later", 0)] {
        let message = Message::new(topic, queue, b"");
        assert_eq!(store.append(&message).unwrap_err().kind(), ErrorKind::Invalid);
        assert_eq!(store.prepare(&message).unwrap_err().kind(), ErrorKind::Invalid);
        assert_eq!(store.append(&message.delay(hour)).unwrap_err().kind(), ErrorKind::Invalid);
    }
    store.append(&Message::new("old", 1, b"")).unwrap();
    store.close().unwrap();
    let store = open(dir.path()).unwrap();
    assert_eq!(["old", "OLD", "New", "new"].map(|topic| count(&store, topic)), [1, 0, 1, 0]);
}

#[test]
fn a_store_with_two_spellings_needs_a_case_sensitive_file_system() {
    for has_offset_table in [true, false] {
        let dir = create(&["a", "A"]);
        ignore_case(dir.path());
        // Copying the store has merged the two directories.
        fs::remove_dir_all(dir.path().join("consumequeue/A")).unwrap();
        if !has_offset_table {
            fs::remove_file(dir.path().join(".spanlog/queues")).unwrap();
        }
        assert_eq!(open(dir.path()).unwrap_err().kind(), ErrorKind::Invalid);
        fs::remove_file(dir.path().join("LOCK")).unwrap();
        fs::write(dir.path().join("LOCK"), "another file").unwrap();
        let store = open(dir.path()).unwrap();
        assert_eq!(["a", "A"].map(|topic| count(&store, topic)), [1, 1]);
    }
}

fn add_finder_files(path: &Path) {
    if path.is_dir() {
        fs::read_dir(path).unwrap().for_each(|entry| add_finder_files(&entry.unwrap().path()));
        fs::write(path.join(".DS_Store"), "Bud1").unwrap();
    }
}

#[test]
fn files_of_the_finder_and_a_link_to_the_root_are_harmless() {
    let dir = create(&["a"]);
    let other = tempfile::tempdir().unwrap();
    let link = other.path().join("link");
    std::os::unix::fs::symlink(dir.path(), &link).unwrap();
    add_finder_files(dir.path());
    let store = open(&link).unwrap();
    store.append(&Message::new("a", 0, b"second")).unwrap();
    assert_eq!(count(&store, "a"), 2);
    store.close().unwrap();
    Store::destroy(&link, &Options::new()).unwrap();
    assert_eq!(count(&open(&link).unwrap(), "a"), 0);
}
