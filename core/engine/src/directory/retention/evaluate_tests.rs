//! Tests of which directories are writable, when cleaning is needed, and when appends are refused.

use super::*;
use crate::options::{Quantifier, Role, Thresholds};

/// The reasons to refuse appends, as they begin in the message.
const NOT_WRITABLE: Option<&str> = Some("no directory is writable");
const DISKS_FULL: Option<&str> = Some("disks exceeded the refuse threshold");
const ROOT_FULL: Option<&str> = Some("the disk of the root exceeded the refuse threshold");

const WAY_OUT: &str = " (free space or add a directory; on a disk that other programs use too, set \
                       the option capacity, or thresholds such as \
                       clean:4GiB,force:2GiB,refuse:1GiB)";

/// Returns a writable directory on a disk of its own of 10,000 bytes, `percent` of which are used.
fn disk(name: &str, percent: u64) -> Directory {
    Directory {
        device: name.bytes().fold(0, |device, byte| device * 256 + u64::from(byte)),
        usage: Usage::new(percent * 100, 10_000 - percent * 100),
        ..Directory::new(0, format!("/{name}"), Role::ReadWrite)
    }
}

/// Returns an offline directory.
fn offline(name: &str) -> Directory {
    Directory { offline: Some("unmounted".into()), device: 0, usage: None, ..disk(name, 0) }
}

/// Returns a directory of unknown usage.
fn unreadable(name: &str) -> Directory {
    Directory { usage: None, ..disk(name, 0) }
}

/// Returns a directory with another role.
fn with_role(role: Role, name: &str, percent: u64) -> Directory {
    Directory { role, ..disk(name, percent) }
}

/// Returns the root directory.
fn root(percent: u64) -> Directory {
    Directory { is_root: true, ..disk("root", percent) }
}

/// Returns the evaluation under the default options.
fn evaluation(directories: &[Directory]) -> Evaluation {
    evaluate(directories, &Options::new())
}

/// Returns the reason why appends are refused, if they are.
fn reason(evaluation: &Evaluation) -> Option<&str> {
    let message = evaluation.refused.as_ref()?.message();
    message
        .strip_prefix("appends are refused because ")?
        .split([':', '('])
        .next()
        .map(str::trim_end)
}

/// Appends are refused only if all writable disks of known usage are full.
#[test]
fn refuse_decision_table() {
    let draining = |percent| with_role(Role::Draining, "old", percent);
    let read_only = |percent| with_role(Role::ReadOnly, "cd", percent);
    let rows = [
        (vec![disk("a", 95), disk("b", 20)], None, vec![1]),
        (vec![disk("a", 91), disk("b", 95)], DISKS_FULL, vec![]),
        (vec![offline("a"), disk("b", 95)], DISKS_FULL, vec![]),
        (vec![offline("a"), disk("b", 20)], None, vec![1]),
        (vec![unreadable("a"), disk("b", 20)], None, vec![1]),
        (vec![unreadable("a"), disk("b", 95)], DISKS_FULL, vec![]),
        (vec![disk("a", 91)], DISKS_FULL, vec![]),
        (vec![disk("a", 90)], None, vec![0]),
        // Free space in a directory that receives no new segments does not help.
        (vec![disk("a", 91), draining(5)], DISKS_FULL, vec![]),
        (vec![disk("a", 91), read_only(5)], DISKS_FULL, vec![]),
        // Nor does it matter if such a directory is full.
        (vec![disk("a", 20), draining(99), read_only(99)], None, vec![0]),
        // No usage is known, so appends are accepted.
        (vec![unreadable("a"), unreadable("b")], None, vec![0, 1]),
        (vec![draining(5), read_only(5)], NOT_WRITABLE, vec![]),
        (vec![offline("a")], NOT_WRITABLE, vec![]),
        (vec![root(5)], NOT_WRITABLE, vec![]),
        (vec![], NOT_WRITABLE, vec![]),
    ];
    for (directories, refused, writable) in rows {
        let evaluation = evaluation(&directories);
        assert_eq!(reason(&evaluation), refused, "{directories:?}");
        assert_eq!(evaluation.writable, writable, "{directories:?}");
        assert_eq!(evaluation.pressures.len(), directories.len());
    }
}

/// RocketMQ selects directories in the same way.
#[test]
fn disks_above_force_are_skipped_unless_all_are() {
    let rows = [
        ([20, 20, 20], vec![0, 1, 2]),
        ([86, 20, 20], vec![1, 2]),
        ([85, 86, 20], vec![0, 2]),
        ([86, 86, 86], vec![0, 1, 2]),
        ([86, 91, 86], vec![0, 2]),
        ([91, 91, 86], vec![2]),
        ([91, 91, 91], vec![]),
    ];
    for (percents, writable) in rows {
        let disks = ["a", "b", "c"].into_iter().zip(percents).map(|(name, p)| disk(name, p));
        assert_eq!(evaluation(&disks.collect::<Vec<_>>()).writable, writable, "{percents:?}");
    }
}

/// Appends are refused exactly when the segment allocator has no directory to choose from.
#[test]
fn refuse_gate_uses_allocator_paths() {
    let percents = [10, 80, 86, 90, 91, 99];
    for a in percents {
        for b in percents {
            let evaluation =
                evaluation(&[disk("a", a), disk("b", b), with_role(Role::Draining, "c", 1)]);
            assert_eq!(evaluation.refused.is_some(), evaluation.writable.is_empty(), "{a} {b}");
        }
    }
}

#[test]
fn quantifiers_apply_to_each_threshold() {
    use Quantifier::{All, Any};
    let rows = [
        // usage of both disks in percent, quantifier of all thresholds, clean, force, refused
        ([76, 10], Any, true, false, false),
        ([76, 10], All, false, false, false),
        ([76, 76], All, true, false, false),
        ([86, 10], Any, true, true, false),
        ([86, 10], All, false, false, false),
        ([86, 86], All, true, true, false),
        ([91, 10], Any, true, true, true),
        ([91, 10], All, false, false, false),
        ([91, 86], All, true, true, false),
        ([91, 91], All, true, true, true),
    ];
    for (percents, on, clean, force, refused) in rows {
        let options = Options::new().clean_on(on).force_on(on).refuse_on(on);
        let found = evaluate(&[disk("a", percents[0]), disk("b", percents[1])], &options);
        let found = (found.clean, found.force, found.refused.is_some());
        assert_eq!(found, (clean, force, refused), "{percents:?} {on}");
    }
    let found = evaluate(&[disk("a", 91), disk("b", 10)], &Options::new().refuse_on(Any));
    assert!(found.force && found.refused.is_some(), "refused appends cause segments to be deleted");
    assert_eq!(found.writable, [1]);
}

#[test]
fn draining_but_not_read_only_directories_trigger_cleaning() {
    let rows = [
        (with_role(Role::Draining, "x", 80), true),
        (with_role(Role::ReadOnly, "x", 80), false),
        (offline("x"), false),
        (unreadable("x"), false),
    ];
    for (other, clean) in rows {
        assert_eq!(evaluation(&[disk("a", 10), other.clone()]).clean, clean, "{other:?}");
    }
}

/// Two directories on one file system share its usage and the stricter thresholds.
#[test]
fn directories_on_one_device_are_one_disk() {
    let strict = Thresholds { clean: 0.20, force: 0.30, refuse: 0.35, ..Thresholds::default() };
    let a = disk("a", 33);
    let b = Directory { device: a.device, thresholds: strict, ..disk("b", 33) };
    let found = evaluation(&[a.clone(), b.clone()]);
    assert_eq!(found.pressures, [Pressure::Force, Pressure::Force]);
    assert_eq!(found.writable, [0, 1]);
    // One known usage is enough for both, and the higher one counts.
    let unread = Directory { usage: None, ..a.clone() };
    assert_eq!(evaluation(&[unread, b.clone()]).pressures, [Pressure::Force; 2]);
    let later = Directory { usage: Usage::new(36, 64), ..a.clone() };
    assert_eq!(evaluation(&[later, b.clone()]).pressures, [Pressure::Refuse; 2]);
    // Previous pressure is shared, too: it applies to a directory that is added to the disk.
    let under = Directory { usage: Usage::new(29, 71), pressure: Pressure::Force, ..b.clone() };
    let joined = Directory { usage: Usage::new(295, 705), ..a.clone() };
    assert_eq!(evaluation(&[joined, under]).pressures, [Pressure::Force; 2]);
    // An offline directory is not on the disk.
    let offline_directory = Directory { offline: Some("unmounted".into()), ..b };
    assert_eq!(evaluation(&[a, offline_directory]).pressures, [Pressure::None; 2]);
}

/// The root's disk triggers cleaning and refusal by itself.
#[test]
fn root_path_over_refuse_blocks_append_with_reason() {
    let rows = [(75, false, None), (80, true, None), (90, true, None), (91, true, ROOT_FULL)];
    for (percent, clean, refused) in rows {
        let found = evaluation(&[disk("a", 20), disk("b", 20), root(percent)]);
        assert_eq!((found.clean, found.force), (clean, false), "{percent}");
        assert_eq!(reason(&found), refused, "{percent}");
        assert_eq!(found.writable, [0, 1]);
        if let Some(error) = found.refused {
            assert_eq!(error.path().unwrap().to_str(), Some("/root"));
            assert!(error.to_string().contains("root /root: 91.00% used"), "{error}");
        }
    }
    let unread = Directory { usage: None, ..root(0) };
    assert_eq!(reason(&evaluation(&[disk("a", 20), unread])), None);
}

/// A disk of 240 GB with 20 GB free.
#[test]
fn refuse_error_is_self_explaining() {
    let gb = 1_000_000_000;
    let full = Directory { usage: Usage::new(220 * gb, 20 * gb), ..disk("data", 0) };
    let error = evaluation(std::slice::from_ref(&full)).refused.unwrap();
    assert_eq!(error.kind(), ErrorKind::Full);
    assert_eq!(error.path().unwrap().to_str(), Some("/data"));
    assert_eq!(
        error.message().strip_suffix(WAY_OUT).unwrap(),
        "appends are refused because disks exceeded the refuse threshold: /data: 91.67% used, \
         20000000000 bytes free, refuse above 90.00%, accept again at 89.00%"
    );
    let others = [
        full,
        disk("b", 92),
        with_role(Role::Draining, "c", 3),
        with_role(Role::ReadOnly, "d", 3),
        offline("e"),
        unreadable("f"),
        root(91),
    ];
    let error = evaluation(&others).refused.unwrap();
    assert_eq!(
        error.message().strip_suffix(WAY_OUT).unwrap(),
        "appends are refused because disks exceeded the refuse threshold: \
         /data: 91.67% used, 20000000000 bytes free, refuse above 90.00%, accept again at 89.00%; \
         /b: 92.00% used, 800 bytes free, refuse above 90.00%, accept again at 89.00%; \
         /c is draining; /d is read-only; /e is offline; /f: usage unknown; \
         root /root: 91.00% used, 900 bytes free, refuse above 90.00%, accept again at 89.00%"
    );
    assert_eq!(error.path(), None);
}

#[test]
fn refusal_names_the_first_reason() {
    let rows = [
        (vec![disk("a", 91), root(10)], DISKS_FULL),
        (vec![disk("a", 10), root(91)], ROOT_FULL),
        (vec![disk("a", 91), root(91)], DISKS_FULL),
        (vec![with_role(Role::ReadOnly, "a", 10), root(10)], NOT_WRITABLE),
        (vec![offline("a"), root(10)], NOT_WRITABLE),
    ];
    for (directories, refused) in rows {
        let found = evaluation(&directories);
        assert_eq!(reason(&found), refused);
        assert_eq!(found.refused.unwrap().kind(), ErrorKind::Full);
    }
    let error = evaluation(&[with_role(Role::ReadOnly, "a", 99)]).refused.unwrap();
    assert_eq!(
        error.message(),
        "appends are refused because no directory is writable: /a is read-only (add a \
         directory, or make one writable)"
    );
}

#[test]
fn recovers_when_space_returns_without_reopen() {
    let mut directories = [disk("a", 50), disk("b", 50), root(50)];
    let mut refused = Vec::new();
    for percent in [80, 91, 99, 90, 89, 50, 91, 20] {
        for row in &mut directories {
            row.usage = Usage::new(percent, 100 - percent);
        }
        let evaluation = evaluation(&directories);
        for (row, pressure) in directories.iter_mut().zip(&evaluation.pressures) {
            row.pressure = *pressure;
        }
        refused.push(evaluation.refused.is_some());
    }
    assert_eq!(refused, [false, true, true, true, false, false, true, false]);
    // A reopened store has no previous pressure, so its first probe decides.
    assert_eq!(reason(&evaluation(&[disk("a", 90)])), None);
}

/// A directory of unknown usage neither triggers nor prevents cleaning and refusal.
#[test]
fn unknown_usage_is_ignored() {
    let found = evaluation(&[unreadable("a"), disk("b", 10), offline("c")]);
    assert_eq!((found.clean, found.force, reason(&found)), (false, false, None));
    let found = evaluation(&[offline("a"), unreadable("b"), disk("c", 95)]);
    assert!(
        found.clean && found.force && found.refused.is_some(),
        "the thresholds remain in effect"
    );
}

#[test]
fn probes_are_more_frequent_near_a_threshold() {
    let rows = [
        (10, 10_000),
        (72, 10_000),
        (74, 1000),
        (75, 1000),
        (80, 10_000),
        (84, 1000),
        (86, 1000),
        (95, 1000),
    ];
    for (percent, delay_ms) in rows {
        let disks = [disk("a", 10), disk("b", percent)];
        assert_eq!(probe_delay_ms(&disks, 10_000), delay_ms, "{percent}");
    }
    assert_eq!(probe_delay_ms(&[disk("a", 86)], 500), 100);
    assert_eq!(probe_delay_ms(&[disk("a", 86)], 50), 50);
    assert_eq!(probe_delay_ms(&[unreadable("a"), offline("b")], 10_000), 10_000);
}

#[test]
fn a_disk_without_room_for_a_segment_counts_as_above_force() {
    for (segment_len, force) in [(3000, false), (3001, true)] {
        let found = evaluation(&[Directory { segment_len, ..disk("a", 70) }]);
        assert_eq!((found.force, reason(&found)), (force, None), "{segment_len}");
    }
}

#[test]
fn with_a_capacity_only_the_capacity_forces_deletions() {
    const USED_UP: Option<&str> = Some("the capacity is used up");
    let rows = [
        // used bytes of 1000, segment length, usage of the disk, clean, force, refused
        (100, 10, 93, false, false, None),
        (100, 10, 97, true, false, None),
        (100, 10, 99, true, false, DISKS_FULL),
        (760, 10, 10, true, false, None),
        (860, 10, 10, true, true, None),
        (910, 10, 10, true, true, USED_UP),
        (5000, 10, 10, true, true, USED_UP),
        // Long segments reach the end of the capacity sooner.
        (710, 100, 10, true, true, None),
        (810, 100, 10, true, true, USED_UP),
    ];
    for (used_bytes, segment_len, percent, clean, force, refused) in rows {
        let capacity = Some(Capacity { used_bytes, segment_len, pressure: Pressure::None });
        let directories = [
            Directory { has_capacity: true, segment_len, ..disk("a", percent) },
            Directory { has_capacity: true, capacity, ..root(91) },
        ];
        let found = evaluate(&directories, &Options::new().capacity(1000));
        let what = format!("{used_bytes} {segment_len} {percent}");
        assert_eq!((found.clean, found.force, reason(&found)), (clean, force, refused), "{what}");
        assert_eq!(found.writable.is_empty(), refused.is_some(), "{what}");
    }
}

#[test]
fn the_root_forces_deletions_if_they_get_it_below_a_threshold() {
    let root =
        |percent, deletable_index_bytes| Directory { deletable_index_bytes, ..root(percent) };
    // The disks have 10,000 bytes.
    let rows =
        [(84, 8000, false), (86, 8000, true), (86, 300, false), (91, 50, false), (91, 300, true)];
    for (percent, bytes, force) in rows {
        let found = evaluation(&[disk("a", 20), root(percent, bytes)]);
        assert_eq!(found.force, force, "{percent} {bytes}");
    }
    for (percent, force) in [(86, false), (91, true)] {
        let root = root(percent, 2000);
        let beside = Directory { device: root.device, ..disk("b", percent) };
        assert_eq!(evaluation(&[disk("a", 20), beside, root]).force, force, "{percent}");
    }
    for (bytes, force) in [(2000, false), (8000, true)] {
        let found = evaluate(&[disk("a", 20), root(91, bytes)], &Options::new().capacity(1 << 30));
        assert_eq!(found.force, force, "{bytes}");
    }
}
