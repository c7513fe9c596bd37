//! POSIX replacements for the items of `linux.rs`, which documents them. macOS uses them, and so
//! does Linux with the feature `_fallbacks`, in order to test them. See `docs/reference/macos.md`.

use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::atomic::AtomicU32;

use libc::c_int;
use memmap2::MmapRaw;
use rustix::fs::{AtFlags, CWD, OFlags, accessat, fcntl_setfl};
use rustix::io::Errno;
use rustix::time::ClockId;

use crate::disk::Access;

/// On macOS, it continues while the machine sleeps.
pub const UPTIME_CLOCK: ClockId = ClockId::Monotonic;

pub const COARSE_STEADY_CLOCK: ClockId = ClockId::Monotonic;
pub const OPEN_NO_ACCESS_TIME: c_int = 0;
pub const OPEN_INERT: OFlags = OFlags::RDONLY;

/// On macOS, only `F_FULLFSYNC` flushes the drive's cache. [`File::sync_data`] uses it.
pub const IS_MSYNC_DURABLE: bool = false;

/// The two ends of a pipe. Every writer also has the reading end, so it never gets `SIGPIPE`.
pub const EVENT_DESCRIPTORS: usize = 2;

fn unsupported<T>() -> io::Result<T> {
    Err(Errno::OPNOTSUPP.into())
}

pub fn allocate_blocks(_: &File, _from: u64, _to: u64) -> io::Result<()> {
    unsupported()
}

pub use {allocate_blocks as zero_blocks, allocate_blocks as free_blocks};

pub fn drop_cache(_: &File, _from: u64, _to: u64) {}

pub fn set_uncached(_: &File, _is_uncached: bool) -> io::Result<()> {
    unsupported()
}

pub fn sync_file_system(_: &File) -> bool {
    false
}

/// APFS is a copy-on-write file system.
pub fn overwrites_in_place(_: &File, _len: u64) -> bool {
    false
}

pub fn open_unnamed(_dir: &Path, _mode: u32) -> io::Result<File> {
    unsupported()
}

pub fn try_writing(dir: &Path) -> io::Result<()> {
    let rights = rustix::fs::Access::WRITE_OK | rustix::fs::Access::EXEC_OK;
    Ok(accessat(CWD, dir, rights, AtFlags::EACCESS)?)
}

pub fn link(_: &File, _: &Path) -> io::Result<()> {
    unsupported()
}

/// macOS has `SEEK_DATA`, but some of its versions skip data, which recovery must not miss.
pub fn seek_data(_: &File, from: u64) -> io::Result<Option<u64>> {
    Ok(Some(from))
}

pub fn populate(_: &MmapRaw, _: Access, _start: usize, _len: usize) -> io::Result<()> {
    Ok(())
}

pub fn find_cached(_: &MmapRaw, _: Range<usize>, _unit: usize) -> Option<u64> {
    Some(u64::MAX)
}

pub fn has_call_filter() -> bool {
    false
}

pub fn request_pages(_: &MmapRaw, _: Range<usize>) {}

pub fn prefer_huge_pages(_: &MmapRaw) {}

pub fn event() -> io::Result<Vec<OwnedFd>> {
    let (reader, writer) = io::pipe()?;
    fcntl_setfl(&reader, OFlags::NONBLOCK)?;
    fcntl_setfl(&writer, OFlags::NONBLOCK)?;
    Ok(vec![reader.into(), writer.into()])
}

/// Only the fork handler detects a fork.
pub fn word_cleared_by_fork() -> Option<&'static AtomicU32> {
    None
}

pub fn fill_random(bytes: &mut [u8; 8]) -> io::Result<()> {
    File::open("/dev/urandom")?.read_exact(bytes)
}

pub fn copies_only_shared_blocks(_: &File) -> bool {
    false
}

/// That is not known of any file system here.
pub fn reserves_on_fault(_file: &File) -> bool {
    false
}

pub fn device_progress(_path: &Path, _device: u64) -> Option<u64> {
    None
}

pub fn whole_disk(_path: &Path, _device: u64) -> Option<u64> {
    None
}
