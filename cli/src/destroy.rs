//! `spanlog destroy`: deletes a store.

use clap::Args;
use indicatif::HumanBytes;
use serde_json::json;
use spanlog::{ErrorKind, Store};
use spanlog_args::failure::Outcome;
use spanlog_args::store::StoreArgs;

use crate::output::{Output, counted};
use crate::plan::Apply;

const AFTER_HELP: &str = "\
Examples:
  spanlog destroy --root /data/log --apply

Deletes all files of the store in all its directories, and the directories that are then empty.
Other files are kept. Fails if another process has the store open.

In JSON the output is one object: directories, segments, bytes (all null if the store cannot be
opened), root, applied.";

/// The arguments of `spanlog destroy`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct DestroyArgs {
    #[command(flatten)]
    apply: Apply,
    #[command(flatten)]
    store: StoreArgs,
}

/// Runs `spanlog destroy`.
pub fn run(args: &DestroyArgs, output: &mut Output) -> Outcome<()> {
    let target = args.store.target()?;
    let options = target.options.clone().read_only(true).allow_offline(true);
    let inspection = Store::open(&target.root, options).and_then(|store| store.inspect());
    let (object, contents) = match inspection {
        Ok(inspection) => {
            let paths = inspection.directories.iter().map(|row| row.path.to_string_lossy());
            let paths: Vec<_> = paths.collect();
            let segments = inspection.segments.len() as u64;
            let bytes: u64 =
                inspection.segments.iter().map(|segment| segment.allocated_bytes).sum();
            let size = format!("{} ({})", counted(segments, "segment"), HumanBytes(bytes));
            let object = json!({"directories": paths, "segments": segments, "bytes": bytes});
            (object, format!("{size} in {}", paths.join(", ")))
        }
        Err(error) if error.kind() == ErrorKind::Invalid && !args.apply.is_given => {
            return Err(error.into());
        }
        Err(error) => {
            let object = json!({"directories": null, "segments": null, "bytes": null});
            (object, format!("a store that cannot be opened ({error})"))
        }
    };
    if args.apply.is_given {
        let spinner = output.spinner("deleting");
        let outcome = Store::destroy(&target.root, &target.options);
        spinner.finish_and_clear();
        outcome?;
    }
    let verb = args.apply.tense("would destroy", "destroyed");
    let text = format!("{verb} {}: {contents}", target.root.display());
    args.apply.report(&target.root, object, text, output)
}
