//! Alternating writes, corruption and versions.

use super::super::MemDisk;
use super::*;

const PATH: &str = "/slots";

/// Creates a disk with a slot file that was written `writes` times: `value 1`, `value 2`, ...
fn written(writes: usize) -> (MemDisk, Arc<dyn File>) {
    let disk = MemDisk::new();
    let (mut slots, _) = Slots::open_or_create(&disk, Path::new(PATH)).unwrap();
    for number in 1..=writes {
        slots.write(value(number).as_bytes()).unwrap();
    }
    (disk, Arc::clone(slots.file()))
}

fn value(number: usize) -> String {
    format!("value {number}")
}

fn read(disk: &MemDisk) -> Option<String> {
    let value = Slots::read(disk, Path::new(PATH)).unwrap();
    value.map(|bytes| String::from_utf8(bytes).unwrap())
}

fn reopen(disk: &MemDisk) -> Slots {
    Slots::open_or_create(disk, Path::new(PATH)).unwrap().0
}

#[test]
fn open_returns_the_newest_value_and_writes_continue() {
    for writes in 1..6 {
        let (disk, _) = written(writes);
        assert_eq!(read(&disk), Some(value(writes)));
        reopen(&disk).write(b"next").unwrap();
        assert_eq!(read(&disk).as_deref(), Some("next"));
    }
    assert_eq!(read(&written(0).0), None);
}

#[test]
fn layout_matches_the_documentation() {
    let (disk, _) = written(1);
    let bytes = disk.read(Path::new(PATH)).unwrap().unwrap();
    assert_eq!(&bytes[..20], b"SPLS\0\0\0\x02\0\0\0\0\0\0\0\x01\0\0\0\x07");
    assert_eq!(&bytes[24..31], b"value 1");
    assert!(bytes[31..].iter().all(|byte| *byte == 0));
    let (disk, _) = written(2);
    let bytes = disk.read(Path::new(PATH)).unwrap().unwrap();
    assert_eq!(&bytes[4096 + 24..4096 + 31], b"value 2");
}

#[test]
fn a_corrupt_slot_falls_back_to_the_previous_value() {
    for at in 0..512 {
        let (disk, _) = written(4);
        disk.flip(Path::new(PATH), 4096 + at, 1 << (at % 8)).unwrap();
        assert_eq!(read(&disk), Some(value(3)), "{at}");
        disk.flip(Path::new(PATH), 0, 1).unwrap();
        assert_eq!(read(&disk), None);
    }
}

#[test]
fn unflushed_writes_leave_the_flushed_value_intact() {
    let (disk, _) = written(2);
    let slots = reopen(&disk);
    for number in 3..6 {
        slots.put(value(number).as_bytes()).unwrap();
        assert_eq!(read(&disk.kill()), Some(value(number)));
        assert_eq!(read(&disk.crash(&mut || false)), Some(value(2)));
    }
}

#[test]
fn a_crash_during_a_write_leaves_the_old_or_the_new_value() {
    for survives in [false, true] {
        let (disk, _) = written(3);
        let file = disk.open(Path::new(PATH), Access::Write).unwrap();
        file.write_at(4096, &encode(4, b"value 4")).unwrap();
        let expected = if survives { 4 } else { 3 };
        assert_eq!(read(&disk.crash(&mut || survives)), Some(value(expected)));
    }
}

#[test]
fn a_torn_write_leaves_the_previous_value() {
    let (disk, file) = written(3);
    file.write_at(4096, &encode(4, &[9; 480])[..300]).unwrap();
    assert_eq!(read(&disk), Some(value(3)));
}

#[test]
fn another_version_is_refused_only_if_its_checksum_matches() {
    for version in [VERSION - 1, VERSION + 1] {
        let (disk, file) = written(2);
        let mut slot = encode(3, b"");
        put(&mut slot, VERSION_AT, &version.to_be_bytes());
        file.write_at(0, &slot).unwrap();
        assert_eq!(read(&disk), Some(value(2)));
        put(&mut slot, CHECKSUM_AT, &[0; 4]);
        let sum = checksum(&slot);
        put(&mut slot, CHECKSUM_AT, &sum.to_be_bytes());
        file.write_at(0, &slot).unwrap();
        let error = Slots::read(&disk, Path::new(PATH)).unwrap_err();
        assert_eq!((error.kind(), error.offset()), (ErrorKind::Version, Some(0)));
    }
}

#[test]
fn invalid_fields_are_rejected_despite_a_valid_checksum() {
    let (disk, file) = written(1);
    for (sequence, len) in [(0_i64, 3_i32), (-5, 3), (9, -1), (9, 481), (9, i32::MAX)] {
        let mut slot = encode(sequence, b"abc");
        put(&mut slot, LEN_AT, &len.to_be_bytes());
        put(&mut slot, CHECKSUM_AT, &[0; 4]);
        let sum = checksum(&slot);
        put(&mut slot, CHECKSUM_AT, &sum.to_be_bytes());
        file.write_at(4096, &slot).unwrap();
        assert_eq!(read(&disk), Some(value(1)), "{sequence} {len}");
    }
}

#[test]
fn too_long_values_are_refused_and_too_short_files_replaced() {
    let (disk, _) = written(1);
    let mut slots = reopen(&disk);
    let error = slots.write(&[1; 481]).unwrap_err();
    assert_eq!((error.kind(), error.limit()), (ErrorKind::TooLarge, Some(480)));
    assert_eq!(read(&disk), Some(value(1)));
    slots.write(&[b'x'; 480]).unwrap();
    assert_eq!(read(&disk), Some("x".repeat(480)));
    disk.truncate(Path::new(PATH), 8191).unwrap();
    assert_eq!(read(&disk), None);
    reopen(&disk).write(b"new").unwrap();
    assert_eq!(read(&disk).as_deref(), Some("new"));
}

#[test]
fn write_can_be_retried_but_not_after_a_failed_sync() {
    let (disk, _) = written(1);
    let mut slots = reopen(&disk);
    disk.set_read_only(Path::new("/"), true);
    assert_eq!(slots.write(b"refused").unwrap_err().kind(), ErrorKind::Io);
    disk.set_read_only(Path::new("/"), false);
    slots.write(b"after a failed write").unwrap();
    slots.failed = true;
    assert_eq!(slots.write(b"after a failed sync").unwrap_err().kind(), ErrorKind::Poisoned);
    assert_eq!(read(&disk).as_deref(), Some("after a failed write"));
}
