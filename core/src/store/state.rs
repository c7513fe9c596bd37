//! The state of the host, which retention never deletes.

use std::sync::Arc;

use spanlog_engine::engine::background::{Next, Step};
use spanlog_engine::error::{ErrorKind, Result};

use crate::host::StateUpdate;
use crate::host::table::{self, Call, Page};
use crate::journal::needed_capacity;
use crate::store::LocalStore;

impl LocalStore {
    pub(crate) fn update_state(
        &self,
        update: &StateUpdate<'_>,
        call: Option<Call>,
    ) -> Result<bool> {
        self.engine.begin_change()?;
        update.validate()?;
        let term = self.journal.term();
        let mut call = call;
        let mut outcome = self.apply_to_state(update, call);
        if let Err(error) = &outcome
            && matches!(error.kind(), ErrorKind::Full | ErrorKind::TooLarge)
            && call.is_some()
            && update.only_removes()
        {
            // A client has to be able to make room, even if there is none to record its call.
            call = None;
            outcome = self.apply_to_state(update, call);
        }
        let is_applied = outcome.or_else(|error| {
            let Some(needed) = needed_capacity(&self.engine, &error) else { return Err(error) };
            // Old messages make room for the state, as they do for new ones.
            self.cleaner.make_capacity(needed, error, &mut || self.apply_to_state(update, call))
        })?;
        if is_applied {
            self.journal.check_term(term, self.journal.complete(update.is_durable))?;
        }
        Ok(is_applied)
    }

    fn apply_to_state(&self, update: &StateUpdate<'_>, call: Option<Call>) -> Result<bool> {
        let mut is_applied = false;
        self.journal.update(|values| {
            let changes = table::apply(values, update, call, self.engine.clock().now_ms())?;
            is_applied = changes.is_some();
            Ok(changes.unwrap_or_default())
        })?;
        Ok(is_applied)
    }

    pub(crate) fn state(&self, key: &str) -> Result<Option<Vec<u8>>> {
        let clock = self.engine.clock();
        self.journal.read(|values| table::get(values, key, clock.now_ms()).map(Vec::from))
    }

    pub(crate) fn scan_state(
        &self,
        prefix: &str,
        after: Option<&str>,
        max_entries: usize,
    ) -> Result<Page> {
        let clock = self.engine.clock();
        self.journal.read(|values| table::scan(values, prefix, after, max_entries, clock.now_ms()))
    }

    /// Extends the step that cleans, so that it first loads a journal that was unreadable. Nothing
    /// is deleted without that, so no other work waits while a bad sector is read.
    pub(super) fn with_reload(&self, mut clean: Step) -> Step {
        let journal = Arc::clone(&self.journal);
        let ids = Arc::clone(&self.ids);
        let limited = Arc::clone(&self.limited);
        let cursors = Arc::clone(&self.cursors);
        Box::new(move |now_ms| {
            if journal.load_again() {
                ids.reset();
                limited.reload();
                // Last, because they keep all segments until then.
                if let Err(error) = cursors.reload().and_then(|()| cursors.truncate()) {
                    log::warn!("cannot load the cursors: {error}");
                }
            }
            clean(now_ms)
        })
    }

    /// Extends the step that cleans, so that it also removes expired entries. They are invisible
    /// already, so nothing wakes it for them.
    pub(super) fn with_expiry(&self, mut clean: Step) -> Step {
        let journal = Arc::clone(&self.journal);
        let engine = Arc::clone(&self.engine);
        Box::new(move |now_ms| {
            // An update would wait for them, and they may be waiting for room.
            if engine.log().acks().lacks_followers() {
                return clean(now_ms);
            }
            let mut has_more = false;
            let outcome = journal.update(|values| {
                let changes = table::remove_expired(values, now_ms);
                has_more = !changes.is_empty();
                Ok(changes)
            });
            // A follower gets the removals from its leader, and other errors reach the next update.
            let next = clean(now_ms)?;
            Ok(if has_more && outcome.is_ok() { Next::Again } else { next })
        })
    }
}
