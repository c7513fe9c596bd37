//! Unix sockets, which carry bytes and event descriptors between the processes that share a store.
#![allow(unsafe_code)]

use std::net::Shutdown;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::fs::FileTypeExt;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::path::Path;
use std::{fs, io, mem};

use super::fork::CloseOnFork;
use super::opening::open_dir;
use super::{EventFd, none_if_missing, parent_of};

/// A socket that accepts connections.
pub type Listener = CloseOnFork<UnixListener>;

/// One end of a connection.
pub type Socket = CloseOnFork<UnixStream>;

/// A control message with one descriptor (`SCM_RIGHTS`, see unix(7)).
#[repr(C)]
struct Rights {
    header: libc::cmsghdr,
    descriptor: RawFd,
}

/// Its length without padding, in which a second descriptor would fit.
const RIGHTS_BYTES: usize = mem::offset_of!(Rights, descriptor) + size_of::<RawFd>();

impl Listener {
    /// Creates a socket at `path`, in place of any file with this name.
    pub fn bind(path: &Path) -> io::Result<Self> {
        none_if_missing(fs::remove_file(path))?;
        let listener = Self::new(|| with_address(path, UnixListener::bind_addr))?;
        listener.set_nonblocking(true)?;
        Ok(listener)
    }

    /// Waits for a connection. Returns `None` after [`Listener::stop`].
    pub fn next(&self) -> io::Result<Option<Socket>> {
        let is_open = wait_readable(self.as_raw_fd())? & libc::POLLHUP == 0;
        is_open.then(|| Socket::new(|| Ok(self.accept()?.0))).transpose()
    }

    /// Refuses further connections.
    pub fn stop(&self) {
        // SAFETY: the call takes only integers.
        unsafe { libc::shutdown(self.as_raw_fd(), libc::SHUT_RDWR) };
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
            let mut rights = event.take().map(|event| rights(event.descriptor().as_raw_fd()));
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
        wait_readable(self.as_raw_fd())?;
        let mut data = libc::iovec { iov_base: bytes.as_mut_ptr().cast(), iov_len: bytes.len() };
        let mut rights = rights(-1);
        let (fd, mut message) = (self.as_raw_fd(), message(&mut data, Some(&mut rights)));
        // SAFETY: the message points to `data`, `bytes` and `rights`, which outlive the call.
        let len = retry(|| unsafe { libc::recvmsg(fd, &mut message, libc::MSG_CMSG_CLOEXEC) })?;
        if rights.header.cmsg_type == libc::SCM_RIGHTS && rights.descriptor >= 0 {
            // SAFETY: the call has just opened the descriptor, and nothing else owns it.
            *event = EventFd::adopt(unsafe { OwnedFd::from_raw_fd(rights.descriptor) }).ok();
        }
        if len == 0 { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(len) }
    }

    /// Returns true if a short message can be sent without waiting for the peer.
    pub fn is_writable(&self) -> bool {
        poll(self.as_raw_fd(), libc::POLLOUT, 0).is_ok_and(|events| events & libc::POLLOUT != 0)
    }

    /// Ends waiting and later calls in the given direction.
    pub fn stop(&self, direction: Shutdown) {
        // This fails only if the connection has already ended.
        let _ = self.shutdown(direction);
    }
}

/// Calls `open` with the address of `path`. An address has at most 107 bytes, so a longer path is
/// reached through a descriptor of its directory.
fn with_address<T>(path: &Path, open: fn(&SocketAddr) -> io::Result<T>) -> io::Result<T> {
    if let Ok(address) = SocketAddr::from_pathname(path) {
        return open(&address);
    }
    let dir = open_dir(parent_of(path))?;
    let short = format!("/proc/self/fd/{}", dir.as_raw_fd());
    open(&SocketAddr::from_pathname(Path::new(&short).join(path.file_name().unwrap_or_default()))?)
}

fn rights(descriptor: RawFd) -> Rights {
    // SAFETY: the structure consists of integers, for which any bytes are valid.
    let mut header: libc::cmsghdr = unsafe { mem::zeroed() };
    (header.cmsg_level, header.cmsg_type) = (libc::SOL_SOCKET, libc::SCM_RIGHTS);
    header.cmsg_len = RIGHTS_BYTES as _;
    Rights { header, descriptor }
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

/// Waits until a socket is readable or has ended. Returns the events of `poll`.
fn wait_readable(fd: RawFd) -> io::Result<i16> {
    poll(fd, libc::POLLIN, -1)
}

fn poll(fd: RawFd, events: i16, timeout_ms: i32) -> io::Result<i16> {
    let mut asked = libc::pollfd { fd, events, revents: 0 };
    // SAFETY: `asked` is a single structure that outlives the call.
    retry(|| unsafe { libc::poll(&raw mut asked, 1, timeout_ms) } as isize)?;
    Ok(asked.revents)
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
