//! Tests of copied and moved stores, and of directories that are not of the expected kind.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use spanlog_engine::base::offsets::QueueOffset;
use spanlog_engine::directory::read_registry;
use spanlog_engine::directory::registry_path;
use spanlog_engine::disk::{Clock, Disk, EntryKind, MemDisk, OsDisk};
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::read::ReadLimits;
use spanlog_engine::record::Message;

use crate::handle::{Queue, Store};
use crate::options::Options;
use crate::queue::QueueOptions;

fn options() -> Options {
    Options::new().segment_size(4096).queue_file_size(400).background(false)
}

fn open(disk: &Arc<dyn Disk>, root: &Path, options: Options) -> Result<Store> {
    let clock = Arc::new(Clock::manual(1_700_000_000_000));
    Store::open_on(Arc::clone(disk), clock, root, options)
}

/// Appends one message and returns the total number of messages.
fn append(disk: &Arc<dyn Disk>, root: &Path, options: Options) -> usize {
    let store = open(disk, root, options).unwrap();
    store.append(&Message::new("orders", 0, b"tea")).unwrap();
    store.close().unwrap();
    count(disk, root)
}

fn count(disk: &Arc<dyn Disk>, root: &Path) -> usize {
    let store = open(disk, root, options().read_only(true)).unwrap();
    let batch = store.read("orders", 0, QueueOffset::ZERO, ReadLimits::new()).unwrap();
    batch.iter().count()
}

/// Copies a directory like `cp -r`, or like `cp -a` if `attributes` is true.
fn copy(disk: &dyn Disk, from: &Path, to: &Path, attributes: bool) {
    disk.make_dir(to).unwrap();
    if let Some(label) = disk.label(from).unwrap().filter(|_| attributes) {
        disk.set_label(to, Some(&label)).unwrap();
    }
    for entry in disk.list(from).unwrap() {
        let from = from.join(&entry.name);
        let to = to.join(&entry.name);
        match entry.kind {
            EntryKind::Directory => copy(disk, &from, &to, attributes),
            _ => disk.replace(&to, &disk.read(&from).unwrap().unwrap()).unwrap(),
        }
    }
}

/// Runs `test` in memory and on the real file system, for copies with and without attributes.
fn on_all_disks(test: impl Fn(&Arc<dyn Disk>, &Path, bool)) {
    for attributes in [true, false] {
        test(&(Arc::new(MemDisk::new()) as Arc<dyn Disk>), Path::new("/base"), attributes);
        let folder = tempfile::tempdir().unwrap();
        let base = folder.path().canonicalize().unwrap();
        test(&(Arc::new(OsDisk::new()) as Arc<dyn Disk>), &base, attributes);
    }
}

/// Writes the registry in its old form, which contained only absolute paths.
fn make_absolute(disk: &dyn Disk, root: &Path) {
    let registry = read_registry(disk, root).unwrap().unwrap();
    disk.replace(&registry_path(root), registry.encode().as_bytes()).unwrap();
}

/// Regression test: a copied store used the directories of the original, so destroying the copy
/// deleted the segments of the original.
#[test]
fn copied_store_is_independent_of_the_original() {
    let below = |root: &Path| options().directory(root.join("d0")).directory(root.join("d1"));
    let usual = |_: &Path| options();
    let layouts: [&dyn Fn(&Path) -> Options; 2] = [&usual, &below];
    for (layout, was_absolute) in [(0, false), (1, false), (0, true)] {
        on_all_disks(|disk, base, attributes| {
            let [store, backup, moved] = ["store", "backup", "moved"].map(|name| base.join(name));
            assert_eq!(append(disk, &store, layouts[layout](&store)), 1);
            if was_absolute {
                make_absolute(disk.as_ref(), &store);
            }
            copy(disk.as_ref(), &store, &backup, attributes);
            copy(disk.as_ref(), &store, &moved, attributes);
            assert_eq!(append(disk, &backup, options()), 2);
            assert_eq!(count(disk, &store), 1);
            Store::destroy_on(Arc::clone(disk), &backup, &options()).unwrap();
            assert_eq!(append(disk, &store, options()), 2);
            Store::destroy_on(Arc::clone(disk), &store, &options()).unwrap();
            assert!(disk.stat(&store).unwrap().is_none());
            assert_eq!(count(disk, &moved), 1);
            assert_eq!(append(disk, &moved, options()), 2);
            let text = disk.read(&registry_path(&moved)).unwrap().unwrap();
            let text = String::from_utf8(text).unwrap();
            assert!(!text.contains(" /"), "paths are relative to the root: {text}");
        });
    }
}

/// Regression test: directories outside the root are not copied with it, so a copied store appended
/// to those of the original, and destroying the copy deleted them.
#[test]
fn directories_outside_the_root_have_one_owner() {
    on_all_disks(|disk, base, attributes| {
        let [store, backup, log] = ["store", "backup", "log"].map(|name| base.join(name));
        assert_eq!(append(disk, &store, options().directory(&log)), 1);
        copy(disk.as_ref(), &store, &backup, attributes);
        let refused = |outcome: Result<()>, other: &Path| {
            let error = outcome.unwrap_err();
            assert_eq!((error.kind(), error.path()), (ErrorKind::Foreign, Some(&*log)));
            assert!(error.message().contains(other.to_str().unwrap()), "{error}");
        };
        refused(open(disk, &backup, options()).map(drop), &store);
        refused(Store::destroy_on(Arc::clone(disk), &backup, &options()), &store);
        assert_eq!((count(disk, &backup), count(disk, &store)), (1, 1));
        // With `adopt`, the copy takes over the directory, and the original is refused.
        open(disk, &backup, options().adopt(true)).unwrap().close().unwrap();
        refused(open(disk, &store, options()).map(drop), &backup);
        // If the other root no longer exists, this store was moved and is not a copy.
        disk.remove(&registry_path(&backup)).unwrap();
        assert_eq!(append(disk, &store, options()), 2);
    });
}

/// Regression test: the registry of a store from another machine contained the path of a broker's
/// log on this one, and destroying the store deleted that log. If the directory does belong to the
/// store and only lost its label, the caller has to pass it once.
#[test]
fn registered_directory_without_a_label_is_refused() {
    on_all_disks(|disk, base, _| {
        let [store, log] = ["store", "log"].map(|name| base.join(name));
        assert_eq!(append(disk, &store, options().directory(&log)), 1);
        disk.set_label(&log, None).unwrap();
        let before = disk.list(&log).unwrap();
        let refused = [
            open(disk, &store, options()).map(drop),
            Store::destroy_on(Arc::clone(disk), &store, &options()),
        ];
        for outcome in refused {
            let error = outcome.unwrap_err();
            assert_eq!((error.kind(), error.path()), (ErrorKind::Foreign, Some(&*log)), "{error}");
        }
        assert_eq!((disk.list(&log).unwrap(), disk.label(&log).unwrap()), (before, None));
        assert_eq!(count(disk, &store), 1);
        assert_eq!(append(disk, &store, options().directory(&log)), 2);
        assert_eq!(append(disk, &store, options()), 3);
    });
}

#[track_caller]
fn check_invalid<T>(outcome: Result<T>, path: &Path, part: &str) {
    let error: Error = outcome.err().expect("the path is invalid");
    assert_eq!((error.kind(), error.path()), (ErrorKind::Invalid, Some(path)), "{error}");
    assert!(error.message().contains(part), "{part}: {error}");
}

/// Regression test: opening a segment directory created a store inside it.
#[test]
fn segment_directory_cannot_be_opened_as_a_store() {
    on_all_disks(|disk, base, is_rocketmq| {
        let [store, other, log] = ["store", "other", "log"].map(|name| base.join(name));
        append(disk, &store, options());
        append(disk, &other, options().directory(&log));
        let usual = store.join("commitlog");
        if is_rocketmq {
            disk.remove(&registry_path(&store)).unwrap();
            disk.set_label(&usual, None).unwrap();
        }
        let before = [&usual, &log].map(|dir| disk.list(dir).unwrap().len());
        for (dir, root) in [(&usual, &store), (&log, &other)] {
            let hint = format!("did you mean the store {}?", root.display());
            check_invalid(open(disk, dir, options()), dir, &hint);
            check_invalid(open(disk, dir, options().read_only(true)), dir, &hint);
            check_invalid(Store::destroy_on(Arc::clone(disk), dir, &options()), dir, &hint);
            let clock = Arc::new(Clock::manual(0));
            let queue = Queue::open_on(Arc::clone(disk), clock, dir, QueueOptions::new());
            check_invalid(queue, dir, &hint);
        }
        assert_eq!([&usual, &log].map(|dir| disk.list(dir).unwrap().len()), before);
    });
}

/// Regression test: segments were written next to the other store's files.
#[test]
fn root_of_another_store_cannot_be_a_segment_directory() {
    on_all_disks(|disk, base, is_rocketmq| {
        let [store, other]: [PathBuf; 2] = ["store", "other"].map(|name| base.join(name));
        append(disk, &store, options());
        if is_rocketmq {
            disk.remove(&registry_path(&store)).unwrap();
        }
        let outcome = open(disk, &other, options().directory(&store));
        check_invalid(outcome, &store, "the root of another store");
        let queues = store.join("consumequeue");
        let outcome = open(disk, &other, options().directory(&queues));
        check_invalid(outcome, &queues, "internal directory of another store");
        assert_eq!(append(disk, &store, options().adopt(is_rocketmq)), 2);
    });
}
