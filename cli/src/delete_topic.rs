//! `spanlog delete-topic`: deletes the messages and the cursors of a topic.

use std::time::Duration;

use clap::Args;
use serde_json::json;
use spanlog::{Error, ErrorKind};
use spanlog_args::failure::Outcome;
use spanlog_args::store::StoreArgs;

use crate::output::{Output, counted};
use crate::plan::Apply;

const AFTER_HELP: &str = "\
Examples:
  spanlog delete-topic --root /data/log --topic orders --apply

Later messages continue with the next queue offsets. The records stay in the log until their
segments are deleted.

In JSON the output is one object: topic, messages, delayed, root, applied.";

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
    let mut queues = store.queues()?;
    queues.retain(|row| row.topic == *topic);
    let messages: u64 = queues.iter().map(|row| row.bounds.max.since(row.bounds.min)).sum();
    let delayed = store.delayed(Some(topic), usize::MAX)?.len() as u64;
    let is_used = || -> spanlog::Result<bool> {
        let has_cursor = store.cursors()?.iter().any(|cursor| cursor.topic == *topic);
        let open = store.transactions(Duration::ZERO, usize::MAX)?;
        Ok(has_cursor || open.iter().any(|prepared| prepared.topic == *topic))
    };
    if queues.is_empty() && delayed == 0 && !is_used()? {
        let text = format!("topic {topic} does not exist");
        return Err(Error::new(ErrorKind::Invalid, text).at(store.root()).into());
    }
    if apply.is_given {
        store.delete_topic(topic, args.force)?;
    }
    store.close()?;
    let verb = apply.tense("would delete", "deleted");
    let fate = match (delayed, args.force) {
        (0, _) => String::new(),
        (_, true) => format!(", and {}", counted(delayed, "delayed message")),
        (_, false) => format!(
            "; {} will create it again, unless --force is given",
            counted(delayed, "delayed message")
        ),
    };
    let count = counted(messages, "message");
    let text = format!("{verb} topic {topic} with {count} and its cursors{fate}");
    let object = json!({"topic": topic, "messages": messages, "delayed": delayed});
    apply.report(store.root(), object, text, output)
}
