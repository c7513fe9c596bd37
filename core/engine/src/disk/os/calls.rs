//! System calls that the standard library does not offer. They return the errors of the operating
//! system unchanged. Only those that rustix lacks are unsafe.
#![allow(unsafe_code)]

use std::ffi::CStr;
use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::mem::MaybeUninit;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::path::Path;

use libc::c_int;
use rustix::fs::{self, CWD, FlockOperation, RenameFlags, Timestamps, XattrFlags};
use rustix::io::Errno;
use rustix::process::{Resource, geteuid, getrlimit};
use rustix::time::{ClockId, Timespec, clock_gettime};

use super::fork::without_forks;
use super::system::{COARSE_STEADY_CLOCK, UPTIME_CLOCK, fill_random};

/// Maximum length in bytes of an extended attribute on Linux (`XATTR_SIZE_MAX`).
const ATTRIBUTE_BYTES: usize = 65_536;

/// The error for an extended attribute that does not exist.
#[cfg(target_os = "linux")]
const NO_ATTRIBUTE: Errno = Errno::NODATA;
#[cfg(target_os = "macos")]
const NO_ATTRIBUTE: Errno = Errno::NOATTR;

/// Returns true if the file system does not support the operation. Some file systems return
/// `EINVAL` for this.
pub fn is_unsupported(error: &io::Error) -> bool {
    // The first two are equal on Linux, but not on macOS.
    let codes = [Errno::OPNOTSUPP, Errno::NOTSUP, Errno::NOSYS, Errno::INVAL];
    Errno::from_io_error(error).is_some_and(|code| codes.contains(&code))
}

/// Sets the file's modification time to now. Stores to a page that is already writable do not
/// update it.
pub fn touch(file: &File) -> io::Result<()> {
    let times = Timestamps {
        last_access: Timespec { tv_sec: 0, tv_nsec: fs::UTIME_OMIT },
        last_modification: Timespec { tv_sec: 0, tv_nsec: fs::UTIME_NOW },
    };
    Ok(fs::futimens(file, &times)?)
}

/// Returns true if the effective user of the process is root.
pub fn is_root() -> bool {
    geteuid().is_root()
}

/// Returns the id of the effective user of the process.
pub fn effective_user() -> u32 {
    geteuid().as_raw()
}

/// Renames a file unless `to` exists.
pub fn rename_no_replace(from: &Path, to: &Path) -> io::Result<()> {
    Ok(fs::renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE)?)
}

/// Locks the first byte exclusively without blocking. The lock belongs to the open file
/// description, not to the process.
pub fn lock(file: &File) -> io::Result<()> {
    request_lock(file, libc::F_OFD_SETLK, libc::F_WRLCK as _, 0..1).map(drop)
}

/// Like [`lock`], for any byte of a file that is open only for reading, or of a directory. It
/// excludes only exclusive locks.
pub fn lock_shared(file: &File, byte: u8) -> io::Result<()> {
    request_lock(file, libc::F_OFD_SETLK, libc::F_RDLCK as _, byte..byte + 1).map(drop)
}

/// Releases these locks immediately, even if a forked process still has a copy of the descriptor.
pub fn unlock(file: &File) -> io::Result<()> {
    request_lock(file, libc::F_OFD_SETLK, libc::F_UNLCK as _, 0..u8::MAX).map(drop)
}

/// Returns the process that holds a conflicting lock. Returns `None` if the lock was released in
/// the meantime or belongs to an open file description instead of a process.
pub fn lock_holder(file: &File) -> Option<u32> {
    let found = request_lock(file, libc::F_OFD_GETLK, libc::F_WRLCK as _, 0..1).ok()?;
    let is_held = found.l_type != libc::F_UNLCK as libc::c_short;
    u32::try_from(found.l_pid).ok().filter(|pid| is_held && *pid > 0)
}

/// Returns true if another open file description has a lock on `byte`.
pub fn is_locked(file: &File, byte: u8) -> io::Result<bool> {
    let found = request_lock(file, libc::F_OFD_GETLK, libc::F_WRLCK as _, byte..byte + 1)?;
    Ok(found.l_type != libc::F_UNLCK as libc::c_short)
}

/// Sets or queries a lock on some bytes of a file, and returns the kernel's answer. rustix has
/// no locks of open file descriptions.
fn request_lock(
    file: &File,
    command: c_int,
    kind: libc::c_short,
    bytes: Range<u8>,
) -> io::Result<libc::flock> {
    assert!(matches!(command, libc::F_OFD_SETLK | libc::F_OFD_GETLK), "the command takes a lock");
    let mut request = libc::flock {
        l_type: kind,
        l_whence: libc::SEEK_SET as libc::c_short,
        l_start: bytes.start.into(),
        l_len: (bytes.end - bytes.start).into(),
        l_pid: 0,
    };
    // SAFETY: both commands take a pointer to this structure, which outlives the call.
    let status = unsafe { libc::fcntl(file.as_raw_fd(), command, &raw mut request) };
    if status < 0 { Err(io::Error::last_os_error()) } else { Ok(request) }
}

/// Locks a directory exclusively without blocking.
pub fn lock_directory(dir: &File) -> io::Result<()> {
    Ok(fs::flock(dir, FlockOperation::NonBlockingLockExclusive)?)
}

/// Releases a lock of [`lock_directory`].
pub fn unlock_directory(dir: &File) -> io::Result<()> {
    Ok(fs::flock(dir, FlockOperation::Unlock)?)
}

/// Returns the statistics of a file system: block size, blocks, free blocks, and blocks available
/// to this process.
#[cfg(target_os = "linux")]
pub fn blocks(path: &Path) -> io::Result<[u64; 4]> {
    let found = fs::statvfs(path)?;
    Ok([found.f_frsize, found.f_blocks, found.f_bfree, found.f_bavail])
}

/// Uses `statfs`, because the counts of `statvfs` have only 32 bits on macOS.
#[cfg(target_os = "macos")]
pub fn blocks(path: &Path) -> io::Result<[u64; 4]> {
    let found = fs::statfs(path)?;
    Ok([found.f_bsize.into(), found.f_blocks, found.f_bfree, found.f_bavail])
}

/// Returns true if the file system that contains `path` is mounted read-only.
pub fn is_read_only(path: &Path) -> bool {
    fs::statvfs(path).is_ok_and(|found| found.f_flag.contains(fs::StatVfsMountFlags::RDONLY))
}

/// Returns an extended attribute of a directory, or `None` if it has none of that name.
pub fn attribute(dir: &File, name: &CStr) -> io::Result<Option<Vec<u8>>> {
    let mut value = vec![0_u8; ATTRIBUTE_BYTES];
    let len = match fs::fgetxattr(dir, name, &mut value[..]) {
        Err(NO_ATTRIBUTE) => return Ok(None),
        outcome => outcome?,
    };
    value.truncate(len);
    Ok(Some(value))
}

/// Sets an extended attribute of a directory.
pub fn set_attribute(dir: &File, name: &CStr, value: &[u8]) -> io::Result<()> {
    Ok(fs::fsetxattr(dir, name, value, XattrFlags::empty())?)
}

/// Removes an extended attribute of a directory. Succeeds if there is none.
pub fn remove_attribute(dir: &File, name: &CStr) -> io::Result<()> {
    match fs::fremovexattr(dir, name) {
        Err(NO_ATTRIBUTE) => Ok(()),
        outcome => Ok(outcome?),
    }
}

/// Fails if `len` exceeds the length up to which the process may write files (`ulimit -f`). The
/// operating system would kill the process (SIGXFSZ) for any write past that length, even if the
/// file does not grow.
pub fn check_length(len: u64) -> io::Result<()> {
    if len <= file_size_limit() { Ok(()) } else { Err(Errno::FBIG.into()) }
}

/// Returns a random number for an identity. `RandomState` is not sufficient for that: a forked
/// child inherits its keys, and in a pid namespace it can have the process id of a sibling too.
pub fn random_number() -> u64 {
    let mut bytes = [0; 8];
    // A sandbox may forbid the call. The time then distinguishes processes.
    let _ = fill_random(&mut bytes);
    RandomState::new().hash_one((bytes, std::process::id(), std::time::Instant::now()))
}

/// Returns the maximum number of descriptors that this process may have open.
pub fn descriptor_limit() -> usize {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    usize::try_from(limit).unwrap_or(usize::MAX)
}

/// Returns the maximum length of files that this process may write.
pub fn file_size_limit() -> u64 {
    getrlimit(Resource::Fsize).current.unwrap_or(u64::MAX)
}

/// Returns the milliseconds since 1970. The clock of the last kernel tick would be 17 ns cheaper,
/// but a message would then seem older than a time that the host has read before appending it.
#[inline]
pub fn wall_ms() -> i64 {
    let now = clock_gettime(ClockId::Realtime);
    now.tv_sec * 1000 + now.tv_nsec / 1_000_000
}

/// Returns the milliseconds of the monotonic clock as of the last kernel tick.
pub fn coarse_steady_ms() -> i64 {
    let now = clock_gettime(COARSE_STEADY_CLOCK);
    now.tv_sec * 1000 + now.tv_nsec / 1_000_000
}

/// Returns the milliseconds of the monotonic clock.
pub fn steady_ms() -> i64 {
    let now = clock_gettime(ClockId::Monotonic);
    now.tv_sec * 1000 + now.tv_nsec / 1_000_000
}

/// Like [`steady_ms`], but includes the time for which the machine was suspended.
pub fn uptime_ms() -> i64 {
    let now = clock_gettime(UPTIME_CLOCK);
    now.tv_sec * 1000 + now.tv_nsec / 1_000_000
}

/// Returns the hour of the day in the local time zone, or `None` if the year is out of range.
pub fn local_hour(seconds: i64) -> Option<u32> {
    let mut found = MaybeUninit::<libc::tm>::zeroed();
    // SAFETY: both structures outlive the call, which fills the second one.
    let filled = without_forks(|| unsafe { libc::localtime_r(&seconds, found.as_mut_ptr()) });
    if filled.is_null() {
        return None;
    }
    // SAFETY: the call succeeded and filled the structure.
    u32::try_from(unsafe { found.assume_init() }.tm_hour).ok()
}
