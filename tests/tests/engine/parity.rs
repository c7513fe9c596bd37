//! The option `redundancy=parity`: as safe as mirrors, for a fraction of the space
//! (`docs/design/redundancy.md`).

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use spanlog::config::{DirectoryOptions, Redundancy, Role};
use spanlog::embedding::{Next, Task};
use spanlog::internal::disk::Disk;
use spanlog::internal::{DescribeOptions, Limits, describe_file};
use spanlog::repair::FileKind;
use spanlog::report::Protection;
use spanlog::{CursorOptions, ErrorKind, Message, Options, Position, ReadLimits, Store};
use spanlog_tests::fault_disk::Conditions;
use spanlog_tests::machine::Machine;
use spanlog_tests::small_store::{
    ROOT, TOPIC, append, bare_options, check, cleaning_all_day, files, survivors,
};

use crate::active_disk::check_sound;
use crate::losses::{back_up, update_backup};
use crate::mirrors::{
    GRACE_MS, mirror_files, mount_of, protection, restarted, restore_mirrors, settle,
};

const SEGMENT_BYTES: u64 = 16_384;
/// They fill about twenty segments.
const COUNT: u32 = 1100;

fn disk(number: usize) -> PathBuf {
    PathBuf::from(format!("/d{number}"))
}

fn with_disks(count: usize, bytes: u64) -> (Machine, Options) {
    let machine = Machine::default();
    let mut options = bare_options().segment_size(SEGMENT_BYTES).queue_file_size(4000);
    for dir in (0..count).map(disk) {
        machine.mem.set_capacity(&dir, bytes);
        options = options.directory(dir);
    }
    (machine, options.redundancy(Redundancy::Parity))
}

/// Returns a store on so many disks whose groups have two members fewer, but at least two.
fn filled(disks: usize, change: impl FnOnce(Options) -> Options) -> (Machine, Store) {
    let (machine, options) = with_disks(disks, 1 << 30);
    let store = machine.open(change(options));
    append(&store, 0..COUNT);
    store.flush().unwrap();
    rebuild(&machine, &store);
    (machine, store)
}

/// Runs the background steps until after the grace period.
fn rebuild(machine: &Machine, store: &Store) {
    settle(machine, store);
    machine.clock.advance(GRACE_MS);
    settle(machine, store);
}

/// Returns the parities in order, each with the positions of its group.
fn parities(machine: &Machine) -> Vec<(Range<u64>, PathBuf)> {
    let mut found = Vec::new();
    for (path, _) in files(machine.mem.as_ref(), Path::new("/")) {
        if let Some(name) = path.file_name().unwrap().to_str().unwrap().strip_suffix(".parity") {
            found.push((name[..20].parse().unwrap()..name[21..].parse().unwrap(), path));
        }
    }
    found.sort_by_key(|(group, _)| group.start);
    found
}

fn path_of(store: &Store, number: usize) -> PathBuf {
    store.segments().unwrap().remove(number).path
}

/// Asserts that each segment has either a mirror or the right parity, all on different disks.
#[track_caller]
fn assert_protected(machine: &Machine, store: &Store) {
    let report = store.inspect().unwrap().redundancy;
    assert_eq!(report.protection, Protection::Protected, "{report:?}");
    let read = |path: &Path| machine.mem.read(path).unwrap().unwrap();
    let mut segments = store.segments().unwrap();
    for (group, path) in parities(machine) {
        let mut disks = BTreeSet::from([mount_of(&path)]);
        let mut sum = vec![0; SEGMENT_BYTES as usize];
        for member in segments.extract_if(.., |one| group.contains(&one.base.get())) {
            assert!(disks.insert(mount_of(&member.path)), "{path:?} and {member:?}");
            sum.iter_mut().zip(read(&member.path)).for_each(|(sum, byte)| *sum ^= byte);
        }
        assert_eq!((disks.len() as u64 - 1) * SEGMENT_BYTES, group.end - group.start, "{path:?}");
        assert!(read(&path)[4096..].starts_with(&sum), "{path:?}");
    }
    let mirrors = mirror_files(machine.mem.as_ref());
    assert_eq!(mirrors.len(), segments.len(), "{mirrors:?}");
    for segment in segments {
        let mirror = mirrors.iter().find(|one| one.file_stem() == segment.path.file_stem());
        assert_ne!(mount_of(mirror.unwrap()), mount_of(&segment.path));
    }
}

fn spoil_sector(machine: &Machine, path: PathBuf, at: u64) {
    let bad_sector = Some((path, at));
    let conditions = Conditions { bad_sector, bad_sector_moves: true, ..Default::default() };
    machine.disk.set_conditions(conditions);
}

#[test]
fn finished_segments_exchange_their_mirrors_for_a_parity() {
    for (disks, members) in [(2, 0), (3, 2), (4, 2), (6, 4)] {
        let (machine, store) = filled(disks, |options| options);
        assert_protected(&machine, &store);
        let groups = parities(&machine);
        assert_eq!(groups.first().map_or(0, |(group, _)| group.end), members * SEGMENT_BYTES);
        assert!(members == 0 || mirror_files(machine.mem.as_ref()).len() as u64 <= members + 1);
        rebuild(&machine, &store);
        assert!(groups.iter().all(|(_, path)| machine.disk.changes_of(path) == 0));
        assert_eq!(parities(&machine), groups);
    }
}

#[test]
fn twelve_disks_need_at_most_twelve_percent_more_space() {
    let (machine, options) = with_disks(12, 1 << 30);
    let store = machine.open(options.segment_size(128 << 10).move_rate(0));
    for _ in 0..1500 {
        store.append(&Message::new(TOPIC, 0, &vec![7; 120 << 10])).unwrap();
        store.flush().unwrap();
        store.run(Task::Move).unwrap();
    }
    settle(&machine, &store);
    assert_eq!(protection(&store), Protection::Protected);
    let all = files(machine.mem.as_ref(), Path::new("/")).into_iter();
    let extra = all.filter(|(path, _)| path.parent().unwrap().ends_with("mirror"));
    let extra_bytes: u64 = extra.map(|(_, len)| len).sum();
    let files = store.inspect().unwrap().files;
    assert!(extra_bytes * 100 <= files.log_bytes * 12, "{extra_bytes}, {files:?}");
    assert!(extra_bytes.abs_diff(files.mirror_bytes) < 256 << 10, "{extra_bytes}, {files:?}");
}

#[test]
fn reads_continue_at_once_whichever_disk_dies() {
    for (number, zero_copy) in (0..6).map(|number| (number, number % 2 == 1)) {
        let (machine, store) = filled(6, |options| options.zero_copy(zero_copy));
        let reader = machine.open(bare_options().read_only(true));
        let failing = vec![disk(number)];
        let shut_down = failing.clone();
        let conditions = Conditions { failing, shut_down, is_evicted: true, ..Default::default() };
        machine.disk.set_conditions(conditions);
        if !zero_copy {
            check(&store, 0..COUNT);
        }
        machine.probe_after(&store, 1000);
        check(&store, 0..COUNT);
        reader.refresh().unwrap();
        check(&reader, 0..COUNT);
        assert_eq!(store.losses().unwrap(), []);
        assert_ne!(protection(&store), Protection::Protected);
    }
}

#[test]
fn each_disk_may_die_with_the_power_and_is_rebuilt_on_the_others() {
    for (disks, number) in [3, 6].into_iter().flat_map(|all| (0..all).map(move |one| (all, one))) {
        println!("disk {number} of {disks}");
        let (machine, _store) = filled(disks, |options| options);
        let machine = restarted(&machine, machine.mem.crash(&mut || false));
        machine.mem.lose(&disk(number));
        check(&machine.open(bare_options().read_only(true)), 0..COUNT);
        let store = machine.open(bare_options());
        check(&store, 0..COUNT);
        if number % 2 == 0 {
            store.remove_directory(disk(number)).unwrap();
        }
        rebuild(&machine, &store);
        assert_eq!(protection(&store), Protection::Protected);
        if number % 2 == 1 {
            store.remove_directory(disk(number)).unwrap();
            settle(&machine, &store);
        }
        assert_protected(&machine, &store);
        check(&store, 0..COUNT);
        store.close().unwrap();
        check_sound(&machine.mem);
    }
}

#[test]
fn disks_may_die_one_after_the_other_until_two_are_left() {
    let (machine, store) = filled(6, |options| options);
    for dead in 1..=4 {
        machine.shut_down_all(&Vec::from_iter((0..dead).map(disk)));
        rebuild(&machine, &store);
        assert_eq!(protection(&store), Protection::Protected, "{dead} are dead");
        check(&store, 0..COUNT);
    }
}

#[test]
fn a_rebuild_of_mirrors_writes_most_disks_at_once_and_keeps_to_its_rate() {
    let (machine, store) = filled(8, |options| options.redundancy(Redundancy::None));
    append(&store, COUNT..3 * COUNT);
    store.flush().unwrap();
    store.configure(&Options::new().redundancy(Redundancy::Mirror).move_rate(40_960)).unwrap();
    let mut most = 0;
    while protection(&store) != Protection::Protected {
        let before = mirror_files(machine.mem.as_ref()).len();
        let Next::At(due_ms) = store.run(Task::Move).unwrap() else { continue };
        let completed = mirror_files(machine.mem.as_ref()).len() - before;
        assert!(due_ms >= machine.clock.now_ms() + 100 * completed.saturating_sub(1) as i64);
        most = most.max(completed);
    }
    assert!(most >= 6, "{most} mirrors in one step");
}

#[test]
fn a_rebuild_reads_the_next_bytes_of_a_group_while_it_writes() {
    const STEP_BYTES: u64 = 128 << 10;
    let (machine, options) = with_disks(4, 1 << 30);
    let store = machine.open(options.segment_size(2 * STEP_BYTES).move_rate(10 * STEP_BYTES));
    for _ in 0..18 {
        store.append(&Message::new(TOPIC, 0, &vec![7; 120 << 10])).unwrap();
    }
    store.flush().unwrap();
    settle(&machine, &store);
    machine.mem.lose(&disk(1));
    machine.probe_after(&store, 1000);
    store.remove_directory(disk(1)).unwrap();
    let is_half_done = (0..100).any(|_| {
        store.run(Task::Move).unwrap();
        store.moves().unwrap().copied_bytes == STEP_BYTES
    });
    assert!(is_half_done);
    let before = machine.disk.read_bytes();
    store.run(Task::Move).unwrap();
    assert_eq!(store.moves().unwrap().moved_segments, 1);
    let bytes = machine.disk.read_bytes() - before;
    assert!(bytes < 2 * STEP_BYTES, "{bytes} bytes are more than the comparison needs");
}

/// The disk has members of groups, parities and mirrors.
#[test]
fn the_buffers_of_a_rebuild_do_not_grow_with_the_segments() {
    const BODY_BYTES: usize = 120 << 10;
    // A stripe, and a record that reaches beyond it.
    const MAX_BUFFER_BYTES: usize = (1 << 20) + 2 * BODY_BYTES;
    for segment_bytes in [2 << 20, 4 << 20] {
        let machine = Machine::with_limits(Limits { step_bytes: 256 << 10, ..Limits::DEFAULT });
        machine.mem.set_capacity(&disk(3), 1 << 30);
        let (_, options) = with_disks(4, 1 << 30);
        let store = machine.open(options.segment_size(segment_bytes).move_rate(0));
        while store.segments().unwrap().len() < 10 {
            store.append(&Message::new(TOPIC, 0, &vec![7; BODY_BYTES])).unwrap();
            store.flush().unwrap();
        }
        store.rebalance().unwrap();
        assert!(!parities(&machine).is_empty());
        let _ = machine.disk.take_longest_buffer();
        machine.mem.lose(&disk(1));
        machine.probe_after(&store, 1000);
        store.remove_directory(disk(1)).unwrap();
        store.rebalance().unwrap();
        assert_eq!(protection(&store), Protection::Protected);
        let longest = machine.disk.take_longest_buffer();
        assert!((1..=MAX_BUFFER_BYTES).contains(&longest), "{longest} of {segment_bytes} bytes");
    }
}

#[test]
fn a_short_outage_changes_no_group() {
    let (machine, store) = filled(6, |options| options);
    let before = (parities(&machine), path_of(&store, 1));
    machine.set_unmounted(Some(&mount_of(&before.1)));
    settle(&machine, &store);
    assert_eq!(protection(&store), Protection::Degraded);
    check(&store, 0..COUNT);
    machine.end_faults();
    settle(&machine, &store);
    assert_eq!(parities(&machine)[..before.0.len()], before.0);
    assert_eq!(path_of(&store, 1), before.1);
    assert_protected(&machine, &store);
}

#[test]
fn an_outage_that_only_the_probe_has_seen_changes_no_segment() {
    let (machine, store) = filled(6, |options| options);
    let before = path_of(&store, 1);
    machine.set_unmounted(Some(&mount_of(&before)));
    machine.probe_after(&store, 1000);
    assert_ne!(path_of(&store, 1), before);
    machine.end_faults();
    for _ in 0..10 {
        machine.probe_after(&store, 10_000);
    }
    store.run(Task::Move).unwrap();
    assert_eq!(path_of(&store, 1), before);
}

#[test]
fn two_missing_disks_hide_only_the_groups_that_have_both_and_only_until_one_returns() {
    for is_reopened in [false, true] {
        let (machine, mut store) = filled(6, |options| options);
        let both = [0, 1].map(|number| mount_of(&path_of(&store, number)));
        let segments = store.segments().unwrap();
        let is_hit = |path: &Path| both.contains(&mount_of(path));
        let mut hidden_bytes = 0;
        for (group, parity) in parities(&machine) {
            let members = segments.iter().filter(|one| group.contains(&one.base.get()));
            let hit = members.filter(|member| is_hit(&member.path)).count() as u64;
            if hit + u64::from(is_hit(&parity)) == 2 {
                hidden_bytes += hit * SEGMENT_BYTES;
            }
        }
        let grouped_end = Position::new(parities(&machine).last().unwrap().0.end);
        machine.shut_down(&both[0]);
        machine.probe_after(&store, 1000);
        machine.shut_down_all(&both);
        machine.probe_after(&store, 1000);
        if is_reopened {
            drop(store.close());
            store = machine.open(bare_options());
        }
        let losses = store.losses().unwrap();
        assert!(losses.iter().all(|loss| loss.is_offline));
        let bytes = |range: &Range<Position>| range.end.min(grouped_end).since(range.start);
        assert_eq!(losses.iter().map(|loss| bytes(&loss.positions)).sum::<u64>(), hidden_bytes);
        rebuild(&machine, &store);
        machine.shut_down(&both[0]);
        rebuild(&machine, &store);
        check(&store, 0..COUNT);
        assert_eq!(protection(&store), Protection::Protected);
    }
}

#[test]
fn a_disk_that_returns_brings_back_what_was_removed_with_another_one() {
    let (machine, store) = filled(6, |options| options);
    let both = [0, 1].map(|number| mount_of(&path_of(&store, number)));
    machine.shut_down(&both[1]);
    machine.probe_after(&store, 1000);
    machine.shut_down_all(&both);
    machine.mem.lose(&both[0]);
    machine.probe_after(&store, 1000);
    store.remove_directory(&both[0]).unwrap();
    rebuild(&machine, &store);
    machine.end_faults();
    rebuild(&machine, &store);
    rebuild(&machine, &store);
    check(&store, 0..COUNT);
    assert_protected(&machine, &store);
}

#[test]
fn a_dead_disk_and_a_flipped_bit_cost_only_one_block_and_yield_no_wrong_byte() {
    // A copy may lack at most an eighth of its segment.
    let (machine, store) = filled(6, |options| options.segment_size(2 * SEGMENT_BYTES));
    back_up(&machine.mem, &store, "/backup");
    let dead = mount_of(&path_of(&store, 0));
    machine.mem.flip(&parities(&machine)[0].1, 4096 + 5000, 1).unwrap();
    machine.mem.lose(&dead);
    machine.shut_down(&dead);
    for _ in 0..2 {
        machine.probe_after(&store, 1000);
        let missing = COUNT - survivors(&store).numbers.len() as u32;
        assert!((10..25).contains(&missing), "{missing}");
        rebuild(&machine, &store);
    }
    assert_eq!(protection(&store), Protection::Protected);
    store.restore("/backup").unwrap();
    check(&store, 0..COUNT);
}

#[test]
fn flipped_bits_and_bad_sectors_heal_in_members_and_in_parities() {
    let places = [(false, 100), (false, 9000), (true, 5), (true, 9000), (true, 20_490)];
    for ((in_parity, at), is_sector) in
        places.into_iter().flat_map(|one| [(one, false), (one, true)])
    {
        println!("in the parity: {in_parity}, at {at}, a sector: {is_sector}");
        let (machine, store) = filled(6, |options| options);
        let path = if in_parity { parities(&machine).remove(0).1 } else { path_of(&store, 2) };
        if is_sector {
            spoil_sector(&machine, path, at / 4096 * 4096);
            check(&store, 0..COUNT);
        } else {
            machine.mem.flip(&path, at, 1).unwrap();
        }
        store.scrub().unwrap();
        settle(&machine, &store);
        assert_protected(&machine, &store);
        assert!(store.disks().unwrap().iter().all(|disk| disk.damaged.is_empty()));
        // Only this shows that its header and its checksums are right.
        machine.shut_down(&mount_of(&path_of(&store, 2)));
        machine.probe_after(&store, 1000);
        check(&store, 0..COUNT);
    }
}

/// A drain ends the active segment early.
#[test]
fn a_scrub_reads_little_of_the_hole_in_a_short_member() {
    let (machine, options) = with_disks(4, 1 << 30);
    let store = machine.open(options.segment_size(1 << 20).move_rate(0));
    append(&store, 0..10);
    store.set_role(disk(0), Role::Draining).unwrap();
    store.run(Task::Move).unwrap();
    store.set_role(disk(0), Role::ReadWrite).unwrap();
    for _ in 0..90 {
        store.append(&Message::new("long", 0, &vec![7; 100 << 10])).unwrap();
    }
    store.flush().unwrap();
    rebuild(&machine, &store);
    assert_eq!(parities(&machine)[0].0.start, 0);
    let before = machine.disk.read_bytes();
    store.scrub().unwrap();
    let bytes = machine.disk.read_bytes() - before;
    assert!(bytes < 40 << 20, "{bytes}");
    assert_eq!(protection(&store), Protection::Protected);
}

#[test]
fn bytes_after_a_padding_may_change() {
    let (machine, store) = filled(6, |options| options);
    machine.mem.flip(&path_of(&store, 1), SEGMENT_BYTES - 1, 1).unwrap();
    machine.shut_down(&mount_of(&path_of(&store, 0)));
    machine.probe_after(&store, 1000);
    check(&store, 0..COUNT);
}

#[test]
fn damage_is_healed_before_the_mirror_gives_way_to_a_parity() {
    let (machine, store) = filled(6, |options| options.redundancy(Redundancy::Mirror));
    machine.mem.flip(&path_of(&store, 1), 100, 1).unwrap();
    store.configure(&Options::new().redundancy(Redundancy::Parity)).unwrap();
    rebuild(&machine, &store);
    check(&store, 0..COUNT);
    assert_protected(&machine, &store);
}

#[test]
fn existing_segments_follow_each_change_of_the_option() {
    let (machine, store) = filled(6, |options| options.redundancy(Redundancy::None));
    for redundancy in ["parity", "mirror", "parity"] {
        let was_protected = protection(&store) == Protection::Protected;
        store.configure(&Options::new().redundancy(redundancy.parse().unwrap())).unwrap();
        for _ in 0..100 {
            store.run(Task::Move).unwrap();
            assert!(!was_protected || protection(&store) == Protection::Protected);
        }
        assert_protected(&machine, &store);
        assert_eq!(parities(&machine).is_empty(), redundancy == "mirror");
    }
    store.configure(&Options::new().redundancy(Redundancy::None)).unwrap();
    settle(&machine, &store);
    assert_eq!((parities(&machine), mirror_files(machine.mem.as_ref())), (vec![], vec![]));
}

#[test]
fn retention_deletes_whole_groups_and_keeps_one_for_a_single_job() {
    let (machine, store) = filled(6, cleaning_all_day);
    let group = Position::new(4 * SEGMENT_BYTES);
    assert_eq!(store.trim(Position::new(group.get() - 1)).unwrap(), Position::ZERO);
    assert_eq!(store.trim(group + 3 * SEGMENT_BYTES).unwrap(), group);
    assert_protected(&machine, &store);

    let cursor = store.cursor(TOPIC, "billing", CursorOptions::new().ordered(true)).unwrap();
    let limits = ReadLimits::new().max_messages(1);
    for _ in 0..350 {
        let delivery = cursor.poll(limits, Duration::ZERO).unwrap();
        cursor.ack(delivery.iter().next().unwrap().lease()).unwrap();
    }
    machine.clock.advance(100 * 3_600_000);
    let start = store.plan_clean(false).unwrap().start.unwrap();
    assert_eq!(start, group + group.get());
    for _ in 0..5 {
        store.run(Task::Clean).unwrap();
        assert_eq!(protection(&store), Protection::Protected);
    }
    assert!(store.watermarks().unwrap().start >= start);
}

/// One round cannot move those of the first member, and no deletion follows the second round.
#[test]
fn delayed_messages_leave_all_members_of_an_expired_group() {
    let (machine, options) = with_disks(6, 1 << 30);
    let store = machine.open(cleaning_all_day(options));
    let delayed = Message::new("later", 0, &[1; 3000]).delay(Duration::from_secs(30 * 86_400));
    for _ in 0..4 {
        store.append(&delayed).unwrap();
    }
    append(&store, 0..100);
    assert!(store.append(&delayed).unwrap().position.get() > SEGMENT_BYTES);
    append(&store, 100..COUNT);
    store.flush().unwrap();
    rebuild(&machine, &store);
    machine.clock.advance(100 * 3_600_000);
    for _ in 0..20 {
        store.clean_round(None, 1).unwrap();
    }
    assert!(store.watermarks().unwrap().start.get() >= 4 * SEGMENT_BYTES);
    assert_eq!(store.delayed(None, usize::MAX).unwrap().len(), 5);
}

#[test]
fn full_disks_and_a_capacity_keep_their_parities_while_retention_makes_room() {
    for capacity in [0, 16 << 20] {
        let (machine, options) = with_disks(6, if capacity == 0 { 3 << 20 } else { 1 << 30 });
        let store = machine.open(options.segment_size(128 << 10).capacity(capacity));
        for number in 0..800 {
            store.append(&Message::new(TOPIC, 0, &vec![7; 60 << 10])).unwrap();
            store.flush().unwrap();
            machine.probe_after(&store, 11_000);
            store.run(Task::Clean).unwrap();
            store.run(Task::Move).unwrap();
            let inspection = store.inspect().unwrap();
            assert_eq!(inspection.redundancy.protection, Protection::Protected, "{number}");
            assert!(capacity == 0 || inspection.store_bytes <= capacity);
        }
        assert!(store.watermarks().unwrap().start > Position::ZERO);
        let files = store.inspect().unwrap().files;
        assert!(files.mirror_bytes * 100 < files.log_bytes * 40, "{files:?}");
    }
}

#[test]
fn unequal_disks_keep_their_parities_while_retention_makes_room() {
    let (machine, options) = with_disks(6, 3 << 20);
    for (number, bytes) in [(3, 4 << 20), (4, 6 << 20), (5, 12 << 20)] {
        machine.mem.set_capacity(&disk(number), bytes);
    }
    let store = machine.open(options.segment_size(128 << 10));
    for number in 0..800 {
        store.append(&Message::new(TOPIC, 0, &vec![7; 60 << 10])).unwrap();
        store.flush().unwrap();
        machine.probe_after(&store, 11_000);
        store.run(Task::Clean).unwrap();
        store.run(Task::Move).unwrap();
        assert_eq!(protection(&store), Protection::Protected, "{number}");
    }
    assert!(store.watermarks().unwrap().start > Position::ZERO);
    assert!(!parities(&machine).is_empty());
    store.close().unwrap();
    for number in 0..6 {
        let rest = restarted(&machine, machine.mem.kill());
        rest.mem.lose(&disk(number));
        let reader = rest.open(bare_options().read_only(true));
        assert_eq!(reader.losses().unwrap(), [], "disk {number}");
    }
}

/// The first drain has a disk to spare for each group, and the second has none.
#[test]
fn no_step_of_a_drain_or_a_rebalancing_leaves_a_segment_unprotected() {
    let (machine, store) = filled(6, |options| options);
    let run_steps = || {
        for _ in 0..200 {
            machine.probe_after(&store, 200);
            store.run(Task::Move).unwrap();
            assert_eq!(protection(&store), Protection::Protected);
        }
    };
    for dir in [disk(1), disk(4)] {
        store.set_role(&dir, Role::Draining).unwrap();
        run_steps();
        store.remove_directory(&dir).unwrap();
        assert_eq!(files(machine.mem.as_ref(), &dir), []);
        assert_protected(&machine, &store);
    }
    store.add_directory(&DirectoryOptions::new(disk(1))).unwrap();
    store.rebalance().unwrap();
    assert!(store.segments().unwrap().iter().any(|segment| segment.path.starts_with(disk(1))));
    assert_protected(&machine, &store);
    store.drain(disk(0)).unwrap();
    check(&store, 0..COUNT);
}

/// These are the calls of `spanlog disks replace`.
#[test]
fn a_rebalancing_counts_what_the_rebuild_adds() {
    for redundancy in [Redundancy::Mirror, Redundancy::Parity] {
        let (machine, store) = filled(4, |options| options.redundancy(redundancy).move_rate(0));
        machine.mem.lose(&disk(1));
        machine.probe_after(&store, 1000);
        machine.mem.set_capacity(&disk(4), 1 << 30);
        store.add_directory(&DirectoryOptions::new(disk(4))).unwrap();
        store.remove_directory(disk(1)).unwrap();
        store.rebalance().unwrap();
        assert_protected(&machine, &store);
        assert_eq!(store.plan_rebalance().unwrap(), [], "{redundancy:?}");
    }
}

#[test]
fn groups_follow_their_members_to_any_number_of_cold_disks() {
    for cold in [1, 2, 3, 6] {
        println!("{cold} cold disks");
        let (machine, store) = filled(5, |options| options.cold_after(Duration::from_secs(3600)));
        for dir in (0..cold).map(|number| PathBuf::from(format!("/c{number}"))) {
            machine.mem.set_capacity(&dir, 1 << 30);
            store.add_directory(&DirectoryOptions::new(dir).role(Role::Cold)).unwrap();
        }
        machine.clock.advance(2 * 3_600_000);
        for _ in 0..400 {
            machine.probe_after(&store, 200);
            store.run(Task::Move).unwrap();
            assert_eq!(protection(&store), Protection::Protected);
        }
        assert_protected(&machine, &store);
        let is_cold = |path: &Path| path.to_str().unwrap().starts_with("/c");
        assert!((0..15).all(|number| is_cold(&path_of(&store, number))));
        let groups = parities(&machine);
        // The three members of these groups leave none of three disks to their parity.
        assert!(groups.iter().all(|(_, path)| is_cold(path)) || cold == 3, "{groups:?}");
        assert_eq!(groups.is_empty(), cold < 3);
        check(&store, 0..COUNT);
    }
}

#[test]
fn a_truncation_is_not_undone_by_a_parity() {
    let (machine, store) = filled(6, |options| options);
    let end = store.watermarks().unwrap().appended;
    append(&store, COUNT..2 * COUNT);
    store.flush().unwrap();
    settle(&machine, &store);
    store.close().unwrap();
    Store::truncate_on(machine.disk.clone(), ROOT, &bare_options(), end).unwrap();
    let store = machine.open(bare_options());
    check(&store, 0..COUNT);
    settle(&machine, &store);
    assert_protected(&machine, &store);
}

#[test]
fn a_void_parity_is_set_aside_while_a_member_is_missing() {
    let (machine, store) = filled(4, |options| options);
    let (_, parity) = parities(&machine).remove(0);
    let member = mount_of(&path_of(&store, 1));
    let bytes = machine.mem.read(&parity).unwrap();
    store.close().unwrap();
    let snapshot = machine.mem.kill();
    let options = bare_options().segment_size(SEGMENT_BYTES).queue_file_size(4000);
    machine.open(options.clone()).close().unwrap();
    restore_mirrors(&machine.mem, &snapshot, mount_of(&parity).to_str().unwrap());
    machine.set_unmounted(Some(&member));
    let _store = machine.open(options.allow_offline(true));
    assert_eq!(machine.mem.read(&parity).unwrap(), None);
    let kept = files(machine.mem.as_ref(), &mount_of(&parity));
    assert!(kept.iter().any(|(path, _)| machine.mem.read(path).unwrap() == bytes));
}

#[test]
fn a_backup_needs_no_rebuild_but_a_broker_does() {
    let (machine, store) = filled(6, |options| options);
    machine.mem.lose(&disk(1));
    machine.probe_after(&store, 1000);
    store.remove_directory(disk(1)).unwrap();
    update_backup(&machine.mem, &store, "/backup");
    let backup = Options::new().read_only(true);
    let backup = Store::open_on(machine.disk.clone(), machine.clock.clone(), "/backup", backup);
    check(&backup.unwrap(), 0..COUNT);
    assert_eq!(store.hand_over().unwrap_err().kind(), ErrorKind::Offline);
    store.close().unwrap();
    let store = machine.open(bare_options().move_rate(0));
    store.rebalance().unwrap();
    assert_protected(&machine, &store);
    store.hand_over().unwrap();
    store.close().unwrap();
    Store::destroy_on(machine.disk.clone(), ROOT, &bare_options()).unwrap();
    assert_eq!(parities(&machine), []);
}

#[test]
fn a_parity_of_the_wrong_length_is_replaced() {
    let (machine, store) = filled(6, |options| options);
    store.close().unwrap();
    machine.mem.replace(&parities(&machine)[1].1, b"short").unwrap();
    let store = machine.open(bare_options());
    settle(&machine, &store);
    assert_protected(&machine, &store);
}

#[test]
fn a_dump_shows_each_block_of_a_parity_and_finds_its_damage() {
    let (machine, _store) = filled(4, |options| options);
    let (_, path) = parities(&machine).remove(1);
    let dump = || {
        let options = DescribeOptions::default();
        let elements = describe_file(machine.mem.as_ref(), &path, FileKind::Segment, options);
        Vec::from_iter(elements.unwrap().map(Result::unwrap))
    };
    let damaged = || Vec::from_iter(dump().iter().filter_map(|one| one.damage.as_ref()?.offset()));
    let elements = dump();
    assert_eq!(Vec::from_iter(elements.iter().map(|one| one.at / 4096)), [0, 1, 2, 3, 4]);
    assert_eq!(elements[0].fields.iter().filter(|(name, _)| *name == "member").count(), 2);
    assert_eq!(damaged(), [0_u64; 0]);
    machine.mem.flip(&path, 9000, 1).unwrap();
    assert_eq!(damaged(), [8192]);
    machine.mem.flip(&path, 12, 1).unwrap();
    assert_eq!(damaged(), [0]);
}
