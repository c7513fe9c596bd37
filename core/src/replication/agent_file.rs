//! The file in which a coordinator's agent keeps what it knows of the group (`FORMAT.md`,
//! section 8). The store does not use its text.

use std::path::Path;

use spanlog_engine::directory::with_reserve;
use spanlog_engine::disk::Disk;
use spanlog_engine::error::Result;
use spanlog_engine::files::envelope::{self, Kind};
use spanlog_engine::files::{AGENT, private_dir};

/// Returns the text that the agent of the store at `root` has saved, if any.
///
/// # Errors
/// `Corrupt`, `Version`, or any error of the disk.
pub fn read_agent_file(disk: &dyn Disk, root: &Path) -> Result<Option<String>> {
    let path = private_dir(root).join(AGENT);
    let Some(bytes) = disk.read(&path)? else { return Ok(None) };
    envelope::decode(Kind::Agent, &bytes).map(Some).map_err(|error| error.at(&path))
}

/// Replaces that text, durably or not at all. This works on a full disk.
///
/// # Errors
/// Any error of the disk.
pub fn write_agent_file(disk: &dyn Disk, root: &Path, text: &str) -> Result<()> {
    let path = private_dir(root).join(AGENT);
    let bytes = envelope::encode(Kind::Agent, &text);
    with_reserve(disk, root, || disk.replace(&path, &bytes))
}
