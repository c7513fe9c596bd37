//! A view of a disk that counts errors and times flushes. A store uses its root and each of its
//! directories through one, so no caller has to remember to report a failure. The view of the
//! root also refuses changes once its path leads elsewhere (`docs/design/failing-disks.md`).

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::monitor::{Anchor, DiskActivity, Monitor};
use super::{
    Access, Clock, Disk, Entry, File, FileSystem, Limits, Lock, Map, Pool, Presence, Space, Stat,
    vanished,
};
use crate::error::Result;

/// Passes all calls on to a disk, and records the outcome of those below one directory.
#[derive(Debug)]
pub(crate) struct MonitoredDisk {
    monitor: Arc<Monitor>,
}

impl MonitoredDisk {
    pub(crate) fn new(disk: &Arc<dyn Disk>, clock: &Arc<Clock>, dir: &Path) -> Arc<Self> {
        Arc::new(Self { monitor: Arc::new(Monitor::new(disk, clock, dir)) })
    }

    pub(crate) fn inner(&self) -> &Arc<dyn Disk> {
        &self.monitor.disk
    }

    pub(crate) fn activity(&self) -> DiskActivity {
        self.monitor.activity()
    }

    /// From now on, refuses changes unless `dir` is still the same directory. Only the first call
    /// counts. Requires: a file in it stays open, so that its inode is not reused.
    pub(crate) fn anchor_at(&self, dir: &Path) -> Result<()> {
        let identity = self.monitor.disk.identity(dir)?.ok_or_else(|| vanished(dir))?;
        self.monitor.anchor.get_or_init(|| Anchor { path: dir.to_owned(), identity });
        Ok(())
    }

    /// Returns true if changes are refused because of [`MonitoredDisk::anchor_at`].
    pub(crate) fn has_lost_anchor(&self) -> Result<bool> {
        self.monitor.has_lost_anchor()
    }

    fn change<T>(&self, path: &Path, call: impl FnOnce(&dyn Disk) -> Result<T>) -> Result<T> {
        if self.monitor.covers(path) {
            self.monitor.check_anchor(path)?;
        }
        self.observe(path, Access::Write, call(self.monitor.disk.as_ref()))
    }

    fn observe<T>(&self, path: &Path, access: Access, outcome: Result<T>) -> Result<T> {
        if outcome.is_err() && self.monitor.covers(path) {
            return self.monitor.observe(access, outcome);
        }
        outcome
    }

    fn monitored(&self, path: &Path, file: Arc<dyn File>) -> Arc<dyn File> {
        if !self.monitor.covers(path) {
            return file;
        }
        let monitor = Arc::clone(&self.monitor);
        Arc::new(MonitoredFile { file, monitor, written: AtomicU64::new(0) })
    }
}

impl Disk for MonitoredDisk {
    fn create(&self, dir: &Path, len: u64) -> Result<Arc<dyn File>> {
        let file = self.change(dir, |disk| disk.create(dir, len))?;
        Ok(self.monitored(dir, file))
    }

    fn open(&self, path: &Path, access: Access) -> Result<Arc<dyn File>> {
        if access == Access::Write && self.monitor.covers(path) {
            self.monitor.check_anchor(path)?;
        }
        let file = self.observe(path, Access::Read, self.monitor.disk.open(path, access))?;
        Ok(self.monitored(path, file))
    }

    fn make_dir(&self, dir: &Path) -> Result<()> {
        self.change(dir, |disk| disk.make_dir(dir))
    }

    fn make_dir_unsynced(&self, dir: &Path) -> Result<()> {
        self.change(dir, |disk| disk.make_dir_unsynced(dir))
    }

    fn check_writable(&self, dir: &Path) -> Result<()> {
        self.monitor.disk.check_writable(dir)
    }

    fn prepare_dir(&self, dir: &Path) -> Result<()> {
        self.monitor.disk.prepare_dir(dir)
    }

    fn stat(&self, path: &Path) -> Result<Option<Stat>> {
        self.observe(path, Access::Read, self.monitor.disk.stat(path))
    }

    fn list(&self, dir: &Path) -> Result<Vec<Entry>> {
        self.observe(dir, Access::Read, self.monitor.disk.list(dir))
    }

    fn sync_dir(&self, dir: &Path) -> Result<()> {
        self.observe(dir, Access::Write, self.monitor.disk.sync_dir(dir))
    }

    fn open_file_system(&self, dir: &Path) -> Option<FileSystem> {
        self.monitor.disk.open_file_system(dir)
    }

    fn space(&self, path: &Path) -> Result<Space> {
        self.observe(path, Access::Read, self.monitor.disk.space(path))
    }

    fn progress(&self, path: &Path, device: u64) -> Option<u64> {
        self.monitor.disk.progress(path, device)
    }

    fn whole_disk(&self, path: &Path, device: u64) -> Option<u64> {
        self.monitor.disk.whole_disk(path, device)
    }

    fn is_read_only(&self, path: &Path) -> bool {
        self.monitor.disk.is_read_only(path)
    }

    fn label(&self, dir: &Path) -> Result<Option<String>> {
        self.observe(dir, Access::Read, self.monitor.disk.label(dir))
    }

    fn set_label(&self, dir: &Path, label: Option<&str>) -> Result<()> {
        self.change(dir, |disk| disk.set_label(dir, label))
    }

    fn manifest(&self, dir: &Path) -> Result<Option<Vec<u8>>> {
        self.observe(dir, Access::Read, self.monitor.disk.manifest(dir))
    }

    fn set_manifest(&self, dir: &Path, bytes: &[u8]) -> Result<()> {
        self.change(dir, |disk| disk.set_manifest(dir, bytes))
    }

    fn lock(&self, path: &Path) -> Result<Lock> {
        self.change(path, |disk| disk.lock(path))
    }

    fn confirm_lock(&self, dir: &Path) -> Result<()> {
        self.change(dir, |disk| disk.confirm_lock(dir))
    }

    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>> {
        self.observe(path, Access::Read, self.monitor.disk.read(path))
    }

    fn replace(&self, path: &Path, bytes: &[u8]) -> Result<()> {
        self.change(path, |disk| disk.replace(path, bytes))
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        self.change(from, |disk| disk.rename(from, to))
    }

    fn rename_over(&self, from: &Path, to: &Path) -> Result<()> {
        self.change(from, |disk| disk.rename_over(from, to))
    }

    fn remove(&self, path: &Path) -> Result<()> {
        self.change(path, |disk| disk.remove(path))
    }

    fn new_pool(&self) -> Arc<dyn Pool> {
        self.monitor.disk.new_pool()
    }

    fn limits(&self) -> Limits {
        self.monitor.disk.limits()
    }
}

#[derive(Debug)]
struct MonitoredFile {
    file: Arc<dyn File>,
    monitor: Arc<Monitor>,
    /// The bytes that system calls have written since the last flush.
    written: AtomicU64,
}

impl File for MonitoredFile {
    fn map(&self, access: Access) -> Result<Arc<Map>> {
        let map = self.monitor.observe(Access::Read, self.file.map(access))?;
        map.set_monitor(&self.monitor);
        Ok(map)
    }

    fn write_at(&self, at: u64, bytes: &[u8]) -> Result<()> {
        self.written.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        self.monitor.observe_write(self.file.write_at(at, bytes))
    }

    fn sync(&self) -> Result<()> {
        let bytes = self.written.swap(0, Ordering::Relaxed);
        self.monitor.observe_flush(bytes, || self.file.sync())
    }

    fn sync_range(&self, map: &Map, range: Range<u64>) -> Result<()> {
        self.written.store(0, Ordering::Relaxed);
        let bytes = range.end.saturating_sub(range.start);
        self.monitor.observe_flush(bytes, || self.file.sync_range(map, range))
    }

    fn len_bytes(&self) -> u64 {
        self.file.len_bytes()
    }

    fn is_reserved(&self) -> bool {
        self.file.is_reserved()
    }

    fn overwrites_in_place(&self) -> bool {
        self.file.overwrites_in_place()
    }

    fn reserves_on_fault(&self) -> bool {
        self.file.reserves_on_fault()
    }

    fn overwrites_unshared_in_place(&self) -> bool {
        self.file.overwrites_unshared_in_place()
    }

    fn reserve(&self) -> Result<()> {
        self.monitor.observe_write(self.file.reserve())
    }

    fn reserve_range(&self, range: Range<u64>) -> Result<bool> {
        self.monitor.observe_write(self.file.reserve_range(range))
    }

    fn release_from(&self, from: u64) -> Result<()> {
        self.monitor.observe_write(self.file.release_from(from))
    }

    fn allocated_bytes(&self) -> Result<u64> {
        self.monitor.observe(Access::Read, self.file.allocated_bytes())
    }

    fn link(&self, path: &Path) -> Result<()> {
        self.monitor.check_anchor(path)?;
        self.monitor.observe_write(self.file.link(path))
    }

    fn presence(&self, path: &Path) -> Presence {
        self.file.presence(path)
    }

    fn check_size_limit(&self) -> Result<()> {
        self.file.check_size_limit()
    }

    fn read_at(&self, at: u64, bytes: &mut [u8]) -> Result<()> {
        self.monitor.observe(Access::Read, self.file.read_at(at, bytes))
    }

    fn read_uncached(&self, at: u64, bytes: &mut [u8]) -> Result<()> {
        self.monitor.observe(Access::Read, self.file.read_uncached(at, bytes))
    }

    fn drop_cache(&self, range: Range<u64>) {
        self.file.drop_cache(range);
    }

    fn zero(&self, from: u64, to: u64) -> Result<()> {
        self.monitor.observe_write(self.file.zero(from, to))
    }

    fn next_data(&self, from: u64) -> Result<Option<u64>> {
        self.monitor.observe(Access::Read, self.file.next_data(from))
    }
}
