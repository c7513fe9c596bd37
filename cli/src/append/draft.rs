//! Creates messages from input lines and arguments, and appends them in batches.

use std::collections::BTreeMap;

use serde::Serialize;
use spanlog::record::java_hash;
use spanlog::{Error, ErrorKind, Message, MessageView, Position, Receipt, Store};

use super::AppendArgs;
use super::tally::Tally;
use crate::failure::Outcome;
use crate::output::Output;

/// A message that is not appended yet.
#[derive(Debug)]
pub struct Draft {
    body: Vec<u8>,
    tags: Option<String>,
    keys: Vec<String>,
}

impl Draft {
    /// Creates a message with the tags and keys of the arguments and of the columns of its body.
    ///
    /// # Errors
    /// `Invalid` for a column that is not UTF-8.
    pub fn new(args: &AppendArgs, body: Vec<u8>) -> Outcome<Self> {
        let words = |keys: &String| keys.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        let mut keys: Vec<String> = args.keys.iter().flat_map(words).collect();
        keys.extend(column(&body, args.key_column)?);
        let tags = column(&body, args.tag_column)?.or_else(|| args.tags.clone());
        Ok(Self { body, tags, keys })
    }
}

/// Returns column `number` of a line, or `None` if the line has fewer columns.
fn column(line: &[u8], number: Option<u16>) -> Outcome<Option<String>> {
    let Some(number) = number else { return Ok(None) };
    let mut columns = line.split(u8::is_ascii_whitespace).filter(|column| !column.is_empty());
    let Some(column) = columns.nth(usize::from(number) - 1) else { return Ok(None) };
    match std::str::from_utf8(column) {
        Ok(text) => Ok(Some(text.to_owned())),
        Err(_) => {
            let text = format!("column {number} is not UTF-8");
            Err(Error::new(ErrorKind::Invalid, text).into())
        }
    }
}

/// The JSON output for an appended message.
#[derive(Debug, Serialize)]
struct Ack<'a> {
    topic: &'a str,
    queue: u32,
    offset: u64,
    position: u64,
    stored_ms: i64,
}

/// Appends drafts and prints the results.
#[derive(Debug)]
pub struct Appender<'a> {
    /// The arguments of the command.
    pub args: &'a AppendArgs,
    /// Standard output.
    pub output: &'a mut Output,
    /// Counters for the summary.
    pub tally: Tally,
    store: &'a Store,
    properties: Vec<(&'a str, &'a str)>,
    /// The next queue for messages without keys.
    next_queue: u32,
    /// Incomplete batches by queue.
    pending: BTreeMap<u32, Vec<Draft>>,
}

impl<'a> Appender<'a> {
    /// Creates an appender for an open store.
    pub fn new(store: &'a Store, args: &'a AppendArgs, output: &'a mut Output) -> Self {
        let properties = args.properties.iter().map(|(name, value)| (&**name, &**value)).collect();
        let (tally, pending) = (Tally::start(), BTreeMap::new());
        Self { args, output, tally, store, properties, next_queue: 0, pending }
    }

    /// Adds a draft to the batch of its queue. Appends the batch if it is full.
    pub fn add(&mut self, draft: Draft) -> Outcome<()> {
        let queue = self.queue_of(&draft);
        let batch = self.pending.entry(queue).or_default();
        batch.push(draft);
        if (batch.len() as u64) < u64::from(self.args.batch) {
            return Ok(());
        }
        let full = std::mem::take(batch);
        let outcome = self.append(queue, &full);
        // Reuse the buffer for the next batch.
        self.pending.insert(queue, cleared(full));
        outcome
    }

    /// Appends all incomplete batches.
    pub fn finish(&mut self) -> Outcome<()> {
        for (queue, drafts) in std::mem::take(&mut self.pending) {
            if !drafts.is_empty() {
                self.append(queue, &drafts)?;
            }
        }
        Ok(())
    }

    /// Selects the queue of a message: by the hash of its first key, with the same result as
    /// RocketMQ's `SelectMessageQueueByHash`, or round-robin if it has no keys.
    fn queue_of(&mut self, draft: &Draft) -> u32 {
        let Some(queues) = self.args.queues else { return self.args.queue };
        if let Some(key) = draft.keys.first() {
            let hash = i64::from(java_hash(key)) % i64::from(queues);
            return u32::try_from(hash.unsigned_abs()).unwrap_or(0);
        }
        let queue = self.next_queue;
        self.next_queue = (queue + 1) % queues;
        queue
    }

    fn append(&mut self, queue: u32, drafts: &[Draft]) -> Outcome<()> {
        let keys: Vec<Vec<&str>> =
            drafts.iter().map(|draft| draft.keys.iter().map(String::as_str).collect()).collect();
        let bytes = drafts.iter().map(|draft| draft.body.len() as u64).sum();
        let receipt = self.put(queue, drafts, &keys)?;
        self.tally.add(drafts.len() as u64, bytes, &receipt);
        self.acknowledge(queue, drafts.len(), &receipt)
    }

    fn put(&self, queue: u32, drafts: &[Draft], keys: &[Vec<&str>]) -> spanlog::Result<Receipt> {
        let mut messages = Vec::with_capacity(drafts.len());
        for (draft, keys) in drafts.iter().zip(keys) {
            let message = Message::new(&self.args.topic, queue, &draft.body)
                .keys(keys)
                .properties(&self.properties);
            messages.push(Message {
                tags: draft.tags.as_deref(),
                delay_ms: self.args.delay.unwrap_or(0),
                deliver_at_ms: self.args.deliver_at.unwrap_or(0),
                ..message
            });
        }
        match self.args.durable {
            true => self.store.append_batch_durable(&messages),
            false => self.store.append_batch(&messages),
        }
    }

    fn acknowledge(&mut self, queue: u32, count: usize, receipt: &Receipt) -> Outcome<()> {
        if !self.acknowledges_each() {
            return Ok(());
        }
        let mut position = receipt.position;
        // The offset of a delayed message is that in the system topic in which it waits.
        let parked = (self.args.delay.is_some() || self.args.deliver_at.is_some())
            .then(|| self.store.get(position))
            .transpose()?;
        let view = parked.as_ref().and_then(|record| MessageView::parse(record).ok());
        let (topic, queue) =
            view.map_or((&*self.args.topic, queue), |view| (view.topic(), view.queue()));
        for number in 0..count as u64 {
            let offset = receipt.queue_offset.get() + number;
            let stored_ms = receipt.store_ms;
            let ack = Ack { topic, queue, offset, position: position.get(), stored_ms };
            match self.output.is_json() {
                true => self.output.object(&ack)?,
                false => self
                    .output
                    .line(format_args!("{topic}/{queue} #{offset} at position {position}"))?,
            }
            if number + 1 < count as u64 {
                position = self.record_end(position)?;
            }
        }
        // An acknowledgement must be visible immediately.
        self.output.flush()
    }

    fn acknowledges_each(&self) -> bool {
        let is_single = self.args.lines.is_none();
        is_single || self.args.acks || (self.output.is_json() && !self.args.no_acks)
    }

    /// Returns the end of the record at `position`, which is the start of the next one in its
    /// batch.
    fn record_end(&self, position: Position) -> spanlog::Result<Position> {
        let record = self.store.get(position)?;
        let size = MessageView::parse(&record).map_or(record.len() as u64, |v| u64::from(v.size()));
        Ok(position + size)
    }

    /// Prints the summary. In JSON it is omitted if each message was acknowledged.
    pub fn summary(&mut self) -> Outcome<()> {
        match (self.output.is_json(), self.acknowledges_each()) {
            (true, true) => Ok(()),
            (true, false) => self.output.object(&self.tally.to_json()),
            (false, _) => self.output.line(self.tally.to_text()),
        }
    }
}

fn cleared(mut drafts: Vec<Draft>) -> Vec<Draft> {
    drafts.clear();
    drafts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_start_at_one_and_are_separated_by_whitespace() {
        let line = b"  2024-01-01\tINFO  order-7 \xFF done\r";
        let rows = [(1, Some("2024-01-01")), (2, Some("INFO")), (5, Some("done")), (6, None)];
        for (number, expected) in rows {
            assert_eq!(column(line, Some(number)).unwrap().as_deref(), expected, "{number}");
        }
        assert_eq!(column(line, None).unwrap(), None);
        assert!(column(line, Some(4)).is_err());
    }
}
