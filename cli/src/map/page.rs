//! Renders the HTML page.

use std::fmt::Write;
use std::time::Duration;

use indicatif::{HumanBytes, HumanCount, HumanDuration};

use super::html::{escape, section};
use super::{directories, log_bar, tables};
use crate::copy::age_text;
use crate::growth::Trend;
use crate::health::Health;
use crate::message::time_text;
use crate::output::counted;
use crate::scrub;
use crate::status::{Reports, Status};
use crate::totals::{Totals, when_full};

const STYLE: &str = include_str!("map.css");

/// A store that is full later than this many seconds from now is not shown as growing.
const FORESEEABLE: f64 = 365.0 * 86_400.0;

/// A store that is full sooner than this many seconds from now is highlighted.
const SOON: f64 = 86_400.0;

/// Returns the HTML page. With a `trend`, it is the live page, which updates itself.
///
/// The page always has the same parts, some of them empty: `live.js` replaces them by their ids.
pub fn page(status: &Status, health: &Health, trend: Option<Trend>) -> String {
    let root = escape(&status.root.display().to_string());
    let verdict = health.summary();
    let live = "<link rel=\"icon\" href=\"data:,\">\n<script src=\"live.js\" defer></script>\n";
    let mut out = format!(
        "<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
         <title>{verdict} - {root}</title>\n<style>\n{STYLE}</style>\n{}</head>\n<body>\n\
         <p id=\"disconnected\" role=\"alert\" hidden></p>\n<main>\n",
        if trend.is_some() { live } else { "" }
    );
    let reports = status.reports.as_ref().ok();
    let class = match health.problems.first() {
        Some(problem) if problem.is_error => "error",
        Some(_) => "warning",
        None => "good",
    };
    let _ = writeln!(
        out,
        "<header id=\"header\"><h1>{root}</h1><b class=\"verdict {class}\">{verdict}</b>\
         <p>spanlog inspect map, drawn {}. The store is {}.</p></header>",
        time_text(status.time_ms),
        reports.map_or("not available", Reports::source)
    );
    let part = |draw: &dyn Fn(&Reports) -> String| reports.map(draw).unwrap_or_default();
    out += &section("problems", "", &problems(health));
    out += &section("figures", "", &part(&|reports| figures(reports, trend)));
    out += &section("moves", "Moves", &part(&tables::moves));
    out += &section("disks", "Disks", &part(&directories::draw));
    out += &section("activity", "Errors and flush times", &part(&tables::activity));
    out += &section("space", "Space", &part(&tables::space));
    out += &section("topics", "Largest topics", &part(&tables::topics));
    out += &section("losses", "Missing messages", &part(&tables::losses));
    out += &section("log", "Commit log", &part(&log_bar::draw));
    out += &section("cursors", "Cursors", &part(&tables::cursors));
    out += &section("replication", "Replication", &part(&tables::replication));
    out += &section("policy", "Policy", &part(&tables::policy));
    out += &section("queues", "Consume queues", &part(&tables::queues));
    out + "</main>\n</body>\n</html>\n"
}

fn problems(health: &Health) -> String {
    let mut out = String::new();
    for problem in &health.problems {
        let _ = write!(
            out,
            "<div class=\"problem {} {}\"><h2>{}</h2><p>{}</p><ul>",
            if problem.is_error { "error" } else { "warning" },
            problem.kind.name(),
            escape(&problem.title),
            escape(&problem.detail)
        );
        for remedy in &problem.remedies {
            let code = |command: &String| format!(": <code>{}</code>", escape(command));
            let command = remedy.command.as_ref().map(code).unwrap_or_default();
            let _ = write!(out, "<li>{}{command}</li>", escape(remedy.text));
        }
        out += "</ul></div>\n";
    }
    out
}

/// Draws the key figures.
fn figures(reports: &Reports, trend: Option<Trend>) -> String {
    let inspection = &reports.inspection;
    let totals = Totals::of(reports);
    let bytes = |bytes| HumanBytes(bytes).to_string();
    let mut out = "<dl class=\"figures\">\n".to_owned();
    let mut figure = |name: &str, value: &str, note: &str, class: &str| {
        let _ = writeln!(
            out,
            "<div class=\"{class}\"><dt>{name}</dt><dd><b>{value}</b>{note}</dd></div>"
        );
    };
    let online = format!("{} of {}", totals.directories - totals.offline, totals.directories);
    let used = totals.used_ratio().map(|ratio| format!("{:.1} % used", 100.0 * ratio));
    let class = if totals.offline > 0 { "error" } else { "" };
    figure("directories online", &online, &used.unwrap_or_default(), class);
    let segments = counted(totals.segments as u64, "segment");
    let note = format!("{segments} of {}", bytes(inspection.segment_size));
    figure("size", &bytes(totals.segment_bytes), &note, "");
    figure("last backup", &age_text(inspection.backup_age_ms), "", "");
    let is_full = totals.headroom_bytes == Some(0);
    let headroom = totals.headroom_bytes.map_or("unknown".into(), bytes);
    let note = format!("until {}", when_full(reports));
    figure("headroom", &headroom, &note, if is_full { "warning" } else { "" });
    if let Some(trend) = trend {
        let seconds = if is_full { Some(0.0) } else { trend.seconds_until_full };
        let class = if seconds.is_some_and(|seconds| seconds < SOON) { "warning" } else { "" };
        figure("time until full", &time_until_full(seconds), "at the observed growth", class);
        let rate = trend.append_rate.map_or("measuring".into(), |rate| bytes(rate as u64) + "/s");
        let unflushed = inspection.watermarks.appended.since(inspection.watermarks.flushed);
        figure("appends", &rate, &format!("{} not yet flushed", bytes(unflushed)), "");
    }
    let queues = &inspection.queues;
    let messages = queues.iter().map(|row| row.bounds.max.since(row.bounds.min));
    let messages = HumanCount(messages.fold(0, u64::saturating_add)).to_string();
    figure("messages", &messages, &format!("in {}", counted(queues.len() as u64, "queue")), "");
    let report = &inspection.scrub;
    let class = if report.skipped_bytes > 0 { "warning" } else { "" };
    figure("last scrub", &scrub::age_text(report), &scrub::state_text(report), class);
    out + "</dl>\n"
}

fn time_until_full(seconds: Option<f64>) -> String {
    match seconds {
        None => "measuring".into(),
        Some(seconds) if seconds <= 0.0 => "full now".into(),
        Some(seconds) if seconds < FORESEEABLE => {
            HumanDuration(Duration::from_secs_f64(seconds)).to_string()
        }
        Some(_) => "not in sight".into(),
    }
}
