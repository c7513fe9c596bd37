//! `spanlog queue stat` and `spanlog queue verify`: show and verify a record queue.

use clap::Args;
use indicatif::HumanBytes;
use spanlog::repair::VerificationReport;
use spanlog::report::QueueStat;
use spanlog::{Error, ErrorKind};
use spanlog_args::failure::Outcome;

use super::opening::{QueueArgs, close_after};
use crate::output::{Output, counted};
use crate::table::{Cell, Table};

/// The arguments of `spanlog queue stat`.
#[derive(Args, Debug)]
pub struct StatArgs {
    #[command(flatten)]
    pub queue: QueueArgs,
}

/// The arguments of `spanlog queue verify`.
#[derive(Args, Debug)]
pub struct VerifyArgs {
    #[command(flatten)]
    pub queue: QueueArgs,
}

/// Runs `spanlog queue stat`.
pub fn run(args: &StatArgs, output: &mut Output) -> Outcome<()> {
    let queue = args.queue.open_read_only()?;
    let stat = queue.stat()?;
    let outcome = if output.is_json() { output.object(&stat) } else { text(&stat, output) };
    close_after(&queue, outcome)
}

fn text(stat: &QueueStat, output: &mut Output) -> Outcome<()> {
    let files = HumanBytes(stat.segments * stat.segment_size);
    let segment = HumanBytes(stat.segment_size);
    output.line(format_args!("records   {}, {}", stat.records, HumanBytes(stat.bytes)))?;
    output.line(format_args!(
        "positions start {}, flushed {}, end {}",
        stat.start, stat.flushed, stat.end
    ))?;
    output.line(format_args!("segments  {} of {segment}: {files} on disk", stat.segments))?;
    if stat.dropped > 0 {
        output.line(format_args!(
            "dropped   {} because the queue was full",
            counted(stat.dropped, "record")
        ))?;
    }
    let mut table = Table::new(&["reader", ">acknowledged", ">reading", ">records", ">unread"]);
    for row in &stat.readers {
        let unread = HumanBytes(row.unread_bytes).to_string();
        let numbers = [row.acknowledged.get(), row.reading.get(), row.records].map(Cell::from);
        table.row([Cell::from(&row.name)].into_iter().chain(numbers).chain([unread.into()]));
    }
    if stat.readers.is_empty() { Ok(()) } else { table.write(output) }
}

/// Runs `spanlog queue verify`.
///
/// # Errors
/// `corrupt`, with the first corrupt range, if there is any.
pub fn verify(args: &VerifyArgs, output: &mut Output) -> Outcome<()> {
    let queue = args.queue.open_read_only()?;
    let spinner = output.spinner("verifying");
    let verification = queue.verify();
    spinner.finish_and_clear();
    let outcome = verification
        .map_err(Into::into)
        .and_then(|verification| print_verification(&verification, output));
    close_after(&queue, outcome)
}

fn print_verification(report: &VerificationReport, output: &mut Output) -> Outcome<()> {
    if output.is_json() {
        output.object(report)?;
    } else {
        report.findings.iter().try_for_each(|finding| output.line(format_args!("{finding}")))?;
        output.line(format_args!("{}", counted(report.records, "valid record")))?;
    }
    let Some(first) = report.findings.first() else { return Ok(()) };
    output.flush()?;
    let text = match report.findings.len() {
        _ if first.range.is_none() => first.text.clone(),
        1 => "1 range of the queue is corrupt".to_owned(),
        count => format!("{count} ranges of the queue are corrupt"),
    };
    let error = Error::new(ErrorKind::Corrupt, text).at(&first.path);
    let range = first.range.clone().unwrap_or_default();
    Err(error.with_range(range.start.get()..range.end.get()).into())
}
