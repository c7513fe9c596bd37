//! Tests that show entries of `tests/known-faults.md`. Each is named after the correct behavior,
//! and moves to the tests of its subject when its fault is fixed.

use std::sync::Arc;

use spanlog::internal::disk::Clock;
use spanlog::{ErrorKind, Message, Store};
use spanlog_tests::known_faults::known_fault;
use spanlog_tests::small_store::{NOW_MS, ROOT, TOPIC};

use super::{Machine, pair, wait_for_followers};

/// The clock of the standby stands still, so the power fails before its next checkpoint. Reporting
/// the corruption would be right too.
#[test]
fn a_crashed_standby_keeps_acknowledged_messages_after_a_corrupt_one() {
    const MESSAGES: usize = 30;
    let [first, second] = pair();
    let leader = first.with(&[("min_followers", "1"), ("segment_size", "1MiB")]).open();
    let clock = Arc::new(Clock::manual(NOW_MS));
    let options = second.options.clone().segment_size(1 << 20).checkpoint_bytes(1 << 20);
    let _standby = Store::open_on(second.disk.clone(), clock, ROOT, options).unwrap();
    wait_for_followers(&leader, 1);
    let message = Message::new(TOPIC, 0, &[7; 100]);
    let append = |_| leader.append(&message).unwrap();
    let receipts: Vec<_> = (0..MESSAGES).map(append).collect();
    let crashed =
        Machine::new(&[("segment_size", "1MiB")]).with_disk(second.disk.crash(&mut || false));
    let segment = format!("{ROOT}/commitlog/{:020}", 0);
    crashed.disk.flip(segment.as_ref(), receipts[20].position.get() + 95, 1).unwrap();
    let is_right = match crashed.try_open() {
        Ok(store) => {
            store.promote(true).unwrap();
            let offset = store.append(&message).unwrap().queue_offset.get();
            assert!(offset >= 20, "the messages before the corrupt one are lost too");
            offset >= MESSAGES as u64
        }
        Err(error) => {
            assert_eq!(error.kind(), ErrorKind::Corrupt);
            true
        }
    };
    known_fault("crashed-follower-truncates-at-damage", is_right);
}
