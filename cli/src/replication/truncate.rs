//! `spanlog replication truncate`: removes the end of the log.

use clap::Args;
use serde_json::json;
use spanlog::internal::record::{PADDING_BYTES, is_padding};
use spanlog::{Position, Store};
use spanlog_args::failure::Outcome;
use spanlog_args::store::Target;

use crate::opening::Open;
use crate::output::{Output, counted};
use crate::plan::Apply;

const AFTER_HELP: &str = "\
Examples:
  spanlog replication truncate --root /data/log --at 52480            # change nothing
  spanlog replication truncate --root /data/log --at 52480 --apply

A follower removes records that were never acknowledged by itself. It is `diverged` if it has
acknowledged ones that its leader lacks, for example after a forced promotion. To give them up, stop
it, and truncate at the position that `spanlog replication` has shown. No other process may have the
store open, not even for reading.

The removed records are saved in .spanlog/saved first; `spanlog import` appends them again, until
retention deletes them with their first segment. Their positions and queue offsets are reused, and
cursors move back. The indexes are rebuilt, which reads the whole log.

In JSON the output is one object: range, records (those known to be acknowledged), root, applied.";

/// The arguments of `spanlog replication truncate`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct TruncateArgs {
    /// Position of the first record to remove
    #[arg(long, value_name = "POSITION")]
    pub at: u64,
    #[command(flatten)]
    apply: Apply,
}

/// Runs `spanlog replication truncate`.
pub fn run(args: &TruncateArgs, target: &Target, output: &mut Output) -> Outcome<()> {
    let at = Position::new(args.at);
    let store = target.clone().open_read_only(output)?;
    // A read-only store cannot read the records that are not known to be acknowledged.
    let readable_end = store.watermarks()?.appended;
    let end = store.replication()?.flushed.max(readable_end);
    let records = count_records(&store, at, readable_end)?;
    store.close()?;
    if args.apply.is_given {
        let spinner = output.spinner("truncating");
        let truncated = Store::truncate_to(&target.root, &target.options, at);
        spinner.finish_and_clear();
        truncated?;
    }
    let verb = args.apply.tense("would remove", "removed");
    let more = if readable_end < end { "more than " } else { "" };
    let count = counted(records, "record");
    let text = format!("{verb} {more}{count} from position {at} to {end}");
    args.apply.report(&target.root, json!({"range": at..end, "records": records}), text, output)
}

/// Counts the records from `position` to `end`. Fails unless a record or padding begins there.
fn count_records(store: &Store, mut position: Position, end: Position) -> Outcome<u64> {
    let len = store.options().segment_size;
    let mut records = 0;
    while position != end {
        let rest = len - position.get() % len;
        if is_padding(&store.read_log(position, PADDING_BYTES as usize)?, rest) {
            position += rest;
        } else {
            position += store.get(position)?.len() as u64;
            records += 1;
        }
    }
    Ok(records)
}
