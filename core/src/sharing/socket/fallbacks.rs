//! POSIX replacements for the items of `linux.rs`, which documents them.
//! See `docs/reference/macos.md`.

use std::os::unix::fs::symlink;
use std::path::{self, Path};
use std::{fs, io};

use rustix::net::{RecvFlags, SendFlags, SocketFlags};
use spanlog_engine::disk::random_number;

pub const RECEIVE_CLOSE_ON_EXEC: RecvFlags = RecvFlags::empty();
pub const SOCKET_CLOSE_ON_EXEC: SocketFlags = SocketFlags::empty();

/// macOS has this flag, but rustix defines it only for other systems.
pub const SEND_WITHOUT_SIGNAL: SendFlags = SendFlags::from_bits_retain(libc::MSG_NOSIGNAL as u32);

/// Uses a temporary symbolic link. Other users can neither predict its name nor replace it.
pub fn with_short_path<T>(dir: &Path, call: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<T> {
    let name = format!("spanlog-{:x}", random_number());
    let link = Path::new("/tmp").join(name);
    // The error loses its kind, because "not found" would mean that the store has no owner.
    let failed = |error| io::Error::other(format!("cannot create {}: {error}", link.display()));
    symlink(path::absolute(dir)?, &link).map_err(failed)?;
    let outcome = call(&link);
    // A link that remains is harmless.
    let _ = fs::remove_file(link);
    outcome
}
