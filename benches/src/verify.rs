//! Verification of a store in the page cache.

use std::fs;
use std::time::Instant;

use spanlog::{Options, Verification};

use crate::harness::{Figure, Outcome, Setup, median};
use crate::load::{append, body, store};

/// Messages that are appended between two checks of the log's size.
const CHUNK: u64 = 10_000;

/// Measures the verification of a closed store of 4 GiB: both checksums of every record, and every
/// index entry.
pub fn measure(setup: &Setup) -> Outcome<Vec<Figure>> {
    let root = setup.dir.join("store");
    if root.exists() {
        fs::remove_dir_all(&root)?;
    }
    setup.warm(setup.sizes.store_bytes)?;
    let new_store = store(&root, setup.sizes.options())?;
    let body = body(1024);
    while new_store.watermarks()?.appended.get() < setup.sizes.store_bytes {
        append(&new_store, CHUNK, &body)?;
    }
    let bytes = new_store.watermarks()?.appended.get();
    new_store.close()?;
    drop(new_store);
    let mut rates = Vec::new();
    for round in 0..setup.sizes.rounds {
        let start = Instant::now();
        let mut verification = Verification::new(&root, &Options::new())?;
        verification.run()?;
        rates.push(bytes as f64 / start.elapsed().as_secs_f64());
        assert!(verification.is_sound(), "{:?}", verification.findings());
        eprintln!("  round {}: {:.2} GB/s", round + 1, rates[round] / 1e9);
    }
    Ok(vec![Figure { name: "verify", value: median(&mut rates), baseline: None }])
}
