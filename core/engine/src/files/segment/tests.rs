//! Tests of the mapping budget, the list of segments and single segments.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use super::*;
use crate::base::offsets::Position;
use crate::base::sync::RwLock;
use crate::disk::{Access, Disk, MemDisk};
use crate::error::{ErrorKind, Result};
use crate::files::segment::name::segment_name;

const LEN: u64 = 4096;

/// Creates a segment of [`LEN`] bytes in `/d`.
fn segment(disk: &Arc<MemDisk>, budget: &Arc<Budget>, base: u64) -> Arc<Segment> {
    let dir = Path::new("/d");
    let path = dir.join(segment_name(Position::new(base)));
    disk.make_dir(dir).unwrap();
    disk.create_reserved(dir, LEN).unwrap().link(&path).unwrap();
    let disk = Arc::clone(disk) as Arc<dyn Disk>;
    let location =
        SegmentLocation { base: Position::new(base), len: LEN, allocated: LEN, path, directory: 0 };
    Arc::new(Segment::existing(&disk, budget, location, Access::Read))
}

fn segments(max_maps: usize, bases: &[u64]) -> (Arc<Budget>, Vec<Arc<Segment>>) {
    let disk = Arc::new(MemDisk::new());
    let budget = Budget::new(max_maps);
    let segments = bases.iter().map(|&base| segment(&disk, &budget, base)).collect();
    (budget, segments)
}

fn numbered(count: u64) -> Vec<u64> {
    (0..count).map(|number| number * LEN).collect()
}

/// Checks the positions of the segments in `found`.
#[track_caller]
fn check(found: &[Arc<Segment>], bases: &[u64]) {
    let found: Vec<_> = found.iter().map(|segment| segment.base().get()).collect();
    assert_eq!(found, bases);
}

fn kind<T>(outcome: Result<T>) -> Option<ErrorKind> {
    outcome.err().map(|error| error.kind())
}

// The budget.

#[test]
fn number_of_mappings_is_limited() {
    let (budget, segments) = segments(3, &numbered(10));
    for _ in 0..3 {
        for segment in &segments {
            segment.map().unwrap();
            assert!(budget.in_use() <= 3);
        }
    }
    assert_eq!(budget.in_use(), 3);
}

#[test]
fn least_recently_used_mapping_is_evicted() {
    let (_, segments) = segments(3, &numbered(4));
    let maps: Vec<_> = segments[..3].iter().map(|s| Arc::downgrade(&s.map().unwrap())).collect();
    segments[0].map().unwrap();
    segments[3].map().unwrap();
    let alive: Vec<_> = maps.iter().map(|map| map.strong_count() > 0).collect();
    assert_eq!(alive, [true, false, true]);
}

#[test]
fn mappings_in_use_are_not_evicted() {
    let (budget, segments) = segments(3, &numbered(10));
    let held: Vec<_> = segments[..2].iter().map(|segment| segment.map().unwrap()).collect();
    for segment in &segments[2..] {
        segment.map().unwrap();
    }
    assert!(Arc::ptr_eq(&held[0], &segments[0].map().unwrap()));
    assert!(Arc::ptr_eq(&held[1], &segments[1].map().unwrap()));
    assert!(segments[0].is_held() && !segments[9].is_held());
    assert_eq!(budget.in_use(), 3);
}

#[test]
fn mapping_fails_while_all_are_in_use() {
    let (budget, segments) = segments(2, &numbered(3));
    let mut held: Vec<_> = segments[..2].iter().map(|segment| segment.map().unwrap()).collect();
    let refused = segments[2].map().unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Full);
    assert_eq!(budget.in_use(), 2);
    segments[0].map().expect("the segment is already mapped");
    held.pop();
    segments[2].map().expect("a map was released");
    assert_eq!(budget.in_use(), 2);
}

#[test]
fn dropped_segment_releases_its_mapping() {
    let (budget, mut segments) = segments(1, &numbered(2));
    let map = segments[0].map().unwrap();
    drop(segments.remove(0));
    assert_eq!(budget.in_use(), 0);
    segments[0].map().expect("a mapping held by a reader is not counted");
    assert_eq!(map.len_bytes(), LEN);
}

/// A batch keeps a snapshot of all segments. If removed segments kept their mappings, their disk
/// space would stay allocated while any batch exists, and retention would delete more and more.
#[test]
fn removed_segment_in_snapshot_releases_its_mapping() {
    let (budget, segments) = segments(2, &numbered(2));
    let held = segments[1].map().unwrap();
    segments[0].map().unwrap();
    for segment in &segments {
        segment.remove().unwrap();
    }
    assert_eq!(budget.in_use(), 1, "a reader holds the other mapping");
    assert!(segments[1].is_held() && !segments[1].unmap_if_unused());
    drop(held);
    assert!(segments[1].unmap_if_unused());
    assert_eq!(budget.in_use(), 0);
}

#[test]
fn failed_mapping_does_not_use_the_budget() {
    let (budget, segments) = segments(1, &numbered(2));
    segments[0].remove().unwrap();
    for _ in 0..3 {
        assert_eq!(kind(segments[0].map()), Some(ErrorKind::Gone));
        assert_eq!(budget.in_use(), 0);
    }
    segments[1].map().unwrap();
}

/// With three threads that hold at most one mapping each, a budget of four is never exhausted.
#[test]
fn budget_is_shared_by_threads() {
    let (budget, segments) = segments(4, &numbered(16));
    let read = |seed: usize| {
        for round in 0..4000 {
            let map = segments[(round * 7 + seed * 5) % 16].map().expect("a mapping is available");
            assert!(budget.in_use() <= 4);
            assert_eq!(map.len_bytes(), LEN);
        }
    };
    thread::scope(|scope| {
        for seed in 0..3 {
            scope.spawn(move || read(seed));
        }
    });
}

// The list of segments.

#[test]
fn lookup_across_gap() {
    let (_, segments) = segments(1, &[4096, 8192, 20480]);
    let snapshot = SegmentList::new(segments);
    let base = |found: Option<&Arc<Segment>>| found.map(|segment| segment.base().get());
    let rows = [
        // position, result of find(), result of from()
        (0, None, Some(4096)),
        (4095, None, Some(4096)),
        (4096, Some(4096), Some(4096)),
        (8191, Some(4096), Some(4096)),
        (8192, Some(8192), Some(8192)),
        (12287, Some(8192), Some(8192)),
        (12288, None, Some(20480)),
        (20479, None, Some(20480)),
        (20480, Some(20480), Some(20480)),
        (24575, Some(20480), Some(20480)),
        (24576, None, None),
        (u64::MAX, None, None),
    ];
    for (position, covers, leads) in rows {
        let position = Position::new(position);
        assert_eq!(base(snapshot.find(position)), covers, "{position}");
        assert_eq!(base(snapshot.from(position)), leads, "{position}");
    }
    assert_eq!(base(snapshot.last()), Some(20480));
}

#[test]
fn gaps_include_both_ends_of_the_range() {
    let at = Position::new;
    let (_, segments) = segments(1, &[4096, 8192, 20480]);
    let snapshot = SegmentList::new(segments);
    let gap = at(12288)..at(20480);
    assert_eq!(snapshot.gaps(), std::slice::from_ref(&gap));
    let rows = [
        (4096..24576, vec![gap.clone()]),
        (0..24000, vec![at(0)..at(4096), gap.clone()]),
        (4096..30000, vec![gap, at(24576)..at(30000)]),
    ];
    for (range, gaps) in rows {
        assert_eq!(snapshot.gaps_in(at(range.start)..at(range.end)), gaps, "{range:?}");
    }
    let empty = SegmentList::default();
    assert_eq!(empty.gaps_in(at(0)..at(0)), []);
    assert_eq!(empty.gaps_in(at(0)..at(10)), [at(0)..at(10)]);
    assert_eq!(empty.gaps(), []);
}

#[test]
fn only_whole_segments_are_removed_from_list() {
    let rows: [(u64, &[u64], &[u64]); 6] = [
        // position, removed by remove_before(), removed by remove_after()
        (0, &[], &[0, 4096, 8192]),
        (1, &[], &[4096, 8192]),
        (4095, &[], &[4096, 8192]),
        (4096, &[0], &[4096, 8192]),
        (8193, &[0, 4096], &[]),
        (99999, &[0, 4096, 8192], &[]),
    ];
    for (position, removed_before, removed_after) in rows {
        let list = || SegmentList::new(segments(1, &numbered(3)).1);
        check(&list().remove_before(Position::new(position)), removed_before);
        check(&list().remove_after(Position::new(position)), removed_after);
        let mut list = list();
        let before = list.clone();
        list.remove_before(Position::new(position));
        assert_eq!(before.segments().len(), 3, "a snapshot does not change");
        assert_eq!(list.segments().len(), 3 - removed_before.len());
    }
}

#[test]
#[should_panic(expected = "in order and do not overlap")]
fn overlapping_segments_panic() {
    let (_, segments) = segments(1, &[0, 4096]);
    let mut list = SegmentList::new(segments);
    let (_, duplicate) = self::segments(1, &[4096]);
    list.push(Arc::clone(&duplicate[0]));
}

/// A lookup returns only segments that contain the position.
#[test]
fn lookup_during_removal_of_segments() {
    let (_, mut all) = segments(1, &numbered(400));
    let later = all.split_off(20);
    let list = RwLock::new(SegmentList::new(all));
    let ended = AtomicBool::new(false);
    thread::scope(|scope| {
        for reader in 0..2 {
            let list = &list;
            let ended = &ended;
            scope.spawn(move || {
                let mut position = reader * 31;
                while !ended.load(Ordering::Relaxed) {
                    position = (position + 1237) % (400 * LEN);
                    let found = list.read().clone().find(Position::new(position)).cloned();
                    assert!(found.is_none_or(|segment| segment.covers(Position::new(position))));
                }
            });
        }
        for segment in later {
            let start = Position::new(segment.base().get() - 19 * LEN);
            list.write().push(segment);
            assert_eq!(list.write().remove_before(start).len(), 1);
        }
        ended.store(true, Ordering::Relaxed);
    });
}

// A single segment.

#[test]
fn externally_changed_file_is_reported() {
    let disk = Arc::new(MemDisk::new());
    let budget = Budget::new(2);
    let short = segment(&disk, &budget, 0);
    let lost = segment(&disk, &budget, LEN);
    disk.truncate(short.path(), 100).unwrap();
    let error = short.map().unwrap_err();
    assert_eq!((error.kind(), error.offset()), (ErrorKind::Corrupt, Some(100)));
    disk.lose(lost.path());
    let error = lost.map().unwrap_err();
    assert_eq!((error.kind(), error.range()), (ErrorKind::Offline, Some(LEN..2 * LEN)));
    lost.remove().expect("a missing file is not an error");
    assert_eq!(kind(lost.map()), Some(ErrorKind::Gone));
    assert_eq!(budget.in_use(), 0);
}

/// Each entry keeps the memory of its segment.
#[test]
fn a_large_budget_lets_go_of_dropped_segments() {
    let disk = Arc::new(MemDisk::new());
    let budget = Budget::new(1024);
    for number in 0..100 {
        segment(&disk, &budget, number * LEN).map().unwrap();
    }
    assert!(budget.registered() <= 4);
}
