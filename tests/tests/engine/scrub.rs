//! The scrub: what it finds and repairs, how fast it reads, and where it continues.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use spanlog::embedding::{Next, Task};
use spanlog::internal::disk::Disk;
use spanlog::read::{KeyQuery, ReadStatus};
use spanlog::{Message, Options, Position, ReadLimits, Store};
use spanlog_tests::fault_disk::{Conditions, Operation};
use spanlog_tests::machine::Machine;
use spanlog_tests::scheduler::Delay;
use spanlog_tests::simulation::alarm;
use spanlog_tests::small_store::{
    ROOT, TOPIC, append, bare_options, check, files, open_at, options, survivors,
};

use crate::active_disk::check_sound;

const DAY_MS: i64 = 86_400_000;

/// Returns a reopened store with `count` messages.
fn filled(options: Options, count: u32) -> (Machine, Store) {
    let machine = Machine::default();
    append(&machine.open(options.clone()), 0..count);
    let store = machine.open(options);
    (machine, store)
}

/// Returns a store with three messages that have a tag and a key, and the place of the second.
fn tagged(options: Options) -> (Machine, Store, Range<Position>) {
    let machine = Machine::default();
    let options = options.index_slots(Some(2)).index_entries(Some(12));
    let store = machine.open(options.clone());
    let message = Message::new(TOPIC, 0, b"tea").tags("green").keys(&["key"]);
    let receipts = [(); 3].map(|()| store.append(&message).unwrap());
    store.close().unwrap();
    let store = machine.open(options);
    (machine, store, receipts[1].position..receipts[1].end)
}

fn first_file(machine: &Machine, dir: &str) -> PathBuf {
    files(machine.mem.as_ref(), &Path::new(ROOT).join(dir)).remove(0).0
}

fn listed(store: &Store) -> Vec<Range<Position>> {
    store.disks().unwrap().into_iter().flat_map(|disk| disk.damaged).map(|one| one.range).collect()
}

fn run_due(store: &Store) {
    while store.run(Task::Scrub).unwrap() == Next::Again {}
    store.run(Task::Probe).unwrap();
}

/// Corrupts the first record of each segment, and returns their number.
fn flip_all(machine: &Machine, store: &Store) -> usize {
    let segments = store.segments().unwrap();
    for segment in &segments {
        machine.mem.flip(&segment.path, 90, 1).unwrap();
    }
    segments.len()
}

/// Checks that a pass finds each flipped bit in these `bytes` of a record.
fn check_flips(options: Options, bytes: impl Fn(u64) -> Vec<u64>) {
    let (machine, store, record) = tagged(options);
    let path = store.segments().unwrap().remove(0).path;
    for byte in bytes(record.end - record.start) {
        for bit in 0..8 {
            let flip = || machine.mem.flip(&path, record.start.get() + byte, 1 << bit).unwrap();
            flip();
            assert_eq!(store.scrub().unwrap().index_repairs, 0, "byte {byte}, bit {bit}");
            assert_eq!(listed(&store), std::slice::from_ref(&record), "byte {byte}, bit {bit}");
            flip();
        }
    }
    assert_eq!(store.scrub().unwrap().damaged_bytes, 0);
}

#[test]
fn a_pass_finds_each_flipped_bit_of_a_record() {
    check_flips(options(), |len| (0..len).collect());
}

#[test]
fn the_index_shows_a_flipped_queue_offset_or_topic_without_a_record_checksum() {
    check_flips(options().record_checksum(false), |_| {
        (0..16).chain(20..36).chain(84..94).collect()
    });
}

#[test]
fn a_cached_page_hides_no_bad_sector() {
    let (machine, store) = filled(options().segment_size(1 << 16), 100);
    let cached_bad_sector = Some((store.segments().unwrap().remove(0).path, 8192));
    machine.disk.set_conditions(Conditions { cached_bad_sector, ..Conditions::default() });
    assert!(survivors(&store).errors.is_empty());
    store.scrub().unwrap();
    machine.probe_after(&store, DAY_MS);
    assert!(listed(&store)[0].contains(&Position::new(8192)));
}

#[test]
fn a_pass_takes_its_interval_although_the_program_is_killed_every_day() {
    let (machine, store) = filled(options(), 450);
    let segments = store.segments().unwrap();
    let mut disk = Arc::new(machine.mem.kill());
    disk.flip(&segments[segments.len() / 2].path, 90, 1).unwrap();
    for day in 1..=30 {
        let store = open_at(&disk, options(), machine.clock.now_ms() + day * DAY_MS).unwrap();
        run_due(&store);
        let report = store.scrub_progress().unwrap();
        let allowed = report.total_bytes * (31 - day as u64) / 30;
        assert!(
            (allowed.saturating_sub(4096)..=allowed).contains(&report.remaining_bytes),
            "{day}"
        );
        assert!((14..19).contains(&day) || (report.damaged_bytes > 0) == (day > 14));
        disk = Arc::new(disk.kill());
    }
    let end_ms = machine.clock.now_ms() + 31 * DAY_MS - 1;
    run_due(&open_at(&disk, options(), end_ms).unwrap());
    let reader = open_at(&disk, options().read_only(true), end_ms + DAY_MS).unwrap();
    let age_ms = reader.inspect().unwrap().scrub.age_ms.unwrap().cast_signed();
    assert!((DAY_MS..2 * DAY_MS).contains(&age_ms));
}

#[test]
fn an_idle_store_reads_and_writes_only_for_its_passes() {
    for (days, passes) in [(30, 3), (0, 0)] {
        let interval = Duration::from_secs(days * 86_400);
        let (machine, store) = filled(options().scrub_interval(interval), 6);
        run_due(&store);
        let counts = || [Operation::ReadAt, Operation::Replace].map(|one| machine.disk.count(one));
        let mut busy = 0;
        for _ in 0..4 * 90 {
            let before = counts();
            machine.clock.advance(DAY_MS / 4);
            run_due(&store);
            busy += u32::from(counts() != before);
        }
        // Its beginning, and its only piece.
        assert_eq!(busy, 2 * passes);
    }
}

#[test]
fn a_pass_follows_segments_that_move_and_passes_deleted_ones() {
    let (machine, store) = filled(options().move_rate(0), 200);
    let count = flip_all(&machine, &store);
    for days in [1, 5] {
        machine.clock.advance(days * DAY_MS);
        run_due(&store);
    }
    store.drain("/d1").unwrap();
    store.remove_directory("/d1").unwrap();
    store.trim(Position::new(5 * 4096)).unwrap();
    machine.clock.advance(25 * DAY_MS - 1);
    run_due(&store);
    assert_eq!(store.scrub_progress().unwrap().age_ms, Some(0));
    assert_eq!(listed(&store).len(), count - 5);
}

#[test]
fn a_slow_pass_waits_for_a_disk_that_returns() {
    let (machine, store) = filled(options(), 100);
    let count = flip_all(&machine, &store);
    machine.shut_down(Path::new("/d1"));
    for _ in 0..20 {
        machine.clock.advance(DAY_MS);
        while store.run(Task::Scrub).unwrap() == Next::Again {}
    }
    machine.end_faults();
    machine.clock.advance(11 * DAY_MS - 1);
    run_due(&store);
    assert_eq!(store.scrub_progress().unwrap().age_ms, Some(0));
    assert_eq!(listed(&store).len(), count);
}

#[test]
fn a_disk_that_hangs_is_skipped_and_not_called_damaged() {
    let (machine, store) = filled(options(), 100);
    store.close().unwrap();
    let scheduler = machine.schedule();
    let store = machine.open(bare_options());
    let count = flip_all(&machine, &store);
    let hanging = store.disks().unwrap()[1].segments;
    scheduler.set_delay(Some(Delay::Stopped("/d1".into())));
    let report = store.scrub().unwrap();
    assert!(report.skipped_bytes > 0 && report.age_ms.is_none(), "{report:?}");
    assert_eq!(listed(&store).len(), count - hanging);
    scheduler.set_delay(None);
}

#[test]
fn a_pass_repairs_each_flipped_bit_of_a_queue_entry() {
    let (machine, store) = filled(options(), 30);
    let path = first_file(&machine, "consumequeue");
    // The first bit of the tag code makes it an address of RocketMQ, which matches all tags.
    for (repairs, bit) in (1..).zip((0..160).filter(|&bit| bit != 96)) {
        machine.mem.flip(&path, 5 * 20 + bit / 8, 0x80 >> (bit % 8)).unwrap();
        let report = store.scrub().unwrap();
        assert_eq!((report.index_repairs, report.damaged_bytes), (repairs, 0), "bit {bit}");
    }
    assert_eq!(survivors(&store).numbers.len(), 30);
}

#[test]
fn a_corrupt_index_entry_that_a_read_has_met_is_reported_and_repaired() {
    let (machine, store) = filled(options().scrub_interval(Duration::MAX), 60);
    let path = first_file(&machine, "consumequeue");
    machine.mem.flip(&path, 5 * 20 + 7, 0x10).unwrap();
    machine.mem.corrupt(&path, 9 * 20, &[0; 100]).unwrap();
    assert!(!survivors(&store).errors.is_empty());
    // The records are intact, and must not be blamed.
    assert!(listed(&store).is_empty() && alarm(&store.inspect().unwrap()).is_some());
    run_due(&store);
    assert_eq!(survivors(&store).numbers.len(), 60);
    assert_eq!(alarm(&store.inspect().unwrap()), None);
}

#[test]
fn after_a_pass_no_flipped_bit_in_the_key_index_hides_a_message() {
    let (machine, store, _) = tagged(options());
    // The slots, and nine entries after an unused one. No lookup uses the times.
    for at in (40..48).chain(68..248).filter(|at| *at < 48 || at % 20 >= 4) {
        let before = store.scrub().unwrap().index_repairs;
        machine.mem.flip(&first_file(&machine, "index"), at, 1).unwrap();
        assert_eq!(store.scrub().unwrap().index_repairs, before + 1, "byte {at}");
        assert_eq!(store.query(TOPIC, "key", &KeyQuery::new()).unwrap().len(), 3);
        store.wait_keys_indexed().unwrap();
    }
}

#[test]
fn damage_that_another_process_has_met_is_reported_by_the_next_pass() {
    let (machine, store) = filled(options(), 60);
    let reader = machine.open(options().read_only(true));
    machine.mem.flip(&store.segments().unwrap()[0].path, 90, 0x10).unwrap();
    assert_eq!(survivors(&reader).errors.len(), 1);
    for _ in 0..2 {
        machine.clock.advance(DAY_MS);
        run_due(&store);
    }
    assert_eq!(listed(&store), listed(&reader));
}

/// Returns a store with two queue files of five pages, and the first of them with a bad sector.
fn with_bad_queue_sector(at: u64, prepare: impl Fn(&Machine, &Store)) -> (Machine, Store, PathBuf) {
    let (machine, store) = filled(options().segment_size(1 << 16).queue_file_size(20_000), 3300);
    prepare(&machine, &store);
    let path = first_file(&machine, "consumequeue");
    let bad_sector = Some((path.clone(), at));
    machine.disk.set_conditions(Conditions {
        bad_sector,
        bad_sector_heals: true,
        ..Conditions::default()
    });
    (machine, store, path)
}

#[test]
fn a_pass_repairs_a_queue_with_a_bad_sector() {
    for at in [0, 4096, 12_000, 19_999] {
        let (machine, store, path) = with_bad_queue_sector(at, |_, _| {});
        let before = machine.mem.read(&path).unwrap();
        assert!(!survivors(&store).errors.is_empty());
        let report = store.scrub().unwrap();
        assert_eq!((report.damaged_bytes, report.skipped_bytes), (0, 0));
        assert_eq!((report.index_repairs, report.index_damage), (1, None), "{at}");
        assert!(survivors(&store).errors.is_empty());
        assert!(machine.mem.read(&path).unwrap() == before);
    }
}

#[test]
fn a_pass_repairs_a_bad_sector_whose_first_entries_are_deleted() {
    let (_machine, store, _) = with_bad_queue_sector(0, |_, store| {
        store.delete_topic(TOPIC, false).unwrap();
    });
    assert_eq!(store.scrub().unwrap().index_repairs, 1);
}

/// Retention has met the sector, and could not find the first message of the queue.
#[test]
fn a_repaired_queue_is_not_rebuilt_by_the_next_opening() {
    let (machine, store, _) = with_bad_queue_sector(4096, |_, _| {});
    let start = store.segments().unwrap()[3].base;
    store.trim(start).unwrap();
    assert_eq!(store.scrub().unwrap().index_damage, None);
    let first = store.bounds(TOPIC, 0).unwrap().unwrap().min;
    assert!((205..409).contains(&first.get()), "{first} is not in the page");
    assert_eq!(store.read(TOPIC, 0, first, ReadLimits::new()).unwrap().status(), ReadStatus::Found);
    store.close().unwrap();
    check_sound(&machine.mem);
    assert!(
        machine.open(options().segment_size(1 << 16).queue_file_size(20_000)).recovery().was_clean
    );
}

/// Its entry would become a filler, and readers would pass the message once it is healed.
#[test]
fn a_bad_sector_of_a_queue_waits_while_one_of_its_records_is_damaged() {
    let flip = |machine: &Machine, store: &Store| {
        machine.mem.flip(&store.segments().unwrap()[0].path, 90, 1).unwrap();
    };
    let (machine, store, _) = with_bad_queue_sector(0, flip);
    assert!(store.scrub().unwrap().index_damage.is_some());
    flip(&machine, &store);
    machine.clock.advance(DAY_MS);
    store.scrub().unwrap();
    machine.clock.advance(DAY_MS);
    assert_eq!(store.scrub().unwrap().index_damage, None);
    assert!(survivors(&store).errors.is_empty());
}

/// Returns the paths and the contents of the files of all queues.
fn queue_files(machine: &Machine) -> Vec<(PathBuf, Option<Vec<u8>>)> {
    let found = files(machine.mem.as_ref(), &Path::new(ROOT).join("consumequeue"));
    found.into_iter().map(|(path, _)| (path.clone(), machine.mem.read(&path).unwrap())).collect()
}

/// Returns the path of a file of the first queue, which has 20 entries.
fn queue_file(number: u64) -> PathBuf {
    Path::new(ROOT).join(format!("consumequeue/{TOPIC}/0/{:020}", 400 * number))
}

#[test]
fn a_pass_repairs_a_queue_whose_file_was_deleted() {
    let dirs = queue_file(0).ancestors().skip(1).take(3).map(Path::to_owned).collect::<Vec<_>>();
    for path in (0..3).map(queue_file).chain(dirs) {
        for is_mapped in [false, true] {
            let (machine, store) = filled(options(), 150);
            let before = queue_files(&machine);
            if is_mapped {
                check(&store, 0..150);
            }
            machine.mem.lose(&path);
            assert_eq!(store.scrub().unwrap().index_damage, None, "{path:?}");
            assert!(queue_files(&machine) == before, "{path:?}");
            let crashed = Arc::new(machine.mem.crash(&mut || false));
            assert!(before.iter().all(|(path, bytes)| crashed.read(path).unwrap() == *bytes));
            append(&store, 150..200);
            check(&store, 0..200);
            store.close().unwrap();
            check_sound(&machine.mem);
        }
    }
}

#[test]
fn a_deleted_queue_file_that_a_read_has_missed_is_reported_and_repaired() {
    let (machine, store) = filled(options().scrub_interval(Duration::MAX), 300);
    machine.mem.lose(&queue_file(1));
    assert!(!survivors(&store).errors.is_empty());
    assert!(listed(&store).is_empty() && alarm(&store.inspect().unwrap()).is_some());
    run_due(&store);
    check(&store, 0..300);
    assert_eq!(alarm(&store.inspect().unwrap()), None);
}

#[test]
fn a_deleted_queue_file_that_a_write_has_missed_is_repaired() {
    let (machine, store) = filled(options().scrub_interval(Duration::MAX), 30);
    machine.mem.lose(&queue_file(0));
    append(&store, 30..90);
    store.wait_indexed().unwrap();
    store.run(Task::Probe).unwrap();
    run_due(&store);
    store.close().unwrap();
    check_sound(&machine.mem);
    check(&machine.open(options()), 0..90);
}

#[test]
fn a_deleted_queue_file_is_repaired_although_its_messages_have_expired() {
    let (machine, store) = filled(options(), 150);
    store.trim(store.segments().unwrap()[6].base).unwrap();
    let kept = survivors(&store).numbers;
    machine.mem.lose(&Path::new(ROOT).join("consumequeue"));
    assert_eq!(store.scrub().unwrap().index_damage, None);
    assert_eq!(survivors(&store).numbers, kept);
    store.close().unwrap();
    check_sound(&machine.mem);
    assert!(!machine.open(options()).recovery().rebuilt_queues);
}

/// Its entry would become a filler.
#[test]
fn a_deleted_queue_file_waits_while_one_of_its_records_is_damaged() {
    let (machine, store) = filled(options(), 150);
    let flip = || machine.mem.flip(&store.segments().unwrap()[0].path, 90, 1).unwrap();
    flip();
    machine.mem.lose(&queue_file(0));
    assert!(store.scrub().unwrap().index_damage.is_some());
    flip();
    for _ in 0..2 {
        machine.clock.advance(DAY_MS);
        store.scrub().unwrap();
    }
    assert_eq!(store.scrub().unwrap().index_damage, None);
    check(&store, 0..150);
}
