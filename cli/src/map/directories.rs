//! Draws the directories with their disk usage and segments.

use std::fmt::Write;

use indicatif::{BinaryBytes, HumanCount};
use spanlog::{DirectoryReport, SegmentReport};

use super::data::MapData;
use super::html::escape;
use crate::message::time_text;
use crate::output::counted;

/// Width of the drawing of a directory.
const WIDTH: usize = 300;

/// Number of colors for the age of segments.
const SHADES: i64 = 6;

/// Returns the oldest and the newest store time of the first records of all segments.
fn times(data: &MapData) -> Option<(i64, i64)> {
    let known = data.times.values().copied();
    let known = known.filter(|&time| time > 0 && time <= data.now_ms);
    known.fold(None, |span, time| match span {
        None => Some((time, time)),
        Some((first, last)) => Some((time.min(first), time.max(last))),
    })
}

/// Returns the legend of the segment colors.
pub fn legend(data: &MapData) -> String {
    let mut out = "<div class=\"legend\"><span>newest</span>".to_owned();
    for shade in 0..SHADES {
        let _ = write!(out, "<i class=\"age{shade}\"></i>");
    }
    out += "<span>oldest</span>";
    for (class, text) in [
        ("active", "active segment"),
        ("next", "deleted by the next cleaning round"),
        ("held", "held by a reader"),
        ("deleted", "deleted, still held by a reader"),
    ] {
        let _ = write!(out, "<span class=\"key\"><i class=\"age2 {class}\"></i>{text}</span>");
    }
    if let Some((first, last)) = times(data) {
        let _ = write!(
            out,
            "<span class=\"span\">segments start between {} and {}</span>",
            time_text(first),
            time_text(last)
        );
    }
    out + "</div>\n"
}

/// Returns the drawings of all directories.
pub fn draw(data: &MapData) -> String {
    let mut out = "<div class=\"directories\">\n".to_owned();
    for directory in &data.inspection.directories {
        let segments = &data.inspection.segments;
        let contained = segments.iter().filter(|row| row.path.parent() == Some(&*directory.path));
        draw_directory(data, directory, &contained.collect::<Vec<_>>(), &mut out);
    }
    out + "</div>\n"
}

fn draw_directory(
    data: &MapData,
    directory: &DirectoryReport,
    segments: &[&SegmentReport],
    out: &mut String,
) {
    let class = if directory.offline.is_some() { "directory offline" } else { "directory" };
    let path = escape(&directory.path.display().to_string());
    let takes =
        if directory.takes_segments { "accepts new segments" } else { "accepts no new segments" };
    let _ = writeln!(
        out,
        "<article class=\"{class}\"><h3 title=\"{path}\"><bdi>{path}</bdi></h3>\
         <p>{}, {takes}; {}, {}</p>",
        directory.role,
        counted(segments.len() as u64, "segment"),
        BinaryBytes(directory.segment_bytes)
    );
    if let Some(why) = &directory.offline {
        let _ = writeln!(out, "<p class=\"alarm\">{}</p>", escape(why));
    }
    if let Some(ratio) = directory.used_ratio {
        gauge(directory, ratio, out);
    }
    blocks(data, segments, out);
    *out += "</article>\n";
}

/// Draws the disk usage with the three thresholds.
fn gauge(directory: &DirectoryReport, ratio: f64, out: &mut String) {
    let x = |ratio: f64| WIDTH as f64 * ratio.clamp(0.0, 1.0);
    let thresholds = directory.thresholds;
    let level = match directory.pressure.name() {
        "none" => "normal",
        _ => "high",
    };
    let _ = writeln!(
        out,
        "<svg class=\"gauge\" viewBox=\"0 0 {WIDTH} 38\" role=\"img\" aria-label=\"usage\">\
         <title>{:.1} % used: {} used, {} available; thresholds: clean {:.0} %, force {:.0} %, \
         refuse {:.0} %</title><rect class=\"track\" y=\"8\" width=\"{WIDTH}\" height=\"10\" \
         rx=\"2\"/><rect class=\"{level}\" y=\"8\" width=\"{:.1}\" height=\"10\" rx=\"2\"/>",
        100.0 * ratio,
        BinaryBytes(directory.used_bytes.unwrap_or(0)),
        BinaryBytes(directory.available_bytes.unwrap_or(0)),
        100.0 * thresholds.clean,
        100.0 * thresholds.force,
        100.0 * thresholds.refuse,
        x(ratio)
    );
    let rows = [
        (thresholds.clean, "middle", 0.0),
        (thresholds.force, "end", 4.0),
        (thresholds.refuse, "start", -2.0),
    ];
    for (threshold, anchor, shift) in rows {
        let at = x(threshold);
        let _ = write!(
            out,
            "<path d=\"M{at:.1} 4V22\"/><text x=\"{:.1}\" y=\"34\" \
             text-anchor=\"{anchor}\">{:.0}</text>",
            at + shift,
            100.0 * threshold
        );
    }
    let _ = writeln!(out, "<text x=\"0\" y=\"34\">{:.1} % used</text></svg>", 100.0 * ratio);
}

/// Returns the size of a segment block and the distance between blocks. More segments get smaller
/// blocks.
fn sizes(count: usize) -> (usize, usize) {
    match count {
        0..=60 => (26, 30),
        61..=400 => (13, 15),
        401..=3000 => (8, 10),
        _ => (5, 6),
    }
}

fn blocks(data: &MapData, segments: &[&SegmentReport], out: &mut String) {
    if segments.is_empty() {
        *out += "<p class=\"note\">no segments</p>\n";
        return;
    }
    let (side, step) = sizes(segments.len());
    let columns = WIDTH / step;
    let height = segments.len().div_ceil(columns) * step + 2;
    let _ = writeln!(
        out,
        "<svg class=\"blocks\" viewBox=\"-1 -1 {} {height}\" role=\"img\" \
         aria-label=\"segments\">",
        WIDTH + 2
    );
    let span = times(data);
    for (number, segment) in segments.iter().enumerate() {
        let x = number % columns * step;
        let y = number / columns * step;
        let class = class(data, segment, span);
        let _ = writeln!(
            out,
            "<rect class=\"{class}\" x=\"{x}\" y=\"{y}\" width=\"{side}\" height=\"{side}\">\
             <title>{}</title></rect>",
            escape(&hover(data, segment))
        );
    }
    *out += "</svg>\n";
}

fn class(data: &MapData, segment: &SegmentReport, span: Option<(i64, i64)>) -> String {
    let decision = data.decisions.get(&segment.base.get());
    let time = data.times.get(&segment.base.get()).copied();
    let end = segment.base + segment.len_bytes;
    let appended = data.inspection.watermarks.appended;
    let is_active = segment.base <= appended && appended < end;
    let mut class = match (time, span) {
        (Some(time), Some((first, last))) => format!("age{}", shade(time, first, last)),
        _ if is_active => "age0".to_owned(),
        _ => "unknown".to_owned(),
    };
    let states = [
        (is_active && !segment.deleted, " active"),
        (decision.is_some_and(|decision| decision.deletes), " next"),
        (segment.held, " held"),
        (segment.deleted, " deleted"),
    ];
    states.iter().filter(|(is_so, _)| *is_so).for_each(|(_, name)| class += name);
    class
}

/// Returns the color number for the age of a segment: 0 for the newest.
fn shade(time: i64, first: i64, last: i64) -> i64 {
    let len = last.saturating_sub(first).max(1);
    let age = last.saturating_sub(time.clamp(first, last));
    (i128::from(age) * i128::from(SHADES) / (i128::from(len) + 1)) as i64
}

fn hover(data: &MapData, segment: &SegmentReport) -> String {
    let base = segment.base.get();
    let end = segment.base.get() + segment.len_bytes;
    let name = segment.path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let mut text = format!("{name}\npositions {} to {}", HumanCount(base), HumanCount(end));
    if let Some(&time) = data.times.get(&base) {
        let _ = write!(text, "\nfirst message stored {}", time_text(time));
    }
    if let Some(decision) = data.decisions.get(&base) {
        if let Some(time) = decision.last_store_ms {
            let _ = write!(text, "\nlast message stored {}", time_text(time));
        }
        let _ = write!(text, "\n{}", decision.text);
    }
    if segment.deleted {
        text += "\ndeleted; its disk space is freed when its readers release it";
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newest_segment_has_shade_zero() {
        assert_eq!(shade(100, 0, 100), 0);
        assert_eq!(shade(0, 0, 100), 5);
        assert_eq!(shade(50, 0, 100), 2);
        assert_eq!(shade(7, 7, 7), 0);
        assert_eq!(shade(i64::MIN, i64::MIN, i64::MAX), 5);
    }

    #[test]
    fn blocks_shrink_with_segment_count() {
        for count in [1, 60, 61, 400, 401, 2000, 6000, 20_000] {
            let (side, step) = sizes(count);
            assert!(side < step);
            let height = count.div_ceil(WIDTH / step) * step;
            assert!(height <= 3000, "{count} segments are {height} high");
        }
    }
}
