//! `spanlog recover`: opens a store and reports the result of recovery.

use clap::Args;
use spanlog::{Damaged, Recovery, Store};

use crate::failure::Outcome;
use crate::opening::StoreArgs;
use crate::output::{Output, counted};

const AFTER_HELP: &str = "\
Examples:
  spanlog recover --root /data/log
  spanlog recover --root /data/log --read-only          # report only
  spanlog recover --root /data/log --on-damage skip     # keep the records after damage

Opening a store always recovers it if necessary; this command does nothing else. If a crash left an
incomplete record, the log is truncated there. Intact records after that point are first saved to a
file in .spanlog/saved.

In JSON the output is one object: was_clean, scanned_from, end, records,
rebuilt_queues, torn_tail, salvaged_records, salvaged_path, skipped, offline,
ignored.";

/// The arguments of `spanlog recover`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct RecoverArgs {
    /// Only report what recovery would do; change nothing
    #[arg(long)]
    pub read_only: bool,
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
    target.options.read_only |= args.read_only;
    let changes = !target.options.read_only;
    let store = target.open_existing(output)?;
    let recovery = store.recovery().clone();
    store.close()?;
    if output.is_json() {
        return output.object(&recovery);
    }
    print(&store, &recovery, changes, output)
}

fn print(store: &Store, recovery: &Recovery, changes: bool, output: &mut Output) -> Outcome<()> {
    output.heading(&format!("Store {}", store.root().display()))?;
    for (name, value) in lines(recovery, changes) {
        output.line(format_args!("  {name:<8}  {value}"))?;
    }
    Ok(())
}

fn lines(recovery: &Recovery, changes: bool) -> Vec<(&'static str, String)> {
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
        let verb = if changes { "truncated" } else { "would be truncated" };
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
