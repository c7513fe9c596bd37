//! [`OwnedMessage`], and the iterators that return one message at a time.

use std::iter;
use std::ops::Range;

use spanlog_engine::base::offsets::QueueOffset;
use spanlog_engine::error::{ErrorKind, Result};
use spanlog_engine::read::{Batch, ReadLimits, ReadStatus, Stored};
use spanlog_engine::record::MessageView;

use crate::handle::store::Store;

/// A copy of a stored message, whose checksums were verified.
///
/// To read messages without an allocation for each, use [`Store::read`].
#[derive(Clone, Debug)]
pub struct OwnedMessage {
    record: Vec<u8>,
    body_range: Range<usize>,
    /// The body, if the one in the record is compressed.
    decompressed: Option<Vec<u8>>,
    queue_offset: QueueOffset,
}

impl OwnedMessage {
    pub(super) fn new(stored: &Stored<'_>) -> Result<Self> {
        let view = stored.decode_verified()?;
        let decompressed = if view.is_compressed() { Some(Vec::from(view.body()?)) } else { None };
        Ok(Self {
            record: view.bytes().to_vec(),
            body_range: view.body_range(),
            decompressed,
            queue_offset: stored.queue_offset(),
        })
    }

    /// Returns the body, decompressed if it is stored compressed.
    #[must_use]
    pub fn body(&self) -> &[u8] {
        self.decompressed.as_deref().unwrap_or(&self.record[self.body_range.clone()])
    }

    /// Returns the message's offset in its queue.
    #[must_use]
    pub fn queue_offset(&self) -> QueueOffset {
        self.queue_offset
    }

    /// Returns all fields, such as the tags, keys, properties and times.
    #[must_use]
    #[expect(clippy::missing_panics_doc, reason = "the record was verified")]
    pub fn view(&self) -> MessageView<'_> {
        MessageView::parse(&self.record).expect("the record was verified")
    }
}

/// The iterator of [`Store::messages`].
#[derive(Debug)]
#[must_use]
pub struct Messages {
    store: Store,
    topic: String,
    queue: u32,
    /// Where the next batch begins, or `None` after the end or an error.
    next: Option<QueueOffset>,
    batch: Option<Batch>,
    /// The number of messages of `batch` that were returned.
    returned: usize,
}

impl Iterator for Messages {
    type Item = Result<OwnedMessage>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(batch) = &self.batch
                && let Some(stored) = batch.get(self.returned)
            {
                self.returned += 1;
                return Some(OwnedMessage::new(&stored));
            }
            // First, because the next batch may need its mappings.
            self.batch = None;
            self.returned = 0;
            let from = self.next.take()?;
            match self.store.read(&self.topic, self.queue, from, ReadLimits::new()) {
                Ok(batch) => {
                    if batch.next() > from {
                        self.next = Some(batch.next());
                    }
                    self.batch = Some(batch);
                }
                Err(error) => return Some(Err(error)),
            }
        }
    }
}

impl Store {
    /// Iterates over the messages of a queue, from offset `from` to the end. It passes over those
    /// that retention has deleted, and does not wait for new ones: see [`Store::wait`].
    ///
    /// An item is a `Corrupt` error if the message is corrupt, and the iteration continues. It ends
    /// after an error of [`Store::read`].
    ///
    /// ```
    /// # use spanlog::{Message, Options, QueueOffset, Store};
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let store = Store::open(dir.path(), Options::new())?;
    /// store.append(&Message::new("orders", 0, b"tea").tags("drink"))?;
    /// for message in store.messages("orders", 0, QueueOffset::ZERO) {
    ///     let message = message?;
    ///     assert_eq!(message.body(), b"tea");
    ///     assert_eq!(message.view().tags(), Some("drink"));
    /// }
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    pub fn messages(&self, topic: &str, queue: u32, from: QueueOffset) -> Messages {
        let store = self.clone();
        let topic = topic.to_owned();
        Messages { store, topic, queue, next: Some(from), batch: None, returned: 0 }
    }
}

/// Repeats `read` past deleted, lost and unwanted messages. The result is empty only if the queue
/// had no further message when the call began.
///
/// # Errors
/// Those of `read`.
pub fn read_next(
    mut from: QueueOffset,
    read: impl Fn(QueueOffset) -> Result<Batch>,
) -> Result<Batch> {
    let mut batch = read(from)?;
    let end = batch.bounds().max;
    while batch.is_empty() && from < batch.next() && from < end {
        // Other reads may have been answered without indexing the latest messages.
        if batch.status() == ReadStatus::NoMatch && batch.next() >= end {
            break;
        }
        from = batch.next();
        // First, because the next batch may need its mappings.
        drop(batch);
        batch = read(from)?;
    }
    Ok(batch)
}

/// Repeats a call that waits for an item, until the store or queue is closed.
pub(super) fn until_closed<T>(
    mut wait: impl FnMut() -> Result<Option<T>>,
) -> impl Iterator<Item = Result<T>> {
    let items = iter::repeat_with(move || wait().transpose()).flatten();
    items.take_while(|item| match item {
        Ok(_) => true,
        Err(error) => error.kind() != ErrorKind::Closed,
    })
}
