//! Recovery after clean and unclean shutdowns. Acknowledged messages keep their offsets, and
//! truncated ones do not reappear.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use spanlog::embedding::Task;
use spanlog::internal::disk::{Disk, MemDisk};
use spanlog::report::Usage;
use spanlog::{ErrorKind, Store};
use spanlog_tests::small_store::{
    append, bare_options, check, cleaning_all_day, open, options, try_append,
};

const SEGMENT: usize = 4096;
const MESSAGES: u32 = 45;

/// Returns the path and the start position of segment `number`.
fn segment(store: &Store, number: usize) -> (PathBuf, u64) {
    let segment = &store.segments().unwrap()[number];
    (segment.path.clone(), segment.base.get())
}

/// Returns the possible contents of a new segment after a crash, if it had a record: only zeros,
/// the first bytes of the record's header, or an invalid header.
fn partial_segments(segment: &[u8]) -> [Vec<u8>; 3] {
    let zeros = vec![0; SEGMENT];
    let mut half = zeros.clone();
    half[..10].copy_from_slice(&segment[..10]);
    let mut wrong = zeros.clone();
    wrong[..16].fill(0xEE);
    [zeros, half, wrong]
}

#[test]
fn the_last_segment_may_be_incomplete_after_a_crash() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    let receipts: Vec<_> = (0..MESSAGES).map(|n| try_append(&store, n).unwrap()).collect();
    let (path, base) = segment(&store, store.segments().unwrap().len() - 1);
    let retained = receipts.iter().filter(|receipt| receipt.position.get() < base).count() as u32;
    assert!(0 < retained && retained < MESSAGES);
    for content in partial_segments(&disk.read(&path).unwrap().unwrap()) {
        let killed = Arc::new(disk.kill());
        killed.write(&path, &content);
        let store = open(&killed, bare_options()).unwrap();
        check(&store, 0..retained);
        append(&store, retained..2 * MESSAGES);
        let again = Arc::new(killed.kill());
        drop(store);
        check(&open(&again, bare_options()).unwrap(), 0..2 * MESSAGES);
    }
}

#[test]
fn an_incomplete_segment_in_the_middle_is_corrupt() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    append(&store, 0..MESSAGES);
    store.flush().unwrap();
    store.run(Task::Checkpoint).unwrap();
    let (path, _) = segment(&store, 1);
    let killed = Arc::new(disk.kill());
    for content in partial_segments(&disk.read(&path).unwrap().unwrap()) {
        let corrupt = Arc::new(killed.kill());
        corrupt.write(&path, &content);
        let error = open(&corrupt, bare_options()).unwrap_err();
        assert_eq!((error.kind(), error.path()), (ErrorKind::Corrupt, Some(path.as_path())));
    }
}

#[test]
fn a_store_keeps_its_original_segment_length() {
    for other in [4096, 16_384] {
        let disk = Arc::new(MemDisk::new());
        let store = open(&disk, options().segment_size(8192)).unwrap();
        append(&store, 0..MESSAGES);
        store.close().unwrap();
        let store = open(&disk, bare_options().segment_size(other)).unwrap();
        append(&store, MESSAGES..3 * MESSAGES);
        store.close().unwrap();
        let store = open(&disk, bare_options()).unwrap();
        check(&store, 0..3 * MESSAGES);
        assert!(
            store.segments().unwrap().iter().all(|segment| segment.len_bytes == 8192),
            "{other}"
        );
    }
}

#[test]
fn unindexed_messages_are_in_their_queue_after_a_reopen() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    append(&store, 0..5);
    store.wait_indexed().unwrap();
    append(&store, 5..MESSAGES);
    store.close().unwrap();
    let store = open(&disk, bare_options()).unwrap();
    assert!(store.recovery().was_clean);
    check(&store, 0..MESSAGES);
}

#[test]
fn repeated_power_failures_leave_no_gap() {
    let mut disk = Arc::new(MemDisk::new());
    let mut retained = 0;
    for round in 0..6 {
        let store = open(&disk, options()).unwrap();
        check(&store, 0..retained);
        append(&store, retained..retained + 20);
        store.flush().unwrap();
        retained += 20;
        // These messages are lost. Their lengths differ from the next ones, and some are indexed.
        append(&store, 1000 + round..1017 + round);
        store.wait_indexed().unwrap();
        append(&store, 2000..2005);
        disk = Arc::new(disk.crash(&mut || false));
    }
    let store = open(&disk, options()).unwrap();
    check(&store, 0..retained);
    let receipt = try_append(&store, retained).unwrap();
    assert_eq!(receipt.queue_offset.get(), u64::from(retained / 3));
}

#[test]
fn a_segment_may_be_moved_to_another_directory() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    append(&store, 0..MESSAGES);
    let (path, _) = segment(&store, 1);
    store.close().unwrap();
    let other_directories = ["/d0", "/d1", "/d2"].map(Path::new).into_iter();
    for dir in other_directories.filter(|dir| path.parent() != Some(dir)) {
        let moved = Arc::new(disk.kill());
        let to = dir.join(path.file_name().unwrap());
        moved.write(&to, &moved.read(&path).unwrap().unwrap());
        moved.lose(&path);
        let store = open(&moved, bare_options()).unwrap();
        append(&store, MESSAGES..2 * MESSAGES);
        check(&store, 0..2 * MESSAGES);
        assert_eq!(segment(&store, 1).0, to);
    }
}

/// Returns the segments in a directory.
fn segments_in(store: &Store, dir: &str) -> Vec<PathBuf> {
    let paths = store.segments().unwrap().into_iter().map(|segment| segment.path);
    paths.filter(|path| path.starts_with(dir)).collect()
}

#[test]
fn a_disk_above_its_threshold_gets_no_new_segment() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    append(&store, 0..MESSAGES);
    // The disk of the active segment becomes full.
    let (active, _) = segment(&store, store.segments().unwrap().len() - 1);
    let full = active.parent().unwrap().to_str().unwrap();
    store.set_usage(full, Usage::new(86, 14)).unwrap();
    let before = segments_in(&store, full);
    append(&store, MESSAGES..4 * MESSAGES);
    assert_eq!(segments_in(&store, full), before);
    assert!(store.segments().unwrap().len() > before.len() + 4);
    check(&store, 0..4 * MESSAGES);
}

#[test]
fn appends_are_refused_before_cleaning_has_ended() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, cleaning_all_day(options().retention(Duration::ZERO))).unwrap();
    append(&store, 0..10 * MESSAGES);
    store.wait_indexed().unwrap();
    let before = store.segments().unwrap().len();
    store.run(Task::Clean).unwrap();
    assert!(
        store.segments().unwrap().len() > before / 2,
        "a single step must not delete everything"
    );
    for dir in ["/d0", "/d1", "/d2"] {
        store.set_usage(dir, Usage::new(92, 8)).unwrap();
    }
    assert_eq!(try_append(&store, 0).unwrap_err().kind(), ErrorKind::Full);
}
