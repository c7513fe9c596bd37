//! What the indexes, the counts and the reports say about messages that no longer exist.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use spanlog::internal::disk::MemDisk;
use spanlog::jobs::JobState;
use spanlog::{CursorOptions, Message, ReadLimits};
use spanlog_tests::small_store::{
    ROOT, TOPIC, append, bare_options, files, open, options, survivors,
};

use crate::active_disk::{active_directory, check_sound};
use crate::known_faults::{abandon, copy, open_backup};

#[test]
fn a_crash_leaves_no_trace_in_the_key_index_of_a_restored_store() {
    let disk = Arc::new(MemDisk::new());
    append(&open(&disk, options()).unwrap(), 0..6);
    let store = open(&disk, options()).unwrap();
    copy(&store, &open_backup(&disk, "/backup")).unwrap();
    let directory = active_directory(&store);
    let disk = Arc::new(disk.kill());
    // The header has the store time of a message that the crash has taken.
    let (index, _) = files(disk.as_ref(), &Path::new(ROOT).join("index")).remove(0);
    disk.flip(&index, 15, 1).unwrap();
    abandon(&disk, &directory).close().unwrap();
    open(&disk, bare_options()).unwrap().restore("/backup").unwrap();
    check_sound(&disk);
}

#[test]
fn an_index_file_does_not_outlive_the_crash_that_has_taken_its_messages() {
    let disk = Arc::new(MemDisk::new());
    let _store = open(&disk, options()).unwrap();
    let disk = Arc::new(disk.kill());
    let dir = Path::new(ROOT).join("index");
    disk.write(&dir.join("20231114221320000"), &[0; 100]);
    open(&disk, options()).unwrap().close().unwrap();
    assert_eq!(files(disk.as_ref(), &dir), []);
}

#[test]
fn the_lag_counts_only_messages_that_exist() {
    for delivered in [1, 30, 100] {
        let disk = Arc::new(MemDisk::new());
        let store = open(&disk, options()).unwrap();
        append(&store, 0..100);
        let cursor = store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap();
        cursor.poll(ReadLimits::new().max_messages(delivered), Duration::ZERO).unwrap();
        copy(&store, &open_backup(&disk, "/backup")).unwrap();
        store.close().unwrap();
        let store = abandon(&disk, Path::new("/d1"));
        let cursor = store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap();
        let count = survivors(&store).numbers.len();
        assert_eq!(cursor.lag().unwrap().messages, count as u64);
        assert_eq!(store.job_counts(TOPIC, "workers").unwrap().ready, count as u64);
        assert_eq!(store.jobs(TOPIC, "workers", JobState::Ready, 1000).unwrap().len(), count);
        store.restore("/backup").unwrap();
        assert_eq!(cursor.lag().unwrap().messages, 100);
    }
}

/// The rebuilt queues have no message before the lost ones, as if retention had deleted those.
#[test]
fn the_first_message_of_a_queue_is_reported_as_lost_after_a_rebuild() {
    for (has_end, openings) in [(true, 0), (true, 2), (false, 0), (false, 2)] {
        let disk = Arc::new(MemDisk::new());
        let store = open(&disk, options()).unwrap();
        let put = |topic| store.append(&Message::new(topic, 0, b"")).unwrap();
        let begin_segment = || store.append(&Message::new("filler", 0, &[0; 3000])).unwrap();
        begin_segment();
        put("rare");
        put("deleted");
        let start = begin_segment().position;
        assert_eq!(store.trim(start).unwrap(), start);
        begin_segment();
        put("rare");
        put("once");
        let lost = active_directory(&store);
        if has_end {
            begin_segment();
            put("rare");
        }
        store.close().unwrap();
        disk.lose(&lost);
        disk.lose(&Path::new(ROOT).join("consumequeue"));
        for _ in 0..openings {
            open(&disk, bare_options().allow_offline(true)).unwrap().close().unwrap();
        }
        abandon(&disk, &lost).close().unwrap();
        let losses = open(&disk, bare_options()).unwrap().losses().unwrap();
        let rows = losses.iter().flat_map(|loss| &loss.queues);
        let rows: Vec<_> =
            rows.map(|row| (&*row.topic, row.offsets.start.get(), row.messages)).collect();
        let expected = [("filler", 2, 1), ("once", 0, 1), ("rare", 1, 1)];
        assert_eq!(rows, expected, "{has_end}, {openings}");
    }
}
