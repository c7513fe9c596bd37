//! [`Successor`]: a file of another length for the journal. It is made durable in the background,
//! while changes still go to the current file, so that no change has to wait for the disk.

use std::path::Path;
use std::sync::Arc;

use spanlog_engine::base::offsets::Position;
use spanlog_engine::disk::{Disk, File};
use spanlog_engine::error::Result;

/// What a successor is made of.
#[derive(Debug)]
pub(super) struct Successor {
    /// The file that it replaces. That is closed last, because freeing its blocks takes long.
    pub predecessor: Arc<dyn File>,
    /// The start of the first half: the map as it was when the log ended at `position`.
    pub image: Vec<u8>,
    pub position: Position,
    pub len_bytes: u64,
}

impl Successor {
    /// Creates the durable file in the store at `root`. It has no name yet.
    pub fn create(&self, disk: &dyn Disk, root: &Path) -> Result<Arc<dyn File>> {
        let file = disk.create_reserved(root, self.len_bytes)?;
        file.write_at(0, &self.image)?;
        let unwritten = vec![0xFF; disk.limits().journal_half_bytes];
        for at in (self.image.len() as u64..self.len_bytes).step_by(unwritten.len()) {
            let len = unwritten.len().min((self.len_bytes - at) as usize);
            file.write_at(at, &unwritten[..len])?;
        }
        file.sync()?;
        Ok(file)
    }
}
