//! Deleted segments that keep their space: readers let go of them, and forced deletions stop.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use spanlog::embedding::{Next, Task};
use spanlog::internal::disk::{Clock, Disk, File, MemDisk};
use spanlog::repair::{StoreCopy, Verification};
use spanlog::report::Reason;
use spanlog::{
    Batch, ErrorKind, Message, Options, Position, QueueOffset, ReadLimits, Result, Store,
};
use spanlog_tests::simulation::open_all;
use spanlog_tests::small_store::{NOW_MS, ROOT, open};

const SEGMENT: u64 = 64 << 10;
const SEGMENTS: u64 = 40;
const LOG: &str = "/log";
const DAY_MS: i64 = 86_400_000;

/// A store of 40 segments on a disk of their own. Each message takes a segment.
struct Machine {
    disk: Arc<MemDisk>,
    clock: Arc<Clock>,
    store: Store,
}

fn options() -> Options {
    Options::new().segment_size(SEGMENT).queue_file_size(4000).background(false)
}

impl Machine {
    fn new() -> Self {
        Self::with(options())
    }

    fn with(options: Options) -> Self {
        let disk = Arc::new(MemDisk::new());
        disk.set_capacity(Path::new(LOG), 1 << 30);
        let clock = Arc::new(Clock::manual(NOW_MS));
        let options = options.directory(LOG).retention(Duration::from_secs(1 << 30));
        let store = Store::open_on(disk.clone(), Arc::clone(&clock), ROOT, options).unwrap();
        let machine = Self { disk, clock, store };
        for _ in 0..SEGMENTS {
            machine.put().unwrap();
        }
        machine.store.flush().unwrap();
        machine
    }

    fn put(&self) -> Result<()> {
        self.store.append(&Message::new("events", 0, &[7; 60_000])).map(drop)
    }

    fn used_segments(&self) -> u64 {
        self.disk.space(Path::new(LOG)).unwrap().used / SEGMENT
    }

    /// Shrinks the disk until this much of it is used.
    fn fill_to(&self, percent: u64) {
        self.disk.set_capacity(Path::new(LOG), self.used_segments() * SEGMENT * 100 / percent);
        self.store.run(Task::Probe).unwrap();
    }

    /// Opens the segments as another program would, oldest first.
    fn open_files(&self) -> Vec<Arc<dyn File>> {
        open_all(&self.disk, Path::new(LOG))
    }

    fn clean_after(&self, ms: i64) {
        self.clock.advance(ms);
        self.store.run(Task::Probe).unwrap();
        while self.store.run(Task::Clean).unwrap() == Next::Again {}
    }

    fn deleted(&self) -> u64 {
        self.store.watermarks().unwrap().start.get() / SEGMENT
    }

    /// Closes the store and opens it again, as a program does that runs once for each command.
    fn reopen(&mut self) {
        self.store.close().unwrap();
        let clock = Arc::clone(&self.clock);
        self.store = Store::open_on(self.disk.clone(), clock, ROOT, options()).unwrap();
    }

    fn reader(&self) -> Store {
        let options = options().read_only(true);
        Store::open_on(self.disk.clone(), Arc::clone(&self.clock), ROOT, options).unwrap()
    }

    /// Deletes the first `count` segments, and returns how many of them keep their space.
    fn kept_after_trim(&self, count: u64) -> u64 {
        self.store.trim(Position::new(count * SEGMENT)).unwrap();
        self.used_segments() - (SEGMENTS - count)
    }
}

fn read(store: &Store, offset: u64) -> Batch {
    store.read("events", 0, QueueOffset::new(offset), ReadLimits::new().max_messages(1)).unwrap()
}

#[test]
fn deleting_stops_if_it_frees_nothing() {
    for manual in [false, true] {
        let machine = Machine::new();
        let files = machine.open_files();
        machine.fill_to(87);
        for _ in 0..SEGMENTS {
            if manual {
                machine.store.clean(None).unwrap();
            } else {
                machine.clean_after(DAY_MS);
            }
        }
        assert_eq!(machine.deleted(), 3);
        let plan = machine.store.plan_clean(manual).unwrap();
        assert_eq!((plan.start, plan.obstacle()), (None, Some(&Reason::KeptFreesNothing)));
        let inspection = machine.store.inspect().unwrap();
        assert!(inspection.unfreed.unwrap().contains("another program"));
        assert_eq!(inspection.refused, None);

        drop(files);
        assert_eq!(machine.store.inspect().unwrap().unfreed, None);
        for _ in 0..SEGMENTS {
            machine.put().unwrap();
        }
    }
}

#[test]
fn the_stop_outlasts_openings_and_other_processes_see_it() {
    let mut machine = Machine::new();
    let reader = machine.reader();
    let files = machine.open_files();
    machine.fill_to(87);
    for _ in 0..6 {
        machine.reopen();
        machine.clean_after(DAY_MS);
    }
    assert_eq!(machine.deleted(), 3);
    for reader in [&reader, &machine.reader()] {
        reader.refresh().unwrap();
        assert!(reader.inspect().unwrap().unfreed.is_some());
    }
    drop(files);
    assert_eq!(machine.reader().inspect().unwrap().unfreed, None);
}

/// Its space does not show that the space of the deleted segments has returned.
#[test]
fn the_stop_outlasts_a_released_reserve() {
    let disk = Arc::new(MemDisk::new());
    let options = options().segment_size(4 * SEGMENT).retention(Duration::from_secs(1 << 30));
    let store = open(&disk, options.key_index(false)).unwrap();
    for _ in 0..8 {
        store.append(&Message::new("events", 0, &[7; 250_000])).unwrap();
    }
    let reserve = Path::new(ROOT).join(".spanlog/reserve-segment");
    disk.create_reserved(reserve.parent().unwrap(), 8 * SEGMENT).unwrap().link(&reserve).unwrap();
    let _files = open_all(&disk, &Path::new(ROOT).join("commitlog"));
    let _other = disk.create_reserved(Path::new("/"), 32 << 20).unwrap();
    disk.set_capacity(Path::new("/"), disk.space(Path::new("/")).unwrap().used * 100 / 99);
    store.clean(None).unwrap();
    assert!(store.inspect().unwrap().unfreed.is_some());
    disk.remove(&reserve).unwrap();
    store.run(Task::Probe).unwrap();
    store.clean(None).unwrap();
    assert_eq!(store.watermarks().unwrap().start.get(), 3 * 4 * SEGMENT);
}

/// Regression test: only reports and forced deletions noticed that the space had returned.
#[test]
fn a_stop_does_not_outlast_its_shortage() {
    let machine = Machine::new();
    let files = machine.open_files();
    machine.fill_to(87);
    for _ in 0..SEGMENTS {
        machine.clean_after(DAY_MS);
    }
    drop(files);
    machine.clean_after(DAY_MS);
    assert_eq!(machine.deleted(), 3);
    let _other = machine.disk.create_reserved(Path::new(LOG), 3 * SEGMENT).unwrap();
    machine.clean_after(DAY_MS);
    assert!(machine.deleted() > 3);
}

#[test]
fn a_requested_round_reports_only_the_segments_that_it_has_deleted() {
    let machine = Machine::new();
    let _files = machine.open_files();
    machine.fill_to(99);
    assert!(machine.store.plan_clean(true).unwrap().delete_count > 3);
    let plan = machine.store.clean_round(None, usize::MAX).unwrap();
    assert_eq!((plan.delete_count, machine.deleted()), (3, 3));
    assert_eq!(plan.start, Some(machine.store.watermarks().unwrap().start));
}

#[test]
fn a_refusal_names_the_cause_and_ends_when_the_files_are_closed() {
    let machine = Machine::new();
    let files = machine.open_files();
    machine.fill_to(99);
    let error = machine.put().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Full);
    assert!(error.message().contains("has freed no space: probably another program"), "{error}");
    assert_eq!(machine.deleted(), 3);
    // These three segments are not enough, so deleting has to resume.
    drop(files);
    machine.put().unwrap();
    assert!(machine.deleted() > 3);
}

#[test]
fn copied_batches_keep_no_space() {
    let machine = Machine::new();
    let batches: Vec<_> = (0..SEGMENTS).map(|offset| read(&machine.store, offset)).collect();
    machine.fill_to(99);
    machine.put().unwrap();
    assert!(machine.used_segments() < SEGMENTS);
    assert!(batches.iter().flatten().all(|stored| stored.decode_verified().is_ok()));
}

#[test]
fn batches_of_the_writer_are_named_as_the_cause() {
    let machine = Machine::with(options().zero_copy(true));
    let batches: Vec<_> = (0..SEGMENTS).map(|offset| read(&machine.store, offset)).collect();
    machine.fill_to(99);
    let error = machine.put().unwrap_err();
    assert!(error.message().contains("batches of this program"), "{error}");
    assert_eq!(machine.deleted(), 3);
    drop(batches);
    machine.put().unwrap();
}

#[test]
fn batches_of_the_writer_in_the_oldest_segments_do_not_stop_it() {
    let machine = Machine::new();
    let _batches: Vec<_> = (0..8).map(|offset| read(&machine.store, offset)).collect();
    machine.fill_to(91);
    for _ in 0..SEGMENTS {
        machine.put().unwrap();
    }
}

#[test]
fn two_open_segments_do_not_stop_a_store() {
    let machine = Machine::new();
    let mut files = machine.open_files();
    files.truncate(2);
    machine.fill_to(91);
    for _ in 0..SEGMENTS {
        machine.put().unwrap();
    }
    assert_eq!(machine.store.inspect().unwrap().unfreed, None);
}

/// Some file systems free the space of a file seconds after its deletion.
#[test]
fn space_that_comes_late_costs_no_further_segment() {
    let machine = Machine::new();
    let files = machine.open_files();
    machine.fill_to(86);
    for _ in 0..5 {
        machine.clean_after(1000);
    }
    drop(files);
    machine.clean_after(DAY_MS);
    assert_eq!(machine.deleted(), 1);
}

#[test]
fn a_year_of_refusals_costs_few_segments() {
    let machine = Machine::new();
    let _files = machine.open_files();
    machine.fill_to(99);
    for _ in 0..360 {
        machine.clean_after(DAY_MS);
    }
    assert_eq!(machine.deleted(), 3 + 6);
}

#[test]
fn deleting_resumes_although_another_program_has_taken_the_space() {
    for is_noticed in [false, true] {
        let machine = Machine::new();
        let files = machine.open_files();
        machine.fill_to(91);
        machine.put().unwrap_err();
        let take_space = || machine.disk.create_reserved(Path::new(LOG), 3 * SEGMENT).unwrap();
        let _other = take_space();
        if is_noticed {
            machine.put().unwrap_err();
        }
        drop(files);
        if !is_noticed {
            machine.put().unwrap_err();
            machine.clock.advance(120_000);
        }
        machine.put().unwrap();
    }
}

#[test]
fn a_backup_and_a_verification_keep_only_the_segment_that_they_read() {
    let machine = Machine::new();
    // Otherwise opening reads the whole log.
    machine.store.run(Task::Checkpoint).unwrap();
    let source = machine.reader();
    let target = open(&Arc::new(MemDisk::new()), options()).unwrap();
    let mut copy = StoreCopy::new(&source, &target).unwrap();
    while copy.step().unwrap().is_some() {}
    let mut verification = Verification::of(&machine.store).unwrap();
    verification.run().unwrap();
    assert_eq!((copy.records(), verification.report().records), (SEGMENTS, SEGMENTS));
    assert_eq!(machine.kept_after_trim(SEGMENTS - 1), 0);
}

#[test]
fn a_reader_keeps_the_mappings_that_it_uses_until_their_segments_are_deleted() {
    let machine = Machine::new();
    let reader = machine.reader();
    let read_last = |count| {
        machine.clock.advance(1000);
        for offset in SEGMENTS - count..SEGMENTS {
            assert_eq!(read(&reader, offset).len(), 1);
        }
        // One is that of the consume queue, unless its entries are in memory.
        reader.inspect().unwrap().maps as u64
    };
    assert!(read_last(SEGMENTS) >= SEGMENTS);
    for _ in 0..4 {
        read_last(20);
    }
    assert!((20..=21).contains(&read_last(1)), "only the unused ones were released");
    read_last(20);
    assert_eq!(machine.kept_after_trim(30), 10);
    read_last(1);
    assert_eq!(machine.kept_after_trim(30), 0);
    assert!(read(&reader, 25).is_empty());
}
