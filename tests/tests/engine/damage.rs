//! The list of damage, and what a corrupt record or a bad sector costs.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use spanlog::config::{OnDamage, Role};
use spanlog::embedding::Task;
use spanlog::internal::Limits;
use spanlog::internal::disk::Disk;
use spanlog::jobs::JobState;
use spanlog::read::PropertyFilter;
use spanlog::repair::{RepairPlan, Verification};
use spanlog::report::Damaged;
use spanlog::{
    Cursor, CursorOptions, ErrorKind, Message, Options, Position, QueueOffset, ReadLimits, Store,
};
use spanlog_tests::fault_disk::{Conditions, Failure, Fault, FaultDisk, Operation};
use spanlog_tests::machine::Machine;
use spanlog_tests::scheduler::Delay;
use spanlog_tests::small_store::{self, ROOT, TOPIC, files, open};

const FILE: &str = "/store/.spanlog/damage";
const COUNT: u64 = 40;
const HOUR_MS: i64 = 3_600_000;
const PAGE_BYTES: u64 = 4096;
const SEGMENT_BYTES: u64 = 8 * PAGE_BYTES;

fn options() -> Options {
    small_store::options().segment_size(SEGMENT_BYTES)
}

/// A store whose second segment gets damaged.
struct Subject {
    machine: Machine,
    store: Store,
    path: PathBuf,
    /// The positions of the record at each queue offset.
    records: Vec<std::ops::Range<Position>>,
}

impl Subject {
    fn new() -> Self {
        Self::with(&options())
    }

    fn with(options: &Options) -> Self {
        let machine = Machine::default();
        let store = machine.open(options.clone());
        let mut records = Vec::new();
        for number in 0..COUNT {
            let id = number.to_string();
            let receipt = store.append(&Message::new(TOPIC, 0, &[7; 2300]).id(&id)).unwrap();
            records.push(receipt.position..receipt.end);
        }
        let path = store.segments().unwrap().remove(1).path;
        store.close().unwrap();
        Self { store: machine.open(options.clone()), machine, path, records }
    }

    /// Makes a sector unreadable, and returns the offsets of the messages that it touches.
    fn spoil_sector(&self, number: u64) -> Vec<u64> {
        let bad_sector = Some((self.path.clone(), number * PAGE_BYTES));
        self.machine.disk.set_conditions(Conditions { bad_sector, ..Conditions::default() });
        self.touched_by(Position::new(SEGMENT_BYTES + number * PAGE_BYTES))
    }

    /// Returns the offsets of the messages that have bytes in the sector at `start`.
    fn touched_by(&self, start: Position) -> Vec<u64> {
        let is_touched = |offset: &u64| {
            let record = &self.records[*offset as usize];
            record.start < start + PAGE_BYTES && start < record.end
        };
        (0..COUNT).filter(is_touched).collect()
    }

    /// Flips a bit in a byte of the message with the offset 20.
    fn flip(&self, byte: u64) {
        self.machine
            .mem
            .flip(&self.path, self.records[20].start.get() - SEGMENT_BYTES + byte, 1)
            .unwrap();
    }

    /// Returns the offsets of the messages that a store lists as damaged.
    fn listed(&self, store: &Store) -> Vec<u64> {
        let damaged = damaged(store);
        let is_listed = |offset: &u64| {
            damaged.iter().any(|one| one.range.contains(&self.records[*offset as usize].start))
        };
        (0..COUNT).filter(is_listed).collect()
    }

    fn probe_after(&self, time_ms: i64) {
        self.machine.probe_after(&self.store, time_ms);
    }

    /// Runs steps of a drain of the damaged disk, and returns true if it is empty then.
    fn drain(&self, steps: usize) -> bool {
        self.store.set_role("/d1", Role::Draining).unwrap();
        self.run_mover(steps)
    }

    fn run_mover(&self, steps: usize) -> bool {
        for _ in 0..steps {
            self.store.run(Task::Move).unwrap();
            self.machine.clock.advance(1000);
        }
        self.store.segments().unwrap().iter().all(|segment| !segment.path.starts_with("/d1"))
    }

    fn cursor(&self, options: CursorOptions) -> Cursor {
        self.store.cursor(TOPIC, "workers", options).unwrap()
    }

    /// Lets everything expire, and returns true if the damaged segment is deleted.
    fn expires(&self) -> bool {
        self.expires_after(1000 * HOUR_MS)
    }

    fn expires_after(&self, time_ms: i64) -> bool {
        self.probe_after(time_ms);
        self.store.clean(None).unwrap();
        self.store.watermarks().unwrap().start.get() > SEGMENT_BYTES
    }

    fn has_file(&self) -> bool {
        self.machine.mem.stat(Path::new(FILE)).unwrap().is_some()
    }
}

fn damaged(store: &Store) -> Vec<Damaged> {
    store.disks().unwrap().into_iter().flat_map(|disk| disk.damaged).collect()
}

/// Reads all messages, and returns the offsets of those that fail.
fn unreadable(store: &Store) -> Vec<u64> {
    let fails = |offset: &u64| {
        let one = ReadLimits::new().max_messages(1);
        let batch = store.read(TOPIC, 0, QueueOffset::new(*offset), one);
        !batch.is_ok_and(|batch| batch.get(0).unwrap().decode_verified().is_ok())
    };
    (0..COUNT).filter(fails).collect()
}

#[test]
fn a_corrupt_record_is_reported_for_its_directory_until_it_is_repaired() {
    // In the size, the position and the body.
    for byte in [3, 35, 100] {
        let subject = Subject::new();
        let Subject { machine, store, .. } = &subject;
        subject.flip(byte);
        assert_eq!(unreadable(store), [20]);
        store.close().unwrap();
        let reader = machine.open(options().read_only(true));
        let inspection = reader.inspect().unwrap();
        let disks = inspection.directories.iter().chain([&inspection.root_disk]);
        assert_eq!(disks.map(|disk| disk.damaged.len()).collect::<Vec<_>>(), [0, 1, 0, 0]);
        assert_eq!(damaged(&machine.open(options()))[0].range, subject.records[20]);

        let clock = Arc::clone(&machine.clock);
        let mut verification =
            Verification::on(machine.disk.clone(), clock, ROOT, &options()).unwrap();
        verification.run().unwrap();
        RepairPlan::of(&verification).unwrap().apply().unwrap();
        assert!(damaged(&reader).is_empty() && !subject.has_file());
    }
}

#[test]
fn a_bad_sector_is_reported_as_long_as_it_is_bad() {
    for sector in 0..8 {
        let subject = Subject::new();
        let touched = subject.spoil_sector(sector);
        assert_eq!(unreadable(&subject.store), touched);
        for _ in 0..2 {
            subject.probe_after(HOUR_MS);
            assert_eq!(subject.listed(&subject.store), touched);
        }
        subject.machine.end_faults();
        subject.probe_after(HOUR_MS);
        assert!(damaged(&subject.store).is_empty() && !subject.has_file());
    }
}

#[test]
fn a_verification_lists_damage_and_retention_ends_it() {
    let subject = Subject::new();
    subject.flip(100);
    Verification::of(&subject.store).unwrap().run().unwrap();
    assert_eq!(subject.listed(&subject.store), [20]);
    let touched = [subject.spoil_sector(1), vec![20]].concat();
    Verification::of(&subject.store).unwrap().run().unwrap();
    subject.probe_after(0);
    assert_eq!(subject.listed(&subject.store), touched);
    subject.store.trim(Position::new(2 * SEGMENT_BYTES)).unwrap();
    subject.probe_after(0);
    assert!(damaged(&subject.store).is_empty() && !subject.has_file());
}

#[test]
fn damage_in_a_long_segment_is_located() {
    let machine = Machine::default();
    let store = machine.open(options().segment_size(1 << 20));
    let body = vec![7; 100_000];
    let append = |_| store.append(&Message::new(TOPIC, 0, &body)).unwrap();
    let receipts = [(); 5].map(append);
    store.wait_indexed().unwrap();
    let path = store.segments().unwrap().remove(0).path;
    machine.mem.flip(&path, receipts[3].position.get() + 2, 1).unwrap();
    store.read(TOPIC, 0, QueueOffset::new(3), ReadLimits::new()).unwrap_err();
    assert_eq!(damaged(&store)[0].range, receipts[3].position..receipts[3].end);
}

#[test]
fn a_dead_disk_neither_adds_damage_nor_ends_it() {
    let subject = Subject::new();
    subject.flip(100);
    unreadable(&subject.store);
    subject.probe_after(0);
    subject.machine.shut_down(Path::new("/d1"));
    assert!(unreadable(&subject.store).len() > 5);
    subject.probe_after(HOUR_MS);
    assert_eq!(subject.listed(&subject.store), [20]);
}

#[test]
fn the_list_is_saved_once_the_root_has_room_and_outlives_a_power_failure() {
    let subject = Subject::new();
    let Subject { machine, store, .. } = &subject;
    subject.flip(100);
    unreadable(store);
    let operation = Some(Operation::Replace);
    machine.disk.fail(Fault { operation, nth: 1, failure: Failure::Full, persistent: true });
    subject.probe_after(0);
    assert!(subject.listed(store) == [20] && !subject.has_file());
    machine.end_faults();
    subject.probe_after(0);
    let store = open(&Arc::new(machine.mem.crash(&mut || false)), options()).unwrap();
    assert_eq!(subject.listed(&store), [20]);
}

#[test]
fn a_frozen_root_holds_up_neither_the_probe_nor_the_report_of_damage() {
    let mut subject = Subject::new();
    subject.store.close().unwrap();
    let scheduler = subject.machine.schedule();
    subject.store = subject.machine.open(options());
    subject.probe_after(0);
    subject.flip(100);
    unreadable(&subject.store);
    scheduler.set_delay(Some(Delay::Frozen(ROOT.into())));
    subject.probe_after(0);
    assert!(subject.listed(&subject.store) == [20] && !subject.has_file());
    scheduler.set_delay(None);
    scheduler.run_ready();
    subject.probe_after(HOUR_MS);
    assert!(subject.has_file());
}

#[test]
fn a_corrupt_list_is_discarded() {
    let subject = Subject::new();
    subject.machine.mem.write(Path::new(FILE), b"corrupt");
    subject.probe_after(0);
    assert!(damaged(&subject.store).is_empty() && !subject.has_file());
}

#[test]
fn a_drain_leaves_only_the_messages_of_a_bad_sector_behind() {
    for sector in 0..8 {
        let subject = Subject::new();
        let touched = subject.spoil_sector(sector);
        let old = subject.machine.mem.read(&subject.path).unwrap();
        assert!(subject.drain(10));
        let (kept, _) =
            files(subject.machine.mem.as_ref(), Path::new("/d1/.spanlog/aside")).remove(0);
        assert!(subject.machine.mem.read(&kept).unwrap() == old);
        subject.store.remove_directory("/d1").unwrap();
        assert_eq!(subject.listed(&subject.store), touched);
        assert_eq!(unreadable(&subject.store), touched);
        let disk = Arc::new(subject.machine.mem.crash(&mut || false));
        let options = small_store::bare_options().segment_size(SEGMENT_BYTES);
        assert_eq!(unreadable(&open(&disk, options).unwrap()), touched);
    }
}

#[test]
fn a_drain_loses_nothing_if_the_sector_recovers_or_the_whole_disk_fails() {
    for steps in 1..=4 {
        for failing in [None, Some(Operation::ReadAt)] {
            let subject = Subject::new();
            subject.spoil_sector(3);
            assert!(!subject.drain(steps));
            if failing.is_some() {
                let fault =
                    Fault { operation: failing, nth: 1, failure: Failure::Io, persistent: true };
                subject.machine.disk.fail(fault);
                assert!(!subject.run_mover(10));
            }
            subject.machine.end_faults();
            subject.probe_after(HOUR_MS);
            assert!(subject.run_mover(10));
            assert!(unreadable(&subject.store).is_empty() && damaged(&subject.store).is_empty());
        }
    }
}

#[test]
fn a_move_to_a_cold_disk_lists_a_bad_sector_and_gives_nothing_up() {
    let subject = Subject::with(&options().cold_after(Duration::from_secs(1)));
    let touched = subject.spoil_sector(3);
    subject.store.set_role("/d2", Role::Cold).unwrap();
    subject.probe_after(HOUR_MS);
    assert!(!subject.run_mover(20));
    assert_eq!(subject.listed(&subject.store), touched);
}

fn is_duplicate(store: &Store, id: u64) -> bool {
    store.append(&Message::new(TOPIC, 0, b"again").id(&id.to_string())).unwrap().is_duplicate
}

#[test]
fn a_bad_sector_of_the_log_hides_only_its_own_ids() {
    for has_index in [true, false] {
        let subject = Subject::with(&options().key_index(has_index));
        let touched = subject.spoil_sector(3);
        let stored: Vec<_> = (0..=COUNT).filter(|&id| !is_duplicate(&subject.store, id)).collect();
        assert_eq!(stored, [touched, vec![COUNT]].concat());
    }
}

#[test]
fn a_bad_sector_of_the_key_index_hides_no_id() {
    let subject = Subject::with(&options().index_slots(Some(1)).index_entries(Some(100)));
    let (path, _) = files(subject.machine.mem.as_ref(), &Path::new(ROOT).join("index")).remove(0);
    let bad_sector = Some((path, 0));
    subject.machine.disk.set_conditions(Conditions { bad_sector, ..Conditions::default() });
    assert!(!is_duplicate(&subject.store, COUNT));
    assert!((0..=COUNT).all(|id| is_duplicate(&subject.store, id)));
}

#[test]
fn a_rebuild_of_the_key_index_passes_a_bad_sector_and_returns_to_it() {
    for is_reopened in [false, true] {
        let mut subject = Subject::new();
        subject.store.close().unwrap();
        subject.machine.mem.lose(&Path::new(ROOT).join("index"));
        let touched = subject.spoil_sector(3);
        subject.store = subject.machine.open(options());
        let missing = |store: &Store| {
            store.wait_keys_indexed().unwrap();
            let is_missing =
                |id: &u64| store.find_by_id(TOPIC, &id.to_string()).unwrap().is_empty();
            Vec::from_iter((0..COUNT).filter(is_missing))
        };
        subject.store.wait_keys_indexed().unwrap();
        subject.probe_after(1000);
        subject.store.find_by_id(TOPIC, &touched[0].to_string()).unwrap_err();
        subject.probe_after(HOUR_MS);
        assert_eq!(missing(&subject.store), touched);
        assert_eq!(subject.listed(&subject.store), touched);
        if is_reopened {
            subject.store.close().unwrap();
            subject.store = subject.machine.open(options());
        }
        subject.machine.end_faults();
        subject.probe_after(HOUR_MS);
        assert!(missing(&subject.store).is_empty());
    }
}

/// Acknowledges all that a cursor delivers. Returns those offsets, and the ones that it has missed.
fn consume(cursor: &Cursor) -> spanlog::Result<(Vec<u64>, Vec<u64>)> {
    let mut done = Vec::new();
    let mut missed = Vec::new();
    loop {
        let delivery = cursor.poll(ReadLimits::new(), Duration::ZERO)?;
        if delivery.is_empty() && delivery.missed().is_empty() {
            return Ok((done, missed));
        }
        for range in delivery.missed() {
            missed.extend(range.offsets.start.get()..range.offsets.end.get());
        }
        for stored in &delivery {
            done.push(stored.queue_offset().get());
            cursor.ack(stored.lease())?;
        }
    }
}

#[test]
fn an_unordered_cursor_passes_a_bad_sector_and_gets_its_jobs_when_it_recovers() {
    let mut subject = Subject::new();
    // All messages have expired before the sector fails.
    subject.probe_after(1000 * HOUR_MS);
    let touched = subject.spoil_sector(3);
    let others = (0..COUNT).filter(|offset| !touched.contains(offset)).collect();
    assert_eq!(consume(&subject.cursor(CursorOptions::new())).unwrap(), (others, touched.clone()));
    subject.store.close().unwrap();
    subject.store = subject.machine.open(options());
    let cursor = subject.cursor(CursorOptions::new());
    assert_eq!(consume(&cursor).unwrap(), (vec![], vec![]));
    assert!(!subject.expires_after(HOUR_MS / 2));
    subject.machine.end_faults();
    subject.probe_after(HOUR_MS);
    assert_eq!(consume(&cursor).unwrap(), (touched, vec![]));
}

#[test]
fn skipped_jobs_are_neither_counted_nor_read_for_a_list_once_their_damage_lasts() {
    let subject = Subject::new();
    let touched = subject.spoil_sector(3);
    let cursor = subject.cursor(CursorOptions::new());
    consume(&cursor).unwrap();
    let ready = || {
        let listed = subject.store.jobs(TOPIC, cursor.name(), JobState::Ready, 100).unwrap();
        (subject.store.job_counts(TOPIC, cursor.name()).unwrap().ready, listed.len())
    };
    for _ in 0..4 {
        subject.probe_after(HOUR_MS / 2);
    }
    // The store does not know yet that the sector can be read.
    subject.machine.end_faults();
    assert_eq!(ready(), (0, 0));
    subject.probe_after(24 * HOUR_MS);
    assert_eq!(ready(), (touched.len() as u64, touched.len()));
}

#[test]
fn a_cursor_with_a_condition_passes_a_bad_sector() {
    let subject = Subject::new();
    let touched = subject.spoil_sector(3);
    let mut options = CursorOptions::new();
    options.condition = Some(PropertyFilter::parse("color = 'red'").unwrap());
    assert_eq!(consume(&subject.cursor(options)).unwrap(), (vec![], touched));
}

#[test]
fn an_ordered_cursor_waits_at_a_bad_sector() {
    let subject = Subject::new();
    let touched = subject.spoil_sector(3);
    let cursor = subject.cursor(CursorOptions::new().ordered(true));
    assert_eq!(consume(&cursor).unwrap_err().kind(), ErrorKind::Io);
    subject.machine.end_faults();
    assert_eq!(consume(&cursor).unwrap(), ((touched[0]..COUNT).collect(), vec![]));
}

#[test]
fn an_ordered_cursor_waits_at_a_corrupt_body_without_using_attempts() {
    let subject = Subject::new();
    subject.store.backup("/backup").unwrap();
    subject.flip(1000);
    let cursor = subject.cursor(CursorOptions::new().ordered(true).max_attempts(1));
    for _ in 0..3 {
        assert_eq!(consume(&cursor).unwrap_err().kind(), ErrorKind::Corrupt);
        subject.probe_after(HOUR_MS);
    }
    subject.store.restore("/backup").unwrap();
    assert_eq!(consume(&cursor).unwrap(), ((20..COUNT).collect(), vec![]));
}

#[test]
fn a_list_of_jobs_shows_no_corrupt_bytes() {
    let subject = Subject::new();
    subject.flip(100);
    let cursor = subject.cursor(CursorOptions::new());
    let list = |state| subject.store.jobs(TOPIC, cursor.name(), state, 100).unwrap();
    let ready = list(JobState::Ready);
    let blank = ready.iter().filter(|job| job.text.is_empty() && job.id.is_none());
    assert_eq!(Vec::from_iter(blank.map(|job| job.position)), [subject.records[20].start]);
    let delivery = cursor.poll(ReadLimits::new().max_messages(21), Duration::ZERO).unwrap();
    cursor.dead_letter(delivery.iter().last().unwrap().lease(), None).unwrap();
    assert_eq!(list(JobState::Dead)[0].text, "");
}

#[test]
fn a_verification_continues_after_a_bad_sector() {
    let subject = Subject::new();
    subject.store.close().unwrap();
    let touched = subject.spoil_sector(1);
    subject.flip(1000);
    let Machine { disk, clock, .. } = &subject.machine;
    let mut check = Verification::on(disk.clone(), clock.clone(), ROOT, &options()).unwrap();
    check.run().unwrap();
    let ranges = Vec::from_iter(check.findings().iter().map(|found| found.range.clone().unwrap()));
    let [first, last] = [touched[0], touched[touched.len() - 1]].map(|at| at as usize);
    let unreadable = subject.records[first].start..subject.records[last].end;
    assert_eq!(ranges, [unreadable, subject.records[20].clone()]);
    assert_eq!(check.report().records, COUNT - touched.len() as u64 - 1);
}

/// Returns a closed store with a bad sector in a segment, and the offsets of the messages that it
/// touches.
fn closed_with_bad_sector(segment: u64, sector: u64) -> (Subject, Vec<u64>) {
    let subject = Subject::new();
    let path = subject.store.segments().unwrap().remove(segment as usize).path;
    subject.store.close().unwrap();
    let bad_sector = Some((path, sector * PAGE_BYTES));
    let conditions = Conditions { bad_sector, bad_sector_moves: true, ..Conditions::default() };
    subject.machine.disk.set_conditions(conditions);
    let touched = subject.touched_by(Position::new(segment * SEGMENT_BYTES + sector * PAGE_BYTES));
    (subject, touched)
}

/// Does what `spanlog repair --apply` does.
pub fn repair(machine: &Machine) -> spanlog::Result<Verification> {
    let mut rounds = 0..3;
    loop {
        let disk = machine.disk.clone();
        let mut check = Verification::on(disk, machine.clock.clone(), ROOT, &Options::new())?;
        check.run()?;
        let plan = RepairPlan::of(&check)?;
        if plan.is_empty() || rounds.next().is_none() {
            return Ok(check);
        }
        plan.apply()?;
    }
}

/// Repairs a store, and checks that it lacks only the `touched` messages.
fn check_repair(machine: &Machine, touched: &[u64]) {
    let check = repair(machine).unwrap();
    assert!(check.is_sound(), "{:?}", check.findings());
    let store = machine.open(options());
    let mut offsets = Vec::new();
    let mut from = QueueOffset::ZERO;
    while from < store.bounds(TOPIC, 0).unwrap().unwrap().max {
        let batch = store.read(TOPIC, 0, from, ReadLimits::new()).unwrap();
        offsets.extend(batch.iter().map(|one| one.decode_verified().unwrap().queue_offset().get()));
        assert!(from < batch.next());
        from = batch.next();
    }
    assert_eq!(offsets, Vec::from_iter((0..COUNT).filter(|offset| !touched.contains(offset))));
    assert_eq!(damaged(&store), []);
    assert_eq!(store.append(&Message::new(TOPIC, 0, b"")).unwrap().queue_offset.get(), COUNT);
}

#[test]
fn a_repair_gives_up_only_the_records_of_a_bad_sector() {
    for (segment, sector) in [(0, 0), (1, 0), (1, 1), (1, 7), (3, 0), (3, 1)] {
        let (subject, touched) = closed_with_bad_sector(segment, sector);
        check_repair(&subject.machine, &touched);
    }
}

#[test]
fn a_repair_completes_the_move_of_a_segment_with_a_bad_sector() {
    let (subject, touched) = closed_with_bad_sector(1, 1);
    let moving = subject.path.with_extension("moving");
    subject.machine.disk.rename(&subject.path, &moving).unwrap();
    check_repair(&subject.machine, &touched);
}

#[test]
fn a_bad_sector_after_the_end_of_a_crashed_log_costs_nothing() {
    let subject = Subject::new();
    let path = subject.store.segments().unwrap().remove(3).path;
    let mem = Arc::new(subject.machine.mem.kill());
    let machine =
        Machine { disk: Arc::new(FaultDisk::new(mem.clone())), mem, ..Machine::default() };
    let moving = Conditions { bad_sector_moves: true, ..Conditions::default() };
    machine.disk.set_conditions(Conditions { bad_sector: Some((path, 3 * PAGE_BYTES)), ..moving });
    check_repair(&machine, &[]);
}

#[test]
fn a_repair_passes_a_corrupt_record_and_a_bad_sector_in_one_segment() {
    // The corrupt record is in the fifth sector.
    for sector in [0, 3, 5, 7] {
        let (subject, mut touched) = closed_with_bad_sector(1, sector);
        subject.flip(100);
        touched.push(20);
        check_repair(&subject.machine, &touched);
    }
}

#[test]
fn the_repair_of_a_bad_sector_can_be_interrupted_anywhere() {
    for nth in (1..).step_by(3) {
        let (subject, touched) = closed_with_bad_sector(1, 1);
        let disk = &subject.machine.disk;
        disk.fail_from(nth);
        drop(repair(&subject.machine));
        if disk.fired().is_empty() {
            break;
        }
        let mem = Arc::new(subject.machine.mem.crash(&mut || nth % 2 == 0));
        let machine =
            Machine { disk: Arc::new(FaultDisk::new(mem.clone())), mem, ..Machine::default() };
        // The sector is in the old file, which has its name until it is set aside.
        let old = machine.mem.read(&subject.path).unwrap();
        if old.is_some_and(|bytes| bytes[PAGE_BYTES as usize + 100] != 0) {
            let bad_sector = Some((subject.path.clone(), PAGE_BYTES));
            let moving = Conditions { bad_sector_moves: true, ..Conditions::default() };
            machine.disk.set_conditions(Conditions { bad_sector, ..moving });
        }
        check_repair(&machine, &touched);
    }
}

#[test]
fn a_corrupt_header_stops_neither_a_cursor_nor_retention() {
    let subject = Subject::new();
    subject.flip(35);
    let (done, missed) = consume(&subject.cursor(CursorOptions::new())).unwrap();
    assert_eq!((done.len() as u64, missed), (COUNT - 1, vec![20]));
    assert!(subject.expires());
}

#[test]
fn retention_continues_beside_a_job_in_a_bad_sector() {
    let subject = Subject::new();
    subject.spoil_sector(3);
    consume(&subject.cursor(CursorOptions::new())).unwrap();
    assert!(!subject.expires(), "the sector may still recover");
    subject.probe_after(HOUR_MS / 2);
    assert!(subject.store.clean(None).unwrap().is_empty());
    assert!(subject.expires());
}

/// Otherwise the store of a program that never runs for an hour would fill up.
#[test]
fn the_hour_of_a_bad_sector_continues_after_an_opening() {
    let mut subject = Subject::new();
    subject.probe_after(1000 * HOUR_MS);
    subject.spoil_sector(3);
    consume(&subject.cursor(CursorOptions::new())).unwrap();
    for is_given_up in [false, false, true] {
        subject.store.close().unwrap();
        subject.store = subject.machine.open(options());
        assert_eq!(subject.expires_after(HOUR_MS * 2 / 5), is_given_up);
    }
}

#[test]
fn a_running_writer_keeps_and_reports_the_damage_that_a_verification_has_noted() {
    for saves_first in [false, true] {
        let subject = Subject::new();
        let Subject { machine, store, .. } = &subject;
        subject.probe_after(0);
        subject.flip(100);
        let clock = Arc::clone(&machine.clock);
        let mut check = Verification::on(machine.mem.clone(), clock, ROOT, &options()).unwrap();
        check.run().unwrap();
        check.note_damage();
        let mut expected = Vec::new();
        if saves_first {
            expected = subject.spoil_sector(1);
            let first = QueueOffset::new(expected[0]);
            store.read(TOPIC, 0, first, ReadLimits::new().max_messages(1)).unwrap_err();
            subject.probe_after(0);
        }
        expected.push(20);
        assert_eq!(subject.listed(store), expected);
    }
}

#[test]
fn a_job_in_a_bad_sector_is_kept_while_others_could_be_moved() {
    let subject = Subject::new();
    let touched = subject.spoil_sector(3);
    let cursor = subject.cursor(CursorOptions::new());
    assert_eq!(cursor.poll(ReadLimits::new().max_messages(1), Duration::ZERO).unwrap().len(), 1);
    consume(&cursor).unwrap();
    assert!(!subject.expires());
    subject.machine.end_faults();
    subject.probe_after(HOUR_MS);
    assert_eq!(consume(&cursor).unwrap(), ([vec![0], touched].concat(), vec![]));
}

/// Only the first read reports such a range, and the later ones omit its messages.
#[test]
fn a_cursor_reports_the_range_that_reads_skip() {
    let subject = Subject::with(&options().on_damage(OnDamage::Skip));
    let touched = subject.spoil_sector(3);
    let range = consume(&subject.cursor(CursorOptions::new())).unwrap_err().range().unwrap();
    assert!(touched.iter().all(|&at| range.contains(&subject.records[at as usize].start.get())));
}

/// Returns a running store whose only segment has `count` messages and a bad sector.
fn young_store(count: usize, sector: u64) -> (Machine, Store) {
    let machine = Machine::default();
    let store = machine.open(options());
    for _ in 0..count {
        store.append(&Message::new(TOPIC, 0, &[7; 2300])).unwrap();
    }
    store.flush().unwrap();
    store.wait_indexed().unwrap();
    let bad_sector = Some((store.segments().unwrap().remove(0).path, sector * PAGE_BYTES));
    machine.disk.set_conditions(Conditions { bad_sector, ..Conditions::default() });
    (machine, store)
}

fn drains_first_disk(machine: &Machine, store: &Store) -> bool {
    store.set_role("/d0", Role::Draining).unwrap();
    for _ in 0..10 {
        store.run(Task::Move).unwrap();
        machine.clock.advance(1000);
    }
    !store.segments().unwrap()[0].path.starts_with("/d0")
}

/// A file system returns the zeros of a hole without asking its device.
#[test]
fn a_drain_gives_nothing_up_if_only_holes_can_be_read() {
    let (machine, store) = young_store(1, 0);
    assert!(!drains_first_disk(&machine, &store));
    machine.end_faults();
    machine.probe_after(&store, HOUR_MS);
    assert!(drains_first_disk(&machine, &store));
    let batch = store.read(TOPIC, 0, QueueOffset::ZERO, ReadLimits::new()).unwrap();
    batch.get(0).unwrap().decode_verified().unwrap();
}

#[test]
fn a_crash_after_a_drain_costs_no_further_messages() {
    for sector in 0..7 {
        let (machine, store) = young_store(10, sector);
        assert!(drains_first_disk(&machine, &store));
        let last = store.append(&Message::new(TOPIC, 0, b"later")).unwrap();
        store.flush().unwrap();
        let disk = Arc::new(machine.mem.crash(&mut || false));
        let store = open(&disk, small_store::bare_options()).unwrap();
        assert!(store.watermarks().unwrap().appended >= last.end, "{sector}");
        assert_eq!(store.read(TOPIC, 0, QueueOffset::new(10), ReadLimits::new()).unwrap().len(), 1);
        assert_eq!(damaged(&store).len(), 1);
    }
}

#[test]
fn a_store_opens_after_a_drain_has_left_its_last_record_behind() {
    // The second one also has the padding.
    for sector in [5, 6] {
        let (machine, store) = young_store(10, sector);
        assert!(drains_first_disk(&machine, &store));
        store.close().unwrap();
        machine.open(small_store::bare_options()).close().unwrap();
        let store = machine.open(small_store::bare_options());
        let receipt = store.append(&Message::new(TOPIC, 0, b"later")).unwrap();
        assert_eq!(receipt.queue_offset, QueueOffset::new(10));
        assert_eq!(damaged(&store).len(), 1);
    }
}

#[test]
fn damage_on_a_frozen_disk_prolongs_no_probe() {
    let [without, with] = [false, true].map(|has_damage| {
        let mut subject = Subject::new();
        subject.store.close().unwrap();
        let scheduler = subject.machine.schedule();
        subject.store = subject.machine.open(options());
        if has_damage {
            subject.flip(100);
        }
        unreadable(&subject.store);
        subject.probe_after(0);
        scheduler.set_delay(Some(Delay::Frozen("/d1".into())));
        subject.probe_after(HOUR_MS);
        let waited_ms = scheduler.waited_ms();
        scheduler.set_delay(None);
        scheduler.run_ready();
        waited_ms
    });
    assert_eq!(with, without);
}

#[test]
fn a_drain_gives_a_sector_its_time_however_often_the_step_runs() {
    let subject = Subject::new();
    subject.spoil_sector(3);
    subject.store.set_role("/d1", Role::Draining).unwrap();
    for _ in 0..20 {
        subject.store.run(Task::Move).unwrap();
    }
    subject.machine.end_faults();
    assert!(subject.run_mover(10));
    assert!(unreadable(&subject.store).is_empty());
}

#[test]
fn a_drain_keeps_the_old_file_of_a_disk_that_was_read_only() {
    for crashes in [false, true] {
        let subject = Subject::new();
        subject.spoil_sector(3);
        let mut mem = Arc::clone(&subject.machine.mem);
        let old = mem.read(&subject.path).unwrap();
        assert!(!subject.drain(1));
        mem.set_read_only(Path::new("/d1"), true);
        assert!(subject.run_mover(10));
        mem.set_read_only(Path::new("/d1"), false);
        subject.machine.end_faults();
        if crashes {
            mem = Arc::new(mem.crash(&mut || false));
            open(&mem, options()).unwrap();
        } else {
            subject.probe_after(HOUR_MS);
            subject.run_mover(20);
        }
        let (kept, _) = files(mem.as_ref(), Path::new("/d1/.spanlog/aside")).remove(0);
        assert!(mem.read(&kept).unwrap() == old);
    }
}

#[test]
fn a_queue_is_rebuilt_on_its_first_use_without_what_a_drain_has_left_behind() {
    let subject = Subject::new();
    let touched = subject.spoil_sector(3);
    assert!(subject.drain(10));
    // An opening checks a sample of the queues, which then lacks the second one.
    for queue in 0..40 {
        let topic = if queue == 0 { "first" } else { "rest" };
        subject.store.append(&Message::new(topic, queue, b"")).unwrap();
    }
    subject.store.close().unwrap();
    let machine = &subject.machine;
    machine.disk.set_limits(Limits { few_queues: 0, ..Limits::DEFAULT });
    machine.mem.lose(&Path::new(ROOT).join("consumequeue").join(TOPIC).join("0"));
    let store = machine.open(options());
    assert!(!store.recovery().rebuilt_queues);
    let others = (0..COUNT).filter(|offset| !touched.contains(offset)).collect();
    let cursor = store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap();
    assert_eq!(consume(&cursor).unwrap(), (others, touched));
}

#[test]
fn a_probe_examines_a_bounded_part_of_the_log() {
    let machine = Machine::default();
    let store = machine.open(options().segment_size(16 << 20));
    for _ in 0..3 {
        store.append_durable(&Message::new(TOPIC, 0, &vec![7; 3 << 20])).unwrap();
    }
    store.wait_indexed().unwrap();
    machine.mem.corrupt(&store.segments().unwrap()[0].path, 0, &vec![0; 9 << 20]).unwrap();
    store.read(TOPIC, 0, QueueOffset::ZERO, ReadLimits::new()).unwrap_err();
    let before = machine.disk.count(Operation::ReadAt);
    store.run(Task::Probe).unwrap();
    // Each read has 64 KiB, and other steps read 8 MiB.
    assert!(machine.disk.count(Operation::ReadAt) - before <= 128);
    store.run(Task::Scrub).unwrap();
    assert!(damaged(&store)[0].range.end.get() > 9 << 20);
}
