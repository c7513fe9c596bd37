//! `spanlog disks`: shows disk usage per directory and what retention will delete next.

use std::path::PathBuf;

use clap::Args;
use indicatif::HumanBytes;
use serde_json::json;
use spanlog::retention::{CleanPlan, Pressure};
use spanlog::{DirectoryReport, Store};

use crate::failure::Outcome;
use crate::opening::StoreArgs;
use crate::output::{Output, counted};
use crate::table::{Cell, Table};

const AFTER_HELP: &str = "\
Examples:
  spanlog disks --root /data/log
  spanlog disks --root /data/log --thresholds clean:60% --retention 24h
  spanlog disks --root /data/log --remove /mnt/old                   # has no segments left
  spanlog disks --root /data/log --remove /mnt/dead --allow-offline  # abandons its messages

Disk usage is used / (used + available), as in `df`. The state of a disk is the highest threshold
that its usage exceeds:
  clean   expired segments are deleted at any hour
  force   the disk takes no new segments; if all disks exceed it, segments are deleted before they
          expire
  refuse  if all disks exceed it, appends are refused; reads too with --refuse-reads

In JSON the output is one object: root, directories, refused (the reason, or null), retention_ms,
delete_hours, next (delete_count, start, decisions).

Without --remove, the store is opened read-only, so another process may write it at the same time.";

/// The arguments of `spanlog disks`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct DisksArgs {
    /// Remove this directory from the store first. It must have no segments. With --allow-offline
    /// it may also be permanently lost: its messages are abandoned, their offsets are not reused
    #[arg(long, value_name = "DIR")]
    pub remove: Option<PathBuf>,
    #[command(flatten)]
    pub store: StoreArgs,
}

/// Runs `spanlog disks`.
pub fn run(args: &DisksArgs, output: &mut Output) -> Outcome<()> {
    if let Some(directory) = &args.remove {
        let store = args.store.target()?.open_existing(output)?;
        store.remove_directory(directory)?;
        store.close()?;
    }
    let target = args.store.target()?;
    let retention = target.options.retention;
    let hours = target.options.delete_hours;
    let retention_ms = u64::try_from(retention.as_millis()).unwrap_or(u64::MAX);
    let store = target.open_read_only(output)?;
    let inspection = store.inspect()?;
    let plan = store.plan_clean(false)?;
    if output.is_json() {
        return output.object(&json!({
            "root": inspection.root.to_string_lossy(),
            "directories": inspection.directories,
            "refused": inspection.refused,
            "retention_ms": retention_ms,
            "delete_hours": hours.to_string(),
            "next": plan,
        }));
    }
    directory_table(&inspection.directories).write(output)?;
    let appends =
        inspection.refused.as_ref().map_or("accepted".into(), |why| format!("REFUSED: {why}"));
    output.line(format_args!("\nappends    {appends}"))?;
    let retention = duration_text(retention_ms);
    output.line(format_args!("retention  {retention}, deleting at hours {hours}"))?;
    next_text(&store, &plan, output)
}

/// Formats a duration as in options, in the largest unit that divides it.
fn duration_text(duration_ms: u64) -> String {
    let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1000, "s"), (1, "ms")];
    let exact = units.iter().find(|(unit, _)| duration_ms > 0 && duration_ms.is_multiple_of(*unit));
    exact.map_or_else(|| "0ms".into(), |(unit, name)| format!("{}{name}", duration_ms / unit))
}

fn bytes_of(plan: &CleanPlan) -> u64 {
    plan.deleted().iter().map(|decision| decision.len_bytes).sum()
}

fn next_text(store: &Store, plan: &CleanPlan, output: &mut Output) -> Outcome<()> {
    let of = plan.decisions.len();
    match plan.start {
        Some(start) => output.line(format_args!(
            "next       delete {} of {} ({}), the log then starts at {start}",
            plan.delete_count,
            counted(of as u64, "segment"),
            HumanBytes(bytes_of(plan))
        ))?,
        None => output
            .line(format_args!("next       delete none of {}", counted(of as u64, "segment")))?,
    }
    let first_kept = plan.decisions.get(plan.delete_count).filter(|_| of > 0);
    if let Some(decision) = first_kept {
        output.line(format_args!("oldest     {decision}"))?;
    }
    let offline = store.recovery().offline.iter();
    for range in offline {
        output.line(format_args!("offline    positions {} to {}", range.start, range.end))?;
    }
    Ok(())
}

/// Returns a table of directories with usage, thresholds and state.
pub fn directory_table(rows: &[DirectoryReport]) -> Table {
    let heads = [
        "directory",
        "role",
        ">used",
        ">available",
        ">clean/force/refuse",
        "state",
        "new segments",
        ">segments",
        ">size",
    ];
    let mut table = Table::new(&heads);
    for row in rows {
        let thresholds = row.thresholds;
        let percent = |ratio: f64| format!("{:.0}", ratio * 100.0);
        let thresholds =
            [thresholds.clean, thresholds.force, thresholds.refuse].map(percent).join("/") + " %";
        let is_high = row.pressure >= Pressure::Force;
        table.row([
            row.path.display().into(),
            row.role.into(),
            Cell::alarm(used(row), is_high),
            available(row).into(),
            thresholds.into(),
            Cell::alarm(state(row), is_high || row.offline.is_some()),
            if row.takes_segments { "yes" } else { "no" }.into(),
            row.segments.into(),
            HumanBytes(row.segment_bytes).into(),
        ]);
    }
    table
}

fn used(row: &DirectoryReport) -> String {
    row.used_ratio.map_or("?".into(), |ratio| format!("{:.1} %", ratio * 100.0))
}

fn available(row: &DirectoryReport) -> String {
    row.available_bytes.map_or("?".into(), |bytes| HumanBytes(bytes).to_string())
}

fn state(row: &DirectoryReport) -> String {
    match (&row.offline, row.pressure) {
        (Some(why), _) => format!("offline: {why}"),
        (None, Pressure::None) => "ok".into(),
        (None, pressure) => format!("above {pressure}"),
    }
}

#[cfg(test)]
mod tests {
    use super::duration_text;

    #[test]
    fn durations_are_formatted_in_the_largest_exact_unit() {
        let rows = [(0, "0ms"), (259_200_000, "3d"), (360_000, "6m"), (1500, "1500ms")];
        for (duration_ms, text) in rows {
            assert_eq!(duration_text(duration_ms), text);
        }
    }
}
