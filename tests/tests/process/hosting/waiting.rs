//! Waiting for space, and the descriptors of watches and readers.

use std::os::fd::{AsFd, AsRawFd};
use std::sync::Arc;
use std::thread::scope;
use std::time::Duration;

use spanlog::embedding::Task;
use spanlog::internal::disk::{Clock, MemDisk};
use spanlog::report::Usage;
use spanlog::{ErrorKind, Message, Queue, QueueOptions, Store};
use spanlog_tests::fault_disk::{Failure, Fault, FaultDisk, Operation};
use spanlog_tests::sleeping::spawn_sleeping;
use spanlog_tests::small_store::{TOPIC, append, bare_options, open, options, try_append};

use super::filled;

const LONG: Duration = Duration::from_secs(600);

/// No file can be created, although the disk usage is below all thresholds.
const NO_FILES: Fault =
    Fault { operation: Some(Operation::Create), nth: 1, failure: Failure::Full, persistent: true };

fn is_readable(source: impl AsFd) -> bool {
    let fd = source.as_fd().as_raw_fd();
    let mut request = libc::pollfd { fd, events: libc::POLLIN, revents: 0 };
    // SAFETY: the array has one element.
    unsafe { libc::poll(&raw mut request, 1, 0) == 1 }
}

fn small_queue(background: bool) -> (Arc<FaultDisk>, Queue) {
    let disk = Arc::new(FaultDisk::new(Arc::new(MemDisk::new())));
    let small = QueueOptions::new().segment_size(4096).capacity(16 << 10).background(background);
    (disk.clone(), Queue::open_on(disk, Arc::new(Clock::system()), "/queue", small).unwrap())
}

fn fill(queue: &Queue) {
    let error = (0..100).find_map(|_| queue.push(&[0; 1000]).err()).unwrap();
    assert_eq!(error.kind(), ErrorKind::Full);
}

#[test]
fn a_store_wakes_waiters_when_it_has_space_or_is_closed() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path(), bare_options().background(true)).unwrap();
    let set = |used| store.set_usage(dir.path().join("commitlog"), Usage::new(used, 100 - used));
    let descriptor = store.space_fd().unwrap();
    for closes in [false, true] {
        set(99).unwrap();
        assert_eq!(try_append(&store, 0).unwrap_err().kind(), ErrorKind::Full);
        assert!(!is_readable(descriptor));
        scope(|scope| {
            let waiter = spawn_sleeping(scope, || store.wait_space(LONG));
            if closes { store.close() } else { set(10) }.unwrap();
            let expected = if closes { Err(ErrorKind::Closed) } else { Ok(true) };
            assert_eq!(waiter.join().unwrap().map_err(|error| error.kind()), expected);
        });
        assert!(is_readable(descriptor));
    }
}

#[test]
fn a_store_has_no_space_until_a_segment_can_be_created() {
    let disk = Arc::new(FaultDisk::new(Arc::new(MemDisk::new())));
    let store = open(&disk, options()).unwrap();
    append(&store, 0..1);
    disk.fail(NO_FILES);
    let refused = (1..100).find(|&number| try_append(&store, number).is_err()).unwrap();
    for has_space in [false, true] {
        store.run(Task::Probe).unwrap();
        assert_eq!(is_readable(store.space_fd().unwrap()), has_space);
        assert_eq!(try_append(&store, refused).is_ok(), has_space);
        disk.heal();
    }
}

#[test]
fn a_queue_has_no_space_until_a_segment_can_be_created() {
    let (disk, queue) = small_queue(false);
    disk.fail(NO_FILES);
    fill(&queue);
    for has_space in [false, true] {
        queue.run().and_then(|_| queue.run()).unwrap();
        assert_eq!(is_readable(queue.space_fd().unwrap()), has_space);
        assert_eq!(queue.push(&[0; 1000]).is_ok(), has_space);
        disk.heal();
    }
}

#[test]
fn producers_that_wait_for_space_miss_no_wakeup() {
    let (_, queue) = small_queue(true);
    let produce = |len| {
        for _ in 0..100 {
            while let Err(error) = queue.push(&vec![0; len]) {
                assert!(error.kind() == ErrorKind::Full && queue.wait_space(LONG).unwrap());
            }
        }
    };
    scope(|scope| {
        for len in [10, 1000, 9000] {
            scope.spawn(move || produce(len));
        }
        for _ in 0..300 {
            queue.ack_up_to(queue.pop(LONG).unwrap().unwrap().end).unwrap();
        }
    });
}

#[test]
fn closing_a_queue_wakes_waiters_and_readers() {
    let (_, queue) = small_queue(false);
    let early = queue.reader("early").unwrap();
    let late = queue.reader("late").unwrap();
    assert!(!is_readable(&early));
    fill(&queue);
    assert!(is_readable(&early));
    scope(|scope| {
        let waiter = spawn_sleeping(scope, || queue.wait_space(LONG));
        queue.close().unwrap();
        assert_eq!(waiter.join().unwrap().unwrap_err().kind(), ErrorKind::Closed);
    });
    assert!(is_readable(&late));
}

#[test]
fn a_watch_is_a_descriptor() {
    let (_, store) = filled(1);
    store.wait_indexed().unwrap();
    let watch = store.watch(TOPIC, None).unwrap();
    let late = store.watch("none", None).unwrap();
    assert!(is_readable(&watch));
    watch.clear_event().unwrap();
    assert!(!is_readable(&watch));
    store.close().unwrap();
    assert!(is_readable(&watch) && is_readable(&late));
}

#[test]
fn a_refused_commit_can_wait_for_space() {
    let disk = Arc::new(FaultDisk::new(Arc::new(MemDisk::new())));
    let store = open(&disk, options()).unwrap();
    let id = store.prepare(&Message::new(TOPIC, 0, &[0; 3000])).unwrap();
    store.wait_indexed().unwrap();
    disk.fail(NO_FILES);
    assert_eq!(store.commit(&id).unwrap_err().kind(), ErrorKind::Full);
    assert!(!store.wait_space(Duration::ZERO).unwrap());
    disk.heal();
    store.run(Task::Probe).unwrap();
    assert!(store.wait_space(Duration::ZERO).unwrap());
    store.commit(&id).unwrap();
}

#[test]
fn closing_a_client_wakes_it_while_other_appends_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let open = || Store::open(dir.path(), bare_options().background(true).shared(true)).unwrap();
    let owner = open();
    owner.set_usage(dir.path().join("commitlog"), Usage::new(99, 1)).unwrap();
    for _ in 0..20 {
        let client = open();
        let descriptor = client.space_fd().unwrap();
        scope(|scope| {
            let closing = scope.spawn(|| client.close().unwrap());
            while !closing.is_finished() {
                try_append(&owner, 0).unwrap_err();
            }
        });
        assert!(is_readable(descriptor));
    }
}
