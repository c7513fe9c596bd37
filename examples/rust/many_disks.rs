//! A log in several directories with different thresholds: `many-disks DIRECTORY`.

use std::path::PathBuf;

use spanlog::config::{DirectoryOptions, Placement, Thresholds};
use spanlog::{Message, Options, Result, Store};

fn main() -> Result<()> {
    let root = PathBuf::from(std::env::args().nth(1).unwrap_or_else(|| "many-disks-store".into()));
    let careful = Thresholds::new().clean(0.60).force(0.70).refuse(0.88);
    let options = Options::new()
        .directory(root.join("fast"))
        .directory(DirectoryOptions::new(root.join("shared")).thresholds(careful))
        .placement(Placement::FreeSpace)
        .segment_size(1 << 20);
    let store = Store::open(root.join("store"), options)?;

    let body = [b'x'; 1000];
    for number in 0..5000 {
        store.append(&Message::new("metrics", number % 4, &body))?;
    }
    // Moves its segments to the other directory. Other threads can append and read meanwhile.
    store.drain(root.join("shared"))?;
    for disk in store.disks()? {
        let used = disk.used_ratio.map_or("?".into(), |ratio| format!("{:.0} %", ratio * 100.0));
        println!("{}: {}, {used} used, {} segments", disk.path.display(), disk.role, disk.segments);
    }
    for decision in store.plan_clean(false)?.decisions {
        println!("segment {}: {}", decision.base, decision.reason);
    }
    store.close()?;

    // The store remembers its directories.
    let store = Store::open(root.join("store"), Options::new())?;
    println!("{} queues over {} segments", store.queues()?.len(), store.segments()?.len());
    store.close()
}
