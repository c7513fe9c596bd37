//! `spanlog queue remove-reader`.

use clap::Args;
use serde_json::json;
use spanlog::{Error, ErrorKind};
use spanlog_args::failure::Outcome;

use super::opening::{QueueArgs, close_after};
use crate::output::Output;
use crate::plan::Apply;

/// The arguments of `spanlog queue remove-reader`.
#[derive(Args, Debug)]
pub struct RemoveArgs {
    /// Name of the reader
    name: String,
    #[command(flatten)]
    apply: Apply,
    #[command(flatten)]
    queue: QueueArgs,
}

/// Runs `spanlog queue remove-reader`.
pub fn remove(args: &RemoveArgs, output: &mut Output) -> Outcome<()> {
    let RemoveArgs { name, apply, queue } = args;
    if apply.is_given {
        let queue = queue.open_existing()?;
        close_after(&queue, queue.remove_reader(name).map_err(Into::into))?;
    } else if queue.open_read_only()?.stat()?.readers.iter().all(|reader| reader.name != *name) {
        let text = format!("the queue has no reader {name}");
        return Err(Error::new(ErrorKind::Invalid, text).at(&queue.root).into());
    }
    let text = format!("{} reader {name}", apply.tense("would remove", "removed"));
    apply.report(&queue.root, json!({ "reader": name }), text, output)
}
