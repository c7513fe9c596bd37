//! Renders the HTML page.

use std::fmt::Write;

use indicatif::{BinaryBytes, HumanCount};

use super::data::MapData;
use super::html::escape;
use super::{directories, log_bar};
use crate::message::time_text;

const STYLE: &str = include_str!("map.css");

/// Returns the HTML page.
pub fn page(data: &MapData) -> String {
    let root = escape(&data.root.display().to_string());
    let mut out = format!(
        "<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
         <title>{root}</title>\n<style>\n{STYLE}</style>\n</head>\n<body>\n<main>\n\
         <header><h1>{root}</h1><p>spanlog map, drawn {}</p></header>\n",
        time_text(data.now_ms)
    );
    alarms(data, &mut out);
    figures(data, &mut out);
    out += "<section>\n<h2>Commit log</h2>\n";
    out += &log_bar::draw(data);
    out += "</section>\n<section>\n<h2>Directories and segments</h2>\n";
    out += &directories::legend(data);
    out += &directories::draw(data);
    out += "</section>\n";
    queues(data, &mut out);
    out += "</main>\n</body>\n</html>\n";
    out
}

/// Adds warnings about a poisoned store, refused appends and offline ranges.
fn alarms(data: &MapData, out: &mut String) {
    let inspection = &data.inspection;
    let mut alarm = |text: &str| {
        let _ = writeln!(out, "<p class=\"alarm\">{}</p>", escape(text));
    };
    if let Some(why) = &inspection.poisoned {
        alarm(&format!("Poisoned: {why}"));
    }
    if let Some(why) = &inspection.refused {
        alarm(&format!("Appends are refused: {why}"));
    }
    for range in &inspection.offline {
        alarm(&format!("Positions {} to {} are offline", range.start, range.end));
    }
}

/// Adds the key figures.
fn figures(data: &MapData, out: &mut String) {
    let inspection = &data.inspection;
    let watermarks = inspection.watermarks;
    let len = watermarks.appended.since(watermarks.start);
    let messages: u64 =
        inspection.queues.iter().map(|row| row.bounds.max.since(row.bounds.min)).sum();
    let rows = [
        ("log size", BinaryBytes(len).to_string()),
        ("not yet flushed", BinaryBytes(watermarks.appended.since(watermarks.flushed)).to_string()),
        ("segments", HumanCount(inspection.segments.len() as u64).to_string()),
        ("segment size", BinaryBytes(inspection.segment_size).to_string()),
        ("directories", inspection.directories.len().to_string()),
        ("consume queues", HumanCount(inspection.queues.len() as u64).to_string()),
        ("messages", HumanCount(messages).to_string()),
    ];
    *out += "<dl class=\"figures\">\n";
    for (name, value) in rows {
        let _ = writeln!(out, "<div><dt>{name}</dt><dd>{value}</dd></div>");
    }
    *out += "</dl>\n";
}

/// Maximum number of consume queues in the table.
const MAX_QUEUES: usize = 200;

fn queues(data: &MapData, out: &mut String) {
    let queues = &data.inspection.queues;
    if queues.is_empty() {
        return;
    }
    *out += "<section>\n<h2>Consume queues</h2>\n<table>\n<tr><th>topic</th><th>queue</th>\
             <th>first</th><th>next</th><th>messages</th></tr>\n";
    for row in queues.iter().take(MAX_QUEUES) {
        let min = row.bounds.min;
        let max = row.bounds.max;
        let _ = writeln!(
            out,
            "<tr><td>{}</td><td>{}</td><td>{min}</td><td>{max}</td><td>{}</td></tr>",
            escape(&row.topic),
            row.queue,
            HumanCount(max.since(min))
        );
    }
    *out += "</table>\n";
    if let Some(more) = queues.len().checked_sub(MAX_QUEUES).filter(|&more| more > 0) {
        let _ = writeln!(out, "<p class=\"note\">and {more} more</p>");
    }
    *out += "</section>\n";
}
