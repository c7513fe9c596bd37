//! `spanlog delete-topic`: deletes the messages and the cursors of a topic.

use clap::Args;
use serde_json::json;

use crate::failure::Outcome;
use crate::opening::StoreArgs;
use crate::output::{Output, counted};
use crate::plan::Apply;

const AFTER_HELP: &str = "\
Examples:
  spanlog delete-topic --root /data/log --topic orders --apply

Later messages continue with the next queue offsets. The records stay in the log until their
segments are deleted.

In JSON the output is one object: topic, messages, root, applied.";

/// The arguments of `spanlog delete-topic`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct DeleteTopicArgs {
    /// The topic to delete
    #[arg(long)]
    topic: String,
    /// Delete it although its cursors are open, and cancel its delayed messages
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    apply: Apply,
    #[command(flatten)]
    store: StoreArgs,
}

/// Runs `spanlog delete-topic`.
pub fn run(args: &DeleteTopicArgs, output: &mut Output) -> Outcome<()> {
    let DeleteTopicArgs { topic, apply, .. } = args;
    let store = apply.open(args.store.target()?, output)?;
    let queues = store.queues()?.into_iter().filter(|row| row.topic == *topic);
    let messages: u64 = queues.map(|row| row.bounds.max.since(row.bounds.min)).sum();
    if apply.is_given {
        store.delete_topic(topic, args.force)?;
    }
    store.close()?;
    let verb = apply.tense("would delete", "deleted");
    let text =
        format!("{verb} topic {topic} with {} and its cursors", counted(messages, "message"));
    apply.report(store.root(), json!({"topic": topic, "messages": messages}), text, output)
}
