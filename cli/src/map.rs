//! `spanlog map`: draws a store as a self-contained HTML page, without scripts or external
//! resources.

mod directories;
mod html;
mod log_bar;
mod page;
mod tables;

use std::fs;
use std::path::PathBuf;

use clap::Args;
use serde_json::json;

use crate::failure::{Failure, Outcome};
use crate::health::Health;
use crate::opening::StoreArgs;
use crate::output::{Output, counted};
use crate::status::{TimeoutArgs, Watchdog};

pub use page::page;

const AFTER_HELP: &str = "\
Examples:
  spanlog map --root /data/log --output map.html
  spanlog map --conf broker.conf > map.html

The page shows the problems of the store, usage, thresholds and segments of each disk, moves, lost
messages, and the commit log with its watermarks and cursors. Hover over an element for details.
`spanlog serve --http` serves the same page live.

The command changes nothing, so another process may write the store at the same time.";

/// The arguments of `spanlog map`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct MapArgs {
    /// File to write; an existing file is replaced [default: standard output]
    #[arg(long, value_name = "FILE")]
    pub output: Option<PathBuf>,
    #[command(flatten)]
    timeout: TimeoutArgs,
    #[command(flatten)]
    pub store: StoreArgs,
}

/// Runs `spanlog map`.
pub fn run(args: &MapArgs, output: &mut Output) -> Outcome<()> {
    let status = Watchdog::new(args.timeout.target(&args.store)?, args.timeout).look();
    let segments = status.reports.as_ref().map_err(Clone::clone)?.inspection.segments.len();
    let page = page(&status, &Health::of(&status), None);
    let Some(path) = &args.output else { return output.bytes(page.as_bytes()) };
    fs::write(path, &page).map_err(|error| Failure::file("write the map", path, &error))?;
    if output.is_json() {
        output.object(&json!({
            "path": path.to_string_lossy(),
            "segments": segments,
            "bytes": page.len(),
        }))
    } else {
        output.line(format_args!(
            "wrote a map of {} to {}",
            counted(segments as u64, "segment"),
            path.display()
        ))
    }
}
