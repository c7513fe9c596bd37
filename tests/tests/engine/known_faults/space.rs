//! Known faults in the use of space.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use spanlog::internal::disk::MemDisk;
use spanlog::{CursorOptions, Message, ReadLimits};
use spanlog_tests::known_faults::known_fault;
use spanlog_tests::small_store::{ROOT, TOPIC, append, bare_options, files, open, options};

use super::trim_all;

#[test]
fn a_deleted_topic_leaves_no_files() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    store.append(&Message::new("brief", 0, b"one")).unwrap();
    store.delete_topic("brief", false).unwrap();
    append(&store, 0..60);
    trim_all(&store);
    store.close().unwrap();
    let left = files(disk.as_ref(), &Path::new(ROOT).join("consumequeue/brief"));
    known_fault("deleted-topics-keep-files", left.is_empty());
}

#[test]
fn pressure_deletes_no_dead_letter() {
    let options = bare_options().segment_size(1 << 16).queue_file_size(20_000).key_index(false);
    let store = open(&Arc::new(MemDisk::new()), options.capacity(4 << 20)).unwrap();
    let cursor = store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap();
    store.append(&Message::new(TOPIC, 0, b"job")).unwrap();
    for job in &cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap() {
        cursor.dead_letter(job.lease(), None).unwrap();
    }
    assert_eq!(cursor.counts().unwrap().dead, 1);
    for _ in 0..200 {
        store.append(&Message::new("other", 0, &[1; 20_000])).unwrap();
    }
    known_fault("pressure-deletes-dead-letters", cursor.counts().unwrap().dead == 1);
}
