//! Flags and system calls that only Linux has. `fallbacks.rs` replaces them on other systems.
#![allow(unsafe_code)]

use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;

use rustix::net::{RecvFlags, SendFlags, SocketFlags};
use spanlog_engine::disk::open_dir;

/// Flag of `recvmsg`: received descriptors are close-on-exec from the start.
pub const RECEIVE_CLOSE_ON_EXEC: RecvFlags = RecvFlags::CMSG_CLOEXEC;

/// Flag of `sendmsg`: a closed connection does not raise `SIGPIPE`.
pub const SEND_WITHOUT_SIGNAL: SendFlags = SendFlags::NOSIGNAL;

/// Flag of `socket`: the descriptor is close-on-exec from the start.
pub const SOCKET_CLOSE_ON_EXEC: SocketFlags = SocketFlags::CLOEXEC;

/// Returns the id of the process that connected to a Unix socket.
///
/// The id is 0 for a process in another pid namespace. rustix's `socket_peercred` would store that
/// in a nonzero type, which is undefined behavior.
pub fn peer_process(socket: &impl AsRawFd) -> Option<libc::pid_t> {
    let mut peer = libc::ucred { pid: 0, uid: 0, gid: 0 };
    let mut len = size_of::<libc::ucred>() as libc::socklen_t;
    let fd = socket.as_raw_fd();
    let value = (&raw mut peer).cast();
    // SAFETY: `peer` has `len` bytes, and both outlive the call.
    let status =
        unsafe { libc::getsockopt(fd, libc::SOL_SOCKET, libc::SO_PEERCRED, value, &raw mut len) };
    (status == 0).then_some(peer.pid)
}

/// Calls `call` with a short path that leads to `dir`.
pub fn with_short_path<T>(dir: &Path, call: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<T> {
    let dir = open_dir(dir)?;
    call(Path::new(&format!("/proc/self/fd/{}", dir.as_raw_fd())))
}
