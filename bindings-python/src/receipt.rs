//! The result of an append.

use std::hash::{Hash, Hasher};

use pyo3::prelude::*;

use crate::time::to_seconds;

/// Where a message was stored. For append_many, position and queue_offset are those of the first
/// message. The receipt of a duplicate equals that of the first message with its id.
#[pyclass(frozen, get_all, eq, hash, module = "spanlog")]
pub struct Receipt {
    /// Position of the record in the log, in bytes.
    position: u64,
    /// Offset in the queue. The messages of append_many have consecutive offsets.
    queue_offset: u64,
    /// Position after the last record, in bytes.
    end: u64,
    /// Store time, in seconds since 1970.
    store_time: f64,
    /// True if nothing was stored, because the id of the message was known.
    is_duplicate: bool,
}

impl Receipt {
    fn place(&self) -> (u64, u64, u64, u64) {
        (self.position, self.queue_offset, self.end, self.store_time.to_bits())
    }
}

impl PartialEq for Receipt {
    fn eq(&self, other: &Self) -> bool {
        self.place() == other.place()
    }
}

impl Hash for Receipt {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.place().hash(hasher);
    }
}

#[pymethods]
impl Receipt {
    fn __repr__(&self) -> String {
        let Self { position, queue_offset, end, store_time, is_duplicate } = self;
        let duplicate = if *is_duplicate { ", is_duplicate=True" } else { "" };
        format!(
            "Receipt(position={position}, queue_offset={queue_offset}, end={end}, \
             store_time={store_time:?}{duplicate})"
        )
    }
}

impl From<spanlog::Receipt> for Receipt {
    fn from(receipt: spanlog::Receipt) -> Self {
        Self {
            position: receipt.position.get(),
            queue_offset: receipt.queue_offset.get(),
            end: receipt.end.get(),
            store_time: to_seconds(receipt.store_ms),
            is_duplicate: receipt.is_duplicate,
        }
    }
}
