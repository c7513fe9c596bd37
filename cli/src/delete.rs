//! `spanlog trim` and `spanlog delete-topic`.

use clap::Args;
use serde_json::json;
use spanlog::Position;

use crate::failure::Outcome;
use crate::opening::StoreArgs;
use crate::output::Output;

const TRIM_HELP: &str = "\
Examples:
  spanlog trim --root /data/log --before 2147483648

The last segment, segments in read-only directories and those that a cursor holds are kept, and so
are all segments after them. Delayed and prepared messages are moved to the end of the log.

In JSON the output is one object: start.";

const TOPIC_HELP: &str = "\
Examples:
  spanlog delete-topic --root /data/log --topic orders

Later messages continue with the next queue offsets. The records stay in the log until their
segments are deleted.

In JSON the output is one object: topic.";

/// The arguments of `spanlog trim`.
#[derive(Args, Debug)]
#[command(after_help = TRIM_HELP)]
pub struct TrimArgs {
    /// Delete the segments that end at or before this position
    #[arg(long, value_name = "POSITION")]
    pub before: u64,
    #[command(flatten)]
    pub store: StoreArgs,
}

/// The arguments of `spanlog delete-topic`.
#[derive(Args, Debug)]
#[command(after_help = TOPIC_HELP)]
pub struct DeleteTopicArgs {
    /// The topic to delete
    #[arg(long)]
    pub topic: String,
    /// Delete it although its cursors are open, and cancel its delayed messages
    #[arg(long)]
    pub force: bool,
    #[command(flatten)]
    pub store: StoreArgs,
}

/// Runs `spanlog trim`.
pub fn trim(args: &TrimArgs, output: &mut Output) -> Outcome<()> {
    let store = args.store.target()?.open_for_cleaning(output)?;
    let start = store.trim(Position::new(args.before))?;
    store.close()?;
    if output.is_json() {
        output.object(&json!({ "start": start }))
    } else {
        output.line(format_args!("the log starts at {start}"))
    }
}

/// Runs `spanlog delete-topic`.
pub fn topic(args: &DeleteTopicArgs, output: &mut Output) -> Outcome<()> {
    let store = args.store.target()?.open_for_change(output)?;
    store.delete_topic(&args.topic, args.force)?;
    store.close()?;
    if output.is_json() {
        output.object(&json!({ "topic": args.topic }))
    } else {
        output.line(format_args!("deleted topic {}", args.topic))
    }
}
