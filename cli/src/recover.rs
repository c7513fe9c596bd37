//! `spanlog recover`: opens a store and reports the result of recovery.

use clap::Args;
use serde_json::json;
use spanlog::report::{Damaged, Recovery};
use spanlog_args::failure::Outcome;
use spanlog_args::store::StoreArgs;

use crate::opening::Open;
use crate::output::{Output, counted};
use crate::plan::Apply;

const AFTER_HELP: &str = "\
Examples:
  spanlog recover --root /data/log                            # shows what recovery would do
  spanlog recover --root /data/log --apply
  spanlog recover --root /data/log --on-damage skip --apply   # keeps the records after damage

Opening a store for writing recovers it if necessary; this command does nothing else. If a crash
left an incomplete record, the log is truncated there. Intact records after that point are first
saved to a file in .spanlog/saved.

In JSON the output is one object: was_clean, scanned_from, end, records,
rebuilt_queues, torn_tail, salvaged_records, salvaged_path, skipped, offline,
ignored, root, applied.";

/// The arguments of `spanlog recover`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct RecoverArgs {
    #[command(flatten)]
    apply: Apply,
    #[command(flatten)]
    pub store: StoreArgs,
}

/// Runs `spanlog recover`.
///
/// # Errors
/// `corrupt` if the log is damaged before its end, unless `--on-damage` is given.
pub fn run(args: &RecoverArgs, output: &mut Output) -> Outcome<()> {
    let mut target = args.store.target()?;
    target.options.background = false;
    target.options.read_only = !args.apply.is_given;
    let store = target.open_existing(output)?;
    let recovery = store.recovery().clone();
    if args.apply.is_given
        && store.inspect()?.backfill_bytes > 0
        && let Err(error) = store.wait_indexed()
    {
        // The recovery is complete, and a missing disk must not hide its report.
        log::warn!("the older messages are not indexed yet: {error}");
    }
    store.close()?;
    if !output.is_json() {
        for (name, value) in lines(&recovery, args.apply) {
            output.line(format_args!("{name:<8}  {value}"))?;
        }
    }
    let end = recovery.end;
    let text = format!("the log {} at {end}", args.apply.tense("would end", "ends"));
    args.apply.report(store.root(), json!(recovery), text, output)
}

fn lines(recovery: &Recovery, apply: Apply) -> Vec<(&'static str, String)> {
    let closed = if recovery.was_clean { "was closed cleanly" } else { "was not closed cleanly" };
    let read = format!(
        "{} from position {} to {}",
        counted(recovery.records, "record"),
        recovery.scanned_from,
        recovery.end
    );
    let mut lines = vec![("state", closed.to_owned()), ("read", read)];
    if recovery.rebuilt_queues {
        lines.push(("queues", "rebuilt from the commit log".into()));
    }
    lines.extend(recovery.torn_tail.as_ref().map(|torn| {
        let verb = apply.tense("would be truncated", "truncated");
        ("tail", format!("{verb}: {}", damaged(torn)))
    }));
    lines.extend(recovery.salvaged_path.as_ref().map(|path| {
        let count = counted(recovery.salvaged_records, "intact record");
        ("saved", format!("{count} in {}", path.display()))
    }));
    lines.extend(recovery.skipped.iter().map(|skipped| ("skipped", damaged(skipped))));
    let offline = recovery.offline.iter();
    lines.extend(offline.map(|range| ("offline", format!("{} to {}", range.start, range.end))));
    lines.extend(recovery.ignored.iter().map(|path| ("ignored", path.display().to_string())));
    lines
}

fn damaged(row: &Damaged) -> String {
    let start = row.range.start;
    let end = row.range.end;
    format!("positions {start} to {end} in {}: {}", row.path.display(), row.reason)
}
