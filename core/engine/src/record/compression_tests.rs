//! The streams in `golden/body-*.bin` were written by `CompressorFactory` of RocketMQ 5.5.1 from
//! [`body`] at level 5, the default.

use super::*;

const STREAMS: [(i32, &[u8]); 4] = [
    (sys_flag::LZ4, include_bytes!("golden/body-lz4.bin")),
    (sys_flag::ZSTD, include_bytes!("golden/body-zstd.bin")),
    (sys_flag::ZLIB, include_bytes!("golden/body-zlib.bin")),
    // RocketMQ before 5.0 supported only zlib and did not set the type.
    (0, include_bytes!("golden/body-zlib.bin")),
];

fn body() -> Vec<u8> {
    let line = |n| format!("{n} teapots cost {} cents\n", n * n * 7919 % 10_007);
    (0..200).map(line).collect::<String>().into_bytes()
}

#[test]
fn rocketmq_streams_are_decompressed() {
    for (kind, stream) in STREAMS {
        let flags = sys_flag::COMPRESSED | sys_flag::COMMIT | sys_flag::BORN_V6 | kind;
        assert_eq!(decompress(stream, flags, body().len()).unwrap(), body(), "{kind:x}");
    }
}

#[test]
fn lz4_blocks_may_be_raw_or_linked() {
    let head = [0x04, 0x22, 0x4D, 0x18, 0x40, 0x40, 0x00];
    let raw = [8, 0, 0, 0x80, b't', b'e', b'a', b'p', b'o', b't', b's', b' '];
    // A copy of 8 bytes from the previous block, followed by 5 literals.
    let linked = [9, 0, 0, 0, 0x04, 8, 0, 0x50, b'm', b'u', b'g', b's', b'!'];
    let frame = [&head[..], &raw, &linked, &[0; 4]].concat();
    assert_eq!(decompress(&frame, sys_flag::LZ4, 100).unwrap(), b"teapots teapots mugs!");
}

#[test]
fn truncated_streams_are_corrupt() {
    for (kind, stream) in STREAMS {
        for len in 0..stream.len() {
            let error = decompress(&stream[..len], kind, 1 << 20).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Corrupt, "{kind:x}, {len} bytes");
        }
    }
}

#[test]
fn corrupt_streams_never_panic_or_exceed_limit() {
    let limit = 2 * body().len();
    for (kind, stream) in STREAMS {
        for at in 0..stream.len() {
            let mut damaged = stream.to_vec();
            damaged[at] ^= 1 << (at % 8);
            match decompress(&damaged, kind, limit) {
                Ok(body) => assert!(body.len() <= limit),
                Err(error) => assert_eq!(error.kind(), ErrorKind::Corrupt),
            }
        }
    }
}

#[test]
fn body_over_limit_is_rejected() {
    for (kind, stream) in STREAMS {
        let limit = body().len() - 1;
        let error = decompress(stream, kind, limit).unwrap_err();
        let found = (error.kind(), error.limit());
        assert_eq!(found, (ErrorKind::Corrupt, Some(limit as u64)), "{kind:x}");
    }
}

#[test]
fn decompression_bomb_is_rejected() {
    // A Zstandard frame in which each block of 4 bytes yields 128 KiB, 8 GiB in total.
    let mut bomb = vec![0x28, 0xB5, 0x2F, 0xFD, 0x00, 0x58];
    let block = (128 << 10 << 3) | 0b010_u32;
    for _ in 0..1 << 16 {
        bomb.extend_from_slice(&[block as u8, (block >> 8) as u8, (block >> 16) as u8, b'x']);
    }
    let error = decompress(&bomb, sys_flag::ZSTD, MAX_DECOMPRESSED_BYTES).unwrap_err();
    assert_eq!(error.limit(), Some(64 << 20));
}

#[test]
fn unknown_compression_type_is_corrupt() {
    for kind in [0x400, 0x500, 0x600, 0x700] {
        let error = decompress(b"tea", kind | sys_flag::COMPRESSED, 9).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Corrupt);
        assert!(error.message().ends_with(&format!("0x{kind:x}")), "{error}");
    }
}

const KINDS: [(Compression, i32); 2] =
    [(Compression::Lz4, sys_flag::LZ4), (Compression::Zlib, sys_flag::ZLIB)];

/// Returns bytes that cannot be compressed.
fn noise(len: usize) -> Vec<u8> {
    let byte = |at: usize| crc32fast::hash(at.pow(3).to_string().as_bytes()) as u8;
    (0..len).map(byte).collect()
}

#[test]
fn compressed_bodies_are_restored() {
    // The last one has an uncompressed LZ4 block, a full one and a short one.
    let mixed = [noise(LZ4_BLOCK_BYTES), vec![7; LZ4_BLOCK_BYTES + 1]].concat();
    for body in [vec![7; MIN_COMPRESSED_BYTES], body(), mixed] {
        for (compression, kind) in KINDS {
            let message = Message::new("orders", 0, &body).sys_flag(sys_flag::MULTI_TAGS);
            let stored = compress(&message, compression).unwrap();
            assert_eq!(stored.sys_flag, sys_flag::MULTI_TAGS | sys_flag::COMPRESSED | kind);
            assert_eq!(decompress(&stored.body, stored.sys_flag, body.len()).unwrap(), body);
        }
    }
}

#[test]
fn short_bodies_and_those_that_hardly_shrink_are_not_compressed() {
    let mostly_noise = [noise(9000), vec![7; 1000]].concat();
    for body in [vec![], vec![7; MIN_COMPRESSED_BYTES - 1], noise(1000), mostly_noise] {
        for compression in Compression::ALL {
            assert!(compress(&Message::new("orders", 0, &body), compression).is_none());
        }
    }
}

#[test]
fn encoded_bodies_are_not_compressed() {
    let body = body();
    let message = Message::new("orders", 0, &body);
    for flag in [sys_flag::COMPRESSED, sys_flag::ZSTD, sys_flag::INNER_BATCH] {
        assert!(compress(&message.clone().sys_flag(flag), Compression::Lz4).is_none(), "{flag:x}");
    }
}

#[test]
fn only_bodies_that_readers_decompress_are_compressed() {
    let body = vec![0; MAX_DECOMPRESSED_BYTES + 1];
    assert!(compress(&Message::new("orders", 0, &body), Compression::Zlib).is_none());
    let longest = &body[1..];
    let stored = compress(&Message::new("orders", 0, longest), Compression::Zlib).unwrap();
    let restored = decompress(&stored.body, stored.sys_flag, MAX_DECOMPRESSED_BYTES).unwrap();
    assert_eq!(restored.len(), longest.len());
}
