//! `spanlog queue push`: pushes one record, or each line of a file as a record.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use clap::{Args, value_parser};
use serde_json::json;
use spanlog::{Position, Queue};
use spanlog_args::failure::{Failure, Outcome};
use spanlog_args::options::Creating;

use super::opening::{QueueArgs, close_after};
use crate::interrupt::Interrupt;
use crate::lines::{Event, Lines};
use crate::output::{Output, counted};

/// The arguments of `spanlog queue push`.
#[derive(Args, Debug)]
#[command(group = clap::ArgGroup::new("input").required(true).args(["body", "lines"]))]
pub struct PushArgs {
    /// Content of the record
    pub body: Option<OsString>,
    /// Push each line of FILE as a record. Without FILE, read standard input
    #[arg(long, value_name = "FILE", num_args = 0..=1, default_missing_value = "-")]
    pub lines: Option<PathBuf>,
    /// Push N lines in one atomic batch, from 1 to 1,000,000
    #[arg(long, value_name = "N", default_value_t = 1, conflicts_with = "body",
        value_parser = value_parser!(u32).range(1..=1_000_000))]
    pub batch: u32,
    /// Print one line after each push: the number of records so far and their end position
    #[arg(long)]
    pub receipts: bool,
    #[command(flatten)]
    pub queue: QueueArgs<Creating>,
}

/// Runs `spanlog queue push`.
pub fn run(args: &PushArgs, output: &mut Output) -> Outcome<()> {
    let interrupt = Interrupt::listen()?;
    let max_len = args.queue.saved().max_record;
    // Open the input before the queue: a missing file must not create a queue.
    let lines = args.lines.as_ref().map(|path| Lines::open(path, max_len)).transpose()?;
    let lines = lines.map(|lines| lines.with_advice("the option max_record limits it"));
    let queue = args.queue.open()?;
    let mut pusher =
        Pusher { queue: &queue, args, output, bodies: Vec::new(), pushed: 0, end: None };
    let outcome = match (lines, &args.body) {
        (Some(lines), _) => pusher.lines(lines, &interrupt),
        (None, Some(body)) => pusher.add(body.as_bytes().to_vec()),
        (None, None) => Err(Failure::usage("no record given: use BODY or --lines")),
    };
    let outcome = outcome.and_then(|()| pusher.finish());
    close_after(&queue, outcome)
}

/// Pushes records in batches.
struct Pusher<'a> {
    queue: &'a Queue,
    args: &'a PushArgs,
    output: &'a mut Output,
    bodies: Vec<Vec<u8>>,
    pushed: u64,
    end: Option<Position>,
}

impl Pusher<'_> {
    fn add(&mut self, body: Vec<u8>) -> Outcome<()> {
        self.bodies.push(body);
        if self.bodies.len() < self.args.batch as usize { Ok(()) } else { self.push() }
    }

    fn push(&mut self) -> Outcome<()> {
        if self.bodies.is_empty() {
            return Ok(());
        }
        let end = self.queue.push_many(&self.bodies).map_err(|error| {
            Failure::from(error).during(format!("after {}", counted(self.pushed, "record")))
        })?;
        self.pushed += self.bodies.len() as u64;
        self.bodies.clear();
        self.end = Some(end);
        if self.args.receipts {
            self.report()?;
            self.output.flush()?;
        }
        Ok(())
    }

    fn lines(&mut self, mut lines: Lines, interrupt: &Interrupt) -> Outcome<()> {
        while !interrupt.is_set() {
            match lines.next()? {
                Event::Line(line) => self.add(line)?,
                // Push an incomplete batch while no input arrives.
                Event::Idle => self.push()?,
                Event::End => return Ok(()),
            }
        }
        self.push()?;
        Err(Failure::interrupted(format!(
            "stopped after pushing {}",
            counted(self.pushed, "record")
        )))
    }

    fn finish(&mut self) -> Outcome<()> {
        self.push()?;
        if self.args.receipts { Ok(()) } else { self.report() }
    }

    fn report(&mut self) -> Outcome<()> {
        let end = self.end.map(Position::get);
        match (self.output.is_json(), end) {
            (true, _) => self.output.object(&json!({"pushed": self.pushed, "end": end})),
            (false, Some(end)) => self.output.line(format_args!(
                "pushed {}, up to position {end}",
                counted(self.pushed, "record")
            )),
            (false, None) => self.output.line("pushed nothing"),
        }
    }
}
