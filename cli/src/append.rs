//! `spanlog append`: appends one message, or each line of a file as a message.

mod draft;
mod tally;

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use clap::{Args, value_parser};
use spanlog::{Error, ErrorKind};

use crate::failure::{Failure, Outcome};
use crate::interrupt::Interrupt;
use crate::lines::{Event, Lines};
use crate::opening::StoreArgs;
use crate::output::{Output, counted};
use crate::progress::{self, Unit};

use draft::{Appender, Draft};

const AFTER_HELP: &str = "\
Examples:
  spanlog append --root /data/log --topic orders --tags new --keys order-17 'two teapots'
  spanlog append --root /data/log --topic photos --body-file cat.jpg --durable
  spanlog append --root /data/log --directory /mnt/a --directory /mnt/b --topic web \\
      --lines access.log --queues 8 --tag-column 9 --key-column 7
  tail -F app.log | spanlog append --root /data/log --topic app --lines --acks --json

After a single message, the command prints its queue offset and position. After --lines, it prints
a summary. With --acks or --json, it prints one line for each message as soon as the message is in
the log, or with --durable as soon as it is flushed to disk. In JSON the line has these fields:
  {\"topic\",\"queue\",\"offset\",\"position\",\"stored_ms\"}";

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
    #[arg(long, alias = "tag")]
    pub tags: Option<String>,
    /// Key for `spanlog query`; repeat the option, or separate keys by spaces
    #[arg(long, alias = "key", value_name = "KEY")]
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
    /// Time until the messages appear in their topic; see `spanlog pending`. The printed offsets
    /// are then those in the system topic in which they wait
    #[arg(long, value_name = "DURATION", value_parser = spanlog::quantity::parse_duration_ms)]
    pub delay: Option<u64>,
    /// Like --delay, with the time at which the messages appear
    #[arg(long, value_name = "TIME", value_parser = crate::message::time_ms)]
    pub deliver_at: Option<i64>,
    /// Flush each batch to disk before acknowledging it
    #[arg(long)]
    pub durable: bool,
    /// Append N messages of a queue in one atomic batch, from 1 to 1,000,000
    #[arg(long, value_name = "N", default_value_t = 1, conflicts_with_all = ["body", "body_file"],
        value_parser = value_parser!(u32).range(1..=1_000_000))]
    pub batch: u32,
    /// Print one line for each appended message
    #[arg(long)]
    pub acks: bool,
    /// With --json: print only a summary
    #[arg(long, conflicts_with = "acks")]
    pub no_acks: bool,
    #[command(flatten)]
    pub store: StoreArgs,
}

fn property(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("expected NAME=VALUE".into()),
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
    let source = args.source(target.options.max_body)?;
    let store = target.open(output)?;
    let mut appender = Appender::new(&store, args, output);
    let outcome = match source {
        Source::Body(body) => appender.append_one(body),
        Source::Lines(lines) => appender.lines(lines, &interrupt),
    };
    let closed = store.close().map_err(Failure::from);
    outcome.map_err(Failure::with_unfinished_work).and(closed)
}

impl AppendArgs {
    fn source(&self, max_len: u64) -> Outcome<Source> {
        match (&self.body, &self.body_file, &self.lines) {
            (Some(body), ..) => Ok(Source::Body(body.as_bytes().to_vec())),
            (_, Some(path), _) => Ok(Source::Body(read_body(path, max_len)?)),
            (.., Some(path)) => Ok(Source::Lines(Lines::open(path, max_len)?)),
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
    Err(Error::new(ErrorKind::TooLarge, text).at(path).with_offset(len).with_limit(max_len).into())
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
            crate::failure::Cause::Store(_) => {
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
        crate::failure::Cause::Store(_) => failure.during(lines.location()),
        _ => failure,
    }
}
