//! Prints the disks of a store, its policy and its problems.

use anstyle::{AnsiColor, Style};
use indicatif::HumanBytes;
use serde_json::{Value, json};
use spanlog::report::{CleanPlan, DirectoryReport, Inspection, Loss, Pressure};
use spanlog_args::failure::{Failure, Outcome};

use crate::activity;
use crate::health::{Health, appends_text, refusal};
use crate::losses;
use crate::output::{Output, counted};
use crate::redundancy;
use crate::status::{Reports, Status};
use crate::table::{Cell, Table};
use crate::topics;
use crate::totals::{FirstFull, Totals, space_rows, when_full};

/// Maximum number of queues in a list of missing messages.
const MAX_LOSS_ROWS: usize = 20;

/// Prints the status, and fails if the store is unhealthy.
pub fn run(status: &Status, output: &mut Output) -> Outcome<()> {
    let reports = status.reports.as_ref().map_err(Clone::clone)?;
    let health = Health::of(status);
    let printed = if output.is_json() {
        output.object(&to_json(reports, &health))
    } else {
        print(reports, &health, output)
    };
    // The verdict also counts if the reader has closed the pipe.
    health.error_kind().map_or(printed, |kind| Err(Failure::unhealthy(kind)))
}

fn to_json(reports: &Reports, health: &Health) -> Value {
    let inspection = &reports.inspection;
    let first_full = FirstFull::of(reports).map(|first| {
        let (kind, path) = first.parts();
        json!({"kind": kind, "path": path.map(|path| path.to_string_lossy())})
    });
    json!({
        "root": inspection.root.to_string_lossy(),
        "healthy": health.is_healthy(),
        "problems": health.problems,
        "from_owner": reports.is_from_owner,
        "directories": inspection.directories,
        "root_disk": inspection.root_disk,
        "totals": Totals::of(reports),
        "files": inspection.files,
        "topics": reports.topics(),
        "first_full": first_full,
        "losses": inspection.losses,
        "refused": inspection.poisoned.as_deref().or(refusal(reports)),
        "retention_ms": u64::try_from(reports.policy.retention.as_millis()).unwrap_or(u64::MAX),
        "delete_hours": reports.policy.delete_hours.to_string(),
        "moves": reports.moves(),
        "redundancy": inspection.redundancy,
        "next": reports.plan,
    })
}

fn print(reports: &Reports, health: &Health, output: &mut Output) -> Outcome<()> {
    let totals = Totals::of(reports);
    let mut table = directory_table(&reports.inspection.directories);
    table.row(total_row(&totals));
    table.write(output)?;
    print_activity(reports, output)?;
    if !reports.topics().is_empty() {
        output.line("")?;
        topics::table(reports.topics()).write(output)?;
    }
    output.line(format_args!("\nstore      {}", reports.source()))?;
    output.line(format_args!("appends    {}", appends_text(reports)))?;
    let Inspection { redundancy, directories, .. } = &reports.inspection;
    if let Some(text) = redundancy::text(redundancy, directories) {
        output.line(format_args!("redundancy {text}"))?;
    }
    if let Some(text) = totals.capacity_text() {
        output.line(format_args!("capacity   {text}"))?;
    }
    if let Some(bytes) = totals.headroom_bytes {
        output.line(format_args!(
            "headroom   {} until {}",
            HumanBytes(bytes),
            when_full(reports)
        ))?;
    }
    for (name, text) in space_rows(reports).into_iter().chain(reports.policy_rows()) {
        output.line(format_args!("{name:<10} {text}"))?;
    }
    if let Some(plan) = &reports.plan {
        print_plan(plan, output)?;
    }
    if let Some(moves) = reports.moves().filter(|moves| moves.remaining_segments > 0) {
        let segments = counted(moves.remaining_segments as u64, "segment");
        let bytes = HumanBytes(moves.remaining_bytes);
        output.line(format_args!("moves      {segments} left ({bytes})"))?;
    }
    output.line(format_args!("health     {}", health.summary()))?;
    print_problems(health, output)?;
    print_losses(&reports.inspection.losses, output)
}

fn print_activity(reports: &Reports, output: &mut Output) -> Outcome<()> {
    let rows = activity::rows(reports);
    if rows.is_empty() {
        return Ok(());
    }
    let mut table = Table::new(&activity::HEADS);
    for row in &rows {
        table.row(row.iter().map(Cell::from));
    }
    output.line("")?;
    table.write(output)
}

/// Lists the queues that miss messages, if there are any.
pub fn print_losses(losses: &[Loss], output: &mut Output) -> Outcome<()> {
    let rows = losses::rows(losses);
    if rows.is_empty() {
        return Ok(());
    }
    let mut table = Table::new(&losses::HEADS);
    rows.iter().take(MAX_LOSS_ROWS).for_each(|row| table.row(row.iter().map(Cell::from)));
    output.line("")?;
    table.write(output)?;
    if rows.len() > MAX_LOSS_ROWS {
        let more = counted((rows.len() - MAX_LOSS_ROWS) as u64, "more queue");
        output.line(format_args!("  and {more}; --json lists all"))?;
    }
    Ok(())
}

fn print_plan(plan: &CleanPlan, output: &mut Output) -> Outcome<()> {
    let all = counted(plan.decisions.len() as u64, "segment");
    let bytes = plan.deleted().iter().map(|decision| decision.allocated_bytes).sum();
    match plan.start {
        Some(start) => output.line(format_args!(
            "next       delete {} of {all} ({}), the log then starts at {start}",
            plan.delete_count,
            HumanBytes(bytes)
        ))?,
        None => output.line(format_args!("next       delete none of {all}"))?,
    }
    match plan.decisions.get(plan.delete_count) {
        Some(first_kept) => output.line(format_args!("oldest     {first_kept}")),
        None => Ok(()),
    }
}

fn print_problems(health: &Health, output: &mut Output) -> Outcome<()> {
    for problem in &health.problems {
        let color = if problem.is_error { AnsiColor::Red } else { AnsiColor::Yellow };
        let label = if problem.is_error { "PROBLEM" } else { "warning" };
        let style = Style::new().bold().fg_color(Some(color.into()));
        let line = output.paint(style, format_args!("{label}: {}", problem.line()));
        output.styled_line(format_args!("\n{line}"))?;
        for remedy in &problem.remedies {
            match &remedy.command {
                Some(command) => output.line(format_args!("  {}: {command}", remedy.text))?,
                None => output.line(format_args!("  {}", remedy.text))?,
            }
        }
    }
    Ok(())
}

/// Returns a table of directories with usage, thresholds and state.
pub fn directory_table(rows: &[DirectoryReport]) -> Table {
    let mut table = Table::new(&[
        "directory",
        "role",
        ">used",
        ">available",
        ">clean/force/refuse",
        "state",
        "new segments",
        ">segments",
        ">size",
    ]);
    for row in rows {
        let thresholds = row.thresholds;
        let percent = |ratio: f64| format!("{:.0}", ratio * 100.0);
        let thresholds =
            [thresholds.clean, thresholds.force, thresholds.refuse].map(percent).join("/") + " %";
        let is_high = row.pressure >= Pressure::Force;
        table.row([
            Cell::alarm(row.path.display().to_string(), row.offline.is_some()),
            row.role.into(),
            Cell::alarm(used(row.used_ratio), is_high),
            row.available_bytes.map_or("?".into(), |bytes| HumanBytes(bytes).to_string()).into(),
            thresholds.into(),
            Cell::alarm(state(row), is_high || is_sick(row)),
            if row.takes_segments { "yes" } else { "no" }.into(),
            row.segments.into(),
            HumanBytes(row.segment_bytes).into(),
        ]);
    }
    table
}

fn total_row(totals: &Totals) -> [Cell; 9] {
    let online = totals.directories - totals.offline;
    let texts = [
        "total".to_owned(),
        String::new(),
        used(totals.used_ratio()),
        HumanBytes(totals.available_bytes).to_string(),
        String::new(),
        format!("{online}/{} online", totals.directories),
        String::new(),
        totals.segments.to_string(),
        HumanBytes(totals.segment_bytes).to_string(),
    ];
    texts.map(|text| Cell::styled(text, Style::new().bold()))
}

fn used(ratio: Option<f64>) -> String {
    ratio.map_or("?".into(), |ratio| format!("{:.1} %", ratio * 100.0))
}

fn is_sick(row: &DirectoryReport) -> bool {
    row.offline.is_some() || row.recent_error.is_some() || !row.damaged.is_empty()
}

fn state(row: &DirectoryReport) -> String {
    match (&row.offline, row.pressure) {
        (Some(_), _) => "OFFLINE".into(),
        (None, _) if row.recent_error.is_some() => "FAILING".into(),
        (None, _) if !row.damaged.is_empty() => "DAMAGED".into(),
        (None, Pressure::None | Pressure::Clean) if row.slow.is_some() => "slow".into(),
        (None, Pressure::None) => "ok".into(),
        (None, pressure) => format!("above {pressure}"),
    }
}
