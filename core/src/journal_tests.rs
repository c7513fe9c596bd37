//! Changes, halves, crashes and corruption.

use super::super::MemDisk;
use super::*;

const PATH: &str = "/state";

fn open(disk: &Arc<MemDisk>) -> Journal {
    let disk: Arc<dyn Disk> = disk.clone();
    Journal::open(disk, Path::new(PATH)).unwrap()
}

fn set(journal: &Journal, key: &str, value: &[u8]) -> Result<()> {
    journal.write(vec![(key.to_owned(), Some(value.to_vec()))])
}

fn read(disk: &MemDisk) -> Result<Values> {
    Journal::read(disk, Path::new(PATH))
}

#[test]
fn changes_survive_a_kill_and_flushed_ones_a_power_failure() {
    let disk = Arc::new(MemDisk::new());
    let journal = open(&disk);
    set(&journal, "one", b"1").unwrap();
    journal.flush().unwrap();
    set(&journal, "one", b"2").unwrap();
    set(&journal, "two", b"2").unwrap();
    journal.write(vec![("two".to_owned(), None)]).unwrap();
    assert_eq!(read(&disk.kill()).unwrap(), journal.values());
    assert_eq!(journal.values(), Values::from([("one".to_owned(), b"2".to_vec())]));
    let after = read(&disk.crash(&mut || false)).unwrap();
    assert_eq!(after, Values::from([("one".to_owned(), b"1".to_vec())]));
}

#[test]
fn halves_are_filled_in_turn_and_survive_any_crash() {
    let disk = Arc::new(MemDisk::new());
    let journal = open(&disk);
    let value = vec![7; 40_000];
    for round in 0_u32..120 {
        let number = round.to_be_bytes();
        journal
            .write(vec![
                ("number".to_owned(), Some(number.to_vec())),
                (format!("value {}", round % 3), Some(value.clone())),
            ])
            .unwrap();
        let flushed = round - round % 7;
        if flushed == round {
            journal.flush().unwrap();
        }
        for seed in 0..8_u32 {
            let mut bits = seed.wrapping_mul(0x9E37_79B9) ^ round;
            let mut choose = || {
                bits = bits.rotate_left(5).wrapping_mul(0x2545_F491).wrapping_add(1);
                bits & 0x100 != 0
            };
            let after = read(&disk.crash(&mut choose)).unwrap();
            let found = u32::from_be_bytes(after["number"].as_slice().try_into().unwrap());
            assert!((flushed..=round).contains(&found), "{found} of {flushed}..={round}");
        }
    }
    assert_eq!(disk.read(Path::new(PATH)).unwrap().unwrap().len(), 2 * MIN_HALF_BYTES);
}

#[test]
fn frames_after_a_torn_one_stay_invalid() {
    let disk = Arc::new(MemDisk::new());
    let journal = open(&disk);
    set(&journal, "key", b"1").unwrap();
    let torn_at = journal.state.lock().end;
    set(&journal, "key", b"2").unwrap();
    set(&journal, "key", b"3").unwrap();
    drop(journal);
    disk.flip(Path::new(PATH), torn_at, 1).unwrap();
    let journal = open(&disk);
    assert_eq!(journal.values()["key"], b"1");
    set(&journal, "key", b"4").unwrap();
    assert_eq!(read(&disk).unwrap()["key"], b"4");
}

/// A power failure can lose the start of a half and keep later frames. They became valid again when
/// the half was rewritten.
#[test]
fn frames_of_a_lost_half_stay_invalid() {
    let disk = Arc::new(MemDisk::new());
    set(&open(&disk), "key", b"1").unwrap();
    let journal = open(&disk);
    set(&journal, "key", b"2").unwrap();
    let start = journal.state.lock().start;
    set(&journal, "key", b"3").unwrap();
    drop(journal);
    disk.corrupt(Path::new(PATH), start, &[0; HEADER_BYTES]).unwrap();
    let journal = open(&disk);
    assert_eq!(journal.values()["key"], b"1");
    set(&journal, "key", b"4").unwrap();
    assert_eq!(journal.state.lock().start, start);
    assert_eq!(read(&disk).unwrap()["key"], b"4");
}

#[test]
fn a_closed_journal_survives_a_corrupt_half() {
    let disk = Arc::new(MemDisk::new());
    let is_intact =
        |disk: &MemDisk| super::is_intact(&disk.read(Path::new(PATH)).unwrap().unwrap());
    let journal = open(&disk);
    for number in 0..5 {
        set(&journal, "key", &[number]).unwrap();
    }
    assert!(!is_intact(&disk));
    journal.close().unwrap();
    assert!(is_intact(&disk.crash(&mut || false)));
    for start in [0, MIN_HALF_BYTES as u64] {
        for at in 0..30 {
            let disk = Arc::new(disk.kill());
            disk.flip(Path::new(PATH), start + at, 1 << (at % 8)).unwrap();
            assert!(!is_intact(&disk), "{start} {at}");
            assert_eq!(read(&disk).unwrap()["key"], [4], "{start} {at}");
            open(&disk).close().unwrap();
            assert!(is_intact(&disk), "{start} {at}");
        }
    }
}

#[test]
fn a_growing_map_gets_a_longer_file() {
    let disk = Arc::new(MemDisk::new());
    let journal = open(&disk);
    for number in 0..30 {
        set(&journal, &format!("{number}"), &vec![number; 50_000]).unwrap();
    }
    assert_eq!(read(&disk).unwrap(), journal.values());
    assert_eq!(journal.values().len(), 30);
}

#[test]
fn a_full_disk_only_affects_a_growing_map() {
    let disk = Arc::new(MemDisk::new());
    let journal = open(&disk);
    set(&journal, "key", b"1").unwrap();
    disk.set_capacity(Path::new("/"), 0);
    for number in 0..100_u8 {
        set(&journal, "key", &vec![number; 10_000]).unwrap();
    }
    let before = journal.values();
    let error = set(&journal, "large", &vec![0; 1 << 20]).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Full);
    assert_eq!(journal.values(), before);
    assert_eq!(read(&disk).unwrap(), before);
    for number in 0..200_u8 {
        set(&journal, "key", &vec![number; 20_000]).unwrap();
    }
    assert_eq!(read(&disk).unwrap()["key"], [199; 20_000]);
}

#[test]
fn a_corrupt_file_is_an_error_and_can_be_salvaged() {
    let disk = Arc::new(MemDisk::new());
    let journal = open(&disk);
    set(&journal, "lost", b"1").unwrap();
    set(&journal, "kept", b"1").unwrap();
    disk.flip(Path::new(PATH), (HEADER_BYTES + FRAME_HEADER_BYTES) as u64, 1).unwrap();
    assert_eq!(read(&disk).unwrap_err().kind(), ErrorKind::Corrupt);
    let salvaged = salvage(&disk.read(Path::new(PATH)).unwrap().unwrap());
    assert_eq!(salvaged, Values::from([("kept".to_owned(), b"1".to_vec())]));
    let later = b"SPLJ\0\0\0\x02\0\0\0\0\0\0\0\x01";
    let halves = [&later[..], &frame(later, std::iter::empty()), &[0; 24]].concat();
    disk.write(Path::new(PATH), &halves);
    assert_eq!(read(&disk).unwrap_err().kind(), ErrorKind::Version);
    disk.flip(Path::new(PATH), 7, 4).unwrap();
    assert_eq!(read(&disk).unwrap_err().kind(), ErrorKind::Corrupt);
}

/// Regression: no change could be saved after the journal was opened again.
#[test]
fn a_large_map_can_be_changed_on_a_full_disk_after_opening() {
    let disk = Arc::new(MemDisk::new());
    let journal = open(&disk);
    set(&journal, "key", b"1").unwrap();
    disk.set_capacity(Path::new("/"), 0);
    set(&journal, "large", &vec![0; MIN_HALF_BYTES * 2 / 3]).unwrap();
    journal.close().unwrap();
    for number in 0..3 {
        let journal = open(&disk);
        set(&journal, "key", &[number]).unwrap();
        assert_eq!(read(&disk).unwrap()["key"], [number]);
    }
}
