//! Tests that show the entries of `tests/known-faults.md` which the simulation excuses. Each is
//! named after the correct behavior, and moves to the tests of its subject when its fault is fixed.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use spanlog::config::Role;
use spanlog::disk::{Clock, MemDisk};
use spanlog::embedding::Task;
use spanlog::repair::StoreCopy;
use spanlog::{CursorOptions, Message, ReadLimits, Result, Store};
use spanlog_tests::fault_disk::{Conditions, FaultDisk};
use spanlog_tests::known_faults::known_fault;
use spanlog_tests::small_store::{
    NOW_MS, QUEUES, ROOT, TOPIC, append, bare_options, files, open, options, survivors, try_append,
};

fn open_backup(disk: &Arc<MemDisk>, root: &str) -> Store {
    let options = bare_options().deliver(false);
    Store::open_on(disk.clone(), Arc::new(Clock::manual(NOW_MS)), root, options).unwrap()
}

fn copy(source: &Store, target: &Store) -> Result<()> {
    let mut copy = StoreCopy::new(source, target)?;
    while copy.step()?.is_some() {}
    Ok(())
}

fn trim_all(store: &Store) {
    store.trim(store.watermarks().unwrap().appended).unwrap();
}

fn active_directory(store: &Store) -> PathBuf {
    store.segments().unwrap().last().unwrap().path.parent().unwrap().to_owned()
}

/// Loses a directory of the closed store, and returns the store that has abandoned it.
fn abandon(disk: &Arc<MemDisk>, dir: &Path) -> Store {
    disk.lose(dir);
    let store = open(disk, bare_options().allow_offline(true)).unwrap();
    store.remove_directory(dir).unwrap();
    store
}

/// Returns a store that was restored from a backup which never got some expired messages.
fn store_with_unused_offsets(disk: &Arc<MemDisk>) -> Store {
    let first = open(&Arc::new(MemDisk::new()), options()).unwrap();
    let backup = open_backup(&Arc::new(MemDisk::new()), "/old");
    append(&first, 0..6);
    copy(&first, &backup).unwrap();
    append(&first, 6..60);
    trim_all(&first);
    append(&first, 60..120);
    copy(&first, &backup).unwrap();
    let store = open(disk, options()).unwrap();
    copy(&backup, &store).unwrap();
    store
}

fn with_id(id: &str) -> Message<'_> {
    Message::new(TOPIC, 0, b"pay").id(id)
}

#[test]
fn a_deleted_topic_leaves_no_files() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    store.append(&Message::new("brief", 0, b"one")).unwrap();
    store.delete_topic("brief", false).unwrap();
    append(&store, 0..60);
    trim_all(&store);
    store.close().unwrap();
    let left = files(disk.as_ref(), &Path::new(ROOT).join("consumequeue/brief"));
    known_fault("deleted-topics-keep-files", left.is_empty());
}

#[test]
fn each_failed_job_of_a_full_store_gets_a_dead_letter() {
    let disk = Arc::new(MemDisk::new());
    disk.set_capacity(Path::new("/"), 4 << 20);
    let options = bare_options().segment_size(1 << 16).queue_file_size(20_000).key_index(false);
    let store = open(&disk, options).unwrap();
    let cursor = store.cursor(TOPIC, "workers", CursorOptions::new().max_attempts(1)).unwrap();
    let mut accepted = 0;
    while store.append(&Message::new(TOPIC, 0, &[1; 1000])).is_ok() {
        accepted += 1;
    }
    let reason = "x".repeat(1000);
    for _ in 0..accepted {
        for job in &cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap() {
            cursor.nack(job.lease(), Duration::ZERO, Some(&reason)).unwrap();
        }
    }
    let letters = store.bounds("%DLQ%workers", 0).unwrap().unwrap_or_default().max.get();
    let unfinished = cursor.lag().unwrap().messages;
    known_fault("full-store-drops-dead-letters", letters + unfinished == accepted);
}

#[test]
fn an_id_is_known_although_its_message_was_deleted_on_a_full_disk() {
    let disk = Arc::new(MemDisk::new());
    // Too small for the journal.
    disk.set_capacity(Path::new(ROOT), 1 << 20);
    let store = open(&disk, options()).unwrap();
    store.append(&with_id("a")).unwrap();
    append(&store, 0..60);
    trim_all(&store);
    let store = open(&Arc::new(disk.kill()), options()).unwrap();
    let is_duplicate = store.append(&with_id("a")).unwrap().is_duplicate;
    known_fault("deletion-under-faults-forgets-ids", is_duplicate);
}

#[test]
fn an_id_is_known_while_its_disk_is_dead() {
    let mem = Arc::new(MemDisk::new());
    let options = options().key_index(false);
    let store = open(&mem, options.clone()).unwrap();
    store.append(&with_id("a")).unwrap();
    let dead = active_directory(&store);
    append(&store, 0..20);
    assert_ne!(active_directory(&store), dead);
    store.close().unwrap();
    let disk = Arc::new(FaultDisk::new(mem));
    let store = open(&disk, options).unwrap();
    let failing = vec![dead];
    let shut_down = failing.clone();
    disk.set_conditions(Conditions { failing, shut_down, ..Conditions::default() });
    let outcome = store.append(&with_id("a"));
    known_fault("offline-disk-hides-ids", outcome.map_or(true, |receipt| receipt.is_duplicate));
}

#[test]
fn a_kill_and_a_lost_disk_reuse_no_offset() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    append(&store, 0..21);
    store.flush().unwrap();
    let store = abandon(&Arc::new(disk.kill()), &active_directory(&store));
    let offset = try_append(&store, 21).unwrap().queue_offset.get();
    known_fault("crash-and-lost-segment-reuse-offsets", offset >= u64::from(21 / QUEUES));
}

#[test]
fn reserved_offsets_outlive_one_file() {
    let disk = Arc::new(MemDisk::new());
    let source = open(&Arc::new(MemDisk::new()), options()).unwrap();
    source.append(&Message::new("brief", 0, b"one")).unwrap();
    append(&source, 0..60);
    trim_all(&source);
    let store = open(&disk, options()).unwrap();
    copy(&source, &store).unwrap();
    let disk = Arc::new(disk.kill());
    disk.lose(&Path::new(ROOT).join(".spanlog/floors"));
    let store = open(&disk, options()).unwrap();
    let offset = store.append(&Message::new("brief", 0, b"two")).unwrap().queue_offset.get();
    known_fault("corrupt-floors-reuse-offsets", offset == 1);
}

#[test]
fn a_store_opens_although_its_log_ends_in_a_read_only_directory() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    append(&store, 0..1);
    store.flush().unwrap();
    let first = active_directory(&store);
    append(&store, 1..20);
    store.set_role(first, Role::ReadOnly).unwrap();
    let outcome = open(&Arc::new(disk.crash(&mut || false)), bare_options());
    known_fault("log-ends-in-a-read-only-directory", outcome.is_ok());
}

#[test]
fn the_state_returns_with_the_sector_of_its_journal() {
    let mem = Arc::new(MemDisk::new());
    let store = open(&mem, options()).unwrap();
    store.set_state("vote", Some(b"1")).unwrap();
    store.close().unwrap();
    let disk = Arc::new(FaultDisk::new(mem));
    let bad_sector = Some((Path::new(ROOT).join(".spanlog/journal"), 0));
    disk.set_conditions(Conditions { bad_sector, ..Conditions::default() });
    let store = open(&disk, options()).unwrap();
    disk.set_conditions(Conditions::default());
    store.run(Task::Probe).unwrap();
    known_fault("unreadable-journal-needs-reopening", store.scan_state("", None, 1).is_ok());
}

#[test]
fn a_complete_restore_misses_nothing() {
    let disk = Arc::new(MemDisk::new());
    let store = store_with_unused_offsets(&disk);
    let backup = open_backup(&disk, "/backup");
    copy(&store, &backup).unwrap();
    backup.close().unwrap();
    let before = survivors(&store).numbers;
    store.close().unwrap();
    let store = abandon(&disk, Path::new("/d0"));
    let restored = store.restore("/backup").unwrap();
    assert_eq!(survivors(&store).numbers, before);
    known_fault("restore-misses-unused-offsets", restored.missing.is_empty());
}

#[test]
fn the_lag_counts_only_messages_that_exist() {
    let disk = Arc::new(MemDisk::new());
    append(&open(&disk, options()).unwrap(), 0..100);
    let store = abandon(&disk, Path::new("/d1"));
    let cursor = store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap();
    let count = survivors(&store).numbers.len() as u64;
    known_fault("counts-include-unused-offsets", cursor.lag().unwrap().messages == count);
}

#[test]
fn a_backup_can_be_updated_after_a_power_failure_of_its_source() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    let backup = open_backup(&Arc::new(MemDisk::new()), "/backup");
    append(&store, 0..6);
    copy(&open(&disk, options().read_only(true)).unwrap(), &backup).unwrap();
    let store = open(&Arc::new(disk.crash(&mut || false)), options()).unwrap();
    append(&store, 6..12);
    known_fault("backup-is-ahead-of-its-source", copy(&store, &backup).is_ok());
}

#[test]
fn a_backup_succeeds_beside_retention() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    append(&store, 0..100);
    store.close().unwrap();
    let source = open(&disk, options().read_only(true)).unwrap();
    let backup = open_backup(&Arc::new(MemDisk::new()), "/backup");
    let mut copy = StoreCopy::new(&source, &backup).unwrap();
    trim_all(&open(&disk, options()).unwrap());
    known_fault("backup-fails-beside-retention", copy.step().is_ok());
}
