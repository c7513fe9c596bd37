//! [`Lease`], the identity of a delivery.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use spanlog_engine::base::offsets::QueueOffset;
use spanlog_engine::error::{Error, ErrorKind, Result};

/// Identifies one delivery of one message, like a receipt handle of Amazon SQS.
///
/// The delivery ends when the message is acknowledged, rejected, released or delivered again. Until
/// then the lease is valid, also after its time has run out or the store was reopened. It is plain
/// data, which any handle of the cursor accepts, in any process. As text, it can be stored or sent:
///
/// ```
/// # use spanlog::{Lease, QueueOffset};
/// # let lease = Lease { cursor: 1, delivery: 2, queue: 3, offset: QueueOffset::new(4) };
/// assert_eq!(lease.to_string().parse::<Lease>()?, lease);
/// # Ok::<(), spanlog::Error>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "the caller has to give every field")]
pub struct Lease {
    /// Identifies the store, the topic and the cursor.
    pub cursor: u64,
    /// Identifies the poll that delivered the message.
    pub delivery: u64,
    /// Number of the message's queue.
    pub queue: u32,
    /// Offset of the message in its queue.
    pub offset: QueueOffset,
}

impl Lease {
    /// Returns the error for a call about a delivery that has ended.
    pub(super) fn lost(self) -> Error {
        let text = format!("the delivery of this message of queue {} has ended", self.queue);
        Error::new(ErrorKind::LeaseLost, text).with_offset(self.offset.get())
    }
}

/// Returns [`Lease::cursor`]: a hash (FNV-1a) that is the same in every process and release.
pub fn cursor_id(store: u64, topic: &str, name: &str) -> u64 {
    let text = format!("{store:x}/{topic}/{name}");
    let mut hash: u64 = 0xCBF2_9CE4_8422_2325;
    for byte in text.bytes() {
        hash = (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01B3);
    }
    hash
}

impl fmt::Display for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}:{}", self.cursor, self.delivery, self.queue, self.offset.get())
    }
}

impl FromStr for Lease {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let mut parts = text.splitn(4, ':');
        let mut parse = || {
            Some(Self {
                cursor: parts.next()?.parse().ok()?,
                delivery: parts.next()?.parse().ok()?,
                queue: parts.next()?.parse().ok()?,
                offset: QueueOffset::new(parts.next()?.parse().ok()?),
            })
        };
        parse().ok_or_else(|| {
            let shown: String = text.chars().take(80).collect();
            Error::new(ErrorKind::Invalid, format!("{shown:?} is not the lease of a delivery"))
        })
    }
}
