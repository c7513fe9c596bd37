//! The data that the benchmarks append.

use std::path::Path;

use spanlog::record::{Encoding, Stamp, UniqueIds, encode, stamp};
use spanlog::{Message, Options, Store};

use crate::harness::Outcome;

/// The topic, 16 characters long.
pub const TOPIC: &str = "orders-of-europe";

/// The number of queues, which get messages in turn.
pub const QUEUES: u32 = 8;

const KEYS: [&str; 1] = ["order-0000012345"];
const PROPERTIES: [(&str, &str); 1] = [("region", "north-west")];

/// Returns a pseudorandom body of `len` bytes.
pub fn body(len: usize) -> Vec<u8> {
    let mut state = 0x9E37_79B9_7F4A_7C15_u64;
    let mut next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state as u8
    };
    (0..len).map(|_| next()).collect()
}

/// Returns a message with tags, a key and a property.
pub fn message(queue: u32, body: &[u8]) -> Message<'_> {
    Message::new(TOPIC, queue, body).tags("paid").keys(&KEYS).properties(&PROPERTIES)
}

/// Returns the record encoding of a store with default options.
pub fn encoding() -> Encoding {
    let options = Options::new();
    Encoding {
        record_checksum: options.record_checksum,
        max_body: u32::MAX,
        max_record: u64::MAX,
        store_host: options.store_host,
    }
}

/// Returns the unique IDs of a store with default options.
pub fn unique_ids() -> UniqueIds {
    UniqueIds::new(Options::new().store_host.ip(), 1, 1, 0)
}

/// Returns the record that a store writes for [`message`].
pub fn record(body: &[u8]) -> Outcome<Vec<u8>> {
    let mut record = Vec::new();
    encode(&message(0, body), &encoding(), &unique_ids().next(1), &mut record)?;
    stamp(&mut record, &Stamp { position: 0, queue_offset: 0, store_ms: 1 });
    Ok(record)
}

/// Appends `count` messages to all queues in turn.
pub fn append(store: &Store, count: u64, body: &[u8]) -> Outcome<()> {
    append_to(store, count, body, QUEUES)
}

/// Like [`append`], with the given number of queues.
pub fn append_to(store: &Store, count: u64, body: &[u8], queues: u32) -> Outcome<()> {
    let mut queue = 0;
    for _ in 0..count {
        store.append(&message(queue, body))?;
        queue = (queue + 1) % queues;
    }
    Ok(())
}

/// Creates a store in which every queue has a message.
pub fn store(root: &Path, options: Options) -> Outcome<Store> {
    let store = Store::open(root, options)?;
    append(&store, u64::from(QUEUES), b"first")?;
    store.wait_indexed()?;
    Ok(store)
}
