//! `spanlog destroy`: deletes a store after confirmation.

use std::io::{self, BufRead, IsTerminal, Write};
use std::path::Path;

use clap::Args;
use indicatif::HumanBytes;
use serde_json::json;
use spanlog::{Inspection, Options, Store};

use crate::escape::visible;
use crate::failure::{Failure, Outcome};
use crate::opening::StoreArgs;
use crate::output::{Output, counted};

const AFTER_HELP: &str = "\
Examples:
  spanlog destroy --root /data/log
  spanlog destroy --root /data/log --yes --json

Deletes all files of the store in all its directories, and the directories that are then empty.
Other files are kept. Fails if another process has the store open.";

/// The arguments of `spanlog destroy`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct DestroyArgs {
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub yes: bool,
    #[command(flatten)]
    pub store: StoreArgs,
}

/// Runs `spanlog destroy`.
pub fn run(args: &DestroyArgs, output: &mut Output) -> Outcome<()> {
    let target = args.store.target()?;
    let inspection = inspect(&target.root, &target.options);
    if !args.yes {
        confirm(&target.root, inspection.as_ref())?;
    }
    let spinner = output.spinner("deleting");
    let outcome = Store::destroy(&target.root, &target.options);
    spinner.finish_and_clear();
    outcome?;
    let (segments, bytes) = inspection.as_ref().map_or((0, 0), size);
    if output.is_json() {
        let root = target.root.to_string_lossy();
        return output.object(&json!({"destroyed": root, "segments": segments, "bytes": bytes}));
    }
    let root = target.root.display();
    let bytes = HumanBytes(bytes);
    output.line(format_args!("destroyed {root}: {}, {bytes}", counted(segments as u64, "segment")))
}

/// Returns the contents of the store for the confirmation, or `None` if it is too damaged to open.
fn inspect(root: &Path, options: &Options) -> Option<Inspection> {
    let options = options.clone().read_only(true).allow_offline(true);
    Store::open(root, options).and_then(|store| store.inspect()).ok()
}

fn size(inspection: &Inspection) -> (usize, u64) {
    let segments = &inspection.segments;
    (segments.len(), segments.iter().map(|segment| segment.len_bytes).sum())
}

fn confirm(root: &Path, inspection: Option<&Inspection>) -> Outcome<()> {
    if !io::stdin().is_terminal() {
        return Err(Failure::usage(
            "standard input is not a terminal: use --yes to destroy the store",
        ));
    }
    let mut stderr = anstream::stderr();
    let failed = |error: io::Error| Failure::other("ask for confirmation", &error);
    let what = inspection.map_or("a store that cannot be opened".into(), |inspection| {
        let (segments, bytes) = size(inspection);
        format!("{}, {}", counted(segments as u64, "segment"), HumanBytes(bytes))
    });
    let directories = inspection.iter().flat_map(|inspection| &inspection.directories);
    let shown = |path: &Path| visible(&path.to_string_lossy());
    let paths: Vec<_> = directories.map(|row| format!("  {}\n", shown(&row.path))).collect();
    let paths = paths.concat();
    let root = shown(root);
    write!(stderr, "{root}: {what} in\n{paths}Type yes to destroy all of it: ").map_err(failed)?;
    stderr.flush().map_err(failed)?;
    let mut answer = String::new();
    io::stdin().lock().read_line(&mut answer).map_err(failed)?;
    if answer.trim() == "yes" { Ok(()) } else { Err(Failure::usage("nothing was destroyed")) }
}
