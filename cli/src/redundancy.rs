//! Says whether a store would survive the loss of a disk.

use std::collections::BTreeSet;
use std::time::Duration;

use humantime::format_duration;
use indicatif::HumanBytes;
use spanlog::report::{DirectoryReport, Protection, RedundancyReport};

use crate::output::counted;

/// Returns true if the loss of one disk would cost only a part of the log, which redundancy could
/// prevent.
pub fn has_several_disks(directories: &[DirectoryReport]) -> bool {
    let online = directories.iter().filter(|directory| directory.offline.is_none());
    online.map(|directory| directory.device).collect::<BTreeSet<_>>().len() > 1
}

/// Describes the protection in one line. There is nothing to say about a store on one disk.
pub fn text(report: &RedundancyReport, directories: &[DirectoryReport]) -> Option<String> {
    match report.protection {
        Protection::Unprotected if !has_several_disks(directories) => None,
        Protection::Unprotected => Some(UNPROTECTED.to_owned()),
        Protection::Protected => Some("protected: any one disk may die".to_owned()),
        state => Some(format!("{state}: {}", progress(report))),
    }
}

/// What the operator of a store on several disks has to know.
pub const UNPROTECTED: &str =
    "unprotected: a dead disk loses its messages (spanlog config --redundancy parity)";

/// Describes what is left to copy.
pub fn progress(report: &RedundancyReport) -> String {
    let segments = counted(report.remaining_segments as u64, "segment");
    let mut text = format!("{segments} ({}) at risk", HumanBytes(report.remaining_bytes));
    if report.rebuilt_bytes > 0 {
        text += &format!(", {} copied", HumanBytes(report.rebuilt_bytes));
    }
    if let Some(time_ms) = report.remaining_ms {
        let time = Duration::from_secs(time_ms.div_ceil(1000));
        text += &format!(", about {} left", format_duration(time));
    }
    if let Some(why) = &report.blocked {
        text += &format!("; {why}");
    }
    text
}
