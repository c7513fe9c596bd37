//! Tests that show entries of `tests/known-faults.md`. Each is named after the correct behavior,
//! and moves to the tests of its subject when its fault is fixed.

use std::collections::BTreeMap;

use rusty_fork::rusty_fork_test;
use spanlog::Position;
use spanlog::internal::OffsetTable;
use spanlog::read::Bounds;
use spanlog_tests::known_faults::known_fault;

use crate::heap::heap_bytes;

rusty_fork_test! {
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
