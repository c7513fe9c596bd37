//! All cursors of a store: open, list, copy, reset and delete them.

use spanlog_engine::base::offsets::QueueOffset;
use spanlog_engine::error::Result;
use spanlog_engine::layout::with_remedy;
use spanlog_engine::record::check_topic;

use crate::cursor::{
    CursorOffsets, CursorOptions, CursorQueue, CursorReport, CursorState, Member, Progress, Seek,
    Settings, check_name, journal_path, read_cursors,
};
use crate::store::LocalStore;

impl LocalStore {
    pub(crate) fn cursor(&self, name: &str, topic: &str, options: CursorOptions) -> Result<Member> {
        Member::open(&self.cursors, name, topic, options)
    }

    pub(crate) fn cursors(&self) -> Result<Vec<CursorReport>> {
        self.engine.check_open()?;
        let engine = &self.engine;
        if engine.options.read_only {
            let path = journal_path(&engine.root);
            let cursors = read_cursors(engine.disk.as_ref(), &path).map_err(with_remedy)?;
            let report = |((topic, name), state): ((String, String), CursorState)| {
                CursorReport::of(engine, &topic, &name, state, false)
            };
            return cursors.into_iter().map(report).collect();
        }
        self.cursors.all()?.iter().map(|entry| entry.report(engine)).collect()
    }

    pub(crate) fn configure_cursor(
        &self,
        topic: &str,
        name: &str,
        options: &CursorOptions,
    ) -> Result<()> {
        self.engine.check_writable()?;
        self.cursors.configure(topic, name, options)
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
        self.put_cursors(all, |_, known| known.unwrap_or_else(|| without_hold.clone()))
    }

    /// Copies all cursors with their holds. They continue at their first unacknowledged message.
    pub(crate) fn copy_cursors_from(&self, source: &Self) -> Result<()> {
        let reports = source.cursors()?;
        let cursor = |report: &CursorReport| {
            let offset = |queue: &CursorQueue| (queue.queue, queue.acknowledged.get());
            let offsets = report.queues.iter().map(offset).collect();
            CursorOffsets { topic: report.topic.clone(), name: report.name.clone(), offsets }
        };
        let all: Vec<_> = reports.iter().map(cursor).collect();
        self.put_cursors(&all, |at, known| CursorState {
            hold_age_ms: reports[at].hold_age_ms,
            hold_bytes: reports[at].hold_bytes,
            settings: Settings {
                visibility_ms: Some(reports[at].visibility_ms),
                max_pending: Some(reports[at].max_pending),
                max_attempts: reports[at].max_attempts,
                by_priority: Some(reports[at].by_priority),
                ordered: Some(reports[at].ordered),
            },
            ..known.unwrap_or_default()
        })
    }

    /// Creates or replaces cursors. `settings` is called with the index of each, and its state if
    /// it exists.
    fn put_cursors(
        &self,
        all: &[CursorOffsets],
        settings: impl Fn(usize, Option<CursorState>) -> CursorState,
    ) -> Result<()> {
        self.engine.check_writable()?;
        for cursor in all {
            check_topic(&cursor.topic)?;
            check_name(&cursor.name)?;
        }
        // Otherwise the ends of the queues would not include messages that were just appended.
        self.engine.index_appended();
        for (at, CursorOffsets { topic, name, offsets }) in all.iter().enumerate() {
            let progress = |(&queue, &offset): (&u32, &u64)| {
                let end = self.engine.queues.find(topic, queue).map(|queue| queue.bounds().max);
                (queue, Progress::new(offset.min(end.map_or(0, QueueOffset::get))))
            };
            let known = self.cursors.find(topic, name).map(|entry| entry.state().clone());
            let queues = offsets.iter().map(progress).collect();
            self.cursors.put(topic, name, CursorState { queues, ..settings(at, known) })?;
        }
        self.cursors.flush()
    }
}
