//! Tests of state, trimming, deleted topics, metrics and waiting.

mod crashes;
mod deleting;
mod metrics;
mod state;
mod waiting;

use std::sync::Arc;

use spanlog::Store;
use spanlog::internal::disk::MemDisk;
use spanlog::repair::Verification;
use spanlog_tests::small_store::{ROOT, append, fixed_clock, open, options};

/// Returns a new store with `count` messages, and its disk.
fn filled(count: u32) -> (Arc<MemDisk>, Store) {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    append(&store, 0..count);
    (disk, store)
}

fn verified(disk: &Arc<MemDisk>) -> Verification {
    let mut verification = Verification::on(disk.clone(), fixed_clock(), ROOT, &options()).unwrap();
    verification.run().unwrap();
    verification
}

/// Closes the store and checks that it is valid.
fn close_and_verify(store: &Store, disk: &Arc<MemDisk>) {
    store.close().unwrap();
    let verification = verified(disk);
    assert!(verification.is_sound(), "{:?}", verification.findings());
}
