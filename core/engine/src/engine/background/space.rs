//! Notices when a store runs out of space, and when it has space again.
//!
//! A refused append clears the directories' space signal. The probe step sets it again.

use std::sync::Arc;

use crate::base::counters::count;
use crate::base::offsets::Position;
use crate::directory::Meter;
use crate::directory::retention::Pressure;
use crate::engine::Engine;
use crate::engine::background::{Next, ROUND_INTERVAL, Step};
use crate::error::{Error, ErrorKind};
use crate::files::{JOURNAL_SUCCESSOR, private_dir};

/// The longest time between two probes while a writer waits for space, in milliseconds.
const REFUSED_PROBE_MS: u64 = 1000;

/// Returns the step that checks and measures the disks, and moves the end of the log off a sick
/// one. It has a timer of its own, so that slow deletions do not delay it.
pub fn probe_step(engine: Arc<Engine>) -> Step {
    Box::new(move |now_ms| {
        engine.adopt_returned();
        let mut delay_ms = engine.probe();
        if engine.directories.space().needed().is_some() {
            delay_ms = delay_ms.min(REFUSED_PROBE_MS);
        }
        engine.log.evacuate_last();
        engine.log.forget_removed_files();
        Ok(Next::At(now_ms.saturating_add_unsigned(delay_ms)))
    })
}

/// Space that a directory or the last part of a file takes.
const BLOCK_BYTES: u64 = 4096;

impl Meter for Engine {
    fn store_bytes(&self) -> u64 {
        Self::store_bytes(self)
    }
}

impl Engine {
    /// Returns the space that the files of the store take, in bytes. Segments count with their full
    /// length, and indexes as far as they are written. Only the metadata is looked up on the disk.
    #[must_use]
    pub fn store_bytes(&self) -> u64 {
        let segments = self.log.snapshot().segments().len() as u64 * self.options.segment_size;
        // A queue has a directory, and so may its topic.
        let queues = self.queues.file_bytes() + 3 * BLOCK_BYTES * self.queues.count() as u64;
        let mut files = self.disk.list(&private_dir(&self.root)).unwrap_or_default();
        // Otherwise messages would be deleted because the journal has two files for a moment.
        files.retain(|file| file.name != JOURNAL_SUCCESSOR);
        let metadata = files.iter().map(|file| file.len.saturating_add(BLOCK_BYTES));
        metadata.fold(segments + queues + self.keys.file_bytes(), u64::saturating_add)
    }

    /// Called when a hold no longer needs some records. Starts cleaning if space is short.
    pub fn note_released(&self) {
        if self.directories.shortage().is_short() {
            self.directories.shortage().request_round();
        }
    }

    /// Called with the error of an append.
    #[cold]
    pub fn count_refusal(&self, error: &Error) {
        if error.kind() == ErrorKind::Full {
            count(&self.log.counters.refused_appends, 1);
            // If the thresholds are not the reason, the append needs a new or grown segment.
            let needs_segment = !self.directories.is_full();
            self.directories.space().clear(self.segments_end() + u64::from(needs_segment));
            self.notifiers.probe.keep_active();
        }
    }

    /// Measures the disks, and wakes the callers that wait for space if there is some. Returns the
    /// delay in milliseconds before the next probe.
    pub fn probe(&self) -> u64 {
        let directories = &self.directories;
        let end = self.segments_end();
        let delay_ms = directories.probe_and_recover();
        if let Some(needed) = directories.space().needed()
            && !directories.is_full()
            && !self.log.acks.has_full_followers()
            && (needed <= end || self.log.retry_growth() || directories.preallocate(end).is_ok())
        {
            directories.space().set();
        }
        delay_ms
    }

    /// Returns true if probes need not be frequent while nothing is appended, even near a
    /// threshold.
    #[must_use]
    pub fn has_calm_disks(&self) -> bool {
        if self.policy().probe_interval < ROUND_INTERVAL
            || self.directories.space().needed().is_some()
        {
            return false;
        }
        self.directories.all().iter().all(|row| row.is_online() && row.pressure < Pressure::Force)
    }

    /// Accepts directories that have returned under another identity, if they match the log.
    pub fn adopt_returned(&self) {
        self.directories.adopt_returned(|id, entries| self.log.matches_directory(id, entries));
    }

    /// Returns the end of the last segment.
    pub(crate) fn segments_end(&self) -> Position {
        match self.log.snapshot().last() {
            Some(last) => last.end().max(self.log.appended()),
            None => self.log.appended(),
        }
    }
}
