//! All cursors of a store: open, list, copy, reset and delete them.

use std::cell::LazyCell;

use spanlog_engine::base::offsets::QueueOffset;
use spanlog_engine::error::Result;
use spanlog_engine::record::check_topic;

use crate::cursor::{
    CursorOffsets, CursorOptions, CursorReport, CursorState, Member, Origin, Progress, Seek,
    check_name,
};
use crate::store::LocalStore;

impl LocalStore {
    pub(crate) fn cursor(&self, topic: &str, name: &str, options: CursorOptions) -> Result<Member> {
        Member::open(&self.cursors, topic, name, options)
    }

    pub(crate) fn cursors(&self) -> Result<Vec<CursorReport>> {
        self.engine.check_open()?;
        let engine = &self.engine;
        let delayed = LazyCell::new(|| self.cursors.count_delayed());
        let entries = self.cursors.all_current()?;
        entries.iter().map(|entry| entry.view(engine).report(&delayed)).collect()
    }

    pub(crate) fn configure_cursor(
        &self,
        topic: &str,
        name: &str,
        options: &CursorOptions,
    ) -> Result<()> {
        self.engine.check_writable()?;
        self.cursors.configure(topic, name, options, Origin::Configuration)
    }

    pub(crate) fn copy_cursor(&self, topic: &str, from: &str, to: &str) -> Result<()> {
        self.engine.check_writable()?;
        self.cursors.copy(topic, from, to)
    }

    pub(crate) fn reset_cursor(&self, topic: &str, name: &str, seek: Seek) -> Result<()> {
        self.engine.check_writable()?;
        self.cursors.reset(topic, name, seek)
    }

    pub(crate) fn delete_cursor(&self, topic: &str, name: &str) -> Result<()> {
        self.engine.check_writable()?;
        self.cursors.remove(topic, name)
    }

    pub(crate) fn set_cursors(&self, all: &[CursorOffsets]) -> Result<()> {
        // The consumer groups of a broker hold nothing, and many of them are no longer in use.
        let without_hold = CursorState { hold_bytes: Some(0), ..CursorState::default() };
        self.engine.check_writable()?;
        for cursor in all {
            check_topic(&cursor.topic)?;
            check_name(&cursor.name)?;
            // Otherwise the ends of the queues would not include messages that were just appended.
            self.engine.index_topic(&cursor.topic)?;
        }
        for CursorOffsets { topic, name, offsets } in all {
            let known = self.cursors.find(topic, name).map(|entry| entry.state().clone());
            let mut queues = Vec::new();
            for (&id, &offset) in offsets {
                let end = match self.engine.queues().find(topic, id) {
                    Some(queue) => queue.bounds().max,
                    None => QueueOffset::ZERO,
                };
                queues.push((id, Progress::new(offset.min(end).get())));
            }
            let queues = queues.into_iter().collect();
            let settings = known.unwrap_or_else(|| without_hold.clone());
            self.cursors.put(topic, name, CursorState { queues, ..settings })?;
        }
        self.cursors.make_durable()
    }
}
