//! All cursors of a store: open, list, copy, reset and delete them.

use spanlog_engine::error::Result;
use spanlog_engine::record::check_topic;

use crate::cursor::{
    CursorOffsets, CursorOptions, CursorQueue, CursorReport, Member, Origin, Seek, check_name,
};
use crate::store::LocalStore;

impl LocalStore {
    pub(crate) fn cursor(&self, topic: &str, name: &str, options: CursorOptions) -> Result<Member> {
        Member::open(&self.cursors, topic, name, options)
    }

    pub(crate) fn cursors(&self) -> Result<Vec<CursorReport>> {
        self.engine.check_open()?;
        let engine = &self.engine;
        let entries = self.cursors.all_current()?;
        if entries.is_empty() {
            return Ok(Vec::new());
        }
        let delayed = self.cursors.count_delayed()?;
        entries.iter().map(|entry| entry.view(engine).report(&delayed)).collect()
    }

    pub(crate) fn cursor_names(&self) -> Result<Vec<(String, String)>> {
        self.engine.check_open()?;
        self.cursors.names()
    }

    pub(crate) fn cursor_queues(&self, topic: &str, name: &str) -> Result<Vec<CursorQueue>> {
        self.engine.check_open()?;
        self.cursors.get_current(topic, name)?.view(&self.engine).queues()
    }

    pub(crate) fn configure_cursor(
        &self,
        topic: &str,
        name: &str,
        options: &CursorOptions,
    ) -> Result<()> {
        self.engine.begin_change()?;
        self.cursors.configure(topic, name, options, Origin::Configuration)
    }

    pub(crate) fn copy_cursor(&self, topic: &str, from: &str, to: &str) -> Result<()> {
        self.engine.begin_change()?;
        self.cursors.copy(topic, from, to)
    }

    pub(crate) fn reset_cursor(&self, topic: &str, name: &str, seek: Seek) -> Result<()> {
        self.engine.begin_change()?;
        self.cursors.reset(topic, name, seek)
    }

    pub(crate) fn delete_cursor(&self, topic: &str, name: &str) -> Result<()> {
        self.engine.begin_change()?;
        self.cursors.remove(topic, name)
    }

    pub(crate) fn set_cursors(&self, all: &[CursorOffsets]) -> Result<()> {
        self.engine.begin_change()?;
        for cursor in all {
            check_topic(&cursor.topic)?;
            check_name(&cursor.name)?;
            // Otherwise the ends of the queues would not include messages that were just appended.
            self.engine.index_topic(&cursor.topic)?;
        }
        for CursorOffsets { topic, name, offsets } in all {
            self.cursors.set_offsets(topic, name, offsets)?;
        }
        self.cursors.make_durable()
    }
}
