//! Whether the root of an open store still works.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::directory::drive::{FREEZE_CHECK_MS, SLICE, UNUSED_NAME};
use crate::directory::drives::Drives;
use crate::directory::registry::Registry;
use crate::directory::root::registry_path;
use crate::disk::{Disk, is_device_error, is_out_of_resources};
use crate::error::{Error, ErrorKind, Result};

/// The slices in which the disk of the root has to answer. No other disk can replace it, so it gets
/// longer than the other disks.
const ROOT_ANSWER_SLICES: u32 = 10;
/// Those in which it has to write or flush a small file.
const ROOT_WRITE_SLICES: u32 = 25;

/// The time in which a program that deletes a root gets from any of its files to the registry.
const DELETION_TIME: Duration = Duration::from_millis(500);

impl Drives {
    /// Returns why the root was offline at the last probe, if it was.
    #[must_use]
    pub fn root_failure(&self) -> Option<String> {
        self.state.lock().root_health.failure.clone()
    }

    /// Checks that the path of the root still leads to this store, as far as its disk can tell.
    ///
    /// # Errors
    /// `Offline`, with the reason.
    pub fn check_root(&self) -> Result<()> {
        let Ok(Some(why)) = self.why_root_is_absent() else { return Ok(()) };
        let text = format!("the root is offline: {why}");
        Err(Error::new(ErrorKind::Offline, text).at(&self.machine.root))
    }

    /// Waits until [`Drives::check_root`] can tell whether a file that has vanished was only the
    /// first one of the root. `rm -r` would fail if that file were created again.
    pub fn wait_for_deletion(&self) {
        if self.check_root().is_ok() {
            self.machine.pool.pause(DELETION_TIME);
        }
    }

    /// Updates [`Drives::root_failure`], and logs a change.
    pub(super) fn probe_root(&self) {
        if self.machine.is_read_only {
            return;
        }
        let failure = self.find_root_failure();
        let before = std::mem::replace(&mut self.state.lock().root_health.failure, failure.clone());
        let root = self.machine.root.display();
        match (before, failure) {
            (None, Some(why)) => log::warn!("the root {root} is offline: {why}"),
            (Some(_), None) => log::info!("the root {root} is online again"),
            _ => {}
        }
    }

    /// Returns true if the disk of the root is frozen. A store on one disk has no threads for such
    /// calls, and all its writes show that.
    fn does_root_hang(&self) -> bool {
        if !self.has_separate_disk() {
            return false;
        }
        if self.has_hanging_root_call() {
            return true;
        }
        let now_ms = self.machine.clock.steady_ms();
        let mut state = self.state.lock();
        if now_ms.abs_diff(state.root_health.checked_ms) < FREEZE_CHECK_MS {
            return false;
        }
        state.root_health.checked_ms = now_ms;
        drop(state);
        let machine = Arc::clone(&self.machine);
        let remove = move || {
            drop(machine.disk.remove(&machine.root.join(UNUSED_NAME)));
            Ok(())
        };
        self.run_on_root(ROOT_ANSWER_SLICES, remove).is_err()
    }

    /// Returns the path of the root.
    pub(crate) fn root(&self) -> &Path {
        &self.machine.root
    }

    /// Runs `work`, which uses the disk of the root, and waits for it unless that disk hangs.
    ///
    /// # Errors
    /// Those of `work`. `Offline` if the disk hangs: `work` may then still run, but only before
    /// that of any later call.
    pub(crate) fn call_root<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        if self.has_hanging_root_call() {
            return Err(self.hanging_root_error());
        }
        self.run_on_root(ROOT_WRITE_SLICES, work)
    }

    fn run_on_root<T: Send + 'static>(
        &self,
        slices: u32,
        work: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        if !self.has_separate_disk() {
            return work();
        }
        let (answer, running) = self.machine.spawn(work);
        for _ in 0..slices {
            if let Ok(outcome) = self.machine.pool.receive(&answer, SLICE) {
                return outcome;
            }
        }
        self.state.lock().root_health.hanging_calls.push(running);
        Err(self.hanging_root_error())
    }

    pub(super) fn hanging_root_error(&self) -> Error {
        Error::new(ErrorKind::Offline, "the root does not answer").at(self.root())
    }

    /// Waits for the calls that were given up, so that none changes the root after its release.
    pub(crate) fn wait_for_root(&self) {
        while self.has_hanging_root_call() {
            self.pause();
        }
    }

    fn has_hanging_root_call(&self) -> bool {
        let calls = &mut self.state.lock().root_health.hanging_calls;
        calls.retain(|call| call.strong_count() > 0);
        !calls.is_empty()
    }

    fn find_root_failure(&self) -> Option<String> {
        if self.does_root_hang() {
            return Some("its disk does not answer".into());
        }
        match self.why_root_is_absent() {
            Ok(Some(why)) => return Some(why.into()),
            Err(error) if is_device_error(&error) => {
                return Some(format!("its disk fails: {error}"));
            }
            Err(error) if error.kind() == ErrorKind::Corrupt => {
                let text = "its registry is corrupt: reopen the store with all its directories \
                            and the option adopt";
                return Some(text.into());
            }
            // This says nothing about the root.
            Err(error) if is_out_of_resources(&error) => return self.root_failure(),
            Ok(None) | Err(_) => {}
        }
        if self.machine.disk.is_read_only(&self.machine.root) {
            return Some("its file system is read-only".into());
        }
        None
    }

    /// The registry is to the root what the label is to a directory. A file system that has shut
    /// down refuses to read it even from the cache.
    fn why_root_is_absent(&self) -> Result<Option<&'static str>> {
        let path = registry_path(&self.machine.root);
        let Some(bytes) = self.machine.disk.read(&path)? else {
            return Ok(Some("its registry was deleted, or its disk is not mounted"));
        };
        if Registry::decode(&String::from_utf8_lossy(&bytes), &path)?.store != self.machine.store {
            return Ok(Some("another store is at its path"));
        }
        if self.machine.disk.has_lost_anchor()? {
            return Ok(Some("a copy is at its path, or its disk was attached again"));
        }
        Ok(None)
    }
}
