//! Tests for counting, purging and sending back jobs. The scenarios have the simple cases.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use spanlog_engine::disk::{Clock, Disk, Limits, MemDisk};
use spanlog_engine::error::ErrorKind;
use spanlog_engine::read::ReadLimits;
use spanlog_engine::record::Message;

use crate::cursor::{CursorOptions, Delivery, JobCounts, JobState};
use crate::handle::{Cursor, Store};
use crate::options::Options;
use crate::store::Task;

const HOUR: Duration = Duration::from_secs(3600);

struct World {
    disk: Arc<MemDisk>,
    clock: Arc<Clock>,
    store: Store,
    cursor: Cursor,
}

impl World {
    fn new(options: Options) -> Self {
        Self::open(MemDisk::new(), Arc::new(Clock::manual(1_700_000_000_000)), options)
    }

    fn open(disk: MemDisk, clock: Arc<Clock>, options: Options) -> Self {
        let disk = Arc::new(disk);
        let options = options.segment_size(1 << 16).queue_file_size(4000).background(false);
        let shared = Arc::clone(&disk) as Arc<dyn Disk>;
        let store = Store::open_on(shared, Arc::clone(&clock), "/store", options).unwrap();
        let options = CursorOptions::new().max_attempts(2);
        let cursor = store.cursor("jobs", "workers", options).unwrap();
        Self { disk, clock, store, cursor }
    }

    fn after_power_failure(self) -> Self {
        Self::open(self.disk.crash(&mut || false), Arc::clone(&self.clock), Options::new())
    }

    fn append(&self, count: usize, len: usize) {
        for _ in 0..count {
            self.store.append(&Message::new("jobs", 0, &vec![b'x'; len])).unwrap();
        }
    }

    fn poll(&self, max_messages: usize) -> Delivery {
        let limits = ReadLimits::new().max_messages(max_messages);
        self.cursor.poll(limits, Duration::ZERO).unwrap()
    }

    /// Moves the next jobs to the dead letters.
    fn fail(&self, count: usize) {
        for job in self.poll(count).iter() {
            self.cursor.dead_letter(job.lease(), None).unwrap();
        }
    }

    fn counts(&self) -> [u64; 4] {
        let JobCounts { ready, running, delayed, dead } = self.cursor.counts().unwrap();
        [ready, running, delayed, dead]
    }
}

#[test]
fn jobs_are_ready_once_their_time_has_come() {
    let world = World::new(Options::new());
    world.append(2, 10);
    world.store.append(&Message::new("jobs", 1, b"later").delay(HOUR)).unwrap();
    let job = world.poll(2);
    let job = job.iter().next().unwrap();
    world.cursor.nack(job.lease(), HOUR, None).unwrap();
    assert_eq!(world.counts(), [0, 1, 2, 0]);
    world.clock.advance(60_000);
    assert_eq!(world.counts(), [1, 0, 2, 0], "the lease has expired");
    world.clock.advance(3_600_000);
    world.store.run(Task::Deliver).unwrap();
    assert_eq!(world.counts(), [3, 0, 0, 0]);
    assert_eq!(world.cursor.purge(JobState::Ready).unwrap(), 3);
    assert_eq!(world.after_power_failure().counts(), [0; 4]);
}

/// Each report continues from the previous one, while a read-only store starts from nothing.
#[test]
fn repeated_reports_agree_with_a_first_one() {
    let world = World::new(Options::new());
    for round in 0..12 {
        world.append(40, round * 7);
        for number in 0..30 {
            let delay = Duration::from_secs(1 + number % 5);
            let topic = ["jobs", "mail"][number as usize % 2];
            world.store.append(&Message::new(topic, 0, b"later").delay(delay)).unwrap();
        }
        world.fail(round * 3 + 1);
        world.cursor.redrive(Some(2)).unwrap();
        world.clock.advance(1000);
        world.store.run(Task::Deliver).unwrap();
        let disk = Arc::clone(&world.disk) as Arc<dyn Disk>;
        let options = Options::new().read_only(true);
        let reader = Store::open_on(disk, Arc::clone(&world.clock), "/store", options).unwrap();
        let first = reader.cursors().unwrap().remove(0);
        let repeated = world.cursor.report().unwrap();
        assert_eq!((repeated.lag, repeated.counts), (first.lag, first.counts), "round {round}");
        let delayed = world.store.delayed(Some("jobs"), usize::MAX).unwrap();
        assert_eq!(repeated.counts.delayed, delayed.len() as u64);
    }
}

#[test]
fn dead_letters_outlive_their_originals_and_return_once() {
    let world = World::new(Options::new());
    world.append(1, 40_000);
    world.fail(1);
    let letter = world.cursor.jobs(JobState::Dead, 1).unwrap().remove(0);
    assert_eq!(world.store.trim(letter.position).unwrap(), letter.position);
    assert_eq!(world.cursor.redrive(None).unwrap(), 1);
    let world = world.after_power_failure();
    assert_eq!(world.counts(), [1, 0, 0, 0]);
    assert_eq!(world.cursor.redrive(None).unwrap(), 0);
    let delivery = world.poll(9);
    let job = delivery.iter().next().unwrap().decode_verified().unwrap();
    assert_eq!(job.stored_body().len(), 40_000);
    assert_eq!(job.unique_id(), letter.id.as_deref());
    assert!(job.properties().all(|(name, _)| !name.starts_with("DLQ_")));
}

#[test]
fn a_job_that_is_sent_back_neither_expires_nor_counts_as_a_duplicate() {
    let world = World::new(Options::new());
    world.store.append(&Message::new("jobs", 0, b"once").id("7").ttl(HOUR)).unwrap();
    world.fail(1);
    world.clock.advance(7_200_000);
    assert_eq!(world.cursor.redrive(None).unwrap(), 1);
    assert_eq!(world.poll(9).len(), 1);
}

#[test]
fn a_job_is_dead_after_its_last_attempt_although_no_worker_polls() {
    let world = World::new(Options::new());
    world.append(1, 10);
    for _ in 0..2 {
        let lease = world.poll(1).iter().next().unwrap().lease();
        world.cursor.nack(lease, Duration::ZERO, Some("timeout")).unwrap();
    }
    assert_eq!(world.counts(), [0, 0, 0, 1]);
    let letter = world.cursor.jobs(JobState::Dead, 9).unwrap().remove(0);
    assert_eq!((letter.attempts, letter.reason.as_deref()), (2, Some("timeout")));
}

#[test]
fn a_new_cursor_does_not_inherit_dead_letters() {
    let world = World::new(Options::new());
    world.append(2, 10);
    world.fail(2);
    world.cursor.redrive(Some(1)).unwrap();
    // Changing an option must not bring the first letter back.
    let options = CursorOptions::new().max_attempts(7);
    world.store.configure_cursor("jobs", "workers", &options).unwrap();
    assert_eq!(world.counts(), [1, 0, 0, 1]);
    world.cursor.close().unwrap();
    world.store.delete_cursor("jobs", "workers").unwrap();
    let cursor = world.store.cursor("jobs", "workers", options).unwrap();
    assert_eq!(cursor.counts().unwrap().dead, 0);
}

#[test]
fn redrive_ends_although_the_jobs_fail_again() {
    let world = World::new(Options::new());
    world.append(300, 10);
    world.fail(300);
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Acquire) {
                world.fail(1);
            }
        });
        let sent = world.cursor.redrive(None);
        is_done.store(true, Ordering::Release);
        assert_eq!(sent.unwrap(), 300);
    });
    let [ready, running, _, dead] = world.counts();
    assert_eq!((ready + dead, running), (300, 0));
}

/// The store makes room by deleting its oldest segments, which have the letters still to be sent.
#[test]
fn redrive_in_a_full_store_loses_no_letter() {
    let world = World::new(Options::new().capacity(4 << 20).key_index(false));
    for _ in 0..100 {
        world.append(1, 5000);
        world.fail(1);
    }
    // Until retention has reached some of the letters.
    while world.store.bounds("%DLQ%workers", 0).unwrap().unwrap().min.get() < 30 {
        world.store.append(&Message::new("other", 0, &[0; 5000])).unwrap();
    }
    assert_eq!(world.cursor.redrive(None).unwrap(), 100);
    assert_eq!(world.counts(), [100, 0, 0, 0]);
}

/// Regression: dead letters are larger than their jobs, and those without room were discarded.
#[test]
fn failed_jobs_of_a_full_store_wait_for_their_dead_letters() {
    for is_forced in [true, false] {
        let world = World::new(Options::new().key_index(false).forced_clean(is_forced));
        world.disk.set_capacity(Path::new("/"), 3 << 20);
        // The second queue is polled last, and has the oldest jobs.
        let put = |queue| world.store.append(&Message::new("jobs", queue, &[0; 2000]));
        let jobs = (0..).take_while(|&count| put(u32::from(count < 100)).is_ok()).count() as u64;
        let reason = "x".repeat(1000);
        for _ in 0..2 {
            for job in world.poll(usize::MAX).iter() {
                world.cursor.nack(job.lease(), Duration::ZERO, Some(&reason)).unwrap();
            }
        }
        for _ in 0..3 {
            assert!(world.poll(10).is_empty());
            world.clock.advance(5000);
        }
        let letters = || world.store.metrics().unwrap().dead_letters;
        assert_eq!(world.counts(), [0, 0, jobs - letters(), jobs]);
        assert!(letters() < jobs, "all letters had room");
        if is_forced {
            let error = put(0).unwrap_err();
            assert!(error.message().contains("cursor workers of topic jobs"), "{error}");
            world.disk.set_capacity(Path::new("/"), 1 << 40);
            world.clock.advance(5000);
            assert!(world.poll(10).is_empty());
            assert_eq!((world.counts(), letters()), ([0, 0, 0, jobs], jobs));
        } else {
            assert_eq!(world.cursor.purge(JobState::Dead).unwrap(), jobs);
            assert_eq!(world.counts(), [0; 4]);
        }
    }
}

/// Regression: reasons and retries filled the journal, after which every change failed.
#[test]
fn waiting_jobs_do_not_fill_the_journal_of_a_full_disk() {
    // Together, the reasons that the queues may save are longer than the journal.
    let world = World::new(Options::new().forced_clean(false));
    for number in 0..1200 {
        world.store.append(&Message::new("jobs", number % 20, b"job")).unwrap();
    }
    for job in world.poll(1200).iter() {
        world.cursor.nack(job.lease(), Duration::ZERO, None).unwrap();
    }
    let jobs = world.poll(1200);
    world.cursor.flush().unwrap();
    world.disk.set_capacity(Path::new("/"), 0);
    for (number, job) in jobs.iter().enumerate().skip(1) {
        world.cursor.nack(job.lease(), HOUR, Some(&format!("{number:1000}"))).unwrap();
    }
    world.cursor.ack(jobs.iter().next().unwrap().lease()).unwrap();
    world.cursor.flush().unwrap();
    world.disk.set_capacity(Path::new("/"), 1 << 40);
    assert_eq!(world.after_power_failure().counts(), [0, 0, 0, 1199]);
}

/// Regression: each retry with a delay of its own took 20 bytes of a journal that could not grow.
#[test]
fn retries_on_a_full_disk_are_neither_lost_nor_early_nor_much_later() {
    const MINUTE_MS: i64 = 60_000;
    let disk = MemDisk::with_limits(Limits { journal_half_bytes: 4096, ..Limits::DEFAULT });
    let world = World::open(disk, Arc::new(Clock::manual(1_700_000_000_000)), Options::new());
    world.append(1000, 1);
    world.store.flush().unwrap();
    world.store.wait_indexed().unwrap();
    world.disk.set_capacity(Path::new("/"), 0);
    // In minutes, by offset. One job in three succeeds.
    let delay = |offset: u64| [0, 5 + offset % 4, 300 + offset % 250][offset as usize % 3];
    for _ in 0..100 {
        for job in world.poll(10).iter() {
            match delay(job.queue_offset().get()) {
                0 => world.cursor.ack(job.lease()),
                minutes => world.cursor.nack(job.lease(), HOUR / 60 * minutes as u32, None),
            }
            .unwrap();
        }
    }
    world.cursor.flush().unwrap();
    world.disk.set_capacity(Path::new("/"), 1 << 40);
    let world = world.after_power_failure();
    assert_eq!(world.counts(), [0, 0, 666, 0]);
    for minutes in 1..1200 {
        world.clock.advance(MINUTE_MS);
        for job in world.poll(1000).iter() {
            let delay = delay(job.queue_offset().get());
            assert!((delay..=2 * delay + 1).contains(&minutes), "{minutes} instead of {delay}");
            assert_eq!(job.attempt(), 2);
            world.cursor.ack(job.lease()).unwrap();
        }
    }
    assert_eq!(world.counts(), [0; 4]);
}

/// Regression: the letter had no origin, so it belonged to no cursor.
#[test]
fn job_without_room_for_more_properties_is_sent_back() {
    let world = World::new(Options::new());
    let append = |&len: &usize| {
        let properties = [("long", &*"x".repeat(len))];
        world.store.append(&Message::new("jobs", 3, b"job").properties(&properties)).is_ok()
    };
    (0..1 << 15).rev().find(append).unwrap();
    let namesake = world.store.cursor("other", "workers", CursorOptions::new()).unwrap();
    let neighbor = world.store.cursor("jobs", "audit", CursorOptions::new()).unwrap();
    world.fail(1);
    assert_eq!((world.counts(), namesake.counts().unwrap().dead), ([0, 0, 0, 1], 0));
    assert_eq!(world.cursor.redrive(None).unwrap(), 1);
    assert_eq!(world.poll(9).iter().map(|job| job.lease().queue).collect::<Vec<_>>(), [3]);
    assert_eq!(neighbor.poll(ReadLimits::new(), Duration::ZERO).unwrap().len(), 1);
}

#[test]
fn a_cursor_does_not_keep_its_store_open() {
    let World { store, cursor, .. } = World::new(Options::new());
    drop(store);
    assert_eq!(cursor.purge(JobState::Ready).unwrap_err().kind(), ErrorKind::Closed);
}
