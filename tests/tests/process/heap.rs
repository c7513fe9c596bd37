//! The memory that a store allocates.

use std::fs;

use rusty_fork::rusty_fork_test;
use spanlog::{Message, QueueOffset, ReadLimits, Store};
use spanlog_tests::small_store::{TOPIC, bare_options};

/// Returns the bytes that the process has allocated. `memory_limit.rs` makes it use a single heap.
pub fn heap_bytes() -> usize {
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
        assert!(growth < 10 * MESSAGES, "{growth}");
    }
}
