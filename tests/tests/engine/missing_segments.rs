//! Missing segments: every position and offset is assigned only once, and a store can continue
//! without a directory that is permanently lost.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use spanlog::config::Role;
use spanlog::embedding::Task;
use spanlog::internal::disk::{Access, Disk, MemDisk};
use spanlog::repair::{FindingKind, RepairAction, RepairPlan, Verification};
use spanlog::{ErrorKind, Position, Store};
use spanlog_tests::fault_disk::{Conditions, FaultDisk};
use spanlog_tests::small_store::{
    NOW_MS, QUEUES, ROOT, TOPIC, append, bare_options, check, files, fixed_clock, forget_end, open,
    open_at, options, survivors, try_append,
};

use crate::active_disk::active_directory;
use crate::known_faults::abandon;

const MESSAGES: u32 = 45;

const DIRS: [&str; 3] = ["/d0", "/d1", "/d2"];

/// A disk with a complete store, and the store's state.
struct TestStore {
    disk: MemDisk,
    end: Position,
    next_offsets: Vec<u64>,
    /// Path of the last segment.
    last: PathBuf,
}

impl TestStore {
    /// Creates a store that was closed, or killed before the first checkpoint.
    fn new(is_closed: bool) -> Self {
        let disk = Arc::new(MemDisk::new());
        let store = open(&disk, options()).unwrap();
        append(&store, 0..MESSAGES);
        store.wait_indexed().unwrap();
        if is_closed {
            store.close().unwrap();
        }
        Self {
            disk: disk.kill(),
            end: store.watermarks().unwrap().appended,
            next_offsets: next_offsets(&store),
            last: store.segments().unwrap().last().unwrap().path.clone(),
        }
    }

    fn without(&self, path: &Path) -> Arc<MemDisk> {
        let remaining = self.disk.kill();
        remaining.lose(path);
        Arc::new(remaining)
    }

    /// Restores a directory with its original files.
    fn restore(&self, dir: &Path, remaining: &MemDisk) {
        remaining.make_dir(dir).unwrap();
        for (path, _) in files(&self.disk, dir) {
            remaining.write(&path, &self.disk.read(&path).unwrap().unwrap());
        }
        remaining.set_label(dir, self.disk.label(dir).unwrap().as_deref()).unwrap();
    }

    /// Checks that new messages get new positions and the next offset of their queue.
    #[track_caller]
    fn check_appends(&self, store: &Store) {
        for number in MESSAGES..MESSAGES + QUEUES {
            let receipt = try_append(store, number).unwrap();
            let next_offset = self.next_offsets[(number % QUEUES) as usize];
            assert!(receipt.position >= self.end, "position {}", receipt.position);
            assert_eq!(receipt.queue_offset.get(), next_offset);
        }
        store.wait_indexed().unwrap();
        let found = survivors(store);
        assert!(found.numbers.ends_with(&[MESSAGES, MESSAGES + 1, MESSAGES + 2]), "{found:?}");
    }
}

fn next_offsets(store: &Store) -> Vec<u64> {
    (0..QUEUES).map(|queue| store.bounds(TOPIC, queue).unwrap().unwrap().max.get()).collect()
}

/// Returns the messages that are readable without a directory.
fn readable_without(original: &TestStore, dir: &Path) -> Vec<u32> {
    let store = open(&original.without(dir), bare_options().allow_offline(true)).unwrap();
    survivors(&store).numbers
}

/// Regression test: the first open refused appends, but the close recorded a clean shutdown at the
/// end of the remaining segments. After the second open, positions and offsets were assigned again.
#[test]
fn appends_fail_while_the_end_of_the_log_is_missing() {
    for is_closed in [true, false] {
        let original = TestStore::new(is_closed);
        let dir = original.last.parent().unwrap();
        let remaining = original.without(dir);
        for _ in 0..3 {
            forget_end(&remaining);
            let store = open(&remaining, bare_options().allow_offline(true)).unwrap();
            let error = try_append(&store, MESSAGES).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Offline, "{error}");
            store.close().unwrap();
        }
        original.restore(dir, &remaining);
        let store = open(&remaining, bare_options()).unwrap();
        check(&store, 0..MESSAGES);
        original.check_appends(&store);
    }
}

#[test]
fn allow_offline_does_not_keep_the_log_from_continuing() {
    for is_closed in [true, false] {
        let original = TestStore::new(is_closed);
        let dir = original.last.parent().unwrap();
        let remaining = original.without(dir);
        let store = open(&remaining, bare_options().allow_offline(true)).unwrap();
        append(&store, MESSAGES..MESSAGES + 5);
        store.close().unwrap();
        original.restore(dir, &remaining);
        check(&open(&remaining, bare_options()).unwrap(), 0..MESSAGES + 5);
    }
}

/// If all directories exist, only the watermarks and the queues show that the last segment is
/// missing.
#[test]
fn a_missing_last_segment_is_detected_and_can_be_abandoned() {
    let original = TestStore::new(true);
    let remaining = original.without(&original.last);
    assert_eq!(open(&remaining, bare_options()).unwrap_err().kind(), ErrorKind::Offline);
    for _ in 0..2 {
        let store = open(&remaining, bare_options().allow_offline(true)).unwrap();
        assert_eq!(try_append(&store, MESSAGES).unwrap_err().kind(), ErrorKind::Offline);
        store.close().unwrap();
    }
    let mut verification =
        Verification::on(Arc::clone(&remaining) as Arc<_>, fixed_clock(), ROOT, &bare_options())
            .unwrap();
    verification.run().unwrap();
    let missing = verification.findings().iter().find(|found| found.kind == FindingKind::Missing);
    let range = missing.unwrap().range.clone().unwrap();
    assert_eq!(range.end, original.end);
    let plan = RepairPlan::of(&verification).unwrap();
    assert!(plan.actions().contains(&RepairAction::Abandon { range }), "{:?}", plan.actions());
    plan.apply().unwrap();
    original.check_appends(&open(&remaining, bare_options()).unwrap());
}

/// Regression test: the log continued after the earlier range, at positions that it had assigned.
#[test]
fn an_earlier_abandoned_range_does_not_hide_that_the_end_is_missing() {
    let repair = |disk: &Arc<MemDisk>| {
        let mut verification =
            Verification::on(Arc::clone(disk) as Arc<_>, fixed_clock(), ROOT, &bare_options())
                .unwrap();
        verification.run().unwrap();
        RepairPlan::of(&verification).unwrap().apply().unwrap();
    };
    for loses_all in [false, true] {
        let mut original = TestStore::new(true);
        let remaining = original.without(&original.last);
        repair(&remaining);
        let store = open(&remaining, bare_options()).unwrap();
        append(&store, 0..MESSAGES);
        store.wait_indexed().unwrap();
        let mut lost = store.segments().unwrap();
        lost.retain(|segment| loses_all || original.end <= segment.base);
        original.end = store.watermarks().unwrap().appended;
        original.next_offsets = next_offsets(&store);
        store.close().unwrap();
        for segment in lost {
            remaining.lose(&segment.path);
        }

        assert_eq!(open(&remaining, bare_options()).unwrap_err().kind(), ErrorKind::Offline);
        for _ in 0..2 {
            let store = open(&remaining, bare_options().allow_offline(true)).unwrap();
            assert_eq!(try_append(&store, MESSAGES).unwrap_err().kind(), ErrorKind::Offline);
            store.close().unwrap();
        }
        repair(&remaining);
        original.check_appends(&open(&remaining, bare_options()).unwrap());
    }
}

/// Regression test: the directory of a dead disk could not be removed from the store.
#[test]
fn an_offline_directory_can_be_removed() {
    for (is_closed, dir) in [true, false].into_iter().flat_map(|c| DIRS.map(|dir| (c, dir))) {
        println!("closed: {is_closed}, without {dir}");
        let mut original = TestStore::new(is_closed);
        let dir = Path::new(dir);
        let readable = readable_without(&original, dir);
        for last in MESSAGES - QUEUES..MESSAGES {
            if !is_closed && (original.last.starts_with(dir) || !readable.contains(&last)) {
                // The first message of the queue has reserved 16 more offsets.
                original.next_offsets[(last % QUEUES) as usize] = 17;
            }
        }
        assert!(!readable.is_empty() && readable.len() < MESSAGES as usize);
        let remaining = original.without(dir);
        let store = open(&remaining, bare_options().allow_offline(true)).unwrap();
        store.remove_directory(dir).unwrap();
        store.close().unwrap();

        let store = open(&remaining, bare_options()).unwrap();
        let found = survivors(&store);
        assert_eq!((found.numbers, found.errors.len()), (readable, 0), "{:?}", found.errors);
        original.check_appends(&store);
        store.close().unwrap();
        let mut verification = Verification::on(
            Arc::clone(&remaining) as Arc<_>,
            fixed_clock(),
            ROOT,
            &bare_options(),
        )
        .unwrap();
        verification.run().unwrap();
        assert!(verification.is_sound(), "{:?}", verification.findings());
        assert!(RepairPlan::of(&verification).unwrap().is_empty());
    }
}

#[test]
fn a_log_may_start_in_an_abandoned_range() {
    let disk = TestStore::new(true).without(Path::new("/d1"));
    let store = open(&disk, bare_options().allow_offline(true)).unwrap();
    store.remove_directory("/d1").and_then(|()| store.close()).unwrap();
    let store = open(&disk, bare_options()).unwrap();
    assert_eq!(store.trim(Position::new(4096)).unwrap().get(), 4096);
    store.close().unwrap();
    let mut verification = Verification::on(disk, fixed_clock(), ROOT, &bare_options()).unwrap();
    verification.run().unwrap();
    assert!(verification.is_sound(), "{:?}", verification.findings());
}

#[test]
fn a_missing_end_is_reported_in_a_killed_store_that_has_another_gap() {
    let original = TestStore::new(true);
    let disk = original.without(Path::new("/d1/00000000000000004096"));
    let store = open(&disk, bare_options().allow_offline(true)).unwrap();
    append(&store, MESSAGES..3 * MESSAGES);
    store.wait_indexed().and_then(|()| store.run(Task::Checkpoint)).unwrap();
    let last = store.segments().unwrap().pop().unwrap();
    let killed = Arc::new(disk.kill());
    killed.lose(&last.path);
    let mut verification = Verification::on(killed, fixed_clock(), ROOT, &bare_options()).unwrap();
    verification.run().unwrap();
    let mut ranges = verification.findings().iter().filter_map(|found| found.range.clone());
    assert!(ranges.any(|range| range.start == last.base), "{:?}", verification.findings());
}

#[test]
fn a_store_without_segments_can_lose_another_directory() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    append(&store, 0..3);
    store.set_role("/d1", Role::Draining).and_then(|()| store.close()).unwrap();
    for dir in ["/d0", "/d2"] {
        disk.lose(Path::new(dir));
        let store = open(&disk, bare_options().allow_offline(true)).unwrap();
        store.set_role("/d2", Role::Draining).unwrap();
        store.remove_directory(dir).and_then(|()| store.close()).unwrap();
        open(&disk, bare_options()).unwrap();
    }
    let store = open(&disk, bare_options()).unwrap();
    store.set_role("/d1", Role::ReadWrite).unwrap();
    assert_eq!(try_append(&store, 0).unwrap().queue_offset.get(), 1);
}

/// Regression test: the operating system reports from its cache that the directory of a dead disk
/// exists, but reading it fails. The store could not be opened, even with `allow_offline`.
#[test]
fn a_disk_that_died_while_mounted_is_offline() {
    let original = TestStore::new(true);
    let dir = Path::new(DIRS.into_iter().find(|dir| !original.last.starts_with(dir)).unwrap());
    let faults = Arc::new(FaultDisk::new(Arc::new(original.disk.kill())));
    faults.kill_disk(dir);
    let store = open(&faults, bare_options()).unwrap();
    assert!(store.disks().unwrap().iter().all(|disk| disk.offline.is_some() == (disk.path == dir)));
    assert!(!survivors(&store).numbers.is_empty());
    original.check_appends(&store);
}

/// Regression test: after a disk failure, the segment was moved and its old file was deleted. After
/// a restart the old file existed again, and opening failed because of two different files for one
/// segment.
#[test]
fn a_deleted_segment_file_may_reappear() {
    let disk = Arc::new(MemDisk::new());
    for dir in DIRS {
        disk.set_capacity(Path::new(dir), 1 << 30);
    }
    let store = open(&disk, options()).unwrap();
    append(&store, 0..3);
    let old = store.segments().unwrap().last().unwrap().path.clone();
    let stale = disk.read(&old).unwrap().unwrap();
    disk.set_read_only(old.parent().unwrap(), true);
    append(&store, 3..6);
    store.flush().unwrap();
    store.close().unwrap();
    disk.set_read_only(old.parent().unwrap(), false);
    for round in 6..9 {
        let store = open(&disk, bare_options()).unwrap();
        check(&store, 0..round);
        append(&store, round..round + 1);
        store.close().unwrap();
        assert_eq!(disk.stat(&old).unwrap(), None);
        disk.write(&old, &stale);
    }
}

/// Regression test: a machine without a hardware clock starts in 1970. Retention considered the
/// segments of that time expired, and all segments before them.
#[test]
fn segments_do_not_expire_after_the_clock_stepped_back() {
    let disk = Arc::new(MemDisk::new());
    for (now_ms, numbers) in [(NOW_MS, 0..3), (1000, 3..45), (NOW_MS + 60_000, 45..90)] {
        let store = open_at(&disk, options(), now_ms).unwrap();
        append(&store, numbers);
        store.close().unwrap();
    }
    let store = open_at(&disk, options(), NOW_MS + 120_000).unwrap();
    store.clean_round(None, 1).unwrap();
    assert_eq!(store.watermarks().unwrap().start, Position::ZERO);
    check(&store, 0..90);
}

#[test]
fn a_log_may_end_in_an_abandoned_range() {
    let disk = TestStore::new(true).without(Path::new("/d2"));
    let store = open(&disk, bare_options().allow_offline(true)).unwrap();
    ["/d0", "/d1"].iter().for_each(|dir| store.set_role(dir, Role::Draining).unwrap());
    store.remove_directory("/d2").and_then(|()| store.close()).unwrap();
    open(&disk, bare_options()).unwrap().close().unwrap();
    let mut verification = Verification::on(disk, fixed_clock(), ROOT, &bare_options()).unwrap();
    verification.run().unwrap();
    assert!(verification.is_sound(), "{:?}", verification.findings());
}

/// Returns the disk of a store that was closed or killed after `count` messages, and the directory
/// to which its first segment has moved after three of them. The old file is still in `/d0`.
fn with_stale_file(count: u32, is_closed: bool) -> (Arc<MemDisk>, PathBuf) {
    let mem = Arc::new(MemDisk::new());
    let disk = Arc::new(FaultDisk::new(mem.clone()));
    let store = open(&disk, options()).unwrap();
    append(&store, 0..3);
    disk.kill_disk(Path::new("/d0"));
    store.flush().unwrap();
    let copy_dir = store.segments().unwrap()[0].path.parent().unwrap().to_owned();
    store.set_role(&copy_dir, Role::Cold).unwrap();
    append(&store, 3..count);
    store.flush().unwrap();
    if is_closed {
        store.close().unwrap();
    }
    (Arc::new(mem.kill()), copy_dir)
}

#[test]
fn the_copy_of_a_failed_segment_returns_with_its_disk() {
    for (count, is_closed) in [(6, false), (6, true), (MESSAGES, false), (MESSAGES, true)] {
        let (mem, copy_dir) = with_stale_file(count, is_closed);
        let disk = Arc::new(FaultDisk::new(mem));
        disk.set_conditions(Conditions { unmounted: Some(copy_dir), ..Conditions::default() });
        open(&disk, bare_options().allow_offline(true)).unwrap().close().unwrap();
        disk.set_conditions(Conditions::default());
        check(&open(&disk, bare_options()).unwrap(), 0..count);
    }
}

/// Seed 16007036. The old file ends where the segment has moved, which looked like a torn write.
#[test]
fn a_failed_file_whose_copy_is_lost_does_not_end_the_log() {
    for is_closed in [false, true] {
        let (disk, copy_dir) = with_stale_file(MESSAGES, is_closed);
        disk.lose(&copy_dir);
        let store = open(&disk, bare_options().allow_offline(true)).unwrap();
        assert_eq!(store.remove_directory("/d0").unwrap_err().kind(), ErrorKind::Invalid);
        store.remove_directory(&copy_dir).unwrap();
        assert!(survivors(&store).numbers.starts_with(&[0, 1, 2]), "the old file has them");
        append(&store, MESSAGES..MESSAGES + 3);
        store.close().unwrap();
        let store = open(&disk, bare_options()).unwrap();
        let later: Vec<_> = (20..MESSAGES + 3).collect();
        assert!(survivors(&store).numbers.ends_with(&later));
        assert_eq!(files(disk.as_ref(), Path::new("/d0.aside")).len(), 1);
    }
}

/// Otherwise an operator would wipe its disk.
#[test]
fn a_directory_is_needed_exactly_while_it_has_a_stale_file() {
    for has_file in [true, false] {
        let (disk, copy_dir) = with_stale_file(MESSAGES, true);
        if !has_file {
            open(&disk, bare_options()).unwrap().close().unwrap();
        }
        disk.lose(&copy_dir);
        let reader = open(&disk, bare_options().allow_offline(true).read_only(true)).unwrap();
        assert_eq!(reader.disks().unwrap()[0].still_needed.is_some(), has_file);
        let store = open(&disk, bare_options().allow_offline(true)).unwrap();
        let refusal = store.drain("/d0").err().map(|error| error.kind());
        assert_eq!(refusal, has_file.then_some(ErrorKind::Offline));
        store.remove_directory(&copy_dir).unwrap();
        assert_eq!(store.disks().unwrap()[0].still_needed, None);
    }
}

#[test]
fn a_failed_file_with_a_bad_sector_stops_no_opening() {
    let (mem, copy_dir) = with_stale_file(MESSAGES, true);
    mem.lose(&copy_dir);
    let disk = Arc::new(FaultDisk::new(Arc::new(mem.crash(&mut || false))));
    let bad_sector = Some((format!("/d0/{:020}", 0).into(), 0));
    disk.set_conditions(Conditions { bad_sector, ..Conditions::default() });
    let store = open(&disk, bare_options().allow_offline(true)).unwrap();
    assert_eq!(survivors(&store).numbers.last(), Some(&(MESSAGES - 1)));
}

/// Kills a store in which only the first message is durable, and changes its state while a segment
/// is offline. Returns the disk and the path of that segment.
fn used_without_unflushed_segment(number: usize) -> (Arc<MemDisk>, PathBuf) {
    let mem = Arc::new(MemDisk::new());
    let store = open(&mem, options()).unwrap();
    append(&store, 0..1);
    store.wait_indexed().unwrap();
    store.run(Task::Checkpoint).unwrap();
    append(&store, 1..MESSAGES);
    let path = store.segments().unwrap().remove(number).path;
    let mem = Arc::new(mem.kill());
    forget_end(&mem);
    let disk = Arc::new(FaultDisk::new(mem.clone()));
    let unmounted = path.parent().map(Path::to_owned);
    disk.set_conditions(Conditions { unmounted, ..Conditions::default() });
    let store = open(&disk, bare_options().allow_offline(true)).unwrap();
    store.set_state("vote", Some(b"1")).unwrap();
    store.close().unwrap();
    (mem, path)
}

/// The flush of the later segments says nothing about the one that was offline.
#[test]
fn a_segment_that_returns_unflushed_is_flushed_and_indexed() {
    for number in 0..3 {
        let (disk, _) = used_without_unflushed_segment(number);
        open(&disk, bare_options()).unwrap().close().unwrap();
        check(&open(&Arc::new(disk.crash(&mut || false)), bare_options()).unwrap(), 0..MESSAGES);
    }
}

/// A power failure can keep a later segment and lose a write to an earlier one.
#[test]
fn a_segment_that_returns_torn_ends_the_log_and_undoes_no_change() {
    for number in 0..2 {
        let (disk, path) = used_without_unflushed_segment(number);
        disk.open(&path, Access::Write).unwrap().zero(1024, 4096).unwrap();
        let store = open(&disk, bare_options()).unwrap();
        assert_eq!(store.state("vote").unwrap().unwrap(), b"1");
        let count = survivors(&store).numbers.len() as u32;
        assert!((1..MESSAGES).contains(&count));
        append(&store, count..MESSAGES);
        store.close().unwrap();
        check(&open(&disk, bare_options()).unwrap(), 0..MESSAGES);
    }
}

/// Kills a store with 60 messages, of which the offset table has the `saved` ones, and flips a
/// position in the last queue. Returns where the log continues without its last directory.
fn abandoned_end(saved: u32, flipped: Option<u64>) -> Position {
    let disk = Arc::new(MemDisk::new());
    append(&open(&disk, options()).unwrap(), 0..saved);
    let store = open(&disk, options()).unwrap();
    append(&store, saved..60);
    store.wait_indexed().unwrap();
    let last = active_directory(&store);
    let appended = store.watermarks().unwrap().appended;
    let disk = Arc::new(disk.kill());
    if let Some(offset) = flipped {
        let queue = Path::new(ROOT).join(format!("consumequeue/{TOPIC}/2/{:020}", 0));
        disk.flip(&queue, 20 * offset + 4, 0x10).unwrap();
    }
    forget_end(&disk);
    let end = abandon(&disk, &last).watermarks().unwrap().appended;
    assert!(appended <= end, "positions are assigned twice");
    end
}

#[test]
fn a_flipped_position_in_a_queue_does_not_move_the_end_of_the_log() {
    for (saved, offset) in [(60, 0), (60, 18), (60, 19), (30, 9), (30, 17), (57, 18)] {
        assert_eq!(abandoned_end(saved, Some(offset)), abandoned_end(saved, None), "{offset}");
    }
}

/// Nothing else has these positions, so the log continues after all that they could have been.
#[test]
fn a_flipped_position_after_the_last_checkpoint_costs_at_most_ten_segments() {
    let end = abandoned_end(30, None);
    for offset in [18, 19] {
        assert!(abandoned_end(30, Some(offset)) <= end + 10 * 4096, "{offset}");
    }
}
