use super::super::encode::{Encoding, Stamp, encode, padding as header, stamp};
use super::super::layout::{MIN_RECORD_BYTES, PADDING_BYTES};
use super::super::message::Message;
use super::super::unique_id::UniqueId;
use super::*;

const BASE: u64 = 0x4000_0000;

/// Returns a record with `body`, stamped for `position`.
fn record(body: &[u8], position: u64) -> Vec<u8> {
    let encoding = Encoding {
        record_checksum: true,
        max_body: 1 << 24,
        max_record: 1 << 24,
        store_host: ([10, 0, 0, 5], 10_911).into(),
    };
    let mut out = Vec::new();
    encode(&Message::new("T", 0, body), &encoding, &UniqueId([b'0'; 32]), &mut out).unwrap();
    stamp(&mut out, &Stamp { position, queue_offset: 0, store_ms: 1 });
    out
}

/// Returns `count` records starting at [`BASE`], followed by a padding of `left` bytes with nonzero
/// content, and the offsets of the records and the padding.
fn segment(count: u8, left: u32) -> (Vec<u8>, Vec<usize>) {
    let mut bytes = Vec::new();
    let mut starts = Vec::new();
    for i in 0..count {
        starts.push(bytes.len());
        bytes.extend(record(&vec![i; 20 + usize::from(i)], BASE + bytes.len() as u64));
    }
    starts.push(bytes.len());
    bytes.extend(header(left));
    bytes.resize(bytes.len() + left as usize - 8, 0xDA);
    (bytes, starts)
}

fn found(rest: &[u8], position: u64) -> String {
    match classify(rest, position) {
        Content::Record(view) => format!("record {}", view.size()),
        Content::Padding => "padding".into(),
        Content::Unwritten => "nothing".into(),
        Content::Damaged(damage) => format!("{damage:?}"),
    }
}

#[test]
fn eight_zeros_or_segment_end_is_empty() {
    for len in 0..8 {
        assert_eq!(found(&[0xDA; 8][..len], 0), "nothing", "{len}");
    }
    assert_eq!(found(&[0; 8], 0), "nothing");
    let mut torn = [0; 200];
    torn[8..].fill(9);
    assert_eq!(found(&torn, 0), "nothing");
    torn[7] = 1;
    assert_eq!(found(&torn, 0), "BadMagic(1)");
    torn[3] = 100;
    torn[4..8].fill(0);
    assert_eq!(found(&torn, 0), "BadMagic(0)");
}

#[test]
fn padding_of_every_length_is_recognized() {
    for len in PADDING_BYTES as u32..300 {
        let mut rest = header(len).to_vec();
        // The bytes after the header look like a record and must be ignored.
        rest.extend(record(b"", BASE + 8));
        rest.resize(len as usize, 0xCB);
        assert_eq!(found(&rest, BASE), "padding", "{len}");
        rest.push(0);
        assert_eq!(found(&rest, BASE), format!("BadSize({len})"));
        rest.truncate(len as usize - 1);
        let expected = if len == 8 { "nothing".into() } else { format!("BadSize({len})") };
        assert_eq!(found(&rest, BASE), expected);
    }
    assert_eq!(found(&[0xFF, 0xFF, 0xFF, 0xFF, 0xCB, 0xD4, 0x31, 0x94], 0), "BadSize(-1)");
}

#[test]
fn record_at_wrong_position_is_rejected() {
    let bytes = record(b"body", BASE);
    assert_eq!(found(&bytes, BASE), format!("record {}", bytes.len()));
    assert_eq!(found(&bytes, 0), format!("WrongPosition {{ stored: {BASE} }}"));
    assert_eq!(found(&bytes, BASE + 1), format!("WrongPosition {{ stored: {BASE} }}"));
    let mut negative = bytes;
    negative[28] = 0x80;
    let stored = 1 << 63 | BASE;
    assert_eq!(found(&negative, BASE), format!("WrongPosition {{ stored: {stored} }}"));
}

#[test]
fn resync_finds_next_record_after_corruption() {
    let (bytes, starts) = segment(8, 50);
    assert_eq!(resync(&bytes, BASE), Some(0));
    for (i, start) in starts.iter().enumerate().take(8) {
        for offset in [0, 4, 30, 40, 95, starts[i + 1] - start - 1] {
            let mut damaged = bytes.clone();
            damaged[start + offset] ^= 0x40;
            let rest = &damaged[*start..];
            let position = BASE + *start as u64;
            assert!(matches!(classify(rest, position), Content::Damaged(_)), "{i}");
            assert_eq!(resync(rest, position), Some(starts[i + 1] - start), "{i} at {offset}");
        }
    }
}

#[test]
fn resync_skips_zeros_and_misplaced_records() {
    let (bytes, starts) = segment(3, 8);
    let mut damaged = vec![0; 1000];
    // A record for another position, and a padding that does not end where the bytes end.
    damaged.extend(record(b"stranger", 12));
    damaged.extend(header(100));
    let shift = damaged.len();
    damaged.extend_from_slice(&bytes);
    assert_eq!(resync(&damaged, BASE - shift as u64), Some(shift));
    assert_eq!(resync(&damaged, BASE), Some(shift + starts[3]), "only the padding matches");
    damaged.pop();
    assert_eq!(resync(&damaged, BASE), None);
}

/// Finds a record only in the step in which it starts, even if it ends in a later one.
#[test]
fn resync_within_finds_records_starting_in_range() {
    let (bytes, _) = segment(2, 40);
    for zeros in 0..200 {
        let mut damaged = vec![0; zeros];
        damaged.extend_from_slice(&bytes);
        let position = BASE - zeros as u64;
        let search =
            |within| resync_within(&damaged, position, damaged.len() as u64, within, &mut 10_000);
        assert_eq!(search(zeros), None, "{zeros}");
        assert_eq!(search(zeros + 1), Some(zeros), "{zeros}");
        assert_eq!(search(usize::MAX), Some(zeros), "{zeros}");
    }
}

#[test]
fn resync_requires_valid_checksums() {
    let (mut bytes, starts) = segment(3, 60);
    for start in &starts[..3] {
        bytes[start + 90] ^= 1;
    }
    assert_eq!(resync(&bytes, BASE), Some(starts[3]));
    bytes.truncate(starts[3]);
    assert_eq!(resync(&bytes, BASE), None);
    for len in 0..12 {
        assert_eq!(resync(&bytes[..len], BASE), None);
    }
    assert_eq!(resync(&bytes, u64::MAX - 3), None, "position overflow");
}

/// Returns overlapping record headers that all end at the same offset and are valid except for
/// their checksums. Verifying each of them would take quadratic time.
fn overlapping_starts(len: usize) -> Vec<u8> {
    let template = record(&[], BASE);
    let tail = &template[88..];
    let mut bytes = vec![0; len];
    let end = len - tail.len();
    for start in (0..end - 88).step_by(88) {
        let place = &mut bytes[start..start + 88];
        place.copy_from_slice(&template[..88]);
        place[..4].copy_from_slice(&((len - start) as u32).to_be_bytes());
        place[28..36].copy_from_slice(&(BASE + start as u64).to_be_bytes());
        place[84..88].copy_from_slice(&((end - start - 88) as u32).to_be_bytes());
    }
    bytes[end..].copy_from_slice(tail);
    bytes
}

#[test]
fn resync_is_linear_in_overlapping_starts() {
    let mut bytes = overlapping_starts(8 << 20);
    assert!(matches!(classify_structure(&bytes, BASE), Content::Record(_)));
    assert!(matches!(classify_structure(&bytes[88..], BASE + 88), Content::Record(_)));
    // With quadratic work, this would checksum some 400 GB.
    assert_eq!(resync(&bytes, BASE), None);
    let next = bytes.len();
    bytes.extend(record(b"whole again", BASE + next as u64));
    assert_eq!(resync(&bytes, BASE), Some(next));
}

#[test]
fn resync_finds_record_close_to_false_start() {
    // Starts that are closer together than the shortest record are checked as well.
    let bytes = record(b"inner", BASE + 5);
    let mut damaged = vec![0xCB, 0xD4, 0x31, 0x94, 0xDA];
    damaged.extend(&bytes);
    assert!(bytes.len() as u64 > MIN_RECORD_BYTES);
    assert_eq!(resync(&damaged, BASE), Some(5));
}
