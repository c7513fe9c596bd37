//! `spanlog clean`: deletes expired segments now, or shows what would be deleted.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anstyle::{AnsiColor, Style};
use clap::Args;
use indicatif::HumanBytes;
use serde_json::json;
use spanlog::retention::{CleanPlan, Reason, SegmentDecision};
use spanlog::{Position, Store};

use crate::failure::{Failure, Outcome};
use crate::interrupt::Interrupt;
use crate::opening::{StoreArgs, Target};
use crate::output::{Output, counted};
use crate::progress::{self, Unit};
use crate::table::{Cell, Table};

const AFTER_HELP: &str = "\
Examples:
  spanlog clean --root /data/log --dry-run
  spanlog clean --root /data/log --retention 24h
  spanlog clean --root /data/log --retention 0ms     # delete all but the last segment

Expired segments are deleted at any hour, oldest first. Other segments are deleted only if all disks
are above the threshold `force`. The last segment and unfinished jobs are never deleted, and delayed
and prepared messages are moved to the end of the log. The command works while a program shares the
store. --retention applies only to this command; `spanlog config` changes it.

In JSON the output is one object: dry_run, deleted, bytes, start, decisions (each with base,
len_bytes, last_store_ms, held, deletes, reason, text, path).";

/// The number of segments that are deleted between two looks at signals.
const STEP_SEGMENTS: usize = 32;

/// The arguments of `spanlog clean`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct CleanArgs {
    /// Show for each segment whether it would be deleted and why, without deleting anything
    #[arg(long)]
    pub dry_run: bool,
    /// Treat segments as expired at this age, instead of the store's retention; not saved
    #[arg(long, value_name = "DURATION", value_parser = spanlog::quantity::parse_duration_ms)]
    pub retention: Option<u64>,
    #[command(flatten)]
    pub store: StoreArgs,
}

/// The result of a cleaning round or dry run.
struct Round {
    plan: CleanPlan,
    files: BTreeMap<Position, PathBuf>,
    deleted: usize,
    start: Position,
}

/// Runs `spanlog clean`.
pub fn run(args: &CleanArgs, output: &mut Output) -> Outcome<()> {
    let target = args.store.target()?;
    let retention = args.retention.map(Duration::from_millis);
    let run = if args.dry_run { dry_run } else { clean };
    let round = run(target, retention, output)?;
    if output.is_json() {
        return output.object(&round.to_json(args.dry_run));
    }
    round.print(args.dry_run, output)
}

fn files(store: &Store) -> Outcome<BTreeMap<Position, PathBuf>> {
    Ok(store.segments()?.into_iter().map(|segment| (segment.base, segment.path)).collect())
}

fn dry_run(target: Target, retention: Option<Duration>, output: &Output) -> Outcome<Round> {
    let store = target.open_read_only(output)?;
    let plan = store.clean(retention, 0)?;
    let start = plan.start.unwrap_or(store.watermarks()?.start);
    Ok(Round { deleted: plan.delete_count, start, files: files(&store)?, plan })
}

fn clean(target: Target, retention: Option<Duration>, output: &Output) -> Outcome<Round> {
    let interrupt = Interrupt::listen()?;
    let store = target.open_for_cleaning(output)?;
    let outcome = clean_round(&store, retention, &interrupt, output);
    let closed = store.close().map_err(Failure::from);
    let round = outcome?;
    closed?;
    if interrupt.is_set() && round.deleted < round.plan.delete_count {
        return Err(Failure::interrupted(format!(
            "stopped after deleting {}",
            counted(round.deleted as u64, "segment")
        )));
    }
    Ok(round)
}

fn clean_round(
    store: &Store,
    retention: Option<Duration>,
    interrupt: &Interrupt,
    output: &Output,
) -> Outcome<Round> {
    let mut files = files(store)?;
    let mut plan = store.clean(retention, 0)?;
    let last = plan.decisions.last().map(|decision| decision.base);
    let shown = output.shows_progress();
    let bar =
        progress::bar(shown, Unit::Count, Some(plan.delete_count as u64), "deleting segments");
    let mut deleted = 0;
    while !interrupt.is_set() {
        let step = store.clean(retention, STEP_SEGMENTS)?;
        let count = step.delete_count;
        // The next step moves the messages. Those that were moved by this command stay.
        let has_parked = step.obstacle() == Some(&Reason::KeptForParked) && step.start < last;
        plan.decisions.truncate(deleted);
        plan.decisions.extend(step.decisions);
        plan.delete_count = deleted + count;
        deleted += count.min(STEP_SEGMENTS);
        bar.set_length(plan.delete_count as u64);
        bar.set_position(deleted as u64);
        if count == 0 || (count <= STEP_SEGMENTS && !has_parked) {
            break;
        }
    }
    bar.finish_and_clear();
    files.extend(self::files(store)?);
    Ok(Round { plan, files, deleted, start: store.watermarks()?.start })
}

impl Round {
    fn bytes(&self) -> u64 {
        let deleted = self.plan.decisions.iter().take(self.deleted);
        deleted.map(|decision| decision.len_bytes).sum()
    }

    fn to_json(&self, is_dry: bool) -> serde_json::Value {
        let decision = |decision: &SegmentDecision| {
            let mut row = json!(decision);
            let file = self.files.get(&decision.base);
            row["path"] = json!(file.map(|file| file.to_string_lossy()));
            row
        };
        json!({
            "dry_run": is_dry,
            "deleted": self.deleted,
            "bytes": self.bytes(),
            "start": self.start,
            "decisions": self.plan.decisions.iter().map(decision).collect::<Vec<_>>(),
        })
    }

    fn print(&self, is_dry: bool, output: &mut Output) -> Outcome<()> {
        self.table().write(output)?;
        let bytes = HumanBytes(self.bytes());
        let start = self.start;
        let deleted = counted(self.deleted as u64, "segment");
        let verb = if is_dry { "would be deleted" } else { "deleted" };
        let then = if is_dry { "would start" } else { "starts" };
        output.line(format_args!("\n{deleted} {verb} ({bytes}); the log {then} at {start}"))?;
        let hint = match self.plan.obstacle() {
            Some(Reason::KeptForParked) if is_dry => {
                Some("without --dry-run, the command moves these messages, and deletes more")
            }
            Some(Reason::KeptYoung { .. }) | None => None,
            Some(reason) => reason.way_out(),
        };
        hint.map_or(Ok(()), |hint| output.line(format_args!("hint: {hint}")))
    }

    fn table(&self) -> Table {
        let mut table = Table::new(&[">base", ">size", "directory", "decision"]);
        let yellow = Style::new().fg_color(Some(AnsiColor::Yellow.into()));
        for decision in &self.plan.decisions {
            let file = self.files.get(&decision.base);
            let directory = file.and_then(|file| file.parent());
            let style = if decision.deletes { yellow } else { Style::new() };
            table.row([
                decision.base.into(),
                HumanBytes(decision.len_bytes).into(),
                directory.map_or_else(String::new, |path| path.display().to_string()).into(),
                Cell::styled(decision.text.clone(), style),
            ]);
        }
        table
    }
}
