//! `spanlog disks restore`: puts the messages of a lost disk back from a backup.

use std::path::PathBuf;

use clap::Args;
use indicatif::HumanBytes;
use spanlog::report::Restoration;
use spanlog::{Error, ErrorKind, Store};
use spanlog_args::failure::{Failure, Outcome};
use spanlog_args::store::Target;

use crate::long_call;
use crate::losses;
use crate::opening::Open;
use crate::output::{Output, counted};

const AFTER_HELP: &str = "\
Examples:
  spanlog disks remove /mnt/d2/log --root /data/log --apply     # first give up the lost disk
  spanlog disks add /mnt/d2/log --root /data/log                # optional: its replacement
  spanlog disks restore --root /data/log /backup/log

The backup is a store made by `spanlog copy`, a follower, or a directory with copies of the segment
files, such as the old disk itself. It is only read. The messages return to their queue offsets and
positions, in any directories that have room. Cursors that had to skip them deliver them after all.

A program that has opened the store with `shared` continues to append and read. The command can be
stopped or killed at any time, and repeated, also with another backup.

Exit code: 0 if no message is missing afterwards. Otherwise the command lists what is, and exits
with 6 if the backup lacks it, or with 7 if its directory is offline and has not been removed. A
backup of another store is refused with 8.

In JSON the output is one object: messages, segments, bytes, missing.";

/// The arguments of `spanlog disks restore`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct RestoreArgs {
    /// Root directory of the backup, or a directory that contains copies of the segment files
    backup: PathBuf,
}

/// Runs `spanlog disks restore`. Fails if messages are still missing.
pub fn run(args: &RestoreArgs, mut target: Target, output: &mut Output) -> Outcome<()> {
    let backup = &args.backup;
    target.options.allow_offline = true;
    target.options.shared = true;
    let store = target.open_existing(output)?;
    let lost_bytes = |store: &Store| {
        let losses = store.losses()?.into_iter().filter(|loss| !loss.is_offline);
        spanlog::Result::Ok(losses.map(|loss| loss.bytes).sum::<u64>())
    };
    let total = lost_bytes(&store)?;
    let measure = || lost_bytes(&store).map(|left| (total.saturating_sub(left), total));
    let restored =
        long_call::run(&store, "restoring", output, measure, |store| store.restore(backup))?;
    store.close()?;
    print(&restored, output)?;
    let (kind, text) = match restored.missing.as_slice() {
        [] => return Ok(()),
        missing if missing.iter().any(|loss| loss.is_offline) => (
            ErrorKind::Offline,
            "messages are offline: mount their disk, or give it up with `spanlog disks remove DIR \
             --apply` and restore again",
        ),
        _ => (ErrorKind::Gone, "the backup lacks the messages above; another backup may have them"),
    };
    Err(Failure::from(Error::new(kind, text)).without_hint())
}

fn print(restored: &Restoration, output: &mut Output) -> Outcome<()> {
    if output.is_json() {
        output.object(restored)?;
        return output.flush();
    }
    let missing: u64 = restored.missing.iter().map(|loss| loss.messages).sum();
    output.line(format_args!(
        "restored {} in {} ({}); still missing: {}",
        counted(restored.messages, "message"),
        counted(restored.segments, "segment"),
        HumanBytes(restored.bytes),
        counted(missing, "message")
    ))?;
    if missing > 0 {
        losses::table(&restored.missing).write(output)?;
    }
    output.flush()
}
