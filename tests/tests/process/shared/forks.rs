//! Handles that a child process inherits. A call that succeeds there must take effect.

#[cfg(target_os = "linux")]
use rusty_fork::rusty_fork_test;
use spanlog::{Queue, QueueOptions};
use spanlog_tests::fork::succeeds_in_child;
use tempfile::tempdir;

use super::*;

#[test]
fn children_use_an_inherited_store_as_clients() {
    let dir = tempdir().unwrap();
    let store = open(&dir);
    let cursor = workers(&store);
    let watch = cursor.watch().unwrap();
    put(&store, "parent");
    assert_eq!(take(&cursor, NOW), Some((0, 1)));
    watch.clear_event().unwrap();
    for offset in [1, 3] {
        assert!(succeeds_in_child(|| {
            assert_eq!(put(&store, "child"), offset);
            assert!(is_readable(watch.event_fd().unwrap(), LONG));
            assert_eq!(take(&cursor, NOW), Some((offset, 1)), "the parent keeps its job");
            assert!(succeeds_in_child(|| put(&store, "grandchild") == offset + 1));
            assert_eq!(take(&cursor, NOW), Some((offset + 1, 1)));
            cursor.ack_up_to(0, QueueOffset::new(offset + 2)).unwrap();
            store.close().is_ok()
        }));
    }
    assert_eq!(bodies(&store), ["parent", "child", "grandchild", "child", "grandchild"]);
    assert_eq!(cursor.lag().unwrap().messages, 1);
}

#[test]
fn a_child_does_not_reopen_a_closed_store() {
    let dir = tempdir().unwrap();
    let store = open(&dir);
    let cursor = workers(&store);
    store.close().unwrap();
    assert!(succeeds_in_child(|| {
        kind(store.flush()) == ErrorKind::Closed && kind(cursor.flush()) == ErrorKind::Closed
    }));
}

#[test]
fn every_handle_that_is_not_shared_fails_in_a_child() {
    let dir = tempdir().unwrap();
    let store = Store::open(dir.path().join("store"), options().shared(false)).unwrap();
    let queue = Queue::open(dir.path().join("queue"), QueueOptions::new()).unwrap();
    let cursor = workers(&store);
    let watch = store.watch_appended().unwrap();
    let reader = queue.reader("default").unwrap();
    put(&store, "parent");
    queue.push(b"parent").unwrap();
    let mut inherited = Some((store, queue, cursor, watch, reader));
    assert!(succeeds_in_child(|| {
        // They are dropped at the end, which must not close the files of the parent.
        let (store, queue, cursor, watch, reader) = inherited.take().unwrap();
        let kinds = [
            kind(store.append(&Message::new("jobs", 0, b"child"))),
            kind(store.queues()),
            kind(queue.push(b"child")),
            kind(cursor.poll(ReadLimits::new(), NOW)),
            kind(watch.wait(NOW)),
            kind(reader.pop(NOW)),
        ];
        kinds == [ErrorKind::Closed; 6] && store.close().is_ok()
    }));
    let (store, queue, cursor, ..) = inherited.unwrap();
    assert!(dir.path().join("store/abort").exists());
    assert_eq!(kind(Queue::open(queue.root(), QueueOptions::new())), ErrorKind::Locked);
    assert_eq!(bodies(&store), ["parent"]);
    assert_eq!(take(&cursor, NOW), Some((0, 1)));
    assert_eq!(text(&queue.pop(NOW).unwrap().unwrap().body), "parent");
    assert_eq!(queue.stat().unwrap().pushed, 1);
}

#[cfg(target_os = "linux")]
rusty_fork_test! {
    // In a process without other threads, which could leave the memory allocator locked.
    #[test]
    fn on_linux_a_fork_without_handlers_is_detected() {
        let dir = tempdir().unwrap();
        let store = Store::open(&dir, options().shared(false).background(false)).unwrap();
        let is_refused = || store.append(&Message::new("jobs", 0, b"child")).is_err();
        assert!(spanlog_tests::fork::succeeds_in_bare_child(is_refused));
    }
}
