//! `spanlog disks replace`: puts a new disk in the place of one that is failing or dead.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::slice;

use clap::Args;
use serde_json::json;
use spanlog::config::{DirectoryOptions, Redundancy, Role};
use spanlog::report::{DirectoryReport, Restoration};
use spanlog::{Error, ErrorKind, Store};
use spanlog_args::directory;
use spanlog_args::failure::{Cause, Failure, Outcome};
use spanlog_args::store::Target;

use super::change::{absolute, find, possible_losses};
use super::{moves, restore};
use crate::losses;
use crate::output::Output;

const AFTER_HELP: &str = "\
Examples:
  spanlog disks replace /mnt/d2/log /mnt/d13/log --root /data/log    # the old disk can be read
  spanlog disks replace /mnt/d2/log /mnt/d2/log --backup /backup/log --root /data/log

Mount the new disk first. The command adds NEW, restores what is damaged or offline from the backup,
moves the segments that can still be read, and only then removes OLD. Consumers miss nothing, and
keep their order. Segments go to all disks that have room; see `spanlog disks rebalance`.
A store with `redundancy` needs no backup, and the command waits until it is rebuilt and balanced.

If messages would be lost, the command stops before the removal and exits with 7. Repeat it with
another backup, or with --accept-loss. That is also needed if the store cannot tell where its log
ends, as after a crash. The other exit codes are those of `spanlog disks restore`.

A program that has opened the store with `shared` continues to append and read. The command can be
stopped and repeated. Once OLD is removed, `disks add`, `restore` and `rebalance` do what is left.

In JSON the output is one object: removed, added, restored (messages, segments, bytes, missing,
damaged).";

/// The arguments of `spanlog disks replace`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct ReplaceArgs {
    /// The directory of the old disk, as `spanlog disks` shows it
    old: PathBuf,
    /// The directory of the new disk. It may have the same path if the old one is offline
    new: PathBuf,
    /// Root directory of a backup, or a directory that contains copies of the segment files
    #[arg(long, value_name = "PATH")]
    backup: Option<PathBuf>,
    /// Give up the messages that neither the old disk nor the backup has
    #[arg(long)]
    accept_loss: bool,
}

/// Runs `spanlog disks replace`.
pub fn run(args: &ReplaceArgs, target: Target, output: &mut Output) -> Outcome<()> {
    let store = restore::open(target, args.backup.as_deref(), output)?;
    let rows = store.disks()?;
    let old = find(&rows, &absolute(&args.old)?)?;
    let new = absolute(&args.new)?;
    let known = find(&rows, &new).ok();
    let has_same_path = known.is_some_and(|row| row.path == old.path);
    if has_same_path {
        check_same_path(args, &store, old, &rows)?;
    } else if known.is_none() {
        add(&store, &new, old)?;
    }
    let mut restored = Restoration::default();
    match restore_more(args, &store, &mut restored, output) {
        // The end of the log is on the old disk, so nothing can be restored before the removal.
        Err(failure) if failure.cause == Cause::Store(ErrorKind::Offline) => {
            if !args.accept_loss {
                log::warn!("with --accept-loss, the directory is removed first, and restored then");
                return Err(failure);
            }
        }
        outcome => outcome?,
    }
    if old.is_readable {
        moves::run_moves(&store, "draining", output, |store| store.drain(&old.path))?;
    }
    if !args.accept_loss {
        check_nothing_is_lost(&store, old)?;
    }
    match &args.backup {
        Some(backup) if !old.is_readable => {
            let remove = |store: &Store| store.remove_and_restore(&old.path, backup);
            add_up(&mut restored, &restore::with_progress(&store, output, remove)?);
        }
        _ => store.remove_directory(&old.path)?,
    }
    if has_same_path {
        add(&store, &new, old)?;
    }
    // The drain may have met damage.
    restore_more(args, &store, &mut restored, output)?;
    // A store that no program has open would otherwise stay degraded.
    let mut rebuilt = Ok(());
    if store.options().redundancy != Redundancy::None {
        rebuilt = moves::run_moves(&store, "rebuilding", output, Store::rebalance).map(drop);
    }
    store.close()?;
    let removed = old.path.to_string_lossy();
    let added = new.to_string_lossy();
    if output.is_json() {
        output.object(&json!({"removed": removed, "added": added, "restored": restored}))?;
    } else {
        output.line(format_args!("replaced {removed} by {added}"))?;
        restore::print(&restored, output)?;
    }
    output.flush()?;
    restore::check_complete(&restored)?;
    rebuilt.inspect_err(|_| {
        log::warn!(
            "the rebuild is not complete: continue it with `spanlog disks rebalance --apply`"
        );
    })
}

fn add(store: &Store, path: &Path, old: &DirectoryReport) -> spanlog::Result<()> {
    let mut options = DirectoryOptions::new(path);
    if old.role == Role::Cold {
        options.role = Some(Role::Cold);
    }
    directory::grant(store.root(), slice::from_ref(&options))?;
    store.add_directory(&options)
}

/// Restores from the backup if there is one, and updates `total`.
fn restore_more(
    args: &ReplaceArgs,
    store: &Store,
    total: &mut Restoration,
    output: &Output,
) -> Outcome<()> {
    if let Some(backup) = &args.backup {
        add_up(total, &restore::restore(store, backup, output)?);
    }
    total.missing = store.losses()?;
    total.damaged = store.disks()?.into_iter().flat_map(|row| row.damaged).collect();
    Ok(())
}

fn add_up(total: &mut Restoration, part: &Restoration) {
    total.messages += part.messages;
    total.segments += part.segments;
    total.bytes += part.bytes;
}

/// A new directory with the path of the old one is added last. So the others have to take the
/// segments, and must not delete any for them while the new disk is empty.
fn check_same_path(
    args: &ReplaceArgs,
    store: &Store,
    old: &DirectoryReport,
    rows: &[DirectoryReport],
) -> Outcome<()> {
    if old.is_readable {
        let text = "the directory is in use: mount the new disk at another path";
        return Err(Error::new(ErrorKind::Invalid, text).at(&old.path).into());
    }
    let mut room = BTreeMap::new();
    for row in rows.iter().filter(|row| row.takes_segments) {
        let used = row.used_bytes.unwrap_or(0);
        let size = used.saturating_add(row.available_bytes.unwrap_or(0));
        room.insert(row.device, (size as f64 * row.thresholds.force - used as f64).max(0.0));
    }
    let needed: u64 = store.losses()?.iter().map(|loss| loss.bytes).sum();
    if args.backup.is_none() || needed as f64 <= room.values().sum() {
        return Ok(());
    }
    let text = "the other disks have no room for its segments: give the directory on the new disk \
                another name, so that it can be added first";
    Err(Failure::from(Error::new(ErrorKind::Full, text).at(&old.path)).without_hint())
}

fn check_nothing_is_lost(store: &Store, old: &DirectoryReport) -> Outcome<()> {
    let Some(mut what) = losses::summary(&possible_losses(store.losses()?, old)) else {
        return Ok(());
    };
    if store.inspect()?.backfill_bytes > 0 {
        losses::UNCOUNTED.clone_into(&mut what);
    }
    let text = format!(
        "the directory was not removed, because the store can lose {what}: mount its disk, name a \
         --backup that has them, or add --accept-loss"
    );
    Err(Failure::from(Error::new(ErrorKind::Offline, text).at(&old.path)).without_hint())
}
