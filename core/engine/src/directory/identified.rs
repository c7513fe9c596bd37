//! The disk as the segments of one directory see it.

use std::path::Path;
use std::sync::Arc;

use crate::directory::drive::Drive;
use crate::disk::{Access, Disk, Entry, File, Lock, Space, Stat};
use crate::error::Result;

/// Each call fails with `Offline` unless the path of the directory still leads to it. So no file is
/// created below an empty mount point, and none of another disk is read or removed.
impl Disk for Drive {
    fn make_dir(&self, dir: &Path) -> Result<()> {
        self.exclusive()?.make_dir(dir)
    }

    fn make_dir_unsynced(&self, dir: &Path) -> Result<()> {
        self.exclusive()?.make_dir_unsynced(dir)
    }

    fn stat(&self, path: &Path) -> Result<Option<Stat>> {
        self.identified()?.stat(path)
    }

    fn list(&self, dir: &Path) -> Result<Vec<Entry>> {
        self.identified()?.list(dir)
    }

    fn sync_dir(&self, dir: &Path) -> Result<()> {
        self.identified()?.sync_dir(dir)
    }

    fn space(&self, path: &Path) -> Result<Space> {
        self.identified()?.space(path)
    }

    fn is_read_only(&self, path: &Path) -> bool {
        self.identified().is_ok_and(|disk| disk.is_read_only(path))
    }

    fn label(&self, dir: &Path) -> Result<Option<String>> {
        self.identified()?.label(dir)
    }

    fn set_label(&self, dir: &Path, label: Option<&str>) -> Result<()> {
        self.exclusive()?.set_label(dir, label)
    }

    fn manifest(&self, dir: &Path) -> Result<Option<Vec<u8>>> {
        self.identified()?.manifest(dir)
    }

    fn set_manifest(&self, dir: &Path, bytes: &[u8]) -> Result<()> {
        self.exclusive()?.set_manifest(dir, bytes)
    }

    fn lock(&self, path: &Path) -> Result<Lock> {
        self.identified()?.lock(path)
    }

    fn create(&self, dir: &Path, len: u64) -> Result<Arc<dyn File>> {
        let file = self.exclusive()?.create(dir, len)?;
        // The disk may have been unmounted in between. The file has no name, so nothing remains.
        self.identify()?;
        Ok(file)
    }

    fn open(&self, path: &Path, access: Access) -> Result<Arc<dyn File>> {
        let disk = if access == Access::Read { self.identified()? } else { self.exclusive()? };
        disk.open(path, access)
    }

    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>> {
        self.identified()?.read(path)
    }

    fn replace(&self, path: &Path, bytes: &[u8]) -> Result<()> {
        self.exclusive()?.replace(path, bytes)
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        self.exclusive()?.rename(from, to)
    }

    fn rename_over(&self, from: &Path, to: &Path) -> Result<()> {
        self.exclusive()?.rename_over(from, to)
    }

    fn remove(&self, path: &Path) -> Result<()> {
        self.exclusive()?.remove(path)
    }
}

impl Drive {
    /// Returns true if even reading the metadata of the directory would hang.
    pub(super) fn is_unresponsive(&self) -> bool {
        self.is_missing() && self.hangs()
    }

    /// Returns the disk for a change.
    fn exclusive(&self) -> Result<&dyn Disk> {
        let disk = self.identified()?;
        self.check_exclusive()?;
        Ok(disk)
    }

    fn identified(&self) -> Result<&dyn Disk> {
        if self.is_unresponsive() {
            return Err(self.offline_error());
        }
        self.identify()?;
        Ok(self.disk.as_ref())
    }
}
