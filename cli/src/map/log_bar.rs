//! Draws the commit log as a bar, with its watermarks above and the cursors below.

use std::cmp::Reverse;
use std::fmt::Write;
use std::ops::Range;

use indicatif::{HumanBytes, HumanCount};
use spanlog::Position;
use spanlog::report::{CursorReport, Watermarks};

use super::html::escape;
use crate::output::counted;
use crate::status::Reports;

// Lengths are in the coordinate system of the SVG drawing.
const WIDTH: f64 = 1000.0;
const LEFT: f64 = 14.0;
const RIGHT: f64 = 986.0;
const ROW: f64 = 16.0;
const BAR: f64 = 14.0;

/// Maximum number of rows of labels. Markers that do not fit are drawn without a label.
const MAX_ROWS: usize = 8;

/// Approximate width of a character in a label.
const CHARACTER_WIDTH: f64 = 6.6;

/// Maximum number of cursors. Those with the largest lag are drawn.
const MAX_CURSORS: usize = 24;

/// Maximum number of queues listed in the details of a cursor.
const MAX_QUEUES: usize = 16;

/// A labelled position in the log.
struct Marker {
    name: String,
    position: u64,
    /// Details, one per line.
    text: String,
}

/// A marker with its position in the drawing.
struct Label {
    x: f64,
    name: String,
    hover: String,
    row: usize,
    is_left: bool,
}

/// Returns the drawing.
pub fn draw(reports: &Reports) -> String {
    let watermarks = reports.inspection.watermarks;
    let scale = Scale { start: watermarks.start.get(), end: watermarks.appended.get() };
    let above = labels(&watermark_markers(reports), &scale);
    let below = labels(&cursor_markers(reports), &scale);
    let rows = |labels: &[Label]| labels.iter().map(|label| label.row + 1).max().unwrap_or(0);
    let top = ROW * rows(&above) as f64 + 10.0;
    let height = top + BAR + ROW * rows(&below) as f64 + 34.0;
    let mut out = format!(
        "<div class=\"card wide\"><svg class=\"log\" viewBox=\"0 0 {WIDTH} {height:.0}\" \
         role=\"img\" aria-label=\"Commit log from its start to its end\">\n"
    );
    bar(reports, &scale, top, &mut out);
    let above = above.iter().map(|label| {
        let y = top - 10.0 - ROW * label.row as f64;
        (label, y, top + BAR, "watermark")
    });
    let below = below.iter().map(|label| {
        let y = top + BAR + 20.0 + ROW * label.row as f64;
        (label, y, top, "cursor")
    });
    let labels: Vec<_> = above.chain(below).collect();
    // Draw the labels last, so that no line crosses them.
    labels.iter().for_each(|&(label, y, foot, class)| draw_marker(label, y, foot, class, &mut out));
    labels.iter().for_each(|&(label, y, _, class)| name(label, y, class, &mut out));
    axis(&scale, height, &mut out);
    out + "</svg></div>\n"
}

struct Scale {
    start: u64,
    end: u64,
}

impl Scale {
    fn x(&self, position: u64) -> f64 {
        let len = (self.end - self.start).max(1) as f64;
        let at = position.clamp(self.start, self.end) - self.start;
        LEFT + (RIGHT - LEFT) * at as f64 / len
    }
}

/// Returns the markers of the watermarks. Watermarks at the same position share a marker.
fn watermark_markers(reports: &Reports) -> Vec<Marker> {
    let watermarks = reports.inspection.watermarks;
    let rows = [
        ("start", watermarks.start),
        ("flushed", watermarks.flushed),
        ("indexed", watermarks.indexed),
        ("appended", watermarks.appended),
    ];
    let mut markers: Vec<Marker> = Vec::new();
    for (name, position) in rows {
        let position = position.get();
        match markers.iter_mut().find(|marker| marker.position == position) {
            Some(marker) => marker.name = format!("{} = {name}", marker.name),
            None => markers.push(Marker { name: name.to_owned(), position, text: String::new() }),
        }
    }
    markers
}

/// Returns a marker for each cursor, at the first message that it has not acknowledged.
fn cursor_markers(reports: &Reports) -> Vec<Marker> {
    let mut cursors: Vec<_> = reports.cursors().iter().collect();
    cursors.sort_by_key(|cursor| Reverse(cursor.lag.bytes));
    let marker = |cursor: &CursorReport| Marker {
        name: format!("{} ({})", cursor.name, cursor.topic),
        position: cursor.position.unwrap_or(reports.inspection.watermarks.indexed).get(),
        text: lag_text(cursor),
    };
    cursors.into_iter().take(MAX_CURSORS).map(marker).collect()
}

fn lag_text(cursor: &CursorReport) -> String {
    let lag = cursor.lag;
    let mut text = format!("lag: {}, {}", counted(lag.messages, "message"), HumanBytes(lag.bytes));
    for queue in cursor.queues.iter().take(MAX_QUEUES) {
        let at = queue.acknowledged;
        let end = queue.bounds.max;
        let _ = write!(text, "\nqueue {}: offset {at} of {end}", queue.queue);
    }
    if cursor.queues.len() > MAX_QUEUES {
        let more = counted((cursor.queues.len() - MAX_QUEUES) as u64, "queue");
        let _ = write!(text, "\nand {more} more");
    }
    text
}

/// Arranges the markers in rows so that their labels do not overlap.
fn labels(markers: &[Marker], scale: &Scale) -> Vec<Label> {
    let mut ends: Vec<Vec<(f64, f64)>> = Vec::new();
    let mut sorted: Vec<&Marker> = markers.iter().collect();
    sorted.sort_by_key(|marker| marker.position);
    let label = |marker: &Marker| {
        let x = scale.x(marker.position);
        let width = 12.0 + CHARACTER_WIDTH * marker.name.chars().count() as f64;
        let is_left = x + width > WIDTH;
        let span = if is_left { (x - width, x + 4.0) } else { (x - 4.0, x + width) };
        let meets =
            |row: &Vec<(f64, f64)>| row.iter().any(|other| other.0 < span.1 && span.0 < other.1);
        let free = ends.iter().position(|row| !meets(row));
        let row = free.unwrap_or(ends.len()).min(MAX_ROWS);
        if row == ends.len() {
            ends.push(Vec::new());
        }
        ends[row].push(span);
        let mut hover = format!("{}: position {}", marker.name, HumanCount(marker.position));
        if !marker.text.is_empty() {
            let _ = write!(hover, "\n{}", marker.text);
        }
        // All markers that do not fit elsewhere share the last row, without labels.
        let name = if row < MAX_ROWS { marker.name.clone() } else { String::new() };
        Label { x, name, hover, row, is_left }
    };
    sorted.into_iter().map(label).collect()
}

fn draw_marker(label: &Label, y: f64, foot: f64, class: &str, out: &mut String) {
    let _ = writeln!(
        out,
        "<g class=\"{class}\"><title>{}</title><path d=\"M{x:.1} {y:.1}V{foot:.1}\"/>\
         <circle cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"3\"/></g>",
        escape(&label.hover),
        x = label.x,
    );
}

fn name(label: &Label, y: f64, class: &str, out: &mut String) {
    if label.name.is_empty() {
        return;
    }
    let (anchor, dx) = if label.is_left { ("end", -5.0) } else { ("start", 5.0) };
    let _ = writeln!(
        out,
        "<g class=\"{class}\"><title>{}</title>\
         <text x=\"{:.1}\" y=\"{:.1}\" text-anchor=\"{anchor}\">{}</text></g>",
        escape(&label.hover),
        label.x + dx,
        y + 4.0,
        escape(&label.name),
    );
}

/// Draws the bar: flushed and unflushed ranges, then missing ranges on top.
fn bar(reports: &Reports, scale: &Scale, y: f64, out: &mut String) {
    let mut draw_range = |range: Range<Position>, bytes: u64, class: &str, name: &str| {
        let from = range.start.get();
        let to = range.end.get();
        if from >= to {
            return;
        }
        let left = scale.x(from);
        // A loss can combine many ranges. Its stripe is only as wide as what is missing.
        let right = scale.x(from.saturating_add(bytes));
        let _ = writeln!(
            out,
            "<rect class=\"{class}\" x=\"{left:.1}\" y=\"{y:.1}\" width=\"{:.1}\" \
             height=\"{BAR}\"><title>{name}: {}, positions {} to {}</title></rect>",
            (right - left).max(1.0),
            HumanBytes(bytes),
            HumanCount(from),
            HumanCount(to)
        );
    };
    let Watermarks { start, flushed, appended, .. } = reports.inspection.watermarks;
    let flushed = flushed.max(start);
    draw_range(start..flushed, flushed.since(start), "flushed", "flushed");
    draw_range(flushed..appended, appended.since(flushed), "unflushed", "not yet flushed");
    for loss in &reports.inspection.losses {
        let state = if loss.is_offline { "offline" } else { "lost" };
        draw_range(loss.positions.clone(), loss.bytes, state, state);
    }
}

/// Draws positions below the bar, at quarters of its length.
fn axis(scale: &Scale, height: f64, out: &mut String) {
    let len = scale.end - scale.start;
    for step in 0..=4 {
        let position = scale.start + len / 4 * step;
        let x = scale.x(position);
        let anchor = match step {
            0 => "start",
            4 => "end",
            _ => "middle",
        };
        let _ = writeln!(
            out,
            "<text class=\"axis\" x=\"{x:.1}\" y=\"{:.1}\" text-anchor=\"{anchor}\">{}</text>",
            height - 6.0,
            HumanBytes(position)
        );
    }
}
