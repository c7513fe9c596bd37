//! Opening, verifying and rebuilding a store of 2 GiB that is in the page cache.

use std::fs;
use std::path::Path;
use std::time::Instant;

use spanlog::repair::Verification;
use spanlog::{Options, Store};

use crate::harness::{proc_number, publish, size};
use crate::load::{QUEUES, wait_indexed};
use crate::protocol::Outcome;
use crate::worker::Program;

/// The derived files below a store's root.
const DERIVED_FILES: [&str; 4] = ["consumequeue", "index", ".spanlog/queues", ".spanlog/keys"];

/// Measures each step once.
pub fn measure(dir: &Path) -> Outcome<()> {
    let root = dir.join("store");
    let mut writer = Program::Spanlog.start()?;
    let count = size(1_730_000, 1000);
    writer.ask(&format!("open store-default 1024 {QUEUES} {count} {}", root.display()))?;
    writer.ask("write 600000")?;
    drop(writer);

    let open = || Ok(Store::open(&root, Options::new())?);
    let store = timed("open after a kill, ms", open)?;
    assert!(!store.recovery().was_clean, "the writer closed the store");
    store.close()?;
    let store = timed("open after a clean close, ms", open)?;
    let anonymous_kib = proc_number("/proc/self/status", "RssAnon:")?;
    publish("anonymous memory of the process, MiB", "result", anonymous_kib / 1024.0);
    store.close()?;

    timed("verify, ms", || {
        let mut verification = Verification::new(&root, &Options::new())?;
        verification.run()?;
        assert!(verification.is_sound(), "{:?}", verification.findings());
        Ok(())
    })?;

    for path in DERIVED_FILES.map(|name| root.join(name)) {
        if path.is_dir() { fs::remove_dir_all(path)? } else { fs::remove_file(path)? }
    }
    let store = timed("rebuild the consume queues and the key index, ms", || {
        let store = open()?;
        wait_indexed(&store)?;
        Ok(store)
    })?;
    assert!(store.recovery().rebuilt_queues, "the queues were not rebuilt");
    Ok(store.close()?)
}

fn timed<T>(row: &str, work: impl FnOnce() -> Outcome<T>) -> Outcome<T> {
    let start = Instant::now();
    let result = work()?;
    publish(row, "result", start.elapsed().as_secs_f64() * 1e3);
    Ok(result)
}
