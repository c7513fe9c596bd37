//! `spanlog scrub`: has the store read its log from the disks now.

use std::time::Duration;

use clap::Args;
use indicatif::{HumanBytes, HumanDuration};
use serde_json::json;
use spanlog::report::{Damaged, ScrubReport};
use spanlog::{ErrorKind, Store};
use spanlog_args::failure::{Failure, Outcome};
use spanlog_args::store::StoreArgs;

use crate::health::command_line;
use crate::long_call;
use crate::opening::Open;
use crate::output::{Output, counted};
use crate::table::Table;

const AFTER_HELP: &str = "\
Examples:
  spanlog scrub --root /data/log
  spanlog config --root /data/log --scrub-interval 7d   # the time for a pass in the background

The store reads all records from its disks, in parallel and past the page cache. It remembers the
damaged ones until they are healed, and repairs corrupt index entries. A program that has opened the
store with `shared` continues to append and read, and finishes the pass if the command is stopped.
`spanlog verify` checks the other files too, and repairs nothing.

Exit code: 0 if there is no damage, 1 if there is, 7 if there is none but a part of the log could
not be checked; see `spanlog --help` for others.

In JSON the output is one object: total_bytes, skipped_bytes, damaged (each with range, path,
reason), index_repairs, index_damage.";

/// The arguments of `spanlog scrub`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct ScrubArgs {
    #[command(flatten)]
    pub store: StoreArgs,
}

/// Runs `spanlog scrub`.
pub fn run(args: &ScrubArgs, output: &mut Output) -> Outcome<()> {
    let store = args.store.target()?.open_for_change(output)?;
    let before = store.scrub_progress()?;
    let measure = || {
        let now = store.scrub_progress()?;
        Ok((now.total_bytes.saturating_sub(now.remaining_bytes), now.total_bytes))
    };
    let mut report = long_call::run(&store, "scrubbing", output, measure, Store::scrub)?;
    report.index_repairs = report.index_repairs.saturating_sub(before.index_repairs);
    let mut damaged: Vec<_> = store.disks()?.into_iter().flat_map(|disk| disk.damaged).collect();
    damaged.sort_by_key(|one| one.range.start);
    if output.is_json() {
        output.object(&json!({
            "total_bytes": report.total_bytes,
            "skipped_bytes": report.skipped_bytes,
            "damaged": damaged,
            "index_repairs": report.index_repairs,
            "index_damage": report.index_damage,
        }))?;
    } else {
        print(&store, &report, &damaged, output)?;
    }
    store.close()?;
    if !damaged.is_empty() || report.index_damage.is_some() {
        return Err(Failure::damaged());
    }
    if report.skipped_bytes > 0 {
        return Err(Failure::unhealthy(ErrorKind::Offline));
    }
    Ok(())
}

fn print(
    store: &Store,
    report: &ScrubReport,
    damaged: &[Damaged],
    output: &mut Output,
) -> Outcome<()> {
    let checked = HumanBytes(report.total_bytes.saturating_sub(report.skipped_bytes));
    let ranges = counted(damaged.len() as u64, "damaged range");
    let repairs = counted(report.index_repairs, "index repair");
    output.line(format_args!("scrubbed {checked}: {ranges}, {repairs}"))?;
    if report.skipped_bytes > 0 {
        let disks = command_line("disks", store.root());
        output
            .line(format_args!("could not check {}: {disks}", HumanBytes(report.skipped_bytes)))?;
    }
    if let Some(why) = &report.index_damage {
        output.line(format_args!("{why}: {}", command_line("repair", store.root())))?;
    }
    if damaged.is_empty() {
        return Ok(());
    }
    let mut table = Table::new(&[">position", ">size", "file", "reason"]);
    for Damaged { range, path, reason, .. } in damaged {
        let size = HumanBytes(range.end.since(range.start));
        table.row([range.start.into(), size.into(), path.display().into(), reason.into()]);
    }
    table.write(output)?;
    let restore = command_line("disks restore BACKUP", store.root());
    output.line(format_args!("to heal them: {restore}"))
}

/// Says when the last complete pass has ended.
pub fn age_text(report: &ScrubReport) -> String {
    match report.age_ms {
        Some(age_ms) => format!("{} ago", HumanDuration(Duration::from_millis(age_ms))),
        None => "never".to_owned(),
    }
}

/// Says what the scrub is doing.
pub fn state_text(report: &ScrubReport) -> String {
    if report.remaining_bytes > 0 {
        return format!("{} left in this pass", HumanBytes(report.remaining_bytes));
    }
    if report.skipped_bytes > 0 {
        return format!("the last pass skipped {}", HumanBytes(report.skipped_bytes));
    }
    match report.interval_ms {
        Some(time_ms) => format!("once in {}", HumanDuration(Duration::from_millis(time_ms))),
        None => "turned off".to_owned(),
    }
}
