//! Corruption in the journal does not pass for a torn end, and a torn end raises no alarm.

use std::sync::Arc;
use std::time::Duration;

use spanlog::embedding::Task;
use spanlog::internal::Limits;
use spanlog::internal::disk::{Disk, MemDisk};
use spanlog::repair::{RepairPlan, Verification};
use spanlog::state::StateUpdate;
use spanlog::{CursorOptions, ErrorKind, Store};
use spanlog_tests::fault_disk::{Conditions, Failure, FaultDisk, Operation};
use spanlog_tests::known_faults::known_limit;
use spanlog_tests::small_store::{ROOT, TOPIC, append, bare_options, fixed_clock, open};

pub const JOURNAL: &str = "/store/.spanlog/journal";
pub const KEYS: usize = 40;
const HALF_BYTES: usize = 8192;

/// What the log has of the changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Log {
    Empty,
    Complete,
    Deleted,
}

fn new_disk() -> Arc<MemDisk> {
    Arc::new(MemDisk::with_limits(Limits { journal_half_bytes: HALF_BYTES, ..Limits::DEFAULT }))
}

fn key(number: usize) -> String {
    format!("key/{number:03}")
}

fn set(store: &Store, key: &str, value: &[u8]) {
    store.update_state(&StateUpdate::new().set(key, Some(value)).durable(true)).unwrap();
}

/// Returns the disk of a store that was killed. The first half of its journal has the durable keys,
/// and the second one is older.
pub fn killed(log: Log) -> Arc<MemDisk> {
    killed_after(log, |_| {})
}

fn killed_after(log: Log, last: fn(&Store)) -> Arc<MemDisk> {
    let disk = new_disk();
    set(&open(&disk, bare_options()).unwrap(), "old", b"1");
    let store = open(&disk, bare_options()).unwrap();
    (0..KEYS).for_each(|number| set(&store, &key(number), b"value"));
    if log != Log::Empty {
        append(&store, 0..40);
        store.flush().unwrap();
    }
    if log == Log::Deleted {
        store.trim(store.watermarks().unwrap().appended).unwrap();
    }
    last(&store);
    Arc::new(disk.kill())
}

pub fn offset_of(disk: &MemDisk, number: usize) -> u64 {
    let bytes = disk.read(JOURNAL.as_ref()).unwrap().unwrap();
    let key = key(number);
    bytes.windows(key.len()).position(|window| window == key.as_bytes()).unwrap() as u64
}

/// Returns the number of keys that a store lacks, and whether it reports damage.
fn outcome(store: &Store) -> (usize, bool) {
    assert!(store.state("old").unwrap().is_some());
    let missing = (0..KEYS).filter(|&number| store.state(&key(number)).unwrap().is_none());
    (missing.count(), store.inspect().unwrap().journal_damage.is_some())
}

fn verify(disk: &Arc<impl Disk + 'static>) -> Verification {
    let mut verification =
        Verification::on(disk.clone(), fixed_clock(), ROOT, &bare_options()).unwrap();
    verification.run().unwrap();
    verification
}

fn with_bad_sector(disk: Arc<MemDisk>, at: u64) -> Arc<FaultDisk> {
    let disk = Arc::new(FaultDisk::new(disk));
    let bad_sector = Some((JOURNAL.into(), at));
    disk.set_conditions(Conditions { bad_sector, ..Conditions::default() });
    disk
}

#[test]
fn a_flipped_bit_loses_nothing() {
    let original = killed(Log::Empty);
    let middle = offset_of(&original, 20);
    let last = offset_of(&original, KEYS - 1);
    for at in (0..50).chain(middle..offset_of(&original, 21)).chain(last - 34..last + 30) {
        let disk = Arc::new(original.crash(&mut || false));
        disk.flip(JOURNAL.as_ref(), at, 1 << (at % 8)).unwrap();
        assert!(at >= last - 34 || !verify(&disk).is_sound(), "{at}");
        assert_eq!(outcome(&open(&disk, bare_options().read_only(true)).unwrap()).0, 0, "{at}");
        assert_eq!(outcome(&open(&disk, bare_options()).unwrap()), (0, false), "{at}");
        assert!(verify(&disk).is_sound(), "{at}");
    }
}

/// Seed 885367306680. Nothing shows that the last frame was durable, so it counts as no damage.
#[test]
fn a_bit_that_was_corrected_does_not_add_up_with_the_next_one() {
    let mut disk = killed(Log::Empty);
    for bit in [1, 2] {
        disk.flip(JOURNAL.as_ref(), offset_of(&disk, KEYS - 1), bit).unwrap();
        let store = open(&disk, bare_options()).unwrap();
        assert_eq!(outcome(&store), (0, false));
        disk = Arc::new(disk.kill());
    }
}

#[test]
fn a_zeroed_sector_costs_only_changes_that_the_log_lacks_and_is_reported_until_a_repair() {
    for log in [Log::Empty, Log::Complete, Log::Deleted] {
        let original = killed(log);
        // For the last one without a log, see `last-flush-passes-for-torn`.
        let sectors = offset_of(&original, KEYS - 1) / 512 + u64::from(log != Log::Empty);
        for sector in 0..sectors {
            println!("{log:?}, sector {sector}");
            let disk = Arc::new(original.kill());
            disk.corrupt(JOURNAL.as_ref(), sector * 512, &[0; 512]).unwrap();
            let is_lost = log != Log::Complete;
            let (missing, is_reported) =
                outcome(&open(&disk, bare_options().read_only(true)).unwrap());
            assert!(missing <= 7 && (missing > 0) == is_lost, "{missing}");
            assert!(!is_lost || is_reported && !verify(&disk).is_sound());
            let store = open(&disk, bare_options()).unwrap();
            assert_eq!(outcome(&store), (missing, is_lost));
            let disk = Arc::new(disk.crash(&mut || false));
            assert_eq!(outcome(&open(&disk, bare_options()).unwrap()), (missing, is_lost));
            assert_eq!(verify(&disk).is_sound(), !is_lost);
            RepairPlan::of(&verify(&disk)).unwrap().apply().unwrap();
            assert_eq!(outcome(&open(&disk, bare_options()).unwrap()), (missing, false));
            assert!(verify(&disk).is_sound());
        }
    }
}

#[test]
fn the_loss_of_the_last_sector_is_reported_after_a_round_of_cleaning() {
    let disk = killed_after(Log::Empty, |store| {
        store.run(Task::Clean).unwrap();
    });
    disk.corrupt(JOURNAL.as_ref(), offset_of(&disk, KEYS - 1) / 512 * 512, &[0; 1024]).unwrap();
    assert!(matches!(outcome(&open(&disk, bare_options()).unwrap()), (1..=7, true)));
}

#[test]
fn a_zeroed_sector_in_the_first_image_of_a_new_journal_costs_no_entry() {
    // The last one is written in parts.
    for (len, count) in [(2000, 1), (2000, 3), (3 * HALF_BYTES, 1)] {
        let disk = new_disk();
        let store = open(&disk, bare_options()).unwrap();
        set(&store, "first", &vec![7; len]);
        (0..count).for_each(|number| set(&store, &key(number), b"1"));
        let disk = Arc::new(disk.kill());
        disk.corrupt(JOURNAL.as_ref(), 512, &[0; 512]).unwrap();
        let store = open(&disk, bare_options()).unwrap();
        assert_eq!(store.state("first").unwrap().unwrap(), vec![7; len]);
        assert!((0..count).all(|number| store.state(&key(number)).unwrap().is_some()), "{len}");
    }
}

/// Opens a store while a sector of its journal is unreadable, until that file is replaced.
fn open_with_bad_sector(mem: &Arc<MemDisk>, at: u64) -> Store {
    let inode = || mem.stat(JOURNAL.as_ref()).unwrap().unwrap().inode;
    let before = inode();
    let disk = with_bad_sector(Arc::clone(mem), at);
    let store = open(&disk, bare_options()).unwrap();
    if inode() != before {
        disk.set_conditions(Conditions::default());
    }
    store
}

#[test]
fn an_unreadable_sector_of_a_closed_journal_needs_no_repair() {
    let original = killed(Log::Deleted);
    open(&original, bare_options()).unwrap().close().unwrap();
    for at in [0, HALF_BYTES as u64] {
        let disk = Arc::new(original.kill());
        let store = open_with_bad_sector(&disk, at);
        assert_eq!(outcome(&store), (0, false), "{at}");
        store.close().unwrap();
        assert!(verify(&disk).is_sound(), "{at}");
    }
}

#[test]
fn an_unreadable_sector_whose_changes_the_log_has_needs_no_repair() {
    let disk = killed_after(Log::Complete, |store| {
        set(store, "long", &[1; 5000]);
        append(store, 40..41);
        (0..2).for_each(|number| set(store, "later", &[number]));
    });
    let store = open_with_bad_sector(&disk, 512);
    assert_eq!(outcome(&store), (0, false));
    assert_eq!(store.state("later").unwrap().unwrap(), [1]);
}

/// The older half is valid, and would pass for the twin of the unreadable one.
#[test]
fn a_close_does_not_give_up_the_unreadable_changes_before_a_crash() {
    let disk = killed(Log::Empty);
    for _ in 0..2 {
        let store = open_with_bad_sector(&disk, 0);
        assert_eq!(store.state("old").unwrap_err().kind(), ErrorKind::Io);
        store.close().unwrap();
    }
    assert_eq!(outcome(&open(&disk, bare_options()).unwrap()), (0, false));
}

#[test]
fn a_closed_journal_loses_nothing_with_any_sector() {
    let original = killed(Log::Deleted);
    open(&original, bare_options()).unwrap().close().unwrap();
    for at in (0..2 * HALF_BYTES as u64).step_by(512) {
        let disk = Arc::new(original.kill());
        disk.corrupt(JOURNAL.as_ref(), at, &[0; 512]).unwrap();
        assert_eq!(outcome(&open(&disk, bare_options()).unwrap()), (0, false), "{at}");
    }
}

#[test]
fn changes_from_the_log_do_not_undo_later_ones_on_a_full_disk_or_in_a_repair() {
    let disk = new_disk();
    let store = open(&disk, bare_options()).unwrap();
    set(&store, "old", b"1");
    (0..KEYS).for_each(|number| set(&store, &key(number), b"value"));
    append(&store, 0..1);
    set(&store, &key(20), b"later");
    disk.corrupt(JOURNAL.as_ref(), offset_of(&disk, 20), &[0; 512]).unwrap();
    let repaired = Arc::new(disk.kill());
    RepairPlan::of(&verify(&repaired)).unwrap().apply().unwrap();
    let full = Arc::new(disk.kill());
    full.set_capacity("/".as_ref(), full.space("/".as_ref()).unwrap().used);
    for disk in [&repaired, &full, &full] {
        let store = open(disk, bare_options()).unwrap();
        assert_eq!(outcome(&store), (0, false));
        assert_eq!(store.state(&key(20)).unwrap().unwrap(), b"later");
    }
}

#[test]
fn a_cursor_keeps_its_progress_after_a_zeroed_sector() {
    let disk = new_disk();
    let store = open(&disk, bare_options()).unwrap();
    append(&store, 0..30);
    let cursor = store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap();
    while let Some(job) = cursor.get(Duration::ZERO).unwrap() {
        cursor.ack(job.lease()).unwrap();
        cursor.flush().unwrap();
    }
    let disk = Arc::new(disk.kill());
    disk.corrupt(JOURNAL.as_ref(), 512, &[0; 512]).unwrap();
    let store = open(&disk, bare_options()).unwrap();
    let cursor = store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap();
    assert_eq!(cursor.lag().unwrap().messages, 0);
}

#[test]
fn a_power_failure_during_a_flush_raises_no_alarm() {
    let mem = killed(Log::Empty);
    let disk = Arc::new(FaultDisk::new(mem.clone()));
    let store = open(&disk, bare_options()).unwrap();
    let mut rng = fastrand::Rng::with_seed(1);
    set(&store, "other", b"");
    for round in 0..30_u8 {
        store.set_state("other", Some(&vec![round % 2; rng.usize(..1500)])).unwrap();
        let barrier = disk.pause(Operation::Sync);
        let images = std::thread::scope(|scope| {
            scope.spawn(|| store.flush().unwrap());
            barrier.wait();
            let images = [(); 4].map(|()| Arc::new(mem.crash(&mut || rng.bool())));
            barrier.wait();
            images
        });
        for crashed in images {
            assert!(verify(&crashed).is_sound(), "{round}");
            assert_eq!(outcome(&open(&crashed, bare_options()).unwrap()), (0, false), "{round}");
        }
    }
}

#[test]
fn an_unreadable_sector_without_frames_costs_nothing() {
    for (log, at) in [(Log::Empty, 12_288), (Log::Empty, 6144), (Log::Deleted, 6144)] {
        let disk = with_bad_sector(killed(log), at);
        for options in [bare_options().read_only(true), bare_options()] {
            assert_eq!(outcome(&open(&disk, options).unwrap()), (0, false));
        }
    }
}

#[test]
fn the_state_returns_with_the_sector_of_its_journal() {
    let disk = with_bad_sector(killed(Log::Deleted), 1024);
    let store = open(&disk, bare_options()).unwrap();
    append(&store, 40..41);
    store.run(Task::Clean).unwrap();
    known_limit("bad-journal-needs-a-repair", store.state("old").is_ok());
    assert_eq!(store.state("old").unwrap_err().kind(), ErrorKind::Io);
    assert!(store.inspect().unwrap().journal_damage.is_some());
    disk.set_conditions(Conditions::default());
    store.run(Task::Clean).unwrap();
    assert_eq!(outcome(&store), (0, false));
    let cursor = store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap();
    assert!(cursor.get(Duration::ZERO).unwrap().is_some());
}

#[test]
fn a_repair_gives_up_only_the_unreadable_sector() {
    let disk = with_bad_sector(killed(Log::Deleted), 1024);
    let plan = RepairPlan::of(&verify(&disk)).unwrap();
    let barrier = disk.pause(Operation::Replace);
    std::thread::scope(|scope| {
        // The bad sector belongs to the path here, but a real one stays with the old file.
        scope.spawn(|| {
            barrier.wait();
            disk.set_conditions(Conditions::default());
            barrier.wait();
        });
        plan.apply().unwrap();
    });
    assert!(matches!(outcome(&open(&disk, bare_options()).unwrap()), (1..=7, false)));
}

#[test]
fn a_reader_searches_the_unused_parts_of_a_long_journal_only_once() {
    let mem = new_disk();
    let store = open(&mem, bare_options()).unwrap();
    set(&store, "long", &vec![1; 30 * HALF_BYTES]);
    let disk = Arc::new(FaultDisk::new(mem));
    let reader = open(&disk, bare_options().read_only(true)).unwrap();
    assert_eq!(reader.state("short").unwrap(), None);
    set(&store, "short", b"1");
    let before = disk.count(Operation::ReadAt);
    assert!(reader.state("short").unwrap().is_some());
    let reads = disk.count(Operation::ReadAt) - before;
    // The image of each half takes 31 reads.
    assert!(reads < 2 * 31 + 24, "{reads}");
}

#[test]
fn a_flipped_bit_in_the_first_image_of_a_new_journal_is_corrected() {
    let disk = new_disk();
    let store = open(&disk, bare_options()).unwrap();
    set(&store, "first", &[7; 2000]);
    store.flush().unwrap();
    // This flush writes a new file, and no later change in the log can replace its frame.
    set(&store, "second", b"1");
    disk.remove(JOURNAL.as_ref()).unwrap();
    store.flush().unwrap();
    let disk = Arc::new(disk.kill());
    disk.flip(JOURNAL.as_ref(), 512, 1).unwrap();
    let store = open(&disk, bare_options()).unwrap();
    assert_eq!(store.inspect().unwrap().journal_damage, None);
    assert_eq!(store.state("first").unwrap().unwrap(), [7; 2000]);
}

/// The image of a new file is followed by a seal, which a closed journal must not have.
#[test]
fn a_close_that_replaces_a_cramped_journal_leaves_no_finding() {
    for count in 20..150 {
        let disk = new_disk();
        let store = open(&disk, bare_options()).unwrap();
        for number in 0..count {
            store.cursor(TOPIC, &format!("{number:0100}"), CursorOptions::new()).unwrap();
        }
        store.close().unwrap();
        assert!(verify(&disk).findings().is_empty(), "{count}");
    }
}

#[test]
fn a_close_that_replaces_a_vanished_journal_leaves_no_finding() {
    let disk = new_disk();
    let store = open(&disk, bare_options()).unwrap();
    set(&store, "key", b"value");
    disk.lose(std::path::Path::new(JOURNAL));
    store.close().unwrap();
    assert_eq!(verify(&disk).findings(), []);
}

/// Seed 745684462084. The next opening finds the change, but only in the page cache.
#[test]
fn a_change_whose_flush_has_failed_is_durable_after_the_next_opening_and_a_flush() {
    for nth in 1.. {
        let mem = new_disk();
        set(&open(&mem, bare_options()).unwrap(), "old", b"1");
        let disk = Arc::new(FaultDisk::new(mem.clone()));
        let store = open(&disk, bare_options()).unwrap();
        store.update_state(&StateUpdate::new().set("new", Some(b"2"))).unwrap();
        disk.fail_nth(Operation::Sync, nth, Failure::Io);
        let _closed = store.close();
        if disk.fired().is_empty() {
            assert!(nth > 1);
            break;
        }
        let store = open(&mem, bare_options()).unwrap();
        assert!(store.state("new").unwrap().is_some(), "{nth}");
        store.flush().unwrap();
        let flushed = Arc::new(mem.crash(&mut || false));
        store.close().unwrap();
        let closed = Arc::new(mem.crash(&mut || false));
        assert_eq!(verify(&closed).findings(), [], "{nth}");
        for crashed in [flushed, closed] {
            let store = open(&crashed, bare_options()).unwrap();
            assert!(store.state("new").unwrap().is_some(), "{nth}");
        }
    }
}
