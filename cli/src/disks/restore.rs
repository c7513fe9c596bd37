//! `spanlog disks restore`: heals damaged, offline and lost messages from a backup.

use std::path::{Path, PathBuf};

use clap::Args;
use indicatif::HumanBytes;
use spanlog::config::OnDamage;
use spanlog::report::{Damaged, Restoration};
use spanlog::{Error, ErrorKind, Store};
use spanlog_args::failure::{Cause, Failure, Outcome};
use spanlog_args::store::Target;

use crate::long_call;
use crate::losses;
use crate::opening::Open;
use crate::output::{Output, counted};

const AFTER_HELP: &str = "\
Examples:
  spanlog disks restore --root /data/log /backup/log

This heals what `spanlog disks` reports as damaged, offline or lost. No disk has to be removed
first; `spanlog disks replace` does both. A full store deletes its oldest segments for newer ones.
If a damaged segment keeps the store from opening, it is opened with `--on-damage skip`.

The backup is a store made by `spanlog copy`, a follower, or a directory with copies of the segment
files, such as the old disk itself. It is only read. The messages return to their queue offsets and
positions, in any directories that have room. Cursors that had to skip them deliver them after all.

A program that has opened the store with `shared` continues to append and read. The command can be
stopped or killed at any time, and repeated, also with another backup.

Exit code: 0 if nothing is missing or damaged afterwards. Otherwise the command lists what is, and
exits with 7 if it is offline, 6 if it is lost, or 11 if it is damaged. A backup of another store
is refused with 8.

In JSON the output is one object: messages, segments, bytes, missing, damaged.";

/// The arguments of `spanlog disks restore`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct RestoreArgs {
    /// Root directory of the backup, or a directory that contains copies of the segment files
    backup: PathBuf,
}

/// Runs `spanlog disks restore`. Fails if messages are still missing or damaged.
pub fn run(args: &RestoreArgs, target: Target, output: &mut Output) -> Outcome<()> {
    let store = open(target, Some(&args.backup), output)?;
    let restored = restore(&store, &args.backup, output)?;
    store.close()?;
    if output.is_json() {
        output.object(&restored)?;
    } else {
        print(&restored, output)?;
    }
    output.flush()?;
    check_complete(&restored)
}

/// Opens a store that may lack disks, and lets programs use it meanwhile. Damage is only skipped
/// if there is a `backup` to heal it.
pub fn open(mut target: Target, backup: Option<&Path>, output: &Output) -> Outcome<Store> {
    let may_skip = target.options.on_damage == OnDamage::Refuse && backup.is_some_and(Path::is_dir);
    target.options.allow_offline = true;
    target.options.shared = true;
    match target.clone().open_existing(output) {
        Err(failure) if may_skip && is_damage(&failure) => {
            log::warn!("a segment is damaged, so the store is opened with --on-damage skip");
            target.options.on_damage = OnDamage::Skip;
            // A program that joined would skip messages without having asked for that.
            target.open_for_change(output)
        }
        outcome => outcome,
    }
}

/// Returns true if a file that is named by a position is corrupt or unreadable.
fn is_damage(failure: &Failure) -> bool {
    let name = failure.path().and_then(|path| path.file_stem()?.to_str());
    matches!(failure.cause, Cause::Store(ErrorKind::Corrupt | ErrorKind::Io))
        && name.is_some_and(|name| name.parse::<u64>().is_ok())
}

/// Restores, and shows the progress.
pub fn restore(store: &Store, backup: &Path, output: &Output) -> Outcome<Restoration> {
    with_progress(store, output, |store| store.restore(backup))
}

/// Calls `restore`, and shows how much is still missing meanwhile.
pub fn with_progress(
    store: &Store,
    output: &Output,
    restore: impl FnOnce(&Store) -> spanlog::Result<Restoration> + Send,
) -> Outcome<Restoration> {
    let missing_bytes =
        || spanlog::Result::Ok(store.losses()?.iter().map(|loss| loss.bytes).sum::<u64>());
    let total = missing_bytes()?;
    let measure = || missing_bytes().map(|left| (total.saturating_sub(left), total));
    long_call::run(store, "restoring", output, measure, restore)
}

/// Fails if messages are still missing or damaged.
pub fn check_complete(restored: &Restoration) -> Outcome<()> {
    let (kind, text) = match restored.missing.as_slice() {
        [] if restored.damaged.is_empty() => return Ok(()),
        [] => (ErrorKind::Corrupt, "records are still damaged; another backup may have them"),
        missing if missing.iter().any(|loss| loss.is_offline) => (
            ErrorKind::Offline,
            "segments are offline of which the backup has at most a part: mount their disk, or \
             give the rest up with `spanlog disks replace` and --accept-loss",
        ),
        _ => (ErrorKind::Gone, "the messages above are lost; another backup may have them"),
    };
    Err(Failure::from(Error::new(kind, text)).without_hint())
}

/// Prints the result as text.
pub fn print(restored: &Restoration, output: &mut Output) -> Outcome<()> {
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
    for Damaged { range, path, reason, .. } in &restored.damaged {
        let path = path.display();
        output.line(format_args!(
            "still damaged: {}..{} in {path}: {reason}",
            range.start, range.end
        ))?;
    }
    Ok(())
}
