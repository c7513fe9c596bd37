//! Moving segments between directories: at every point of failure, beside retention, and while
//! other handles read.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use fastrand::Rng;
use spanlog::config::{DirectoryOptions, Role};
use spanlog::embedding::{Next, Task};
use spanlog::internal::Limits;
use spanlog::internal::disk::{Clock, Disk, MemDisk};
use spanlog::repair::{StoreCopy, Verification};
use spanlog::report::Usage;
use spanlog::{ErrorKind, Options, Store};
use spanlog_tests::fault_disk::{Conditions, Failure, FaultDisk, Operation};
use spanlog_tests::machine::Machine;
use spanlog_tests::scheduler::{Scheduler, before_each_call};
use spanlog_tests::small_store::{
    NOW_MS, ROOT, append, bare_options, check, files, fixed_clock, open, open_at, options,
};

const DIRS: [&str; 3] = ["/d0", "/d1", "/d2"];

/// Messages that fill several segments in each directory.
const COUNT: u32 = 120;

/// Returns a closed store with `COUNT` messages, on three disks.
fn filled() -> Arc<MemDisk> {
    let disk = Arc::new(MemDisk::new());
    for dir in DIRS.iter().chain(&["/new"]) {
        disk.make_dir(Path::new(dir)).unwrap();
        disk.set_capacity(Path::new(dir), 1 << 20);
    }
    let store = open(&disk, options().move_rate(0)).unwrap();
    append(&store, 0..COUNT);
    store.close().unwrap();
    disk
}

fn names(disk: &dyn Disk, dir: &str) -> Vec<PathBuf> {
    let found = files(disk, Path::new(dir)).into_iter();
    found.map(|(path, _)| path.strip_prefix(dir).unwrap().to_owned()).collect()
}

/// Returns the number of files with a temporary name. Panics if RocketMQ would find two files with
/// one name.
fn count_temporary(disk: &dyn Disk) -> usize {
    let all: Vec<_> = DIRS.iter().flat_map(|dir| names(disk, dir)).collect();
    assert_eq!(all.iter().collect::<BTreeSet<_>>().len(), all.len(), "{all:?}");
    all.iter().filter(|name| name.extension().is_some()).count()
}

fn assert_sound(disk: &Arc<MemDisk>) {
    let mut verification =
        Verification::on(disk.clone(), fixed_clock(), ROOT, &Options::new()).unwrap();
    verification.run().unwrap();
    assert!(verification.is_sound(), "{:?}", verification.findings());
}

/// Runs the task until it has nothing to do.
fn run_moves(store: &Store) {
    while !matches!(store.run(Task::Move).unwrap(), Next::At(_)) {}
}

/// Each directory is tried, so that one of them has the start of the log and one its end.
#[test]
fn drained_directory_is_empty_and_can_be_removed() {
    for dir in DIRS {
        let disk = filled();
        let store = open(&disk, bare_options().move_rate(0)).unwrap();
        let count = names(disk.as_ref(), dir).len() as u64;
        store.drain(dir).unwrap();
        let report = store.moves().unwrap();
        assert_eq!((report.moved_segments, report.remaining_bytes), (count, 0));
        assert_eq!(disk.space(Path::new(dir)).unwrap().used, 0, "no mapping keeps the space");
        store.remove_directory(dir).unwrap();
        append(&store, COUNT..2 * COUNT);
        check(&store, 0..2 * COUNT);
        store.close().unwrap();
        assert_eq!(count_temporary(disk.as_ref()), 0);
        assert_sound(&disk);
    }
}

#[test]
fn crash_at_any_call_loses_nothing_and_the_drain_continues() {
    let mut interrupted_moves = 0;
    for (dir, loses_power) in [("/d0", true), ("/d1", true), ("/d2", false)] {
        for nth in 1.. {
            let mut disk = filled();
            let faulty = Arc::new(FaultDisk::new(disk.clone()));
            let store = open(&faulty, bare_options().move_rate(0)).unwrap();
            store.set_role(dir, Role::Draining).unwrap();
            faulty.fail_from(nth);
            run_moves(&store);
            let is_complete = faulty.fired().is_empty();
            faulty.fail_from(1);
            drop(store);
            if loses_power {
                let mut rng = fastrand::Rng::with_seed(nth);
                disk = Arc::new(disk.crash(&mut || rng.bool()));
            }
            interrupted_moves += count_temporary(disk.as_ref());
            check(&open(&disk, bare_options().read_only(true)).unwrap(), 0..COUNT);

            let store = open(&disk, bare_options().move_rate(0)).unwrap();
            assert_eq!(count_temporary(disk.as_ref()), 0, "opening completes the move");
            run_moves(&store);
            assert!(names(disk.as_ref(), dir).is_empty(), "call {nth}");
            check(&store, 0..COUNT);
            if is_complete {
                break;
            }
        }
    }
    assert!(interrupted_moves > 10, "{interrupted_moves} crashes were between two names");
}

/// These have listed the segments before the move, and have not opened their files yet.
#[test]
fn readers_in_other_processes_do_not_notice_a_move() {
    let disk = filled();
    let store = open(&disk, bare_options().move_rate(0)).unwrap();
    let reader = open(&disk, options().read_only(true)).unwrap();
    let source = open(&disk, bare_options().read_only(true)).unwrap();
    let backup = open(&Arc::new(MemDisk::new()), bare_options()).unwrap();
    let mut copy = StoreCopy::new(&source, &backup).unwrap();
    let mut verification =
        Verification::on(disk.clone(), fixed_clock(), ROOT, &Options::new()).unwrap();

    store.add_directory(&DirectoryOptions::new("/new")).unwrap();
    for dir in DIRS {
        store.drain(dir).and_then(|()| store.remove_directory(dir)).unwrap();
    }
    check(&reader, 0..COUNT);
    while copy.step().unwrap().is_some() {}
    check(&backup, 0..COUNT);
    verification.run().unwrap();
    assert!(verification.is_sound(), "{:?}", verification.findings());
    append(&store, COUNT..2 * COUNT);
    reader.refresh().unwrap();
    check(&reader, 0..2 * COUNT);
}

/// The kernel makes a disk read-only after an error, which is the usual reason to drain it.
#[test]
fn disk_that_refuses_deletions_can_be_drained() {
    let disk = filled();
    let store = open(&disk, bare_options().move_rate(0)).unwrap();
    let last = store.segments().unwrap().pop().unwrap().path;
    let dir = *DIRS.iter().find(|dir| !last.starts_with(dir)).unwrap();
    let count = names(disk.as_ref(), dir).len();
    disk.set_read_only(Path::new(dir), true);
    store.drain(dir).unwrap();
    assert_eq!(count_temporary(disk.as_ref()), count, "the old files keep their names");
    check(&open(&disk, bare_options().read_only(true)).unwrap(), 0..COUNT);

    store.remove_directory(dir).unwrap();
    disk.lose(Path::new(dir));
    assert_eq!(count_temporary(disk.as_ref()), 0);
    check(&store, 0..COUNT);
    store.close().unwrap();
    assert_sound(&disk);
}

/// The directory looks empty until the copy gets its name. The log once continued to use it.
#[test]
fn target_that_is_removed_during_the_copy_receives_nothing() {
    let disk = filled();
    let faulty = Arc::new(FaultDisk::new(disk.clone()));
    let store = open(&faulty, bare_options().move_rate(0)).unwrap();
    let last = store.segments().unwrap().pop().unwrap().path;
    let dir = *DIRS.iter().find(|dir| !last.starts_with(dir)).unwrap();
    store.add_directory(&DirectoryOptions::new("/new")).unwrap();
    store.set_role(dir, Role::Draining).unwrap();
    let pause = faulty.pause(Operation::Sync);
    thread::scope(|scope| {
        scope.spawn(|| store.run(Task::Move).unwrap());
        pause.wait();
        assert_eq!(store.moves().unwrap().current.unwrap().to, Path::new("/new"));
        scope.spawn(|| store.remove_directory("/new").unwrap());
        while store.disks().unwrap().len() > DIRS.len() {
            thread::yield_now();
        }
        pause.wait();
    });
    assert!(names(disk.as_ref(), "/new").is_empty());
    store.drain(dir).and_then(|()| store.close()).unwrap();
    check(&open(&disk, bare_options()).unwrap(), 0..COUNT);
}

/// A reader once kept the disk busy until the log began a new segment.
#[test]
fn reader_releases_the_files_of_a_removed_directory() {
    let disk = filled();
    let store = open(&disk, bare_options().move_rate(0)).unwrap();
    let last = store.segments().unwrap().pop().unwrap().path;
    let dir = *DIRS.iter().find(|dir| !last.starts_with(dir)).unwrap();
    let reader = open(&disk, bare_options().read_only(true)).unwrap();
    check(&reader, 0..COUNT);
    store.drain(dir).and_then(|()| store.remove_directory(dir)).unwrap();
    reader.refresh().unwrap();
    assert_eq!(disk.space(Path::new(dir)).unwrap().used, 0);
}

/// The other disks are then "all disks", but the store is not full.
#[test]
fn outage_of_an_empty_disk_deletes_nothing() {
    let faulty = Arc::new(FaultDisk::new(filled()));
    let store = open(&faulty, bare_options()).unwrap();
    for dir in ["/d0", "/d1"] {
        store.set_usage(dir, Usage::new(870_000, 130_000)).unwrap();
    }
    faulty.set_conditions(Conditions { failing: vec!["/d2".into()], ..Conditions::default() });
    assert!(store.disks().unwrap()[2].offline.is_some());
    assert_eq!(store.plan_clean(false).unwrap().delete_count, 0);
}

#[test]
fn target_that_fails_is_replaced_by_another() {
    for operation in [Operation::Create, Operation::WriteAt, Operation::Sync, Operation::Link] {
        let disk = filled();
        let faulty = Arc::new(FaultDisk::new(disk.clone()));
        let store = open(&faulty, bare_options().move_rate(0)).unwrap();
        let last = store.segments().unwrap().pop().unwrap().path;
        let dir = *DIRS.iter().find(|dir| !last.starts_with(dir)).unwrap();
        store.set_role(dir, Role::Draining).unwrap();
        faulty.fail_nth(operation, 1, Failure::Io);
        run_moves(&store);
        assert_eq!(faulty.fired(), [operation]);
        assert!(names(disk.as_ref(), dir).is_empty(), "{operation:?}");
        check(&store, 0..COUNT);
    }
}

#[test]
fn unreadable_segment_is_named_and_the_others_move() {
    let disk = filled();
    let faulty = Arc::new(FaultDisk::new(disk.clone()));
    let store = open(&faulty, bare_options().move_rate(0)).unwrap();
    let first = store.segments().unwrap().remove(0).path;
    faulty.fail_reads(&first);
    let error = store.drain("/d0").unwrap_err();
    assert_eq!((error.kind(), error.path()), (ErrorKind::Io, Some(first.as_path())));
    assert_eq!(names(disk.as_ref(), "/d0").len(), 1);
    assert!(store.moves().unwrap().blocked.is_some());
    assert!(store.metrics().unwrap().metrics_text().contains("spanlog_move_blocked 1"));
}

/// Regression test: the copy was assumed to be as small as its compressed source.
#[test]
fn no_move_from_a_compressing_disk_takes_its_target_above_force() {
    let faulty = Arc::new(FaultDisk::new(filled()));
    faulty.set_conditions(Conditions { compressed: Some("/d0".into()), ..Conditions::default() });
    let store = open(&faulty, bare_options().move_rate(0)).unwrap();
    for dir in ["/d1", "/d2"] {
        store.set_usage(dir, Usage::new(847_000, 153_000)).unwrap();
    }
    store.set_role("/d0", Role::Draining).unwrap();
    run_moves(&store);
    let report = store.moves().unwrap();
    assert_eq!(report.moved_segments, 0);
    assert!(report.blocked.is_some());
}

/// With the only disk that has room out of use, retention would delete the oldest segments.
#[test]
fn drain_without_room_changes_nothing() {
    let store = open(&filled(), bare_options().move_rate(0)).unwrap();
    for dir in ["/d1", "/d2"] {
        store.set_usage(dir, Usage::new(847_000, 153_000)).unwrap();
    }
    assert_eq!(store.drain("/d0").unwrap_err().kind(), ErrorKind::Full);
    assert_eq!(store.disks().unwrap()[0].role, Role::ReadWrite);
    store.add_directory(&DirectoryOptions::new("/new")).unwrap();
    store.drain("/d0").unwrap();
    check(&store, 0..COUNT);
}

#[test]
fn rate_is_limited_and_a_deleted_segment_leaves_no_copy() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options().segment_size(16_384).move_rate(8192)).unwrap();
    append(&store, 0..COUNT);
    store.set_role("/d0", Role::Draining).unwrap();
    assert_eq!(store.run(Task::Move).unwrap(), Next::At(NOW_MS + 500));
    let report = store.moves().unwrap();
    assert_eq!((report.copied_bytes, report.current.unwrap().base.get()), (4096, 0));

    let start = store.trim(store.watermarks().unwrap().appended).unwrap();
    assert!(start.get() > 0);
    run_moves(&store);
    assert_eq!(store.moves().unwrap().current, None);
    assert_eq!(DIRS.iter().flat_map(|dir| names(disk.as_ref(), dir)).count(), 1);
}

#[test]
fn rebalancing_does_what_its_plan_shows() {
    let disk = filled();
    let store = open(&disk, bare_options().move_rate(0)).unwrap();
    append(&store, COUNT..3 * COUNT);
    store.flush().unwrap();
    store.add_directory(&DirectoryOptions::new("/new")).unwrap();
    let plan = store.plan_rebalance().unwrap();
    assert!(names(disk.as_ref(), "/new").is_empty(), "planning moves nothing");
    store.rebalance().unwrap();
    let segments = store.segments().unwrap();
    let moved = segments.iter().filter(|segment| segment.path.starts_with("/new"));
    let moved: Vec<_> = moved.map(|segment| segment.base).collect();
    assert_eq!(moved, plan.iter().map(|planned| planned.base).collect::<Vec<_>>());
    assert_eq!(moved.len(), segments.len() / 4);
    assert_eq!(store.plan_rebalance().unwrap(), []);
    check(&store, 0..3 * COUNT);
}

#[test]
fn old_segments_move_to_a_cold_directory_and_new_ones_do_not() {
    let disk = filled();
    let later_ms = NOW_MS + 2 * 3_600_000;
    let options = bare_options().move_rate(0).cold_after(Duration::from_secs(3600));
    let store = open_at(&disk, options, later_ms).unwrap();
    store.add_directory(&DirectoryOptions::new("/new").role(Role::Cold)).unwrap();
    let old = store.segments().unwrap().len() - 1;
    append(&store, COUNT..2 * COUNT);
    store.flush().and_then(|()| store.wait_indexed()).unwrap();
    assert!(names(disk.as_ref(), "/new").is_empty());
    run_moves(&store);
    let segments = store.segments().unwrap();
    let is_cold: Vec<_> = segments.iter().map(|segment| segment.path.starts_with("/new")).collect();
    assert_eq!(is_cold, (0..segments.len()).map(|at| at < old).collect::<Vec<_>>());
    check(&store, 0..2 * COUNT);
}

/// The oldest segments are on the cold disk. Deleting them would not help the full one.
#[test]
fn full_fast_disk_deletes_nothing_while_a_cold_one_has_room() {
    let disk = Arc::new(MemDisk::new());
    for (dir, bytes) in [("/d0", 10 * 4096), ("/d1", 1 << 20)] {
        disk.make_dir(Path::new(dir)).unwrap();
        disk.set_capacity(Path::new(dir), bytes);
    }
    let cold = DirectoryOptions::new("/d1").role(Role::Cold);
    let options = bare_options().move_rate(0).directory("/d0").directory(cold);
    let store =
        Store::open_on(disk.clone(), Arc::new(Clock::manual(NOW_MS)), ROOT, options).unwrap();
    append(&store, 0..3 * COUNT);
    store.flush().unwrap();
    assert_eq!(store.plan_clean(false).unwrap().delete_count, 0);
    run_moves(&store);
    assert!(store.disks().unwrap()[0].used_ratio.unwrap() <= 0.75);
    check(&store, 0..3 * COUNT);
}

/// Regression test: the reader took the moved segments for deleted ones, and so did its backup.
#[test]
fn a_read_only_opening_finds_segments_that_move_to_a_new_directory() {
    for nth in 0.. {
        let machine = Machine::default();
        let store = machine.open(bare_options().directory("/d0").move_rate(0));
        append(&store, 0..60);
        store.flush().unwrap();
        let disk = Arc::new(FaultDisk::new(machine.mem.clone()));
        disk.set_scheduler(&Scheduler::new(&machine.clock, Rng::with_seed(0)));
        let writer = store.clone();
        let mut calls = 0;
        let interrupt = move |_: &Path| {
            if calls == nth {
                writer.add_directory(&DirectoryOptions::new("/d1")).unwrap();
                writer.drain("/d0").unwrap();
            }
            calls += 1;
        };
        let options = bare_options().read_only(true);
        let reader = before_each_call(interrupt, || open(&disk, options)).unwrap();
        check(&reader, 0..60);
        if store.disks().unwrap().len() == 1 {
            return;
        }
    }
}

/// Regression test: it failed if two listings in a row had found a segment in both directories.
#[test]
fn a_verification_begins_while_segments_keep_moving() {
    for count in 0..16 {
        let machine = Machine::default();
        let store = machine.open(bare_options().directory("/d0").directory("/d1").move_rate(0));
        append(&store, 0..20);
        store.flush().unwrap();
        let disk = Arc::new(FaultDisk::new(machine.mem.clone()));
        disk.set_scheduler(&Scheduler::new(&machine.clock, Rng::with_seed(0)));
        let mut moves = 0;
        let move_to_next_directory = move |path: &Path| {
            let source = if path == Path::new("/d0") { "/d1" } else { "/d0" };
            if moves < count && DIRS.map(Path::new).contains(&path) {
                store.drain(source).unwrap();
                store.set_role(source, Role::ReadWrite).unwrap();
                moves += 1;
            }
        };
        let begin = || Verification::on(disk, Arc::clone(&machine.clock), ROOT, &Options::new());
        let mut verification = before_each_call(move_to_next_directory, begin).unwrap();
        verification.run().unwrap();
        assert!(verification.is_sound(), "{count}: {:?}", verification.findings());
    }
}

/// Regression test: a move or a backup that had read only the first records gave their age to the
/// whole segment.
#[test]
fn a_segment_that_is_half_read_does_not_expire_early() {
    let disk = Arc::new(MemDisk::new());
    let options = options().retention(Duration::from_secs(3600));
    let clock = fixed_clock();
    let store = Store::open_on(disk, Arc::clone(&clock), ROOT, options).unwrap();
    append(&store, 0..5);
    clock.advance(7_200_000);
    append(&store, 5..60);
    store.flush().unwrap();
    let limits = Limits { step_bytes: 100, ..Limits::DEFAULT };
    let backup = open(&Arc::new(MemDisk::with_limits(limits)), bare_options()).unwrap();
    let mut copy = StoreCopy::new(&store, &backup).unwrap();
    copy.step().unwrap();
    assert_eq!(copy.records(), 1);
    store.clean(None).unwrap();
    check(&store, 0..60);
}

/// Regression test: the copy of a segment took the age of the last record that was indexed,
/// although newer ones followed it.
#[test]
fn a_moved_segment_that_is_half_indexed_does_not_expire_early() {
    let disk = Arc::new(MemDisk::new());
    let options = options().retention(Duration::from_secs(3600)).move_rate(0);
    let clock = fixed_clock();
    let store = Store::open_on(disk, Arc::clone(&clock), ROOT, options).unwrap();
    append(&store, 0..5);
    store.wait_indexed().unwrap();
    clock.advance(7_200_000);
    append(&store, 5..6);
    let path = store.segments().unwrap()[0].path.clone();
    store.drain(path.parent().unwrap()).unwrap();
    assert_ne!(store.segments().unwrap()[0].path, path);
    store.clean(None).unwrap();
    check(&store, 0..6);
}

#[test]
fn a_move_ends_if_its_directory_becomes_retiring() {
    let limits = Limits { step_bytes: 4096, ..Limits::DEFAULT };
    let machine = Machine::with_limits(limits);
    let store = machine.open(options().segment_size(16 << 10).move_rate(0));
    append(&store, 0..COUNT);
    store.flush().unwrap();
    let before = names(machine.mem.as_ref(), DIRS[0]);
    store.set_role(DIRS[0], Role::Draining).unwrap();
    store.run(Task::Move).unwrap();
    assert!(store.moves().unwrap().current.is_some());
    store.set_role(DIRS[0], Role::Retiring).unwrap();
    run_moves(&store);
    assert_eq!(names(machine.mem.as_ref(), DIRS[0]), before);
}
