//! Frees an append from a disk that hangs.
//!
//! No thread can be recalled from the kernel. So if the store can work without the disk of the open
//! segment, another thread makes the system calls of an append. If one of them hangs, the tail
//! *stalls*: it makes no further call until the segment has moved, or that call has returned.
//!
//! Handing a call over takes tens of microseconds, so a fast stream writes most records itself: see
//! `directory/freeze.rs`.

use std::mem;
use std::sync::Arc;

use crate::directory::{CALL_LIMIT, Drives, Pending};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::Segment;

/// Whether a call for the end of the log hangs. Protected by the append lock.
#[derive(Debug, Default)]
pub(super) enum Stall {
    #[default]
    None,
    /// The call for this segment was given up. It may still happen at any time.
    Hanging(Arc<Segment>, Pending<bool>),
    /// An appender has released the lock to move that segment. No other one may take its position:
    /// another process may yet read its records in the old file.
    Leaving,
}

impl Stall {
    /// Runs `work`, which uses the disk of `segment`.
    ///
    /// # Errors
    /// Those of `work`, or `Offline` if the tail is stalled.
    pub(super) fn call(
        &mut self,
        drives: &Drives,
        segment: &Arc<Segment>,
        work: impl FnOnce() -> Result<()> + Send + 'static,
    ) -> Result<()> {
        self.ask(drives, segment, move || work().map(|()| true)).map(drop)
    }

    /// Like [`Stall::call`], for work with an answer.
    pub(super) fn ask(
        &mut self,
        drives: &Drives,
        segment: &Arc<Segment>,
        work: impl FnOnce() -> Result<bool> + Send + 'static,
    ) -> Result<bool> {
        if self.is_stalled() {
            return Err(stall_error(segment));
        }
        let id = segment.directory();
        let pending = match drives.drive(id) {
            Some(drive) if drives.can_work_without(id) => drive.spawn(work),
            _ => return work(),
        };
        if let Some(outcome) = pending.wait(CALL_LIMIT, || drives.has_other_than(id)) {
            return outcome;
        }
        *self = Self::Hanging(Arc::clone(segment), pending);
        Err(stall_error(segment))
    }

    /// Waits for the call that hangs, if there is one, so that it cannot change later records.
    pub(super) fn wait(&self) {
        if let Self::Hanging(_, call) = self {
            drop(call.wait(CALL_LIMIT, || false));
        }
    }

    pub(super) fn is_stalled(&self) -> bool {
        !matches!(self, Self::None)
    }

    /// Returns the call that hangs, unless another appender has taken it.
    pub(super) fn begin_leaving(&mut self) -> Option<(Arc<Segment>, Pending<bool>)> {
        match mem::replace(self, Self::Leaving) {
            Self::Hanging(segment, call) => Some((segment, call)),
            Self::Leaving => None,
            Self::None => unreachable!("the tail is stalled"),
        }
    }
}

fn stall_error(segment: &Segment) -> Error {
    Error::new(ErrorKind::Offline, "the disk of the segment does not answer").at(segment.path())
}
