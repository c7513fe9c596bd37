//! The text at `/metrics`: the metrics of the store, and those that only its observer knows.

use std::collections::HashSet;
use std::fmt::Write;

use crate::health::{Health, Kind};
use crate::status::Status;
use crate::totals::{FirstFull, Totals};

/// Returns all metrics in Prometheus's text format. The health is there even if the store cannot
/// be read.
pub fn exposition(status: &Status, health: &Health) -> String {
    let mut out = String::new();
    let is_healthy = health.is_healthy().into();
    gauge(&mut out, "healthy", "1 if the store has no problems except warnings.", is_healthy);
    describe(&mut out, "problems", "Problems by kind, as in `spanlog disks`.");
    for (kind, name) in Kind::NAMES {
        let count = health.problems.iter().filter(|problem| problem.kind == kind).count();
        let _ = writeln!(out, "spanlog_problems{{kind=\"{name}\"}} {count}");
    }
    let Ok(reports) = &status.reports else { return out };
    let is_from_owner = reports.is_from_owner.into();
    gauge(&mut out, "owner_up", "1 if the owner of a shared store answers.", is_from_owner);
    if let Some(bytes) = Totals::of(reports).headroom_bytes {
        gauge(&mut out, "headroom_bytes", "Growth until the store is full.", bytes);
    }
    if let Some(first) = FirstFull::of(reports) {
        let (kind, path) = first.parts();
        let path = path.map(|path| path.to_string_lossy()).unwrap_or_default();
        let path = path.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
        describe(&mut out, "first_full", "1 for the disk or the capacity that will be full first.");
        let _ = writeln!(out, "spanlog_first_full{{kind=\"{kind}\",directory=\"{path}\"}} 1");
    }
    if let Some(metrics) = &reports.metrics {
        write_converted(&mut out, &metrics.metrics_text());
    }
    out
}

/// Converts OpenMetrics to the format that all scrapers and `promtool` read. There, the comments
/// on a counter have the suffix of its samples.
fn write_converted(out: &mut String, open_metrics: &str) {
    let counter = |line| str::strip_prefix(line, "# TYPE ")?.strip_suffix(" counter");
    let counters: HashSet<&str> = open_metrics.lines().filter_map(counter).collect();
    for line in open_metrics.lines().filter(|line| *line != "# EOF") {
        let _ = match line.splitn(4, ' ').collect::<Vec<_>>()[..] {
            ["#", keyword, name, rest] if counters.contains(name) => {
                writeln!(out, "# {keyword} {name}_total {rest}")
            }
            _ => writeln!(out, "{line}"),
        };
    }
}

fn gauge(out: &mut String, name: &str, help: &str, value: u64) {
    describe(out, name, help);
    let _ = writeln!(out, "spanlog_{name} {value}");
}

fn describe(out: &mut String, name: &str, help: &str) {
    let _ = writeln!(out, "# HELP spanlog_{name} {help}\n# TYPE spanlog_{name} gauge");
}
