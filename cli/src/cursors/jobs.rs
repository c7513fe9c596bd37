//! `spanlog cursors jobs`, `purge` and `redrive`.

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use serde_json::json;
use spanlog::jobs::JobState;
use spanlog::report::JobReport;
use spanlog::{Error, ErrorKind};
use spanlog_args::failure::Outcome;

use super::name::CursorName;
use crate::count::Count;
use crate::message::time_text;
use crate::opening::Open;
use crate::output::{Output, counted};
use crate::plan::Apply;
use crate::table::{Cell, Table};

/// Number of characters of a body that the table shows.
const SHOWN_CHARS: usize = 40;

/// The arguments of `spanlog cursors jobs`.
#[derive(Args, Debug)]
pub struct List {
    #[command(flatten)]
    count: Count<256>,
    #[command(flatten)]
    jobs: Selection,
}

/// The arguments of `spanlog cursors purge`.
#[derive(Args, Debug)]
pub struct Purge {
    #[command(flatten)]
    apply: Apply,
    #[command(flatten)]
    jobs: Selection,
}

/// The arguments of `spanlog cursors redrive`.
#[derive(Args, Debug)]
pub struct Redrive {
    /// Send only the oldest N [default: all]
    #[arg(long, value_name = "N")]
    count: Option<u32>,
    #[command(flatten)]
    cursor: CursorName,
}

#[derive(Args, Debug)]
struct Selection {
    /// State of the jobs
    #[arg(long, default_value = "ready", value_parser = PossibleValuesParser::new(JobState::NAMES)
        .try_map(|name| name.parse::<JobState>()))]
    state: JobState,
    #[command(flatten)]
    cursor: CursorName,
}

impl List {
    /// Runs `spanlog cursors jobs`.
    pub fn run(&self, output: &mut Output) -> Outcome<()> {
        let CursorName { topic, name, store } = &self.jobs.cursor;
        let store = store.target()?.open_read_only(output)?;
        let jobs = store.jobs(topic, name, self.jobs.state, self.count.get())?;
        self.count.warn_if_reached(jobs.len());
        list(jobs, output)
    }
}

impl Purge {
    /// Runs `spanlog cursors purge`.
    pub fn run(&self, output: &mut Output) -> Outcome<()> {
        let Selection { state, cursor: CursorName { topic, name, store } } = &self.jobs;
        let store = self.apply.open(store.target()?, output)?;
        let count = if self.apply.is_given {
            store.purge(topic, name, *state)?
        } else {
            let counts = store.job_counts(topic, name)?;
            match state {
                JobState::Ready => counts.ready,
                JobState::Delayed => counts.delayed,
                JobState::Dead => counts.dead,
                _ => Err(Error::new(ErrorKind::Invalid, format!("cannot purge {state} jobs")))?,
            }
        };
        store.close()?;
        let verb = self.apply.tense("would purge", "purged");
        let text = format!("{verb} {}", counted(count, &format!("{state} job")));
        self.apply.report(store.root(), json!({ "purged": count }), text, output)
    }
}

impl Redrive {
    /// Runs `spanlog cursors redrive`.
    pub fn run(&self, output: &mut Output) -> Outcome<()> {
        let CursorName { topic, name, store } = &self.cursor;
        let store = store.target()?.open_for_change(output)?;
        let count = store.redrive(topic, name, self.count)?;
        store.close()?;
        if output.is_json() {
            output.object(&json!({ "redriven": count }))
        } else {
            output.line(format_args!("sent {} back", counted(count, "dead letter")))
        }
    }
}

fn list(jobs: Vec<JobReport>, output: &mut Output) -> Outcome<()> {
    if output.is_json() {
        return jobs.iter().try_for_each(|job| output.object(job));
    }
    let heads = [">queue", ">position", ">attempts", "stored", "due", "keys", "reason", "body"];
    let mut table = Table::new(&heads);
    for job in jobs {
        let cells = [
            job.queue.to_string(),
            job.position.to_string(),
            job.attempts.to_string(),
            time_text(job.store_ms),
            job.due_ms.map(time_text).unwrap_or_default(),
            job.keys.join(" "),
            job.reason.unwrap_or_default(),
            job.text.chars().take(SHOWN_CHARS).collect(),
        ];
        table.row(cells.map(Cell::from));
    }
    table.write(output)
}
