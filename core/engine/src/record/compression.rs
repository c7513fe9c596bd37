//! Compressed message bodies. RocketMQ's producers compress bodies of 4 KiB and more, and a store
//! with the option `compression` uses the same format.

use std::fmt::Display;
use std::io::Read;

use lz4_flex::block::decompress_into_with_dict;
use miniz_oxide::deflate::compress_to_vec_zlib;
use miniz_oxide::inflate::{TINFLStatus, decompress_to_vec_zlib_with_limit};
use ruzstd::decoding::StreamingDecoder;

use super::message::{Message, sys_flag};
use crate::error::{Error, ErrorKind, Result};
use crate::options::Compression;

/// Maximum length of a decompressed body, in bytes: 16 times the default message size limit of a
/// RocketMQ broker. It limits how much memory a small record can make a reader allocate.
pub const MAX_DECOMPRESSED_BYTES: usize = 64 << 20;

/// A shorter body saves little beside the header of its record, and takes almost as long.
const MIN_COMPRESSED_BYTES: usize = 256;

/// A body with one of these flags is compressed already, or has a structure that RocketMQ reads.
const ENCODED_BODY: i32 = sys_flag::COMPRESSED
    | sys_flag::COMPRESSION_MASK
    | sys_flag::NEEDS_UNWRAP
    | sys_flag::INNER_BATCH;

/// The fastest level. For JSON of 1 KiB, RocketMQ's level 5 saves another 5 % of the record, and
/// takes half as long again.
const ZLIB_LEVEL: u8 = 1;

/// The start of an LZ4 frame: the magic, the flag for independent blocks, a maximum block length of
/// [`LZ4_BLOCK_BYTES`], and the checksum of these two bytes.
const LZ4_HEADER: [u8; 7] = [0x04, 0x22, 0x4D, 0x18, 0x60, 0x40, 0x82];

/// The smallest maximum that a frame can declare. Decoders allocate that much for each body.
const LZ4_BLOCK_BYTES: usize = 64 << 10;

/// The bit in the length of a block that marks it as uncompressed.
const LZ4_RAW_BLOCK: u32 = 1 << 31;

/// The body and the system flags that replace those of a message.
#[derive(Debug)]
pub struct Compressed {
    /// The compressed body.
    pub body: Vec<u8>,
    /// The flags of the message, and those of the compression.
    pub sys_flag: i32,
}

/// Compresses the body of a message. Returns `None` if it has to be stored as it is: if it is
/// short, is encoded already, shrinks by less than an eighth, or is longer than readers decompress.
#[must_use]
pub fn compress(message: &Message<'_>, compression: Compression) -> Option<Compressed> {
    let len = message.body.len();
    if !(MIN_COMPRESSED_BYTES..=MAX_DECOMPRESSED_BYTES).contains(&len)
        || message.sys_flag & ENCODED_BODY != 0
    {
        return None;
    }
    let (body, kind) = match compression {
        Compression::None => return None,
        Compression::Lz4 => (to_lz4_frame(message.body), sys_flag::LZ4),
        Compression::Zlib => (compress_to_vec_zlib(message.body, ZLIB_LEVEL), sys_flag::ZLIB),
    };
    // A smaller gain is not worth the time of every reader.
    if body.len() > len - len.div_ceil(8) {
        return None;
    }
    Some(Compressed { body, sys_flag: message.sys_flag | sys_flag::COMPRESSED | kind })
}

/// Compresses a body into an LZ4 frame without checksums, since the record has its own.
fn to_lz4_frame(body: &[u8]) -> Vec<u8> {
    let mut frame = LZ4_HEADER.to_vec();
    for raw in body.chunks(LZ4_BLOCK_BYTES) {
        let block = lz4_flex::block::compress(raw);
        // A block that has grown could exceed the maximum.
        if block.len() < raw.len() {
            push_u32(&mut frame, block.len() as u32);
            frame.extend_from_slice(&block);
        } else {
            push_u32(&mut frame, raw.len() as u32 | LZ4_RAW_BLOCK);
            frame.extend_from_slice(raw);
        }
    }
    push_u32(&mut frame, 0);
    frame
}

#[expect(clippy::little_endian_bytes, reason = "the byte order of LZ4 frames")]
fn push_u32(frame: &mut Vec<u8>, number: u32) {
    frame.extend_from_slice(&number.to_le_bytes());
}

/// Decompresses a body. `sys_flag` contains the compression type.
///
/// # Errors
/// [`ErrorKind::Corrupt`] if the stream is invalid, truncated or of an unknown type, or if the
/// result is longer than `limit` bytes. The error contains the limit only in the last case.
pub(super) fn decompress(stored: &[u8], sys_flag: i32, limit: usize) -> Result<Vec<u8>> {
    let body = match sys_flag & sys_flag::COMPRESSION_MASK {
        sys_flag::LZ4 => from_lz4_frame(stored, limit)?,
        sys_flag::ZSTD => {
            let decoder = StreamingDecoder::new(stored).map_err(|error| corrupt(&error))?;
            let mut body = Vec::new();
            let read = decoder.take(limit as u64 + 1).read_to_end(&mut body);
            read.map_err(|error| corrupt(&error))?;
            body
        }
        sys_flag::ZLIB | 0 => {
            decompress_to_vec_zlib_with_limit(stored, limit).map_err(|error| {
                match error.status {
                    TINFLStatus::HasMoreOutput => too_long(limit),
                    _ => corrupt(&error),
                }
            })?
        }
        other => return Err(corrupt(&format_args!("unknown compression type 0x{other:x}"))),
    };
    if body.len() > limit { Err(too_long(limit)) } else { Ok(body) }
}

/// Decompresses an LZ4 frame. The result may exceed `limit` by up to one block. The frame's
/// checksums are not verified, since the record has its own.
///
/// The frame decoder of `lz4_flex` is not used: it would clear a buffer of 4 MiB for each body, the
/// block size that RocketMQ declares, and would accept truncated frames.
fn from_lz4_frame(mut frame: &[u8], limit: usize) -> Result<Vec<u8>> {
    let input = &mut frame;
    if take_u32(input)? != 0x184D_2204 {
        return Err(corrupt(&"not an LZ4 frame"));
    }
    let flags = take(input, 1)?[0];
    let sizes = take(input, 1)?[0];
    let has = |bit: u8| usize::from(flags & bit != 0);
    let max_block_bytes = 1 << (8 + 2 * (sizes >> 4 & 7));
    // Skip the content length, the dictionary id and the checksum of the header.
    take(input, 8 * has(0x08) + 4 * has(0x01) + 1)?;
    let mut body = Vec::new();
    while body.len() <= limit {
        let size = take_u32(input)?;
        if size == 0 {
            take(input, 4 * has(0x04))?;
            break;
        }
        let block = take(input, (size & !LZ4_RAW_BLOCK) as usize)?;
        if size & LZ4_RAW_BLOCK != 0 {
            body.extend_from_slice(block);
        } else {
            // Each compressed byte yields at most 255 bytes.
            let mut output = vec![0; max_block_bytes.min(255 * block.len())];
            let window = &body[body.len().saturating_sub(64 << 10)..];
            let len = decompress_into_with_dict(block, &mut output, window);
            body.extend_from_slice(&output[..len.map_err(|error| corrupt(&error))?]);
        }
        take(input, 4 * has(0x10))?;
    }
    Ok(body)
}

/// Takes `len` bytes from the start of `input`.
fn take<'a>(input: &mut &'a [u8], len: usize) -> Result<&'a [u8]> {
    input.split_off(..len).ok_or_else(|| corrupt(&"truncated LZ4 frame"))
}

/// Takes a little-endian 32-bit integer from the start of `input`.
fn take_u32(input: &mut &[u8]) -> Result<u32> {
    let bytes = take(input, 4)?.iter().rev();
    Ok(bytes.fold(0, |number, &byte| number << 8 | u32::from(byte)))
}

fn corrupt(error: &dyn Display) -> Error {
    Error::new(ErrorKind::Corrupt, format!("cannot decompress the body: {error}"))
}

fn too_long(limit: usize) -> Error {
    let text = format!("the decompressed body is longer than {limit} bytes");
    Error::new(ErrorKind::Corrupt, text).with_limit(limit as u64)
}

#[cfg(test)]
#[path = "compression_tests.rs"]
mod tests;
