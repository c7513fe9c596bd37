//! The options that select one cursor.

use clap::Args;
use serde_json::json;
use spanlog::report::CursorReport;
use spanlog::{Error, ErrorKind, Store};
use spanlog_args::failure::Outcome;
use spanlog_args::store::StoreArgs;

use crate::output::Output;
use crate::plan::Apply;

/// Selects one cursor.
#[derive(Args, Debug)]
pub struct CursorName {
    /// Topic of the cursor
    #[arg(long)]
    pub topic: String,
    /// Name of the cursor
    #[arg(long)]
    pub name: String,
    #[command(flatten)]
    pub store: StoreArgs,
}

impl CursorName {
    /// Returns the report on the cursor.
    ///
    /// # Errors
    /// `invalid` if the cursor does not exist.
    pub fn find(&self, store: &Store) -> Outcome<CursorReport> {
        let Self { topic, name, .. } = self;
        let mut reports = store.cursors()?.into_iter();
        let found = reports.find(|report| report.topic == *topic && report.name == *name);
        let text = format!("topic {topic} has no cursor {name}");
        Ok(found.ok_or_else(|| Error::new(ErrorKind::Invalid, text))?)
    }

    /// Plans or makes a change, and describes it as `verb`, the cursor, and `ending`.
    pub fn change(
        &self,
        apply: Apply,
        verb: &str,
        ending: &str,
        output: &mut Output,
        change: impl FnOnce(&Store) -> spanlog::Result<()>,
    ) -> Outcome<()> {
        let Self { topic, name, store } = self;
        let store = apply.open(store.target()?, output)?;
        if apply.is_given {
            change(&store)?;
        } else {
            self.find(&store)?;
        }
        store.close()?;
        let text = format!("{verb} cursor {name} of topic {topic}{ending}");
        apply.report(store.root(), json!({"topic": topic, "name": name}), text, output)
    }
}
