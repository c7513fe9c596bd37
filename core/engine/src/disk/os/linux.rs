//! System calls and flags that only Linux has. `fallbacks.rs` replaces them on other systems.
#![allow(unsafe_code)]

use std::collections::BTreeSet;
use std::fs::{File, OpenOptions};
use std::io;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU32;

use libc::c_int;
use memmap2::{Advice, MmapMut, MmapRaw};
use rustix::event::{EventfdFlags, eventfd};
use rustix::fs::{
    AtFlags, CWD, FallocateFlags, OFlags, SeekFrom, fadvise, fallocate, fcntl_getfl, fcntl_setfl,
    fstatfs, linkat, major, makedev, minor, seek, syncfs,
};
use rustix::io::{Errno, retry_on_intr};
use rustix::param::page_size;
use rustix::rand::{GetRandomFlags, getrandom};
use rustix::time::ClockId;

use super::fork::CloseOnFork;
use crate::disk::Access;

/// The monotonic clock that continues while the machine is suspended.
pub const UPTIME_CLOCK: ClockId = ClockId::Boottime;

/// The cheapest monotonic clock.
pub const COARSE_STEADY_CLOCK: ClockId = ClockId::MonotonicCoarse;

/// Flag of `open`: reads do not change the file's access time.
pub const OPEN_NO_ACCESS_TIME: c_int = libc::O_NOATIME;

/// Flag of `open` for a directory whose descriptor is only a placeholder.
pub const OPEN_INERT: OFlags = OFlags::PATH;

/// True if `msync` needs no additional fsync.
pub const IS_MSYNC_DURABLE: bool = true;

/// Number of descriptors of an event. The first one is read, and the last one is written.
pub const EVENT_DESCRIPTORS: usize = 1;

// The types that `fstatfs` reports.
const BTRFS: u32 = 0x9123_683E;
const EXT4: u32 = 0xEF53;
const F2FS: u32 = 0xF2F5_2010;
const TMPFS: u32 = 0x0102_1994;
const XFS: u32 = 0x5846_5342;

/// Allocates the missing blocks of `from..to` and keeps the contents.
pub fn allocate_blocks(file: &File, from: u64, to: u64) -> io::Result<()> {
    change_blocks(file, FallocateFlags::empty(), from, to)
}

/// Allocates the missing blocks of `from..to` and zeroes the range.
pub fn zero_blocks(file: &File, from: u64, to: u64) -> io::Result<()> {
    change_blocks(file, FallocateFlags::ZERO_RANGE | FallocateFlags::KEEP_SIZE, from, to)
}

/// Frees the blocks of `from..to` and zeroes the range.
pub fn free_blocks(file: &File, from: u64, to: u64) -> io::Result<()> {
    change_blocks(file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, from, to)
}

/// Calls `fallocate` for `from..to`, which must not be empty.
fn change_blocks(file: &File, mode: FallocateFlags, from: u64, to: u64) -> io::Result<()> {
    Ok(retry_on_intr(|| fallocate(file, mode, from, to - from))?)
}

/// Drops the clean pages of `from..to` from the page cache, unless they are mapped.
pub fn drop_cache(file: &File, from: u64, to: u64) {
    // It is only advice.
    let _ = fadvise(file, from, NonZeroU64::new(to - from), rustix::fs::Advice::DontNeed);
}

/// Sets whether reads through this descriptor bypass the cache.
pub fn set_uncached(file: &File, is_uncached: bool) -> io::Result<()> {
    let mut flags = fcntl_getfl(file)?;
    flags.set(OFlags::DIRECT, is_uncached);
    Ok(fcntl_setfl(file, flags)?)
}

/// Flushes the file system of `dir`, and returns true if no write has failed since `dir` was
/// opened or last flushed.
///
/// `syncfs` reports all errors only since Linux 5.17. Most file systems in user space ignore it,
/// and overlayfs loses errors. It does not consume the error that an fsync of a file would report.
pub fn sync_file_system(dir: &File) -> bool {
    const TYPES: [u32; 5] = [EXT4, XFS, BTRFS, F2FS, TMPFS];
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let version = release.split(['.', '-']).map_while(|part| part.parse::<u32>().ok());
    version.ge([5, 17])
        && fstatfs(dir).is_ok_and(|found| TYPES.contains(&(found.f_type as u32)))
        && syncfs(dir).is_ok()
}

/// Returns true if overwriting a block of `file` never needs a free block. `len` is the length of
/// the file.
///
/// File systems that can share blocks between files copy a shared block before it is overwritten,
/// and some copy every block. To detect them, this tries to clone the empty range at the end of the
/// file onto itself, which changes nothing. Any unexpected result counts as copy-on-write, except
/// for `EBADF`, which means that the file is open read-only.
pub fn overwrites_in_place(file: &File, len: u64) -> bool {
    let range = libc::file_clone_range {
        src_fd: file.as_raw_fd().into(),
        src_offset: len,
        src_length: 0,
        dest_offset: len,
    };
    // SAFETY: `range` outlives the call, which only reads it.
    let status = unsafe { libc::ioctl(file.as_raw_fd(), libc::FICLONERANGE, &raw const range) };
    if status >= 0 {
        return false;
    }
    let refusal = Errno::from_io_error(&io::Error::last_os_error());
    matches!(refusal, Some(Errno::OPNOTSUPP | Errno::NOSYS | Errno::NOTTY | Errno::BADF))
}

/// Returns true if the file system of `file` is known to copy only the blocks that files share.
pub fn copies_only_shared_blocks(file: &File) -> bool {
    fstatfs(file).is_ok_and(|found| found.f_type as u32 == XFS)
}

/// Returns true if the file system of `file` is known to reserve a block in each page fault.
pub fn reserves_on_fault(file: &File) -> bool {
    fstatfs(file).is_ok_and(|found| [XFS, BTRFS].contains(&(found.f_type as u32)))
}

/// Gives the unnamed `file` a name. Without `/proc`, this links the descriptor itself, which needs
/// a capability.
pub fn link(file: &File, path: &Path) -> io::Result<()> {
    let by_proc = format!("/proc/self/fd/{}", file.as_raw_fd());
    match linkat(CWD, by_proc, CWD, path, AtFlags::SYMLINK_FOLLOW) {
        Err(Errno::NOENT) => Ok(linkat(file, c"", CWD, path, AtFlags::EMPTY_PATH)?),
        outcome => Ok(outcome?),
    }
}

/// Creates a file without a name in `dir`.
pub fn open_unnamed(dir: &Path, mode: u32) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).mode(mode).custom_flags(libc::O_TMPFILE).open(dir)
}

/// Fails if this thread may not create files in `dir`. Leaves nothing behind. `faccessat2` would do
/// too, but older filters of system calls end a process that calls it.
pub fn try_writing(dir: &Path) -> io::Result<()> {
    CloseOnFork::new(|| open_unnamed(dir, 0)).map(drop)
}

/// Returns the offset of the first data at or after `from`, or `from` itself if the file system
/// does not support this.
pub fn seek_data(file: &File, from: u64) -> io::Result<Option<u64>> {
    match seek(file, SeekFrom::Data(from)) {
        Ok(found) => Ok(Some(found)),
        Err(Errno::NXIO) => Ok(None),
        Err(Errno::INVAL | Errno::OPNOTSUPP) => Ok(Some(from)),
        Err(error) => Err(error.into()),
    }
}

/// Brings a part of a mapping into memory. Retries after signals. Does nothing before Linux 5.14,
/// which does not support the call.
pub fn populate(mapping: &MmapRaw, access: Access, start: usize, len: usize) -> io::Result<()> {
    let advice = match access {
        Access::Read => Advice::PopulateRead,
        Access::Write => Advice::PopulateWrite,
    };
    loop {
        match mapping.advise_range(advice, start, len) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => return Ok(()),
            outcome => return outcome,
        }
    }
}

/// Returns true if a filter (seccomp) checks the system calls of this thread. There is no way to
/// learn which ones it allows, and it may end the process at any other. A host can install one at
/// any time.
pub fn has_call_filter() -> bool {
    // The C library passes four arguments on, even if the caller has given none.
    const UNUSED: libc::c_ulong = 0;
    // SAFETY: the request ignores its arguments.
    unsafe { libc::prctl(libc::PR_GET_SECCOMP, UNUSED, UNUSED, UNUSED, UNUSED) != 0 }
}

/// Returns one bit for each `unit` bytes of a range of a mapping, which is set if they are in the
/// page cache. The bits past the range are set. Requires: the range begins at a page and has at
/// most 64 units, and `unit` is a power of two that is at most the size of a page.
///
/// Returns `None` if the system cannot be asked: systemd's `@system-service` forbids `mincore`.
pub fn find_cached(mapping: &MmapRaw, range: Range<usize>, unit: usize) -> Option<u64> {
    if has_call_filter() {
        return None;
    }
    let mut pages = [1_u8; 64];
    assert!(range.end <= mapping.len(), "the range is within the mapping");
    assert!(unit <= page_size() && range.len() <= pages.len() * unit, "each page has a byte");
    let address = mapping.as_mut_ptr().wrapping_add(range.start);
    // SAFETY: the call does not access the range, and writes one byte for each of its pages.
    if unsafe { libc::mincore(address.cast(), range.len(), pages.as_mut_ptr()) } != 0 {
        return None;
    }
    if pages == [1; 64] {
        return Some(u64::MAX);
    }
    let shift = (page_size() / unit).ilog2();
    Some((0..pages.len()).map(|bit| u64::from(pages[bit >> shift] & 1) << bit).sum())
}

/// Starts reading exactly the missing pages of a range of a mapping.
pub fn request_pages(mapping: &MmapRaw, range: Range<usize>) {
    // One call reads no more than the device's read-ahead or its longest request. Most devices
    // take the long step as one request. The short one adds what the others have left out.
    const LONG_STEP_BYTES: usize = 1 << 20;
    const SHORT_STEP_BYTES: usize = 128 << 10;
    let request = |step: usize| {
        for start in range.clone().step_by(step) {
            // It is only advice.
            let _ = mapping.advise_range(Advice::WillNeed, start, step.min(range.end - start));
        }
    };
    if range.len() > SHORT_STEP_BYTES {
        request(LONG_STEP_BYTES);
    }
    request(SHORT_STEP_BYTES);
}

/// Creates the nonblocking descriptors of an event.
pub fn event() -> io::Result<Vec<OwnedFd>> {
    Ok(vec![eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?])
}

/// Requests huge pages for a mapping.
pub fn prefer_huge_pages(mapping: &MmapRaw) {
    // Huge pages are only an optimization.
    let _ = mapping.advise(Advice::HugePage);
}

/// Allocates a word that the kernel sets to 0 in every child process (`MADV_WIPEONFORK`, since
/// Linux 4.14). It is never freed.
pub fn word_cleared_by_fork() -> Option<&'static AtomicU32> {
    let page = Box::leak(Box::new(MmapMut::map_anon(size_of::<AtomicU32>()).ok()?));
    let address = page.as_mut_ptr();
    // SAFETY: the advice applies to the new mapping, and changes nothing in this process.
    let status = unsafe { libc::madvise(address.cast(), page.len(), libc::MADV_WIPEONFORK) };
    if status != 0 {
        return None;
    }
    // SAFETY: the page is aligned and never unmapped, and no other reference to it is used.
    Some(unsafe { AtomicU32::from_ptr(address.cast()) })
}

/// Fills `bytes` with random bytes of the kernel.
pub fn fill_random(bytes: &mut [u8; 8]) -> io::Result<()> {
    getrandom(bytes, GetRandomFlags::NONBLOCK)?;
    Ok(())
}

/// See [`Disk::progress`](crate::disk::Disk::progress).
pub fn device_progress(path: &Path, device: u64) -> Option<u64> {
    let devices = block_devices(path, device)?;
    devices.iter().filter_map(|dir| completed_requests(dir)).reduce(u64::wrapping_add)
}

/// See [`Disk::whole_disk`](crate::disk::Disk::whole_disk).
pub fn whole_disk(path: &Path, device: u64) -> Option<u64> {
    block_devices(path, device)?.iter().filter_map(|dir| disk_below(dir)).min()
}

/// Returns the directories in sysfs of the devices that have the file system at `path`.
fn block_devices(path: &Path, device: u64) -> Option<Vec<PathBuf>> {
    if major(device) != 0 {
        return Some(vec![format!("/sys/dev/block/{}:{}", major(device), minor(device)).into()]);
    }
    // btrfs invents its numbers, and may have several devices.
    let mut systems = std::fs::read_dir("/sys/fs/btrfs").ok()?.flatten();
    let source = btrfs_source(path)?;
    let name = source.file_name()?;
    let system = systems.find(|system| system.path().join("devices").join(name).exists())?;
    let devices = std::fs::read_dir(system.path().join("devices")).ok()?.flatten();
    Some(devices.map(|device| device.path()).collect())
}

/// Returns the number of the only disk below the device with this `dir` in sysfs. An array of
/// several disks counts as one.
pub(super) fn disk_below(dir: &Path) -> Option<u64> {
    if dir.join("partition").exists() {
        return disk_below(std::fs::canonicalize(dir).ok()?.parent()?);
    }
    let lower = std::fs::read_dir(dir.join("slaves")).into_iter().flatten().flatten();
    let disks: BTreeSet<_> = lower.map(|device| disk_below(&device.path())).collect();
    if disks.len() == 1 {
        return *disks.first()?;
    }
    let text = std::fs::read_to_string(dir.join("dev")).ok()?;
    let (major, minor) = text.trim().split_once(':')?;
    Some(makedev(major.parse().ok()?, minor.parse().ok()?))
}

/// Returns the device that is mounted at `path` or above it, if that has btrfs.
fn btrfs_source(path: &Path) -> Option<PathBuf> {
    let text = std::fs::read_to_string("/proc/thread-self/mounts").ok()?;
    let mounts = text.lines().filter_map(|line| {
        let mut fields = line.split(' ');
        Some((fields.next()?, fields.next()?.replace("\\040", " "), fields.next()?))
    });
    let above = mounts.filter(|(_, point, _)| path.starts_with(point));
    let (source, _, kind) = above.max_by_key(|(_, point, _)| point.len())?;
    // A container may lack the node.
    (kind == "btrfs").then(|| std::fs::canonicalize(source).unwrap_or_else(|_| source.into()))
}

/// Reads the counters in the `dir` of a device: see `Documentation/block/stat.rst` of Linux.
fn completed_requests(dir: &Path) -> Option<u64> {
    const IN_FLIGHT: usize = 8;
    /// Reads, writes, discards and flushes. Older kernels lack the last two.
    const COMPLETED: [usize; 4] = [0, 4, 11, 15];
    let text = std::fs::read_to_string(dir.join("stat")).ok()?;
    let fields: Vec<u64> = text.split_whitespace().map_while(|word| word.parse().ok()).collect();
    let completed = COMPLETED.iter().filter_map(|&at| fields.get(at)).sum();
    if *fields.get(IN_FLIGHT)? > 0 { Some(completed) } else { None }
}
