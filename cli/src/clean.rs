//! `spanlog clean`: deletes the segments that have expired, or those before a position.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anstyle::{AnsiColor, Style};
use clap::Args;
use indicatif::HumanBytes;
use serde_json::json;
use spanlog::report::{CleanPlan, Reason, SegmentDecision};
use spanlog::{Position, Store};
use spanlog_args::failure::{Failure, Outcome};
use spanlog_args::store::{StoreArgs, Target};

use crate::interrupt::Interrupt;
use crate::opening::Open;
use crate::output::{Output, counted};
use crate::plan::Apply;
use crate::progress::{self, Unit};
use crate::table::{Cell, Table};

const AFTER_HELP: &str = "\
Examples:
  spanlog clean --root /data/log                          # shows what would be deleted, and why
  spanlog clean --root /data/log --apply
  spanlog clean --root /data/log --min-age 0s --apply     # deletes all but the last segment
  spanlog clean --root /data/log --before 2147483648 --apply

Expired segments are deleted at any hour, oldest first. Other segments are deleted only if all disks
are above the threshold `force`. The last segment and unfinished jobs are never deleted, and delayed
and prepared messages are moved to the end of the log. The command works while a program shares the
store.

--before does what `trim` does in the library. Segments in read-only directories and those that a
cursor holds are kept, and so are all after them, so the plan is an upper bound.

In JSON the output is one object: deleted, bytes, start, root, applied, and without --before
may_delete_more (than this plan, with --apply) and decisions (each with base, len_bytes,
allocated_bytes, last_store_ms, held, deletes, reason, text, path).";

/// The number of segments that are deleted between two looks at signals.
const STEP_SEGMENTS: usize = 32;

/// The arguments of `spanlog clean`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct CleanArgs {
    /// Delete the segments that are at least this old [default: the retention of the store]
    #[arg(long, value_name = "DURATION", value_parser = spanlog::quantity::parse_duration)]
    min_age: Option<Duration>,
    /// Delete the segments that end at or before this position, whatever their age
    #[arg(long, value_name = "POSITION", conflicts_with = "min_age")]
    before: Option<u64>,
    #[command(flatten)]
    apply: Apply,
    #[command(flatten)]
    pub store: StoreArgs,
}

/// The result of a cleaning round or of its plan.
struct Round {
    plan: CleanPlan,
    files: BTreeMap<Position, PathBuf>,
    deleted: usize,
    start: Position,
}

/// Runs `spanlog clean`.
pub fn run(args: &CleanArgs, output: &mut Output) -> Outcome<()> {
    let target = args.store.target()?;
    if let Some(before) = args.before {
        return trim(target, Position::new(before), args.apply, output);
    }
    let root = target.root.clone();
    let run = if args.apply.is_given { clean } else { plan };
    let round = run(target, args.min_age, output)?;
    if !output.is_json() {
        round.print_decisions(args.apply, output)?;
    }
    let text = summary(args.apply, round.deleted, round.bytes(), round.start);
    args.apply.report(&root, round.to_json(args.apply), format_args!("\n{text}"), output)
}

fn summary(apply: Apply, deleted: usize, bytes: u64, start: Position) -> String {
    let deleted = counted(deleted as u64, "segment");
    let verb = apply.tense("would be deleted", "deleted");
    let then = apply.tense("would start", "starts");
    format!("{deleted} {verb} ({}); the log {then} at {start}", HumanBytes(bytes))
}

fn trim(target: Target, before: Position, apply: Apply, output: &mut Output) -> Outcome<()> {
    let open = if apply.is_given { Target::open_for_delivery } else { Target::open_read_only };
    let store = open(target, output)?;
    let mut segments = store.segments()?;
    let start = if apply.is_given {
        store.trim(before)?
    } else {
        let first_kept = segments.iter().rfind(|segment| segment.base <= before);
        first_kept.map_or(store.watermarks()?.start, |segment| segment.base)
    };
    store.close()?;
    segments.retain(|segment| segment.base < start);
    let bytes: u64 = segments.iter().map(|segment| segment.allocated_bytes).sum();
    let object = json!({"deleted": segments.len(), "bytes": bytes, "start": start});
    let text = summary(apply, segments.len(), bytes, start);
    apply.report(store.root(), object, format_args!("{}{text}", apply.tense("up to ", "")), output)
}

fn files(store: &Store) -> Outcome<BTreeMap<Position, PathBuf>> {
    Ok(store.segments()?.into_iter().map(|segment| (segment.base, segment.path)).collect())
}

fn plan(target: Target, retention: Option<Duration>, output: &Output) -> Outcome<Round> {
    let store = target.open_read_only(output)?;
    let plan = store.clean_round(retention, 0)?;
    let start = plan.start.unwrap_or(store.watermarks()?.start);
    Ok(Round { deleted: plan.delete_count, start, files: files(&store)?, plan })
}

fn clean(target: Target, retention: Option<Duration>, output: &Output) -> Outcome<Round> {
    let interrupt = Interrupt::listen()?;
    let store = target.open_for_delivery(output)?;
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
    let mut plan = store.clean_round(retention, 0)?;
    let last = plan.decisions.last().map(|decision| decision.base);
    let shown = output.shows_progress();
    let bar =
        progress::bar(shown, Unit::Count, Some(plan.delete_count as u64), "deleting segments");
    let mut deleted = 0;
    while !interrupt.is_set() {
        let step = store.clean_round(retention, STEP_SEGMENTS)?;
        let count = step.delete_count;
        // The next step moves the messages. Those that were moved by this command stay.
        let may_move = step.may_continue() && step.start < last;
        plan.decisions.truncate(deleted);
        plan.decisions.extend(step.decisions);
        plan.delete_count = deleted + count;
        deleted += count.min(STEP_SEGMENTS);
        bar.set_length(plan.delete_count as u64);
        bar.set_position(deleted as u64);
        if count == 0 || (count <= STEP_SEGMENTS && !may_move) {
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
        deleted.map(|decision| decision.allocated_bytes).sum()
    }

    fn to_json(&self, apply: Apply) -> serde_json::Value {
        let decision = |decision: &SegmentDecision| {
            let mut row = json!(decision);
            let file = self.files.get(&decision.base);
            row["path"] = json!(file.map(|file| file.to_string_lossy()));
            row
        };
        json!({
            "deleted": self.deleted,
            "bytes": self.bytes(),
            "start": self.start,
            "may_delete_more": !apply.is_given && self.why_incomplete().is_some(),
            "decisions": self.plan.decisions.iter().map(decision).collect::<Vec<_>>(),
        })
    }

    fn print_decisions(&self, apply: Apply, output: &mut Output) -> Outcome<()> {
        self.table().write(output)?;
        if !apply.is_given
            && let Some(hint) = self.why_incomplete()
        {
            output.line(format_args!("hint: {hint}"))?;
        }
        let way_out = match self.plan.obstacle() {
            Some(Reason::KeptForParked) if !apply.is_given => None,
            Some(Reason::KeptYoung { .. }) | None => None,
            Some(reason) => reason.way_out(),
        };
        way_out.map_or(Ok(()), |hint| output.line(format_args!("hint: {hint}")))
    }

    /// Returns why `--apply` may delete more than the plan shows. Only the writer knows how much.
    fn why_incomplete(&self) -> Option<&'static str> {
        match self.plan.obstacle()? {
            Reason::KeptForParked => {
                Some("with --apply, the command moves these messages, and deletes more")
            }
            Reason::KeptForCursor { .. } => {
                Some("with --apply, the command moves these jobs if they are few, and deletes more")
            }
            Reason::KeptForLeader => {
                Some("if this node is the leader or a slave of RocketMQ, --apply may delete more")
            }
            _ => None,
        }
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
                HumanBytes(decision.allocated_bytes).into(),
                directory.map_or_else(String::new, |path| path.display().to_string()).into(),
                Cell::styled(decision.text.clone(), style),
            ]);
        }
        table
    }
}
