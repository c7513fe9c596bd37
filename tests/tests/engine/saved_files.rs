//! What a truncation or a repair has saved counts as part of the store, and leaves with the log.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use spanlog::embedding::{Next, Task};
use spanlog::internal::disk::{Access, Disk, MemDisk};
use spanlog::repair::{RepairPlan, Verification};
use spanlog::{ErrorKind, Message, Options, Position, Store};
use spanlog_tests::fault_disk::{Conditions, FaultDisk};
use spanlog_tests::small_store::{ROOT, append, check, files, fixed_clock, open, options};

const MIB: u64 = 1 << 20;
const SEGMENT_BYTES: u64 = 4096;

fn saved_bytes(store: &Store) -> u64 {
    store.metrics().unwrap().files.saved_bytes
}

fn exists(disk: &MemDisk, path: &Path) -> bool {
    disk.stat(path).unwrap().is_some()
}

fn clean(store: &Store) {
    while store.run(Task::Clean).unwrap() == Next::Again {}
}

/// Returns a closed store with several segments, and their paths.
fn closed_store() -> (Arc<MemDisk>, Vec<PathBuf>) {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    append(&store, 0..80);
    let paths = store.segments().unwrap().into_iter().map(|segment| segment.path).collect();
    store.close().unwrap();
    (disk, paths)
}

/// Repairs a store, and returns the one file that this saves.
fn repair(disk: &Arc<MemDisk>) -> PathBuf {
    let mut verification = Verification::on(disk.clone(), fixed_clock(), ROOT, &options()).unwrap();
    verification.run().unwrap();
    let mut saved = RepairPlan::of(&verification).unwrap().apply().unwrap();
    assert_eq!(saved.len(), 1, "{saved:?}");
    saved.remove(0)
}

/// Returns a store in which a repair has replaced the second segment, and the old file.
fn with_file_aside() -> (Arc<MemDisk>, PathBuf) {
    let (disk, paths) = closed_store();
    let mut bytes = disk.read(&paths[1]).unwrap().unwrap();
    bytes.resize(2 * bytes.len(), 1);
    disk.replace(&paths[1], &bytes).unwrap();
    let aside = repair(&disk);
    (disk, aside)
}

/// Returns a store in which a repair has overwritten a record of the second segment, and the file
/// with its bytes.
fn with_saved_bytes() -> (Arc<MemDisk>, PathBuf) {
    let (disk, paths) = closed_store();
    disk.open(&paths[1], Access::Write).unwrap().write_at(90, b"damage").unwrap();
    let saved = repair(&disk);
    (disk, saved)
}

/// Returns a store whose only segment has lost 10 MiB to a truncation, and holds `kept` messages.
fn truncated_store(kept: usize) -> Arc<MemDisk> {
    let disk = Arc::new(MemDisk::new());
    let options = Options::new().segment_size(16 * MIB).background(false);
    let store = open(&disk, options.clone()).unwrap();
    let mut positions = Vec::new();
    for _ in 0..100 {
        positions.push(store.append(&Message::new("jobs", 0, &[7; 105_000])).unwrap().position);
    }
    store.close().unwrap();
    Store::truncate_on(disk.clone(), ROOT, &options, positions[kept]).unwrap();
    disk
}

#[test]
fn a_saved_file_counts_until_its_segment_is_deleted() {
    for (disk, path) in [with_file_aside(), with_saved_bytes()] {
        let bytes = disk.stat(&path).unwrap().unwrap().len.next_multiple_of(4096);
        let store = open(&disk, options()).unwrap();
        assert_eq!(saved_bytes(&store), bytes);
        assert_eq!(saved_bytes(&open(&disk, options().read_only(true)).unwrap()), bytes);
        store.trim(Position::new(SEGMENT_BYTES)).unwrap();
        assert!(exists(&disk, &path), "{} is not older than the log", path.display());
        store.trim(Position::new(2 * SEGMENT_BYTES)).unwrap();
        assert!(!exists(&disk, &path), "{} is left", path.display());
        assert_eq!(saved_bytes(&store), 0);
    }
}

#[test]
fn a_saved_file_can_be_deleted_by_hand_while_the_store_runs() {
    for (disk, path) in [with_file_aside(), with_saved_bytes()] {
        let store = open(&disk, options()).unwrap();
        disk.remove(&path).unwrap();
        store.run(Task::Probe).unwrap();
        assert_eq!(saved_bytes(&store), 0);
    }
}

/// An opening sets such a file aside by itself, after it has found the directories.
#[test]
fn a_duplicate_segment_counts_from_the_opening_that_sets_it_aside() {
    let (disk, paths) = closed_store();
    let twin = paths[0].with_file_name(paths[1].file_name().unwrap());
    disk.replace(&twin, &disk.read(&paths[1]).unwrap().unwrap()).unwrap();
    assert_eq!(saved_bytes(&open(&disk, options()).unwrap()), SEGMENT_BYTES);
}

#[test]
fn a_corrupt_journal_is_kept_as_long_as_the_last_segment() {
    let (disk, _) = closed_store();
    let store = open(&disk, options()).unwrap();
    store.set_state("key", Some(b"value")).unwrap();
    store.close().unwrap();
    let journal = Path::new(ROOT).join(".spanlog/journal");
    let len = disk.read(&journal).unwrap().unwrap().len();
    disk.replace(&journal, &vec![1; len]).unwrap();
    let saved = repair(&disk);
    let store = open(&disk, options()).unwrap();
    store.trim(store.watermarks().unwrap().appended).unwrap();
    assert!(exists(&disk, &saved));
    append(&store, 80..120);
    store.trim(store.watermarks().unwrap().appended).unwrap();
    assert!(!exists(&disk, &saved));
}

/// It may be a file of another store, which was copied there by mistake.
#[test]
fn a_file_that_was_never_a_segment_of_the_log_is_left_to_the_operator() {
    let (disk, paths) = closed_store();
    disk.replace(&paths[0].with_file_name(format!("{:020}", 5000)), &[1; 5000]).unwrap();
    let aside = repair(&disk);
    let store = open(&disk, options()).unwrap();
    assert_eq!(saved_bytes(&store), 0);
    store.trim(store.watermarks().unwrap().appended).unwrap();
    assert!(exists(&disk, &aside));
}

#[test]
fn a_file_that_an_operator_has_renamed_is_kept() {
    for (disk, path) in [with_file_aside(), with_saved_bytes()] {
        let renamed = PathBuf::from(format!("{}.keep", path.display()));
        disk.rename(&path, &renamed).unwrap();
        let store = open(&disk, options()).unwrap();
        store.trim(store.watermarks().unwrap().appended).unwrap();
        assert!(exists(&disk, &renamed));
    }
}

/// No cleaning could delete it, because the store does not open.
#[test]
fn a_repair_that_finds_no_space_saves_no_file() {
    let (disk, paths) = closed_store();
    disk.truncate(&paths[1], 3000).unwrap();
    let used = || disk.space(Path::new("/")).unwrap().used;
    let before = used();
    disk.set_capacity(Path::new("/"), before + SEGMENT_BYTES);
    let mut verification = Verification::on(disk.clone(), fixed_clock(), ROOT, &options()).unwrap();
    verification.run().unwrap();
    let error = RepairPlan::of(&verification).unwrap().apply().unwrap_err();
    assert_eq!((error.kind(), used()), (ErrorKind::Full, before));
}

/// An earlier store at the same path, or an earlier truncation, may have left it.
#[test]
fn a_saved_file_past_the_end_of_the_log_costs_no_message() {
    let (disk, _) = closed_store();
    disk.make_dir(Path::new("/d0.aside")).unwrap();
    let path = PathBuf::from(format!("/d0.aside/{:020}", 1000 * SEGMENT_BYTES));
    disk.replace(&path, &vec![1; 10 << 20]).unwrap();
    let store = open(&disk, options().capacity(8 * MIB)).unwrap();
    assert_eq!(saved_bytes(&store), 10 * MIB);
    append(&store, 80..120);
    clean(&store);
    check(&store, 0..120);
}

/// Retention never deletes the last segment, which would keep the store full for good.
#[test]
fn saved_records_do_not_prevent_a_smaller_capacity() {
    for kept in [0, 1] {
        let disk = truncated_store(kept);
        let store = open(&disk, Options::new().capacity(4 * MIB).background(false)).unwrap();
        assert!(saved_bytes(&store) > 9 * MIB);
        store.append(&Message::new("jobs", 0, b"tea")).unwrap();
        assert_eq!(saved_bytes(&store), 0);
        assert!(disk.space(Path::new("/")).unwrap().used < 4 * MIB);
    }
}

#[test]
fn a_saved_file_that_cannot_be_deleted_is_left_to_a_later_round() {
    let disk = Arc::new(FaultDisk::new(truncated_store(1)));
    let store = open(&disk, Options::new().capacity(4 * MIB).background(false)).unwrap();
    let saved = Path::new(ROOT).join(".spanlog/saved");
    let failing = files(disk.as_ref(), &saved).into_iter().map(|(path, _)| path).collect();
    disk.set_conditions(Conditions { failing, ..Conditions::default() });
    clean(&store);
    // Only the segment of the file was ended for it.
    assert_eq!(store.watermarks().unwrap().start, Position::new(16 * MIB));
    assert!(saved_bytes(&store) > 9 * MIB);
    store.append(&Message::new("jobs", 0, b"tea")).unwrap();
    disk.set_conditions(Conditions::default());
    store.clean(None).unwrap();
    assert_eq!(saved_bytes(&store), 0);
}
