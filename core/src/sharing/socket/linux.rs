//! Flags and system calls that only Linux has. `fallbacks.rs` replaces them on other systems.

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

/// Calls `call` with a short path that leads to `dir`.
pub fn with_short_path<T>(dir: &Path, call: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<T> {
    let dir = open_dir(dir)?;
    call(Path::new(&format!("/proc/self/fd/{}", dir.as_raw_fd())))
}
