//! Rebuilding the queues and the key index of a store.

use std::fs;
use std::path::Path;
use std::time::Instant;

use spanlog::Store;

use crate::harness::{Figure, Outcome, Setup, median};
use crate::load::{append, body, store};

/// Messages that are appended between two checks of the log's size.
const CHUNK: u64 = 10_000;

/// The derived files below a store's root.
const DERIVED_FILES: [&str; 4] = ["consumequeue", "index", ".spanlog/queues", ".spanlog/keys"];

/// Measures opening a store of 4 GiB whose derived files were deleted, until everything is indexed
/// again. The log is in the page cache.
pub fn measure(setup: &Setup) -> Outcome<Vec<Figure>> {
    let root = setup.dir.join("store");
    let options = setup.sizes.options();
    let store_to_rebuild = store(&root, options.clone())?;
    let body = body(1024);
    while store_to_rebuild.watermarks()?.appended.get() < setup.sizes.store_bytes {
        append(&store_to_rebuild, CHUNK, &body)?;
        store_to_rebuild.wait_indexed()?;
    }
    store_to_rebuild.close()?;
    drop(store_to_rebuild);
    let mut seconds = Vec::new();
    for round in 0..setup.sizes.rounds.min(3) {
        delete_derived_files(&root)?;
        let start = Instant::now();
        let opened = Store::open(&root, options.clone())?;
        opened.wait_indexed()?;
        opened.wait_keys_indexed()?;
        seconds.push(start.elapsed().as_secs_f64());
        assert!(opened.recovery().rebuilt_queues, "the queues were not rebuilt");
        eprintln!("  round {}: {:.2}", round + 1, seconds[round]);
        opened.close()?;
    }
    Ok(vec![Figure { name: "rebuild_4g", value: median(&mut seconds), baseline: None }])
}

fn delete_derived_files(root: &Path) -> Outcome<()> {
    for path in DERIVED_FILES.map(|name| root.join(name)) {
        if path.is_dir() { fs::remove_dir_all(path)? } else { fs::remove_file(path)? }
    }
    Ok(())
}
