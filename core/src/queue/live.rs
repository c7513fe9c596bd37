//! The options of a queue that can change while it is open.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use spanlog_engine::base::sync::RwLock;

use crate::queue::options::{OnFull, QueueDurability, QueueOptions};

/// The options in force, and copies of those that each push needs, which take no lock. They change
/// while the tail is locked.
#[derive(Debug, Default)]
pub struct LiveOptions {
    options: RwLock<QueueOptions>,
    segments: AtomicU64,
    record_limit: AtomicU64,
    has_interval: AtomicBool,
    is_group: AtomicBool,
    is_each: AtomicBool,
    drops_oldest: AtomicBool,
    blocks: AtomicBool,
}

impl LiveOptions {
    pub fn new(options: &QueueOptions) -> Self {
        let live = Self::default();
        live.set(options.clone());
        live
    }

    pub fn set(&self, options: QueueOptions) {
        let order = Ordering::Relaxed;
        self.segments.store(options.segments(), order);
        self.record_limit.store(options.record_limit(), order);
        let has_interval = matches!(options.durability, QueueDurability::Async { .. });
        self.has_interval.store(has_interval, order);
        self.is_group.store(options.durability == QueueDurability::Group, order);
        self.is_each.store(options.durability == QueueDurability::Each, order);
        self.drops_oldest.store(options.on_full == OnFull::DropOldest, order);
        self.blocks.store(matches!(options.on_full, OnFull::Block(_)), order);
        *self.options.write() = options;
    }

    pub fn options(&self) -> QueueOptions {
        self.options.read().clone()
    }

    pub fn durability(&self) -> QueueDurability {
        self.options.read().durability
    }

    pub fn on_full(&self) -> OnFull {
        self.options.read().on_full
    }

    /// Returns the maximum number of segment files.
    #[inline]
    pub fn segments(&self) -> u64 {
        self.segments.load(Ordering::Relaxed)
    }

    /// Returns the maximum length of a body.
    #[inline]
    pub fn record_limit(&self) -> u64 {
        self.record_limit.load(Ordering::Relaxed)
    }

    #[inline]
    pub fn has_interval(&self) -> bool {
        self.has_interval.load(Ordering::Relaxed)
    }

    #[inline]
    pub fn is_group(&self) -> bool {
        self.is_group.load(Ordering::Relaxed)
    }

    #[inline]
    pub fn is_each(&self) -> bool {
        self.is_each.load(Ordering::Relaxed)
    }

    #[inline]
    pub fn drops_oldest(&self) -> bool {
        self.drops_oldest.load(Ordering::Relaxed)
    }

    /// Returns true if a push to a full queue waits.
    #[inline]
    pub fn blocks(&self) -> bool {
        self.blocks.load(Ordering::Relaxed)
    }
}
