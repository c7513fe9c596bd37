//! `spanlog disks add`, `remove` and `role`.

use std::ffi::OsString;
use std::path::{self, Path, PathBuf};

use clap::Args;
use serde_json::json;
use spanlog::config::{DirectoryOptions, Role};
use spanlog::report::{DirectoryReport, Loss};
use spanlog::{Error, ErrorKind, Store};
use spanlog_args::directory;
use spanlog_args::failure::{Failure, Outcome};
use spanlog_args::store::Target;

use super::show::print_losses;
use crate::health::{command_line, quoted};
use crate::losses;
use crate::opening::Open;
use crate::output::{Output, counted};
use crate::plan::Apply;
use crate::status::{TimeoutArgs, Watchdog};

const ADD_HELP: &str = "\
Examples:
  spanlog disks add /mnt/d3/log --root /data/log
  spanlog disks add /mnt/big/log=cold --root /data/log

Mount the disk first. The directory is created if necessary, and receives new segments at once.
`spanlog disks rebalance` moves existing segments to it.

For a disk that takes the place of another one, use `spanlog disks replace`.";

const REMOVE_HELP: &str = "\
Examples:
  spanlog disks remove /mnt/d1/log --root /data/log            # shows what would be lost
  spanlog disks remove /mnt/d1/log --root /data/log --apply

A directory that is online must be empty: run `spanlog disks drain` first. Afterwards its disk can
be unmounted.

Removing a directory that is offline gives up its messages: consumers skip them, and their offsets
are never reused. If the disk still works, mount it again instead. With a backup, use
`spanlog disks replace`, which restores the messages first.

In JSON the output is one object: directory, abandoned, losses, root, applied.";

const ROLE_HELP: &str = "\
Examples:
  spanlog disks role /mnt/d1/log draining --root /data/log
  spanlog disks role /mnt/d1/log read-write --root /data/log   # cancels the draining

Roles:
  read-write  receives new segments
  cold        receives old segments from the other directories
  retiring    receives no new segments, and keeps its own until they expire
  draining    its segments move to the other directories while the store is open;
              `spanlog disks drain` sets this role and waits until the directory is empty
  read-only   keeps its content; its segments and all later ones are never deleted

Setting a role also puts a directory back into use in which a flush had failed.";

/// The arguments of `spanlog disks add`.
#[derive(Args, Debug)]
#[command(after_help = ADD_HELP)]
pub struct AddArgs {
    /// The directory. SETTING is a role, or a threshold of this directory such as force:80%
    #[arg(value_name = "DIR[=SETTING,...]", value_parser = directory::parser())]
    new_directory: OsString,
}

/// The arguments of `spanlog disks remove`.
#[derive(Args, Debug)]
#[command(after_help = REMOVE_HELP)]
pub struct RemoveArgs {
    /// The directory, as `spanlog disks` shows it
    #[arg(id = "old_directory", value_name = "DIR")]
    directory: PathBuf,
    #[command(flatten)]
    apply: Apply,
}

/// The arguments of `spanlog disks role`.
#[derive(Args, Debug)]
#[command(after_help = ROLE_HELP)]
pub struct RoleArgs {
    /// The directory, as `spanlog disks` shows it
    #[arg(id = "changed_directory", value_name = "DIR")]
    directory: PathBuf,
    /// Its new role
    role: Role,
}

/// Runs `spanlog disks add`.
pub fn add(args: &AddArgs, target: Target, output: &mut Output) -> Outcome<()> {
    let options = DirectoryOptions::parse(&args.new_directory, target.options.thresholds)?;
    let path = absolute(&options.path)?;
    let replace = format!("disks replace {0} {0} --backup BACKUP", quoted(&path));
    let replace = command_line(&replace, &target.root);
    let next = command_line("disks rebalance", &target.root);
    let rows = change(target, output, |store| {
        if store.disks()?.iter().any(|row| row.path == path && row.offline.is_some()) {
            let text =
                format!("an offline directory has this path; to replace it, run `{replace}`");
            return Err(Error::new(ErrorKind::Invalid, text));
        }
        directory::grant(store.root(), std::slice::from_ref(&options))?;
        store.add_directory(&options)?;
        store.disks()
    })?;
    let added = rows.last().expect("a store has a directory");
    if let Some(other) = rows.iter().find(|row| is_on_same_disk(row, added)) {
        let added = added.path.display();
        let other = other.path.display();
        log::warn!("{added} is on the same disk as {other}, so it adds no space: is it mounted?");
    }
    if output.is_json() {
        return output.object(&json!({"added": added}));
    }
    output.line(format_args!("added {} as {}", added.path.display(), added.role))?;
    if added.role != Role::ReadWrite {
        return Ok(());
    }
    output.line(format_args!("to move existing segments to it: {next}"))
}

fn is_on_same_disk(row: &DirectoryReport, added: &DirectoryReport) -> bool {
    row.path != added.path && row.offline.is_none() && row.device == added.device
}

/// Runs `spanlog disks role`.
pub fn role(args: &RoleArgs, target: Target, output: &mut Output) -> Outcome<()> {
    let path = absolute(&args.directory)?;
    let drain = command_line(&format!("disks drain {}", quoted(&path)), &target.root);
    change(target, output, |store| store.set_role(&path, args.role))?;
    if output.is_json() {
        return output.object(&json!({"path": path.to_string_lossy(), "role": args.role}));
    }
    output.line(format_args!("{} is now {}", path.display(), args.role))?;
    if args.role == Role::Draining {
        output.line(format_args!("to move its segments and wait until it is empty: {drain}"))?;
    }
    Ok(())
}

/// Runs `spanlog disks remove`.
pub fn remove(
    args: &RemoveArgs,
    target: Target,
    timeout: TimeoutArgs,
    output: &mut Output,
) -> Outcome<()> {
    let reports = Watchdog::new(target.clone(), timeout).look().reports?;
    let row = find(&reports.inspection.directories, &absolute(&args.directory)?)?;
    if let Some(reason) = &row.still_needed {
        return Err(Error::new(ErrorKind::Invalid, reason.clone()).at(&row.path).into());
    }
    let root = target.root.clone();
    let path = quoted(&row.path);
    // A disk that failed, and was drained since, has nothing to give up.
    let is_drained = row.is_readable && row.segments == 0;
    let gives_up = row.offline.is_some() && !is_drained;
    let drain = command_line(&format!("disks drain {path}"), &root);
    if !gives_up && row.segments > 0 {
        let left = counted(row.segments as u64, "segment");
        let text = format!("the directory still contains {left}; to move them, run `{drain}`");
        return Err(Error::new(ErrorKind::Invalid, text).into());
    }
    if gives_up && row.is_readable {
        log::warn!("the directory can still be read: `{drain}` loses nothing");
    }
    let mut lost =
        if gives_up { possible_losses(reports.inspection.losses.clone(), row) } else { Vec::new() };
    if !output.is_json() {
        print_losses(&lost, output)?;
        output.flush()?;
    }
    if args.apply.is_given {
        // The store saves what it can still read, so this may be less than the plan has.
        lost = change(target, output, |store| {
            store.remove_directory(&row.path)?;
            store.losses()
        })?;
        lost.retain(|loss| gives_up && !loss.is_offline);
    }
    let directory = row.path.to_string_lossy();
    let verb = args.apply.tense("would remove", "removed");
    let effect = args.apply.tense("can lose", "has lost");
    let text = match losses::summary(&lost) {
        Some(_) if reports.inspection.backfill_bytes > 0 => {
            format!("{verb} {directory}; the store {effect} {}", losses::UNCOUNTED)
        }
        Some(what) => format!("{verb} {directory}; the store {effect} {what}"),
        None if gives_up => format!("{verb} {directory}; the store knows of no messages there"),
        None => format!("{verb} {directory}, which has no messages"),
    };
    let object = json!({"directory": directory, "abandoned": gives_up, "losses": lost});
    args.apply.report(&root, object, text, output)?;
    if args.apply.is_given && !lost.is_empty() && !output.is_json() {
        let add = command_line("disks add DIR", &root);
        let restore = command_line("disks restore BACKUP", &root);
        output.line(format_args!("to add a replacement: {add}"))?;
        output.line(format_args!("to get the messages back from a backup: {restore}"))?;
    }
    Ok(())
}

/// Returns the messages that may be in an offline directory.
pub fn possible_losses(mut losses: Vec<Loss>, row: &DirectoryReport) -> Vec<Loss> {
    let may_be_here = |loss: &Loss| loss.directory.as_ref().is_none_or(|path| *path == row.path);
    losses.retain(|loss| loss.is_offline && may_be_here(loss));
    losses
}

/// Resolves a path here, since the owner of a shared store may have another working directory.
pub fn absolute(path: &Path) -> Outcome<PathBuf> {
    path::absolute(path).map_err(|error| Failure::file("resolve the path", path, &error))
}

/// Returns the directory at `path`.
pub fn find<'a>(rows: &'a [DirectoryReport], path: &Path) -> Outcome<&'a DirectoryReport> {
    let at = |path: &Path| rows.iter().find(|row| row.path == path);
    // Resolving links comes second, because it hangs if the disk does.
    let found = at(path).or_else(|| at(&path.canonicalize().ok()?));
    let text = "the store has no such directory; `spanlog disks` lists its directories";
    found.ok_or_else(|| Error::new(ErrorKind::Invalid, text).at(path).into())
}

/// Makes a change through the owner of the store, or opens the store for it.
fn change<T>(
    mut target: Target,
    output: &Output,
    apply: impl FnOnce(&Store) -> spanlog::Result<T>,
) -> Outcome<T> {
    // Disks are changed most urgently when one is lost.
    target.options.allow_offline = true;
    let store = target.open_for_change(output)?;
    let result = apply(&store)?;
    match store.close() {
        // The change is saved. Only the log cannot be flushed.
        Err(error) if error.kind() == ErrorKind::Poisoned => {
            log::warn!("the store is poisoned: restart its program now, so that appends continue");
        }
        closed => closed?,
    }
    Ok(result)
}
