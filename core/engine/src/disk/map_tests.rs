//! Bounds, permissions and the order of stores. Maps of files are tested in `tests.rs`.

use std::thread;

use super::*;
use crate::base::offsets::Position;
use crate::base::watermark::Watermark;
use crate::disk::{Disk, MemDisk};

fn map(len: u64) -> Arc<Map> {
    Map::zeroed(len)
}

#[test]
fn only_published_bytes_within_the_map_are_readable() {
    let map = map(100);
    map.writer().unwrap().put(90, b"0123456789").unwrap();
    // The file starts at position 1000, and the watermark is at 1095.
    let published =
        Watermark::new(Position::new(1095)).published().relative_to(Position::new(1000));
    let rows: [(Range<u64>, Option<&[u8]>); 7] = [
        (90..95, Some(b"01234")),
        (90..96, None),
        (95..95, Some(b"")),
        (96..96, None),
        (Range { start: 5, end: 4 }, None),
        (0..u64::MAX, None),
        (u64::MAX..u64::MAX, None),
    ];
    for (range, bytes) in rows {
        assert_eq!(map.bare_bytes(range.clone(), published), bytes, "{range:?}");
        assert_eq!(map.bare_slice(range.clone(), published).as_deref(), bytes, "{range:?}");
    }
    let before = Watermark::new(Position::new(500)).published().relative_to(Position::new(1000));
    assert_eq!(map.bare_bytes(0..1, before), None);
    assert_eq!(map.bare_bytes(0..101, Published::all()), None);
}

#[test]
fn a_map_has_one_writer_at_a_time() {
    let map = map(64);
    let writer = map.writer().unwrap();
    assert!(map.writer().is_none());
    drop(writer);
    assert!(map.writer().is_some());
    assert!(map.share(Access::Read).writer().is_none());
}

#[test]
fn put_copies_batches_of_any_length() {
    for len in 0..40_u8 {
        let map = map(64);
        let bytes = (1..=len).collect::<Vec<u8>>();
        map.writer().unwrap().put(3, &bytes).unwrap();
        let all = map.bare_bytes(0..64, Published::all()).unwrap();
        assert_eq!(&all[3..3 + bytes.len()], &bytes[..]);
        assert_eq!(all.iter().filter(|byte| **byte != 0).count(), bytes.len());
    }
}

#[test]
#[should_panic(expected = "range out of bounds: 5 bytes at 60, length 64")]
fn put_past_the_end_of_the_map_panics() {
    map(64).writer().unwrap().put(60, b"12345").unwrap();
}

#[test]
#[should_panic(expected = "range out of bounds")]
fn put_with_an_overflowing_offset_panics() {
    map(64).writer().unwrap().put(u64::MAX, b"12345").unwrap();
}

#[test]
fn maps_share_memory_and_keep_it_alive() {
    let one = map(9);
    let two = one.share(Access::Read);
    one.writer().unwrap().put(0, b"123456789").unwrap();
    let slice = two.bare_slice(1..9, Published::all()).unwrap();
    drop((one, two));
    assert_eq!(&slice[..], b"23456789");
}

#[test]
fn in_memory_files_track_changes() {
    let memory = map(3 * 4096);
    let mut durable = vec![0; 3 * 4096];
    let map = memory.share(Access::Write);
    map.writer().unwrap().put(4096, b"by map").unwrap();
    memory.write(10, b"by call");
    assert_eq!(memory.changes().unwrap().dirty(), 10..4102);
    memory.sync_into(&mut durable, 0..u64::MAX);
    assert_eq!((&durable[10..17], &durable[4096..4102]), (&b"by call"[..], &b"by map"[..]));
    assert_eq!(memory.changes().unwrap().dirty(), 0..0);
    memory.clear(0..4096);
    assert_eq!(memory.changes().unwrap().next_written(0, 3 * 4096), Some(4096));
    assert_eq!(&durable[10..17], b"by call");
}

/// Words are as durable as other writes: sectors that were not synced may be lost.
#[test]
fn words_are_stored_big_endian_and_durable_after_sync() {
    let disk = MemDisk::new();
    let file = disk.create(Path::new("/"), 4096).unwrap();
    file.link(Path::new("/words")).unwrap();
    disk.sync_dir(Path::new("/")).unwrap();
    let map = file.map(Access::Write).unwrap();
    map.store_words(4, [0xDAA3_20A7, 0x0102_0304, 0x0506_0708]).unwrap();
    file.sync().unwrap();
    map.store_words(4000, [7]).unwrap();
    let other = file.map(Access::Read).unwrap();
    assert_eq!(
        (other.load_word(4).unwrap(), other.load_u64(8).unwrap(), other.load_word(4000).unwrap()),
        (0xDAA3_20A7, 0x0102_0304_0506_0708, 7)
    );
    let bytes = disk.crash(&mut || false).read(Path::new("/words")).unwrap().unwrap();
    assert_eq!(bytes[..16], [0, 0, 0, 0, 0xDA, 0xA3, 0x20, 0xA7, 1, 2, 3, 4, 5, 6, 7, 8]);
    assert_eq!(bytes[4000..4004], [0; 4]);
}

/// For Miri, the rule of the module docs: readers hold slices below the watermark while a writer
/// copies above it and a third thread syncs.
#[test]
fn readers_below_the_watermark_do_not_race_with_the_writer() {
    const RECORD: u64 = 16;
    let memory = map(64 * RECORD);
    let map = memory.share(Access::Write);
    let watermark = Watermark::default();
    thread::scope(|scope| {
        scope.spawn(|| {
            let mut writer = map.writer().unwrap();
            for record in 0..64 {
                writer.put(record * RECORD, &[record as u8 + 1; RECORD as usize]).unwrap();
                watermark.publish(Position::new((record + 1) * RECORD));
            }
        });
        scope.spawn(|| {
            let mut durable = vec![0; 64 * RECORD as usize];
            (0..8).for_each(|_| memory.sync_into(&mut durable, 0..u64::MAX));
        });
        for _ in 0..2 {
            scope.spawn(|| {
                let mut read = 0;
                while read < 64 {
                    let published = watermark.published();
                    while read * RECORD < published.end().get() {
                        let range = read * RECORD..(read + 1) * RECORD;
                        let bytes = map.bare_bytes(range, published).unwrap();
                        assert_eq!(bytes, [read as u8 + 1; RECORD as usize]);
                        read += 1;
                    }
                    thread::yield_now();
                }
            });
        }
    });
}
