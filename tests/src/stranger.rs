//! The locks that another user can take with a descriptor of a directory.

use std::fs::File;
use std::os::fd::AsRawFd;

/// Takes an `flock`, and a record lock that covers those of a store.
pub fn lock_in_every_way(dir: &File) {
    set_locks(dir, libc::LOCK_EX, libc::F_RDLCK as _);
}

/// Releases both locks.
pub fn unlock(dir: &File) {
    set_locks(dir, libc::LOCK_UN, libc::F_UNLCK as _);
}

fn set_locks(dir: &File, operation: libc::c_int, kind: libc::c_short) {
    // SAFETY: the descriptor is open.
    assert_eq!(unsafe { libc::flock(dir.as_raw_fd(), operation) }, 0);
    let all = libc::flock { l_type: kind, l_whence: 0, l_start: 0, l_len: 0, l_pid: 0 };
    // SAFETY: the descriptor is open, and the structure outlives the call.
    assert_eq!(unsafe { libc::fcntl(dir.as_raw_fd(), libc::F_OFD_SETLK, &raw const all) }, 0);
}
