//! Unix sockets, which carry bytes and event descriptors between the processes that share a store.
#![allow(clippy::disallowed_methods, reason = "a socket is not a file of the store's disk")]

use std::fs;
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::net::Shutdown;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::path::Path;
use std::time::Duration;

use rustix::event::PollFlags;
use rustix::io::{Errno, FdFlags, fcntl_setfd, retry_on_intr};
use rustix::net::{
    self, AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, SendAncillaryBuffer,
    SendAncillaryMessage, SocketAddrUnix, SocketType,
};
use spanlog_engine::disk::{
    CloseOnFork, EVENT_DESCRIPTORS, EventFd, OsDisk, none_if_missing, parent_of, poll,
    wait_readable,
};

use self::system::{RECEIVE_CLOSE_ON_EXEC, SEND_WITHOUT_SIGNAL, SOCKET_CLOSE_ON_EXEC};

#[cfg_attr(all(target_os = "linux", not(feature = "_fallbacks")), path = "socket/linux.rs")]
#[cfg_attr(any(not(target_os = "linux"), feature = "_fallbacks"), path = "socket/fallbacks.rs")]
mod system;

mod peer;

/// Maximum time between two calls of a [`KeepWaiting`] function.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Room for a control message with the descriptors of an event (`SCM_RIGHTS`, see unix(7)).
const CONTROL_BYTES: usize = rustix::cmsg_space!(ScmRights(EVENT_DESCRIPTORS));

/// Limits a transfer. Once it returns false, the connection is shut down: the peer can send no
/// more, but the bytes that it has already sent are still received.
pub type KeepWaiting<'a> = &'a dyn Fn() -> bool;

/// A socket that accepts connections.
#[derive(Debug)]
pub struct Listener {
    socket: CloseOnFork<UnixListener>,
    /// The inode of its name.
    inode: u64,
}

/// One end of a connection. It never blocks, except in `poll`.
#[derive(Debug)]
pub struct Socket(CloseOnFork<UnixStream>);

impl Listener {
    /// Creates a socket at `path`, in place of any file with this name.
    pub fn bind(disk: &OsDisk, path: &Path) -> io::Result<Self> {
        let socket = disk.bind_socket(path, |path| with_address(path, UnixListener::bind_addr))?;
        socket.set_nonblocking(true)?;
        let created = fs::symlink_metadata(path)?;
        Ok(Self { socket, inode: created.ino() })
    }

    /// Returns true if `path` still leads to this socket, and its user may connect.
    pub fn is_usable_at(&self, path: &Path) -> bool {
        let Ok(found) = fs::symlink_metadata(path) else { return false };
        found.ino() == self.inode && found.mode() & 0o200 != 0
    }

    /// Returns true if another socket listens at `path`.
    pub fn is_replaced_at(&self, disk: &OsDisk, path: &Path) -> bool {
        let Ok(found) = fs::symlink_metadata(path) else { return false };
        found.ino() != self.inode && matches!(Socket::connect(disk, path), Ok(Some(_)))
    }

    /// Waits for a connection. Returns `None` after `timeout_ms`, or once `stop` is raised.
    pub fn next(&self, stop: &EventFd, timeout_ms: i32) -> io::Result<Option<Socket>> {
        let both = [self.socket.as_fd(), stop.descriptor()];
        let timeout = u64::try_from(timeout_ms).ok().map(Duration::from_millis);
        let [incoming, stopped] = poll(both, PollFlags::IN, timeout)?;
        if incoming.is_empty() || !stopped.is_empty() {
            return Ok(None);
        }
        let socket = CloseOnFork::new(|| Ok(self.socket.accept()?.0))?;
        socket.set_nonblocking(true)?;
        Ok(Some(Socket(socket)))
    }
}

impl Socket {
    /// Connects to the socket at `path`. Returns `None` if no process listens there, or if its
    /// backlog is full. A symbolic link is not followed, because it could lead to another store.
    pub fn connect(disk: &OsDisk, path: &Path) -> io::Result<Option<Self>> {
        use io::ErrorKind::{ConnectionRefused, WouldBlock};
        let Some(found) = none_if_missing(fs::symlink_metadata(path))? else { return Ok(None) };
        if !found.file_type().is_socket() {
            return Ok(None);
        }
        match disk.connect_socket(path, |path| with_address(path, connect_nonblocking)).map(Self) {
            Err(error) if matches!(error.kind(), ConnectionRefused | WouldBlock) => Ok(None),
            outcome => none_if_missing(outcome),
        }
    }

    /// Returns true if the other side has closed the connection. Requires: no call is under way.
    pub fn has_ended(&self) -> bool {
        wait_readable([self.0.as_fd()], Duration::ZERO)
    }

    /// Returns the id of the process at the other end, if the system reports it.
    pub fn peer_process(&self) -> Option<i32> {
        peer::identify(&*self.0).ok()?.process
    }

    /// Returns the effective user of the process at the other end.
    pub fn peer_user(&self) -> io::Result<u32> {
        Ok(peer::identify(&*self.0)?.user)
    }

    /// Sends all `parts`, and a copy of `event`. Never raises `SIGPIPE`.
    pub fn send(
        &self,
        mut parts: &mut [IoSlice<'_>],
        mut event: Option<&EventFd>,
        keep_waiting: KeepWaiting<'_>,
    ) -> io::Result<()> {
        while !parts.is_empty() {
            match self.try_send(parts, event) {
                Ok(len) => {
                    IoSlice::advance_slices(&mut parts, len);
                    event = None;
                }
                Err(Errno::WOULDBLOCK) => self.wait(PollFlags::OUT, keep_waiting)?,
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    fn try_send(&self, parts: &[IoSlice<'_>], event: Option<&EventFd>) -> Result<usize, Errno> {
        let descriptors = event.map(EventFd::descriptors);
        let mut space = [MaybeUninit::uninit(); CONTROL_BYTES];
        let mut control = SendAncillaryBuffer::new(&mut space);
        if let Some(descriptors) = &descriptors {
            let fits = control.push(SendAncillaryMessage::ScmRights(descriptors));
            assert!(fits, "the control message has room for an event");
        }
        retry_on_intr(|| net::sendmsg(self.0.as_fd(), parts, &mut control, SEND_WITHOUT_SIGNAL))
    }

    /// Waits without a limit for bytes or the end of the connection. Returns false if the peer has
    /// closed its end, so that it cannot receive a response.
    pub fn wait_idle(&self) -> io::Result<bool> {
        let [events] = poll([self.0.as_fd()], PollFlags::IN, None)?;
        Ok(!events.contains(PollFlags::HUP))
    }

    /// Waits for bytes or the end of the connection.
    pub fn wait_readable(&self, keep_waiting: KeepWaiting<'_>) -> io::Result<()> {
        self.wait(PollFlags::IN, keep_waiting)
    }

    fn wait(&self, events: PollFlags, keep_waiting: KeepWaiting<'_>) -> io::Result<()> {
        while keep_waiting() {
            let [ready] = poll([self.0.as_fd()], events, Some(CHECK_INTERVAL))?;
            if !ready.is_empty() {
                return Ok(());
            }
        }
        self.stop(Shutdown::Both);
        Ok(())
    }

    /// Waits for bytes and returns their number. Sets `event` if one was sent with them, unless the
    /// process has no free descriptor. Fails with `UnexpectedEof` if the peer has closed its end.
    pub fn receive(
        &self,
        bytes: &mut [u8],
        event: &mut Option<EventFd>,
        keep_waiting: KeepWaiting<'_>,
    ) -> io::Result<usize> {
        loop {
            match self.try_receive(bytes, event) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.wait_readable(keep_waiting)?;
                }
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                outcome => return outcome,
            }
        }
    }

    fn try_receive(&self, bytes: &mut [u8], event: &mut Option<EventFd>) -> io::Result<usize> {
        let mut data = [IoSliceMut::new(bytes)];
        let mut space = [MaybeUninit::uninit(); CONTROL_BYTES];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let mut receive =
            || net::recvmsg(self.0.as_fd(), &mut data, &mut control, RECEIVE_CLOSE_ON_EXEC);
        let received = match retry_on_intr(&mut receive) {
            // macOS fails once if it discards descriptors for which the process has no room.
            Err(Errno::MSGSIZE | Errno::MFILE) => retry_on_intr(&mut receive)?,
            outcome => outcome?,
        };
        if let Some(RecvAncillaryMessage::ScmRights(rights)) = control.drain().next() {
            let descriptors: Vec<OwnedFd> = rights.take(EVENT_DESCRIPTORS).collect();
            for descriptor in &descriptors {
                // This cannot fail for an open descriptor.
                let _ = fcntl_setfd(descriptor, FdFlags::CLOEXEC);
            }
            if !descriptors.is_empty() {
                *event = EventFd::adopt(descriptors).ok().filter(EventFd::is_plausible);
            }
        }
        Ok(received.bytes)
    }

    /// Ends waiting and later calls in the given direction.
    pub fn stop(&self, direction: Shutdown) {
        // macOS refuses to end both directions if reading has already ended. Otherwise, these calls
        // fail only if the connection has ended.
        if self.0.shutdown(direction).is_err() && direction == Shutdown::Both {
            let _ = self.0.shutdown(Shutdown::Write);
        }
    }
}

/// Like `UnixStream::connect_addr`, which would wait without a limit while the backlog of a
/// suspended process is full.
fn connect_nonblocking(address: &SocketAddr) -> io::Result<UnixStream> {
    let path = address.as_pathname().expect("created from a path");
    let socket =
        net::socket_with(AddressFamily::UNIX, SocketType::STREAM, SOCKET_CLOSE_ON_EXEC, None)?;
    fcntl_setfd(&socket, FdFlags::CLOEXEC)?;
    let stream = UnixStream::from(socket);
    stream.set_nonblocking(true)?;
    net::connect(&stream, &SocketAddrUnix::new(path)?)?;
    Ok(stream)
}

/// Calls `open` with the address of `path`. An address has at most 107 bytes (103 on macOS), so a
/// longer path is reached through another name of its directory.
fn with_address<T: AsRawFd + From<OwnedFd> + Into<OwnedFd>>(
    path: &Path,
    open: fn(&SocketAddr) -> io::Result<T>,
) -> io::Result<CloseOnFork<T>> {
    if let Ok(address) = SocketAddr::from_pathname(path) {
        return CloseOnFork::new(|| open(&address));
    }
    let name = path.file_name().unwrap_or_default();
    system::with_short_path(parent_of(path), |dir| {
        CloseOnFork::new(|| open(&SocketAddr::from_pathname(dir.join(name))?))
    })
}
