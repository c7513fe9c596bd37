//! The messages that the benchmarks append, and the options of their stores.

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use memmap2::MmapMut;
use spanlog::internal::record::{Encoding, UniqueIds, encode};
use spanlog::read::ReadStatus;
use spanlog::{Durability, Message, Options, QueueOffset, ReadLimits, Receipt, Store, Stored};

use crate::harness::size;
use crate::protocol::{Outcome, STEP};

/// The topic, 16 characters long.
pub const TOPIC: &str = "orders-of-europe";

/// The number of queues, which get messages in turn.
pub const QUEUES: u32 = 8;

/// Limits a read to one message.
pub const ONE: ReadLimits = ReadLimits::new().max_messages(1);

const PROPERTIES: [(&str, &str); 1] = [("region", "north-west")];

/// Returns the default options. A quick run has short segments.
pub fn options() -> Options {
    Options::new().segment_size(size(1 << 30, 8 << 20))
}

/// Returns the options for a burst: no flush is due before it ends, so appends are not throttled.
pub fn burst_options() -> Options {
    options().durability(Durability::Async { interval: Duration::from_secs(3600), bytes: 1 << 30 })
}

/// Returns a message with tags, keys and a property.
pub fn message<'a>(queue: u32, body: &'a [u8], keys: &'a [&'a str]) -> Message<'a> {
    Message::new(TOPIC, queue, body).tags("paid").keys(keys).properties(&PROPERTIES)
}

/// Returns the key of the message with this number.
pub fn key(number: u64) -> String {
    format!("order-{number:010}")
}

/// Appends messages with the keys 1, 2, 3 and so on, to some queues in turn.
pub struct Producer {
    key: String,
    queue: u32,
    queues: u32,
    batch_keys: Vec<String>,
}

impl Producer {
    /// Creates a producer for this number of queues.
    pub fn new(queues: u32) -> Self {
        Self::after(0, queues)
    }

    /// Creates one that continues after the key with this number.
    pub fn after(number: u64, queues: u32) -> Self {
        Self { key: key(number), queue: 0, queues, batch_keys: Vec::new() }
    }

    /// Appends one message.
    pub fn append(&mut self, store: &Store, body: &[u8]) -> spanlog::Result<Receipt> {
        increment(&mut self.key);
        store.append(&message(self.next_queue(), body, &[&self.key]))
    }

    /// Appends one message, and waits for the disk.
    pub fn append_durable(&mut self, store: &Store, body: &[u8]) -> spanlog::Result<Receipt> {
        increment(&mut self.key);
        store.append_durable(&message(self.next_queue(), body, &[&self.key]))
    }

    /// Appends `count` messages one by one, and returns `count`.
    pub fn append_each(&mut self, store: &Store, body: &[u8], count: u64) -> Outcome<u64> {
        for _ in 0..count {
            self.append(store, body)?;
        }
        Ok(count)
    }

    /// Appends a batch, and returns the number of its messages.
    pub fn append_many(&mut self, store: &Store, body: &[u8]) -> Outcome<u64> {
        let queue = self.next_queue();
        self.batch_keys.resize(STEP as usize, String::new());
        for key in &mut self.batch_keys {
            increment(&mut self.key);
            key.clone_from(&self.key);
        }
        let keys: Vec<_> = self.batch_keys.iter().map(|key| [key.as_str()]).collect();
        let batch: Vec<_> = keys.iter().map(|keys| message(queue, body, keys)).collect();
        store.append_many(&batch)?;
        Ok(STEP)
    }

    fn next_queue(&mut self) -> u32 {
        let queue = self.queue;
        self.queue = if queue + 1 == self.queues { 0 } else { queue + 1 };
        queue
    }
}

/// Increments the number at the end of a key. Formatting it would cost a quarter of an append.
fn increment(key: &mut String) {
    let digit = key.pop().expect("a key ends with a number");
    if digit == '9' {
        increment(key);
        key.push('0');
    } else {
        key.push(char::from(digit as u8 + 1));
    }
}

/// Waits until all messages can be read and found by key.
pub fn wait_indexed(store: &Store) -> Outcome<()> {
    store.wait_indexed()?;
    Ok(store.wait_keys_indexed()?)
}

/// Reads the first `queues` queues one after the other. Returns the number of messages.
pub fn read_all(
    store: &Store,
    queues: u32,
    mut visit: impl FnMut(Stored<'_>) -> Outcome<()>,
) -> Outcome<u64> {
    let mut count = 0;
    for queue in 0..queues {
        let mut from = QueueOffset::ZERO;
        loop {
            let batch = store.read(TOPIC, queue, from, ReadLimits::new())?;
            if batch.status() != ReadStatus::Found {
                break;
            }
            batch.iter().try_for_each(&mut visit)?;
            count += batch.len() as u64;
            from = batch.next();
        }
    }
    Ok(count)
}

/// Returns the record of a message, which the floors write.
pub fn record(message: &Message<'_>) -> Outcome<Vec<u8>> {
    let store_host = Options::new().store_host;
    let encoding =
        Encoding { record_checksum: true, max_body: u32::MAX, max_record: u64::MAX, store_host };
    let id = UniqueIds::new(store_host.ip(), 1, 1, 0).next(1);
    let mut record = Vec::new();
    encode(message, &encoding, &id, &mut record)?;
    Ok(record)
}

/// Creates a file of `len` bytes, and returns a mapping in which a write causes no page fault.
pub fn prefaulted_mapping(path: &Path, len: usize) -> Outcome<MmapMut> {
    let file = File::create_new(path)?;
    file.set_len(len as u64)?;
    // SAFETY: the file is new, and only this mapping changes it.
    let mut mapping = unsafe { MmapMut::map_mut(&file)? };
    mapping.fill(1);
    Ok(mapping)
}
