//! The report of the scrub.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::engine::Engine;
use crate::log::{EntryName, EntryState, sum_lengths};
use crate::options::millis;

/// The progress and the results of scrubbing, which reads the whole log in passes to find damage.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ScrubReport {
    /// Milliseconds since the end of the last pass that has skipped nothing, if there was one.
    pub age_ms: Option<u64>,
    /// The option `scrub_interval` in milliseconds, unless it turns scrubbing off.
    pub interval_ms: Option<u64>,
    /// Length of the log when the latest pass began, in bytes.
    pub total_bytes: u64,
    /// Number of these bytes that it has yet to read.
    pub remaining_bytes: u64,
    /// Number of bytes that the last pass that has ended could not check, for example because
    /// their disk was offline.
    pub skipped_bytes: u64,
    /// Total length of the records that are known to be damaged, in bytes. The reports of the
    /// directories list them.
    pub damaged_bytes: u64,
    /// Number of index entries that were repaired since the store was opened. A rebuild of the key
    /// index counts once.
    pub index_repairs: u64,
    /// What is wrong with an index, if one is damaged and not repaired yet.
    pub index_damage: Option<String>,
}

/// Returns the report. Uses no disk.
#[must_use]
pub fn report_scrub(engine: &Engine) -> ScrubReport {
    let now_ms = engine.clock.now_ms();
    let damaged = engine.log.damage.ranges();
    let mut report = ScrubReport {
        interval_ms: interval_ms(engine),
        damaged_bytes: sum_lengths(damaged.iter().map(|range| &range.positions)),
        ..ScrubReport::default()
    };
    engine.log.damage.with_scrub(|scrub| {
        if let Some(pass) = &scrub.pass {
            report.age_ms = pass.completed_ms.map(|time_ms| now_ms.abs_diff(time_ms.min(now_ms)));
            report.total_bytes = pass.total_bytes;
            report.skipped_bytes = pass.last_skipped_bytes;
        }
        report.remaining_bytes = scrub.remaining_bytes;
        report.index_repairs = scrub.index_repairs;
        let entry = scrub.entries.iter().find(|(_, state)| **state != EntryState::Suspected);
        report.index_damage = match entry {
            Some((EntryName { topic, queue, offset }, _)) => {
                Some(format!("entry {offset} of queue {topic}/{queue} is corrupt or unreadable"))
            }
            None => scrub.key_damage.clone(),
        };
    });
    report
}

/// Returns the time for a pass, unless only requests start one.
pub(super) fn interval_ms(engine: &Engine) -> Option<u64> {
    match engine.policy().scrub_interval {
        Duration::ZERO | Duration::MAX => None,
        interval => Some(millis(interval).max(1)),
    }
}
