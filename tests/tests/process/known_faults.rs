//! Tests that show entries of `tests/known-faults.md`. Each is named after the correct behavior,
//! and moves to the tests of its subject when its fault is fixed.

use std::collections::BTreeMap;
use std::fs::{self};
use std::path::Path;
use std::time::Duration;

use rusty_fork::rusty_fork_test;
use spanlog::internal::OffsetTable;
use spanlog::read::Bounds;
use spanlog::repair::StoreCopy;
use spanlog::{Message, Options, Position, QueueOffset, ReadLimits, Result, Store};
use spanlog_tests::known_faults::known_fault;
use spanlog_tests::small_store::{TOPIC, append, bare_options};

fn copy(source: &Path, target: &Path) -> Result<()> {
    let source = Store::open(source, bare_options().read_only(true))?;
    let target = Store::open(target, bare_options().deliver(false))?;
    let mut copy = StoreCopy::new(&source, &target)?;
    while copy.step()?.is_some() {}
    target.close()
}

#[test]
fn a_copy_keeps_the_retention_of_its_target() {
    let top = tempfile::tempdir().unwrap();
    let [source, target] = ["source", "target"].map(|name| top.path().join(name));
    let month = Duration::from_secs(30 * 24 * 3600);
    append(&Store::open(&source, bare_options()).unwrap(), 0..3);
    Store::open(&target, bare_options().retention(month)).unwrap().close().unwrap();
    copy(&source, &target).unwrap();
    let retention = Store::open(&target, Options::new()).unwrap().options().retention;
    known_fault("copy-replaces-the-retention", retention == month);
}

#[test]
fn a_copy_does_not_roll_back_an_ancestor() {
    let top = tempfile::tempdir().unwrap();
    let [root, backup, second] = ["root", "backup", "second"].map(|name| top.path().join(name));
    append(&Store::open(&root, bare_options()).unwrap(), 0..3);
    copy(&root, &backup).unwrap();
    copy(&backup, &second).unwrap();
    Store::open(&root, bare_options()).unwrap().set_state("key", Some(b"value")).unwrap();
    // A refusal would be right.
    drop(copy(&second, &root));
    let value = Store::open(&root, bare_options()).unwrap().state("key").unwrap();
    known_fault("copy-rolls-back-an-ancestor", value.is_some());
}

/// Returns the bytes that the process has allocated. `memory_limit.rs` makes it use a single heap.
fn heap_bytes() -> usize {
    // SAFETY: `mallinfo` has no preconditions.
    unsafe { libc::mallinfo() }.uordblks as usize
}

rusty_fork_test! {
    /// With this many queues, the first use of one finds its damage. An index entry has 20 bytes.
    #[test]
    fn a_rebuilt_queue_is_not_kept_in_memory() {
        const MESSAGES: usize = 50_000;
        let top = tempfile::tempdir().unwrap();
        let options = bare_options().segment_size(16 << 20).key_index(false);
        let options = options.queue_file_size(2_000_000);
        let store = Store::open(top.path(), options.clone()).unwrap();
        for queue in 0..300 {
            store.append(&Message::new(TOPIC, queue, b"")).unwrap();
        }
        store.append_many(&vec![Message::new(TOPIC, 1, b""); MESSAGES]).unwrap();
        store.close().unwrap();
        drop(store);
        fs::remove_dir_all(top.path().join(format!("consumequeue/{TOPIC}/1"))).unwrap();
        let store = Store::open(top.path(), options).unwrap();
        assert!(!store.recovery().rebuilt_queues);
        let before = heap_bytes();
        let one = ReadLimits::new().max_messages(1);
        assert_eq!(store.read(TOPIC, 1, QueueOffset::ZERO, one).unwrap().len(), 1);
        let growth = heap_bytes().saturating_sub(before);
        known_fault("rebuild-keeps-entries-in-memory", growth < 10 * MESSAGES);
    }

    #[test]
    fn a_decoded_offset_table_is_about_as_long_as_its_file() {
        let mut queues = BTreeMap::new();
        for queue in 0..10_000 {
            queues.insert(("t".to_owned(), queue), Bounds::default());
        }
        let table = OffsetTable::of_bounds(Position::ZERO, queues);
        let bytes = table.encode();
        let before = heap_bytes();
        let decoded = OffsetTable::decode(&bytes).unwrap();
        let growth = heap_bytes().saturating_sub(before);
        assert_eq!(decoded, table);
        known_fault("decoded-tables-outgrow-their-files", growth < 8 * bytes.len());
    }
}
