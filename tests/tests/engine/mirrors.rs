//! The option `redundancy=mirror`: no single disk costs a durable message
//! (`docs/design/redundancy.md`).

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use spanlog::config::{DirectoryOptions, Redundancy, Role};
use spanlog::embedding::Task;
use spanlog::internal::disk::{Disk, MemDisk};
use spanlog::read::KeyQuery;
use spanlog::repair::{RepairAction, RepairPlan, Verification};
use spanlog::report::Protection;
use spanlog::{Durability, ErrorKind, Message, Options, Position, Store};
use spanlog_tests::fault_disk::{Conditions, FaultDisk, Operation};
use spanlog_tests::known_faults::known_limit;
use spanlog_tests::machine::{DIRS, Machine};
use spanlog_tests::small_store::{
    ROOT, TOPIC, append, bare_options, check, files, fixed_clock, open, options, survivors,
    try_append,
};

use crate::active_disk::{active_directory, check_sound};
use crate::losses::back_up;

/// They fill about six segments.
const COUNT: u32 = 80;
pub const GRACE_MS: i64 = 60_000;

fn mirrored() -> Options {
    options().redundancy(Redundancy::Mirror)
}

fn filled(options: Options) -> (Machine, Store) {
    let machine = Machine::default();
    let store = machine.open(options);
    append(&store, 0..COUNT);
    store.flush().unwrap();
    (machine, store)
}

pub fn protection(store: &Store) -> Protection {
    store.inspect().unwrap().redundancy.protection
}

/// Runs the background steps for some seconds.
pub fn settle(machine: &Machine, store: &Store) {
    for _ in 0..100 {
        machine.probe_after(store, 200);
        store.run(Task::Move).unwrap();
    }
}

pub fn mirror_files(disk: &dyn Disk) -> Vec<PathBuf> {
    let all = files(disk, Path::new("/")).into_iter().map(|(path, _)| path);
    all.filter(|path| path.extension().is_some_and(|one| one == "mirror" || one == "part"))
        .collect()
}

fn mirror_of(disk: &dyn Disk, segment: &Path) -> PathBuf {
    let mut mirrors = mirror_files(disk);
    mirrors.retain(|path| path.file_stem() == segment.file_stem());
    assert_eq!(mirrors.len(), 1, "{mirrors:?}");
    mirrors.remove(0)
}

pub fn mount_of(path: &Path) -> PathBuf {
    path.components().take(2).collect()
}

/// Asserts that each segment has exactly one mirror, with its bytes, on another disk.
#[track_caller]
fn assert_protected(disk: &MemDisk, store: &Store) {
    assert_eq!(
        protection(store),
        Protection::Protected,
        "{:?}",
        store.inspect().unwrap().redundancy
    );
    let segments = store.segments().unwrap();
    for segment in &segments {
        let mirror = mirror_of(disk, &segment.path);
        assert_ne!(mount_of(&mirror), mount_of(&segment.path));
        assert!(disk.read(&mirror).unwrap() == disk.read(&segment.path).unwrap(), "{mirror:?}");
    }
    assert_eq!(mirror_files(disk).len(), segments.len());
}

/// Returns the machine after the end of its processes, with `mem` as its disks.
pub fn restarted(machine: &Machine, mem: MemDisk) -> Machine {
    let mem = Arc::new(mem);
    let disk = Arc::new(FaultDisk::new(mem.clone()));
    Machine { mem, disk, clock: Arc::clone(&machine.clock) }
}

#[test]
fn a_flush_puts_each_record_on_two_disks() {
    for durability in [Durability::Group, Options::new().durability] {
        let (machine, store) = filled(mirrored().durability(durability));
        assert_protected(&machine.mem.crash(&mut || false), &store);
        let files = store.inspect().unwrap().files;
        assert_eq!(files.mirror_bytes, files.log_bytes);
    }
}

#[test]
fn a_mirror_protects_nothing_until_its_name_is_durable() {
    let (machine, store) = filled(mirrored());
    store.close().unwrap();
    let unflushable = mirror_files(machine.mem.as_ref())[0].parent().map(Path::to_owned);
    machine.disk.set_conditions(Conditions { unflushable, ..Conditions::default() });
    let store = machine.open(mirrored());
    assert_ne!(protection(&store), Protection::Protected);
    machine.disk.set_conditions(Conditions::default());
    settle(&machine, &store);
    assert_protected(&machine.mem.crash(&mut || false), &store);
}

/// Replaces the mirror of three messages by one with `count` other ones. Returns true if the store
/// corrects it.
fn corrects_mirror_of_another_history(count: usize) -> bool {
    let histories = [(count, "truncated"), (3, "paid")].map(|(count, body)| {
        let machine = Machine::default();
        let store = machine.open(mirrored());
        store.append_many(&vec![Message::new("orders", 0, body.as_bytes()); count]).unwrap();
        store.close().unwrap();
        let mirror = mirror_files(machine.mem.as_ref()).remove(0);
        (machine, mirror)
    });
    let [(earlier, snapshot), (machine, mirror)] = histories;
    machine.mem.write(&mirror, &earlier.mem.read(&snapshot).unwrap().unwrap());
    let store = machine.open(mirrored());
    store.append_durable(&Message::new("orders", 0, b"shipped")).unwrap();
    settle(&machine, &store);
    assert_eq!(protection(&store), Protection::Protected);
    let is_aside = |(path, _): &(PathBuf, u64)| path.to_string_lossy().contains("aside");
    let is_kept = files(machine.mem.as_ref(), Path::new("/")).iter().any(is_aside);
    assert!(is_kept || count < 3, "a mirror that is long enough may be the right one");
    let segment = store.segments().unwrap().remove(0).path;
    let mirror = mirror_of(machine.mem.as_ref(), &segment);
    machine.mem.read(&mirror).unwrap() == machine.mem.read(&segment).unwrap()
}

#[test]
fn a_shorter_mirror_keeps_no_records_of_another_history() {
    assert!(corrects_mirror_of_another_history(1));
}

#[test]
fn a_longer_mirror_keeps_no_records_of_another_history() {
    assert!(corrects_mirror_of_another_history(5));
}

/// Gives the directory `dir` the mirrors that it has in a `snapshot`, and their record.
pub fn restore_mirrors(disk: &MemDisk, snapshot: &MemDisk, dir: &str) {
    let folder = Path::new(dir).join(".spanlog/mirror");
    disk.lose(&folder);
    for (path, _) in files(snapshot, &folder) {
        disk.write(&path, &snapshot.read(&path).unwrap().unwrap());
    }
}

/// Returns a store that has replaced the second half of its messages, and its disks before that.
fn with_second_history() -> (Machine, Store, MemDisk) {
    let (machine, store) = filled(mirrored());
    let end = store.watermarks().unwrap().appended;
    append(&store, 2 * COUNT..3 * COUNT);
    store.close().unwrap();
    let snapshot = machine.mem.kill();
    Store::truncate_on(machine.disk.clone(), ROOT, &options(), end).unwrap();
    let store = machine.open(options());
    append(&store, COUNT..2 * COUNT);
    store.flush().unwrap();
    settle(&machine, &store);
    (machine, store, snapshot)
}

#[test]
fn a_disk_from_a_snapshot_keeps_no_complete_mirror_of_another_history() {
    for is_running in [false, true] {
        let (machine, mut store, snapshot) = with_second_history();
        for dir in DIRS {
            if is_running {
                machine.set_unmounted(Some(Path::new(dir)));
                settle(&machine, &store);
                restore_mirrors(&machine.mem, &snapshot, dir);
                machine.end_faults();
            } else {
                store.close().unwrap();
                restore_mirrors(&machine.mem, &snapshot, dir);
                store = machine.open(options());
            }
            settle(&machine, &store);
            assert_protected(&machine.mem, &store);
        }
        check(&store, 0..2 * COUNT);
    }
}

#[test]
fn a_store_without_the_option_has_no_files_for_it() {
    let (machine, store) = filled(options());
    settle(&machine, &store);
    assert_eq!(protection(&store), Protection::Unprotected);
    let all = files(machine.mem.as_ref(), Path::new("/"));
    assert!(all.iter().all(|(path, _)| !path.to_string_lossy().contains("mirror")), "{all:?}");
}

#[test]
fn one_file_system_is_refused() {
    let disk = Arc::new(MemDisk::new());
    assert_eq!(open(&disk, mirrored()).unwrap_err().kind(), ErrorKind::Invalid);
    let store = open(&disk, options()).unwrap();
    let error = store.configure(&Options::new().redundancy(Redundancy::Mirror)).unwrap_err();
    assert!(error.to_string().contains("two disks"), "{error}");
    assert_eq!(protection(&store), Protection::Unprotected);
}

#[test]
fn reads_and_appends_continue_at_once_whichever_disk_dies() {
    for dir in DIRS {
        let (machine, store) = filled(mirrored());
        check(&store, 0..COUNT);
        machine.shut_down(Path::new(dir));
        check(&store, 0..COUNT);
        append(&store, COUNT..2 * COUNT);
        store.flush().unwrap();
        machine.probe_after(&store, 1000);
        check(&store, 0..2 * COUNT);
        assert_eq!(store.losses().unwrap(), []);
        assert_ne!(protection(&store), Protection::Protected);
    }
}

#[test]
fn a_dead_disk_and_a_power_failure_together_cost_no_durable_message() {
    for dir in DIRS {
        for survives in [false, true] {
            let (machine, store) = filled(mirrored());
            append(&store, COUNT..COUNT + 20);
            let machine = restarted(&machine, machine.mem.crash(&mut || survives));
            machine.mem.lose(Path::new(dir));
            let store = machine.open(mirrored());
            assert_eq!(store.losses().unwrap(), []);
            let count = survivors(&store).numbers.len() as u32;
            assert!(count >= COUNT);
            append(&store, count..2 * COUNT);
            check(&store, 0..2 * COUNT);
            store.remove_directory(dir).unwrap();
            assert_eq!(store.losses().unwrap(), []);
            store.flush().unwrap();
            settle(&machine, &store);
            assert_protected(&machine.mem, &store);
            store.close().unwrap();
            check_sound(&machine.mem);
        }
    }
}

#[test]
fn a_crash_in_a_checkpoint_after_the_clock_was_set_back_voids_no_mirror() {
    for nth in 1.. {
        let (machine, store) = filled(mirrored());
        machine.clock.advance(60_000);
        store.run(Task::Checkpoint).unwrap();
        machine.clock.set(machine.clock.now_ms() - 3_600_000);
        append(&store, COUNT..COUNT + 1);
        store.flush().unwrap();
        store.wait_indexed().unwrap();
        let active = active_directory(&store);
        machine.disk.fail_from(nth);
        drop(store.run(Task::Checkpoint));
        let rest = restarted(&machine, machine.mem.kill());
        rest.mem.lose(Path::new(&active));
        check(&rest.open(options()), 0..COUNT + 1);
        if machine.disk.fired().is_empty() {
            return assert!(nth > 5, "no checkpoint was written");
        }
    }
}

/// Changes RocketMQ's checkpoint in a closed store, and opens that without one of its disks.
/// Returns true if the mirrors still stand in for it.
fn are_mirrors_valid_after(change: impl FnOnce(&mut [u8])) -> bool {
    let (machine, store) = filled(mirrored());
    store.close().unwrap();
    let path = Path::new(ROOT).join("checkpoint");
    let mut page = machine.mem.read(&path).unwrap().unwrap();
    change(&mut page);
    machine.mem.replace(&path, &page).unwrap();
    machine.mem.lose(Path::new(DIRS[1]));
    let store = machine.open(options().allow_offline(true));
    let are_valid = store.losses().unwrap().is_empty();
    if are_valid {
        check(&store, 0..COUNT);
    }
    are_valid
}

/// Raises the times of the log and of the queues in RocketMQ's checkpoint, as a broker does.
fn raise_times(page: &mut [u8], log_ms: i64, queue_ms: i64) {
    let last_ms = i64::from_be_bytes(page[..8].try_into().unwrap());
    page[..8].copy_from_slice(&(last_ms + log_ms).to_be_bytes());
    page[8..16].copy_from_slice(&(last_ms + queue_ms).to_be_bytes());
}

#[test]
fn a_flipped_bit_in_the_checkpoint_of_rocketmq_voids_no_mirror() {
    for at in 0..16 {
        for bit in 0..8 {
            assert!(are_mirrors_valid_after(|page| page[at] ^= 1 << bit), "bit {bit} of {at}");
        }
    }
}

#[test]
fn an_overwritten_sector_of_the_checkpoint_of_rocketmq_voids_no_mirror() {
    for byte in [0, b'?', 0x7F, 0xFF] {
        assert!(are_mirrors_valid_after(|page| page[..512].fill(byte)), "{byte}");
    }
}

/// The two times of a broker can differ in one bit too.
#[test]
fn the_checkpoint_of_a_broker_voids_the_last_mirrors() {
    for (log_ms, queue_ms) in [(5000, 5000), (5001, 5000), (5000, 5001)] {
        let raise = |page: &mut [u8]| raise_times(page, log_ms, queue_ms);
        assert!(!are_mirrors_valid_after(raise), "{log_ms} and {queue_ms}");
    }
}

#[test]
fn a_flipped_bit_in_the_checkpoint_of_rocketmq_hides_no_broker() {
    // The first bit makes the time of the log absurd, and the second clears 2^40 in the other one.
    for at in [0, 10] {
        let change = |page: &mut [u8]| {
            raise_times(page, 5000, 5000);
            page[at] ^= 1;
        };
        assert!(!are_mirrors_valid_after(change), "{at}");
    }
}

/// A broker may save the time of its log before it has raised that of its queues.
#[test]
fn a_later_time_of_the_log_alone_passes_for_the_work_of_a_broker() {
    let raise = |page: &mut [u8]| raise_times(page, 5001, 0);
    known_limit("raised-time-passes-for-a-broker", are_mirrors_valid_after(raise));
}

/// On two disks, the one with a new segment also has the mirror of the previous one.
#[test]
fn a_segment_without_a_durable_record_is_not_awaited() {
    for (count, is_killed) in [(20, true), (50, true), (20, false)] {
        println!("{count} messages, killed: {is_killed}");
        let mut machine = Machine::default();
        let options = bare_options().directory(DIRS[0]).directory(DIRS[1]);
        let mut store = machine.open(options.redundancy(Redundancy::Mirror));
        append(&store, 0..5);
        store.flush().unwrap();
        append(&store, 5..count);
        let dead = mount_of(&store.segments().unwrap()[1].path);
        if is_killed {
            machine = restarted(&machine, machine.mem.kill());
            machine.set_unmounted(Some(&dead));
            store = machine.open(bare_options());
        } else {
            machine.mem.lose(&dead);
            machine.shut_down(&dead);
            machine.probe_after(&store, 1000);
        }
        assert_eq!(store.inspect().unwrap().offline, []);
        assert!(survivors(&store).numbers.len() >= 5);
    }
}

/// Those flushes had no second disk, so only the root knows of them.
#[test]
fn a_segment_whose_durable_records_have_no_mirror_is_awaited() {
    let machine = Machine::default();
    let options = bare_options().directory(DIRS[0]).directory(DIRS[1]);
    let store = machine.open(options.redundancy(Redundancy::Mirror));
    append(&store, 0..5);
    let first = active_directory(&store);
    store.flush().unwrap();
    let full = Conditions { over_quota: vec![first.clone()], ..Conditions::default() };
    machine.disk.set_conditions(full);
    append(&store, 5..20);
    store.flush().unwrap();
    assert_ne!(protection(&store), Protection::Protected);
    let last = active_directory(&store);
    assert_ne!(first, last);
    let machine = restarted(&machine, machine.mem.kill());
    machine.set_unmounted(Some(&last));
    let store = machine.open(bare_options());
    assert_ne!(store.losses().unwrap(), []);
    machine.end_faults();
    settle(&machine, &store);
    check(&store, 0..20);
}

/// Only the disk that is missing has learned that the mirror is void. If the other directory is in
/// the root, a store that refused this flush would stop for a single disk.
#[test]
fn a_flush_that_neither_the_root_nor_a_second_disk_has_seen_is_awaited() {
    for second in [DIRS[1], "/store/log"] {
        let machine = Machine::default();
        let options = bare_options().directory(DIRS[0]).directory(second);
        let store = machine.open(options.redundancy(Redundancy::Mirror));
        append(&store, 0..5);
        store.flush().unwrap();
        let active = active_directory(&store);
        assert_eq!(active, Path::new(DIRS[0]));
        let failing = vec![ROOT.into(), second.into()];
        machine.disk.set_conditions(Conditions { failing, ..Conditions::default() });
        store.append_durable(&Message::new(TOPIC, 0, b"paid")).unwrap();
        assert_ne!(protection(&store), Protection::Protected);
        let machine = restarted(&machine, machine.mem.kill());
        machine.set_unmounted(Some(&active));
        let store = machine.open(bare_options().allow_offline(true));
        known_limit("last-working-disk-is-not-awaited", !store.losses().unwrap().is_empty());
        check(&store, 0..5);
    }
}

#[test]
fn a_corrupt_partial_mirror_is_replaced_although_it_is_completed_first() {
    let (machine, store) = filled(mirrored());
    let partial = mirror_of(machine.mem.as_ref(), &store.segments().unwrap().pop().unwrap().path);
    machine.mem.flip(&partial, 100, 1).unwrap();
    store.scrub().unwrap();
    append(&store, COUNT..2 * COUNT);
    store.flush().unwrap();
    settle(&machine, &store);
    assert_protected(&machine.mem, &store);
}

/// The next probe completes the segment, which takes seconds if it is long.
#[test]
fn lookups_use_the_mirror_of_a_segment_that_has_just_left_its_disk() {
    let machine = Machine::default();
    let store = machine.open(mirrored().segment_size(1 << 20));
    let append_with_key = |key| store.append(&Message::new("t", 0, &[7; 9000]).keys(&[key]));
    append_with_key("durable").unwrap();
    store.flush().unwrap();
    append_with_key("unflushed").unwrap();
    let shut_down = vec![active_directory(&store)];
    let failing = shut_down.clone();
    let conditions = Conditions { failing, shut_down, is_evicted: true, ..Default::default() };
    machine.disk.set_conditions(conditions);
    append_with_key("later").unwrap();
    drop(store.flush());
    for key in ["durable", "later"] {
        assert_eq!(store.query("t", key, &KeyQuery::new()).unwrap().len(), 1, "{key}");
    }
}

#[test]
fn a_reader_needs_neither_a_writer_nor_the_dead_disk() {
    for dir in DIRS {
        let (machine, store) = filled(mirrored());
        store.close().unwrap();
        assert_eq!(protection(&machine.open(options().read_only(true))), Protection::Protected);
        machine.mem.lose(Path::new(dir));
        let reader = machine.open(options().read_only(true));
        check(&reader, 0..COUNT);
        assert_eq!(protection(&reader), Protection::Degraded);
    }
}

/// It has neither read the later segments nor listed their mirrors.
#[test]
fn an_open_reader_continues_in_the_mirrors() {
    for (dir, is_refreshed) in DIRS.into_iter().flat_map(|dir| [(dir, false), (dir, true)]) {
        println!("{dir}, refreshed: {is_refreshed}");
        let (machine, store) = filled(options());
        let reader = machine.open(options().read_only(true).max_maps(4));
        store.configure(&Options::new().redundancy(Redundancy::Mirror)).unwrap();
        append(&store, COUNT..2 * COUNT);
        store.flush().unwrap();
        settle(&machine, &store);
        if is_refreshed {
            reader.refresh().unwrap();
        }
        let shut_down = vec![PathBuf::from(dir)];
        let failing = shut_down.clone();
        let conditions = Conditions { failing, shut_down, is_evicted: true, ..Default::default() };
        machine.disk.set_conditions(conditions);
        append(&store, 2 * COUNT..3 * COUNT);
        store.flush().unwrap();
        machine.probe_after(&store, 1000);
        reader.refresh().unwrap();
        check(&reader, 0..3 * COUNT);
    }
}

#[test]
fn a_segment_of_the_wrong_length_stops_no_opening() {
    for (number, len) in [0, 2, 5].into_iter().flat_map(|one| [0, 100, 5000].map(|len| (one, len)))
    {
        println!("segment {number} has {len} bytes");
        let (machine, store) = filled(mirrored());
        let path = store.segments().unwrap().remove(number).path;
        store.close().unwrap();
        let mut bytes = machine.mem.read(&path).unwrap().unwrap();
        bytes.resize(len, 0);
        machine.mem.replace(&path, &bytes).unwrap();
        check_opening(&machine, COUNT);
    }
}

#[test]
fn a_bad_sector_stops_no_opening() {
    for (sector, is_killed) in (0..8).flat_map(|sector| [(sector, false), (sector, true)]) {
        println!("sector {sector}, killed: {is_killed}");
        let (machine, store) = filled(mirrored().segment_size(4 * 4096));
        let path = store.segments().unwrap().remove(sector / 4).path;
        if !is_killed {
            store.close().unwrap();
        }
        let machine = restarted(&machine, machine.mem.kill());
        let bad_sector = Some((path, sector as u64 % 4 * 4096));
        let conditions = Conditions { bad_sector, bad_sector_moves: true, ..Default::default() };
        machine.disk.set_conditions(conditions);
        check_opening(&machine, COUNT);
    }
}

/// Checks that a reader and then a writer have `count` messages, and that the writer continues.
fn check_opening(machine: &Machine, count: u32) {
    check(&machine.open(bare_options().read_only(true)), 0..count);
    let store = machine.open(bare_options());
    append(&store, count..2 * count);
    store.flush().unwrap();
    check(&store, 0..2 * count);
    store.scrub().unwrap();
    settle(machine, &store);
    assert_eq!(protection(&store), Protection::Protected);
    store.close().unwrap();
    check_sound(&machine.mem);
}

#[test]
fn a_restore_waits_while_a_mirror_heals() {
    let (machine, store) = filled(mirrored());
    back_up(&machine.mem, &store, "/backup");
    let bad_sector = Some((store.segments().unwrap().remove(1).path, 0));
    let conditions = Conditions { bad_sector, bad_sector_moves: true, ..Default::default() };
    machine.disk.set_conditions(conditions);
    check(&store, 0..COUNT);
    machine.probe_after(&store, 1000);
    let barrier = machine.disk.pause(Operation::Link);
    let restored = std::thread::scope(|scope| {
        scope.spawn(|| store.run(Task::Move).unwrap());
        barrier.wait();
        let restore = scope.spawn(|| store.restore("/backup"));
        // Nothing shows that it waits. If it has not begun by then, the test only proves less.
        std::thread::sleep(Duration::from_millis(200));
        barrier.wait();
        restore.join().unwrap()
    });
    assert_eq!(restored.unwrap().damaged, []);
}

#[test]
fn the_root_may_die_with_any_directory() {
    for dir in DIRS {
        let (machine, store) = filled(mirrored());
        store.set_state("key", Some(b"value")).unwrap();
        store.flush().unwrap();
        let machine = restarted(&machine, machine.mem.crash(&mut || false));
        machine.mem.lose(Path::new(dir));
        machine.mem.lose(Path::new(ROOT));
        let others = DIRS.into_iter().filter(|other| *other != dir);
        let given = others.fold(bare_options(), Options::directory);
        let store = machine.open(given.adopt(true).allow_offline(true));
        append(&store, COUNT..2 * COUNT);
        check(&store, 0..2 * COUNT);
        assert_eq!(store.state("key").unwrap().unwrap(), b"value");
        store.flush().unwrap();
        settle(&machine, &store);
        assert_protected(&machine.mem, &store);
    }
}

#[test]
fn the_mirror_of_the_first_segment_stands_in_although_a_loss_follows_it() {
    let (machine, store) = filled(options());
    let [first, second] = [0, 1].map(|at| mount_of(&store.segments().unwrap()[at].path));
    let lose = |dir: &Path| {
        machine.mem.lose(dir);
        machine.probe_after(&store, 1000);
        store.remove_directory(dir).unwrap();
    };
    lose(&second);
    store.add_directory(&DirectoryOptions::new(&second)).unwrap();
    store.configure(&Options::new().redundancy(Redundancy::Mirror)).unwrap();
    settle(&machine, &store);
    // So the removal cannot rename it.
    let mirror = mirror_of(machine.mem.as_ref(), &store.segments().unwrap()[0].path);
    while [&first, &mount_of(&mirror)].contains(&&active_directory(&store)) {
        store.append_durable(&Message::new("other", 0, &[1; 1000])).unwrap();
    }
    store.set_role(mount_of(&mirror), Role::ReadOnly).unwrap();
    lose(&first);
    let segments = store.segments().unwrap();
    store.close().unwrap();

    // A broker has deleted the segment after the loss. The old mirror must not open a new gap.
    let shorter = restarted(&machine, machine.mem.kill());
    let deleted = &segments[1];
    let mut paths = mirror_files(shorter.mem.as_ref());
    paths.retain(|path| path.file_stem() == deleted.path.file_stem());
    paths.iter().chain([&deleted.path]).for_each(|path| shorter.mem.lose(path));
    assert!(shorter.open(bare_options()).segments().unwrap()[0].base > deleted.base);

    let store = machine.open(bare_options());
    assert_eq!(store.segments().unwrap()[0].base, Position::ZERO);
    assert_eq!(survivors(&store).numbers.first(), Some(&0));
}

#[test]
fn a_short_outage_copies_no_finished_segment() {
    let (machine, store) = filled(mirrored());
    let paths = || Vec::from_iter(store.segments().unwrap().into_iter().map(|one| one.path));
    let before = paths();
    let idle = DIRS.iter().find(|dir| active_directory(&store) != Path::new(dir)).unwrap();
    machine.set_unmounted(Some(Path::new(idle)));
    settle(&machine, &store);
    let report = store.inspect().unwrap().redundancy;
    assert_eq!(report.protection, Protection::Degraded);
    assert!(report.remaining_segments > 0 && report.blocked.is_some(), "{report:?}");
    assert_ne!(paths(), before);
    check(&store, 0..COUNT);
    machine.end_faults();
    settle(&machine, &store);
    assert_eq!(paths(), before);
    assert_protected(&machine.mem, &store);
}

#[test]
fn protection_returns_without_a_person_so_that_a_second_disk_may_die() {
    for first in DIRS {
        // One step cannot copy such a segment.
        let (machine, store) = filled(mirrored().segment_size(8192).move_rate(40_960));
        machine.shut_down(Path::new(first));
        settle(&machine, &store);
        machine.clock.advance(GRACE_MS);
        store.run(Task::Move).unwrap();
        let report = store.inspect().unwrap().redundancy;
        assert_eq!(report.protection, Protection::Rebuilding);
        assert!(report.remaining_ms.is_some(), "{report:?}");
        let text = store.metrics().unwrap().metrics_text();
        let bytes = format!("rebuild_remaining_bytes {}\n", report.remaining_bytes);
        for line in ["protection{state=\"rebuilding\"} 1", "rebuild_remaining_seconds ", &bytes] {
            assert!(text.contains(&format!("\nspanlog_{line}")), "{text}");
        }
        settle(&machine, &store);
        assert_eq!(protection(&store), Protection::Protected);
        store.close().unwrap();
        for second in DIRS.into_iter().filter(|second| *second != first) {
            let machine = restarted(&machine, machine.mem.kill());
            machine.mem.lose(Path::new(first));
            machine.mem.lose(Path::new(second));
            let store = machine.open(options());
            append(&store, COUNT..COUNT + 1);
            check(&store, 0..COUNT + 1);
        }
    }
}

/// It lacks the records that were appended while its disk was away.
#[test]
fn an_outdated_mirror_never_becomes_the_end_of_the_log() {
    let two = bare_options().directory("/d0").directory("/d1").segment_size(1 << 16);
    let (machine, store) = filled(two.redundancy(Redundancy::Mirror));
    let segment = store.segments().unwrap().remove(0).path;
    let mirror = mirror_of(machine.mem.as_ref(), &segment);
    machine.shut_down(&mount_of(&mirror));
    append(&store, COUNT..COUNT + 3);
    store.flush().unwrap();
    let machine = restarted(&machine, machine.mem.kill());
    machine.set_unmounted(Some(&mount_of(&segment)));
    let store = machine.open(bare_options());
    assert!(store.losses().unwrap().iter().any(|loss| loss.is_offline));
    store.close().unwrap();
    machine.end_faults();
    check(&machine.open(bare_options()), 0..COUNT + 3);
}

#[test]
fn flipped_bits_and_bad_sectors_heal_in_segments_and_in_mirrors() {
    for (number, in_mirror, is_sector) in
        (0..4).flat_map(|bits| [1, 5].map(|number| (number, bits & 1 == 1, bits & 2 == 2)))
    {
        println!("segment {number}, in its mirror: {in_mirror}, a sector: {is_sector}");
        let (machine, store) = filled(mirrored());
        let mut path = store.segments().unwrap().remove(number).path;
        if in_mirror {
            path = mirror_of(machine.mem.as_ref(), &path);
        }
        if is_sector {
            let bad_sector = Some((path, 0));
            let conditions =
                Conditions { bad_sector, bad_sector_moves: true, ..Default::default() };
            machine.disk.set_conditions(conditions);
            check(&store, 0..COUNT);
        } else {
            machine.mem.flip(&path, 100, 1).unwrap();
        }
        store.scrub().unwrap();
        settle(&machine, &store);
        check(&store, 0..COUNT);
        store.flush().unwrap();
        assert_protected(&machine.mem, &store);
        assert!(store.disks().unwrap().iter().all(|disk| disk.damaged.is_empty()));
    }
}

#[test]
fn what_a_reader_finds_is_healed_without_a_scrub() {
    let (machine, store) = filled(mirrored());
    machine.mem.flip(&store.segments().unwrap()[1].path, 100, 1).unwrap();
    assert_eq!(survivors(&store).errors.len(), 1);
    assert_eq!(protection(&store), Protection::Degraded, "only the mirror has that record");
    settle(&machine, &store);
    check(&store, 0..COUNT);
    assert_eq!(protection(&store), Protection::Protected);
}

#[test]
fn an_opening_after_a_crash_heals_the_records_that_it_reads() {
    let (machine, store) = filled(mirrored());
    let machine = restarted(&machine, machine.mem.kill());
    machine.mem.flip(&store.segments().unwrap()[2].path, 100, 1).unwrap();
    check(&machine.open(options()), 0..COUNT);
}

#[test]
fn a_repair_gives_up_no_record_that_a_mirror_has() {
    let (machine, store) = filled(mirrored());
    machine.mem.flip(&store.segments().unwrap()[1].path, 100, 1).unwrap();
    store.close().unwrap();
    let mut found = Verification::on(machine.mem.clone(), fixed_clock(), ROOT, &options()).unwrap();
    found.run().unwrap();
    let plan = RepairPlan::of(&found).unwrap();
    assert!(matches!(plan.actions(), [RepairAction::Heal { .. }]), "{:?}", plan.actions());
    plan.apply().unwrap();
    check_sound(&machine.mem);
    check(&machine.open(options()), 0..COUNT);
}

#[test]
fn a_repair_heals_a_stand_in_from_its_second_mirror() {
    let (machine, store) = filled(mirrored());
    machine.mem.lose(&mount_of(&store.segments().unwrap()[1].path));
    settle(&machine, &store);
    machine.clock.advance(GRACE_MS);
    settle(&machine, &store);
    store.close().unwrap();
    let options = options().allow_offline(true);
    let reader = machine.open(options.clone().read_only(true));
    machine.mem.flip(&reader.segments().unwrap()[1].path, 100, 1).unwrap();
    let mut found = Verification::on(machine.mem.clone(), fixed_clock(), ROOT, &options).unwrap();
    found.run().unwrap();
    let plan = RepairPlan::of(&found).unwrap();
    assert!(matches!(plan.actions(), [RepairAction::Heal { .. }]), "{:?}", plan.actions());
    plan.apply().unwrap();
    check(&machine.open(options), 0..COUNT);
}

/// The opening checks that record, and would otherwise refuse the log.
#[test]
fn an_opening_heals_the_last_record_of_a_closed_store() {
    let (machine, store) = filled(mirrored());
    let last = try_append(&store, COUNT).unwrap().position;
    let segment = store.segments().unwrap().into_iter().rfind(|one| one.base <= last).unwrap();
    store.close().unwrap();
    machine.mem.flip(&segment.path, last - segment.base + 100, 1).unwrap();
    check(&machine.open(options()), 0..COUNT + 1);
}

#[test]
fn a_mirror_that_the_scrub_has_rejected_is_replaced_after_a_restart_too() {
    let (machine, store) = filled(mirrored());
    let mirror = mirror_of(machine.mem.as_ref(), &store.segments().unwrap()[0].path);
    machine.mem.flip(&mirror, 100, 1).unwrap();
    store.scrub().unwrap();
    assert_ne!(protection(&store), Protection::Protected, "the mover has not run yet");
    let machine = restarted(&machine, machine.mem.crash(&mut || false));
    let store = machine.open(options());
    assert_ne!(protection(&store), Protection::Protected);
    settle(&machine, &store);
    assert_protected(&machine.mem, &store);
}

#[test]
fn a_store_that_has_lost_its_options_stays_protected() {
    let (machine, store) = filled(mirrored());
    store.close().unwrap();
    machine.mem.lose(&Path::new(ROOT).join(".spanlog/policy"));
    let store = machine.open(options());
    append(&store, COUNT..2 * COUNT);
    store.flush().unwrap();
    settle(&machine, &store);
    assert_eq!(protection(&store), Protection::Protected);
}

/// The root then says that more is durable than that file has.
#[test]
fn an_older_copy_of_the_last_mirror_is_completed() {
    let (machine, store) = filled(mirrored());
    let mirror = mirror_of(machine.mem.as_ref(), &store.segments().unwrap().pop().unwrap().path);
    let older = machine.mem.read(&mirror).unwrap().unwrap();
    append(&store, COUNT..COUNT + 1);
    store.close().unwrap();
    assert!(mirror_files(machine.mem.as_ref()).contains(&mirror), "the segment has not ended");
    machine.mem.write(&mirror, &older);
    let store = machine.open(options());
    append(&store, COUNT + 1..COUNT + 2);
    store.flush().unwrap();
    settle(&machine, &store);
    assert_protected(&machine.mem, &store);
}

/// ext4 does that after an error.
#[test]
fn a_disk_that_has_become_read_only_can_be_drained() {
    let (machine, store) = filled(mirrored().move_rate(0));
    machine.mem.set_read_only(Path::new(DIRS[1]), true);
    machine.probe_after(&store, 1000);
    store.drain(DIRS[1]).unwrap();
    store.remove_directory(DIRS[1]).unwrap();
    settle(&machine, &store);
    assert_eq!(protection(&store), Protection::Protected);
    check(&store, 0..COUNT);
}

#[test]
fn a_deleted_segment_is_replaced_by_its_mirror() {
    for number in [0, 2, 5] {
        let (machine, store) = filled(mirrored());
        let path = store.segments().unwrap().remove(number).path;
        store.close().unwrap();
        machine.mem.lose(&path);
        let store = machine.open(options());
        check(&store, 0..COUNT);
        settle(&machine, &store);
        assert_protected(&machine.mem, &store);
    }
}

#[test]
fn existing_segments_follow_a_change_of_the_option() {
    let (machine, store) = filled(options());
    store.configure(&Options::new().redundancy(Redundancy::Mirror)).unwrap();
    settle(&machine, &store);
    assert_protected(&machine.mem, &store);
    store.configure(&Options::new().redundancy(Redundancy::None)).unwrap();
    settle(&machine, &store);
    for dir in DIRS {
        assert_eq!(machine.mem.stat(&Path::new(dir).join(".spanlog")).unwrap(), None);
    }
    check(&store, 0..COUNT);
}

#[test]
fn retention_deletes_mirrors_with_their_segments() {
    let (machine, store) = filled(mirrored());
    assert_eq!(store.trim(Position::new(3 * 4096)).unwrap(), Position::new(3 * 4096));
    assert_protected(&machine.mem, &store);
}

#[test]
fn copies_stay_apart_through_a_drain_a_rebalancing_and_cold_disks() {
    let (machine, store) = filled(mirrored().cold_after(Duration::from_secs(3600)));
    store.drain("/d1").unwrap();
    store.remove_directory("/d1").unwrap();
    assert_eq!(files(machine.mem.as_ref(), Path::new("/d1")), []);
    settle(&machine, &store);
    assert_protected(&machine.mem, &store);
    assert_eq!(store.drain("/d0").unwrap_err().kind(), ErrorKind::Invalid);

    store.add_directory(&DirectoryOptions::new("/d1")).unwrap();
    store.rebalance().unwrap();
    assert!(store.segments().unwrap().iter().any(|segment| segment.path.starts_with("/d1")));
    assert_protected(&machine.mem, &store);

    for cold in ["/c0", "/c1"] {
        machine.mem.set_capacity(Path::new(cold), 1 << 30);
        store.add_directory(&DirectoryOptions::new(cold).role(Role::Cold)).unwrap();
    }
    machine.clock.advance(2 * 3_600_000);
    settle(&machine, &store);
    assert_protected(&machine.mem, &store);
    let oldest = store.segments().unwrap().remove(0).path;
    let mut mounts = [mount_of(&mirror_of(machine.mem.as_ref(), &oldest)), mount_of(&oldest)];
    mounts.sort();
    assert_eq!(mounts, [Path::new("/c0"), Path::new("/c1")]);
    check(&store, 0..COUNT);
}

/// The room on the large disk is of no use once the small ones are full.
#[test]
fn unequal_disks_stay_protected_while_retention_makes_room() {
    let machine = Machine::default();
    for dir in &DIRS[1..] {
        machine.mem.set_capacity(Path::new(dir), 1 << 20);
    }
    let store = machine.open(mirrored().segment_size(1 << 15));
    for round in 0..100 {
        append(&store, 100 * round..100 * (round + 1));
        store.flush().unwrap();
        machine.probe_after(&store, 11_000);
        store.run(Task::Clean).unwrap();
        assert_eq!(protection(&store), Protection::Protected, "round {round}");
    }
    assert!(store.watermarks().unwrap().start > Position::ZERO);
}

#[test]
fn the_capacity_counts_the_mirrors() {
    let machine = Machine::default();
    let capacity = 8 << 20;
    let store = machine.open(mirrored().segment_size(0).capacity(capacity));
    for _ in 0..600 {
        store.append(&spanlog::Message::new("t", 0, &[7; 20_000])).unwrap();
        store.flush().unwrap();
        assert!(store.inspect().unwrap().store_bytes <= capacity);
    }
    assert!(store.watermarks().unwrap().start > Position::ZERO);
    assert_eq!(protection(&store), Protection::Protected);
}

const CAPACITY: u64 = 8 << 20;

fn append_large(store: &Store) {
    store.append_durable(&Message::new("t", 0, &[7; 20_000])).unwrap();
}

/// Returns a store that uses most of its capacity, and a directory that it does not write now.
fn nearly_full() -> (Machine, Store, &'static Path) {
    let machine = Machine::default();
    let store = machine.open(mirrored().segment_size(1 << 16).capacity(CAPACITY).move_rate(0));
    while store.inspect().unwrap().store_bytes < CAPACITY / 100 * 78 {
        append_large(&store);
    }
    let idle = DIRS.into_iter().map(Path::new).find(|dir| active_directory(&store) != *dir);
    (machine, store, idle.unwrap())
}

#[test]
fn the_capacity_counts_no_mirror_that_a_rebuild_replaces() {
    for is_reopened in [false, true] {
        let (machine, mut store, idle) = nearly_full();
        if is_reopened {
            store.close().unwrap();
        }
        machine.set_unmounted(Some(idle));
        if is_reopened {
            store = machine.open(bare_options().segment_size(1 << 16));
        }
        settle(&machine, &store);
        machine.clock.advance(GRACE_MS);
        settle(&machine, &store);
        assert_eq!(protection(&store), Protection::Protected);
        let bytes = store.inspect().unwrap().store_bytes;
        assert!(is_reopened || bytes > CAPACITY / 100 * 85, "all files exceed `force`");
        machine.end_faults();
        for _ in 0..5 {
            machine.probe_after(&store, 11_000);
            store.run(Task::Clean).unwrap();
            store.run(Task::Move).unwrap();
        }
        assert_eq!(store.watermarks().unwrap().start, Position::ZERO);
    }
}

#[test]
fn appends_leave_the_room_of_missing_mirrors_in_the_capacity() {
    let (machine, store, idle) = nearly_full();
    machine.set_unmounted(Some(idle));
    machine.probe_after(&store, 1000);
    while store.watermarks().unwrap().start == Position::ZERO {
        append_large(&store);
    }
    machine.end_faults();
    settle(&machine, &store);
    assert!(store.inspect().unwrap().store_bytes <= CAPACITY);
}

#[test]
fn a_rebuild_deletes_no_message_to_make_room() {
    let machine = Machine::default();
    for dir in DIRS {
        machine.mem.set_capacity(Path::new(dir), 1 << 20);
    }
    let store = machine.open(mirrored().segment_size(1 << 15));
    append(&store, 0..3400);
    store.flush().unwrap();
    assert_eq!(protection(&store), Protection::Protected);
    machine.shut_down(Path::new("/d1"));
    settle(&machine, &store);
    machine.clock.advance(GRACE_MS);
    for _ in 0..3 {
        settle(&machine, &store);
        store.run(Task::Clean).unwrap();
    }
    let report = store.inspect().unwrap().redundancy;
    assert_eq!(report.protection, Protection::Degraded);
    assert!(report.blocked.is_some(), "{report:?}");
    check(&store, 0..3400);
}

#[test]
fn a_truncation_is_not_undone_by_the_mirrors() {
    let (machine, store) = filled(mirrored());
    let end = store.watermarks().unwrap().appended;
    append(&store, COUNT..2 * COUNT);
    store.close().unwrap();
    Store::truncate_on(machine.disk.clone(), ROOT, &options(), end).unwrap();
    let store = machine.open(options());
    check(&store, 0..COUNT);
    settle(&machine, &store);
    assert_protected(&machine.mem, &store);
}

#[test]
fn the_record_of_valid_mirrors_survives_the_damage_of_any_copy() {
    let (machine, store) = filled(mirrored());
    store.close().unwrap();
    machine.mem.flip(&Path::new(ROOT).join(".spanlog/mirrors"), 12, 1).unwrap();
    machine.mem.lose(Path::new("/d0"));
    let store = machine.open(options());
    check(&store, 0..COUNT);
}

/// RocketMQ 4.9 refuses a log directory that has a subdirectory.
#[test]
fn mirrors_are_beside_a_directory_that_is_no_mount_point_and_are_destroyed_with_the_store() {
    let directories = ["/d0/log", "/d1/log"].into_iter();
    let given = directories.fold(bare_options(), Options::directory);
    let (machine, store) = filled(given.clone().redundancy(Redundancy::Mirror));
    assert_protected(&machine.mem, &store);
    for dir in ["/d0/log", "/d1/log"] {
        assert!(machine.mem.list(Path::new(dir)).unwrap().iter().all(|one| one.name.len() == 20));
    }
    store.close().unwrap();
    Store::destroy_on(machine.disk.clone(), ROOT, &given).unwrap();
    assert_eq!(files(machine.mem.as_ref(), Path::new("/")), []);
}
