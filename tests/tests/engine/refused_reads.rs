//! The option `refuse_reads`.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use spanlog::config::Role;
use spanlog::embedding::Task;
use spanlog::internal::disk::MemDisk;
use spanlog::read::{Boundary, KeyQuery, TagFilter};
use spanlog::report::Usage;
use spanlog::{CursorOptions, ErrorKind, QueueOffset, ReadLimits, Store};
use spanlog_tests::small_store::{TOPIC, append, bare_options, open, options};

const DIRS: [&str; 3] = ["/d0", "/d1", "/d2"];

fn set_usage(store: &Store, percent: u64) {
    for dir in DIRS {
        store.set_usage(dir, Usage::new(percent << 20, (100 - percent) << 20)).unwrap();
    }
}

/// Returns the error of each kind of read.
fn errors(store: &Store) -> [Option<ErrorKind>; 8] {
    let limits = ReadLimits::new();
    let start = store.watermarks().unwrap().start;
    let without_hold = CursorOptions::new().hold_bytes(0);
    let cursor = store.cursor(TOPIC, "plain", without_hold).unwrap();
    let errors = [
        store.read(TOPIC, 0, QueueOffset::ZERO, limits).err(),
        store.read_filtered(TOPIC, 0, QueueOffset::ZERO, &TagFilter::all(), limits).err(),
        store.get(start).err(),
        store.query(TOPIC, "key", &KeyQuery::new()).err(),
        store.find_by_id(TOPIC, "id").err(),
        store.offset_at(TOPIC, 0, 0, Boundary::Lower).err(),
        store.read_log(start, 100).err(),
        cursor.poll(limits, Duration::ZERO).err(),
    ];
    errors.map(|error| error.map(|error| error.kind()))
}

#[test]
fn reads_are_refused_above_the_threshold_on_request() {
    for refuses in [false, true] {
        let store = open(&Arc::new(MemDisk::new()), options().refuse_reads(refuses)).unwrap();
        append(&store, 0..60);
        set_usage(&store, 95);
        assert_eq!(errors(&store), [refuses.then_some(ErrorKind::Full); 8]);
        store.run(Task::Clean).unwrap();
        assert_eq!(store.deleted_segments().unwrap().len(), 1);
        set_usage(&store, 50);
        DIRS.iter().for_each(|dir| store.set_role(dir, Role::Draining).unwrap());
        assert_eq!(errors(&store), [None; 8]);
    }
}

#[test]
fn a_cursor_that_holds_segments_can_still_release_them() {
    let store = open(&Arc::new(MemDisk::new()), options().refuse_reads(true)).unwrap();
    let cursor = store.cursor(TOPIC, "held", CursorOptions::new()).unwrap();
    append(&store, 0..6);
    store.wait_indexed().unwrap();
    set_usage(&store, 95);
    assert_eq!(cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap().len(), 6);
}

#[test]
fn a_read_only_store_follows_the_disk_usage() {
    let disk = Arc::new(MemDisk::new());
    append(&open(&disk, bare_options()).unwrap(), 0..6);
    let store = open(&disk, bare_options().read_only(true).refuse_reads(true)).unwrap();
    for (capacity, expected) in [(4096, Some(ErrorKind::Full)), (1 << 30, None)] {
        disk.set_capacity(Path::new("/"), capacity);
        let read = store.read(TOPIC, 0, QueueOffset::ZERO, ReadLimits::new());
        assert_eq!(read.err().map(|error| error.kind()), expected);
    }
}
