//! A writer that is faster than the disk. Flushes advance a manual clock, so nothing here waits.
//! The pauses of a writer beside a flushing thread are tested in `disk/throttle_tests.rs`.

use std::sync::Arc;
use std::time::Duration;

use spanlog::config::QueueDurability;
use spanlog::internal::append_log;
use spanlog::internal::disk::{Clock, MemDisk};
use spanlog::{Durability, Message, Options, Position, Queue, QueueOptions, Store};
use spanlog_tests::fault_disk::FaultDisk;
use spanlog_tests::small_store::{NOW_MS, ROOT, TOPIC};

const BYTES_PER_MS: u64 = 1000;
const BODY_BYTES: usize = 50_000;

/// The backlog before the first flush has measured the disk.
const FIRST_BYTES: u64 = 3 << 20;

/// Enough writes for eight seconds of the disk.
const WRITES: usize = 160;

fn slow_disk() -> (Arc<FaultDisk>, Arc<Clock>) {
    let disk = FaultDisk::new(Arc::new(MemDisk::new()));
    let clock = Arc::new(Clock::manual(NOW_MS));
    disk.set_speed(&clock, BYTES_PER_MS);
    (Arc::new(disk), clock)
}

fn slow_store(durability: Durability) -> Store {
    let (disk, clock) = slow_disk();
    let options = Options::new().segment_size(16 << 20).key_index(false).background(false);
    Store::open_on(disk, clock, ROOT, options.durability(durability)).unwrap()
}

fn backlog(store: &Store) -> u64 {
    let watermarks = store.watermarks().unwrap();
    watermarks.appended - watermarks.flushed
}

/// Calls `write`, which returns the bytes that are not flushed. Returns the most milliseconds that
/// the disk would have needed for them, once its speed was known.
fn longest_backlog_ms(mut write: impl FnMut() -> u64) -> u64 {
    let backlogs: Vec<_> = (0..WRITES).map(|_| write()).collect();
    let later = &backlogs[FIRST_BYTES as usize / BODY_BYTES..];
    later.iter().max().unwrap() / BYTES_PER_MS
}

#[test]
fn appends_stay_within_a_second_of_the_disk() {
    for count in [1, 50] {
        let store = slow_store(Durability::default());
        let body = vec![1; BODY_BYTES / count];
        let batch = vec![Message::new(TOPIC, 0, &body); count];
        let longest = longest_backlog_ms(|| {
            store.append_many(&batch).unwrap();
            backlog(&store)
        });
        assert!((100..1000).contains(&longest), "{longest} ms with batches of {count}");
    }
}

#[test]
fn bytes_of_another_log_stay_within_a_second_of_the_disk() {
    let source = slow_store(Durability::default());
    let copy = slow_store(Durability::default());
    let mut end = Position::ZERO;
    let longest = longest_backlog_ms(|| {
        source.append(&Message::new(TOPIC, 0, &vec![1; BODY_BYTES])).unwrap();
        end = append_log(&copy, end, &source.read_log(end, 2 * BODY_BYTES).unwrap()).unwrap();
        backlog(&copy)
    });
    assert!((100..1000).contains(&longest), "{longest} ms");
}

#[test]
fn a_long_flush_interval_allows_a_long_backlog() {
    let store = slow_store(Durability::Async { interval: Duration::from_secs(60), bytes: 1 << 30 });
    for _ in 0..WRITES {
        store.append(&Message::new(TOPIC, 0, &vec![1; BODY_BYTES])).unwrap();
    }
    assert_eq!(store.watermarks().unwrap().flushed, Position::ZERO);
}

/// Returns the longest backlog of a record queue, in milliseconds.
fn push_to_slow_queue(durability: QueueDurability, consumes: bool) -> u64 {
    let (disk, clock) = slow_disk();
    let options = QueueOptions::new().segment_size(256 << 10).durability(durability);
    let queue = Queue::open_on(disk, Arc::clone(&clock), ROOT, options.background(false)).unwrap();
    longest_backlog_ms(|| {
        let end = queue.push(&vec![1; BODY_BYTES]).unwrap();
        if consumes {
            queue.pop(std::time::Duration::ZERO).unwrap().unwrap();
            queue.ack_up_to(end).unwrap();
        }
        let flushed_ms = (clock.now_ms() - NOW_MS).unsigned_abs();
        end.get() - flushed_ms * BYTES_PER_MS
    })
}

#[test]
fn pushes_stay_within_a_second_of_the_disk() {
    let longest = push_to_slow_queue(QueueDurability::default(), false);
    assert!((100..1000).contains(&longest), "{longest} ms");
}

#[test]
fn pushes_that_need_no_flush_are_not_slowed_down() {
    let all_ms = (WRITES * BODY_BYTES) as u64 / BYTES_PER_MS;
    assert!(push_to_slow_queue(QueueDurability::None, false) >= all_ms);
    assert!(push_to_slow_queue(QueueDurability::default(), true) >= all_ms);
}
