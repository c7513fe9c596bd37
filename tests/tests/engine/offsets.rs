//! Edge cases of offsets: limits of reads, bounds of queues, and failed appends.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use spanlog::embedding::Task;
use spanlog::internal::disk::{Disk, MemDisk};
use spanlog::read::ReadStatus;
use spanlog::{CursorOptions, ErrorKind, Message, QueueOffset, ReadLimits, Store};
use spanlog_tests::small_store::{TOPIC, append, check, open, options, try_append};

/// Returns the number of messages that a read from the first offset returns.
fn count(store: &Store, max_messages: usize, max_bytes: u64) -> usize {
    let limits = ReadLimits::new().max_messages(max_messages).max_bytes(max_bytes);
    store.read("t", 0, QueueOffset::ZERO, limits).unwrap().len()
}

#[test]
fn reads_respect_their_limits() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    let message = Message::new("t", 0, b"always of one length");
    let first = store.append(&message).unwrap();
    let len = first.end.get() - first.position.get();
    for _ in 1..40 {
        store.append(&message).unwrap();
    }
    store.wait_indexed().unwrap();
    for max in [1, 2, 32, 39, 40, 41, usize::MAX] {
        assert_eq!(count(&store, max, 1 << 20), max.min(40));
    }
    // At least one message is returned, whatever the limit in bytes. Otherwise a reader could never
    // get past it.
    let rows = [(0, 1), (1, 1), (len - 1, 1), (len, 1), (2 * len - 1, 1), (2 * len, 2)];
    for (bytes, expected) in rows {
        assert_eq!(count(&store, 40, bytes), expected, "{bytes} bytes");
    }
    assert_eq!(count(&store, 40, u64::MAX), 40);
    let none = ReadLimits::new().max_messages(0);
    let error = store.read("t", 0, QueueOffset::ZERO, none).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Invalid);
}

#[test]
fn a_failed_append_leaves_no_gap() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    let small = vec![1; 50];
    let large = vec![2; 5000];
    let small = Message::new("t", 0, &small);
    let large = Message::new("t", 0, &large);
    // Enough messages for several segments, so that some appends fail just before the end of a
    // segment.
    for number in 0..60 {
        assert_eq!(store.append(&small).unwrap().queue_offset.get(), number);
        let single = store.append(&large).unwrap_err();
        let batch = store.append_many(&[small.clone(), large.clone()]).unwrap_err();
        assert_eq!((single.kind(), batch.kind()), (ErrorKind::TooLarge, ErrorKind::TooLarge));
    }
    assert!(store.segments().unwrap().len() > 2);
    store.wait_indexed().unwrap();
    assert_eq!(count(&store, 100, 1 << 20), 60);
    assert_eq!(store.bounds("t", 0).unwrap().unwrap().max.get(), 60);
}

#[test]
fn reads_outside_of_the_bounds_return_the_next_valid_offset() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options().retention(Duration::ZERO)).unwrap();
    append(&store, 0..60);
    for task in [Task::Index, Task::Flush, Task::Checkpoint] {
        store.run(task).unwrap();
    }
    store.clean_round(None, 1).unwrap();
    let bounds = store.bounds(TOPIC, 0).unwrap().unwrap();
    let min = bounds.min.get();
    let max = bounds.max.get();
    assert!(0 < min && min < max, "{bounds:?}");
    let rows = [
        (0, ReadStatus::TooSmall, min),
        (min - 1, ReadStatus::TooSmall, min),
        (min, ReadStatus::Found, max),
        (max - 1, ReadStatus::Found, max),
        (max, ReadStatus::AtEnd, max),
        (max + 1, ReadStatus::TooLarge, max),
        (i64::MAX as u64, ReadStatus::TooLarge, max),
        (u64::MAX, ReadStatus::TooLarge, max),
    ];
    for (from, status, next) in rows {
        let batch = store.read(TOPIC, 0, QueueOffset::new(from), ReadLimits::new()).unwrap();
        assert_eq!((batch.status(), batch.next().get()), (status, next), "from {from}");
    }
    // New messages are found at the previous end of the queue.
    try_append(&store, 60).unwrap();
    store.wait_indexed().unwrap();
    let batch = store.read(TOPIC, 0, bounds.max, ReadLimits::new()).unwrap();
    assert_eq!((batch.status(), batch.len()), (ReadStatus::Found, 1));
}

#[test]
fn a_log_with_deleted_segments_survives_a_power_failure() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options().retention(Duration::ZERO)).unwrap();
    append(&store, 0..60);
    store.wait_indexed().unwrap();
    store.flush().unwrap();
    store.clean_round(None, 1).unwrap();
    store.close().unwrap();
    let store = open(&disk, options()).unwrap();
    let retained = store.bounds(TOPIC, 0).unwrap().unwrap();
    assert!(retained.min.get() > 0);
    let durable = store.append_durable(&Message::new("other", 0, b"durable")).unwrap();
    let crashed = Arc::new(disk.crash(&mut || false));
    drop(store);
    let store = open(&crashed, options()).unwrap();
    assert_eq!(store.bounds(TOPIC, 0).unwrap(), Some(retained));
    let batch = store.read("other", 0, durable.queue_offset, ReadLimits::new()).unwrap();
    assert_eq!(batch.iter().next().unwrap().decode_verified().unwrap().stored_body(), b"durable");
}

#[test]
fn offsets_are_counted_from_the_log_if_no_queue_has_a_file() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    append(&store, 0..3);
    // Nothing was indexed, so no queue has a file.
    let killed = Arc::new(disk.kill());
    drop(store);
    let store = open(&killed, options()).unwrap();
    check(&store, 0..3);
    append(&store, 3..6);
    check(&store, 0..6);
    assert_eq!(store.bounds(TOPIC, 2).unwrap().unwrap().max.get(), 2);
}

#[test]
fn a_cursor_from_the_end_ignores_preallocated_segments() {
    // RocketMQ creates the next segment file in advance. It may still be empty, or have been
    // deleted.
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    append(&store, 0..30);
    let last = store.segments().unwrap().pop().unwrap();
    store.close().unwrap();
    let dir = last.path.parent().unwrap();
    let path = dir.join(format!("{:020}", last.base.get() + last.len_bytes));
    let file = disk.create_reserved(dir, last.len_bytes).unwrap();
    file.link(&path).unwrap();
    for (name, from) in [("there", 30), ("gone", 33)] {
        if name == "gone" && disk.stat(&path).unwrap().is_some() {
            disk.remove(Path::new(&path)).unwrap();
        }
        let store = open(&disk, options()).unwrap();
        let cursor_options = CursorOptions::new().from_end(true);
        let cursor = store.cursor(TOPIC, name, cursor_options).unwrap();
        let poll = || cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap().len();
        assert_eq!(poll(), 0);
        append(&store, from..from + 3);
        store.wait_indexed().unwrap();
        assert_eq!(poll(), 3, "{name}");
        check(&store, 0..from + 3);
        store.close().unwrap();
    }
}
