//! Merges several consume queues into one stream, ordered by commit log position. That is the order
//! in which the messages were appended.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};

use spanlog::read::{Boundary, ReadStatus, TagFilter};
use spanlog::record::MessageView;
use spanlog::report::QueueReport;
use spanlog::{Batch, Error, ErrorKind, Position, QueueOffset, ReadLimits, Result, Store};

/// The next element of the stream.
pub enum Step<T> {
    /// The return value of the callback for a message.
    Message(T),
    /// A message that cannot be read. The stream continues after it.
    Failed(Error),
    /// The end of the stream.
    End,
}

/// Where to start in each queue.
#[derive(Clone, Copy, Debug)]
pub enum Begin {
    /// At the first message.
    First,
    /// At this queue offset.
    Offset(u64),
    /// At the first message stored at or after this time, in milliseconds since 1970.
    Time(i64),
    /// At the last messages of all queues together; the value is their number.
    Last(u64),
}

impl Begin {
    /// Returns the start offset in a queue. For [`Begin::Last`] also returns the number of matching
    /// messages from there on, otherwise 0.
    fn offset(
        self,
        store: &Store,
        row: &QueueReport,
        filter: &TagFilter,
    ) -> Result<(QueueOffset, u64)> {
        match self {
            Self::First => Ok((row.bounds.min, 0)),
            Self::Offset(offset) => Ok((QueueOffset::new(offset), 0)),
            Self::Last(0) => Ok((row.bounds.max, 0)),
            Self::Last(last) => last_matching(store, row, filter, last),
            Self::Time(time) => {
                Ok((store.offset_at(&row.topic, row.queue, time, Boundary::Lower)?, 0))
            }
        }
    }
}

/// Returns the offset after the last message of a queue that was stored at or before `time_ms`.
fn end_at(store: &Store, row: &QueueReport, time_ms: i64) -> Result<QueueOffset> {
    let seek = |time_ms, boundary| store.offset_at(&row.topic, row.queue, time_ms, boundary);
    let end = match seek(time_ms, Boundary::Upper) {
        // This is also the result if all messages are later.
        Ok(last) if last == row.bounds.min => seek(time_ms.saturating_add(1), Boundary::Lower),
        last => last.map(|last| last + 1),
    };
    match end {
        // A message whose time cannot be read may be in the range. Reading reports it in its turn.
        Err(error) if is_local(&error) => Ok(row.bounds.max),
        end => end,
    }
}

/// Returns the offset `count` messages before the end of the queue, or its first offset.
fn before(row: &QueueReport, count: u64) -> QueueOffset {
    row.bounds.min.max(QueueOffset::new(row.bounds.max.get().saturating_sub(count)))
}

/// Finds the `last` matching messages of a queue. Returns their first offset and their number.
fn last_matching(
    store: &Store,
    row: &QueueReport,
    filter: &TagFilter,
    last: u64,
) -> Result<(QueueOffset, u64)> {
    // Even without a filter, some offsets may have no message.
    let mut width = if filter.is_all() { last } else { last.max(64) };
    loop {
        let from = before(row, width);
        let found = matching_offsets(store, row, filter, from, last)?;
        if found.len() as u64 >= last || from == row.bounds.min {
            return Ok((found.front().copied().unwrap_or(row.bounds.max), found.len() as u64));
        }
        width = width.saturating_mul(8);
    }
}

/// Returns the offsets of the last `max` matching messages at or after `from`.
fn matching_offsets(
    store: &Store,
    row: &QueueReport,
    filter: &TagFilter,
    mut from: QueueOffset,
    max: u64,
) -> Result<VecDeque<QueueOffset>> {
    let mut found = VecDeque::new();
    while from < row.bounds.max {
        let limits = ReadLimits::new();
        let next = match store.read_filtered(&row.topic, row.queue, from, filter, limits) {
            Ok(batch) => {
                let offsets = batch.iter().map(|stored| stored.queue_offset());
                found.extend(offsets.filter(|offset| *offset < row.bounds.max));
                batch.next()
            }
            // Reading reports it in its turn.
            Err(error)
                if filter.is_all() && (is_local(&error) || error.kind() == ErrorKind::Io) =>
            {
                found.push_back(from);
                from + 1
            }
            Err(error) => return Err(error),
        };
        while found.len() as u64 > max {
            found.pop_front();
        }
        if next <= from {
            break;
        }
        from = next;
    }
    Ok(found)
}

/// A stream of the messages of several consume queues.
#[derive(Debug)]
pub struct Merge<'a> {
    store: &'a Store,
    filter: &'a TagFilter,
    cursors: Vec<Cursor>,
    /// Position and cursor number of the next message of each queue.
    heads: BinaryHeap<Reverse<(Position, usize)>>,
    /// Numbers of the cursors whose next message is not fetched yet.
    empty: Vec<usize>,
    /// Each queue ends with its last message that was stored at or before this time.
    until_ms: Option<i64>,
    skips_damage: bool,
}

#[derive(Debug)]
struct Cursor {
    topic: String,
    queue: u32,
    next: QueueOffset,
    /// The offset at which to stop, if there is one.
    end: Option<QueueOffset>,
    batch: Option<Batch>,
    /// Number of messages of the batch that were already returned.
    returned: usize,
}

impl<'a> Merge<'a> {
    /// Creates a stream without queues. It verifies checksums. With `skips_damage`, a message that
    /// cannot be read becomes [`Step::Failed`] instead of ending the stream.
    pub fn new(
        store: &'a Store,
        filter: &'a TagFilter,
        until_ms: Option<i64>,
        skips_damage: bool,
    ) -> Self {
        let cursors = Vec::new();
        let heads = BinaryHeap::new();
        let empty = Vec::new();
        Self { store, filter, cursors, heads, empty, until_ms, skips_damage }
    }

    /// Adds queues. Returns the number of messages to skip at the start of the stream: for
    /// [`Begin::Last`], each queue starts early enough to contain all of the last messages.
    pub fn begin(&mut self, queues: &[QueueReport], begin: Begin) -> Result<u64> {
        let mut all = 0;
        for row in queues {
            let (next, count) = begin.offset(self.store, row, self.filter)?;
            all += count;
            let end = match self.until_ms {
                Some(time_ms) => Some(end_at(self.store, row, time_ms)?),
                None => None,
            };
            self.add(row, next, end);
        }
        match begin {
            Begin::Last(last) => Ok(all.saturating_sub(last)),
            _ => Ok(0),
        }
    }

    /// Continues with queues that had reached their end, and adds new ones from their start.
    pub fn refresh(&mut self, queues: Vec<QueueReport>) {
        for row in queues {
            let is_known = |cursor: &Cursor| cursor.topic == row.topic && cursor.queue == row.queue;
            if !self.cursors.iter().any(is_known) {
                self.add(&row, row.bounds.min, None);
            }
        }
        let has_head = |at: &usize| self.heads.iter().any(|Reverse((_, other))| other == at);
        self.empty = (0..self.cursors.len()).filter(|at| !has_head(at)).collect();
    }

    fn add(&mut self, row: &QueueReport, next: QueueOffset, end: Option<QueueOffset>) {
        let topic = row.topic.clone();
        let queue = row.queue;
        self.empty.push(self.cursors.len());
        self.cursors.push(Cursor { topic, queue, next, end, batch: None, returned: 0 });
    }

    /// Calls `visit` for the next message.
    pub fn next<T>(&mut self, visit: impl FnOnce(&MessageView<'_>) -> T) -> Result<Step<T>> {
        while let Some(&at) = self.empty.last() {
            let cursor = &mut self.cursors[at];
            let head = match cursor.fetch(self.store, self.filter) {
                Ok(head) => head,
                Err(error) if self.skips_damage && is_local(&error) => {
                    cursor.next += 1;
                    return Ok(Step::Failed(error));
                }
                Err(error) => return Err(error),
            };
            self.empty.pop();
            self.heads.extend(head.map(|position| Reverse((position, at))));
        }
        let Some(Reverse((_, at))) = self.heads.pop() else { return Ok(Step::End) };
        self.take(at, visit)
    }

    /// Calls `visit` for the next message of a queue.
    fn take<T>(&mut self, at: usize, visit: impl FnOnce(&MessageView<'_>) -> T) -> Result<Step<T>> {
        let cursor = &mut self.cursors[at];
        let batch = cursor.batch.as_ref().expect("a cursor in the heap has a batch");
        let stored = batch.get(cursor.returned).expect("the batch contains the next message");
        let step = match stored.decode_verified() {
            Ok(view) => Step::Message(visit(&view)),
            Err(error) if self.skips_damage => Step::Failed(error),
            Err(error) => return Err(error),
        };
        cursor.returned += 1;
        match cursor.head() {
            Some(position) => self.heads.push(Reverse((position, at))),
            None => self.empty.push(at),
        }
        Ok(step)
    }
}

/// Returns true if the error concerns a single message, not the whole store.
fn is_local(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::Offline)
}

impl Cursor {
    /// Returns the position of the next fetched message.
    fn head(&self) -> Option<Position> {
        let batch = self.batch.as_ref()?;
        let stored = batch.get(self.returned)?;
        self.includes(stored.queue_offset()).then(|| stored.position())
    }

    fn includes(&self, offset: QueueOffset) -> bool {
        self.end.is_none_or(|end| offset < end)
    }

    /// Fetches the next batch with matching messages. Returns the position of its first message, or
    /// `None` at the end of the queue.
    fn fetch(&mut self, store: &Store, filter: &TagFilter) -> Result<Option<Position>> {
        loop {
            self.batch = None;
            if !self.includes(self.next) {
                return Ok(None);
            }
            let topic = &self.topic;
            let queue = self.queue;
            let limits = ReadLimits::new();
            let batch = store.read_filtered(topic, queue, self.next, filter, limits)?;
            let requested = std::mem::replace(&mut self.next, batch.next());
            let bounds = batch.bounds();
            match batch.status() {
                ReadStatus::Found => {
                    self.batch = Some(batch);
                    self.returned = 0;
                    return Ok(self.head());
                }
                ReadStatus::TooSmall => {
                    let min = bounds.min;
                    log::warn!(
                        "{topic}/{queue}: offset {requested} was deleted, continuing at {min}"
                    );
                }
                ReadStatus::Removed | ReadStatus::NoMatch => {}
                ReadStatus::TooLarge => {
                    log::warn!(
                        "{topic}/{queue}: offset {requested} is past the end, {}",
                        bounds.max
                    );
                    return Ok(None);
                }
                ReadStatus::NoQueue | ReadStatus::Empty | ReadStatus::AtEnd => return Ok(None),
            }
        }
    }
}
