//! `spanlog read`: prints messages in the order in which they were appended.

mod merge;

use std::time::{Duration, Instant};

use clap::{Args, value_parser};
use indicatif::HumanBytes;
use serde_json::json;
use spanlog::config::OnDamage;
use spanlog::read::{PropertyFilter, TagFilter};
use spanlog::record::MessageView;
use spanlog::report::QueueReport;
use spanlog::{ErrorKind, Store};

use crate::interrupt::Interrupt;
use crate::message::{self, Line, since_ms, until_ms};
use crate::opening::Open;
use crate::output::{Output, counted};
use crate::progress::{self, Unit};

use merge::{Begin, Merge, Step};
use spanlog_args::failure::{Failure, Outcome};
use spanlog_args::store::StoreArgs;

const AFTER_HELP: &str = "\
Examples:
  spanlog read --root /data/log --topic orders --queue 0 --offset 100 --count 10
  spanlog read --root /data/log --topic orders --last 10 --follow
  spanlog read --root /data/log --topic web --queue 0 --bodies > copy.log
  spanlog read --root /data/log --tags 'paid || shipped' --since 2026-11-30T08:00:00Z
  spanlog read --root /data/log --topic orders --where \"price > 10 AND region = 'eu'\"
  spanlog read --root /data/log --json > all.jsonl       # an export, for `spanlog import`

In JSON each message is one object on a line: topic, queue, offset, position, size_bytes, stored_ms,
store_host, born_ms, born_host, flag, sys_flag, reconsume_times, prepared_position, tags (null if
none), keys (array), properties (object, without tags, keys and the record's checksum), and body
(text) or body_base64.

All checksums are verified. Compressed bodies are decompressed, and the compression bits of sys_flag
are cleared. If that fails, the command reports an error, continues, and ends with exit code 11; in
JSON it prints the message as it is stored.

The store is opened read-only, so another process may write it at the same time. Without --follow,
the command prints the messages that were in the log when it started.";

/// The arguments of `spanlog read`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
#[allow(clippy::struct_excessive_bools)]
pub struct ReadArgs {
    /// Topic to read [default: all topics]
    #[arg(long)]
    topic: Option<String>,
    /// Queue ID to read [default: all queues of the topic]
    #[arg(long, value_name = "N", requires = "topic")]
    queue: Option<u32>,
    /// Start at this queue offset in each queue [default: the first message]
    #[arg(long, group = "begin")]
    offset: Option<u64>,
    /// Start with the first message stored at or after this time, or this long ago, as in 1h
    #[arg(long, value_name = "TIME", value_parser = since_ms, group = "begin")]
    since: Option<i64>,
    /// Print only messages stored at or before this time; a date includes its day
    #[arg(long, value_name = "TIME", value_parser = until_ms,
        conflicts_with_all = ["last", "follow"])]
    until: Option<i64>,
    /// Start with the last N messages
    #[arg(short = 'n', long, value_name = "N", group = "begin", conflicts_with = "condition")]
    last: Option<u64>,
    /// Stop after N messages
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Wait for new messages and print them, until interrupted
    #[arg(short, long)]
    follow: bool,
    /// Print only messages with one of these tags, as in 'paid || shipped'
    #[arg(long, value_name = "TAGS", value_parser = TagFilter::parse, default_value = "*")]
    tags: TagFilter,
    /// Print only messages whose properties match a condition in RocketMQ's subset of SQL-92, as
    /// in "price > 10 AND region = 'eu'"
    #[arg(long = "where", value_name = "CONDITION", value_parser = PropertyFilter::parse)]
    condition: Option<PropertyFilter>,
    /// Continue after messages that are corrupt or offline. If there are any, the exit code is 11
    /// or 7
    #[arg(long)]
    skip_damaged: bool,
    /// Print only the message bodies, unmodified, with a newline after each
    #[arg(long, conflicts_with = "json")]
    bodies: bool,
    /// Print only the number of messages
    #[arg(long, conflicts_with_all = ["bodies", "follow"])]
    summary: bool,
    #[command(flatten)]
    store: StoreArgs,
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
///
/// # Errors
/// The first error of a skipped message, after all messages were processed; any other error
/// immediately.
pub fn run(args: &ReadArgs, output: &mut Output) -> Outcome<()> {
    let interrupt = Interrupt::listen()?;
    if let Some(tag) = args.tags.tags().iter().find(|tag| tag.contains("&&")) {
        log::warn!("{tag:?} is treated as a single tag: the only supported operator is ||");
    }
    let mut target = args.store.target()?;
    if args.skip_damaged {
        target.options.on_damage = OnDamage::Skip;
    }
    let store = target.open_read_only(output)?;
    let queues = args.queues(&store)?;
    let began = Instant::now();
    let mut tally = Tally::default();
    args.read_all(&store, &queues, &mut tally, &interrupt, output)?;
    if args.summary {
        tally.print(queues.len(), began, output)?;
    }
    match tally.first {
        Some(first) => {
            let count = tally.damaged + tally.offline;
            Err(first.during(format!("{} cannot be read, first error", counted(count, "message"))))
        }
        None if interrupt.is_set() => Err(Failure::interrupted("stopped")),
        None => Ok(()),
    }
}

impl ReadArgs {
    fn begin(&self) -> Begin {
        let begin = self.offset.map(Begin::Offset).or(self.since.map(Begin::Time));
        begin.or(self.last.map(Begin::Last)).unwrap_or(Begin::First)
    }

    /// Returns the selected queues. With `--follow` they may not exist yet.
    fn queues(&self, store: &Store) -> Outcome<Vec<QueueReport>> {
        let is_selected = |row: &QueueReport| {
            self.topic.as_ref().is_none_or(|topic| row.topic == *topic)
                && self.queue.is_none_or(|queue| row.queue == queue)
        };
        let queues: Vec<_> = store.queues()?.into_iter().filter(is_selected).collect();
        let is_missing = queues.is_empty() && !self.follow;
        let Some(topic) = self.topic.as_ref().filter(|_| is_missing) else {
            return Ok(queues);
        };
        let what = match self.queue {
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
        let max_messages = self.count.unwrap_or(u64::MAX);
        let bar = progress::bar(is_shown, Unit::Count, Some(total.min(max_messages)), "reading");
        let watch = store.watch_appended()?;
        let mut merge = Merge::new(store, &self.tags, self.until, self.skip_damaged);
        let mut to_skip = merge.begin(queues, self.begin())?;
        loop {
            watch.clear_event()?;
            merge.refresh(self.queues(store)?);
            while tally.messages < max_messages && !interrupt.is_set() {
                let step = merge.next(|view| {
                    if to_skip == 0 { self.show(view, tally, output) } else { Ok(()) }
                })?;
                match step {
                    Step::Message(shown) => shown?,
                    Step::Failed(error) => tally.fail(error.into()),
                    Step::End => break,
                }
                to_skip = to_skip.saturating_sub(1);
                bar.inc(1);
            }
            if !self.follow || tally.messages >= max_messages {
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
        // If the clock was set back, messages of other times are among those of the range.
        let times = self.since.unwrap_or(i64::MIN)..=self.until.unwrap_or(i64::MAX);
        if !times.contains(&view.store_ms()) {
            return Ok(());
        }
        if self.condition.as_ref().is_some_and(|condition| !condition.matches(view)) {
            return Ok(());
        }
        let body = match view.body() {
            Ok(body) => body,
            Err(error) => {
                tally.fail(error.into());
                if output.is_json() && !self.summary {
                    // An export must not lose the message.
                    output.object(&Line::new(view, view.stored_body(), view.sys_flag()))?;
                }
                return Ok(());
            }
        };
        tally.messages += 1;
        tally.body_bytes += body.len() as u64;
        if self.summary {
            return Ok(());
        }
        if self.bodies {
            output.bytes(&body)?;
            return output.bytes(b"\n");
        }
        message::print(view, &body, output)
    }
}

impl Tally {
    fn fail(&mut self, failure: Failure) {
        log::error!("{failure}");
        let is_offline = failure.cause == spanlog_args::failure::Cause::Store(ErrorKind::Offline);
        *(if is_offline { &mut self.offline } else { &mut self.damaged }) += 1;
        self.first.get_or_insert(failure);
    }

    fn print(&self, queues: usize, began: Instant, output: &mut Output) -> Outcome<()> {
        let elapsed = began.elapsed();
        if output.is_json() {
            return output.object(&json!({
                "messages": self.messages,
                "queues": queues,
                "body_bytes": self.body_bytes,
                "damaged": self.damaged,
                "offline": self.offline,
                "elapsed_ms": u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX),
            }));
        }
        let messages = counted(self.messages, "message");
        let bytes = HumanBytes(self.body_bytes);
        let queues = counted(queues as u64, "consume queue");
        let seconds = elapsed.as_secs_f64();
        let checked = match self.damaged + self.offline {
            0 => "; all checksums are valid".into(),
            count => format!("; {} CANNOT be read", counted(count, "message")),
        };
        output.line(format_args!(
            "read {messages} from {queues}, {bytes}, in {seconds:.2} s{checked}"
        ))
    }
}
