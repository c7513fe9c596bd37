//! Finds what a failed flush has lost.
//!
//! The system reports that failure once, and then shows the lost pages as written. So a process
//! that cannot write the file again has to compare the device with the cache.

use std::ops::Range;

use crate::disk::{File, PAGE_BYTES, is_device_error};
use crate::error::Result;

/// The length of each comparison between the cache and the device.
const CHUNK_BYTES: u64 = 256 << 10;

/// Returns the first offset in `range` whose cached byte the device lacks. Requires: `file` was
/// flushed, and no other thread uses this handle.
pub fn first_lost_byte(file: &dyn File, range: Range<u64>) -> Result<Option<u64>> {
    first_difference(file, range, CHUNK_BYTES)
}

/// Like [`first_lost_byte`], but reads `step` bytes at a time.
fn first_difference(file: &dyn File, range: Range<u64>, step: u64) -> Result<Option<u64>> {
    let mut at = range.start;
    while at < range.end {
        let end = range.end.min((at + 1).next_multiple_of(step));
        let mut cached = vec![0; (end - at) as usize];
        let mut stored = cached.clone();
        let read = file.read_at(at, &mut cached);
        let is_cached = read.is_ok();
        let found = match read.and_then(|()| file.read_uncached(at, &mut stored)) {
            Ok(()) if cached == stored => None,
            Ok(()) => {
                let same = cached.iter().zip(&stored).take_while(|(one, other)| one == other);
                Some(at + same.count() as u64)
            }
            Err(error) if !is_device_error(&error) => return Err(error),
            Err(_) if step > PAGE_BYTES => first_difference(file, at..end, PAGE_BYTES)?,
            // A page that is not cached either is damage, which its reader reports.
            Err(_) => is_cached.then_some(at),
        };
        if found.is_some() {
            return Ok(found);
        }
        at = end;
    }
    Ok(None)
}
