//! `spanlog disks drain` and `spanlog disks rebalance`: move segments between directories.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use indicatif::HumanBytes;
use serde_json::json;
use spanlog::Store;
use spanlog::report::Move;
use spanlog_args::failure::{Failure, Outcome};
use spanlog_args::store::Target;

use crate::health::{command_line, quoted};
use crate::long_call;
use crate::opening::Open;
use crate::output::{Output, counted};
use crate::plan::Apply;
use crate::table::Table;

const DRAIN_HELP: &str = "\
Examples:
  spanlog disks drain --root /data/log /mnt/d3
  spanlog disks remove --root /data/log /mnt/d3 --apply   # afterwards; then unmount the disk
  spanlog config --root /data/log --move-rate 1GiB        # copy faster, also during a drain

A program that has the store open continues to append and read. Each segment is copied, flushed and
compared before its old file is deleted, so the command can be stopped or killed at any time. The
directory keeps the role `draining`, and the store continues to empty it whenever it is open. To use
the directory again, run `spanlog disks role DIR read-write`.

The command changes nothing if the other disks have too little room: add one first.

In JSON the output is one object: directory, moved_segments, moved_bytes.";

/// The end of the help of `spanlog disks rebalance`.
pub const REBALANCE_HELP: &str = "\
Examples:
  spanlog disks add --root /data/log /mnt/d13
  spanlog disks rebalance --root /data/log           # shows the plan
  spanlog disks rebalance --root /data/log --apply

Segments move from fuller disks to emptier ones, among the read-write directories and among the cold
ones. A program that has the store open continues to append and read, and finishes the moves if the
command is stopped. The option move_rate of `spanlog config` limits the speed.

In JSON the output is one object: moves (each with base, len_bytes, from, to), moved_segments,
moved_bytes, root, applied.";

/// The arguments of `spanlog disks drain`.
#[derive(Args, Debug)]
#[command(after_help = DRAIN_HELP)]
pub struct DrainArgs {
    /// The directory to empty
    #[arg(value_name = "DIR")]
    pub path: PathBuf,
}

/// What the store has moved during a command.
#[derive(Clone, Copy, Debug, Default)]
pub struct Moved {
    segments: u64,
    bytes: u64,
}

impl Moved {
    fn text(self) -> String {
        format!("moved {} ({})", counted(self.segments, "segment"), HumanBytes(self.bytes))
    }
}

/// Runs `spanlog disks drain`.
pub fn drain(args: &DrainArgs, target: Target, output: &mut Output) -> Outcome<()> {
    // The owner of a shared store may have another working directory.
    let path = std::path::absolute(&args.path)
        .map_err(|error| Failure::other("find the directory", &error))?;
    let store = target.open_existing(output)?;
    let moved = run_moves(&store, "draining", output, |store| store.drain(&path))?;
    store.close()?;
    if output.is_json() {
        return output.object(&json!({
            "directory": path.to_string_lossy(),
            "moved_segments": moved.segments,
            "moved_bytes": moved.bytes,
        }));
    }
    let remove = command_line(&format!("disks remove {} --apply", quoted(&path)), store.root());
    output.line(format_args!("{}; the store no longer needs {}", moved.text(), path.display()))?;
    output.line(format_args!("to remove it: {remove}"))
}

/// Runs `spanlog disks rebalance`.
pub fn rebalance(apply: Apply, target: Target, output: &mut Output) -> Outcome<()> {
    let open = if apply.is_given { Target::open_existing } else { Target::open_read_only };
    let store = open(target, output)?;
    let moves = store.plan_rebalance()?;
    let has_work = apply.is_given && store.inspect()?.redundancy.remaining_segments > 0;
    let is_listed = !has_work || !moves.is_empty();
    if is_listed && !output.is_json() {
        if moves.is_empty() {
            output.line("the disks are balanced: no segment has to move")?;
            return Ok(store.close()?);
        }
        print_plan(&moves, output)?;
        output.flush()?;
    }
    let mut moved = Moved::default();
    let text = if apply.is_given {
        moved = run_moves(&store, "rebalancing", output, Store::rebalance)?;
        store.close()?;
        moved.text()
    } else {
        let bytes = HumanBytes(moves.iter().map(|planned| planned.len_bytes).sum());
        format!("would move {} ({bytes})", counted(moves.len() as u64, "segment"))
    };
    let object =
        json!({"moves": moves, "moved_segments": moved.segments, "moved_bytes": moved.bytes});
    apply.report(store.root(), object, format_args!("\n{text}"), output)
}

/// What a directory receives, less what it gives.
#[derive(Default)]
struct Change {
    segments: i64,
    bytes: i64,
}

/// Prints the segments that each directory gives and receives.
fn print_plan(moves: &[Move], output: &mut Output) -> Outcome<()> {
    let mut changes = BTreeMap::<&Path, Change>::new();
    for planned in moves {
        for (path, sign) in [(&planned.from, -1), (&planned.to, 1)] {
            let change = changes.entry(path).or_default();
            change.segments += sign;
            change.bytes += sign * planned.len_bytes.cast_signed();
        }
    }
    let mut table = Table::new(&["directory", ">segments", ">size"]);
    for (path, Change { segments, bytes }) in changes {
        let sign = if bytes < 0 { "-" } else { "+" };
        table.row([
            path.display().to_string().into(),
            format!("{segments:+}").into(),
            format!("{sign}{}", HumanBytes(bytes.unsigned_abs())).into(),
        ]);
    }
    table.write(output)
}

/// Calls `work` and shows its progress. Closes the store at a signal.
pub fn run_moves(
    store: &Store,
    text: &str,
    output: &Output,
    work: impl FnOnce(&Store) -> spanlog::Result<()> + Send,
) -> Outcome<Moved> {
    let before = store.moves()?;
    let measure = || {
        let now = store.moves()?;
        // The counters start again if another process takes the store over.
        let done = now.moved_bytes.saturating_sub(before.moved_bytes) + now.copied_bytes;
        Ok((done, done + now.remaining_bytes))
    };
    long_call::run(store, text, output, measure, work)?;
    let after = store.moves()?;
    Ok(Moved {
        segments: after.moved_segments.saturating_sub(before.moved_segments),
        bytes: after.moved_bytes.saturating_sub(before.moved_bytes),
    })
}
