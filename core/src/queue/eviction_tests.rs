use std::collections::BTreeSet;

use super::*;

fn eviction_context(acknowledged: u64, reading: &[u64], writing: u64, max: u64) -> EvictionContext {
    EvictionContext { acknowledged, reading: reading.to_vec(), writing, max }
}

/// A queue's mappings as the eviction order alone determines them. A segment is mapped on demand;
/// if the maximum is reached, others are evicted first.
struct Model {
    mapped: BTreeSet<u64>,
    peak: usize,
}

impl Model {
    fn new() -> Self {
        Self { mapped: BTreeSet::new(), peak: 0 }
    }

    /// Maps `number`. Never evicts the segments in `held`. Returns false if all mappings are held.
    fn map_segment(
        &mut self,
        number: u64,
        eviction_context: &EvictionContext,
        held: &[u64],
    ) -> bool {
        if !self.mapped.contains(&number) && self.mapped.len() as u64 >= eviction_context.max {
            self.evict(eviction_context, held);
        }
        if !self.mapped.contains(&number) && self.mapped.len() as u64 >= eviction_context.max {
            return false;
        }
        self.mapped.insert(number);
        self.peak = self.peak.max(self.mapped.len());
        true
    }

    fn evict(&mut self, eviction_context: &EvictionContext, held: &[u64]) {
        let mut order: Vec<u64> = self.mapped.iter().copied().collect();
        order.sort_by_key(|&number| eviction_context.rank(number));
        for number in order {
            let least = if eviction_context.rank(number) == Rank::Near {
                eviction_context.max - 1
            } else {
                eviction_context.keep()
            };
            if self.mapped.len() as u64 <= least {
                break;
            }
            if !held.contains(&number) {
                self.mapped.remove(&number);
            }
        }
    }
}

/// Twenty records of 2200 bytes in segments of 4096 bytes, at most eight mappings, no reader. In
/// the same test, SkyWalking Satellite's queue drops to five mappings at the end.
#[test]
fn number_of_mappings_follows_golden_trace() {
    let mut model = Model::new();
    let mut trace = Vec::new();
    for record in 1..=20_u64 {
        let last = (record * 2216 - 1) / 4096;
        for number in (record - 1) * 2216 / 4096..=last {
            assert!(model.map_segment(number, &eviction_context(0, &[], number, 8), &[number]));
        }
        trace.push(model.mapped.len());
    }
    assert_eq!(trace, [1, 2, 2, 3, 3, 4, 4, 5, 5, 6, 6, 7, 8, 8, 6, 6, 7, 7, 8, 8]);
}

/// Records that span several segments, with the writer far ahead of the reader. Satellite's queue
/// loops forever here, since it never evicts the middle segments of a record.
#[test]
fn long_records_far_from_writer_are_mapped() {
    for max in [4, 6, 8, 10] {
        for len in [1, 2, 3, 6, 12] {
            let mut model = Model::new();
            let mut reading = 0;
            let mut writing = 0;
            let mut step = |model: &mut Model, reads: bool, writes: bool| {
                for _ in 0..if writes { len } else { 0 } {
                    let now = eviction_context(reading, &[reading], writing, max);
                    assert!(
                        model.map_segment(writing, &now, &[writing, reading]),
                        "{max} maps, {len}"
                    );
                    writing += 1;
                }
                for _ in 0..if reads { len } else { 0 } {
                    let now = eviction_context(reading, &[reading], writing, max);
                    assert!(
                        model.map_segment(reading, &now, &[reading, writing]),
                        "{max} maps, {len}"
                    );
                    reading += 1;
                }
            };
            (0..40).for_each(|_| step(&mut model, false, true));
            (0..10).for_each(|_| step(&mut model, true, false));
            (0..30).for_each(|_| step(&mut model, true, true));
            assert_eq!(model.peak as u64, max, "{max} maps, records of {len} segments");
        }
    }
}

/// Satellite's queue evicts mappings even if the requested segment is mapped.
#[test]
fn mapped_segment_causes_no_eviction() {
    let mut model = Model::new();
    let now = eviction_context(0, &[], 4, 4);
    (0..4).for_each(|number| assert!(model.map_segment(number, &now, &[])));
    let before = model.mapped.clone();
    assert!(model.map_segment(2, &now, &[]));
    assert_eq!(model.mapped, before);
}

/// Satellite's queue waits forever if all mappings are in use.
#[test]
fn mapping_fails_if_all_are_held() {
    let mut model = Model::new();
    let now = eviction_context(0, &[0, 1, 2], 3, 4);
    (0..4).for_each(|number| assert!(model.map_segment(number, &now, &[])));
    assert!(!model.map_segment(9, &now, &[0, 1, 2, 3]));
}

/// Satellite's queue considers only the segments before the writer.
#[test]
fn eviction_order_is_acknowledged_written_far_near() {
    let now = eviction_context(20, &[20, 30], 90, 8);
    let mut all: Vec<u64> = vec![19, 12, 20, 21, 30, 31, 40, 60, 82, 89, 90, 11];
    all.sort_by_key(|&number| now.rank(number));
    assert_eq!(all[..4], [12, 19, 89, 82]);
    assert_eq!(all[4..7], [60, 40, 11]);
    assert!(all[7..].iter().all(|&number| now.rank(number) == Rank::Near), "{all:?}");
}

#[test]
fn one_pass_evicts_almost_half_of_the_mappings() {
    for (max, keep) in [(4, 3), (5, 4), (6, 4), (8, 5), (10, 6), (64, 33)] {
        assert_eq!(eviction_context(0, &[], 0, max).keep(), keep, "{max}");
    }
}
