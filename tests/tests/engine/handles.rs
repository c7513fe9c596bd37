//! The conveniences of the Rust API: clones, iterators and single jobs.

use std::thread;
use std::time::Duration;

use spanlog::{
    CursorOptions, ErrorKind, Message, Options, Queue, QueueOffset, QueueOptions, Store,
};
use tempfile::{TempDir, tempdir};

fn open(dir: &TempDir) -> Store {
    Store::open(dir.path(), Options::new().segment_size(4096)).unwrap()
}

/// Appends the numbers below `count`, which fill many segments and more than one batch.
fn append_numbers(store: &Store, count: u64) {
    for number in 0..count {
        store.append(&Message::new("numbers", 0, &number.to_be_bytes())).unwrap();
    }
}

#[test]
fn a_store_is_open_until_its_last_clone_is_dropped() {
    let dir = tempdir().unwrap();
    let clone = open(&dir).clone();
    append_numbers(&clone, 1);
    assert_eq!(Store::open(dir.path(), Options::new()).unwrap_err().kind(), ErrorKind::Locked);
    drop(clone);
    assert_eq!(open(&dir).messages("numbers", 0, QueueOffset::ZERO).count(), 1);
}

#[test]
fn closing_a_clone_of_a_cursor_ends_no_lease() {
    let dir = tempdir().unwrap();
    let store = open(&dir);
    let cursor = store.cursor("jobs", "workers", CursorOptions::new()).unwrap();
    cursor.put(b"job").unwrap();
    let job = cursor.get(Duration::ZERO).unwrap().unwrap();
    cursor.clone().close().unwrap();
    assert!(cursor.get(Duration::ZERO).unwrap().is_none());
    cursor.ack(job.lease()).unwrap();
    cursor.close().unwrap();
    store.delete_cursor("jobs", "workers").unwrap();
}

#[test]
fn an_iterator_passes_over_deleted_messages_and_returns_all_others() {
    let dir = tempdir().unwrap();
    let store = open(&dir);
    append_numbers(&store, 700);
    store.trim(store.segments().unwrap()[2].base).unwrap();
    let first = store.bounds("numbers", 0).unwrap().unwrap().min.get();
    assert!(first > 0);
    let mut expected = first..700;
    for message in store.messages("numbers", 0, QueueOffset::ZERO) {
        let message = message.unwrap();
        let number = expected.next().unwrap();
        assert_eq!(message.queue_offset().get(), number);
        assert_eq!(message.body(), number.to_be_bytes());
    }
    assert!(expected.is_empty());
    assert_eq!(store.messages("numbers", 0, QueueOffset::new(900)).count(), 0);
    assert_eq!(store.messages("unknown", 0, QueueOffset::ZERO).count(), 0);
}

#[test]
fn an_iterator_ends_after_a_failed_read() {
    let dir = tempdir().unwrap();
    let store = open(&dir);
    let mut messages = store.messages("numbers", 0, QueueOffset::ZERO);
    store.close().unwrap();
    assert_eq!(messages.next().unwrap().unwrap_err().kind(), ErrorKind::Closed);
    assert!(messages.next().is_none());
}

#[test]
fn get_reports_missed_jobs_once() {
    let dir = tempdir().unwrap();
    let store = open(&dir);
    let cursor = store.cursor("numbers", "workers", CursorOptions::new().hold_bytes(0)).unwrap();
    append_numbers(&store, 200);
    store.trim(store.segments().unwrap()[2].base).unwrap();
    let error = cursor.get(Duration::ZERO).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Gone);
    let job = cursor.get(Duration::ZERO).unwrap().unwrap();
    assert_eq!(error.range(), Some(0..job.message().queue_offset().get()));
}

#[test]
fn closing_ends_the_loops_of_other_threads() {
    let dir = tempdir().unwrap();
    let store = open(&dir);
    let cursor = store.cursor("jobs", "workers", CursorOptions::new()).unwrap();
    let worker = thread::spawn(move || cursor.messages().count());
    let queue_dir = tempdir().unwrap();
    let queue = Queue::open(queue_dir.path(), QueueOptions::new()).unwrap();
    let reader = queue.reader("kitchen").unwrap();
    let consumer = thread::spawn(move || reader.records().count());
    store.close().unwrap();
    queue.close().unwrap();
    assert_eq!((worker.join().unwrap(), consumer.join().unwrap()), (0, 0));
}

#[test]
fn a_visibility_below_a_millisecond_is_rounded_up() {
    let dir = tempdir().unwrap();
    let store = open(&dir);
    let options = |time| CursorOptions::new().visibility(time);
    let cursor = store.cursor("jobs", "workers", options(Duration::from_micros(10))).unwrap();
    assert_eq!(cursor.report().unwrap().visibility_ms, 1);
    let error = store.cursor("jobs", "workers", options(Duration::ZERO)).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Invalid);
}
