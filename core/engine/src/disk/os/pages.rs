//! Advice about the pages of mappings, and unmapping several at once.
#![allow(unsafe_code)]

use std::io;
use std::mem;

use memmap2::{MmapRaw, UncheckedAdvice};
use rustix::param::page_size;

use crate::disk::HUGE_PAGE_BYTES;

/// Removes the whole pages of a range from a file mapping. Later accesses find them in the page
/// cache. Without this, a flush would write-protect each page separately and interrupt all
/// processors for each; this way it happens once. Mappings that are large enough for huge pages are
/// skipped.
pub fn release_pages(mapping: &MmapRaw, start: usize, len: usize) {
    assert!(start + len <= mapping.len(), "the range is within the mapping");
    if mapping.len() as u64 >= HUGE_PAGE_BYTES {
        return;
    }
    let page_size = page_size();
    let end = (start + len) / page_size * page_size;
    let start = start.next_multiple_of(page_size);
    if start < end {
        // SAFETY: these are pages of a shared file mapping, so their contents are kept.
        let outcome = unsafe {
            mapping.unchecked_advise_range(UncheckedAdvice::DontNeed, start, end - start)
        };
        // A failure only makes the flush slower.
        log::trace!("madvise of {len} bytes: {outcome:?}");
    }
}

/// Unmaps all `mappings`. Each system call interrupts all processors that run this process, so
/// adjacent mappings are unmapped together.
pub fn unmap(mappings: impl Iterator<Item = MmapRaw>) {
    let mut mappings: Vec<_> = mappings.collect();
    mappings.sort_unstable_by_key(|mapping| mapping.as_mut_ptr().addr());
    let end = |mapping: &MmapRaw| mapping.as_mut_ptr().addr() + mapping.len();
    for group in mappings.chunk_by(|one, next| end(one) == next.as_mut_ptr().addr()) {
        let len = group.iter().map(MmapRaw::len).sum();
        // SAFETY: the range consists of exactly these mappings. They were passed by value, so
        // nothing uses them any more.
        let status = unsafe { libc::munmap(group[0].as_mut_ptr().cast(), len) };
        if status != 0 {
            log::warn!("munmap of {len} bytes failed: {}", io::Error::last_os_error());
        }
    }
    mappings.into_iter().for_each(mem::forget);
}
