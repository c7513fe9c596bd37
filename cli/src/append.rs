//! `spanlog append`: appends one message, or each line of a file as a message.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read};
use std::ops::Not;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::{Args, value_parser};
use indicatif::{HumanBytes, HumanCount};
use serde::Serialize;
use serde_json::{Value, json};
use spanlog::internal::record::java_hash;
use spanlog::record::MessageView;
use spanlog::{Error, ErrorKind, Message, Position, Receipt, Store};
use spanlog_args::failure::{Failure, Outcome};
use spanlog_args::options::Creating;
use spanlog_args::store::StoreArgs;

use crate::interrupt::Interrupt;
use crate::lines::{Event, Lines};
use crate::opening::Open;
use crate::output::{Output, counted};
use crate::progress::{self, Unit};

const AFTER_HELP: &str = "\
Examples:
  spanlog append --root /data/log --topic orders --tags new --keys order-17 'two teapots'
  spanlog append --root /data/log --topic photos --body-file cat.jpg --durable
  spanlog append --root /data/log --topic web --lines access.log --queues 8 --key-column 7
  tail -F app.log | spanlog append --root /data/log --topic app --lines --receipts --json

A store that does not exist is created with the default options; `spanlog init` sets others.

After a single message, the command prints its queue offset and position. After --lines, it prints
a summary. With --receipts or --json, it prints one line for each message as soon as the message is
in the log, or with --durable as soon as it is flushed to disk. In JSON the line has these fields:
  {\"topic\",\"queue\",\"offset\",\"position\",\"stored_ms\"}
For a message whose id is known, they are those of the first one, and \"is_duplicate\" is added.";

/// The arguments of `spanlog append`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
#[command(group = clap::ArgGroup::new("input").required(true).args(["body", "body_file", "lines"]))]
pub struct AppendArgs {
    /// Message body
    pub body: Option<OsString>,
    /// Read the message body from FILE, or from standard input if FILE is -
    #[arg(long, value_name = "FILE")]
    pub body_file: Option<PathBuf>,
    /// Append each line of FILE as a message. Without FILE, read standard input
    #[arg(long, value_name = "FILE", num_args = 0..=1, default_missing_value = "-")]
    pub lines: Option<PathBuf>,
    /// Topic of the messages
    #[arg(long)]
    pub topic: String,
    /// Queue ID
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub queue: u32,
    /// Distribute the messages over queues 0 to N-1: by the hash of the first key, or round-robin
    /// for messages without keys
    #[arg(long, value_name = "N", conflicts_with = "queue",
        value_parser = value_parser!(u32).range(1..))]
    pub queues: Option<u32>,
    /// Tags, by which consumers filter messages
    #[arg(long)]
    pub tags: Option<String>,
    /// Key for `spanlog query`; repeat the option, or separate keys by spaces
    #[arg(long, value_name = "KEY")]
    pub keys: Vec<String>,
    /// Message property; repeat the option for several
    #[arg(long = "property", value_name = "NAME=VALUE", value_parser = property)]
    pub properties: Vec<(String, String)>,
    /// Use column N of each line as its tags. Columns are separated by whitespace and start at 1
    #[arg(long, value_name = "N", conflicts_with_all = ["body", "body_file"],
        value_parser = value_parser!(u16).range(1..))]
    pub tag_column: Option<u16>,
    /// Use column N of each line as a key
    #[arg(long, value_name = "N", conflicts_with_all = ["body", "body_file"],
        value_parser = value_parser!(u16).range(1..))]
    pub key_column: Option<u16>,
    /// Time until the messages appear in their topic; see `spanlog parked`. The printed offsets
    /// are then those in the system topic in which they wait
    #[arg(long, value_name = "DURATION", value_parser = spanlog::quantity::parse_duration)]
    pub delay: Option<Duration>,
    /// Like --delay, with the time at which the messages appear
    #[arg(long, value_name = "TIME", value_parser = crate::message::time_ms)]
    pub deliver_at: Option<i64>,
    /// Id of the message: it is not appended if the topic has had this id within the option
    /// id-window, so the command can be repeated
    #[arg(long, conflicts_with = "lines")]
    pub id: Option<String>,
    /// Use column N of each line as its id, see --id
    #[arg(long, value_name = "N", conflicts_with_all = ["body", "body_file", "batch"],
        value_parser = value_parser!(u16).range(1..))]
    pub id_column: Option<u16>,
    /// Time after which cursors no longer deliver the messages, from the end of the delay
    #[arg(long, value_name = "DURATION", value_parser = parse_ttl)]
    pub ttl: Option<Duration>,
    /// Flush each batch to disk before printing its receipts
    #[arg(long)]
    pub durable: bool,
    /// Append N messages of a queue in one atomic batch, from 1 to 1,000,000
    #[arg(long, value_name = "N", default_value_t = 1, conflicts_with_all = ["body", "body_file"],
        value_parser = value_parser!(u32).range(1..=1_000_000))]
    pub batch: u32,
    /// Print one line for each appended message
    #[arg(long)]
    pub receipts: bool,
    /// Print only the number of messages, also with --json
    #[arg(long, conflicts_with = "receipts")]
    pub summary: bool,
    #[command(flatten)]
    pub store: StoreArgs<Creating>,
}

fn property(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("expected NAME=VALUE".into()),
    }
}

fn parse_ttl(text: &str) -> Result<Duration, String> {
    match spanlog::quantity::parse_duration(text) {
        Ok(Duration::ZERO) => Err("expected at least 1ms".into()),
        outcome => outcome.map_err(|error| error.to_string()),
    }
}

/// The source of the messages.
enum Source {
    Body(Vec<u8>),
    Lines(Lines),
}

/// Runs `spanlog append`.
pub fn run(args: &AppendArgs, output: &mut Output) -> Outcome<()> {
    let interrupt = Interrupt::listen()?;
    let target = args.store.target()?;
    // Open the input before the store: a missing file must not create a store.
    let source = args.source(target.saved.as_ref().unwrap_or(&target.options).max_body)?;
    let store = target.open_or_create(output)?;
    let mut appender = Appender::new(&store, args, output);
    let outcome = match source {
        Source::Body(body) => appender.append_one(body),
        Source::Lines(lines) => appender.lines(lines, &interrupt),
    };
    let closed = store.close().map_err(Failure::from);
    outcome.map_err(Failure::with_unfinished_work).and(closed)
}

/// The advice for a body that is too long.
const TOO_LONG: &str = "raise the option max_body";

impl AppendArgs {
    fn source(&self, max_len: u64) -> Outcome<Source> {
        match (&self.body, &self.body_file, &self.lines) {
            (Some(body), ..) => Ok(Source::Body(body.as_bytes().to_vec())),
            (_, Some(path), _) => Ok(Source::Body(read_body(path, max_len)?)),
            (.., Some(path)) => {
                Ok(Source::Lines(Lines::open(path, max_len)?.with_advice(TOO_LONG)))
            }
            _ => Err(Failure::usage("no message given: use BODY, --body-file or --lines")),
        }
    }
}

/// Reads a message body of at most `max_len` bytes.
fn read_body(path: &Path, max_len: u64) -> Outcome<Vec<u8>> {
    let failed = |error: io::Error| Failure::file("read the body", path, &error);
    let mut body = Vec::new();
    let (mut source, known): (Box<dyn Read>, _) = if path == Path::new("-") {
        (Box::new(io::stdin()), 0)
    } else {
        let file = File::open(path).map_err(failed)?;
        let len = file.metadata().map_err(failed)?.len();
        (Box::new(file), len)
    };
    source.by_ref().take(max_len + 1).read_to_end(&mut body).map_err(failed)?;
    let len = known.max(body.len() as u64);
    if len <= max_len {
        return Ok(body);
    }
    let text = format!("the body has {len} bytes, the limit is {max_len}");
    let error = Error::new(ErrorKind::TooLarge, text).with_advice(TOO_LONG);
    Err(error.at(path).with_offset(len).with_limit(max_len).into())
}

impl Appender<'_> {
    fn append_one(&mut self, body: Vec<u8>) -> Outcome<()> {
        let draft = Draft::new(self.args, body)?;
        self.add(draft)?;
        self.finish()
    }

    fn lines(&mut self, mut lines: Lines, interrupt: &Interrupt) -> Outcome<()> {
        let shown = self.output.shows_progress();
        let bar = progress::bar(shown, Unit::Bytes, lines.len_bytes(), "appending");
        let outcome = self.all_lines(&mut lines, interrupt, |bytes| bar.inc(bytes));
        bar.finish_and_clear();
        let done = self.tally.messages;
        outcome.map_err(|failure| match failure.cause {
            spanlog_args::failure::Cause::Store(_) => {
                failure.during(format!("after {}", counted(done, "message")))
            }
            _ => failure,
        })?;
        if interrupt.is_set() {
            return Err(Failure::interrupted(format!(
                "stopped after appending {}",
                counted(done, "message")
            )));
        }
        self.summary()
    }

    fn all_lines(
        &mut self,
        lines: &mut Lines,
        interrupt: &Interrupt,
        advance: impl Fn(u64),
    ) -> Outcome<()> {
        while !interrupt.is_set() {
            match lines.next()? {
                Event::Line(line) => {
                    advance(line.len() as u64 + 1);
                    let drafted = Draft::new(self.args, line);
                    let added = drafted.and_then(|draft| self.add(draft));
                    added.map_err(|failure| at_line(failure, lines))?;
                }
                // Append incomplete batches while no input arrives.
                Event::Idle => self.finish()?,
                Event::End => break,
            }
        }
        self.finish()
    }
}

fn at_line(failure: Failure, lines: &Lines) -> Failure {
    match failure.cause {
        spanlog_args::failure::Cause::Store(_) => failure.during(lines.location()),
        _ => failure,
    }
}

/// A message that is not appended yet.
#[derive(Debug)]
struct Draft {
    body: Vec<u8>,
    tags: Option<String>,
    keys: Vec<String>,
    id: Option<String>,
}

impl Draft {
    /// Creates a message whose tags, keys and id come from the arguments and its own columns.
    ///
    /// # Errors
    /// `Invalid` for a column that is not UTF-8.
    fn new(args: &AppendArgs, body: Vec<u8>) -> Outcome<Self> {
        let words = |keys: &String| keys.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        let mut keys: Vec<String> = args.keys.iter().flat_map(words).collect();
        keys.extend(column(&body, args.key_column)?);
        let tags = column(&body, args.tag_column)?.or_else(|| args.tags.clone());
        let id = column(&body, args.id_column)?.or_else(|| args.id.clone());
        Ok(Self { body, tags, keys, id })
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
    #[serde(skip_serializing_if = "Not::not")]
    is_duplicate: bool,
}

/// Appends drafts and prints the results.
#[derive(Debug)]
struct Appender<'a> {
    /// The arguments of the command.
    args: &'a AppendArgs,
    /// Standard output.
    output: &'a mut Output,
    /// Counters for the summary.
    tally: Tally,
    store: &'a Store,
    properties: Vec<(&'a str, &'a str)>,
    /// The next queue for messages without keys.
    next_queue: u32,
    /// Incomplete batches by queue.
    batches: BTreeMap<u32, Vec<Draft>>,
}

impl<'a> Appender<'a> {
    /// Creates an appender for an open store.
    fn new(store: &'a Store, args: &'a AppendArgs, output: &'a mut Output) -> Self {
        let properties = args.properties.iter().map(|(name, value)| (&**name, &**value)).collect();
        let tally = Tally::start();
        let batches = BTreeMap::new();
        Self { args, output, tally, store, properties, next_queue: 0, batches }
    }

    /// Adds a draft to the batch of its queue. Appends the batch if it is full.
    fn add(&mut self, draft: Draft) -> Outcome<()> {
        let queue = self.queue_of(&draft);
        let batch = self.batches.entry(queue).or_default();
        batch.push(draft);
        if (batch.len() as u64) < u64::from(self.args.batch) {
            return Ok(());
        }
        let full = std::mem::take(batch);
        let outcome = self.append(queue, &full);
        // Reuse the buffer for the next batch.
        self.batches.insert(queue, cleared(full));
        outcome
    }

    /// Appends all incomplete batches.
    fn finish(&mut self) -> Outcome<()> {
        for (queue, drafts) in std::mem::take(&mut self.batches) {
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
            let mut message = Message::new(&self.args.topic, queue, &draft.body)
                .keys(keys)
                .properties(&self.properties)
                .delay(self.args.delay.unwrap_or_default())
                .deliver_at_ms(self.args.deliver_at.unwrap_or(0));
            message.tags = draft.tags.as_deref();
            message.id = draft.id.as_deref();
            if let Some(ttl) = self.args.ttl {
                message = message.ttl(ttl);
            }
            messages.push(message);
        }
        if self.args.durable {
            self.store.append_many_durable(&messages)
        } else {
            self.store.append_many(&messages)
        }
    }

    fn acknowledge(&mut self, queue: u32, count: usize, receipt: &Receipt) -> Outcome<()> {
        if !self.acknowledges_each() {
            return Ok(());
        }
        let mut position = receipt.position;
        let Receipt { store_ms: stored_ms, is_duplicate, .. } = *receipt;
        // A delayed message is in the system topic in which it waits, and the first one with an id
        // may be in another queue.
        let may_differ =
            self.args.delay.is_some() || self.args.deliver_at.is_some() || is_duplicate;
        let record = match may_differ.then(|| self.store.get(position)) {
            Some(Err(error)) if error.kind() == ErrorKind::Gone => None,
            other => other.transpose()?,
        };
        let view = record.as_ref().and_then(|record| MessageView::parse(record).ok());
        let (topic, queue) =
            view.map_or((&*self.args.topic, queue), |view| (view.topic(), view.queue()));
        for number in 0..count as u64 {
            let offset = receipt.queue_offset.get() + number;
            let ack =
                Ack { topic, queue, offset, position: position.get(), stored_ms, is_duplicate };
            if self.output.is_json() {
                self.output.object(&ack)?;
            } else {
                let note = if is_duplicate { " (duplicate, not appended again)" } else { "" };
                self.output
                    .line(format_args!("{topic}/{queue} #{offset} at position {position}{note}"))?;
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
        is_single || self.args.receipts || (self.output.is_json() && !self.args.summary)
    }

    /// Returns the end of the record at `position`, which is the start of the next one in its
    /// batch.
    fn record_end(&self, position: Position) -> spanlog::Result<Position> {
        let record = self.store.get(position)?;
        let size = MessageView::parse(&record).map_or(record.len() as u64, |v| u64::from(v.size()));
        Ok(position + size)
    }

    /// Prints the summary. In JSON it is omitted if each message was acknowledged.
    fn summary(&mut self) -> Outcome<()> {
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

/// Messages, bytes and positions appended so far.
#[derive(Debug)]
struct Tally {
    /// Number of appended messages.
    messages: u64,
    /// Number of messages whose ids were known.
    duplicates: u64,
    body_bytes: u64,
    start: Option<Position>,
    end: Option<Position>,
    began: Instant,
}

impl Tally {
    /// Starts the measurement.
    fn start() -> Self {
        let began = Instant::now();
        Self { messages: 0, duplicates: 0, body_bytes: 0, start: None, end: None, began }
    }

    /// Adds a batch.
    fn add(&mut self, messages: u64, body_bytes: u64, receipt: &Receipt) {
        if receipt.is_duplicate {
            self.duplicates += messages;
            return;
        }
        self.messages += messages;
        self.body_bytes += body_bytes;
        self.start = self.start.or(Some(receipt.position));
        self.end = Some(receipt.end);
    }

    /// Returns the summary in JSON.
    fn to_json(&self) -> Value {
        json!({
            "appended": self.messages,
            "duplicates": self.duplicates,
            "body_bytes": self.body_bytes,
            "start": self.start.map(Position::get),
            "end": self.end.map(Position::get),
            "elapsed_ms": u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX),
        })
    }

    /// Returns the summary as text.
    fn to_text(&self) -> String {
        let seconds = self.began.elapsed().as_secs_f64().max(1e-6);
        let messages = counted(self.messages, "message");
        let bytes = HumanBytes(self.body_bytes);
        let per_second = HumanCount((self.messages as f64 / seconds) as u64);
        let mut text = format!("appended {messages}, {bytes}, in {seconds:.2} s ({per_second}/s)");
        if let (Some(start), Some(end)) = (self.start, self.end) {
            text += &format!(", positions {start} to {end}");
        }
        if self.duplicates > 0 {
            text += &format!(", skipped {}", counted(self.duplicates, "duplicate"));
        }
        text
    }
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
