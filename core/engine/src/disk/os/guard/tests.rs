use memmap2::MmapRaw;

use super::{guarded_copy, guarded_touch};

/// A multiple of every page size.
const HALF: usize = 1 << 16;

/// Each branch of the routines has its own moves.
fn lengths() -> impl Iterator<Item = usize> {
    (1..140).chain([1000, 2047, 2048, 9000])
}

#[test]
fn exactly_the_given_bytes_are_copied() {
    let source: Vec<u8> = (0..10_000).map(|at| (at % 251 + 1) as u8).collect();
    for len in lengths().chain([0]) {
        for shift in 0..17 {
            let mut target = vec![0; len + 64];
            // SAFETY: both vectors are longer than the copy.
            assert!(unsafe { guarded_copy(target[shift..].as_mut_ptr(), source.as_ptr(), len) });
            let expected = [&vec![0; shift], &source[..len], &vec![0; 64 - shift]].concat();
            assert_eq!(target, expected);
        }
    }
}

#[test]
fn a_copy_fails_only_if_it_needs_a_missing_page() {
    let file = tempfile::tempfile().unwrap();
    file.set_len(2 * HALF as u64).unwrap();
    let map = MmapRaw::map_raw(&file).unwrap();
    file.set_len(HALF as u64).unwrap();
    for len in lengths() {
        let mut bytes = vec![0; len];
        for missing in [0, 1, len] {
            let mapped = map.as_mut_ptr().wrapping_add(HALF + missing - len);
            // SAFETY: the range is within the mapping, and the vector has its length.
            let has_read = unsafe { guarded_copy(bytes.as_mut_ptr(), mapped, len) };
            // SAFETY: likewise.
            let has_written = unsafe { guarded_copy(mapped, bytes.as_ptr(), len) };
            assert_eq!([has_read, has_written], [missing == 0; 2], "{missing} of {len} bytes");
        }
    }
}

#[test]
fn a_touch_changes_nothing_and_fails_for_a_missing_page() {
    let mut byte = 7;
    // SAFETY: the byte is writable.
    assert!(unsafe { guarded_touch(&raw mut byte) });
    assert_eq!(byte, 7);
    let file = tempfile::tempfile().unwrap();
    file.set_len(1).unwrap();
    let map = MmapRaw::map_raw(&file).unwrap();
    file.set_len(0).unwrap();
    // SAFETY: the byte is within the mapping.
    assert!(!unsafe { guarded_touch(map.as_mut_ptr()) });
}
