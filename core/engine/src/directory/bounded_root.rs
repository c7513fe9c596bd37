//! A view of the root whose changes and flushes fail with `Offline` instead of waiting for a frozen
//! disk (`docs/design/failing-disks.md`). A slow disk is waited for.
//!
//! A call that was given up may still happen. Until it has, all others fail at once, so they stay
//! in order.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Receiver;

use super::directories::Directories;
use super::drive::{ANSWER_SLICES, CALL_LIMIT, SLICE, UNUSED_NAME};
use crate::disk::{Access, Disk, Entry, File, Limits, Lock, Map, Presence, Space, Stat};
use crate::error::{Error, ErrorKind, Result};

/// The slices after which a check that needs no I/O shows that the disk is frozen.
const CHECK_SLICES: u32 = 20;

/// That view. Thread-safe.
#[derive(Clone, Debug)]
pub struct BoundedRoot {
    directories: Arc<Directories>,
    disk: Arc<dyn Disk>,
}

impl BoundedRoot {
    /// Returns `None` if the whole store is on one disk, which it cannot do without.
    #[must_use]
    pub fn of(directories: &Arc<Directories>) -> Option<Self> {
        let is_needed = directories.drives.has_separate_disk() && !directories.is_read_only;
        let disk = || Arc::clone(&directories.machine.disk);
        is_needed.then(|| Self { directories: Arc::clone(directories), disk: disk() })
    }

    /// Fails with `Offline` if the root is frozen now. For work that cannot be given up.
    pub fn check(directories: &Arc<Directories>) -> Result<()> {
        let Some(root) = Self::of(directories) else { return Ok(()) };
        root.call(root.freeze_check())
    }

    /// Like [`BoundedRoot::check`] for a read-only store, whose own disk refuses every change.
    pub fn check_through(directories: &Arc<Directories>, disk: Arc<dyn Disk>) -> Result<()> {
        let root = Self { directories: Arc::clone(directories), disk };
        root.call(root.freeze_check())
    }

    /// Waits while the root is frozen. For work that would otherwise wait with a lock of others.
    pub(crate) fn wait_for_thaw(directories: &Arc<Directories>) {
        if let Some(root) = Self::of(directories) {
            drop(root.freeze_check()());
        }
    }

    /// Returns such a view of a file of the root.
    #[must_use]
    pub fn file(&self, file: Arc<dyn File>) -> Arc<dyn File> {
        let shared = Some(Arc::new(Shared { file, has_failed_flush: AtomicBool::new(false) }));
        Arc::new(BoundedFile { root: self.clone(), shared })
    }

    /// Like [`Disk::read`], for a file that may not be cached and that the caller can do without.
    pub(crate) fn read_unless_hanging(&self, path: &Path) -> Result<Option<Vec<u8>>> {
        self.call_at(path, |disk, path| disk.read(path))
    }

    fn disk(&self) -> &dyn Disk {
        self.disk.as_ref()
    }

    fn freeze_check(&self) -> impl FnOnce() -> Result<()> + Send + use<> {
        let disk = Arc::clone(&self.disk);
        let path = self.directories.machine.root.join(UNUSED_NAME);
        move || {
            drop(disk.remove(&path));
            Ok(())
        }
    }

    fn check_not_frozen(&self) -> Result<()> {
        let drives = &self.directories.drives;
        let calls = &mut drives.state.lock().root_health.frozen_calls;
        calls.retain(|call| call.strong_count() > 0);
        if calls.is_empty() { Ok(()) } else { Err(drives.hanging_root_error()) }
    }

    fn call<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let drives = &self.directories.drives;
        // Closing has to wait in any case, so it should succeed then.
        if drives.state.lock().is_closed {
            drives.wait_for_root();
            return work();
        }
        self.check_not_frozen()?;
        let (answer, running) = drives.machine.spawn(work);
        if let Some(outcome) = self.wait(&answer) {
            return outcome;
        }
        let health = &mut drives.state.lock().root_health;
        health.frozen_calls.push(running.clone());
        // Closing waits for these. The check of a read-only store changes nothing.
        if !self.directories.is_read_only {
            health.hanging_calls.push(running);
        }
        Err(drives.hanging_root_error())
    }

    /// Returns the outcome of a call, unless a check hangs too or it exceeds [`CALL_LIMIT`].
    fn wait<T>(&self, answer: &Receiver<T>) -> Option<T> {
        let pool = &self.directories.machine.pool;
        let mut check: Option<(Receiver<_>, u32)> = None;
        for slice in (1..).take_while(|&slice| SLICE * slice <= CALL_LIMIT) {
            if let Ok(outcome) = pool.receive(answer, SLICE) {
                return Some(outcome);
            }
            check = check.filter(|(done, _)| done.try_recv().is_err());
            match check {
                Some((_, first)) if slice - first >= CHECK_SLICES => break,
                None if slice >= ANSWER_SLICES => {
                    check = Some((pool.run(self.freeze_check()), slice));
                }
                _ => {}
            }
        }
        None
    }

    fn call_at<T: Send + 'static>(
        &self,
        path: &Path,
        work: impl FnOnce(&dyn Disk, &Path) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let disk = self.directories.root_disk();
        let path = path.to_owned();
        self.call(move || work(disk.as_ref(), &path))
    }
}

impl Disk for BoundedRoot {
    fn stat(&self, path: &Path) -> Result<Option<Stat>> {
        // A call that was given up may still replace the file.
        self.check_not_frozen()?;
        self.disk().stat(path)
    }

    fn create(&self, dir: &Path, len: u64) -> Result<Arc<dyn File>> {
        Ok(self.file(self.call_at(dir, move |disk, dir| disk.create(dir, len))?))
    }

    fn open(&self, path: &Path, access: Access) -> Result<Arc<dyn File>> {
        Ok(self.file(self.call_at(path, move |disk, path| disk.open(path, access))?))
    }

    fn make_dir(&self, dir: &Path) -> Result<()> {
        self.call_at(dir, |disk, dir| disk.make_dir(dir))
    }

    fn make_dir_unsynced(&self, dir: &Path) -> Result<()> {
        self.call_at(dir, |disk, dir| disk.make_dir_unsynced(dir))
    }

    fn sync_dir(&self, dir: &Path) -> Result<()> {
        self.call_at(dir, |disk, dir| disk.sync_dir(dir))
    }

    fn remove(&self, path: &Path) -> Result<()> {
        self.call_at(path, |disk, path| disk.remove(path))
    }

    fn replace(&self, path: &Path, bytes: &[u8]) -> Result<()> {
        let bytes = bytes.to_vec();
        self.call_at(path, move |disk, path| disk.replace(path, &bytes))
    }

    fn set_manifest(&self, dir: &Path, bytes: &[u8]) -> Result<()> {
        let bytes = bytes.to_vec();
        self.call_at(dir, move |disk, dir| disk.set_manifest(dir, &bytes))
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        let to = to.to_owned();
        self.call_at(from, move |disk, from| disk.rename(from, &to))
    }

    fn rename_over(&self, from: &Path, to: &Path) -> Result<()> {
        let to = to.to_owned();
        self.call_at(from, move |disk, from| disk.rename_over(from, &to))
    }

    fn set_label(&self, dir: &Path, label: Option<&str>) -> Result<()> {
        let label = label.map(str::to_owned);
        self.call_at(dir, move |disk, dir| disk.set_label(dir, label.as_deref()))
    }

    fn lock(&self, path: &Path) -> Result<Lock> {
        self.call_at(path, |disk, path| disk.lock(path))
    }

    fn list(&self, dir: &Path) -> Result<Vec<Entry>> {
        self.disk().list(dir)
    }

    fn space(&self, path: &Path) -> Result<Space> {
        self.disk().space(path)
    }

    fn is_read_only(&self, path: &Path) -> bool {
        self.disk().is_read_only(path)
    }

    fn label(&self, dir: &Path) -> Result<Option<String>> {
        self.disk().label(dir)
    }

    fn manifest(&self, dir: &Path) -> Result<Option<Vec<u8>>> {
        self.disk().manifest(dir)
    }

    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>> {
        self.disk().read(path)
    }

    fn limits(&self) -> Limits {
        self.disk().limits()
    }
}

#[derive(Debug)]
struct BoundedFile {
    root: BoundedRoot,
    /// `None` only while it is dropped.
    shared: Option<Arc<Shared>>,
}

/// What a file shares with its calls.
#[derive(Debug)]
struct Shared {
    file: Arc<dyn File>,
    /// The next flush has to report the failure of one that was given up.
    has_failed_flush: AtomicBool,
}

impl BoundedFile {
    fn shared(&self) -> &Arc<Shared> {
        self.shared.as_ref().expect("the file is open")
    }

    fn call<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn File) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let shared = Arc::clone(self.shared());
        self.root.call(move || work(shared.file.as_ref()))
    }
}

impl Drop for BoundedFile {
    /// Closing a file without a name frees its blocks, and so would wait for a frozen disk.
    fn drop(&mut self) {
        if self.root.check_not_frozen().is_err() {
            let shared = self.shared.take();
            drop(self.root.directories.machine.pool.run(move || drop(shared)));
        }
    }
}

impl File for BoundedFile {
    /// May be repeated after `Offline`.
    fn sync(&self) -> Result<()> {
        let shared = Arc::clone(self.shared());
        let machine = Arc::clone(&self.root.directories.machine);
        self.root.call(move || {
            if shared.has_failed_flush.load(Ordering::Acquire) {
                let error = Error::new(ErrorKind::Io, "an earlier flush has failed");
                return Err(error.at(&machine.root));
            }
            shared
                .file
                .sync()
                .inspect_err(|_| shared.has_failed_flush.store(true, Ordering::Release))
        })
    }

    fn has_failed_flush(&self) -> bool {
        self.shared().has_failed_flush.load(Ordering::Acquire)
    }

    fn sync_range(&self, _map: &Map, _range: Range<u64>) -> Result<()> {
        self.sync()
    }

    fn write_at(&self, at: u64, bytes: &[u8]) -> Result<()> {
        let bytes = bytes.to_vec();
        self.call(move |file| file.write_at(at, &bytes))
    }

    fn link(&self, path: &Path) -> Result<()> {
        let path = path.to_owned();
        self.call(move |file| file.link(&path))
    }

    fn reserve(&self) -> Result<()> {
        self.call(move |file| file.reserve())
    }

    fn reserve_range(&self, range: Range<u64>) -> Result<bool> {
        self.call(move |file| file.reserve_range(range))
    }

    fn release_from(&self, from: u64) -> Result<()> {
        self.call(move |file| file.release_from(from))
    }

    fn zero(&self, from: u64, to: u64) -> Result<()> {
        self.call(move |file| file.zero(from, to))
    }

    fn len_bytes(&self) -> u64 {
        self.shared().file.len_bytes()
    }

    fn is_reserved(&self) -> bool {
        self.shared().file.is_reserved()
    }

    fn overwrites_in_place(&self) -> bool {
        self.shared().file.overwrites_in_place()
    }

    fn reserves_on_fault(&self) -> bool {
        self.shared().file.reserves_on_fault()
    }

    fn allocated_bytes(&self) -> Result<u64> {
        self.shared().file.allocated_bytes()
    }

    fn presence(&self, path: &Path) -> Presence {
        self.shared().file.presence(path)
    }

    fn map(&self, access: Access) -> Result<Arc<Map>> {
        self.shared().file.map(access)
    }

    fn read_at(&self, at: u64, bytes: &mut [u8]) -> Result<()> {
        let mut read = vec![0; bytes.len()];
        bytes.copy_from_slice(&self.call(move |file| file.read_at(at, &mut read).map(|()| read))?);
        Ok(())
    }

    fn next_data(&self, from: u64) -> Result<Option<u64>> {
        self.shared().file.next_data(from)
    }
}
