//! `spanlog inspect map`: draws a store as a self-contained HTML page, without scripts or external
//! resources.

mod directories;
mod html;
mod log_bar;
mod page;
mod tables;

use spanlog_args::failure::Outcome;
use spanlog_args::store::StoreArgs;

use crate::health::Health;
use crate::output::Output;
use crate::status::{TimeoutArgs, Watchdog};

pub use page::page;

/// The end of the help.
pub const AFTER_HELP: &str = "\
Examples:
  spanlog inspect map --root /data/log > map.html

The page shows the problems of the store, usage, thresholds and segments of each disk, moves, lost
messages, and the commit log with its watermarks and cursors. Hover over an element for details.
`spanlog serve --http` serves the same page live.

The command changes nothing, so another process may write the store at the same time.";

/// Runs `spanlog inspect map`.
pub fn run(store: &StoreArgs, timeout: TimeoutArgs, output: &mut Output) -> Outcome<()> {
    let status = Watchdog::new(timeout.target(store)?, timeout).look();
    status.reports.as_ref().map_err(Clone::clone)?;
    output.bytes(page(&status, &Health::of(&status), None).as_bytes())
}
