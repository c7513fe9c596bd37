//! Draws the directories with their disk usage and segments.

use std::collections::{HashMap, HashSet};
use std::fmt::Write;
use std::path::Path;

use indicatif::{HumanBytes, HumanCount};
use spanlog::Position;
use spanlog::config::{Role, Thresholds};
use spanlog::report::{DirectoryReport, Pressure, SegmentReport, Usage};

use super::html::escape;
use crate::message::time_text;
use crate::output::counted;
use crate::status::Reports;

/// Number of colors for the age of segments.
const SHADES: u64 = 6;

/// Limit on the blocks of one directory. With more segments, a block stands for several, so the
/// size of the page does not depend on their number.
const MAX_BLOCKS: usize = 48;

/// What the drawings of all directories have in common.
struct Drawing<'a> {
    reports: &'a Reports,
    /// Number of segments for which a block stands.
    per_block: usize,
    /// The segments that the next round of cleaning deletes.
    expiring: HashSet<Position>,
}

/// Returns the directory that has a segment, or the mirror or parity that stands in for it.
fn directory_of<'a>(segment: &SegmentReport, rows: &'a [DirectoryReport]) -> Option<&'a Path> {
    let has_it = |dir: &&Path| {
        let mut beside = dir.as_os_str().to_owned();
        beside.push(".mirror");
        segment.path.starts_with(dir) || segment.path.starts_with(beside)
    };
    rows.iter().map(|row| row.path.as_path()).filter(has_it).max()
}

/// Returns the drawings of all directories, and their legend.
pub fn draw(reports: &Reports) -> String {
    let inspection = &reports.inspection;
    let mut segments: HashMap<Option<&Path>, Vec<&SegmentReport>> = HashMap::new();
    for segment in &inspection.segments {
        segments.entry(directory_of(segment, &inspection.directories)).or_default().push(segment);
    }
    let most = segments.values().map(Vec::len).max().unwrap_or(1);
    let expiring = reports.plan.iter().flat_map(|plan| plan.deleted());
    let drawing = Drawing {
        reports,
        per_block: most.div_ceil(MAX_BLOCKS),
        expiring: expiring.map(|decision| decision.base).collect(),
    };
    let mut out = capacity(reports).unwrap_or_default() + "<div class=\"directories\">\n";
    let mut directories: Vec<_> = inspection.directories.iter().collect();
    directories.sort_by_key(|directory| directory.offline.is_none());
    for directory in directories {
        let contained = segments.remove(&Some(&*directory.path)).unwrap_or_default();
        drawing.directory(directory, &contained, &mut out);
    }
    out + "</div>\n" + &drawing.legend()
}

/// Draws the use of the store's capacity, if it has one.
fn capacity(reports: &Reports) -> Option<String> {
    let capacity = reports.inspection.capacity_bytes?;
    let used = reports.inspection.store_bytes;
    let available = capacity.saturating_sub(used);
    let usage = Usage::new(used, available)?;
    let thresholds = reports.policy.thresholds.with_ratios(usage);
    let is_high = usage.used_ratio() > thresholds.force;
    let pressure = if is_high { Pressure::Force } else { Pressure::None };
    Some(format!(
        "<div class=\"card\"><p><b>capacity: {}</b></p>{}<p class=\"note\">The store's thresholds \
         apply to this. A disk only counts when it is nearly out of space.</p></div>\n",
        HumanBytes(capacity),
        gauge(used, available, &thresholds, pressure)
    ))
}

impl Drawing<'_> {
    fn legend(&self) -> String {
        let unit = counted(self.per_block as u64, "segment");
        let mut out = format!("<div class=\"legend\"><span>a block is {unit}: oldest");
        for shade in (0..SHADES).rev() {
            let _ = write!(out, "<i class=\"age{shade}\"></i>");
        }
        out += "newest</span>";
        let keys = [("active", "active"), ("next", "deleted next"), ("held", "held by a reader")];
        for (class, text) in keys {
            let _ = write!(out, "<span><i class=\"age3 {class}\"></i>{text}</span>");
        }
        out + "<span>marks on a bar: the thresholds clean, force and refuse</span></div>\n"
    }

    fn directory(&self, row: &DirectoryReport, segments: &[&SegmentReport], out: &mut String) {
        let path = escape(&row.path.display().to_string());
        let class = if row.offline.is_some() { "directory offline" } else { "directory" };
        let _ = writeln!(
            out,
            "<article class=\"{class}\"><header><h3 title=\"{path}\"><bdi>{path}</bdi></h3>{}\
             </header>",
            self.tags(row)
        );
        if let Some(why) = &row.offline {
            let _ = writeln!(out, "<strong>OFFLINE</strong><p>{}</p>", escape(why));
        } else if let Some((used, available)) = row.used_bytes.zip(row.available_bytes) {
            *out += &gauge(used, available, &row.thresholds, row.pressure);
        }
        if row.offline.is_none() || !segments.is_empty() {
            let count = counted(row.segments as u64, "segment");
            let takes = if row.takes_segments || row.offline.is_some() {
                ""
            } else {
                "; takes no new ones"
            };
            let _ = writeln!(out, "<p>{count}, {}{takes}</p>", HumanBytes(row.segment_bytes));
        }
        *out += "<div class=\"blocks\">";
        for run in segments.chunks(self.per_block) {
            let _ = write!(out, "<i class=\"{}\" title=\"{}\"></i>", self.class(run), hover(run));
        }
        *out += "</div></article>\n";
    }

    /// Returns what sets a directory apart from an ordinary one.
    fn tags(&self, row: &DirectoryReport) -> String {
        let mut out = String::new();
        if row.role != Role::ReadWrite {
            let _ = write!(out, "<span class=\"tag\">{}</span>", row.role);
        }
        let current = self.reports.moves().and_then(|moves| moves.current.as_ref());
        if current.is_some_and(|current| current.to == row.path) {
            out += "<span class=\"tag\">receiving</span>";
        }
        if row.offline.is_none() && row.recent_error.is_some() {
            out += "<span class=\"tag warning\">failing</span>";
        }
        if !row.damaged.is_empty() {
            out += "<span class=\"tag warning\">damaged</span>";
        }
        if row.slow.is_some() {
            out += "<span class=\"tag warning\">slow</span>";
        }
        if row.offline.is_none() && row.pressure >= Pressure::Force {
            let _ = write!(out, "<span class=\"tag warning\">above {}</span>", row.pressure);
        }
        out
    }

    fn class(&self, run: &[&SegmentReport]) -> String {
        let watermarks = self.reports.inspection.watermarks;
        let last = run[run.len() - 1];
        let newest = self.reports.inspection.segments.last().map_or(last.base, |row| row.base);
        let mut class =
            format!("age{}", shade(newest.since(last.base), newest.since(watermarks.start)));
        let states = [
            (last.base == newest, " active"),
            (self.expiring.contains(&run[0].base), " next"),
            (run.iter().any(|segment| segment.held), " held"),
        ];
        states.iter().filter(|(is_so, _)| *is_so).for_each(|(_, name)| class += name);
        class
    }
}

/// Draws the usage of a disk or of a capacity with the three thresholds.
fn gauge(used: u64, available: u64, thresholds: &Thresholds, pressure: Pressure) -> String {
    let percent = 100.0 * used as f64 / used.saturating_add(available).max(1) as f64;
    let marks = [thresholds.clean, thresholds.force, thresholds.refuse].map(|ratio| 100.0 * ratio);
    let [clean, force, refuse] = marks;
    let mut out = format!(
        "<div class=\"gauge\"><p><b>{percent:.1} %</b> {} free\
         <span>{clean:.0} / {force:.0} / {refuse:.0} %</span></p>\
         <div class=\"bar {pressure}\"><b style=\"width:{percent:.1}%\"></b>",
        HumanBytes(available)
    );
    for mark in marks {
        let _ = write!(out, "<i style=\"left:{mark:.1}%\"></i>");
    }
    out + "</div></div>\n"
}

/// Returns the color number of a segment by its `distance` from the newest: 0 for that one.
fn shade(distance: u64, longest: u64) -> u64 {
    (u128::from(distance.min(longest)) * u128::from(SHADES) / (u128::from(longest) + 1)) as u64
}

fn hover(run: &[&SegmentReport]) -> String {
    let first = run[0];
    let last = run[run.len() - 1];
    let end = last.base.get() + last.len_bytes;
    let mut text = format!("positions {} to {}", HumanCount(first.base.get()), HumanCount(end));
    if let Some(time) = last.last_store_ms {
        let _ = write!(text, "\nlast message stored {}", time_text(time));
    }
    if first.deleted {
        text += "\ndeleted; its disk space is freed when its readers release it";
    }
    escape(&text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newest_segment_has_shade_zero() {
        assert_eq!([0, 50, 100, 200].map(|distance| shade(distance, 100)), [0, 2, 5, 5]);
        assert_eq!(shade(0, 0), 0);
        assert_eq!(shade(u64::MAX, u64::MAX), 5);
    }
}
