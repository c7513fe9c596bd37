//! `spanlog disks`: shows the disks of a store and judges their health, or changes them.

mod change;
mod moves;
mod replace;
mod restore;
mod show;

use clap::{Arg, Args, Subcommand};
use spanlog_args::failure::Outcome;
use spanlog_args::store::StoreArgs;

use crate::output::Output;
use crate::plan::Apply;
use crate::status::{TimeoutArgs, Watchdog};

pub use show::directory_table;

const AFTER_HELP: &str = "\
Tasks (all but the first work while a program runs, if it has opened the store with `shared`):
  set up     spanlog init --root /data/log --directory /mnt/d1/log --directory /mnt/d2/log
  check      spanlog disks --root /data/log
  watch      spanlog serve --root /data/log --http 9470
  add        spanlog disks add /mnt/d3/log --root /data/log
             spanlog disks rebalance --root /data/log --apply   # optional
  drain      spanlog disks drain /mnt/d1/log --root /data/log   # moves its segments to the others
             spanlog disks remove /mnt/d1/log --root /data/log --apply
  lose       spanlog disks remove /mnt/d2/log --root /data/log           # shows what is lost
             spanlog disks remove /mnt/d2/log --root /data/log --apply   # gives it up
  replace    spanlog disks replace /mnt/d2/log /mnt/d4/log --backup /backup/log --root /data/log
  back up    spanlog copy /backup/log --root /data/log          # repeat it to update the backup
  restore    spanlog disks restore /backup/log --root /data/log

Without a subcommand, this changes nothing and works beside any program. It answers even if disks
are lost or hang, and names the next command for each problem. Only a program that has opened the
store with `shared` can report its errors and flush times, or that one of its writes hangs.

Exit codes without a subcommand; the first that applies:
  13  a flush failed, and the store must be reopened
   7  a directory or the root is offline (missing, hanging or failing), or messages are missing
   5  appends are refused
  17  the program or a disk has not answered within --timeout
  12  a disk has failed a read or a write within the last minute
   0  healthy. There can be warnings, for example about a slow disk or abandoned messages
If the store cannot be read at all, the code is that of the error: see `spanlog --help`.

Disk usage is used / (used + available), as in `df`. The state of a disk is the highest threshold
that its usage exceeds:
  clean   expired segments are deleted at any hour
  force   the disk takes no new segments; if all disks exceed it, segments are deleted before they
          expire
  refuse  if all disks exceed it, appends are refused
`spanlog config` changes the thresholds and the rest of the policy.

In JSON the output is one object: root, healthy, problems (kind, is_error, title, detail, remedies),
from_owner, directories, root_disk, totals, files, topics, first_full (kind: capacity, root or
directory; path), losses, refused (the reason, or null), retention_ms, delete_hours, moves,
redundancy, next (delete_count, start, decisions).";

/// The arguments of `spanlog disks`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP, mut_args = |arg: Arg| arg.global(true))]
pub struct DisksArgs {
    #[command(subcommand)]
    change: Option<Change>,
    #[command(flatten)]
    timeout: TimeoutArgs,
    #[command(flatten)]
    pub store: StoreArgs,
}

#[derive(Debug, Subcommand)]
enum Change {
    /// Add a directory, usually on a new disk
    Add(change::AddArgs),
    /// Move segments so that the disks are evenly used
    #[command(after_help = moves::REBALANCE_HELP)]
    Rebalance(Apply),
    /// Move all segments out of a directory, so that its disk can be removed
    Drain(moves::DrainArgs),
    /// Remove a directory that is drained, or give up one that is lost
    Remove(change::RemoveArgs),
    /// Put a new disk in the place of one that is failing or dead
    Replace(replace::ReplaceArgs),
    /// Heal damaged, offline and lost messages from a backup
    Restore(restore::RestoreArgs),
    /// Change how a directory is used
    Role(change::RoleArgs),
}

/// Runs `spanlog disks`.
pub fn run(args: &DisksArgs, output: &mut Output) -> Outcome<()> {
    let target = args.timeout.target(&args.store)?;
    match &args.change {
        Some(Change::Add(add)) => change::add(add, target, output),
        Some(Change::Rebalance(apply)) => moves::rebalance(*apply, target, output),
        Some(Change::Drain(drain)) => moves::drain(drain, target, output),
        Some(Change::Remove(remove)) => change::remove(remove, target, args.timeout, output),
        Some(Change::Replace(replace)) => replace::run(replace, target, output),
        Some(Change::Restore(restore)) => restore::run(restore, target, output),
        Some(Change::Role(role)) => change::role(role, target, output),
        None => show::run(&Watchdog::new(target, args.timeout).look(), output),
    }
}
