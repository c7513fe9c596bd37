use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::*;
use crate::base::offsets::Position;
use crate::disk::{Access, Disk, EntryKind, MemDisk};
use crate::error::{ErrorKind, Result};
use crate::files::segment::Budget;

const SHAPE: Shape = Shape { slots: 7, entries: 20 };
const START_MS: i64 = 1_700_000_000_123;

fn storage(disk: &Arc<MemDisk>, access: Access) -> KeyIndexStorage {
    let disk: Arc<dyn Disk> = Arc::clone(disk) as Arc<_>;
    let budget = Budget::new(8);
    KeyIndexStorage { disk, budget, dir: "/index".into(), directories: None, shape: SHAPE, access }
}

fn opened(disk: &Arc<MemDisk>, catalogue: Option<&Catalogue>) -> KeyIndex {
    KeyIndex::open(storage(disk, Access::Write), catalogue, false, Position::ZERO, true).unwrap()
}

/// Returns the hashes of record `n`: one of its own, and one that it shares with all records with
/// the same last digit. The record is at `100 * n` and is stored `n` seconds after the first.
fn hashes(n: u64) -> [u32; 2] {
    [1000 + n as u32, n as u32 % 10]
}

fn add(index: &KeyIndex, numbers: impl IntoIterator<Item = u64>) -> Result<()> {
    let mut writer = index.writer();
    for n in numbers {
        let store_ms = START_MS + 1000 * n as i64;
        writer.add(Position::new(100 * n), store_ms, &hashes(n))?;
        writer.advance(Position::new(100 * n + 100));
    }
    Ok(())
}

fn synced(index: &KeyIndex) -> Catalogue {
    let catalogue = index.begin_sync(true).expect("something was added");
    index.sync().unwrap();
    index.set_synced(&catalogue);
    catalogue
}

/// Returns the numbers of the records with this hash, newest first.
fn found(index: &KeyIndex, hash: u32) -> Result<Vec<u64>> {
    let mut numbers = Vec::new();
    for source in index.sources(Position::ZERO..index.indexed(), KeyKind::Key) {
        let Source::File(file) = source else { continue };
        let mut chain = KeyChain::of(&file, hash)?;
        while let Some(position) = chain.next()? {
            numbers.push(position.get() / 100);
        }
    }
    Ok(numbers)
}

fn check(index: &KeyIndex, range: std::ops::Range<u64>) {
    for n in range.clone() {
        assert_eq!(found(index, hashes(n)[0]).unwrap(), [n]);
    }
    for digit in 0..10 {
        let expected: Vec<_> = range.clone().rev().filter(|n| n % 10 == digit).collect();
        assert_eq!(found(index, digit as u32).unwrap(), expected, "digit {digit}");
    }
    assert_eq!(found(index, 999).unwrap(), [0; 0]);
}

fn files(disk: &MemDisk) -> Vec<PathBuf> {
    let entries = disk.list(Path::new("/index")).unwrap_or_default().into_iter();
    let mut files: Vec<_> = entries
        .filter(|entry| entry.kind == EntryKind::File)
        .map(|entry| Path::new("/index").join(entry.name))
        .collect();
    files.sort();
    files
}

/// The example in `FORMAT.md`: ten slots and four entries, two of them with the same key.
#[test]
fn file_bytes_match_format() {
    let disk = Arc::new(MemDisk::new());
    let mut storage = storage(&disk, Access::Write);
    storage.shape = Shape { slots: 10, entries: 4 };
    let index = KeyIndex::open(storage, None, true, Position::ZERO, true).unwrap();
    let first = Position::new(0x4000_0000);
    {
        let mut writer = index.writer();
        writer.add(first, START_MS, &[0x7B44_6FA3, 0x62C3_592C]).unwrap();
        writer.add(Position::new(0x4000_00A7), START_MS + 7999, &[0x62C3_592C]).unwrap();
    }
    index.sync().unwrap();
    let path = Path::new("/index/20231114221320123");
    let bytes = disk.read(path).unwrap().unwrap();
    assert_eq!(bytes.len(), 160);
    let hex = |from: usize, to: usize| {
        bytes[from..to].iter().map(|byte| format!("{byte:02x}")).collect::<String>()
    };
    assert_eq!(hex(0, 16), "0000018bcfe5687b0000018bcfe587ba");
    assert_eq!(hex(16, 40), "000000004000000000000000400000a70000000200000004");
    let slot = |number: usize| hex(40 + 4 * number, 44 + 4 * number);
    let slots: Vec<_> = (0..10).map(slot).collect();
    assert_eq!((slots[5].as_str(), slots[6].as_str()), ("00000001", "00000003"));
    assert_eq!(slots.iter().filter(|slot| *slot == "00000000").count(), 8);
    let entry = |number: usize| hex(80 + 20 * number, 100 + 20 * number);
    assert_eq!(entry(0), "0".repeat(40));
    assert_eq!(entry(1), "7b446fa300000000400000000000000000000000");
    assert_eq!(entry(2), "62c3592c00000000400000000000000000000000");
    assert_eq!(entry(3), "62c3592c00000000400000a70000000700000002");
}

/// When a file is full, a new one is created, even between the keys of a record. Lookups return the
/// records from all files, newest first.
#[test]
fn full_files_are_followed_by_new_ones() {
    for count in [1, 9, 10, 19, 20, 100] {
        let disk = Arc::new(MemDisk::new());
        let index = opened(&disk, None);
        add(&index, 0..count).unwrap();
        check(&index, 0..count);
        assert_eq!(files(&disk).len() as u64, (2 * count).div_ceil(19), "{count}");
    }
}

/// On a full disk, a store can be closed cleanly without a catalogue for its last entries.
#[test]
fn a_file_that_is_listed_as_empty_may_have_slots() {
    let disk = Arc::new(MemDisk::new());
    let index = opened(&disk, None);
    add(&index, 0..5).unwrap();
    let mut catalogue = synced(&index);
    catalogue.position = Position::ZERO;
    catalogue.files[0] = Summary::empty(catalogue.files[0].number);
    let storage = storage(&disk, Access::Write);
    let index = KeyIndex::open(storage, Some(&catalogue), true, Position::ZERO, true).unwrap();
    let mut writer = index.writer().sparing(true);
    writer.add(Position::ZERO, START_MS, &hashes(0)).unwrap();
    writer.advance(Position::new(100));
    drop(writer);
    check(&index, 0..1);
}

#[test]
fn entry_times_are_clamped() {
    let disk = Arc::new(MemDisk::new());
    let index = opened(&disk, None);
    let times = [START_MS, START_MS - 5000, START_MS + 50 * 86_400_000, i64::MAX, i64::MIN];
    for (n, time) in (0..).zip(times) {
        index.writer().add(Position::new(100 * n), time, &[7]).unwrap();
        index.writer().advance(Position::new(100 * n + 100));
    }
    assert_eq!(found(&index, 7).unwrap(), [4, 3, 2, 1, 0]);
    let bytes = disk.read(&files(&disk)[0]).unwrap().unwrap();
    let entry = |number: usize| 40 + 4 * 7 + 20 * number;
    let seconds = |number| crate::base::bytes::read_i32(&bytes, entry(number) + 12).unwrap();
    let stored: Vec<_> = (1..=5).map(seconds).collect();
    assert_eq!(stored, [0, 0, 50 * 86_400, i32::MAX, 0], "seconds are clamped");
}

/// The header contains the number of used slots, not of entries.
#[test]
fn header_counts_used_slots() {
    let disk = Arc::new(MemDisk::new());
    let index = opened(&disk, None);
    for n in 0..15 {
        index.writer().add(Position::new(100 * n), START_MS, &[5]).unwrap();
    }
    let bytes = disk.read(&files(&disk)[0]).unwrap().unwrap();
    assert_eq!(bytes[32..40], [0, 0, 0, 1, 0, 0, 0, 16]);
}

/// Entries that were added since the last flush may be lost, completely or in part. The index
/// continues from the catalogue, and the same records can be added again.
#[test]
fn power_loss_drops_only_unflushed_entries() {
    for kept in [3, 9, 10, 18, 25] {
        for odds in 0..8_u32 {
            let disk = Arc::new(MemDisk::new());
            let index = opened(&disk, None);
            add(&index, 0..kept).unwrap();
            let catalogue = synced(&index);
            add(&index, kept..kept + 17).unwrap();
            let mut drawn = odds;
            let crashed = Arc::new(disk.crash(&mut || {
                drawn = drawn.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
                drawn >> 29 < odds
            }));
            let next = opened(&crashed, Some(&catalogue));
            assert_eq!(next.indexed(), Position::new(100 * kept));
            check(&next, 0..kept);
            add(&next, kept..kept + 30).unwrap();
            check(&next, 0..kept + 30);
            let again = opened(&crashed, Some(&synced(&next)));
            check(&again, 0..kept + 30);
        }
    }
}

/// A checkpoint that failed before it flushed the index once dropped the list of modified files.
/// The next catalogue then covered slots that were never flushed.
#[test]
fn abandoned_sync_keeps_dirty_files() {
    let disk = Arc::new(MemDisk::new());
    let index = opened(&disk, None);
    add(&index, 0..9).unwrap();
    drop(index.begin_sync(true));
    let catalogue = synced(&index);
    let crashed = Arc::new(disk.crash(&mut || false));
    check(&opened(&crashed, Some(&catalogue)), 0..9);
}

/// A failed attempt leaves no file. Entries can be added once the disk is writable.
#[test]
fn failed_file_creation_leaves_no_file() {
    let disk = Arc::new(MemDisk::new());
    disk.make_dir(Path::new("/index")).unwrap();
    let index = opened(&disk, None);
    disk.set_read_only(Path::new("/"), true);
    for _ in 0..100 {
        assert!(add(&index, 0..3).is_err());
        assert!(files(&disk).is_empty());
    }
    disk.set_read_only(Path::new("/"), false);
    add(&index, 0..3).unwrap();
    check(&index, 0..3);
    assert_eq!(files(&disk).len(), 1);
}

/// A retry after the second key of a record has failed does not add the first key again.
#[test]
fn partially_added_record_is_completed() {
    let disk = Arc::new(MemDisk::new());
    let index = opened(&disk, None);
    add(&index, 0..9).unwrap();
    disk.set_read_only(Path::new("/"), true);
    assert!(add(&index, 9..10).is_err(), "the file has room for only one more entry");
    disk.set_read_only(Path::new("/"), false);
    add(&index, 9..12).unwrap();
    check(&index, 0..12);
}

/// The keys of a chunk of the log are added before the index advances past any of them.
#[test]
fn repeated_chunk_adds_no_entry_twice() {
    let disk = Arc::new(MemDisk::new());
    let index = opened(&disk, None);
    for end in [4, 7] {
        let mut writer = index.writer();
        for n in 0..end {
            writer.add(Position::new(100 * n), START_MS, &hashes(n)).unwrap();
        }
    }
    index.writer().advance(Position::new(700));
    check(&index, 0..7);
}

/// With few keys, each change of the header is a system call.
#[test]
fn header_is_written_once_for_all_records_of_a_writer() {
    let disk = Arc::new(MemDisk::new());
    let index = opened(&disk, None);
    let count = || disk.read(&files(&disk)[0]).unwrap().unwrap()[39];
    let mut writer = index.writer();
    for n in 0..5 {
        writer.add(Position::new(100 * n), START_MS, &hashes(n)).unwrap();
        assert_eq!(count(), 3, "only the first record of a file is counted at once");
    }
    drop(writer);
    assert_eq!(count(), 11);
}

/// Adding records a second time changes nothing.
#[test]
fn add_is_idempotent() {
    let disk = Arc::new(MemDisk::new());
    let index = opened(&disk, None);
    add(&index, 0..30).unwrap();
    let before: Vec<_> = files(&disk).iter().map(|file| disk.read(file).unwrap()).collect();
    add(&index, 0..30).unwrap();
    let after: Vec<_> = files(&disk).iter().map(|file| disk.read(file).unwrap()).collect();
    assert_eq!(before, after);
}

#[test]
fn files_are_deleted_with_their_log_range() {
    let disk = Arc::new(MemDisk::new());
    let index = opened(&disk, None);
    add(&index, 0..40).unwrap();
    let catalogue = synced(&index);
    assert_eq!(files(&disk).len(), 5);
    assert_eq!(index.remove_before(Position::new(900)).unwrap(), 0, "record 9 is in two files");
    assert_eq!(index.remove_before(Position::new(1000)).unwrap(), 1);
    assert_eq!(index.remove_before(Position::new(99_999)).unwrap(), 3, "the last file is kept");
    assert_eq!(files(&disk).len(), 1);
    assert_eq!(found(&index, 1039).unwrap(), [39]);
    // The catalogue is older than the deletion. The missing files that it lists are below the
    // start.
    let start = Position::new(3900);
    let storage = storage(&disk, Access::Write);
    let next = KeyIndex::open(storage, Some(&catalogue), true, start, true).unwrap();
    assert_eq!((next.indexed().get(), found(&next, 1039).unwrap()), (4000, vec![39]));
}

/// The index is rebuilt unless the files match the catalogue.
#[test]
fn missing_or_short_file_triggers_rebuild() {
    for at in 0..3 {
        for short in [false, true] {
            let disk = Arc::new(MemDisk::new());
            let index = opened(&disk, None);
            add(&index, 0..25).unwrap();
            let catalogue = synced(&index);
            let file = &files(&disk)[at];
            if short {
                disk.truncate(file, 99).unwrap();
            } else {
                disk.lose(file);
            }
            let next = opened(&disk, Some(&catalogue));
            assert_eq!(next.indexed(), Position::ZERO);
            add(&next, 0..25).unwrap();
            check(&next, 0..25);
            assert_eq!(files(&disk).len(), 3, "the old files were deleted");
        }
    }
}

/// A read-only store uses its own files up to the position of the catalogue, and RocketMQ's files
/// for the records between their first and last entry.
#[test]
fn read_only_index_covers_only_known_records() {
    let disk = Arc::new(MemDisk::new());
    let index = opened(&disk, None);
    add(&index, 0..12).unwrap();
    let catalogue = synced(&index);
    add(&index, 12..15).unwrap();
    index.sync().unwrap();
    drop(index);
    disk.set_read_only(Path::new("/"), true);
    let range = Position::ZERO..Position::new(2000);
    let ranges = |index: &KeyIndex| {
        let sources = index.sources(range.clone(), KeyKind::Key).into_iter();
        sources
            .filter_map(|source| match source {
                Source::Log(range) => Some((range.start.get(), range.end.get())),
                Source::File(_) => None,
            })
            .collect::<Vec<_>>()
    };
    let native =
        KeyIndex::open(storage(&disk, Access::Read), Some(&catalogue), false, range.start, true);
    let native = native.unwrap();
    let lost =
        KeyIndex::open(storage(&disk, Access::Read), None, false, range.start, true).unwrap();
    assert_eq!(ranges(&lost), [(0, 2000)], "its own files are not used without a catalogue");
    assert_eq!(ranges(&native), [(1200, 2000)]);
    check(&native, 0..12);
    let foreign =
        KeyIndex::open(storage(&disk, Access::Read), None, false, range.start, false).unwrap();
    // More keys of the last record may be missing from the file, so the log is read from there.
    assert_eq!(ranges(&foreign), [(1400, 2000)]);
    check(&foreign, 0..15);
    let none = KeyIndex::none(storage(&disk, Access::Read));
    assert_eq!(ranges(&none), [(0, 2000)]);
}

#[test]
fn unrelated_and_corrupt_files_are_ignored() {
    let disk = Arc::new(MemDisk::new());
    let index = opened(&disk, None);
    add(&index, 0..25).unwrap();
    drop(index);
    let whole = disk.read(&files(&disk)[1]).unwrap().unwrap();
    for at in 16..40 {
        let mut corrupted = whole.clone();
        corrupted[at] ^= 0x11;
        disk.write(&files(&disk)[1], &corrupted);
        let reader =
            KeyIndex::open(storage(&disk, Access::Read), None, false, Position::ZERO, false);
        let sources = reader.unwrap().sources(Position::ZERO..Position::new(2500), KeyKind::Key);
        let files = sources.iter().filter(|source| matches!(source, Source::File(_))).count();
        // Even a count that is too low by one must be detected, as it would hide an entry.
        let is_used_count = (32..36).contains(&at);
        assert_eq!(files, if is_used_count { 3 } else { 2 }, "byte {at}");
    }
    for name in ["note", "2023111422132012x", "202311142213201230"] {
        disk.write(&Path::new("/index").join(name), b"kept");
    }
    let reader = KeyIndex::open(storage(&disk, Access::Read), None, false, Position::ZERO, false);
    reader.unwrap();
    let rebuilt = opened(&disk, None);
    add(&rebuilt, 0..3).unwrap();
    assert_eq!(disk.read(Path::new("/index/note")).unwrap().unwrap(), b"kept");
}

/// Links to the entry itself, in a cycle, to a later entry and past the last entry.
#[test]
fn invalid_links_are_reported_as_corrupt() {
    let disk = Arc::new(MemDisk::new());
    let index = opened(&disk, None);
    for n in 0..9 {
        index.writer().sparing(true).add(Position::new(100 * n), START_MS, &[5]).unwrap();
        index.writer().advance(Position::new(100 * n + 100));
    }
    let path = files(&disk)[0].clone();
    let previous = |number: u64| 40 + 4 * 7 + 20 * number + 16;
    let slot = 40 + 4 * 5;
    for (at, value) in [
        (previous(4), 4_u32),
        (previous(3), 7),
        (previous(5), 999),
        (previous(5), u32::MAX),
        (slot, 10),
        (slot, u32::MAX),
    ] {
        let whole = disk.read(&path).unwrap().unwrap();
        disk.corrupt(&path, at, &value.to_be_bytes()).unwrap();
        assert_eq!(found(&index, 5).unwrap_err().kind(), ErrorKind::Corrupt, "{at}: {value}");
        let at_usize = usize::try_from(at).unwrap();
        disk.corrupt(&path, at, &whole[at_usize..at_usize + 4]).unwrap();
        assert_eq!(found(&index, 5).unwrap().len(), 9);
    }
}

/// Changes every byte of a small file. A lookup returns the records that were added, or fewer if a
/// link was changed, or fails with `Corrupt`. It always terminates.
#[test]
fn byte_flips_never_return_wrong_entries() {
    let disk = Arc::new(MemDisk::new());
    let mut storage = storage(&disk, Access::Write);
    // With more slots than a byte has values, a hash with one changed byte belongs to another slot.
    storage.shape = Shape { slots: 257, entries: 20 };
    let index = KeyIndex::open(storage, None, true, Position::ZERO, true).unwrap();
    add(&index, 0..9).unwrap();
    let path = files(&disk)[0].clone();
    let entry_at = |number: u64| 40 + 4 * 257 + 20 * number;
    for at in 40..entry_at(19) {
        for flip in [0x01_u8, 0x80, 0xFF] {
            disk.flip(&path, at, flip).unwrap();
            for hash in (0..10).chain(1000..1009) {
                let has_hash = |n: &u64| hashes(*n).contains(&hash);
                let whole: Vec<u64> = (0..9).rev().filter(has_hash).collect();
                let is_link = at < entry_at(0) || (at - entry_at(0)) % 20 >= 16;
                let is_position = (4..12).contains(&(at.saturating_sub(entry_at(0)) % 20));
                match found(&index, hash) {
                    Err(error) => assert_eq!(error.kind(), ErrorKind::Corrupt),
                    // A changed link can end a chain early without being detected. A changed
                    // position is detected when the record is compared.
                    Ok(some) if is_link => assert!(some.iter().all(|n| whole.contains(n))),
                    Ok(some) if is_position => assert_eq!(some.len(), whole.len()),
                    Ok(some) => assert_eq!(some, whole, "byte {at} ^ {flip:02x}, hash {hash}"),
                }
            }
            disk.flip(&path, at, flip).unwrap();
        }
    }
    check(&index, 0..9);
}

/// While a thread adds entries, lookups find everything that was added before.
#[test]
fn lookups_run_concurrently_with_writes() {
    let disk = Arc::new(MemDisk::new());
    let index = opened(&disk, None);
    add(&index, 0..50).unwrap();
    std::thread::scope(|scope| {
        let adding = scope.spawn(|| add(&index, 50..2000).unwrap());
        while !adding.is_finished() {
            let seen = found(&index, 7).unwrap();
            assert!(seen.ends_with(&[47, 37, 27, 17, 7]), "{seen:?}");
            assert!(seen.is_sorted_by(|a, b| a > b));
        }
    });
    check(&index, 0..2000);
}

/// A system that is short of memory writes each dirty page again and again.
#[test]
fn slots_reach_the_file_only_when_it_is_flushed_or_full() {
    let disk = Arc::new(MemDisk::new());
    let index = opened(&disk, None);
    let slots = || {
        let bytes = disk.read(&files(&disk)[0]).unwrap().unwrap();
        bytes[SHAPE.slot_at(0) as usize..SHAPE.entry_at(0) as usize].to_vec()
    };
    add(&index, 0..4).unwrap();
    check(&index, 0..4);
    assert!(slots().iter().all(|&byte| byte == 0));
    synced(&index);
    let flushed = slots();
    assert!(flushed.iter().any(|&byte| byte != 0));
    add(&index, 4..8).unwrap();
    assert_eq!(slots(), flushed);
    add(&index, 8..12).unwrap();
    assert_ne!(slots(), flushed);
    check(&index, 0..12);
}
