//! Saves what a node knows of its group, and finds where its store is.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use spanlog::internal::disk::Disk;
use spanlog::internal::{read_agent_file, write_agent_file};
use spanlog::{Error, Result};

use crate::keys::Memory;

/// Changes with each start of a machine. Its containers share it.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// Returns what the store at `root` remembers. Without a valid file, it counts as a new one.
pub fn load(disk: &dyn Disk, root: &Path) -> Option<Memory> {
    match read_agent_file(disk, root) {
        Ok(text) => serde_json::from_str(&text?).ok(),
        Err(error) => {
            log::warn!("ignoring what this node knew of its group: {error}");
            None
        }
    }
}

pub fn save(disk: &dyn Disk, root: &Path, memory: &Memory) -> Result<()> {
    let text = serde_json::to_string(memory).expect("JSON can have numbers as keys");
    write_agent_file(disk, root, &text)
}

/// Returns the [site](crate::keys::Node::site) of the `store` at `root`.
pub fn site(root: &Path, store: u64) -> Result<String> {
    let metadata = fs::metadata(root).map_err(|error| Error::io("examine", root, error))?;
    // Only Linux has that file.
    let machine = fs::read_to_string(BOOT_ID).unwrap_or_else(|_| store.to_string());
    Ok(format!("{}/{}/{}", machine.trim(), metadata.dev(), metadata.ino()))
}
