//! Tests of which segments are deleted, which are kept, and the reasons.

use std::sync::LazyLock;
use std::time::Duration;

use super::*;
use crate::directory::retention::Usage;
use crate::options::{DeleteHours, Quantifier};

static DEFAULTS: LazyLock<Options> = LazyLock::new(Options::new);

const HOUR_MS: i64 = 3_600_000;
const NOW_MS: i64 = 1_700_000_000_000;
const LEN: u64 = 100;

/// Returns segments of these ages in hours, all in directory 0.
fn aged(hours: &[i64]) -> Vec<SegmentInfo> {
    let segment = |(i, hours): (usize, &i64)| SegmentInfo {
        base: Position::new(i as u64 * LEN),
        len: LEN,
        allocated: LEN,
        directory: 0,
        mirror: None,
        group_end: Position::ZERO,
        last_store_ms: Some(NOW_MS - hours * HOUR_MS),
        held: false,
    };
    hours.iter().enumerate().map(segment).collect()
}

/// Returns a disk of 100,000 bytes, `percent` of which are used.
fn disk(device: u64, percent: u64) -> Directory {
    Directory {
        device,
        usage: Usage::new(percent * 1000, 100_000 - percent * 1000),
        ..Directory::new(device, format!("/d{device}"), Role::ReadWrite)
    }
}

/// Returns a round at 5 a.m., outside the default `delete_hours`.
fn at_five() -> Round<'static> {
    let now_ms = NOW_MS;
    let options = &*DEFAULTS;
    Round {
        now_ms,
        jump: None,
        local_hour: 5,
        manual: false,
        trim: Position::ZERO,
        expired_end: Position::ZERO,
        leader_start: None,
        appended: Position::MAX_STORED,
        options,
        directories: Vec::new(),
        holders: &[],
    }
}

/// Returns the same round, but requested.
fn requested() -> Round<'static> {
    Round { manual: true, ..at_five() }
}

/// Returns the plan under the default options.
fn plan(segments: &[SegmentInfo], directories: &[Directory], round: Round<'_>) -> CleanPlan {
    checked(segments, directories, &DEFAULTS, round)
}

/// Returns the plan after checking the invariants of every plan.
fn checked(
    segments: &[SegmentInfo],
    directories: &[Directory],
    options: &Options,
    round: Round<'_>,
) -> CleanPlan {
    let plan = Round { directories: directories.to_vec(), options, ..round }.decide(segments);
    assert_eq!(plan.decisions.len(), segments.len());
    assert!(plan.delete_count < segments.len().max(1), "the last segment is never deleted");
    for (i, decision) in plan.decisions.iter().enumerate() {
        assert_eq!(
            decision.reason.deletes(),
            i < plan.delete_count,
            "only the oldest segments are deleted: {plan:?}"
        );
        assert_eq!(*decision, SegmentDecision::new(&segments[i], decision.reason.clone()));
    }
    assert_eq!(plan.deleted().len(), plan.delete_count);
    plan
}

/// Returns the names of the reasons.
fn names(plan: &CleanPlan) -> Vec<&'static str> {
    plan.decisions.iter().map(|decision| decision.reason.name()).collect()
}

#[test]
fn empty_log_gives_an_empty_plan() {
    let plan = plan(&[], &[disk(0, 99)], requested());
    assert_eq!(plan, CleanPlan::default());
    assert_eq!(plan.start, None);
}

#[test]
fn expired_segments_are_deleted_by_hour_usage_or_request() {
    let segments = aged(&[100, 80, 10, 1]);
    let four = Round { local_hour: 4, ..at_five() };
    let rows = [
        (10, at_five(), 0),
        (10, four, 2),
        (10, requested(), 2),
        (75, at_five(), 0),
        (76, at_five(), 2),
    ];
    for (percent, round, deleted) in rows {
        let what = format!("{percent}% {round:?}");
        let plan = plan(&segments, &[disk(0, percent)], round);
        assert_eq!(plan.delete_count, deleted, "{what}");
        assert_eq!(plan.start, (deleted > 0).then_some(Position::new(deleted as u64 * LEN)));
    }
}

#[test]
fn rounds_are_idempotent() {
    let segments = aged(&[100, 80, 10, 1]);
    let four = Round { local_hour: 4, ..at_five() };
    let first = plan(&segments, &[disk(0, 10)], four.clone());
    let second = plan(&segments[first.delete_count..], &[disk(0, 10)], four);
    assert_eq!((first.delete_count, second.delete_count), (2, 0));
    let never = Options::new().delete_hours(DeleteHours::NEVER);
    for local_hour in 0..24 {
        let round = Round { local_hour, ..at_five() };
        assert_eq!(checked(&segments, &[disk(0, 10)], &never, round).delete_count, 0);
    }
}

#[test]
fn segment_expires_when_its_age_equals_the_retention() {
    let rows = [(0, true), (1, false), (-1, true)];
    for (younger_ms, expired) in rows {
        let mut segments = aged(&[72, 0]);
        segments[0].last_store_ms = segments[0].last_store_ms.map(|ms| ms + younger_ms);
        assert_eq!(
            plan(&segments, &[disk(0, 10)], requested()).delete_count == 1,
            expired,
            "{younger_ms}"
        );
    }
}

#[test]
fn zero_retention_keeps_only_the_last_segment() {
    let options = Options::new().retention(Duration::ZERO);
    let plan = checked(&aged(&[0, 0, 0]), &[disk(0, 10)], &options, requested());
    assert_eq!(names(&plan), ["expired", "expired", "kept_last"]);
    let forever = Options::new().retention(Duration::MAX);
    assert_eq!(
        checked(&aged(&[1 << 20, 0]), &[disk(0, 10)], &forever, requested()).delete_count,
        0
    );
}

#[test]
fn clean_result_is_typed() {
    let young = plan(&aged(&[60, 3, 1]), &[disk(0, 82)], at_five());
    assert_eq!(names(&young), ["kept_young", "kept_not_oldest", "kept_last"]);
    let until_ms = NOW_MS + 12 * HOUR_MS;
    let age_ms = 60 * 3_600_000;
    let left_ms = 12 * 3_600_000;
    assert_eq!(young.decisions[0].reason, Reason::KeptYoung { age_ms, left_ms, until_ms });
    assert_eq!(young.decisions[0].to_string(), "0: kept: 2.5 days old, expires in 12.0 h");
    assert_eq!(young.decisions[1].to_string(), "100: kept: an earlier segment is kept");
    assert_eq!(young.decisions[2].to_string(), "200: kept: the last segment is never deleted");
    let idle = plan(&aged(&[96, 1]), &[disk(0, 10)], at_five());
    assert_eq!(names(&idle), ["kept_no_pressure", "kept_last"]);
    assert!(idle.decisions[0].to_string().contains("outside delete_hours"));
    let expired = plan(&aged(&[96, 1]), &[disk(0, 10)], requested());
    assert_eq!(expired.decisions[0].to_string(), "0: deleted: expired, 4.0 days old");
}

#[test]
fn forced_clean_removes_only_oldest_full_segments() {
    let segments = aged(&[2, 1, 0]);
    let full = [disk(0, 86)];
    let forced = plan(&segments, &full, at_five());
    assert_eq!(names(&forced), ["forced", "forced", "kept_last"]);
    let text = forced.decisions[0].to_string();
    assert_eq!(text, "0: deleted before it expired: disks are full, 2.0 h old");
    let off = Options::new().forced_clean(false);
    for percent in [86, 91, 100] {
        let plan = checked(&segments, &[disk(0, percent)], &off, requested());
        assert_eq!(names(&plan), ["kept_young", "kept_not_oldest", "kept_last"], "{percent}");
        let old = checked(&aged(&[80, 1, 0]), &[disk(0, percent)], &off, at_five());
        assert_eq!(names(&old), ["expired", "kept_young", "kept_last"], "{percent}");
    }
}

#[test]
fn single_segment_is_never_removed() {
    for percent in [10, 86, 100] {
        let plan = plan(&aged(&[1000]), &[disk(0, percent)], requested());
        assert_eq!(names(&plan), ["kept_last"], "{percent}");
    }
}

/// The usages are those of RocketMQ's tests.
#[test]
fn force_on_selects_any_or_all_disks() {
    let segments = aged(&[80, 1, 0]);
    let all = Options::new();
    let any = Options::new().force_on(Quantifier::Any);
    let rows = [
        (&all, [96, 3, 3], ["expired", "kept_young", "kept_last"]),
        (&all, [96, 80, 80], ["expired", "kept_young", "kept_last"]),
        (&all, [86, 86, 86], ["expired", "forced", "kept_last"]),
        (&all, [91, 91, 91], ["expired", "forced", "kept_last"]),
        (&any, [96, 3, 3], ["expired", "forced", "kept_last"]),
        (&any, [85, 3, 3], ["expired", "kept_young", "kept_last"]),
    ];
    for (options, percents, expected) in rows {
        let disks: Vec<_> = (0..3).map(|i| disk(i, percents[i as usize])).collect();
        assert_eq!(
            names(&checked(&segments, &disks, options, at_five())),
            expected,
            "{percents:?}"
        );
    }
}

/// Same case as in RocketMQ's `DefaultMessageStoreCleanFilesTest`: no segment has expired, and each
/// round deletes ten.
#[test]
fn forced_deletions_are_limited_per_round() {
    let fresh = aged(&[1; 55]);
    let first = plan(&fresh, &[disk(0, 99)], at_five());
    assert_eq!(
        (first.delete_count, names(&first)[10], names(&first)[11]),
        (10, "kept_round_limit", "kept_not_oldest")
    );
    // Expired segments are not limited, and do not count towards the limit.
    let mut mixed = aged(&[100; 20]);
    mixed.extend(
        aged(&[1; 30])
            .into_iter()
            .map(|segment| SegmentInfo { base: segment.base + 20 * LEN, ..segment }),
    );
    let plan = plan(&mixed, &[disk(0, 99)], at_five());
    assert_eq!(plan.delete_count, 30);
    assert_eq!((names(&plan)[19], names(&plan)[20]), ("expired", "forced"));
}

#[test]
fn forced_deletions_stop_when_enough_space_is_freed() {
    let mut segments = aged(&[5; 12]);
    segments.iter_mut().for_each(|segment| segment.allocated = 1000);
    let rows = [
        // From 86% to 84%: two segments of 1%.
        (86, 0, 2),
        // A segment in use frees no space yet.
        (86, 1, 3),
        // From 92% to 84%: eight segments.
        (92, 0, 8),
        (99, 0, 10),
    ];
    for (percent, held, deleted) in rows {
        segments.iter_mut().enumerate().for_each(|(i, segment)| segment.held = i < held);
        let plan = plan(&segments, &[disk(0, percent)], at_five());
        assert_eq!(plan.delete_count, deleted, "{percent}% {held} held");
    }
    // Deleting expired segments can free enough space.
    let mut older = aged(&[80, 80, 5, 1]);
    older.iter_mut().for_each(|segment| segment.allocated = 1000);
    assert_eq!(names(&plan(&older, &[disk(0, 86)], at_five()))[2], "kept_young");
}

/// Expired segments are deleted as expired even if only `force` is exceeded, so they do not count
/// towards the limit per round.
#[test]
fn expired_segments_are_deleted_when_only_force_is_exceeded() {
    let options =
        Options::new().clean_on(Quantifier::All).force_on(Quantifier::Any).max_forced_per_round(1);
    let plan = checked(&aged(&[90, 80, 2, 1, 0]), &[disk(0, 90), disk(1, 5)], &options, at_five());
    let expected = ["expired", "expired", "forced", "kept_round_limit", "kept_last"];
    assert_eq!(names(&plan), expected);
}

/// Other files fill it, so deleting segments would not help.
#[test]
fn full_root_disk_does_not_force_deletions() {
    let root = Directory { is_root: true, ..disk(9, 95) };
    let plan = plan(&aged(&[80, 1, 0]), &[disk(0, 10), root], at_five());
    assert_eq!(names(&plan), ["expired", "kept_young", "kept_last"]);
}

#[test]
fn a_root_full_of_indexes_forces_only_the_deletions_that_it_needs() {
    // Each segment has indexes that take a tenth of the disk.
    let root = Directory { is_root: true, deletable_index_bytes: 80_000, ..disk(9, 99) };
    let plan = plan(&aged(&[8, 7, 6, 5, 4, 3, 2, 1, 0]), &[disk(0, 10), root], at_five());
    assert_eq!(names(&plan)[..3], ["forced", "forced", "kept_young"]);
}

#[test]
fn retention_removes_prefix_only() {
    let plan = plan(&aged(&[1, 100, 100, 0]), &[disk(0, 80)], requested());
    assert_eq!(names(&plan), ["kept_young", "kept_not_oldest", "kept_not_oldest", "kept_last"]);
}

/// Age depends on the time of the last record. The file's modification time is not even an input.
#[test]
fn retention_ignores_mtime() {
    let mut segments = aged(&[100, 0]);
    segments[0].held = true;
    let plan = plan(&segments, &[disk(0, 10)], requested());
    assert_eq!(plan.decisions[0].reason, Reason::Expired { age_ms: 100 * 3_600_000 });
}

#[test]
fn held_segment_does_not_block_cleaning() {
    let mut segments = aged(&[100, 90, 0]);
    segments[0].held = true;
    segments[2].held = true;
    let plan = plan(&segments, &[disk(0, 10)], requested());
    assert_eq!(names(&plan), ["expired", "expired", "kept_last"]);
    let text = plan.decisions[0].to_string();
    assert!(text.ends_with("its file is removed when readers release it"), "{text}");
    assert!(!plan.decisions[2].to_string().contains("release"));
}

#[test]
fn times_in_the_future_do_not_stop_retention() {
    let years = 24 * 365 * 30;
    let rows = [
        (vec![-years, 100, 90, 1], vec!["expired", "expired", "expired", "kept_last"]),
        (vec![100, -years, -years, 90, 1], vec!["expired"; 4]),
        (vec![-years, 10, 1], vec!["kept_young", "kept_not_oldest", "kept_last"]),
        // No valid time is known, so nothing is deleted.
        (vec![-years, -years], vec!["kept_young", "kept_last"]),
    ];
    for (hours, expected) in rows {
        let found = plan(&aged(&hours), &[disk(0, 10)], requested());
        assert_eq!(names(&found)[..expected.len()], expected, "{hours:?}");
    }
}

/// Covers a clock that was decades behind when a segment was written, and one that is behind now.
#[test]
fn times_in_the_past_expire_no_other_segments() {
    let decades = NOW_MS / HOUR_MS;
    let found = plan(&aged(&[5, 4, decades, 1]), &[disk(0, 80)], requested());
    assert_eq!(names(&found), ["kept_young", "kept_not_oldest", "kept_not_oldest", "kept_last"]);
    let earlier = Round { now_ms: NOW_MS - 1000 * HOUR_MS, ..requested() };
    assert_eq!(plan(&aged(&[100, 90, 0]), &[disk(0, 10)], earlier).delete_count, 0);
    for now_ms in [i64::MIN, 0, i64::MAX] {
        for stored_ms in [i64::MIN, -1, 0, i64::MAX] {
            let mut segments = aged(&[0, 0]);
            segments[0].last_store_ms = Some(stored_ms);
            let _ = plan(&segments, &[disk(0, 10)], Round { now_ms, ..requested() });
        }
    }
}

#[test]
fn unknown_time_is_replaced_by_that_of_the_next_segment() {
    let mut segments = aged(&[0, 100, 0, 0]);
    segments[0].last_store_ms = None;
    assert_eq!(plan(&segments, &[disk(0, 10)], requested()).delete_count, 2);
    for segment in &mut segments {
        segment.last_store_ms = None;
    }
    let undated = plan(&segments, &[disk(0, 10)], requested());
    assert_eq!(names(&undated)[0], "kept_undated");
    let forced = plan(&segments, &[disk(0, 86)], requested());
    assert_eq!(forced.decisions[0].reason, Reason::Forced { age_ms: None });
}

#[test]
fn read_only_directories_keep_segments_offline_ones_do_not() {
    let mut segments = aged(&[100, 90, 80, 0]);
    segments[1].directory = 1;
    let other = disk(1, 10);
    let rows = [
        (Directory { role: Role::Draining, ..other.clone() }, vec!["expired"; 3]),
        (Directory { offline: Some("x".into()), usage: None, ..other.clone() }, vec!["expired"; 3]),
        (
            Directory { role: Role::ReadOnly, ..other },
            vec!["expired", "kept_read_only", "kept_not_oldest", "kept_last"],
        ),
    ];
    for (directory, expected) in rows {
        let found = plan(&segments, &[disk(0, 10), directory.clone()], requested());
        assert_eq!(names(&found)[..expected.len()], expected, "{directory:?}");
    }
    segments[0].directory = 7;
    assert_eq!(
        plan(&segments, &[disk(0, 10)], requested()).delete_count,
        3,
        "a segment in an unknown directory is deleted"
    );
}

/// Returns a cursor that has not acknowledged the record at `from`.
fn holder(from: u64, max_age_ms: Option<u64>, max_bytes: Option<u64>) -> Holder {
    let reason = Reason::KeptForCursor { topic: "orders".into(), cursor: "billing".into() };
    Holder { reason, from: Position::new(from), max_age_ms, max_bytes, part: 0 }
}

#[test]
fn cursor_keeps_unacknowledged_segments_within_its_limits() {
    let segments = aged(&[100, 90, 80, 1]);
    let hours = |hours: u64| Some(hours * HOUR_MS.unsigned_abs());
    let rows = [
        (vec![], 3),
        (vec![holder(0, None, None)], 0),
        (vec![holder(99, None, None)], 0),
        (vec![holder(100, None, None)], 1),
        (vec![holder(250, None, None)], 2),
        (vec![holder(300, None, None)], 3),
        (vec![holder(0, hours(100), None)], 0),
        (vec![holder(0, hours(99), None)], 1),
        (vec![holder(0, None, Some(301))], 0),
        (vec![holder(0, None, Some(300))], 1),
        (vec![holder(0, hours(99), Some(200))], 2),
        (vec![holder(250, None, None), holder(100, None, None)], 1),
    ];
    for percent in [10, 99] {
        for (holders, deleted) in &rows {
            let plan = plan(&segments, &[disk(0, percent)], Round { holders, ..requested() });
            let what = format!("{percent} % {holders:?}");
            // At 99%, unexpired segments would be deleted, too, but only the last one has not
            // expired.
            assert_eq!(plan.delete_count, *deleted, "{what}");
            let first_kept = &plan.decisions[*deleted].reason;
            assert_eq!(first_kept.name() == "kept_for_cursor", *deleted < 3, "{what}");
        }
    }
    let round = Round { holders: &rows[1].0, ..requested() };
    let young = plan(&aged(&[1, 0]), &[disk(0, 10)], round.clone());
    assert_eq!(names(&young), ["kept_young", "kept_last"]);
    let held = plan(&segments, &[disk(0, 10)], round);
    assert_eq!(held.decisions[0].text, "kept: held by cursor billing of topic orders");
}
