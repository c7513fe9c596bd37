//! `spanlog read`: prints messages in the order in which they were appended.

pub mod merge;

use std::time::{Duration, Instant};

use clap::{Args, value_parser};
use indicatif::HumanBytes;
use serde_json::json;
use spanlog::{ErrorKind, MessageView, OnDamage, PropertyFilter, QueueReport, Store, TagFilter};

use crate::failure::{Failure, Outcome};
use crate::interrupt::Interrupt;
use crate::message::{MessageLine, text_line, time_ms};
use crate::opening::StoreArgs;
use crate::output::{Output, counted};
use crate::progress::{self, Unit};

pub use merge::Begin;
use merge::{Merge, Step};

const AFTER_HELP: &str = "\
Examples:
  spanlog read --root /data/log --topic orders --queue 0 --from 100 --count 10
  spanlog read --root /data/log --topic orders --json | jq -r .body
  spanlog read --root /data/log --topic web --queue 0 --bodies > copy.log
  spanlog read --root /data/log --tags 'paid || shipped' --from-time 2026-11-30T08:00:00Z
  spanlog read --root /data/log --topic orders --where \"price > 10 AND region = 'eu'\"
  spanlog read --root /data/log --verify --summary
  spanlog read --root /data/log --topic orders --follow --json

In JSON each message is one object on a line:
  topic, queue, offset, position, size_bytes, stored_ms, born_ms, tags (null if none), keys (array),
  properties (object, without tags and keys), and body (text) or body_base64.

Compressed message bodies are decompressed. If that fails, the command reports an error, continues
with the next message and ends with exit code 11.

The store is opened read-only, so another process may write it at the same time. Without --follow,
the command prints the messages that were in the log when it started.";

/// The arguments of `spanlog read`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct ReadArgs {
    /// Start at this queue offset in each queue [default: the first message]
    #[arg(long, value_name = "OFFSET")]
    pub from: Option<u64>,
    /// Start with the first message stored at or after this time: RFC 3339, as in
    /// 2026-11-30T08:00:00Z, or milliseconds since 1970
    #[arg(long, value_name = "TIME", value_parser = time_ms, allow_hyphen_values = true,
        conflicts_with = "from")]
    pub from_time: Option<i64>,
    /// Print only messages with one of these tags, as in 'paid || shipped'
    #[arg(long, value_name = "TAGS", value_parser = TagFilter::parse, default_value = "*")]
    pub tags: TagFilter,
    /// Print only messages whose properties match a condition in RocketMQ's subset of SQL-92, as
    /// in "price > 10 AND region = 'eu'"
    #[arg(long = "where", value_name = "CONDITION", value_parser = PropertyFilter::parse)]
    pub condition: Option<PropertyFilter>,
    /// Verify all checksums and continue after corrupt messages. If there are any, the exit code
    /// is 11
    #[arg(long)]
    pub verify: bool,
    /// Print only the number of messages
    #[arg(long, conflicts_with_all = ["bodies", "follow"])]
    pub summary: bool,
    /// The options shared with `spanlog tail`.
    #[command(flatten)]
    pub shown: Shown,
}

/// The options shared by `spanlog read` and `spanlog tail`.
#[derive(Args, Debug)]
pub struct Shown {
    /// Topic to read [default: all topics]
    #[arg(long)]
    pub topic: Option<String>,
    /// Queue ID to read [default: all queues of the topic]
    #[arg(long, value_name = "N", requires = "topic")]
    pub queue: Option<u32>,
    /// Stop after N messages
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..))]
    pub count: Option<u64>,
    /// Wait for new messages and print them, until interrupted
    #[arg(short, long)]
    pub follow: bool,
    /// Print only the message bodies, unmodified, with a newline after each
    #[arg(long, conflicts_with = "json")]
    pub bodies: bool,
    #[command(flatten)]
    pub store: StoreArgs,
}

/// Parameters of one run of `spanlog read` or `spanlog tail`.
#[derive(Debug)]
pub struct Reading<'a> {
    /// The options shared by both commands.
    pub shown: &'a Shown,
    /// Where to start.
    pub begin: Begin,
    /// Selects messages by tag.
    pub tags: &'a TagFilter,
    /// Selects messages by their properties.
    pub condition: Option<&'a PropertyFilter>,
    /// Verifies all checksums and continues after corrupt messages.
    pub verify: bool,
    /// Counts messages instead of printing them.
    pub summary: bool,
}

/// Counters for the summary, and the first error.
#[derive(Debug, Default)]
struct Tally {
    messages: u64,
    body_bytes: u64,
    damaged: u64,
    offline: u64,
    first: Option<Failure>,
}

/// How often to check for signals while waiting for new messages.
const SIGNAL_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Runs `spanlog read`.
pub fn run(args: &ReadArgs, output: &mut Output) -> Outcome<()> {
    let begin = match (args.from, args.from_time) {
        (Some(offset), _) => Begin::Offset(offset),
        (None, Some(time)) => Begin::Time(time),
        (None, None) => Begin::First,
    };
    let ReadArgs { shown, verify, summary, tags, condition, .. } = args;
    let verify = *verify;
    let summary = *summary;
    let condition = condition.as_ref();
    Reading { shown, begin, tags, condition, verify, summary }.run(output)
}

impl Reading<'_> {
    /// Prints or counts the selected messages.
    ///
    /// # Errors
    /// The first error of a message, after all messages were processed; any other error
    /// immediately.
    pub fn run(&self, output: &mut Output) -> Outcome<()> {
        let interrupt = Interrupt::listen()?;
        if let Some(tag) = self.tags.tags().iter().find(|tag| tag.contains("&&")) {
            log::warn!("{tag:?} is treated as a single tag: the only supported operator is ||");
        }
        let mut target = self.shown.store.target()?;
        if self.verify {
            target.options.on_damage = OnDamage::Skip;
        }
        let store = target.open_read_only(output)?;
        let queues = self.queues(&store)?;
        let began = Instant::now();
        let mut tally = Tally::default();
        self.read_all(&store, &queues, &mut tally, &interrupt, output)?;
        if self.summary {
            tally.print(self.verify, queues.len(), began, output)?;
        }
        match tally.first {
            Some(first) => {
                let count = tally.damaged + tally.offline;
                Err(first
                    .during(format!("{} cannot be read, first error", counted(count, "message"))))
            }
            None if interrupt.is_set() => Err(Failure::interrupted("stopped")),
            None => Ok(()),
        }
    }

    /// Returns the selected queues. With `--follow` they may not exist yet.
    fn queues(&self, store: &Store) -> Outcome<Vec<QueueReport>> {
        let is_selected = |row: &QueueReport| {
            self.shown.topic.as_ref().is_none_or(|topic| row.topic == *topic)
                && self.shown.queue.is_none_or(|queue| row.queue == queue)
        };
        let queues: Vec<_> = store.queues()?.into_iter().filter(is_selected).collect();
        let is_missing = queues.is_empty() && !self.shown.follow;
        let Some(topic) = self.shown.topic.as_ref().filter(|_| is_missing) else {
            return Ok(queues);
        };
        let what = match self.shown.queue {
            Some(queue) => format!("queue {topic}/{queue} does not exist"),
            None => format!("topic {topic} does not exist"),
        };
        Err(spanlog::Error::new(ErrorKind::Invalid, what).at(store.root()).into())
    }

    fn read_all(
        &self,
        store: &Store,
        queues: &[QueueReport],
        tally: &mut Tally,
        interrupt: &Interrupt,
        output: &mut Output,
    ) -> Outcome<()> {
        let total: u64 = queues.iter().map(|row| row.bounds.max.since(row.bounds.min)).sum();
        let is_shown = output.shows_progress() && self.summary;
        let max_messages = self.shown.count.unwrap_or(u64::MAX);
        let bar = progress::bar(is_shown, Unit::Count, Some(total.min(max_messages)), "reading");
        let watch = store.watch_appended()?;
        let mut merge = Merge::new(store, self.tags, self.verify);
        let mut to_skip = merge.begin(queues, self.begin)?;
        loop {
            watch.clear()?;
            merge.refresh(self.queues(store)?);
            while tally.messages < max_messages && !interrupt.is_set() {
                let step = merge.next(|view| match to_skip {
                    0 => self.show(view, tally, output),
                    _ => Ok(()),
                })?;
                match step {
                    Step::Message(shown) => shown?,
                    Step::Failed(error) => tally.fail(error.into()),
                    Step::End => break,
                }
                to_skip = to_skip.saturating_sub(1);
                bar.inc(1);
            }
            if !self.shown.follow || tally.messages >= max_messages {
                break;
            }
            output.flush()?;
            while !interrupt.is_set() && !watch.wait(SIGNAL_CHECK_INTERVAL)? {}
            if interrupt.is_set() {
                break;
            }
        }
        bar.finish_and_clear();
        Ok(())
    }

    fn show(&self, view: &MessageView<'_>, tally: &mut Tally, output: &mut Output) -> Outcome<()> {
        if self.condition.is_some_and(|condition| !condition.matches(view)) {
            return Ok(());
        }
        let body = match view.body() {
            Ok(body) => body,
            Err(error) => {
                tally.fail(error.into());
                return Ok(());
            }
        };
        tally.messages += 1;
        tally.body_bytes += body.len() as u64;
        if self.summary {
            return Ok(());
        }
        if self.shown.bodies {
            output.bytes(&body)?;
            return output.bytes(b"\n");
        }
        if output.is_json() {
            return output.object(&MessageLine::new(view, &body));
        }
        let line = text_line(view, &body, output);
        output.styled_line(line)
    }
}

impl Tally {
    fn fail(&mut self, failure: Failure) {
        log::error!("{failure}");
        let is_offline = failure.cause == crate::failure::Cause::Store(ErrorKind::Offline);
        *(if is_offline { &mut self.offline } else { &mut self.damaged }) += 1;
        self.first.get_or_insert(failure);
    }

    fn print(
        &self,
        is_verified: bool,
        queues: usize,
        began: Instant,
        output: &mut Output,
    ) -> Outcome<()> {
        let elapsed = began.elapsed();
        if output.is_json() {
            return output.object(&json!({
                "messages": self.messages,
                "queues": queues,
                "body_bytes": self.body_bytes,
                "verified": is_verified,
                "damaged": self.damaged,
                "offline": self.offline,
                "elapsed_ms": u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX),
            }));
        }
        let messages = counted(self.messages, "message");
        let bytes = HumanBytes(self.body_bytes);
        let queues = counted(queues as u64, "consume queue");
        let seconds = elapsed.as_secs_f64();
        let checked = match (is_verified, self.damaged + self.offline) {
            (false, _) => String::new(),
            (true, 0) => "; all checksums are valid".into(),
            (true, count) => format!("; {} CANNOT be read", counted(count, "message")),
        };
        output.line(format_args!(
            "read {messages} from {queues}, {bytes}, in {seconds:.2} s{checked}"
        ))
    }
}
