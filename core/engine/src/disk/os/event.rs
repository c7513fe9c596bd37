//! Descriptors that signal an event to `poll` or `epoll`, and deadlines.

use std::fs::File as SystemFile;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::FileTypeExt;
use std::path::Path;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::fs::{OFlags, fcntl_setfl};
use rustix::io::Errno;

use super::streams::above_standard_streams;
use super::system::{self, EVENT_DESCRIPTORS};
use crate::error::{Error, Result};

/// An event descriptor: an `eventfd` on Linux, otherwise a pipe. Hosts can poll it together with
/// their own. It is readable after [`EventFd::raise`] until [`EventFd::clear`].
#[derive(Debug)]
pub struct EventFd([SystemFile; EVENT_DESCRIPTORS]);

impl EventFd {
    /// Creates an event that is not raised.
    ///
    /// # Errors
    /// `Io` if the process or the system has no free file descriptor.
    pub fn new() -> Result<Self> {
        Self::open().map_err(failed)
    }

    /// Like [`EventFd::new`], with the error of the operating system.
    pub fn open() -> io::Result<Self> {
        Self::adopt(system::event()?)
    }

    /// Takes over the descriptors of an event. Fails if one is missing.
    pub fn adopt(descriptors: Vec<OwnedFd>) -> io::Result<Self> {
        Self::from_files(descriptors.into_iter().map(|fd| above_standard_streams(fd.into())))
    }

    fn from_files(files: impl Iterator<Item = io::Result<SystemFile>>) -> io::Result<Self> {
        let files = files.collect::<io::Result<Vec<_>>>()?;
        files.try_into().map(Self).map_err(|_| io::ErrorKind::InvalidInput.into())
    }

    /// Returns false for received descriptors that could block a write or raise `SIGPIPE`.
    pub fn is_plausible(&self) -> bool {
        for file in &self.0 {
            let Ok(found) = file.metadata() else { return false };
            let is_stream = found.file_type().is_socket() || found.file_type().is_fifo();
            if is_stream != (EVENT_DESCRIPTORS > 1) || fcntl_setfl(file, OFlags::NONBLOCK).is_err()
            {
                return false;
            }
        }
        true
    }

    /// Returns the descriptors that another process needs for [`EventFd::adopt`].
    pub fn descriptors(&self) -> [BorrowedFd<'_>; EVENT_DESCRIPTORS] {
        self.0.each_ref().map(AsFd::as_fd)
    }

    /// Returns another descriptor of the same event. Fails like [`EventFd::new`].
    pub fn try_clone(&self) -> Result<Self> {
        Self::from_files(self.0.iter().map(SystemFile::try_clone)).map_err(failed)
    }

    /// Returns the error for an event that did not arrive, because no descriptor was free for it.
    pub fn not_received() -> Error {
        failed(Errno::MFILE.into())
    }

    /// Returns the event in `cell`. Creates it if there is none.
    ///
    /// # Errors
    /// As [`EventFd::new`].
    pub fn get_or_create(cell: &OnceLock<Self>) -> Result<&Self> {
        if let Some(event) = cell.get() {
            return Ok(event);
        }
        let event = Self::new()?;
        // Another thread may have created one in the meantime, which is then used.
        Ok(cell.get_or_init(|| event))
    }

    /// Makes the descriptor readable.
    pub fn raise(&self) {
        // This value is nonzero in any byte order. The write fails only if the counter or the pipe
        // is full, and then the descriptor is already readable.
        let outcome = (&self.0[EVENT_DESCRIPTORS - 1]).write(&[0, 0, 0, 0, 0, 0, 0, 1]);
        debug_assert!(outcome.is_ok() || is_full(&outcome), "an event can always be raised");
    }

    /// Makes the descriptor unreadable until the next [`EventFd::raise`].
    pub fn clear(&self) {
        // A pipe has bytes for each call of `raise`. A read fails only if nothing is left.
        let mut bytes = [0; 256];
        while (&self.0[0]).read(&mut bytes).is_ok_and(|len| len == bytes.len()) {}
    }

    /// Returns the descriptor. The caller may only poll it for reading.
    #[must_use]
    pub fn descriptor(&self) -> BorrowedFd<'_> {
        self.0[0].as_fd()
    }
}

/// Waits until a descriptor has one of the `events` or has ended. Returns the events of each. With
/// a timeout, a signal ends the wait early: frequent signals would otherwise extend it forever.
pub fn poll<const N: usize>(
    descriptors: [BorrowedFd<'_>; N],
    events: PollFlags,
    timeout: Option<Duration>,
) -> io::Result<[PollFlags; N]> {
    let timeout = timeout.map(|time| Timespec::try_from(time).expect("timeouts are short"));
    let mut requests = descriptors.map(|fd| PollFd::from_borrowed_fd(fd, events));
    loop {
        match rustix::event::poll(&mut requests, timeout.as_ref()) {
            Ok(_) => return Ok(requests.map(|request| request.revents())),
            Err(Errno::INTR) if timeout.is_none() => {}
            Err(Errno::INTR) => return Ok([PollFlags::empty(); N]),
            Err(error) => return Err(error.into()),
        }
    }
}

/// Waits until a descriptor is readable or has failed. Returns false after a timeout or a signal.
#[must_use]
pub fn wait_readable<const N: usize>(descriptors: [BorrowedFd<'_>; N], timeout: Duration) -> bool {
    let events = poll(descriptors, PollFlags::IN, Some(timeout));
    !events.is_ok_and(|events| events.iter().all(PollFlags::is_empty))
}

fn failed(error: io::Error) -> Error {
    Error::io("create event descriptor", Path::new("eventfd"), error)
}

fn is_full(outcome: &io::Result<usize>) -> bool {
    outcome.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
}

/// The end of a timeout, measured with a monotonic clock.
#[derive(Clone, Copy, Debug)]
pub struct Deadline(Option<Instant>);

impl Deadline {
    /// Creates a deadline `timeout` from now. A timeout that exceeds the range of the clock never
    /// elapses.
    #[must_use]
    pub fn after(timeout: Duration) -> Self {
        Self(Instant::now().checked_add(timeout))
    }

    /// Returns the deadline that is `time` later.
    #[must_use]
    pub fn extended(self, time: Duration) -> Self {
        Self(self.0.and_then(|at| at.checked_add(time)))
    }

    /// Returns the earlier one of two deadlines.
    #[must_use]
    pub fn earlier(self, other: Self) -> Self {
        Self(self.0.into_iter().chain(other.0).min())
    }

    /// Returns the remaining time, or zero after the deadline.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        match self.0 {
            Some(at) => at.saturating_duration_since(Instant::now()),
            None => Duration::MAX,
        }
    }
}

/// Calls `work`, and returns its result and its duration.
pub(crate) fn timed<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let start = Instant::now();
    (work(), start.elapsed())
}
