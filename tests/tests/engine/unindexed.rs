//! Messages that are appended and not indexed yet, above all if their disk dies in between. Nothing
//! may take the end of the index for the end of a queue.

use std::path::{Path, PathBuf};
use std::time::Duration;

use spanlog::internal::{Limits, append_log, read_next};
use spanlog::jobs::{JobState, Seek};
use spanlog::read::{Boundary, KeyQuery, TagFilter};
use spanlog::{
    Cursor, CursorOptions, Durability, Error, Message, Position, QueueOffset, ReadLimits, Store,
};
use spanlog_tests::fault_disk::{Conditions, Operation};
use spanlog_tests::machine::Machine;
use spanlog_tests::scheduler::Delay;
use spanlog_tests::small_store::{self, NOW_MS, TOPIC};

/// Two of them fill a segment.
const BODY: [u8; 1600] = [b'x'; 1600];

fn append(store: &Store, queue: u32) -> QueueOffset {
    store.append(&Message::new(TOPIC, queue, &BODY)).unwrap().queue_offset
}

fn last_segment(store: &Store) -> PathBuf {
    store.segments().unwrap().pop().unwrap().path
}

/// Returns a machine whose stores keep the metadata of so many records for the index step. With 0,
/// they are like a process that has no memory for that list.
fn with_pending(pending_records: usize) -> Machine {
    Machine::with_limits(Limits { pending_records, ..Limits::DEFAULT })
}

/// Returns one whose index step reads all records from the log, as after it has stopped for long.
fn without_pending() -> Machine {
    Machine::with_limits(Limits { pending_records: 0, pending_bytes: 0, ..Limits::DEFAULT })
}

/// A store with three segments that are not indexed. The disk of the second one is dead. Queue 0
/// has two messages in each of the others, and a cursor.
struct Stuck {
    machine: Machine,
    store: Store,
    cursor: Cursor,
    dead: PathBuf,
}

impl Stuck {
    /// The offset of the first message after the dead disk.
    const AT: QueueOffset = QueueOffset::new(2);

    fn new() -> Self {
        Self::on(without_pending())
    }

    fn on(machine: Machine) -> Self {
        let store = machine.open(small_store::options());
        let cursor = store.cursor(TOPIC, "team", CursorOptions::new().queues(vec![0])).unwrap();
        for queue in [0, 0, 1, 1, 0, 0] {
            append(&store, queue);
        }
        store.flush().unwrap();
        let segments = store.segments().unwrap();
        assert_eq!(segments.len(), 3);
        let dead = segments[1].path.parent().unwrap().to_owned();
        machine.shut_down(&dead);
        Self { machine, store, cursor, dead }
    }

    #[track_caller]
    fn check_error<T: std::fmt::Debug>(&self, outcome: Result<T, Error>) {
        let error = outcome.unwrap_err();
        assert!(error.path().unwrap().starts_with(&self.dead), "{error}");
    }

    /// Acknowledges the jobs of one poll, and returns their number.
    fn work(&self) -> Result<usize, Error> {
        let delivery = self.cursor.poll(ReadLimits::new(), Duration::ZERO)?;
        for job in &delivery {
            self.cursor.ack(job.lease())?;
        }
        Ok(delivery.len())
    }
}

#[test]
fn the_messages_before_a_dead_disk_are_readable() {
    let stuck = Stuck::new();
    let batch = stuck.store.read(TOPIC, 0, QueueOffset::ZERO, ReadLimits::new()).unwrap();
    assert_eq!(batch.next(), Stuck::AT);
}

#[test]
fn the_report_of_a_dead_disk_counts_its_unindexed_messages() {
    let stuck = Stuck::on(with_pending(100));
    let losses = stuck.store.losses().unwrap();
    assert_eq!((losses[0].is_offline, losses[0].messages), (true, 2));
}

#[test]
fn calls_succeed_if_their_answers_do_not_depend_on_the_unindexed_messages() {
    let stuck = Stuck::new();
    let store = &stuck.store;
    assert_eq!(store.offset_at(TOPIC, 0, NOW_MS, Boundary::Lower).unwrap(), QueueOffset::ZERO);
    assert!(store.jobs(TOPIC, "team", JobState::Dead, 10).unwrap().is_empty());
    store.cursor(TOPIC, "new", CursorOptions::new()).unwrap();
}

/// Also if the appends are too far ahead of the index step.
#[test]
fn the_messages_after_a_dead_disk_are_readable() {
    for pending_records in [0, 1, 2, 3, 100] {
        let stuck = Stuck::on(with_pending(pending_records));
        assert_eq!(stuck.store.read(TOPIC, 0, Stuck::AT, ReadLimits::new()).unwrap().len(), 2);
        assert_eq!(stuck.work().unwrap(), 4);
        let read = || stuck.store.read(TOPIC, 1, QueueOffset::ZERO, ReadLimits::new());
        stuck.check_error(read());
        stuck.machine.end_faults();
        stuck.machine.probe_after(&stuck.store, 60_000);
        assert_eq!(read().unwrap().len(), 2);
    }
}

/// The disk of the second segment dies while the third one is flushed.
#[test]
fn copied_messages_after_a_dead_disk_are_readable() {
    let source = Machine::default().open(small_store::options());
    for queue in [0, 0, 1, 1, 0, 0] {
        append(&source, queue);
    }
    let mut log = Vec::new();
    while (log.len() as u64) < source.watermarks().unwrap().appended.get() {
        log.extend(source.read_log(Position::new(log.len() as u64), 4096).unwrap());
    }
    let machine = Machine::default();
    let store = machine.open(small_store::options().durability(Durability::Group));
    let mut flush = machine.disk.pause(Operation::Sync);
    std::thread::scope(|scope| {
        scope.spawn(|| append_log(&store, Position::ZERO, &log).unwrap());
        flush.wait();
        for _ in 0..2 {
            let next = machine.disk.pause(Operation::Sync);
            flush.wait();
            flush = next;
            flush.wait();
        }
        machine.shut_down(Path::new("/d1"));
        flush.wait();
    });
    machine.probe_after(&store, 60_000);
    assert_eq!(store.read(TOPIC, 0, Stuck::AT, ReadLimits::new()).unwrap().len(), 2);
    assert_eq!(store.bounds(TOPIC, 1).unwrap().unwrap().max.get(), 2);
    let losses = store.losses().unwrap();
    assert_eq!((losses[0].is_offline, losses[0].messages), (true, 2));
}

#[test]
fn the_report_of_a_dead_disk_counts_its_unindexed_messages_while_another_one_hangs() {
    let machine = Machine::default();
    let scheduler = machine.schedule();
    let stuck = Stuck::on(machine);
    scheduler.set_delay(Some(Delay::Frozen("/d0".into())));
    stuck.machine.probe_after(&stuck.store, 60_000);
    let losses = stuck.store.losses().unwrap();
    scheduler.set_delay(None);
    assert_eq!((losses[0].is_offline, losses[0].messages), (true, 2));
}

#[test]
fn a_message_that_cannot_be_indexed_does_not_seem_absent() {
    let stuck = Stuck::new();
    let store = &stuck.store;
    stuck.check_error(store.read(TOPIC, 0, Stuck::AT, ReadLimits::new()));
    assert_eq!(store.bounds(TOPIC, 0).unwrap().unwrap().max, Stuck::AT + 2);
    stuck.check_error(store.offset_at(TOPIC, 0, NOW_MS + 1, Boundary::Lower));
    stuck.check_error(store.query(TOPIC, "key", &KeyQuery::new()));
    let tags = TagFilter::parse("other").unwrap();
    let read = |from| store.read_filtered(TOPIC, 0, from, &tags, ReadLimits::new());
    stuck.check_error(read_next(QueueOffset::ZERO, read));
}

#[test]
fn a_cursor_reports_the_jobs_that_cannot_be_indexed() {
    let stuck = Stuck::new();
    assert_eq!(stuck.work().unwrap(), 2);
    stuck.check_error(stuck.work());
    stuck.check_error(stuck.cursor.seek(Seek::End));
    stuck.check_error(stuck.cursor.seek(Seek::Offset { queue: 0, offset: Stuck::AT + 1 }));
    stuck.check_error(stuck.store.cursor(TOPIC, "new", CursorOptions::new().from_end(true)));
    stuck.check_error(stuck.store.purge(TOPIC, "team", JobState::Ready));
    stuck.machine.end_faults();
    stuck.machine.probe_after(&stuck.store, 60_000);
    assert_eq!(stuck.work().unwrap(), 2);
}

/// Regression test: the segment took the date of a record before which the clock was set back, and
/// was deleted by that plan if its sector could be read again.
#[test]
fn a_segment_that_cannot_be_indexed_is_not_dated_by_a_later_record() {
    let machine = without_pending();
    let store = machine.open(small_store::options());
    append(&store, 0);
    append(&store, 0);
    let bad_sector = Some((last_segment(&store), 0));
    let now_ms = machine.clock.now_ms();
    machine.clock.set(now_ms - 10 * 86_400_000);
    append(&store, 0);
    machine.clock.set(now_ms);
    store.flush().unwrap();
    machine.disk.set_conditions(Conditions { bad_sector, ..Conditions::default() });
    let plan = store.plan_clean(true).unwrap();
    assert_eq!(plan.delete_count, 0, "{plan:?}");
}

/// The sector may be readable again when the plan is carried out.
#[test]
fn a_cursor_holds_the_jobs_that_cannot_be_indexed() {
    let machine = without_pending();
    let store = machine.open(small_store::options());
    let _cursor = store.cursor(TOPIC, "team", CursorOptions::new()).unwrap();
    append(&store, 0);
    let bad_sector = Some((last_segment(&store), 0));
    for _ in 0..5 {
        append(&store, 0);
    }
    store.flush().unwrap();
    let filled = Some((PathBuf::from("/"), 88));
    machine.disk.set_conditions(Conditions { bad_sector, filled, ..Conditions::default() });
    machine.probe_after(&store, 60_000);
    let plan = store.plan_clean(true).unwrap();
    assert!(plan.decisions[0].text.contains("cursor team"), "{plan:?}");
}

#[test]
fn a_search_by_time_includes_the_latest_message() {
    let store = Machine::default().open(small_store::options());
    let offset = append(&store, 0);
    assert_eq!(store.offset_at(TOPIC, 0, NOW_MS + 1, Boundary::Lower).unwrap(), offset + 1);
}

#[test]
fn a_read_continues_from_deleted_messages_to_the_latest_one() {
    let store = Machine::default().open(small_store::options());
    for queue in [0, 0, 1] {
        append(&store, queue);
    }
    store.trim(store.watermarks().unwrap().appended).unwrap();
    append(&store, 0);
    let read = |from| store.read(TOPIC, 0, from, ReadLimits::new().max_messages(1));
    assert_eq!(read_next(QueueOffset::ZERO, read).unwrap().len(), 1);
}
