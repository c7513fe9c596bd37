//! Jobs that fail while there is no space: for their dead letters, or for a longer journal.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use spanlog::embedding::{Next, Task};
use spanlog::internal::Limits;
use spanlog::internal::disk::{Clock, Disk, MemDisk};
use spanlog::jobs::{JobState, Seek};
use spanlog::{
    Cursor, CursorOptions, Delivery, ErrorKind, Message, Options, QueueOffset, ReadLimits, Store,
};
use spanlog_tests::small_store::{ROOT, TOPIC, bare_options, fixed_clock, open};

const HOUR: Duration = Duration::from_secs(3600);
const HOUR_MS: i64 = 3_600_000;

/// The shortest half of a journal. It is shorter than usual, so that few jobs fill it.
const HALF_BYTES: usize = 4096;

struct World {
    cursor: Cursor,
    store: Store,
    disk: Arc<MemDisk>,
    clock: Arc<Clock>,
}

impl World {
    fn new(half_bytes: usize, options: CursorOptions) -> Self {
        let limits = Limits { journal_half_bytes: half_bytes, ..Limits::DEFAULT };
        Self::open(MemDisk::with_limits(limits), fixed_clock(), options)
    }

    fn open(disk: MemDisk, clock: Arc<Clock>, options: CursorOptions) -> Self {
        let disk = Arc::new(disk);
        let store = Store::open_on(disk.clone(), Arc::clone(&clock), ROOT, store_options());
        let store = store.unwrap();
        let cursor = store.cursor(TOPIC, "workers", options).unwrap();
        Self { cursor, store, disk, clock }
    }

    fn after_kill(&self) -> Self {
        Self::open(self.disk.kill(), Arc::clone(&self.clock), CursorOptions::new())
    }

    fn put(&self, count: usize) {
        for first in (0..count).step_by(100) {
            let jobs = vec![Message::new(TOPIC, 0, b"job"); 100.min(count - first)];
            self.store.append_many(&jobs).unwrap();
        }
    }

    /// Lets another program take the whole disk, after the background steps have run.
    fn fill_disk(&self) {
        self.store.run(Task::Flush).unwrap();
        self.store.flush().unwrap();
        self.store.wait_indexed().unwrap();
        self.disk.set_capacity(Path::new("/"), 0);
        // The rest of the active segment would take some letters.
        while self.store.append(&Message::new("other", 0, &[])).is_ok() {}
    }

    /// Like [`World::fill_disk`], but the store can use the space that it frees.
    fn take_free_space(&self) {
        self.disk.set_capacity(Path::new("/"), self.disk.space(Path::new("/")).unwrap().used);
    }

    /// Deletes as much as possible, and returns the start of the log.
    fn trim(&self) -> u64 {
        self.store.trim(self.store.watermarks().unwrap().appended).unwrap().get()
    }

    fn free_disk(&self) {
        self.disk.set_capacity(Path::new("/"), 1 << 40);
    }

    fn clean(&self) {
        self.clock.advance(60_000);
        self.store.run(Task::Probe).unwrap();
        while self.store.run(Task::Clean).unwrap() == Next::Again {}
        self.store.run(Task::Flush).unwrap();
    }

    /// Rejects all jobs that are ready.
    fn fail_all(&self, mut reason: impl FnMut(u64) -> String) {
        loop {
            let jobs = poll(&self.cursor);
            if jobs.is_empty() {
                return;
            }
            for job in &jobs {
                let reason = reason(job.queue_offset().get());
                self.cursor.nack(job.lease(), Duration::ZERO, Some(&reason)).unwrap();
            }
        }
    }

    fn counts(&self) -> [u64; 4] {
        let counts = self.cursor.counts().unwrap();
        JobState::ALL.map(|state| counts.of(state))
    }

    fn reasons(&self) -> Vec<String> {
        let dead = self.cursor.jobs(JobState::Dead, usize::MAX).unwrap();
        dead.into_iter().map(|job| job.reason.unwrap_or_default()).collect()
    }

    fn letters(&self) -> u64 {
        self.store.wait_indexed().unwrap();
        self.store.bounds("%DLQ%workers", 0).unwrap().unwrap_or_default().max.get()
    }

    fn journal_bytes(&self) -> u64 {
        self.disk.stat(&Path::new(ROOT).join(".spanlog/journal")).unwrap().unwrap().len
    }
}

fn store_options() -> Options {
    let options = bare_options().segment_size(1 << 16).queue_file_size(100_000);
    options.key_index(false).retention(24 * HOUR)
}

fn poll(cursor: &Cursor) -> Delivery {
    cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap()
}

fn once() -> CursorOptions {
    CursorOptions::new().max_attempts(1)
}

/// Like those of one outage, these differ in a small part.
fn traceback(offset: u64) -> String {
    format!("{} for order {offset}: {}", "\u{e9}".repeat(200), "timeout ".repeat(60))
}

/// Returns a store in which so many jobs have failed without room for a letter.
fn failed_on_a_full_disk(count: usize) -> World {
    let world = World::new(4 * HALF_BYTES, once());
    world.put(count);
    world.fill_disk();
    world.fail_all(traceback);
    assert_eq!((world.counts(), world.letters()), ([0, 0, count as u64, count as u64], 0));
    world
}

/// The reasons are more than ten times as long as the journal.
#[test]
fn jobs_that_fail_on_a_full_disk_keep_their_reasons() {
    let world = failed_on_a_full_disk(300);
    let expected: Vec<_> = (0..300).map(traceback).collect();
    assert!(world.reasons() == expected);
    assert_eq!(world.cursor.lag().unwrap().messages, 0);
    let reader = store_options().read_only(true);
    let reader = Store::open_on(world.disk.clone(), fixed_clock(), ROOT, reader).unwrap();
    assert_eq!(reader.jobs(TOPIC, "workers", JobState::Dead, 7).unwrap().len(), 7);

    world.free_disk();
    let world = world.after_kill();
    assert!(poll(&world.cursor).is_empty());
    assert_eq!((world.letters(), world.counts()), (300, [0, 0, 0, 300]));
    assert!(world.reasons() == expected);
    // Nothing of them remains in the journal.
    assert_eq!(world.after_kill().cursor.report().unwrap().queues[0].acknowledged.get(), 300);
}

/// No journal has room for those. They are complete until a restart, which loses no job.
#[test]
fn reasons_that_have_nothing_in_common_stop_no_worker() {
    let world = World::new(HALF_BYTES, once());
    world.put(200);
    world.fill_disk();
    let random = |offset| {
        let mut rng = Rng::with_seed(offset);
        (0..500).map(|_| rng.alphanumeric()).collect()
    };
    world.fail_all(random);
    assert!(world.reasons() == (0..200).map(random).collect::<Vec<_>>());
    world.free_disk();
    let world = world.after_kill();
    assert_eq!(world.counts(), [0, 0, 0, 200]);
    for (offset, reason) in (0..).zip(world.reasons()) {
        let whole = random(offset);
        let (start, end) = reason.split_once("...").unwrap_or((&reason, ""));
        assert!(whole.starts_with(start) && whole.ends_with(end), "{offset}: {reason}");
    }
}

#[test]
fn dead_jobs_are_sent_back_and_purged_without_space() {
    let world = failed_on_a_full_disk(40);
    assert_eq!(world.cursor.redrive(Some(10)).unwrap(), 10);
    assert_eq!(world.counts(), [10, 0, 30, 30]);
    for job in &poll(&world.cursor) {
        assert_eq!(job.attempt(), 1);
        world.cursor.ack(job.lease()).unwrap();
    }
    assert_eq!(world.cursor.purge(JobState::Ready).unwrap(), 0);
    assert_eq!(world.cursor.purge(JobState::Dead).unwrap(), 30);
    world.free_disk();
    assert_eq!(world.after_kill().counts(), [0; 4]);
}

#[test]
fn dead_jobs_without_letters_expire() {
    let world = failed_on_a_full_disk(10);
    for (hours, dead) in [(23, 10), (1, 0)] {
        world.clock.advance(hours * HOUR_MS);
        world.clock.advance(60_000);
        // Cleaning cannot save the start of the log on this disk.
        drop(world.store.run(Task::Clean));
        assert_eq!(world.counts(), [0, 0, dead, dead]);
    }
}

/// Seed 14001551. A program without background steps, or `spanlog clean`, has no other way.
#[test]
fn a_requested_cleaning_lets_dead_jobs_without_letters_expire() {
    let world = failed_on_a_full_disk(10);
    world.free_disk();
    // Neither a shorter nor a longer retention in the call may cost them early.
    for (hours, retention) in [(1, Duration::ZERO), (24, 48 * HOUR)] {
        world.clock.advance(hours * HOUR_MS);
        world.store.clean(Some(retention)).unwrap();
        assert_eq!(world.store.cursors().unwrap()[0].counts.dead, 10);
    }
    world.store.clean(None).unwrap();
    assert_eq!((world.counts(), world.letters()), ([0; 4], 0));
}

/// `spanlog clean` shows the plan of a read-only store, and `--apply` must not delete more.
#[test]
fn a_plan_shows_the_segments_of_dead_jobs_that_are_about_to_expire() {
    let world = failed_on_a_full_disk(10);
    world.free_disk();
    world.store.append(&Message::new("other", 0, &[])).unwrap();
    world.store.flush().unwrap();
    world.clock.advance(25 * HOUR_MS);
    let options = store_options().read_only(true);
    let reader = Store::open_on(world.disk.clone(), Arc::clone(&world.clock), ROOT, options);
    let planned = reader.unwrap().clean_round(None, 0).unwrap().delete_count;
    assert!(planned > 0);
    assert_eq!(world.store.plan_clean(true).unwrap().delete_count, planned);
    assert_eq!(world.store.cursors().unwrap()[0].counts.dead, 10);
    assert_eq!(world.store.clean(None).unwrap().len(), planned);
}

/// The expiry could not be saved, so a cleaning would keep the jobs.
#[test]
fn a_plan_keeps_expired_dead_jobs_while_the_journal_fails() {
    let world = failed_on_a_full_disk(10);
    world.free_disk();
    world.store.append(&Message::new("other", 0, &[])).unwrap();
    world.store.flush().unwrap();
    world.clock.advance(25 * HOUR_MS);
    assert!(world.store.plan_clean(true).unwrap().delete_count > 0);
    world.disk.set_read_only(Path::new("/"), true);
    world.disk.lose(&Path::new(ROOT).join(".spanlog/journal"));
    world.store.set_state("vote", Some(b"1")).and_then(|_| world.store.flush()).unwrap_err();
    assert_eq!(world.store.plan_clean(true).unwrap().delete_count, 0);
}

/// Seed 9601024. The time of a cursor follows the wall clock while the store is closed.
#[test]
fn an_implausible_clock_only_delays_the_expiry_of_dead_jobs() {
    let world = failed_on_a_full_disk(10);
    let reasons = world.reasons();
    world.clock.set(world.clock.now_ms() + 20 * 365 * 24 * HOUR_MS);
    world.free_disk();
    let world = world.after_kill();
    world.disk.set_capacity(Path::new("/"), 0);
    drop(world.store.run(Task::Clean));
    assert_eq!((world.reasons(), world.letters()), (reasons, 0));
    world.clock.advance(25 * HOUR_MS);
    drop(world.store.run(Task::Clean));
    assert_eq!(world.counts(), [0; 4]);
}

#[test]
fn dead_jobs_do_not_expire_before_a_cursor_has_got_their_letters() {
    let world = World::new(HALF_BYTES, once());
    let reader = world.store.cursor("%DLQ%workers", "reader", CursorOptions::new()).unwrap();
    world.put(10);
    world.fill_disk();
    world.fail_all(traceback);
    world.clock.advance(25 * HOUR_MS);
    world.free_disk();
    world.clean();
    assert!(poll(&world.cursor).is_empty());
    assert_eq!(poll(&reader).len(), 10);
}

#[test]
fn dead_jobs_without_letters_are_moved() {
    let world = World::new(HALF_BYTES, once());
    world.put(10);
    let traffic = || world.store.append(&Message::new("other", 0, &[0; 30_000])).unwrap().end;
    let pass = || {
        let end = [(); 6].map(|()| traffic())[5];
        let start = world.store.watermarks().unwrap().start;
        assert!(world.store.trim(end).unwrap() > start);
    };
    pass();
    world.fill_disk();
    world.fail_all(traceback);
    assert_eq!((world.counts(), world.cursor.lag().unwrap().bytes), ([0, 0, 10, 10], 0));
    assert_eq!(world.cursor.redrive(Some(2)).unwrap(), 2);
    world.cursor.seek(Seek::Offset { queue: 0, offset: QueueOffset::new(7) }).unwrap();
    assert_eq!(world.counts(), [3, 0, 5, 5]);
    assert_eq!(world.cursor.purge(JobState::Ready).unwrap(), 3);
    // Nothing writes the letters meanwhile.
    world.free_disk();
    world.store.run(Task::Probe).unwrap();
    pass();
    world.fill_disk();
    assert_eq!(world.cursor.purge(JobState::Dead).unwrap(), 5);
}

/// Returns a store whose first segment has 120 jobs, each between two finished ones, so that it
/// needs a key of its own in the journal. The rest of the last segment has room for all copies.
fn with_scattered_jobs() -> World {
    let world = World::new(HALF_BYTES, CursorOptions::new());
    world.put(240);
    for _ in 0..240 {
        let jobs = world.cursor.poll(ReadLimits::new().max_messages(1), Duration::ZERO);
        let lease = jobs.unwrap().iter().next().unwrap().lease();
        if lease.offset.get().is_multiple_of(2) {
            world.cursor.ack(lease).unwrap();
        }
    }
    for len in [60_000, 60_000, 10_000] {
        world.store.append(&Message::new("other", 0, &vec![0; len])).unwrap();
    }
    world
}

/// Returns a cursor of another topic with so many jobs, which cleaning does not move.
fn with_backlog(world: &World, count: usize) -> Cursor {
    let options = CursorOptions::new().hold_bytes(1 << 40);
    let cursor = world.store.cursor("busy", "busy", options).unwrap();
    for _ in 0..count / 100 {
        world.store.append_many(&vec![Message::new("busy", 0, b""); 100]).unwrap();
    }
    world.store.append(&Message::new("other", 0, &[0; 60_000])).unwrap();
    world.store.append(&Message::new("other", 0, &[0; 10_000])).unwrap();
    cursor
}

#[test]
fn scattered_jobs_are_moved_although_the_journal_cannot_grow() {
    for closes in [false, true] {
        let world = with_scattered_jobs();
        if closes {
            world.store.close().unwrap();
        } else {
            world.clean();
        }
        // The room outlives the process.
        let world = world.after_kill();
        world.store.run(Task::Flush).unwrap();
        let room = world.journal_bytes();
        world.take_free_space();
        assert!(world.trim() > 0);
        assert_eq!(world.counts(), [120, 0, 0, 0]);
        assert_eq!(world.journal_bytes(), room);
    }
}

/// The jobs alternate between two queues, so that each needs a key of its own in the journal.
#[test]
fn any_number_of_jobs_that_are_no_backlog_is_moved_although_the_journal_cannot_grow() {
    const JOBS: u32 = 40_000;
    const SEGMENT: u64 = 16 << 20;
    let disk = Arc::new(MemDisk::new());
    let options = || store_options().segment_size(SEGMENT).queue_file_size(1_000_000);
    let store = open(&disk, options()).unwrap();
    drop(store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap());
    for number in 0..JOBS {
        store.append(&Message::new(TOPIC, number % 2, b"job")).unwrap();
    }
    let body = vec![0; 1 << 20];
    while store.append(&Message::new("other", 0, &body)).unwrap().end.get() < 2 * SEGMENT {}
    store.close().unwrap();
    let store = open(&disk, options()).unwrap();
    // The index of the copies needs this much.
    let used = disk.space(Path::new("/")).unwrap().used;
    disk.set_capacity(Path::new("/"), used + 1_100_000);
    assert!(store.trim(store.watermarks().unwrap().appended).unwrap().get() >= SEGMENT);
    assert_eq!(store.cursors().unwrap()[0].lag.messages, u64::from(JOBS));
}

#[test]
fn moved_jobs_and_retries_do_not_take_the_room_of_each_other() {
    for moves_first in [false, true] {
        let world = with_scattered_jobs();
        let busy = with_backlog(&world, 3000);
        world.clean();
        world.store.flush().unwrap();
        world.store.wait_indexed().unwrap();
        world.take_free_space();
        if moves_first {
            assert!(world.trim() > 0);
            world.take_free_space();
        }
        work_with_retries(&busy);
        assert!(world.trim() > 0);
        world.free_disk();
        assert_eq!(world.after_kill().counts(), [120, 0, 0, 0]);
    }
}

/// No round of cleaning has reserved room for their places.
#[test]
fn jobs_stay_rather_than_take_the_room_of_the_workers() {
    let world = with_scattered_jobs();
    // Its claim is just below a power of two, so the journal has no room beyond it.
    let busy = with_backlog(&world, 1900);
    world.store.run(Task::Flush).unwrap();
    world.store.flush().unwrap();
    world.store.wait_indexed().unwrap();
    world.take_free_space();
    assert_eq!(world.trim(), 0);
    work_with_retries(&busy);
}

#[test]
fn unreadable_dead_jobs_do_not_hold_up_the_others() {
    let world = World::new(4 * HALF_BYTES, once());
    let put = || world.store.append(&Message::new(TOPIC, 0, b"job")).unwrap().position.get();
    let positions: Vec<_> = (0..260).map(|_| put()).collect();
    world.fill_disk();
    world.fail_all(|_| "bad".to_owned());
    let path = &world.store.segments().unwrap()[0].path;
    for position in &positions[..256] {
        // The length of the body.
        world.disk.flip(path, position + 85, 1).unwrap();
    }
    assert_eq!(world.reasons().len(), 4);
    world.free_disk();
    world.store.run(Task::Probe).unwrap();
    for _ in 0..2 {
        world.clock.advance(5000);
        assert!(poll(&world.cursor).is_empty());
    }
    assert_eq!(world.letters(), 4);
}

#[test]
fn a_dead_job_on_a_lost_disk_is_reported_as_missed() {
    let disk = Arc::new(MemDisk::new());
    let options = store_options().directory("/one").directory("/two");
    let store = open(&disk, options).unwrap();
    let cursor = store.cursor(TOPIC, "workers", once()).unwrap();
    store.append(&Message::new(TOPIC, 0, b"job")).unwrap();
    let job = poll(&cursor).iter().next().unwrap().lease();
    store.append(&Message::new("other", 0, &[0; 40_000])).unwrap();
    store.append(&Message::new("other", 0, &[0; 40_000])).unwrap();
    store.flush().unwrap();
    disk.set_capacity(Path::new("/"), 0);
    while store.append(&Message::new("other", 0, &[])).is_ok() {}
    cursor.dead_letter(job, None).unwrap();
    assert_eq!(cursor.counts().unwrap().delayed, 1);
    disk.set_capacity(Path::new("/"), 1 << 40);
    let lost = store.segments().unwrap()[0].path.parent().unwrap().to_owned();
    store.close().unwrap();
    disk.lose(&lost);
    let store = open(&disk, store_options().allow_offline(true)).unwrap();
    store.remove_directory(&lost).unwrap();
    let cursor = store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap();
    cursor.counts().unwrap();
    assert_eq!(poll(&cursor).missed().len(), 1);
}

#[test]
fn ids_outlive_their_segment_although_retries_have_filled_the_journal() {
    let world = World::new(HALF_BYTES, CursorOptions::new());
    // Otherwise cleaning would save the ids before the retries.
    let hold = CursorOptions::new().hold_bytes(1 << 40);
    let holder = world.store.cursor("paid", "holder", hold).unwrap();
    let ids: Vec<_> = (0..50).map(|id| id.to_string()).collect();
    for id in &ids {
        world.store.append(&Message::new("paid", 0, b"").id(id)).unwrap();
    }
    let other = Message::new("other", 0, &[0; 40_000]);
    let end = [(); 2].map(|()| world.store.append(&other).unwrap().position)[1];
    // So many retries just fit into the journal with all their detail.
    world.put(2200);
    world.fill_disk();
    work_with_retries(&world.cursor);
    holder.seek(Seek::End).unwrap();
    // The room of the reserve suffices to delete a segment.
    world.take_free_space();
    assert_eq!(world.store.trim(end).unwrap(), end);
    world.free_disk();
    let world = world.after_kill();
    let receipt = world.store.append(&Message::new("paid", 0, b"").id(&ids[49])).unwrap();
    assert!(receipt.is_duplicate);
}

/// Like a letter, it is not affected by a seek, and does not belong to a copy of the cursor.
#[test]
fn a_dead_job_stays_with_its_cursor() {
    let world = failed_on_a_full_disk(10);
    world.cursor.seek(Seek::End).unwrap();
    world.store.copy_cursor(TOPIC, "workers", "audit").unwrap();
    assert_eq!(world.store.job_counts(TOPIC, "audit").unwrap().dead, 0);
    assert_eq!(world.counts(), [0, 0, 10, 10]);
}

#[test]
fn giving_up_needs_no_space_and_unblocks_an_ordered_queue() {
    let world = World::new(HALF_BYTES, CursorOptions::new().ordered(true));
    world.put(3);
    world.fill_disk();
    for offset in 0..3 {
        let job = world.cursor.poll(ReadLimits::new().max_messages(1), Duration::ZERO).unwrap();
        let lease = job.iter().next().unwrap().lease();
        assert_eq!(lease.offset.get(), offset);
        for _ in 0..2 {
            world.cursor.dead_letter(lease, Some("bad")).unwrap();
        }
    }
    assert_eq!(world.reasons(), ["bad"; 3]);
    // A worker that sleeps until this time writes the letters.
    world.free_disk();
    world.store.run(Task::Probe).unwrap();
    world.clock.advance(world.cursor.next_due_ms().unwrap().unwrap() - world.clock.now_ms());
    assert!(poll(&world.cursor).is_empty());
    assert_eq!((world.letters(), world.cursor.next_due_ms().unwrap()), (3, None));
}

/// Returns a full store in which so many jobs have expired, and were sent back.
fn expired_and_sent_back(count: usize) -> World {
    let world = World::new(HALF_BYTES, CursorOptions::new().max_attempts(3));
    for _ in 0..count / 10 {
        let jobs = vec![Message::new(TOPIC, 0, b"job").ttl(HOUR); 10];
        world.store.append_many(&jobs).unwrap();
    }
    world.fill_disk();
    world.clock.advance(2 * HOUR_MS);
    assert!(poll(&world.cursor).is_empty());
    assert_eq!(world.cursor.redrive(None).unwrap(), count as u64);
    world
}

#[test]
fn an_expired_job_is_sent_back_without_space_and_without_its_time_to_live() {
    let mut world = expired_and_sent_back(10);
    for attempt in 1..=3 {
        world.free_disk();
        world = world.after_kill();
        let jobs = poll(&world.cursor);
        assert_eq!(jobs.iter().map(|job| job.attempt()).collect::<Vec<_>>(), [attempt; 10]);
        for job in &jobs {
            world.cursor.nack(job.lease(), Duration::ZERO, Some("bad")).unwrap();
        }
    }
    assert_eq!(world.reasons(), ["bad"; 10]);
}

/// The retries do not fit into the journal with all their detail.
#[test]
fn a_full_journal_remembers_the_jobs_that_no_longer_expire() {
    let world = expired_and_sent_back(1000);
    let retries = work_with_retries(&world.cursor);
    world.clock.advance(2000 * HOUR_MS);
    world.free_disk();
    let world = world.after_kill();
    let mut delivered = 0;
    for _ in 0..10 {
        delivered += poll(&world.cursor).len() as u64;
    }
    assert_eq!(delivered, retries);
}

/// The letters are twice as long as the jobs, so the store has no room for most of them.
#[test]
fn a_store_that_is_full_of_dead_jobs_says_so_and_can_be_purged() {
    let world = World::new(4 * HALF_BYTES, once());
    world.disk.set_capacity(Path::new("/"), 2 << 20);
    let put = || world.store.append(&Message::new(TOPIC, 0, &[1; 1000]));
    let accepted = (0..).take_while(|_| put().is_ok()).count() as u64;
    world.fail_all(|_| "x".repeat(1000));
    assert_eq!(world.counts(), [0, 0, accepted - world.letters(), accepted]);
    assert!(world.letters() < accepted);
    let error = put().unwrap_err();
    assert!(error.message().contains("dead letters"), "{error}");
    assert_eq!(world.cursor.purge(JobState::Dead).unwrap(), accepted);
    put().unwrap();
}

/// Finishes every second job, and lets the others wait for a random time. Returns their number.
fn work_with_retries(cursor: &Cursor) -> u64 {
    let mut rng = Rng::with_seed(0);
    let mut retries = 0;
    loop {
        let jobs = poll(cursor);
        if jobs.is_empty() {
            return retries;
        }
        for job in &jobs {
            if rng.bool() {
                cursor.ack(job.lease()).unwrap();
            } else {
                let delay = Duration::from_secs(60 << rng.u32(..16));
                cursor.nack(job.lease(), delay, None).unwrap();
                retries += 1;
            }
        }
    }
}

/// Only workers can free the disk. The backlog is far more than the shortest journal has room for.
#[test]
fn retries_do_not_stop_the_workers_of_any_backlog() {
    let world = World::new(HALF_BYTES, CursorOptions::new());
    world.put(6000);
    world.store.run(Task::Flush).unwrap();
    // The room outlives the process, and the state cannot take it.
    let world = world.after_kill();
    world.fill_disk();
    let error = world.store.set_state("key", Some(&[0; HALF_BYTES])).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Full);
    let retries = work_with_retries(&world.cursor);
    world.free_disk();
    let world = world.after_kill();
    assert_eq!(world.counts(), [0, 0, retries, 0]);
}

#[test]
fn the_room_for_a_backlog_follows_the_cursors() {
    let world = World::new(HALF_BYTES, CursorOptions::new());
    world.put(3000);
    for (seek, has_room) in [(Seek::End, false), (Seek::Start, true), (Seek::End, false)] {
        world.cursor.seek(seek).unwrap();
        world.clean();
        assert_eq!(world.journal_bytes() > 2 * HALF_BYTES as u64, has_room, "{seek:?}");
    }
}

/// The first cursor saves its retries exactly for as long as they fit.
#[test]
fn the_retries_of_one_cursor_do_not_stop_another() {
    let world = World::new(HALF_BYTES, CursorOptions::new());
    world.put(380);
    let names = ["second", "third", "fourth"];
    let others = names.map(|name| world.store.cursor(TOPIC, name, CursorOptions::new()).unwrap());
    world.fill_disk();
    let retries = work_with_retries(&world.cursor);
    for cursor in &others {
        assert_eq!(work_with_retries(cursor), retries);
    }
}
