//! Tests for waiting: timeouts, descriptors, the sleeping index step, and closing the store.

use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use rustix::event::PollFlags;
use spanlog_engine::base::notifier::Urgency;
use spanlog_engine::base::offsets::{Position, QueueOffset};
use spanlog_engine::disk::{Clock, EventFd, MemDisk, poll};
use spanlog_engine::engine::append::Receipt;
use spanlog_engine::error::{ErrorKind, Result};
use spanlog_engine::options::Durability;
use spanlog_engine::record::Message;

use crate::handle::{Store, Watch};
use crate::options::Options;
use crate::store::Task;

/// Longer than any test takes. A lost wake-up shows as a timeout.
const LONG: Duration = Duration::from_secs(600);

/// Returns true if the descriptor becomes readable within `timeout_ms` milliseconds.
pub(super) fn polls_readable(fd: BorrowedFd<'_>, timeout_ms: i32) -> bool {
    let timeout = Duration::from_millis(timeout_ms.try_into().unwrap());
    poll([fd], PollFlags::IN, Some(timeout)).unwrap() == [PollFlags::IN]
}

fn open(options: Options) -> Store {
    let options = options.segment_size(1 << 16).queue_file_size(2000);
    let disk = Arc::new(MemDisk::new());
    let clock = Arc::new(Clock::system());
    Store::open_on(disk, clock, "/store", options).unwrap()
}

fn append(store: &Store, queue: u32) -> Receipt {
    store.append(&Message::new("orders", queue, b"tea")).unwrap()
}

/// Sleeps: the event is never raised.
fn pause(millis: u32) {
    let event = EventFd::new().unwrap();
    assert!(!polls_readable(event.descriptor(), i32::try_from(millis).unwrap()));
}

/// That many calls fill the counter or the pipe.
#[test]
fn an_event_that_was_raised_many_times_is_cleared_at_once() {
    let event = EventFd::new().unwrap();
    (0..20_000).for_each(|_| event.raise());
    assert!(polls_readable(event.descriptor(), 0));
    event.try_clone().unwrap().clear();
    assert!(!polls_readable(event.descriptor(), 0));
}

fn watches(store: &Store) -> [Watch; 3] {
    let all = [store.watch("orders", Some(7)), store.watch("orders", None), store.watch_appended()];
    all.map(Result::unwrap)
}

fn readiness(watches: &[Watch; 3]) -> [bool; 3] {
    [0, 1, 2].map(|at| watches[at].wait(Duration::ZERO).unwrap())
}

/// The index step is in another state at each append: it has just finished, or is about to sleep.
#[test]
fn waiting_reader_sees_every_append() {
    for durability in [Durability::default(), Durability::Group] {
        let store = open(Options::new().durability(durability));
        thread::scope(|scope| {
            let reader = scope.spawn(|| {
                for number in 0..3000 {
                    assert!(store.wait("orders", 0, QueueOffset::new(number), LONG).unwrap());
                    let found = store.bounds("orders", 0).unwrap().unwrap().max;
                    assert!(found > QueueOffset::new(number));
                }
            });
            for number in 0..3000_u32 {
                append(&store, 0);
                if number % 50 == 0 {
                    pause(number / 1000);
                }
            }
            reader.join().unwrap();
        });
        assert!(!store.local().unwrap().engine.waiting().has_waiters());
    }
}

#[test]
fn wait_covers_log_end_and_queues_created_later() {
    let store = open(Options::new());
    assert!(!store.wait("orders", 7, QueueOffset::ZERO, Duration::from_millis(5)).unwrap());
    assert!(!store.wait_appended(Position::ZERO, Duration::ZERO).unwrap());
    thread::scope(|scope| {
        let queue = scope.spawn(|| store.wait("orders", 7, QueueOffset::new(1), LONG));
        let tail = scope.spawn(|| store.wait_appended(Position::new(300), LONG));
        while !queue.is_finished() || !tail.is_finished() {
            append(&store, 7);
            pause(1);
        }
        assert!(queue.join().unwrap().unwrap() && tail.join().unwrap().unwrap());
    });
}

#[test]
fn watch_is_ready_until_it_is_cleared() {
    let store = open(Options::new().background(false));
    let watches = watches(&store);
    assert_eq!(readiness(&watches), [false; 3]);
    append(&store, 3);
    assert_eq!(readiness(&watches), [false; 3], "the message is not indexed yet");
    store.run(Task::Index).unwrap();
    assert_eq!(readiness(&watches), [false, true, true]);
    append(&store, 7);
    watches.iter().for_each(|watch| watch.clear_event().unwrap());
    assert_eq!(readiness(&watches), [false; 3]);
    store.wait_indexed().unwrap();
    assert_eq!(readiness(&watches), [true, true, false]);
    let late = self::watches(&store);
    assert_eq!(readiness(&late), [true; 3], "a new watch has seen nothing");
}

#[test]
fn only_an_append_to_an_awaited_queue_hurries_the_index_step() {
    let store = open(Options::new().background(false));
    let notifier = &store.local().unwrap().engine.notifiers().index;
    let hurries = |queue| {
        notifier.wait(Duration::ZERO);
        append(&store, queue);
        store.wait_indexed().unwrap();
        notifier.is_pending(Urgency::Awaited)
    };
    append(&store, 7);
    store.wait_indexed().unwrap();
    let _other_topic = store.watch("invoices", None).unwrap();
    let watch = store.watch("orders", Some(7)).unwrap();
    watch.clear_event().unwrap();
    assert!(!hurries(0) && !hurries(0));
    assert!(hurries(7) && watch.wait(Duration::ZERO).unwrap());
    assert!(!hurries(7), "the waiter was notified already");
}

#[test]
fn closing_wakes_all_waiters() {
    let store = open(Options::new());
    let watches = watches(&store);
    let fd = watches[2].event_fd().unwrap();
    thread::scope(|scope| {
        let waits: [thread::ScopedJoinHandle<'_, Result<bool>>; 3] = [
            scope.spawn(|| store.wait("orders", 7, QueueOffset::ZERO, LONG)),
            scope.spawn(|| store.wait_appended(Position::ZERO, LONG)),
            scope.spawn(|| watches[1].wait(Duration::MAX)),
        ];
        assert!(!polls_readable(fd, 20));
        store.close().unwrap();
        for wait in waits {
            assert_eq!(wait.join().unwrap().unwrap_err().kind(), ErrorKind::Closed);
        }
    });
    assert!(polls_readable(fd, 0), "readable after the store was closed");
    watches[0].clear_event().unwrap();
    assert_eq!(watches[0].wait(LONG).unwrap_err().kind(), ErrorKind::Closed);
    let late = store.watch_appended().unwrap_err();
    assert_eq!(late.kind(), ErrorKind::Closed);
}

#[test]
fn descriptor_is_readable_until_watch_is_cleared() {
    let store = open(Options::new());
    let watch = store.watch("orders", None).unwrap();
    let fd = watch.event_fd().unwrap();
    for _ in 0..20 {
        assert!(!polls_readable(fd, 0));
        append(&store, 0);
        append(&store, 1);
        assert!(
            polls_readable(fd, 600_000) && polls_readable(fd, 0),
            "readable until the watch is cleared"
        );
        store.wait_indexed().unwrap();
        watch.clear_event().unwrap();
    }
    append(&store, 0);
    store.wait_indexed().unwrap();
    let late = store.watch_appended().unwrap();
    assert!(
        polls_readable(late.event_fd().unwrap(), 0),
        "there were messages before the descriptor was created"
    );
}

#[test]
fn thousand_watches_are_notified_and_removed() {
    let store = open(Options::new().background(false));
    let watch = |queue| store.watch("orders", Some(queue)).unwrap();
    let watches: Vec<_> = (0..1000).map(watch).collect();
    for queue in (0..1000).step_by(2) {
        append(&store, queue);
    }
    store.wait_indexed().unwrap();
    for (queue, watch) in watches.iter().enumerate() {
        assert_eq!(watch.wait(Duration::ZERO).unwrap(), queue % 2 == 0, "{queue}");
    }
    assert!(store.local().unwrap().engine.waiting().has_waiters());
    drop(watches);
    assert!(!store.local().unwrap().engine.waiting().has_waiters());
}
