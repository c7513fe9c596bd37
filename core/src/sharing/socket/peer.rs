//! Asks the system who is at the other end of a Unix socket.
#![allow(unsafe_code)]

use std::io;
use std::os::fd::AsRawFd;

/// The process that has connected.
pub struct Peer {
    /// Its id, if the system reports it. It is 0 for a process in another pid namespace.
    pub process: Option<libc::pid_t>,
    /// Its effective user.
    pub user: u32,
}

/// rustix's `socket_peercred` would store a process id of 0 in a nonzero type, which is undefined
/// behavior.
#[cfg(target_os = "linux")]
pub fn identify(socket: &impl AsRawFd) -> io::Result<Peer> {
    let mut peer = libc::ucred { pid: 0, uid: u32::MAX, gid: u32::MAX };
    let mut len = size_of::<libc::ucred>() as libc::socklen_t;
    let fd = socket.as_raw_fd();
    let value = (&raw mut peer).cast();
    // SAFETY: `peer` has `len` bytes, and both outlive the call.
    let status =
        unsafe { libc::getsockopt(fd, libc::SOL_SOCKET, libc::SO_PEERCRED, value, &raw mut len) };
    if status != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(Peer { process: Some(peer.pid), user: peer.uid })
}

#[cfg(not(target_os = "linux"))]
pub fn identify(socket: &impl AsRawFd) -> io::Result<Peer> {
    let mut user = u32::MAX;
    let mut group = u32::MAX;
    // SAFETY: both numbers outlive the call.
    if unsafe { libc::getpeereid(socket.as_raw_fd(), &raw mut user, &raw mut group) } != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(Peer { process: None, user })
}
