//! Compression on append. It is the first step of an append, so it holds no lock, and ids, quotas
//! and parking see the message as it is stored. Later records of a message, such as its delivery
//! or its dead letter, copy the stored body and its flags.

use spanlog_engine::Engine;
use spanlog_engine::options::Compression;
use spanlog_engine::record::{Compressed, Message, compress, is_system_topic, record_bytes};

/// Calls `write` with the messages as the option `compression` has them stored.
pub fn with_compression<T>(
    engine: &Engine,
    messages: &[Message<'_>],
    write: impl FnOnce(&[Message<'_>]) -> T,
) -> T {
    if !engine.directories().options().compresses() {
        return write(messages);
    }
    let compression = engine.policy().compression;
    let bodies: Vec<_> =
        messages.iter().map(|message| compress_valid(engine, message, compression)).collect();
    let mut stored = messages.to_vec();
    for (message, compressed) in stored.iter_mut().zip(&bodies) {
        if let Some(compressed) = compressed {
            message.body = &compressed.body;
            message.sys_flag = compressed.sys_flag;
        }
    }
    write(&stored)
}

/// Returns the compressed body of a message, or `None` if it is stored as it is.
fn compress_valid(
    engine: &Engine,
    message: &Message<'_>,
    compression: Compression,
) -> Option<Compressed> {
    // The store and RocketMQ's broker read these bodies without decompressing them.
    if is_system_topic(message.topic) {
        return None;
    }
    // The limits apply to the original body: whether a message is accepted must not depend on its
    // content. The append reports the error.
    record_bytes(message, engine.encoding()).ok()?;
    compress(message, compression)
}
