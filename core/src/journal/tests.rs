//! The file of the journal: changes, halves, crashes and corruption.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use spanlog_engine::base::crc::crc;
use spanlog_engine::disk::{Clock, Disk, Limits, MemDisk};
use spanlog_engine::error::{ErrorKind, Result};
use spanlog_engine::record::Message;

use super::content::ENDLESS;
use super::format::{HEADER_BYTES, Moment, put_frame};
use super::image::Image;
use super::reading::load_file;
use super::seal::{SEAL_BYTES, Seal};
use super::source::Source;
use super::{Values, read_file, salvage};
use crate::options::Options;
use crate::store::LocalStore;

const MIN_HALF_BYTES: usize = Limits::DEFAULT.journal_half_bytes;
const PATH: &str = "/store/.spanlog/journal";

type Map = BTreeMap<String, Vec<u8>>;

fn to_map(values: &Values) -> Map {
    values.entries().map(|(key, value)| (key.to_owned(), value.to_vec())).collect()
}

fn open(disk: &Arc<MemDisk>) -> LocalStore {
    let disk: Arc<dyn Disk> = disk.clone();
    let options = Options::new().segment_size(64 << 10).background(false).key_index(false);
    LocalStore::open(&disk, &Arc::new(Clock::manual(0)), Path::new("/store"), &options).unwrap()
}

/// Returns the disk as it is after the process was killed.
fn kill(disk: &MemDisk, store: LocalStore) -> Arc<MemDisk> {
    let killed = Arc::new(disk.kill());
    drop(store);
    killed
}

/// The key is a table's, because the others must be those of cursors.
fn set(store: &LocalStore, key: &str, value: &[u8]) -> Result<()> {
    store.journal.write(&mut [(format!("#{key}"), Some(value.to_vec()))])
}

fn values(store: &LocalStore) -> Map {
    store.journal.read(to_map).unwrap()
}

fn read(disk: &MemDisk) -> Result<Map> {
    Ok(to_map(&read_file(disk, Path::new(PATH))?))
}

/// Returns the start of the current half, and the end of its last frame.
fn current_half(disk: &MemDisk) -> (u64, u64) {
    let loaded = load_file(disk, Path::new(PATH), ENDLESS).unwrap().unwrap();
    (loaded.start, loaded.end)
}

#[test]
fn changes_survive_a_kill_and_flushed_ones_a_power_failure() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk);
    set(&store, "one", b"1").unwrap();
    store.journal.flush().unwrap();
    set(&store, "one", b"2").unwrap();
    set(&store, "two", b"2").unwrap();
    store.journal.write(&mut [("#two".to_owned(), None)]).unwrap();
    assert_eq!(read(&disk.kill()).unwrap(), values(&store));
    assert_eq!(values(&store), Map::from([("#one".to_owned(), b"2".to_vec())]));
    let after = read(&disk.crash(&mut || false)).unwrap();
    assert_eq!(after, Map::from([("#one".to_owned(), b"1".to_vec())]));
}

#[test]
fn halves_are_filled_in_turn_and_survive_any_crash() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk);
    let value = vec![7; 40_000];
    for round in 0_u32..120 {
        let number = round.to_be_bytes();
        store
            .journal
            .write(&mut [
                ("#number".to_owned(), Some(number.to_vec())),
                (format!("#value {}", round % 3), Some(value.clone())),
            ])
            .unwrap();
        let flushed = round - round % 7;
        if flushed == round {
            store.journal.flush().unwrap();
        }
        for seed in 0..8_u32 {
            let mut bits = seed.wrapping_mul(0x9E37_79B9) ^ round;
            let mut choose = || {
                bits = bits.rotate_left(5).wrapping_mul(0x2545_F491).wrapping_add(1);
                bits & 0x100 != 0
            };
            let after = read(&disk.crash(&mut choose)).unwrap();
            let found = u32::from_be_bytes(after["#number"].as_slice().try_into().unwrap());
            assert!((flushed..=round).contains(&found), "{found} of {flushed}..={round}");
        }
    }
    assert_eq!(disk.read(Path::new(PATH)).unwrap().unwrap().len(), 2 * MIN_HALF_BYTES);
}

#[test]
fn frames_after_a_torn_one_stay_invalid() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk);
    set(&store, "key", b"1").unwrap();
    let torn_at = current_half(&disk).1;
    set(&store, "key", b"2").unwrap();
    set(&store, "key", b"3").unwrap();
    let disk = kill(&disk, store);
    disk.flip(Path::new(PATH), torn_at, 1).unwrap();
    let store = open(&disk);
    assert_eq!(values(&store)["#key"], b"1");
    set(&store, "key", b"4").unwrap();
    assert_eq!(read(&disk).unwrap()["#key"], b"4");
}

/// A power failure can lose the start of a half and keep later frames. They became valid again when
/// the half was rewritten.
#[test]
fn frames_of_a_lost_half_stay_invalid() {
    let disk = Arc::new(MemDisk::new());
    set(&open(&disk), "key", b"1").unwrap();
    let store = open(&disk);
    set(&store, "key", b"2").unwrap();
    let start = current_half(&disk).0;
    set(&store, "key", b"3").unwrap();
    let disk = kill(&disk, store);
    disk.corrupt(Path::new(PATH), start, &[0; HEADER_BYTES]).unwrap();
    let store = open(&disk);
    assert_eq!(values(&store)["#key"], b"1");
    set(&store, "key", b"4").unwrap();
    assert_eq!(current_half(&disk).0, start);
    assert_eq!(read(&disk).unwrap()["#key"], b"4");
}

#[test]
fn a_closed_journal_survives_a_corrupt_half() {
    let disk = Arc::new(MemDisk::new());
    let is_intact = |disk: &MemDisk| {
        super::is_intact(&disk.read(Path::new(PATH)).unwrap().unwrap(), disk.limits())
    };
    let store = open(&disk);
    for number in 0..5 {
        set(&store, "key", &[number]).unwrap();
    }
    assert!(!is_intact(&disk));
    store.close().unwrap();
    assert!(is_intact(&disk.crash(&mut || false)));
    for start in [0, MIN_HALF_BYTES as u64] {
        for at in 0..30 {
            let disk = Arc::new(disk.kill());
            disk.flip(Path::new(PATH), start + at, 1 << (at % 8)).unwrap();
            assert!(!is_intact(&disk), "{start} {at}");
            assert_eq!(read(&disk).unwrap()["#key"], [4], "{start} {at}");
            open(&disk).close().unwrap();
            assert!(is_intact(&disk), "{start} {at}");
        }
    }
}

#[test]
fn a_growing_map_gets_a_longer_file() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk);
    for number in 0..30 {
        set(&store, &format!("{number}"), &vec![number; 50_000]).unwrap();
    }
    assert_eq!(read(&disk).unwrap(), values(&store));
    assert_eq!(values(&store).len(), 30);
}

/// The first half of a successor has an older map, and its name is not durable at once.
#[test]
fn the_step_resizes_the_file_and_survives_any_crash() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk);
    let file_len = || disk.stat(Path::new(PATH)).unwrap().unwrap().len;
    for number in 0..40 {
        set(&store, &format!("{number}"), &vec![number; 50_000]).unwrap();
        let len = file_len();
        store.journal.step(0);
        assert_eq!(read(&disk.kill()).unwrap(), values(&store));
        if file_len() != len {
            assert_eq!(read(&disk.crash(&mut || false)).unwrap(), values(&store));
        }
    }
    assert!((2 * 40 * 50_000..=3 * 40 * 50_000).contains(&file_len()));
    for number in 0..40 {
        set(&store, &format!("{number}"), b"short").unwrap();
    }
    store.journal.step(0);
    assert_eq!(file_len(), 2 * MIN_HALF_BYTES as u64);
    assert_eq!(read(&disk.crash(&mut || false)).unwrap(), values(&store));
}

#[test]
fn a_full_disk_only_affects_a_growing_map() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk);
    set(&store, "key", b"1").unwrap();
    disk.set_capacity(Path::new("/"), 0);
    for number in 0..100_u8 {
        set(&store, "key", &vec![number; 10_000]).unwrap();
    }
    let before = values(&store);
    let error = set(&store, "large", &vec![0; 1 << 20]).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Full);
    assert_eq!(values(&store), before);
    assert_eq!(read(&disk).unwrap(), before);
    for number in 0..200_u8 {
        set(&store, "key", &vec![number; 20_000]).unwrap();
    }
    assert_eq!(read(&disk).unwrap()["#key"], [199; 20_000]);
}

/// Changes two bits in the first frame of each half.
fn spoil_both_images(disk: &MemDisk) {
    let middle = disk.stat(Path::new(PATH)).unwrap().unwrap().len / 2;
    for start in [0, middle] {
        disk.flip(Path::new(PATH), start + HEADER_BYTES as u64 + 8, 3).unwrap();
    }
}

#[test]
fn a_corrupt_file_is_an_error_and_can_be_salvaged() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk);
    set(&store, "lost", b"1").unwrap();
    set(&store, "kept", b"1").unwrap();
    spoil_both_images(&disk);
    assert_eq!(read(&disk).unwrap_err().kind(), ErrorKind::Corrupt);
    let salvaged = salvage(&disk.read(Path::new(PATH)).unwrap().unwrap());
    assert_eq!(to_map(&salvaged), Map::from([("#kept".to_owned(), b"1".to_vec())]));
    let later = b"SPLJ\0\0\0\x03\0\0\0\0\0\0\0\x01";
    let mut halves = later.to_vec();
    put_frame(&mut halves, crc(later), Moment::default(), |_| 0);
    halves.resize(2 * halves.len(), 0);
    disk.write(Path::new(PATH), &halves);
    assert_eq!(read(&disk).unwrap_err().kind(), ErrorKind::Version);
    disk.flip(Path::new(PATH), 7, 4).unwrap();
    assert_eq!(read(&disk).unwrap_err().kind(), ErrorKind::Corrupt);
}

/// Regression: no change could be saved after the journal was opened again.
#[test]
fn a_large_map_can_be_changed_on_a_full_disk_after_opening() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk);
    set(&store, "key", b"1").unwrap();
    // Enough for the small files that closing writes, but not for another journal.
    disk.set_capacity(Path::new("/"), disk.space(Path::new("/")).unwrap().used + (1 << 20));
    set(&store, "large", &vec![0; MIN_HALF_BYTES * 3 / 4]).unwrap();
    store.close().unwrap();
    for number in 0..3 {
        let store = open(&disk);
        set(&store, "key", &[number]).unwrap();
        assert_eq!(read(&disk).unwrap()["#key"], [number]);
    }
}

/// A long image is written in several parts, and its checksum last.
#[test]
fn long_halves_survive_any_crash() {
    let limits = Limits { journal_half_bytes: 4096, ..Limits::DEFAULT };
    let disk = Arc::new(MemDisk::with_limits(limits));
    let store = open(&disk);
    set(&store, "first", b"").unwrap();
    let mut moments = vec![values(&store)];
    let mut bits = 1_u32;
    for round in 0..400_u32 {
        let len = if round < 250 { round * 37 % 1500 } else { 0 };
        set(&store, &format!("{}", round % 50), &vec![round as u8; len as usize]).unwrap();
        if round % 9 == 0 {
            store.journal.flush().unwrap();
            store.journal.step(0);
            moments.clear();
        }
        moments.push(values(&store));
        assert_eq!(read(&disk.kill()).unwrap(), values(&store));
        let crashed = disk.crash(&mut || {
            bits = bits.wrapping_mul(0x2545_F491).wrapping_add(1);
            bits >> 27 != 0
        });
        assert!(moments.contains(&read(&crashed).unwrap()), "round {round}");
    }
    store.journal.step(0);
    assert_eq!(disk.stat(Path::new(PATH)).unwrap().unwrap().len, 2 * 4096);
}

/// It checks a long frame in one pass, and decodes it in another one.
#[test]
fn a_reader_notices_that_the_writer_has_overtaken_it() {
    let limits = Limits { journal_half_bytes: 4096, ..Limits::DEFAULT };
    let disk = Arc::new(MemDisk::with_limits(limits));
    let store = open(&disk);
    set(&store, "key", &[0; 20_000]).unwrap();
    let mut source = Source::open(disk.as_ref(), Path::new(PATH)).unwrap().unwrap();
    let half = source.halves().unwrap()[1];
    set(&store, "key", &[1; 20_000]).unwrap();
    assert!(!source.is_reused(&half.area).unwrap());
    set(&store, "key", &[2; 20_000]).unwrap();
    assert!(source.is_reused(&half.area).unwrap());
}

#[test]
fn the_length_of_the_image_includes_the_removals_that_the_log_lacks() {
    let mut content = super::Content::default();
    for round in 0..200_usize {
        let value = (round % 3 == 0).then(|| vec![0; round]);
        content.apply_unlogged(&mut (format!("#{}", round % 7), value));
        match round {
            50 | 150 => content.set_logged(round as u64),
            100 => content.set_all_unlogged(),
            _ => {}
        }
        assert_eq!(content.image_bytes(), Image::of(&content).len_bytes, "round {round}");
    }
}

/// The keys, lengths and distances are on both sides of the limits of a short frame.
#[test]
fn short_and_long_frames_follow_each_other_in_any_order() {
    let limits = Limits { journal_half_bytes: 4096, ..Limits::DEFAULT };
    let disk = Arc::new(MemDisk::with_limits(limits));
    let store = open(&disk);
    let long = "t".repeat(256);
    let keys = ["t/a/0", "t/a/0", "t/a/1", "t/\u{e9}", "t/\u{e8}", "#t", &long, &long, "t"];
    for round in 0..600_usize {
        let key = keys[round * round / 7 % keys.len()].to_owned();
        let value = (round % 11 > 0).then(|| vec![round as u8; round % 130]);
        store.journal.write(&mut [(key, value)]).unwrap();
        let loaded = load_file(disk.as_ref(), Path::new(PATH), ENDLESS).unwrap().unwrap();
        assert_eq!(to_map(loaded.content.values()), values(&store), "round {round}");
        let end = store.engine.log().appended();
        assert_eq!(loaded.content.moment.position, end, "round {round}");
        for _ in 0..[0, 1, 0, 0, 3][round % 5] * usize::from(round < 40) {
            store.append(&[Message::new("other", 0, &[0; 25_000])], false).unwrap();
        }
    }
}

#[test]
fn bytes_of_a_short_frame_are_stable() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk);
    let set = |key: &str| store.journal.write(&mut [(key.to_owned(), Some(vec![9]))]).unwrap();
    set("t/a");
    set("t/a/0");
    let start = current_half(&disk).1 as usize;
    set("t/a/1");
    let bytes = disk.read(Path::new(PATH)).unwrap().unwrap();
    assert_eq!(
        (bytes[start], &bytes[start + 5..start + 13]),
        (135, &b"\0\0\0\x04\x011\x09\xFF"[..])
    );
    spoil_both_images(&disk);
    let salvaged = salvage(&disk.read(Path::new(PATH)).unwrap().unwrap());
    assert_eq!(Vec::from_iter(to_map(&salvaged).into_keys()), ["t/a/0", "t/a/1"]);
}

#[test]
fn short_frames_are_salvaged_after_a_frame_without_changes() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk);
    let set = |key: &str| store.journal.write(&mut [(key.to_owned(), Some(vec![9]))]).unwrap();
    set("t/a");
    set("t/a/0");
    store.append(&[Message::new("other", 0, b"")], false).unwrap();
    let end = current_half(&disk).1;
    let save_next = |state: &mut super::state::State| {
        state.save_next();
        Ok(())
    };
    store.journal.with(save_next).unwrap();
    assert!(current_half(&disk).1 > end);
    set("t/a/1");
    spoil_both_images(&disk);
    let salvaged = salvage(&disk.read(Path::new(PATH)).unwrap().unwrap());
    assert_eq!(Vec::from_iter(to_map(&salvaged).into_keys()), ["t/a/0", "t/a/1"]);
}

/// Whoever supplies a value may know all earlier changes, and so where it is written.
#[test]
fn a_value_does_not_pass_for_a_seal() {
    let run = |value: &[u8]| {
        let limits = Limits { journal_half_bytes: 4096, ..Limits::DEFAULT };
        let disk = Arc::new(MemDisk::with_limits(limits));
        let store = open(&disk);
        set(&store, "key", &[0; 500]).unwrap();
        set(&store, "key", value).unwrap();
        let at = current_half(&disk).1 - SEAL_BYTES as u64;
        for start in [0, 4096] {
            while current_half(&disk).0 == start {
                set(&store, "key", &[0; 200]).unwrap();
            }
        }
        let number = load_file(disk.as_ref(), Path::new(PATH), ENDLESS).unwrap().unwrap().number;
        assert_eq!(open(&kill(&disk, store)).journal.damage(), None);
        Seal { at, number, moment: Moment::default(), durable: at, parity: 0 }
    };
    run(&run(&[0; SEAL_BYTES]).encode());
}
