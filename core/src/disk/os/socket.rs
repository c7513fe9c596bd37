//! Unix sockets, which carry bytes and event descriptors between the processes that share a store.
#![allow(unsafe_code)]

use std::net::Shutdown;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::fs::FileTypeExt;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::path::Path;
use std::{fs, io, mem};

use super::calls::set_flags;
use super::fork::CloseOnFork;
use super::system::{self, EVENT_DESCRIPTORS, RECEIVE_CLOSE_ON_EXEC};
use super::{EventFd, none_if_missing, parent_of};

/// A socket that accepts connections.
#[derive(Debug)]
pub struct Listener {
    socket: CloseOnFork<UnixListener>,
    /// Ends the wait for a connection. `shutdown` does that only on Linux.
    stopped: EventFd,
}

/// One end of a connection.
pub type Socket = CloseOnFork<UnixStream>;

/// A control message with the descriptors of an event (`SCM_RIGHTS`, see unix(7)).
#[repr(C)]
struct Rights {
    header: libc::cmsghdr,
    descriptors: [RawFd; EVENT_DESCRIPTORS],
}

/// Its length without padding, in which another descriptor would fit.
const RIGHTS_BYTES: usize =
    mem::offset_of!(Rights, descriptors) + size_of::<[RawFd; EVENT_DESCRIPTORS]>();

// The alignment of control messages differs between systems.
// SAFETY: the function only computes a length.
const _: () =
    assert!(mem::offset_of!(Rights, descriptors) == unsafe { libc::CMSG_LEN(0) } as usize);

impl Listener {
    /// Creates a socket at `path`, in place of any file with this name.
    pub fn bind(path: &Path) -> io::Result<Self> {
        let stopped = system::event().and_then(EventFd::adopt)?;
        none_if_missing(fs::remove_file(path))?;
        let socket = CloseOnFork::new(|| with_address(path, UnixListener::bind_addr))?;
        socket.set_nonblocking(true)?;
        Ok(Self { socket, stopped })
    }

    /// Waits for a connection. Returns `None` after [`Listener::stop`].
    pub fn next(&self) -> io::Result<Option<Socket>> {
        let both = [self.socket.as_raw_fd(), self.stopped.descriptor().as_raw_fd()];
        let [_, 0] = poll(both, libc::POLLIN, -1)? else { return Ok(None) };
        let socket = Socket::new(|| Ok(self.socket.accept()?.0))?;
        // On macOS, it inherits the mode of the listener.
        socket.set_nonblocking(false)?;
        Ok(Some(socket))
    }

    /// Stops accepting connections. Those that are pending end when the listener is dropped.
    pub fn stop(&self) {
        self.stopped.raise();
    }
}

impl Socket {
    /// Connects to the socket at `path`. Returns `None` if no process listens there. A symbolic
    /// link is not followed, because it could lead to another store.
    pub fn connect(path: &Path) -> io::Result<Option<Self>> {
        let found = none_if_missing(fs::symlink_metadata(path))?;
        if found.is_none_or(|found| !found.file_type().is_socket()) {
            return Ok(None);
        }
        match Self::new(|| with_address(path, UnixStream::connect_addr)) {
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => Ok(None),
            outcome => none_if_missing(outcome),
        }
    }

    /// Sends all of `bytes`, and a copy of `event`. Never raises `SIGPIPE`.
    pub fn send(&self, mut bytes: &[u8], mut event: Option<&EventFd>) -> io::Result<()> {
        while !bytes.is_empty() {
            let iov_base = bytes.as_ptr().cast_mut().cast();
            let mut data = libc::iovec { iov_base, iov_len: bytes.len() };
            let mut rights = event.take().map(|event| rights(event.raw_descriptors()));
            let (fd, message) = (self.as_raw_fd(), message(&mut data, rights.as_mut()));
            // SAFETY: the message points to `data`, `bytes` and `rights`, which are only read.
            let sent = retry(|| unsafe { libc::sendmsg(fd, &message, libc::MSG_NOSIGNAL) })?;
            bytes = &bytes[sent..];
        }
        Ok(())
    }

    /// Waits for bytes and returns their number. Sets `event` if one was sent with them, unless the
    /// process has no free descriptor. Fails with `UnexpectedEof` if the peer has closed its end.
    pub fn receive(&self, bytes: &mut [u8], event: &mut Option<EventFd>) -> io::Result<usize> {
        // A thread that blocks in `recvmsg` is also woken when the peer reads, which costs a tenth
        // of the throughput.
        poll([self.as_raw_fd()], libc::POLLIN, -1)?;
        let mut data = libc::iovec { iov_base: bytes.as_mut_ptr().cast(), iov_len: bytes.len() };
        let mut rights = rights([-1; EVENT_DESCRIPTORS]);
        let (fd, mut message) = (self.as_raw_fd(), message(&mut data, Some(&mut rights)));
        let mut receive = |flags| {
            // SAFETY: the message points to `data`, `bytes` and `rights`, which outlive the call.
            retry(|| unsafe { libc::recvmsg(fd, &mut message, flags | RECEIVE_CLOSE_ON_EXEC) })
        };
        let len = receive(0).or_else(|error| match error.raw_os_error() {
            // macOS fails once if it discards descriptors for which the process has no room.
            Some(libc::EMSGSIZE | libc::EMFILE) => receive(libc::MSG_DONTWAIT),
            _ => Err(error),
        })?;
        if rights.header.cmsg_type == libc::SCM_RIGHTS && rights.descriptors[0] >= 0 {
            let received = rights.descriptors.into_iter().filter(|&fd| fd >= 0).map(|fd| {
                // This cannot fail for an open descriptor.
                let _ = set_flags(fd, libc::F_SETFD, libc::FD_CLOEXEC);
                // SAFETY: the call has just opened the descriptor, and nothing else owns it.
                unsafe { OwnedFd::from_raw_fd(fd) }
            });
            *event = EventFd::adopt(received.collect()).ok();
        }
        if len == 0 { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(len) }
    }

    /// Returns true if a short message can be sent without waiting for the peer.
    pub fn is_writable(&self) -> bool {
        poll([self.as_raw_fd()], libc::POLLOUT, 0).is_ok_and(|[events]| events & libc::POLLOUT != 0)
    }

    /// Ends waiting and later calls in the given direction.
    pub fn stop(&self, direction: Shutdown) {
        // macOS refuses to end both directions if reading has already ended. Otherwise, these calls
        // fail only if the connection has ended.
        if self.shutdown(direction).is_err() && direction == Shutdown::Both {
            let _ = self.shutdown(Shutdown::Write);
        }
    }
}

/// Calls `open` with the address of `path`. An address has at most 107 bytes (103 on macOS), so a
/// longer path is reached through another name of its directory.
fn with_address<T>(path: &Path, open: fn(&SocketAddr) -> io::Result<T>) -> io::Result<T> {
    if let Ok(address) = SocketAddr::from_pathname(path) {
        return open(&address);
    }
    let name = path.file_name().unwrap_or_default();
    system::with_short_path(parent_of(path), |dir| {
        open(&SocketAddr::from_pathname(dir.join(name))?)
    })
}

fn rights(descriptors: [RawFd; EVENT_DESCRIPTORS]) -> Rights {
    // SAFETY: the structure consists of integers, for which any bytes are valid.
    let mut header: libc::cmsghdr = unsafe { mem::zeroed() };
    (header.cmsg_level, header.cmsg_type) = (libc::SOL_SOCKET, libc::SCM_RIGHTS);
    header.cmsg_len = RIGHTS_BYTES as _;
    Rights { header, descriptors }
}

fn message(data: &mut libc::iovec, rights: Option<&mut Rights>) -> libc::msghdr {
    // SAFETY: the structure consists of integers and of pointers that may be null.
    let mut message: libc::msghdr = unsafe { mem::zeroed() };
    (message.msg_iov, message.msg_iovlen) = (data, 1);
    if let Some(rights) = rights {
        message.msg_control = std::ptr::from_mut(rights).cast();
        message.msg_controllen = RIGHTS_BYTES as _;
    }
    message
}

/// Waits until a descriptor has one of the `events` or has ended. Returns the events of each.
pub fn poll<const N: usize>(fds: [RawFd; N], events: i16, timeout_ms: i32) -> io::Result<[i16; N]> {
    let mut asked = fds.map(|fd| libc::pollfd { fd, events, revents: 0 });
    // SAFETY: `asked` has `N` structures and outlives the call.
    retry(|| unsafe { libc::poll(asked.as_mut_ptr(), N as _, timeout_ms) } as isize)?;
    Ok(asked.map(|own| own.revents))
}

/// Repeats a system call while signals interrupt it.
fn retry(mut call: impl FnMut() -> isize) -> io::Result<usize> {
    loop {
        match usize::try_from(call()).map_err(|_| io::Error::last_os_error()) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            outcome => return outcome,
        }
    }
}
