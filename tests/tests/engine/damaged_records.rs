//! A corrupt record costs no other message in seeks, lookups, retention and dead letters.

use std::sync::Arc;
use std::time::Duration;

use spanlog::embedding::Task;
use spanlog::read::{Boundary, KeyQuery};
use spanlog::{
    Cursor, CursorOptions, ErrorKind, Message, Position, QueueOffset, ReadLimits, Receipt, Store,
};
use spanlog_tests::machine::Machine;
use spanlog_tests::small_store::{TOPIC, open, options};

const COUNT: usize = 100;
const DAY: Duration = Duration::from_secs(86_400);

/// A byte of a record, and the bits that change in it.
type Flip = (u64, u8);
const MAGIC: Flip = (5, 1);
const BODY: Flip = (90, 1);
const LATER_TIME: Flip = (57, 1);
/// By 50 days, which is no jump of the clock.
const EARLIER_TIME: Flip = (59, 1);

struct Subject {
    machine: Machine,
    store: Store,
    receipts: Vec<Receipt>,
}

impl Subject {
    /// Has a message for each second, and does not remember their times.
    fn new() -> Self {
        let machine = Machine::default();
        assert_eq!(machine.clock.now_ms() >> 32 & 1, 1, "`EARLIER_TIME` clears this bit");
        let store = machine.open(options().retention(30 * DAY));
        let mut receipts = Vec::new();
        for number in 0..COUNT {
            machine.clock.advance(1000);
            let keys = [&*number.to_string()];
            receipts.push(store.append(&Message::new(TOPIC, 0, b"body").keys(&keys)).unwrap());
        }
        store.close().unwrap();
        Self { store: machine.open(options()), machine, receipts }
    }

    /// A second call undoes the first.
    fn flip(&self, record: Position, (byte, bits): Flip) {
        self.store.flush().unwrap();
        let segments = self.store.segments().unwrap();
        let segment = segments.iter().rfind(|segment| segment.base <= record).unwrap();
        self.machine.mem.flip(&segment.path, record - segment.base + byte, bits).unwrap();
    }

    fn first_after_cleaning(&self, time: Duration) -> u64 {
        self.machine.clock.advance(time.as_millis() as i64);
        self.store.clean(None).unwrap();
        self.store.bounds(TOPIC, 0).unwrap().unwrap().min.get()
    }

    fn cursor(&self) -> Cursor {
        self.store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap()
    }
}

/// Moves all ready jobs to the dead letters, and returns their number.
fn fail_all(cursor: &Cursor) -> usize {
    let delivery = cursor.poll(ReadLimits::new().max_messages(COUNT), Duration::ZERO).unwrap();
    for job in &delivery {
        cursor.dead_letter(job.lease(), None).unwrap();
    }
    delivery.len()
}

#[test]
fn only_a_seek_that_could_end_at_a_corrupt_record_fails() {
    for flip in [MAGIC, LATER_TIME, EARLIER_TIME] {
        for damaged in [0, COUNT / 2, COUNT - 1] {
            let subject = Subject::new();
            subject.flip(subject.receipts[damaged].position, flip);
            for (number, receipt) in subject.receipts.iter().enumerate() {
                for side in [Boundary::Lower, Boundary::Upper] {
                    match subject.store.offset_at(TOPIC, 0, receipt.store_ms, side) {
                        Ok(offset) => assert_eq!(offset, receipt.queue_offset, "{flip:?}"),
                        Err(error) => assert!(number.abs_diff(damaged) <= 1, "{number}: {error}"),
                    }
                }
            }
        }
    }
}

#[test]
fn a_corrupt_time_neither_hastens_nor_stops_the_retention_of_a_topic() {
    for flip in [MAGIC, LATER_TIME, EARLIER_TIME] {
        for damaged in [0, COUNT / 2, COUNT - 1] {
            let subject = Subject::new();
            subject.flip(subject.receipts[damaged].position, flip);
            subject.store.set_topic_limits(TOPIC, Some(20 * DAY), 0).unwrap();
            assert_eq!(subject.first_after_cleaning(Duration::ZERO), 0, "{flip:?}");
            assert!(subject.first_after_cleaning(21 * DAY) >= COUNT as u64 - 1, "{flip:?}");
        }
    }
}

#[test]
fn a_corrupt_time_neither_hastens_nor_stops_the_deletion_of_a_segment() {
    for flip in [LATER_TIME, EARLIER_TIME] {
        let subject = Subject::new();
        subject.flip(subject.store.segments().unwrap()[1].base, flip);
        assert_eq!(subject.first_after_cleaning(Duration::ZERO), 0, "{flip:?}");
        assert!(subject.first_after_cleaning(31 * DAY) > COUNT as u64 / 2, "{flip:?}");
    }
}

#[test]
fn a_corrupt_record_fails_only_the_lookups_of_its_own_keys() {
    let subject = Subject::new();
    subject.flip(subject.receipts[1].position, MAGIC);
    for number in 0..COUNT {
        let found = subject.store.query(TOPIC, &number.to_string(), &KeyQuery::new());
        assert_eq!(found.ok().map(|batch| batch.len()), (number != 1).then_some(1));
    }
}

#[test]
fn a_job_that_was_corrupt_when_it_failed_runs_again_once_it_is_healed() {
    let subject = Subject::new();
    let cursor = subject.cursor();
    subject.flip(subject.receipts[9].position, BODY);
    assert_eq!(fail_all(&cursor), COUNT);
    assert_eq!(fail_all(&cursor), 0);
    subject.flip(subject.receipts[9].position, BODY);
    subject.store.run(Task::Probe).unwrap();
    assert_eq!(fail_all(&cursor), 1);
}

#[test]
fn a_redrive_leaves_only_a_damaged_letter_dead() {
    for flip in [MAGIC, BODY] {
        let subject = Subject::new();
        let cursor = subject.cursor();
        assert_eq!(fail_all(&cursor), COUNT);
        let letters = subject.store.read("%DLQ%workers", 0, QueueOffset::new(9), ReadLimits::new());
        let position = letters.unwrap().get(0).unwrap().position();
        subject.flip(position, flip);
        assert_eq!(cursor.counts().unwrap().dead, COUNT as u64);
        assert_eq!(cursor.redrive(None).unwrap_err().kind(), ErrorKind::Corrupt);
        assert_eq!(cursor.counts().unwrap().dead, 1);
        subject.flip(position, flip);
        assert_eq!(cursor.redrive(None).unwrap(), 1);
        assert_eq!(cursor.counts().unwrap().ready, COUNT as u64);
    }
}

/// Has cleaning move all jobs, and delete the segments that they were in.
fn move_jobs(subject: &Subject) {
    let end = subject.store.watermarks().unwrap().appended;
    for _ in 0..COUNT {
        subject.store.append(&Message::new("other", 0, &[7; 1000])).unwrap();
    }
    subject.first_after_cleaning(31 * DAY);
    assert!(subject.store.watermarks().unwrap().start >= end);
}

fn count_damage(store: &Store) -> usize {
    store.disks().unwrap().iter().map(|disk| disk.damaged.len()).sum()
}

/// Returns a store with a backup, whose first job is corrupt and has been moved twice.
fn with_corrupt_copy(flip: Flip) -> (Subject, Cursor) {
    let subject = Subject::new();
    let cursor = subject.cursor();
    subject.store.backup("/backup").unwrap();
    subject.flip(subject.receipts[0].position, flip);
    for _ in 0..2 {
        move_jobs(&subject);
        assert_eq!(count_damage(&subject.store), 1, "{flip:?}");
    }
    (subject, cursor)
}

#[test]
fn a_corrupt_job_is_reported_after_a_move_until_a_restore_heals_it() {
    for flip in [MAGIC, BODY, LATER_TIME] {
        let (subject, cursor) = with_corrupt_copy(flip);
        let reader = open(&subject.machine.mem, options().read_only(true)).unwrap();
        assert_eq!(count_damage(&reader), 1, "{flip:?}");
        let restored = subject.store.restore("/backup").unwrap();
        assert_eq!((restored.messages, restored.damaged), (1, Vec::new()), "{flip:?}");
        assert_eq!(count_damage(&subject.store), 0, "{flip:?}");
        let job = cursor.get(Duration::ZERO).unwrap().unwrap();
        assert_eq!(job.lease().offset, QueueOffset::ZERO);
        let disk = Arc::new(subject.machine.mem.crash(&mut || false));
        let store = open(&disk, options()).unwrap();
        let cursor = store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap();
        let jobs = cursor.poll(ReadLimits::new().max_messages(COUNT), Duration::ZERO).unwrap();
        assert_eq!(jobs.iter().filter(|job| job.decode_verified().is_ok()).count(), COUNT);
    }
}

#[test]
fn a_backup_without_the_original_leaves_a_moved_job_corrupt() {
    let (subject, _cursor) = with_corrupt_copy(BODY);
    subject.store.backup("/later").unwrap();
    assert_eq!(subject.store.restore("/later").unwrap().damaged.len(), 1);
}

#[test]
fn a_moved_job_that_has_failed_because_it_is_corrupt_can_be_restored_and_sent_back() {
    let (subject, cursor) = with_corrupt_copy(BODY);
    assert_eq!(fail_all(&cursor), COUNT);
    assert_eq!(count_damage(&subject.store), 1);
    assert_eq!(subject.store.restore("/backup").unwrap().messages, 1);
    assert_eq!(cursor.redrive(None).unwrap(), COUNT as u64);
}

#[test]
fn a_corrupt_copy_is_no_damage_once_its_job_is_finished() {
    let (subject, cursor) = with_corrupt_copy(BODY);
    let jobs = cursor.poll(ReadLimits::new().max_messages(1), Duration::ZERO).unwrap();
    cursor.ack(jobs.iter().next().unwrap().lease()).unwrap();
    assert_eq!(count_damage(&subject.store), 0);
}
