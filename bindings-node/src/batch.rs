//! The messages of a read, and their layout in memory that JavaScript allocated.
//!
//! A block has two parts: the bytes of the records, and a row of [`COLUMNS`] 64-bit values for each
//! message:
//!
//! | column | value |
//! |---|---|
//! | 0 | queue offset |
//! | 1 | position |
//! | 2 | born time |
//! | 3 | store time |
//! | 4 | number of the queue; flag |
//! | 5 to 10 | location of the record, stored body, topic, tags, keys and unique id |
//! | 11 | number of deliveries by a cursor; system flags |
//!
//! Columns 4 to 11 contain two 32-bit values, the first one in the lower half. A location consists
//! of offset and length in bytes. It is 0 for a field that the message does not have, because only
//! a record starts at offset 0.

use napi::bindgen_prelude::{BigUint64Array, Uint8Array};
use serde_json::{Value, json};
use spanlog::read::{Bounds, ReadStatus, Slice};
use spanlog::record::{Damage, MessageView, property};
use spanlog::{Batch, Delivery, Error, ErrorKind, Result, Stored};

use crate::block;
use crate::errors::{error_to_json, invalid};

/// Number of 64-bit values per row. `lib/batch.js` has the same constant.
pub const COLUMNS: usize = 12;

/// Maximum total length of the records of one read: locations are 32-bit values.
pub const MAX_BATCH_BYTES: u64 = u32::MAX as u64;

/// The statuses, by number. `lib/batch.js` has the same list.
const STATUSES: [ReadStatus; 8] = [
    ReadStatus::Found,
    ReadStatus::NoQueue,
    ReadStatus::Empty,
    ReadStatus::TooSmall,
    ReadStatus::AtEnd,
    ReadStatus::TooLarge,
    ReadStatus::Removed,
    ReadStatus::NoMatch,
];

/// The messages of one read.
pub enum Messages {
    /// From a queue, or from a lookup by key or id.
    Batch(Batch),
    /// From a lookup by position.
    Record(Slice),
    /// From a poll of a cursor.
    Delivery(Delivery),
}

/// A message that is not decoded yet.
enum Item<'a> {
    Stored(Stored<'a>),
    Record(&'a [u8]),
}

/// Messages that are kept until JavaScript has allocated a block for them.
pub struct Unfetched {
    messages: Messages,
    /// Whether to verify the checksums.
    verify: bool,
}

impl Unfetched {
    pub fn new(messages: Messages, verify: bool) -> Self {
        Self { messages, verify }
    }

    /// Writes the messages to the two parts of a block. If some are corrupt, returns the number of
    /// valid messages and the errors of the others as JSON.
    pub fn fill(&self, rows: BigUint64Array, bytes: Uint8Array) -> Result<Option<String>> {
        let (count, errors) = block::fill(rows, bytes, |rows, bytes| self.write(rows, bytes))?;
        let corrupt = (!errors.is_empty()).then(|| json!({ "count": count, "errors": errors }));
        Ok(corrupt.map(|corrupt| corrupt.to_string()))
    }

    /// Writes the rows and the records. Returns the number of rows and the errors of corrupt
    /// messages. These are left out of a delivery; a batch ends before the first one.
    fn write(&self, rows: &mut [u64], bytes: &mut [u8]) -> Result<(usize, Vec<Value>)> {
        let items = self.messages.items();
        let mut rows =
            rows.get_mut(..COLUMNS * items.len()).ok_or_else(too_small)?.chunks_exact_mut(COLUMNS);
        let mut count = 0;
        let mut end = 0;
        let mut errors = Vec::new();
        for item in &items {
            let view = match item.decode(self.verify) {
                Ok(view) => view,
                Err(error) => match (&self.messages, item) {
                    (Messages::Delivery(_), Item::Stored(stored)) => {
                        errors.push(failure(stored.queue(), &error));
                        continue;
                    }
                    _ if count == 0 => return Err(error),
                    _ => {
                        errors.push(error_to_json(&error));
                        break;
                    }
                },
            };
            let start = copy(view.bytes(), bytes, &mut end)?;
            write_row(rows.next().expect("there is a row for each item"), item, &view, start);
            count += 1;
        }
        Ok((count, errors))
    }
}

fn too_small() -> Error {
    invalid("the block is too small for the messages")
}

/// Copies a record to `end`, which is advanced past it. Returns where the copy starts.
fn copy(record: &[u8], bytes: &mut [u8], end: &mut usize) -> Result<usize> {
    let start = *end;
    *end += record.len();
    bytes.get_mut(start..*end).ok_or_else(too_small)?.copy_from_slice(record);
    Ok(start)
}

impl Messages {
    fn items(&self) -> Vec<Item<'_>> {
        match self {
            Self::Batch(batch) => batch.iter().map(Item::Stored).collect(),
            Self::Record(record) => vec![Item::Record(record)],
            Self::Delivery(delivery) => delivery.iter().map(|one| Item::Stored(*one)).collect(),
        }
    }

    /// Describes the messages for `lib/batch.js`: their number and total length in bytes. For a
    /// batch also its status, the next offset, and the bounds of its queue.
    pub fn numbers(&self) -> [u64; 6] {
        let items = self.items();
        let bytes: usize = items.iter().map(|item| item.bytes().len()).sum();
        let count = items.len() as u64;
        let bytes = bytes as u64;
        let Self::Batch(batch) = self else { return [count, bytes, 0, 0, 0, 0] };
        let status = STATUSES.iter().position(|&status| status == batch.status());
        let status = status.expect("the list contains all statuses") as u64;
        let Bounds { min, max } = batch.bounds();
        [count, bytes, status, batch.next().get(), min.get(), max.get()]
    }
}

impl<'a> Item<'a> {
    fn bytes(&self) -> &'a [u8] {
        match self {
            Self::Stored(stored) => stored.bytes(),
            Self::Record(record) => record,
        }
    }

    fn decode(&self, verify: bool) -> Result<MessageView<'a>> {
        match self {
            Self::Stored(stored) if verify => stored.decode_verified(),
            Self::Stored(stored) => stored.decode(),
            Self::Record(record) => {
                let corrupt = |damage: Damage| {
                    Error::new(ErrorKind::Corrupt, format!("the record is corrupt: {damage}"))
                };
                let view = MessageView::parse(record).map_err(corrupt)?;
                let checked = if verify { view.verify() } else { Ok(()) };
                checked.map_err(|damage| corrupt(damage).with_offset(view.position().get()))?;
                Ok(view)
            }
        }
    }
}

/// Describes a delivery as JSON: number and total length of its messages, the lease of the first
/// one, missed ranges, and queues that could not be read.
pub fn describe(delivery: &Delivery) -> Value {
    let count = delivery.len();
    let bytes = delivery.len_bytes();
    let failures = delivery.failures().iter();
    let failures: Value = failures.map(|(queue, error)| failure(*queue, error)).collect();
    let lease = delivery.iter().next().map(|first| first.lease().to_string());
    let missed = delivery.missed();
    json!({
        "count": count, "bytes": bytes, "lease": lease, "missed": missed, "failures": failures,
    })
}

/// Converts the error of a queue to JSON.
fn failure(queue: u32, error: &Error) -> Value {
    let mut fields = error_to_json(error);
    fields["queue"] = json!(queue);
    fields
}

/// Writes the row of a message whose record starts at `start`.
fn write_row(row: &mut [u64], item: &Item<'_>, view: &MessageView<'_>, start: usize) {
    let record = view.bytes();
    // Fields are slices of the record, so their offsets in it also apply to its copy.
    let location = |field: &[u8]| {
        let offset = field.as_ptr().addr().wrapping_sub(record.as_ptr().addr());
        assert!(offset <= record.len(), "the record contains the field");
        pair((start + offset) as u32, field.len() as u32)
    };
    let values = view.property_values([property::TAGS, property::KEYS, property::UNIQ_KEY]);
    let [tags, keys, unique_id] =
        values.map(|value| value.map_or(0, |text| location(text.as_bytes())));
    let (offset, attempt) = match item {
        Item::Stored(stored) => (stored.queue_offset().get(), stored.attempt()),
        Item::Record(_) => (view.queue_offset().get(), 0),
    };
    let (topic, queue) = match view.destination() {
        // The lease of a delivery is made from the queue in which the record is stored.
        Some((topic, queue)) if attempt == 0 => (location(topic.as_bytes()), queue),
        _ => (pair((start + view.topic_start()) as u32, view.topic().len() as u32), view.queue()),
    };
    row.copy_from_slice(&[
        offset,
        view.position().get(),
        view.born_ms() as u64,
        view.store_ms() as u64,
        pair(queue, view.flag() as u32),
        location(record),
        location(view.stored_body()),
        topic,
        tags,
        keys,
        unique_id,
        pair(attempt, view.sys_flag() as u32),
    ]);
}

/// Combines two 32-bit values.
pub fn pair(low: u32, high: u32) -> u64 {
    u64::from(high) << 32 | u64::from(low)
}
