use spanlog_engine::base::crc::checksum;

use super::*;

const SEGMENT: u64 = 4096;
const IDENTITY: u64 = 0xAB;

fn framed(position: u64, number: u64, more: bool, body: &[u8]) -> Vec<u8> {
    let head = FrameHead { len: body.len() as u32, more, position, number };
    [&head.encode(frame_seed(IDENTITY), checksum(body))[..], body].concat()
}

/// Reads the frame at `position` and verifies its checksum, as a queue reader does.
fn read(bytes: &[u8], position: u64) -> Option<(FrameHead, Vec<u8>)> {
    let head = FrameHead::decode(bytes, position)?;
    let body = bytes.get(24..24 + head.len as usize)?;
    head.is_valid(frame_seed(IDENTITY), bytes, checksum(body)).then(|| (head, body.to_vec()))
}

#[test]
fn frame_bytes_match_format_document() {
    let head = FrameHead { len: 3, more: false, position: 4096, number: 7 };
    let bytes = framed(4096, 7, false, b"tea");
    assert_eq!(bytes[..4], [0, 0, 0, 3]);
    assert_eq!(bytes[8..], *b"\0\0\0\0\0\0\x10\0\0\0\0\0\0\0\0\x07tea");
    assert_eq!(head.frame_bytes(), 32);
    assert_eq!(framed(4096, 7, true, b"tea")[..4], [0x80, 0, 0, 3]);
    assert_eq!(framed(0, 0, false, b"tea")[..8], [0, 0, 0, 3, 0x74, 0xea, 0x25, 0xd4]);
}

#[test]
fn frame_round_trip() {
    for len in [0, 1, 7, 8, 128, 5000] {
        let body: Vec<u8> = (0..len).map(|at| at as u8).collect();
        for more in [false, true] {
            let (head, back) = read(&framed(64, 9, more, &body), 64).expect("a whole frame");
            assert_eq!((head.more, head.number, back), (more, 9, body.clone()));
        }
    }
}

/// SkyWalking Satellite's queue reads zeros as an endless sequence of empty records.
#[test]
fn zeros_are_not_a_frame() {
    assert_eq!(read(&[0; 64], 0), None);
    assert_eq!(read(&[0; 64], 8), None);
}

/// SkyWalking Satellite's queue reads the old content of a recycled file as records.
#[test]
fn frame_of_earlier_lap_is_rejected() {
    let lap = 10 * SEGMENT;
    let bytes = framed(512, 3, false, b"stale");
    assert!(read(&bytes, 512).is_some());
    assert_eq!(read(&bytes, 512 + lap), None);
}

#[test]
fn frame_of_another_queue_is_rejected() {
    let seed = frame_seed(7);
    let other = frame_seed(8);
    let head = FrameHead { len: 3, more: false, position: 0, number: 0 };
    let bytes = head.encode(seed, checksum(b"tea"));
    let is_valid = |seed| head.is_valid(seed, &bytes, checksum(b"tea"));
    assert!(is_valid(seed) && !is_valid(other) && !is_valid(0));
}

#[test]
fn bit_flips_and_truncation_are_detected() {
    let bytes = framed(80, 1, true, b"every bit of it");
    for bit in 0..bytes.len() * 8 {
        let mut flipped = bytes.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        assert_eq!(read(&flipped, 80), None, "bit {bit}");
    }
    for len in 0..bytes.len() {
        assert_eq!(read(&bytes[..len], 80), None, "{len} bytes");
    }
}

#[test]
fn header_never_crosses_segment_end() {
    let rows = [(0, 0), (4072, 4072), (4080, 4096), (4088, 4096), (4096, 4096), (8176, 8192)];
    for (position, start) in rows {
        assert_eq!(frame_start(position, SEGMENT), start, "{position}");
    }
}
