//! [`Successor`]: a file of another length for the journal. It is usually made durable in the
//! background, while changes still go to the current file, so that no change has to wait for the
//! disk.

use std::path::Path;
use std::sync::Arc;

use spanlog_engine::disk::{Disk, File, Limits};
use spanlog_engine::error::Result;

use crate::journal::format::UNWRITTEN;
use crate::journal::sizing::Sizing;

/// A new file, which has no name yet.
#[derive(Debug)]
pub(super) struct Successor {
    pub file: Arc<dyn File>,
    /// The file that it replaces. That is closed last, because freeing its blocks takes long.
    pub predecessor: Option<Arc<dyn File>>,
    /// Length of the image in its first half, once that is written.
    pub image_bytes: usize,
}

impl Successor {
    /// Creates the file in the store at `root`.
    pub fn create(disk: &dyn Disk, root: &Path, half_bytes: usize) -> Result<Self> {
        let file = disk.create_reserved(root, 2 * half_bytes as u64)?;
        Ok(Self { file, predecessor: None, image_bytes: 0 })
    }

    /// Writes the rest of the file after the image, and makes all of it durable. Reserved room is
    /// only written if that is needed to allocate it.
    pub fn finish(&self, limits: Limits, sizing: Sizing) -> Result<()> {
        let half = (self.file.len_bytes() / 2) as usize;
        let used = if self.file.is_reserved() { sizing.used_part(half, 0) } else { half };
        let unwritten = vec![UNWRITTEN; limits.journal_half_bytes];
        for part in [self.image_bytes..used, half..half + used] {
            for at in part.clone().step_by(unwritten.len()) {
                self.file.write_at(at as u64, &unwritten[..unwritten.len().min(part.end - at)])?;
            }
        }
        self.file.sync()
    }
}
