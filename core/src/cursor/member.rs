//! A member of a cursor, in the process that has the store open: acknowledges, commits and seeks.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use spanlog_engine::Engine;
use spanlog_engine::base::offsets::QueueOffset;
use spanlog_engine::consume_queue::{Bounds, ConsumeQueue};
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::read::Watcher;
use spanlog_engine::record::check_topic;

use crate::cursor::cursors::Cursors;
use crate::cursor::entry::Entry;
use crate::cursor::hold::note_finished;
use crate::cursor::letters::end_of_letters;
use crate::cursor::options::CursorOptions;
use crate::cursor::progress::Progress;
use crate::cursor::report::CursorReport;
use crate::cursor::seek::{Seek, targets};
use crate::cursor::settings::Settings;
use crate::cursor::state::CursorState;

/// One of the open handles of a cursor. [`Cursor`](crate::Cursor) documents the methods.
#[derive(Debug)]
pub struct Member {
    pub(super) engine: Arc<Engine>,
    pub(super) cursors: Arc<Cursors>,
    pub(super) entry: Arc<Entry>,
    pub(super) options: CursorOptions,
    /// Identifies this handle among the open handles of the cursor.
    pub(super) id: u32,
}

impl Member {
    /// Opens the cursor `name` of a topic. Creates it with `options` if it does not exist.
    /// Those of an existing one are changed by [`Member::save_options`].
    pub(crate) fn open(
        cursors: &Arc<Cursors>,
        name: &str,
        topic: &str,
        options: CursorOptions,
    ) -> Result<Self> {
        let engine = &cursors.engine;
        engine.check_writable()?;
        options.validate(name)?;
        check_topic(topic)?;
        engine.index_appended();
        let initial = initial_state(engine, topic, &options);
        // The letters of an earlier cursor with this name may have been sent back.
        let initial = CursorState { dead_from: end_of_letters(engine, name), ..initial };
        let (entry, id) = cursors.join(topic, name, initial)?;
        entry.state().is_ordered |= options.settings().ordered();
        entry.state().is_deleted = false;
        Ok(Self { engine: Arc::clone(engine), cursors: Arc::clone(cursors), entry, options, id })
    }

    /// Saves the options that were given for this handle.
    pub(crate) fn save_options(&self) -> Result<()> {
        self.cursors.configure(self.topic(), self.name(), &self.options)
    }

    /// Returns the options of this handle, and the saved ones in place of those it lacks.
    pub(crate) fn settings(&self) -> Settings {
        self.options.settings().or(self.entry.settings())
    }

    pub fn name(&self) -> &str {
        &self.entry.name
    }

    pub fn topic(&self) -> &str {
        &self.entry.topic
    }

    /// Returns the cursor's queues as of now.
    pub(super) fn queues(&self) -> Vec<Arc<ConsumeQueue>> {
        let is_included = |queue: &&Arc<ConsumeQueue>| self.options.includes(queue.id());
        let queues = &self.entry.queues;
        queues.with(&self.engine.queues, |all| all.iter().filter(is_included).cloned().collect())
    }

    pub fn ack(&self, queue: u32, offset: QueueOffset) -> Result<()> {
        self.change(queue, offset, &|progress| progress.acknowledge(offset.get()))
    }

    pub fn ack_up_to(&self, queue: u32, end: QueueOffset) -> Result<()> {
        self.change(queue, end, &|progress| progress.acknowledge_below(end.get()))
    }

    pub fn nack(&self, queue: u32, offset: QueueOffset, delay: Duration) -> Result<()> {
        let due_ms = self.time_after(delay);
        self.change(queue, offset, &|progress| {
            let attempts =
                progress.pending().get(&offset.get()).map_or(0, |pending| pending.attempts);
            let is_last = self.settings().max_attempts().is_some_and(|most| attempts >= most);
            progress.postpone(offset.get(), None, if is_last { 0 } else { due_ms })
        })
    }

    pub fn extend(&self, queue: u32, offset: QueueOffset, time: Duration) -> Result<()> {
        let member = self.lease_holder();
        let due_ms = self.time_after(time);
        self.change(queue, offset, &|progress| progress.postpone(offset.get(), member, due_ms))
    }

    /// Returns the member whose closing ends the leases that this handle grants.
    pub(super) fn lease_holder(&self) -> Option<u32> {
        (!self.options.keep_leases).then_some(self.id)
    }

    pub(super) fn time_after(&self, delay: Duration) -> i64 {
        let delay_ms = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
        let clock = &self.engine.clock;
        let start_ms = if delay_ms == 0 { clock.now_ms() } else { clock.precise_now_ms() };
        start_ms.saturating_add_unsigned(delay_ms)
    }

    /// Changes the progress in a queue and saves it.
    fn change(
        &self,
        queue: u32,
        offset: QueueOffset,
        apply: &dyn Fn(&mut Progress) -> Result<()>,
    ) -> Result<()> {
        self.engine.check_open()?;
        let mut state = self.entry.state();
        state.update_time(self.engine.clock.now_ms());
        let Some(progress) = state.queues.get_mut(&queue) else {
            let text = format!("no message of queue {queue} was delivered");
            return Err(Error::new(ErrorKind::Invalid, text).with_offset(offset.get()));
        };
        let due_ms = progress.next_due_ms();
        let load = progress.load();
        let all_due_ms = progress.all_due_ms();
        let floor = progress.floor();
        apply(progress)?;
        let finished = floor..progress.floor();
        // Waiting polls sleep until the time that was the next one before.
        let is_sooner =
            progress.next_due_ms().is_some_and(|now| due_ms.is_none_or(|due| now < due));
        let has_room = progress.load() < load && mem::take(&mut progress.lacks_room);
        // `None` is less than any time: the queue can deliver new messages.
        let is_unblocked =
            progress.all_due_ms() < all_due_ms && (state.is_ordered || state.settings.ordered());
        let outcome = self.entry.save(&mut state);
        drop(state);
        note_finished(&self.engine, self.topic(), queue, finished);
        if is_sooner || has_room || is_unblocked {
            self.engine.wake_topic(&self.entry.queues);
        }
        outcome
    }

    pub fn commit(&self) -> Result<()> {
        self.engine.check_open()?;
        self.entry.save(&mut self.entry.state())?;
        self.cursors.flush()
    }

    pub fn seek(&self, seek: Seek) -> Result<()> {
        self.engine.check_open()?;
        let found = targets(&self.engine, self.topic(), &self.queues(), seek)?;
        let mut state = self.entry.state();
        for (queue, offset) in found {
            state.queues.insert(queue, Progress::new(offset));
        }
        self.entry.save(&mut state)?;
        drop(state);
        self.engine.directories.shortage.reconsider();
        self.engine.wake_topic(&self.entry.queues);
        Ok(())
    }

    pub fn report(&self) -> Result<CursorReport> {
        self.engine.check_open()?;
        self.entry.view(&self.engine).report(&self.cursors.count_delayed())
    }

    pub fn watch(&self) -> Result<Watcher> {
        self.entry.watch(&self.engine)
    }

    pub fn next_due_ms(&self) -> Option<i64> {
        self.next_due_in(&self.entry.state())
    }

    pub(super) fn next_due_in(&self, state: &CursorState) -> Option<i64> {
        let included = state.queues.iter().filter(|(queue, _)| self.options.includes(**queue));
        included.filter_map(|(_, progress)| self.redelivery_ms(progress)).min()
    }

    /// Makes the messages of this handle due again, and commits. If the store was closed, that has
    /// already committed the cursor.
    pub(crate) fn release(&self) -> Result<()> {
        for progress in self.entry.state().queues.values_mut() {
            progress.release(|member| member == self.id);
        }
        // Closing does not wait for followers.
        self.engine.check_open().and_then(|()| self.entry.flush()).or_else(|error| {
            match error.kind() {
                ErrorKind::Closed | ErrorKind::NotLeader => Ok(()),
                _ => Err(error),
            }
        })
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        // After `close`, there is nothing left to commit.
        if let Err(error) = self.release() {
            log::warn!("cannot commit cursor {}: {error}", self.name());
        }
        self.entry.leave();
        self.cursors.remove_if_deleted(&self.entry);
        // The other members can process its messages.
        self.engine.wake_topic(&self.entry.queues);
    }
}

/// Returns the state of a new cursor.
fn initial_state(engine: &Engine, topic: &str, options: &CursorOptions) -> CursorState {
    // The queues that are listed need not exist yet.
    let listed = options.queues.iter().flatten().map(|&queue| (queue, 0));
    let existing = engine.queues.of_topic(topic);
    let existing = existing.iter().filter(|queue| options.includes(queue.id())).map(|queue| {
        let Bounds { min, max } = queue.bounds();
        (queue.id(), if options.from_end { max } else { min }.get())
    });
    CursorState {
        hold_age_ms: options.hold_age_ms,
        hold_bytes: options.hold_bytes,
        settings: options.settings(),
        fixed_queues: options.queues.is_some(),
        queues: listed.chain(existing).map(|(id, offset)| (id, Progress::new(offset))).collect(),
        ..CursorState::default()
    }
}
