//! Limit on the number of mappings, with eviction of the least recently used one.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use crate::base::sync::Mutex;
use crate::disk::{Map, ReleaseOnFork, release_on_fork};
use crate::error::{Error, ErrorKind, Result};
use crate::segment::Segment;

/// Limits how many mappings a store or a record queue has at the same time. Thread-safe.
#[derive(Debug)]
pub struct Budget {
    max: usize,
    /// Number of mappings that exist or are being created. It is atomic because a segment, which
    /// releases its mapping when dropped, may be dropped while the lock of `mapped` is held.
    count: AtomicUsize,
    tick: AtomicU64,
    mapped: Mutex<Vec<Weak<Segment>>>,
    /// True if segments may no longer keep their mappings. Written under the lock of `mapped`.
    is_closed: AtomicBool,
}

impl ReleaseOnFork for Budget {
    fn release_in_child(&self) {
        let Some(mapped) = self.mapped.try_lock() else { return };
        mapped.iter().filter_map(Weak::upgrade).for_each(|segment| segment.abandon_map());
    }
}

impl Budget {
    /// Creates a budget of `max` mappings.
    #[must_use]
    pub fn new(max: usize) -> Arc<Self> {
        let budget = Arc::new(Self {
            max,
            count: AtomicUsize::new(0),
            tick: AtomicU64::new(0),
            mapped: Mutex::default(),
            is_closed: AtomicBool::new(false),
        });
        release_on_fork(Arc::<Self>::downgrade(&budget));
        budget
    }

    /// Unmaps all segments. From now on, a mapping exists only while a batch or slice uses it.
    pub(crate) fn close(&self) {
        let mut mapped = self.mapped.lock();
        self.is_closed.store(true, Ordering::Relaxed);
        mapped
            .drain(..)
            .filter_map(|segment| segment.upgrade())
            .for_each(|segment| segment.release_map());
    }

    /// Returns the number of existing mappings.
    #[must_use]
    pub fn in_use(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    /// Returns the number of registered segments, including dropped ones.
    pub fn registered(&self) -> usize {
        self.mapped.lock().len()
    }

    /// Returns a timestamp for the order of use. Each call returns a larger number.
    pub(super) fn tick(&self) -> u64 {
        self.tick.fetch_add(1, Ordering::Relaxed)
    }

    /// Reserves one mapping. If there is none left, evicts the least recently used one.
    ///
    /// # Errors
    /// `Full` if all mappings are in use by batches and slices.
    pub(super) fn reserve(&self) -> Result<()> {
        let grow = |count| (count < self.max).then_some(count + 1);
        while self.count.fetch_update(Ordering::AcqRel, Ordering::Relaxed, grow).is_err() {
            self.evict_one()?;
        }
        Ok(())
    }

    /// Reserves one mapping for the appender. Exceeds the limit if all mappings are in use, since
    /// readers must not block appends.
    pub(super) fn reserve_for_writing(&self) {
        if self.reserve().is_err() {
            self.count.fetch_add(1, Ordering::AcqRel);
        }
    }

    /// Registers `segment`, which was just mapped, as a candidate for eviction.
    pub(super) fn register(&self, segment: &Arc<Segment>) {
        let mut mapped = self.mapped.lock();
        if self.is_closed.load(Ordering::Relaxed) {
            return segment.release_map();
        }
        // A recycled segment passes its mapping on without an eviction and leaves a stale entry.
        if mapped.len() >= 2 * self.max {
            mapped.retain(|segment| segment.strong_count() > 0);
        }
        mapped.push(Arc::downgrade(segment));
    }

    /// Releases one mapping.
    pub(super) fn release(&self) {
        let before = self.count.fetch_sub(1, Ordering::AcqRel);
        assert!(before > 0, "more mappings were released than reserved");
    }

    /// Returns true if all mappings are taken.
    #[must_use]
    pub fn is_exhausted(&self) -> bool {
        self.in_use() >= self.max
    }

    fn evict_one(&self) -> Result<()> {
        if self.evict(|segment| segment.last_used(), |_| !self.is_exhausted()) {
            return Ok(());
        }
        Err(Error::new(ErrorKind::Full, "all mappings are in use; release a batch or slice")
            .with_limit(self.max as u64))
    }

    /// Evicts mappings, lowest rank first, until `is_done` returns true for the next one. Returns
    /// true if any was evicted or `is_done` returned true. Another thread may take the free mapping
    /// first, so the caller must check again. The mappings are unmapped together at the end; until
    /// then, the limit may be exceeded.
    pub fn evict<R: Ord + Copy>(
        &self,
        rank: impl Fn(&Segment) -> R,
        is_done: impl Fn(R) -> bool,
    ) -> bool {
        let mut mapped = self.mapped.lock();
        mapped.retain(|segment| segment.strong_count() > 0);
        // Compute each rank only once, since the values it depends on may change during the sort.
        let mut live: Vec<(R, Arc<Segment>)> = mapped
            .iter()
            .filter_map(Weak::upgrade)
            .map(|segment| (rank(&segment), segment))
            .collect();
        live.sort_by_key(|(rank, _)| *rank);
        let mut maps = Vec::new();
        let mut is_enough = false;
        for (rank, segment) in live {
            is_enough = is_done(rank);
            if is_enough {
                break;
            }
            if let Some(map) = segment.take_map_unless_held() {
                self.release();
                mapped.retain(|other| other.as_ptr() != Arc::as_ptr(&segment));
                maps.push(map);
            }
        }
        let has_evicted = !maps.is_empty();
        Map::unmap_all(maps);
        is_enough || has_evicted
    }
}
