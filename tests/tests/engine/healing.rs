//! Healing a running store from copies of its segments (`docs/design/damage.md`).

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use spanlog::config::Role;
use spanlog::embedding::Task;
use spanlog::internal::Limits;
use spanlog::internal::disk::{Disk, MemDisk};
use spanlog::repair::Verification;
use spanlog::{
    CursorOptions, ErrorKind, Message, Options, Position, QueueOffset, ReadLimits, Store,
};
use spanlog_tests::fault_disk::{Conditions, FaultDisk, Operation};
use spanlog_tests::machine::Machine;
use spanlog_tests::small_store::{self, ROOT, TOPIC, files, fixed_clock, open};

use crate::bridges::finish_jobs;
use crate::losses::back_up;

/// They fill five segments of 13 messages, and begin another one in `/d2`.
const COUNT: u64 = 72;
const SEGMENT_BYTES: u64 = 32 << 10;
const NONE: [u64; 0] = [];

fn options() -> Options {
    small_store::options().segment_size(SEGMENT_BYTES)
}

fn append(store: &Store, offsets: Range<u64>, byte: u8) -> Vec<Position> {
    let one = |offset| {
        let id = format!("{byte}-{offset}");
        store.append(&Message::new(TOPIC, 0, &[byte; 2300]).id(&id)).unwrap().position
    };
    offsets.map(one).collect()
}

/// Returns the offsets of the messages that cannot be read. All others must be the original ones.
fn missing(store: &Store) -> Vec<u64> {
    let mut missing = Vec::new();
    for offset in 0..COUNT {
        let limits = ReadLimits::new().max_messages(1);
        let batch = store.read(TOPIC, 0, QueueOffset::new(offset), limits).ok();
        let stored = batch.as_ref().and_then(|batch| batch.get(0));
        match stored.as_ref().and_then(|stored| stored.decode_verified().ok()) {
            Some(view) => {
                assert!(view.stored_body() == [7; 2300], "message {offset} is another one")
            }
            None => missing.push(offset),
        }
    }
    missing
}

fn check_sound(disk: &Arc<MemDisk>) {
    let mut check = Verification::on(disk.clone(), fixed_clock(), ROOT, &Options::new()).unwrap();
    check.run().unwrap();
    assert!(check.is_sound(), "{:?}", check.findings());
}

/// A store with a complete `/backup`, and an `/old` one that ends within the second segment.
struct Subject {
    machine: Machine,
    store: Store,
    positions: Vec<Position>,
    /// The disks when the older backup was made.
    earlier: Arc<MemDisk>,
}

impl Subject {
    fn with(options: &Options) -> Self {
        let machine = Machine::with_limits(Limits { step_bytes: 8192, ..Limits::DEFAULT });
        let store = machine.open(options.clone());
        let mut positions = append(&store, 0..20, 7);
        back_up(&machine.mem, &store, "/old");
        let earlier = Arc::new(machine.mem.kill());
        positions.extend(append(&store, 20..COUNT, 7));
        store.close().unwrap();
        let store = machine.open(options.clone());
        back_up(&machine.mem, &store, "/backup");
        Self { machine, store, positions, earlier }
    }

    /// Returns the file of a message, and the offset of a byte of its body there.
    fn locate(&self, offset: usize) -> (PathBuf, u64) {
        let at = self.positions[offset].get() + 200;
        let path = self.store.segments().unwrap().remove((at / SEGMENT_BYTES) as usize).path;
        (path, at % SEGMENT_BYTES)
    }

    fn flip(&self, offset: usize) {
        let (path, at) = self.locate(offset);
        self.machine.mem.flip(&path, at, 1).unwrap();
    }

    fn spoil_sector(&self, offset: usize) -> Conditions {
        let (path, at) = self.locate(offset);
        let bad_sector = Some((path, at / 4096 * 4096));
        let conditions = Conditions { bad_sector, ..Conditions::default() };
        self.machine.disk.set_conditions(conditions.clone());
        conditions
    }

    fn heal_completely(&self) {
        let restored = self.store.restore("/backup").unwrap();
        assert_eq!((restored.missing, restored.damaged), (Vec::new(), Vec::new()));
        assert_eq!(missing(&self.store), NONE);
    }

    fn close(self) {
        self.store.close().unwrap();
        check_sound(&self.machine.mem);
    }
}

#[test]
fn a_corrupt_record_is_healed_also_for_another_process() {
    // The first and the last one of a segment, and the last one of the log.
    for offset in [13, 20, 25, 71] {
        let subject = Subject::with(&options());
        let reader = subject.machine.open(options().read_only(true));
        subject.flip(offset);
        assert_eq!(missing(&subject.store), [offset as u64]);
        assert_eq!(missing(&reader), [offset as u64]);
        let restored = subject.store.restore("/backup").unwrap();
        assert_eq!((restored.messages, restored.segments, restored.damaged), (1, 1, Vec::new()));
        assert_eq!(missing(&reader), NONE);
        subject.close();
    }
}

#[test]
fn healing_one_record_reads_less_than_a_segment() {
    let machine = Machine::default();
    let store = machine.open(options().segment_size(1 << 20));
    let position = append(&store, 0..1500, 7)[60];
    back_up(&machine.mem, &store, "/backup");
    machine.mem.flip(&store.segments().unwrap()[0].path, position.get() + 200, 1).unwrap();
    assert_eq!(missing(&store), [60]);
    let maps = machine.disk.count(Operation::Map);
    let before = machine.disk.read_bytes();
    assert_eq!(store.restore("/backup").unwrap().messages, 1);
    let bytes = machine.disk.read_bytes() - before;
    assert!(bytes < 1 << 20, "{bytes} bytes");
    assert_eq!(machine.disk.count(Operation::Map), maps);
}

/// That includes failed reads, the examinations and the backup.
#[test]
fn healing_a_bad_sector_reads_at_most_two_segments_and_its_result() {
    for (segment_bytes, body_bytes) in [(2 << 20, 9000), (8 << 20, 100_000)] {
        let machine = Machine::default();
        let store = machine.open(options().segment_size(segment_bytes));
        let body = vec![7; body_bytes];
        let mut positions = Vec::new();
        while store.segments().unwrap().len() < 2 {
            positions.push(store.append(&Message::new(TOPIC, 0, &body)).unwrap().position);
        }
        back_up(&machine.mem, &store, "/backup");
        for offset in [1, positions.len() / 3, positions.len() - 3] {
            let path = store.segments().unwrap().remove(0).path;
            let bad_sector = Some((path, positions[offset].get().next_multiple_of(4096)));
            machine.disk.set_conditions(Conditions { bad_sector, ..Conditions::default() });
            let read = || store.read(TOPIC, 0, QueueOffset::new(offset as u64), ReadLimits::new());
            read().unwrap_err();
            let before = machine.disk.read_bytes();
            assert_eq!(store.restore("/backup").unwrap().messages, 1);
            let bytes = machine.disk.read_bytes() - before;
            println!("{bytes} bytes for a segment of {segment_bytes}");
            assert!((segment_bytes..=2 * segment_bytes).contains(&(bytes - segment_bytes)));
            read().unwrap();
        }
    }
}

#[test]
fn a_segment_with_a_bad_sector_moves_to_another_disk() {
    for offset in [13, 20, 25, 68, 71] {
        let subject = Subject::with(&options());
        let (old, _) = subject.spoil_sector(offset).bad_sector.unwrap();
        assert!(missing(&subject.store).contains(&(offset as u64)));
        subject.heal_completely();
        assert!(subject.machine.mem.stat(&old).unwrap().is_none());
        append(&subject.store, COUNT..COUNT + 1, 7);
        subject.close();
    }
}

/// Seed 5. The padding that ends the segment is written to that sector too.
#[test]
fn a_bad_sector_at_the_end_of_the_log_is_healed() {
    let subject = Subject::with(&options());
    let end = subject.store.watermarks().unwrap().appended.get() % SEGMENT_BYTES;
    let bad_sector = Some((subject.locate(71).0, end / 4096 * 4096));
    subject.machine.disk.set_conditions(Conditions { bad_sector, ..Conditions::default() });
    assert!(missing(&subject.store).contains(&71));
    subject.heal_completely();
    subject.close();
}

#[test]
fn an_ordered_cursor_waits_for_the_part_of_a_removed_segment_that_a_backup_has() {
    let subject = Subject::with(&options());
    let ordered = CursorOptions::new().ordered(true);
    let cursor = subject.store.cursor(TOPIC, "billing", ordered).unwrap();
    let take = || -> spanlog::Result<Option<u64>> {
        let delivery = cursor.poll(ReadLimits::new().max_messages(1), Duration::ZERO)?;
        let lease = delivery.iter().next().map(|job| job.lease());
        lease.iter().try_for_each(|lease| cursor.ack(*lease))?;
        Ok(lease.map(|lease| lease.offset.get()))
    };
    (0..13).for_each(|offset| assert_eq!(take().unwrap(), Some(offset)));
    subject.machine.mem.lose(Path::new("/d1"));
    subject.store.restore("/old").unwrap();
    assert!(missing(&subject.store).contains(&13));
    let barrier = subject.machine.disk.pause(Operation::Link);
    let (restored, early) = std::thread::scope(|scope| {
        let restore = scope.spawn(|| subject.store.remove_and_restore("/d1", "/old"));
        barrier.wait();
        let early = take();
        barrier.wait();
        (restore.join().unwrap().unwrap(), early)
    });
    assert_eq!(early.unwrap_err().kind(), ErrorKind::Offline);
    assert_eq!(restored.messages, 7);
    (13..20).for_each(|offset| assert_eq!(take().unwrap(), Some(offset)));
    assert_eq!((0..2).find_map(|_| take().unwrap()), Some(26));
}

#[test]
fn retention_keeps_the_place_of_jobs_that_a_running_restore_brings_back() {
    let subject = Subject::with(&small_store::cleaning_all_day(options()));
    let cursor = subject.store.cursor(TOPIC, "billing", CursorOptions::new()).unwrap();
    subject.machine.mem.lose(Path::new("/d1"));
    subject.store.restore("/old").unwrap();
    let (finished, _) = finish_jobs(&cursor);
    assert!(u64::from(finished) <= COUNT - 13);
    subject.machine.clock.advance(100 * 3_600_000);
    let barrier = subject.machine.disk.pause(Operation::Link);
    let (restored, plan) = std::thread::scope(|scope| {
        let restore = scope.spawn(|| subject.store.remove_and_restore("/d1", "/old"));
        barrier.wait();
        let plan = subject.store.plan_clean(false);
        barrier.wait();
        (restore.join().unwrap().unwrap(), plan.unwrap())
    });
    assert_eq!(restored.messages, 7);
    assert!(plan.start <= Some(Position::new(SEGMENT_BYTES)), "{plan:?}");
}

/// On a full store, the restore has to delete old segments for newer ones.
#[test]
fn a_cursor_that_has_skipped_nothing_keeps_no_segment_during_a_restore() {
    let subject = Subject::with(&small_store::cleaning_all_day(options()));
    let _cursor = subject.store.cursor("other", "billing", CursorOptions::new()).unwrap();
    subject.machine.mem.lose(Path::new("/d1"));
    subject.store.run(Task::Probe).unwrap();
    let barrier = subject.machine.disk.pause(Operation::Link);
    let plan = std::thread::scope(|scope| {
        scope.spawn(|| subject.store.remove_and_restore("/d1", "/old").unwrap());
        barrier.wait();
        subject.machine.clock.advance(100 * 3_600_000);
        let plan = subject.store.plan_clean(false);
        barrier.wait();
        plan.unwrap()
    });
    assert!(plan.start > Some(Position::new(SEGMENT_BYTES)), "{plan:?}");
}

#[test]
fn a_directory_is_not_removed_for_a_backup_that_does_not_exist() {
    let subject = Subject::with(&options());
    subject.machine.mem.lose(Path::new("/d1"));
    let error = subject.store.remove_and_restore("/d1", "/nothing").unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Invalid);
    assert!(subject.store.losses().unwrap().iter().all(|loss| loss.is_offline));
}

#[test]
fn a_file_that_has_vanished_from_a_running_store_is_restored() {
    for (offset, is_mapped) in [(0, false), (20, false), (20, true), (70, true)] {
        println!("message {offset}, mapped: {is_mapped}");
        let subject = Subject::with(&options());
        if is_mapped {
            assert_eq!(missing(&subject.store), NONE);
        }
        subject.machine.mem.lose(&subject.locate(offset).0);
        subject.heal_completely();
        subject.close();
    }
}

#[test]
fn a_dead_file_is_reported_until_a_backup_has_all_of_it() {
    for has_vanished in [false, true] {
        let subject = Subject::with(&options());
        let (path, _) = subject.locate(20);
        if has_vanished {
            subject.machine.mem.lose(&path);
        } else {
            subject.machine.disk.fail_reads(&path);
        }
        assert_eq!(missing(&subject.store), Vec::from_iter(13..26));
        let damaged = subject.store.restore("/old").unwrap().damaged;
        assert_eq!(damaged[0].range, subject.positions[13]..subject.positions[26]);
        let cursor = subject.store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap();
        assert_eq!(u64::from(finish_jobs(&cursor).0), COUNT - 13);
        subject.heal_completely();
        assert_eq!(finish_jobs(&cursor), (13, 0));
        subject.close();
    }
}

#[test]
fn damage_that_a_backup_lacks_is_reported_and_stays_curable() {
    for (sector, bit) in [(15, 23), (23, 15), (19, 24)] {
        let subject = Subject::with(&options());
        subject.flip(bit);
        subject.spoil_sector(sector);
        let mut rest = missing(&subject.store);
        rest.retain(|offset| *offset >= 20);
        assert!(!subject.store.restore("/old").unwrap().damaged.is_empty());
        assert_eq!(missing(&subject.store), rest);
        subject.heal_completely();
        subject.close();
    }
}

#[test]
fn an_offline_disk_is_healed_without_a_loss_and_may_return() {
    for (dir, reopens) in [("/d0", true), ("/d1", false), ("/d2", false), ("/d2", true)] {
        println!("without {dir}, reopened: {reopens}");
        let mut subject = Subject::with(&options());
        if reopens {
            subject.store.close().unwrap();
        }
        subject.machine.shut_down(Path::new(dir));
        if reopens {
            subject.store = subject.machine.open(options());
        }
        subject.machine.probe_after(&subject.store, 1000);
        append(&subject.store, COUNT..COUNT + 1, 7);
        assert_ne!(missing(&subject.store), NONE);
        let partly = subject.store.restore("/old").unwrap();
        assert!(partly.missing.iter().all(|loss| loss.is_offline));
        subject.heal_completely();
        assert_eq!(missing(&open(&Arc::new(subject.machine.mem.kill()), options()).unwrap()), NONE);
        subject.machine.end_faults();
        for _ in 0..3 {
            subject.machine.probe_after(&subject.store, 60_000);
            subject.store.run(Task::Move).unwrap();
        }
        assert!(subject.store.disks().unwrap().iter().all(|disk| disk.offline.is_none()));
        let left = files(subject.machine.mem.as_ref(), Path::new(dir));
        assert!(left.iter().all(|(path, _)| path.parent() != Some(Path::new(dir))), "{left:?}");
        subject.close();
    }
}

/// Its records have the same positions, offsets, sizes and times.
#[test]
fn a_store_that_has_continued_differently_supplies_nothing() {
    let cases = [(COUNT, false, false), (COUNT, true, false), (24, false, false), (24, true, true)];
    for (end, is_lost, has_keys) in cases {
        let options = options().key_index(has_keys);
        let subject = Subject::with(&options);
        let twin = open(&subject.earlier, options).unwrap();
        append(&twin, 20..end, 8);
        back_up(&subject.earlier, &twin, "/twin");
        for (path, _) in files(subject.earlier.as_ref(), Path::new("/twin")) {
            subject.machine.mem.write(&path, &subject.earlier.read(&path).unwrap().unwrap());
        }
        subject.flip(23);
        if is_lost {
            subject.machine.mem.lose(Path::new("/d1"));
            subject.store.remove_directory("/d1").unwrap();
        }
        let before = missing(&subject.store);
        assert_eq!(subject.store.restore("/twin").unwrap_err().kind(), ErrorKind::Foreign);
        assert_eq!(missing(&subject.store), before);
        subject.heal_completely();
    }
}

#[test]
fn a_move_does_not_bring_healed_damage_back() {
    let subject = Subject::with(&options());
    subject.flip(13);
    assert_eq!(missing(&subject.store), [13]);
    subject.store.set_role("/d1", Role::Draining).unwrap();
    while subject.store.moves().unwrap().copied_bytes == 0 {
        subject.store.run(Task::Move).unwrap();
    }
    subject.heal_completely();
    subject.store.drain("/d1").unwrap();
    subject.close();
}

#[test]
fn the_file_that_a_drain_has_set_aside_is_a_source() {
    let subject = Subject::with(&options());
    subject.spoil_sector(23);
    subject.store.set_role("/d1", Role::Draining).unwrap();
    for _ in 0..20 {
        subject.store.run(Task::Move).unwrap();
        subject.machine.clock.advance(1000);
    }
    subject.machine.end_faults();
    assert!(missing(&subject.store).contains(&23));
    assert_eq!(subject.store.restore("/old").unwrap().damaged, []);
    subject.close();
}

#[test]
fn a_full_store_gives_its_oldest_segments_for_newer_ones() {
    let subject = Subject::with(&options());
    let mem = &subject.machine.mem;
    mem.lose(Path::new("/d1"));
    for dir in ["/d0", "/d2"] {
        mem.set_capacity(Path::new(dir), 7 * SEGMENT_BYTES / 2);
    }
    subject.store.close().unwrap();
    let store = subject.machine.open(options().forced_clean(false));
    assert_eq!(store.restore("/backup").unwrap_err().kind(), ErrorKind::Full);
    assert_eq!(store.watermarks().unwrap().start, Position::ZERO);
    store.configure(&Options::new().forced_clean(true)).unwrap();
    assert_eq!(store.restore("/backup").unwrap_err().kind(), ErrorKind::Full);
    assert_eq!(missing(&store), Vec::from_iter(0..26));
}

#[test]
fn healing_can_crash_at_any_point() {
    let subject = Subject::with(&options());
    subject.flip(30);
    let conditions = Conditions { unmounted: Some("/d0".into()), ..subject.spoil_sector(20) };
    subject.store.close().unwrap();
    let start = |mem: &Arc<MemDisk>| {
        let disk = Arc::new(FaultDisk::new(mem.clone()));
        disk.set_conditions(conditions.clone());
        (open(&disk, options()).unwrap(), disk)
    };
    for nth in (1..).step_by(5) {
        let mem = Arc::new(subject.machine.mem.kill());
        let (store, disk) = start(&mem);
        let before = missing(&store);
        disk.fail_from(nth);
        let outcome = store.restore("/backup");
        let mem = Arc::new(mem.crash(&mut || nth % 2 == 0));
        let (store, _) = start(&mem);
        assert!(missing(&store).iter().all(|offset| before.contains(offset)), "call {nth}");
        store.restore("/backup").unwrap();
        assert_eq!(missing(&store), NONE, "call {nth}");
        store.close().unwrap();
        check_sound(&mem);
        if outcome.is_ok_and(|restored| restored.missing.is_empty()) {
            break;
        }
    }
}
