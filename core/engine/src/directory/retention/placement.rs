//! Selection of the directory for a new segment: a function of the segment's number and of the
//! directories that can take it.
//!
//! No choice is stored. Segments are found by listing the directories, so the strategy can be
//! changed each time a store is opened.

use std::cmp::Reverse;

use super::directory::Directory;
use super::usage::Usage;
use crate::options::Placement;

/// Returns the indexes of `candidates`, the directories that can take the next segment, in order of
/// preference. The first one is the choice; the others are tried in turn if it has no space. The
/// result contains each index once and does not depend on the order of `candidates`.
///
/// `segment_number` is the segment's position divided by the segment length. So a gap in the log
/// does not change the choices after it.
#[must_use]
pub fn order(placement: Placement, segment_number: u64, candidates: &[Directory]) -> Vec<usize> {
    let sorted = in_java_order(candidates);
    let order = match placement {
        Placement::Rocketmq => rotated(segment_number, sorted),
        Placement::FreeSpace => by_space(segment_number, sorted, candidates),
        Placement::Hash => by_hash(segment_number, sorted, candidates),
    };
    assert_eq!(order.len(), candidates.len(), "the order must contain every candidate");
    order
}

/// Returns the indexes in Java's string order, by UTF-16 code units: `/d10` comes before `/d2`, and
/// a character outside the Basic Multilingual Plane before U+FF5E.
fn in_java_order(candidates: &[Directory]) -> Vec<usize> {
    let mut sorted: Vec<usize> = (0..candidates.len()).collect();
    sorted.sort_by_cached_key(|&i| {
        candidates[i].path.to_string_lossy().encode_utf16().collect::<Vec<_>>()
    });
    sorted
}

/// Rotates the sorted directories so that the one at `segment_number` modulo their count is first.
fn rotated(segment_number: u64, mut sorted: Vec<usize>) -> Vec<usize> {
    if let Some(first) = segment_number.checked_rem(sorted.len() as u64) {
        sorted.rotate_left(first as usize);
    }
    sorted
}

/// Selects a directory in proportion to the usable bytes. The others follow, those with the most
/// usable bytes first. If no directory has any, all have the same share.
fn by_space(number: u64, mut sorted: Vec<usize>, candidates: &[Directory]) -> Vec<usize> {
    let usable: Vec<_> =
        candidates.iter().map(|directory| usable_bytes(directory, candidates)).collect();
    let total: u128 = usable.iter().map(|&bytes| u128::from(bytes)).sum();
    if total == 0 {
        return rotated(number, sorted);
    }
    // The product exceeds 128 bits only if the total exceeds 64 bits. In that case, the low bits of
    // the point do not matter.
    let point = match spread(number).checked_mul(total) {
        Some(product) => product >> 64,
        None => (spread(number) >> 32) * (total >> 32),
    };
    let mut end = 0_u128;
    let chosen = sorted.iter().copied().find(|&i| {
        end += u128::from(usable[i]);
        point < end
    });
    let chosen = chosen.expect("the point is less than the total");
    sorted.sort_by_key(|&i| (i != chosen, Reverse(usable[i])));
    sorted
}

/// Returns the number of bytes that may still be written to a directory. Directories on one disk
/// share its free space equally. If no usage is known, all directories get the same number.
fn usable_bytes(directory: &Directory, candidates: &[Directory]) -> u64 {
    let available = directory.usage.map_or(u64::MAX / 1024, Usage::available_bytes);
    let sharers = candidates.iter().filter(|other| directory.shares_disk(other)).count().max(1);
    available.saturating_sub(directory.disk_thresholds().force_free_bytes) / sharers as u64
}

/// Returns multiples of the golden ratio modulo 2^64, which spread consecutive numbers evenly. The
/// shares are accurate after a few segments, where random numbers would need hundreds, and adjacent
/// segments are rarely on the same disk.
pub(crate) fn spread(number: u64) -> u128 {
    u128::from(number.wrapping_add(1).wrapping_mul(0x9E37_79B9_7F4A_7C15))
}

/// Rendezvous hashing: the directory with the highest hash for this segment comes first.
fn by_hash(number: u64, mut sorted: Vec<usize>, candidates: &[Directory]) -> Vec<usize> {
    sorted.sort_by_cached_key(|&i| Reverse(mixed(mixed(candidates[i].id) ^ number)));
    sorted
}

/// The finalizer of splitmix64 (Steele, Lea, Flood 2014): each bit of the input affects half of the
/// bits of the output.
fn mixed(seed: u64) -> u64 {
    let mut z = seed.wrapping_add(0x9E37_79B9_7F4A_7C15);
    z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    z ^ (z >> 31)
}

#[cfg(test)]
#[path = "placement_tests.rs"]
mod tests;
