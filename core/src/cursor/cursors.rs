//! [`Cursors`]: what the rest of a store sees of its cursors.

use std::fmt;
use std::sync::Arc;

use spanlog_engine::Engine;
use spanlog_engine::cleaner::Hold;
use spanlog_engine::error::Result;
use spanlog_engine::record::Message;
use spanlog_engine::retention::Holder;

use crate::cursor::counters::CursorCounters;
use crate::cursor::registry::CursorRegistry;

/// Appends a message, and returns when it is as safe as the store can make it.
pub type AppendDurable = Box<dyn Fn(&Message<'_>) -> Result<()> + Send + Sync>;

/// What the cursors of an open store share. Thread-safe.
pub struct Cursors {
    pub(super) engine: Arc<Engine>,
    pub registry: CursorRegistry,
    pub counters: CursorCounters,
    /// Appends dead letters.
    pub(super) append_durable: AppendDurable,
}

impl Cursors {
    pub fn new(
        engine: &Arc<Engine>,
        registry: CursorRegistry,
        append_durable: AppendDurable,
    ) -> Self {
        let counters = CursorCounters::default();
        Self { engine: Arc::clone(engine), registry, counters, append_durable }
    }
}

impl Hold for Cursors {
    fn holders(&self) -> Vec<Holder> {
        // Otherwise the cursors would not hold messages that were just appended.
        self.engine.index_appended();
        self.registry.holders(&self.engine.queues, self.engine.log.start())
    }
}

impl fmt::Debug for Cursors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.registry.fmt(f)
    }
}
