//! `spanlog map`: draws a store as a self-contained HTML page, without scripts or external
//! resources.

mod data;
mod directories;
mod html;
mod log_bar;
mod page;

use std::fs;
use std::path::PathBuf;

use clap::Args;
use serde_json::json;

use crate::failure::{Failure, Outcome};
use crate::opening::StoreArgs;
use crate::output::{Output, counted};

use data::MapData;

const AFTER_HELP: &str = "\
Examples:
  spanlog map --root /data/log --output map.html
  spanlog map --conf broker.conf > map.html

The page shows the commit log with its watermarks and cursors, disk usage and thresholds of each
directory, and age and state of each segment. Hover over an element for details.

The store is opened read-only, so another process may write it at the same time.";

/// The arguments of `spanlog map`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct MapArgs {
    /// File to write; an existing file is replaced [default: standard output]
    #[arg(long, value_name = "FILE")]
    pub output: Option<PathBuf>,
    #[command(flatten)]
    pub store: StoreArgs,
}

/// Runs `spanlog map`.
pub fn run(args: &MapArgs, output: &mut Output) -> Outcome<()> {
    let store = args.store.target()?.open_read_only(output)?;
    let data = MapData::of(&store)?;
    let page = page::page(&data);
    let Some(path) = &args.output else { return output.bytes(page.as_bytes()) };
    fs::write(path, &page).map_err(|error| Failure::file("write the map", path, &error))?;
    let segments = data.inspection.segments.len();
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
