//! Tests for changing the directories of an open store.

use std::path::Path;
use std::sync::Arc;

use spanlog_engine::directory::retention::{Pressure, Usage};
use spanlog_engine::disk::{Clock, Disk, MemDisk, OsDisk};
use spanlog_engine::engine::background::Checkpointer;
use spanlog_engine::error::{ErrorKind, Result};
use spanlog_engine::options::{DirectoryOptions, Role};
use spanlog_engine::record::Message;

use crate::handle::Store;
use crate::options::Options;

fn options(draining: Role) -> Options {
    Options::new()
        .directory("/d0")
        .directory(DirectoryOptions::new("/d1").role(draining))
        .segment_size(4096)
        .queue_file_size(400)
        .background(false)
}

fn open(disk: &Arc<MemDisk>, options: Options) -> Result<Store> {
    let clock = Arc::new(Clock::manual(1_700_000_000_000));
    Store::open_on(Arc::clone(disk) as Arc<dyn Disk>, clock, "/store", options)
}

fn append(store: &Store) -> Option<ErrorKind> {
    store.append(&Message::new("orders", 0, &[b'x'; 2000])).err().map(|error| error.kind())
}

/// Regression: after a refused removal, the directory was not used until the next probe. If it was
/// the only writable one, appends failed as if all disks were full.
#[test]
fn refused_removal_changes_nothing() {
    let store = open(&Arc::new(MemDisk::new()), options(Role::Draining)).unwrap();
    assert_eq!(append(&store), None);
    let refused = store.remove_directory("/d0").unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Invalid);
    for _ in 0..5 {
        assert_eq!(append(&store), None);
    }
    store.remove_directory("/d1").unwrap();
    assert_eq!(append(&store), None);
}

/// Regression: the first append panicked if the last segment was in a read-only directory.
#[test]
fn log_cannot_continue_in_read_only_directory() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options(Role::Draining)).unwrap();
    assert_eq!(append(&store), None);
    let refused = store.set_role("/d0", Role::ReadOnly).unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Invalid);
    store.set_role("/d1", Role::ReadOnly).unwrap();
    store.close().unwrap();

    let fixed = |other: Role| Options {
        directories: vec![
            DirectoryOptions::new("/d0").role(Role::ReadOnly),
            DirectoryOptions::new("/d1").role(other),
        ],
        adopt: true,
        ..options(Role::Draining)
    };
    let refused = open(&disk, fixed(Role::Draining)).unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Invalid);
    assert!(refused.path().unwrap().starts_with(Path::new("/d0")), "{refused}");
    open(&disk, fixed(Role::Draining).read_only(true)).unwrap();
    let store = open(&disk, fixed(Role::ReadWrite)).unwrap();
    assert_eq!(append(&store), None, "the last segment has moved");
}

/// Regression: retention and the checkpoint step wrote the offset table at the same time. They
/// overwrote each other's temporary file, and the older table could remain.
#[test]
fn checkpoints_are_written_one_at_a_time() {
    let dir = tempfile::tempdir().unwrap();
    let options = Options::new().segment_size(1 << 20).background(false);
    let disk = Arc::new(OsDisk::new());
    let clock = Arc::new(Clock::system());
    let store = Store::open_on(disk, clock, dir.path(), options).unwrap();
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                for _ in 0..100 {
                    Checkpointer::new(&store.local().unwrap().engine).write(false).unwrap();
                }
            });
        }
    });
    store.close().unwrap();
}

/// Two directories on one file system have separate quotas. Without an override, the usage of the
/// file system applies again.
#[test]
fn usage_override_replaces_file_system_usage() {
    let store = open(&Arc::new(MemDisk::new()), options(Role::ReadWrite)).unwrap();
    let override_usage = |dir, used| store.set_usage(dir, Usage::new(used, 100 - used)).unwrap();
    let pressures = || -> Vec<_> { store.disks().unwrap().iter().map(|d| d.pressure).collect() };
    override_usage("/d0", 86);
    assert_eq!(pressures(), [Pressure::Force, Pressure::None]);
    override_usage("/d0", 91);
    override_usage("/d1", 91);
    assert_eq!(append(&store), Some(ErrorKind::Full));
    store.set_usage("/d1", None).unwrap();
    assert_eq!(pressures(), [Pressure::Refuse, Pressure::None]);
    assert_eq!(append(&store), None);
    let unknown = store.set_usage("/d7", None).unwrap_err();
    assert_eq!(unknown.kind(), ErrorKind::Invalid);
}

/// Regression: if a disk filled up between two probes, appends were refused although another disk
/// had space again.
#[test]
fn full_disk_triggers_a_new_probe() {
    let disk = Arc::new(MemDisk::new());
    disk.set_capacity(Path::new("/d0"), 40 << 10);
    disk.set_capacity(Path::new("/d1"), 400 << 10);
    disk.write(Path::new("/d1/others"), &[1; 380 << 10]);
    let store = open(&disk, options(Role::ReadWrite)).unwrap();
    let takes = |at: usize| store.disks().unwrap()[at].takes_segments;
    assert!(takes(0) && !takes(1));
    disk.remove(Path::new("/d1/others")).unwrap();
    for _ in 0..40 {
        assert_eq!(append(&store), None);
    }
    let segments = store.segments().unwrap();
    assert!(segments.iter().any(|segment| segment.path.starts_with("/d1")), "{segments:?}");
}

/// Regression: the change failed because the label of the failed directory could not be read.
#[test]
fn directories_can_be_changed_after_a_disk_failed() {
    let disk = Arc::new(MemDisk::new());
    ["/d0", "/d1"].iter().for_each(|dir| disk.set_capacity(Path::new(dir), 1 << 30));
    let store = open(&disk, options(Role::ReadWrite)).unwrap();
    assert_eq!(append(&store), None);
    disk.set_read_only(Path::new("/d0"), true);
    store.flush().unwrap();
    disk.lose(Path::new("/d0"));
    store.add_directory(&DirectoryOptions::new("/d2")).unwrap();
    store.set_role("/d2", Role::Draining).unwrap();
    store.remove_directory("/d2").unwrap();
    let offline = store.disks().unwrap().into_iter().map(|row| row.offline.is_some());
    assert_eq!(offline.collect::<Vec<_>>(), [true, false]);
}

#[test]
fn lists_of_directories_are_split() {
    let disk = Arc::new(MemDisk::new());
    disk.make_dir(Path::new("/x:y")).unwrap();
    let listing = |list: &str| Options::new().directory(list).segment_size(4096).background(false);
    let paths = |store: &Store| {
        Vec::from_iter(store.disks().unwrap().into_iter().map(|directory| directory.path))
    };
    let store = open(&disk, listing("/a:/b,/x:y/log")).unwrap();
    store.add_directory(&"/c:/d".into()).unwrap();
    let expected = ["/a", "/b", "/x:y/log", "/c", "/d"].map(Path::new);
    assert_eq!(paths(&store), expected);
    store.close().unwrap();
    disk.lose(Path::new("/x:y"));
    let store = open(&disk, listing("/a,/b,/x:y/log,/c,/d").allow_offline(true)).unwrap();
    assert_eq!(paths(&store), expected);
}
