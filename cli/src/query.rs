//! `spanlog query`: finds messages by key, ID, tag or position.

use clap::{Args, ValueEnum};
use spanlog::read::{KeyKind, KeyQuery};
use spanlog::record::MessageView;
use spanlog::{Error, ErrorKind, Position, Store};
use spanlog_args::failure::{Failure, Outcome};
use spanlog_args::store::StoreArgs;

use crate::count::Count;
use crate::message::{self, since_ms, until_ms};
use crate::opening::Open;
use crate::output::Output;

const AFTER_HELP: &str = "\
Examples:
  spanlog query --root /data/log --topic orders order-17 --since 2026-11-30T08:00:00Z --json
  spanlog query --conf broker.conf --topic orders --by tag paid --count 5
  spanlog query --root /data/log --topic orders --by id 0A00000500002A9F0000000040000000
  spanlog query --root /data/log --by position 41984 --body > body.bin

Messages are printed newest first, in the format of `spanlog read`. The command uses the key index
of the store, including index files written by RocketMQ, and scans those parts of the commit log
that are not indexed. If no message matches, it prints nothing and the exit code is 0. With --body,
or if no record begins at a position, the code is 3.";

/// The arguments of `spanlog query`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct QueryArgs {
    /// The key, or whatever --by selects
    value: String,
    /// Topic to search; required unless a position is given
    #[arg(long)]
    topic: Option<String>,
    /// What to search by
    #[arg(long, value_name = "TYPE", default_value = "key")]
    by: By,
    /// Only messages stored at or after this time, or this long ago, as in 1h
    #[arg(long, value_name = "TIME", value_parser = since_ms)]
    since: Option<i64>,
    /// Only messages stored at or before this time; a date includes its day
    #[arg(long, value_name = "TIME", value_parser = until_ms)]
    until: Option<i64>,
    #[command(flatten)]
    count: Count<32>,
    /// Print only the body of the newest message, byte for byte
    #[arg(long, conflicts_with_all = ["json", "count"])]
    body: bool,
    #[command(flatten)]
    store: StoreArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum By {
    /// One of the keys of the message
    Key,
    /// Its unique ID, or RocketMQ's message ID
    Id,
    /// Its tags
    Tag,
    /// Its position in the commit log
    Position,
}

/// Runs `spanlog query`. Reports corrupt messages and continues; fails at the end if there were
/// any.
pub fn run(args: &QueryArgs, output: &mut Output) -> Outcome<()> {
    let store = args.store.target()?.open_read_only(output)?;
    let is_found = match args.by {
        By::Key => args.search(&store, KeyKind::Key, output)?,
        By::Id => args.search(&store, KeyKind::UniqueId, output)?,
        By::Tag => args.search(&store, KeyKind::Tag, output)?,
        By::Position => args.get(&store, output)?,
    };
    if args.body && !is_found {
        // No output would look like an empty body.
        return Err(Error::new(ErrorKind::Invalid, "no message matches").at(store.root()).into());
    }
    Ok(())
}

impl QueryArgs {
    /// Prints the messages with a key. Returns true if there are any.
    fn search(&self, store: &Store, kind: KeyKind, output: &mut Output) -> Outcome<bool> {
        let Some(topic) = &self.topic else {
            return Err(Failure::usage("--topic is required, except with --by position"));
        };
        let query = KeyQuery::new()
            .from_ms(self.since.unwrap_or(i64::MIN))
            .to_ms(self.until.unwrap_or(i64::MAX))
            .max_messages(if self.body { 1 } else { self.count.get() })
            .kind(kind);
        let mut batch = store.query(topic, &self.value, &query)?;
        if self.by == By::Id && batch.is_empty() {
            // RocketMQ's message ID contains the position, and is in no index.
            batch = store.find_by_id(topic, &self.value)?;
        }
        let mut is_found = false;
        let mut first = None;
        for stored in batch.iter() {
            match stored.decode_verified().and_then(|view| Ok((view, view.body()?))) {
                Ok((view, body)) => is_found |= self.show(&view, &body, output)?,
                Err(error) => {
                    log::error!("{error}");
                    first.get_or_insert(error);
                }
            }
        }
        self.count.warn_if_reached(batch.len());
        first.map_or(Ok(is_found), |error| Err(error.into()))
    }

    /// Prints the message at a position. Returns true if it matches.
    fn get(&self, store: &Store, output: &mut Output) -> Outcome<bool> {
        let invalid = |_| Failure::usage(format!("{:?} is not a position", self.value));
        let position = self.value.parse().map_err(invalid)?;
        let record = store.get(Position::new(position))?;
        let checked = MessageView::parse(&record).and_then(|view| view.verify().map(|()| view));
        let view = checked.map_err(|damage| {
            let text = format!("the record is corrupt: {damage}");
            Error::new(ErrorKind::Corrupt, text).at(store.root()).with_offset(position)
        })?;
        self.show(&view, &view.body()?, output)
    }

    /// Prints a message if its topic and time match, and returns true if they do.
    fn show(&self, view: &MessageView<'_>, body: &[u8], output: &mut Output) -> Outcome<bool> {
        let times = self.since.unwrap_or(i64::MIN)..=self.until.unwrap_or(i64::MAX);
        let has_topic = self.topic.as_deref().is_none_or(|topic| topic == view.topic());
        if !has_topic || !times.contains(&view.store_ms()) {
            return Ok(false);
        }
        if self.body {
            output.bytes(body)?;
        } else {
            message::print(view, body, output)?;
        }
        Ok(true)
    }
}
