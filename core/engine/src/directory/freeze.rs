//! Keeps threads that write through a mapping away from a disk that is being frozen
//! (`docs/design/failing-disks.md`).
//!
//! Such a thread could not be recalled, and would keep its locks. But Linux freezes in stages
//! (`freeze_super` in `fs/super.c`): it blocks system calls first, and page faults only after a
//! grace period of RCU, which takes a tick of the kernel or more. So a mapping is safe for the rest
//! of a tick in which a system call has changed its disk. A device that hangs gives no warning,
//! so the pool also takes the page faults of segments: see `disk/writable.rs`.

use std::ops::Range;
use std::sync::Arc;

use super::drive::UNUSED_NAME;
use super::drives::Drives;
use crate::disk::{Access, Clock, Disk, HUGE_PAGE_BYTES, Map};
use crate::error::Result;

/// A longer copy may outlast the grace period.
const MAX_COPY_BYTES: usize = 4 << 20;

/// Selects the writes of a fast stream that another thread has to make with a system call.
#[derive(Debug, Default)]
pub struct FreezeCheck {
    /// `None` if no disk can be left.
    clock: Option<Arc<Clock>>,
    /// The tick of the last such write.
    tick: Option<i64>,
}

impl FreezeCheck {
    /// Returns a check for the current directories. It selects the next write, or none at all.
    #[must_use]
    pub fn new(drives: &Drives) -> Self {
        if drives.has_several() { Self::for_root(drives) } else { Self::default() }
    }

    /// Like [`FreezeCheck::new`], for a file of the root.
    #[must_use]
    pub fn for_root(drives: &Drives) -> Self {
        if !drives.has_separate_disk() {
            return Self::default();
        }
        Self { clock: Some(Arc::clone(&drives.machine.clock)), tick: None }
    }

    /// Returns false if it selects no write.
    #[inline]
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.clock.is_some()
    }

    /// Returns true if the next write, of `len` bytes, is one of them.
    #[inline]
    pub fn selects(&mut self, len: usize) -> bool {
        let Some(clock) = &self.clock else { return false };
        let tick = clock.tick();
        self.tick.replace(tick) != Some(tick) || len > MAX_COPY_BYTES
    }
}

impl Drives {
    /// Like [`Map::populate`] for writing, for a file of the directory `id`. If the store can work
    /// without that, the pool takes the page faults.
    ///
    /// # Errors
    /// Also `Offline` if the disk hangs.
    pub fn prefault(&self, id: u64, map: Arc<Map>, range: Range<u64>) -> Result<()> {
        let Some(drive) = self.drive(id).filter(|_| self.can_work_without(id)) else {
            return map.populate(range, Access::Write);
        };
        let disk = Arc::clone(&drive.disk);
        let unused = drive.path.join(UNUSED_NAME);
        drive.call(move || {
            for start in range.clone().step_by(HUGE_PAGE_BYTES as usize) {
                // A freeze had better stop this call: a page fault that hangs holds up each fork.
                drop(disk.remove(&unused));
                map.make_writable(start..range.end.min(start + HUGE_PAGE_BYTES));
            }
            Ok(())
        })
    }
}
