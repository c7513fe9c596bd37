//! The convention of all commands that delete data or move a cursor: they print their plan, and
//! change nothing unless `--apply` is given.

use std::fmt::Display;
use std::path::Path;

use clap::Args;
use serde_json::{Value, json};
use spanlog::Store;
use spanlog_args::failure::Outcome;
use spanlog_args::store::Target;

use crate::opening::Open;
use crate::output::Output;

/// Whether a command carries out its plan.
#[derive(Args, Clone, Copy, Debug)]
pub struct Apply {
    /// Carry out the plan. Without this, the command only prints it and changes nothing
    #[arg(id = "apply", long = "apply", help_heading = None::<&str>)]
    pub is_given: bool,
}

impl Apply {
    /// Returns the words for a plan, or those for a change that was made.
    pub fn tense(self, planned: &'static str, done: &'static str) -> &'static str {
        if self.is_given { done } else { planned }
    }

    /// Opens the store for a change, or read-only for a plan.
    pub fn open(self, target: Target, output: &Output) -> Outcome<Store> {
        if self.is_given { target.open_for_change(output) } else { target.open_read_only(output) }
    }

    /// Prints the plan or the result: `object` in JSON, otherwise `text`.
    pub fn report(
        self,
        root: &Path,
        mut object: Value,
        text: impl Display,
        output: &mut Output,
    ) -> Outcome<()> {
        if output.is_json() {
            object["root"] = json!(root.to_string_lossy());
            object["applied"] = json!(self.is_given);
            return output.object(&object);
        }
        output.line(text)?;
        if self.is_given {
            return Ok(());
        }
        // The command line may not show the root: it can come from a file or from the environment.
        let root = root.display();
        output.line(format_args!("nothing was changed in {root}; add --apply to carry this out"))
    }
}
