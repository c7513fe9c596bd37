//! A small amount of space reserved on the disk of the root. Opening a store and deleting a segment
//! have to write metadata first, and the reserve makes that possible on a full disk.

use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use crate::directory::{Directories, PRIVATE_DIR};
use crate::disk::{Disk, is_not_found, is_out_of_resources};
use crate::error::{ErrorKind, Result};
use crate::files::RESERVE;

/// Length of each file. All of them have room for the saved watermarks and the offsets of some
/// thousand queues.
const FILE_BYTES: u64 = 64 * 1024;

impl Directories {
    /// Allocates the missing files of the reserve if there is space, and returns true if all of
    /// them exist. A store works without them.
    pub fn refill_reserve(&self) -> bool {
        if !self.is_reserve_complete.load(Ordering::Relaxed)
            && let Err(error) = self.allocate_reserve()
        {
            log::debug!("cannot reserve space for metadata: {error}");
        }
        self.is_reserve_complete.load(Ordering::Relaxed)
    }

    fn allocate_reserve(&self) -> Result<()> {
        for path in reserve_paths(&self.root) {
            if self.disk.stat(&path)?.is_none() {
                let dir = self.root.join(PRIVATE_DIR);
                let file = self.disk.create_reserved(&dir, FILE_BYTES)?;
                if cfg!(fallbacks) && !file.is_reserved() {
                    // On macOS, only writing allocates the blocks.
                    file.write_at(0, &vec![0; FILE_BYTES as usize])?;
                    file.sync()?;
                }
                file.link(&path)?;
            }
        }
        self.is_reserve_complete.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Calls `write`, which writes metadata to the disk of the root. While that fails for lack of
    /// space, releases one file of the reserve and tries again.
    ///
    /// # Errors
    /// The last error of `write`.
    pub fn write_with_reserve(&self, mut write: impl FnMut() -> Result<()>) -> Result<()> {
        let mut attempts = 0;
        let outcome = with_reserve(self.disk.as_ref(), &self.root, || {
            attempts += 1;
            write()
        });
        if attempts > 1 || outcome.is_err() {
            self.is_reserve_complete.store(false, Ordering::Relaxed);
        }
        outcome
    }
}

/// Like [`Directories::write_with_reserve`], for the store at `root` before it is open.
pub fn with_reserve<T>(
    disk: &dyn Disk,
    root: &Path,
    mut write: impl FnMut() -> Result<T>,
) -> Result<T> {
    loop {
        match write() {
            // The reserve does not help if the file size limit of the process is the reason.
            Err(error)
                if error.kind() == ErrorKind::Full
                    && !is_out_of_resources(&error)
                    && release_one(disk, root)? => {}
            result => return result,
        }
    }
}

/// Removes one file of the reserve. Returns false if there was none.
fn release_one(disk: &dyn Disk, root: &Path) -> Result<bool> {
    for path in reserve_paths(root) {
        if disk.stat(&path)?.is_some() {
            return match disk.remove(&path) {
                // Another thread has just released the same file.
                Err(error) if is_not_found(&error) => Ok(true),
                outcome => outcome.map(|()| true),
            };
        }
    }
    Ok(false)
}

fn reserve_paths(root: &Path) -> [PathBuf; 4] {
    RESERVE.map(|name| root.join(PRIVATE_DIR).join(name))
}
