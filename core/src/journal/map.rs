//! [`Journal`]: the map of an open store.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use spanlog_engine::Engine;
use spanlog_engine::base::offsets::{Position, QueueOffset};
use spanlog_engine::base::sync::Mutex;
use spanlog_engine::directory::retention::{Holder, Reason};
use spanlog_engine::directory::{BoundedRoot, OptionChange};
#[cfg(feature = "replication")]
use spanlog_engine::disk::random_number;
use spanlog_engine::engine::append::{log_changes, mirror_changes};
use spanlog_engine::engine::changes::{Changes, JOURNAL_TOPIC};
use spanlog_engine::engine::deletions::{begin_forgetting, end_forgetting, keep_remaining};
use spanlog_engine::engine::expirations::save_expirations;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::files::{private_dir, with_remedy};
use spanlog_engine::index::consume_queue::{ConsumeQueue, set_expired};
use spanlog_engine::log::{LogState, Purpose};
use spanlog_engine::maintenance::cleaner::Hold;
use spanlog_engine::options::{Options as EngineOptions, Origin};
use spanlog_engine::read::needed_position;

use crate::journal::content::{Content, ENDLESS};
use crate::journal::deletions::{Deletions, FORGOTTEN_BEFORE, SLAVE_END, forgetting_time};
use crate::journal::file::JournalFile;
use crate::journal::format::{Change, Moment, change_bytes};
use crate::journal::policy::{
    POLICY, apply_policy, encode_options, encode_policy, has_group_options,
};
use crate::journal::reading::load_file;
#[cfg(feature = "replication")]
use crate::journal::records::INCOMPLETE;
use crate::journal::records::{DAMAGED, Incoming, OFFLINE, next_offset};
use crate::journal::sizing::Claim;
use crate::journal::state::{State, end_of_log, flush_log, journal_path, try_flush_log};
use crate::journal::successor::Successor;
use crate::journal::topics::{Unpublished, decode_expirations, has_outdated_expiration};
use crate::journal::values::{Values, number_at};
use crate::options::Options;

/// The key of the id of the store that has led the group first.
const ORIGIN: &str = "$origin";

/// The prefix of the keys of the ids of deleted messages.
pub const IDS: &str = "$ids/";

/// Maximum total length of the entries up to which the table may grow.
const MAX_BYTES: usize = 256 << 20;

/// The journal of an open store. Thread-safe.
pub struct Journal {
    pub(super) engine: Arc<Engine>,
    /// The end of the log when the store was opened.
    pub(super) opened_at: Moment,
    /// Both halves had the same map then.
    pub(super) was_closed: bool,
    /// Otherwise a report need not wait for the state, whose disk may hang.
    pub(super) may_be_damaged: AtomicBool,
    /// The options in the map replace those of the store. The leader of a standby keeps its own.
    adopts_policy: AtomicBool,
    /// A change of the options has begun, and is not durable yet.
    is_changing_policy: AtomicBool,
    /// The map cannot be used, or it or the file on the disk has the entry
    /// [`records::INCOMPLETE`](crate::journal::records::INCOMPLETE). Only kept in a node.
    pub(super) is_incomplete: AtomicBool,
    /// The store copies a RocketMQ master, which has no changes to send.
    has_master: bool,
    /// Held while a value changes or the file is used: see `exclusive.rs`.
    pub(super) changing: Mutex<()>,
    /// The state, or the reason why the journal cannot be used.
    pub(super) state: Mutex<Result<State>>,
    /// Held during a flush.
    flushing: Mutex<()>,
    /// The entry with the group's options that was last put into force. Held while they change.
    policy: Mutex<Vec<u8>>,
    /// Held while the file of the expired messages is written.
    expiring: Mutex<()>,
    /// Added to the log's term, or 0 without replication. Random, so that openings differ.
    first_term: AtomicU64,
    /// The number of updates that were not flushed at once, and how many of them the file has
    /// durably.
    updates: AtomicU64,
    flushed_updates: AtomicU64,
    /// Only used in a store opened read-only. Held while the file is checked.
    pub(super) last_check: Mutex<Option<FileCheck>>,
}

/// What a check of the whole file has found.
#[derive(Debug)]
pub(super) struct FileCheck {
    pub damage: Option<String>,
    /// The steady time before which no other check begins, in milliseconds.
    pub valid_until_ms: i64,
}

impl Journal {
    /// Creates a journal that fails with `error` until it gets its state.
    pub(super) fn new(engine: &Arc<Engine>, options: &Options, error: Error) -> Self {
        Self {
            engine: Arc::clone(engine),
            opened_at: end_of_log(engine),
            was_closed: engine.log().saved().was_clean(),
            adopts_policy: AtomicBool::new(false),
            is_changing_policy: AtomicBool::new(false),
            is_incomplete: AtomicBool::new(true),
            may_be_damaged: AtomicBool::new(true),
            has_master: options.master.is_some(),
            changing: Mutex::default(),
            state: Mutex::new(Err(error)),
            flushing: Mutex::default(),
            policy: Mutex::default(),
            expiring: Mutex::default(),
            first_term: AtomicU64::new(0),
            updates: AtomicU64::new(0),
            flushed_updates: AtomicU64::new(0),
            last_check: Mutex::default(),
        }
    }

    pub(super) fn set_state(&self, state: State) {
        let _exclusive = self.exclusive();
        let mut guard = self.state.lock();
        let is_node = self.engine.log().acks().are_required();
        self.is_incomplete.store(is_node && state.is_incomplete(), Ordering::Relaxed);
        self.may_be_damaged.store(state.has_lost_changes(), Ordering::Relaxed);
        self.engine.unlogged().set(state.content.has_unlogged());
        *guard = Ok(state);
    }

    /// Lets changes fail instead of waiting for a frozen root, if the store has another disk now.
    pub fn bound_calls(&self) {
        let _exclusive = self.exclusive();
        if let Ok(State { file: Some(file), .. }) = self.state.lock().as_mut() {
            file.bound_calls(self.engine.directories());
        }
    }

    /// Calls `change` with the state, and tells the engine whether the log lacks changes then.
    pub(super) fn with<T>(&self, change: impl FnOnce(&mut State) -> Result<T>) -> Result<T> {
        self.exclusive().with(change)
    }

    /// Returns true if the map lacks changes whose records were deleted or are corrupt, or would
    /// after a power failure. Takes no lock.
    pub fn is_incomplete(&self) -> bool {
        self.is_incomplete.load(Ordering::Relaxed)
    }

    /// Calls `visit` with the current values. In a store opened read-only, they belong to the last
    /// refresh of its log.
    ///
    /// # Errors
    /// `Corrupt`, `Version` or `Io` if the journal cannot be read; `Closed`.
    pub fn read<T>(&self, visit: impl FnOnce(&Values) -> T) -> Result<T> {
        if !self.engine.options().read_only && !self.engine.log().status().is(LogState::Following) {
            // This does not wait for the file, because an append may need it.
            let guard = self.state.lock();
            let state = guard.as_ref().map_err(|error| error.duplicate())?;
            return Ok(visit(state.content.values()));
        }
        self.with(|state| {
            self.refresh(state)?;
            Ok(visit(state.content.values()))
        })
    }

    /// Learns the changes of the writing process, or of the leader.
    fn refresh(&self, state: &mut State) -> Result<()> {
        let engine = &self.engine;
        if engine.options().read_only {
            engine.check_open()?;
            state.read_again(engine).map_err(with_remedy)
        } else if engine.log().status().is(LogState::Following) {
            state.catch_up(engine)?;
            // Reading works on a failed disk too. The next step tries again, and reports it.
            drop(state.apply_deletions(engine));
            Ok(())
        } else {
            Ok(())
        }
    }

    /// Returns false if the journal is corrupt, unreadable or closed.
    pub fn is_usable(&self) -> bool {
        self.state.lock().is_ok()
    }

    /// Returns the length of a group of changes of which the log has only the first parts.
    pub fn partly_logged_bytes(&self) -> Option<u64> {
        let guard = self.state.lock();
        let state = guard.as_ref().ok().filter(|state| state.outgoing.is_begun())?;
        let mut bytes = 0;
        let counted = state.content.visit_unlogged(|key, value| {
            bytes += change_bytes(key, value.unwrap_or_default());
            Ok(())
        });
        counted.expect("counting cannot fail");
        Some(bytes as u64)
    }

    /// Returns true if another process or node makes the changes.
    pub fn is_followed(&self) -> bool {
        self.engine.options().read_only || self.check_leading().is_err()
    }

    /// Fails with `NotLeader` in a follower, whose map is that of its leader.
    pub fn check_leading(&self) -> Result<()> {
        if self.has_master {
            Ok(())
        } else {
            self.engine.log().status().check_not(LogState::Following)
        }
    }

    /// Returns a number that changes whenever a failover may have undone changes that were not
    /// durable, or 0 in a store without replication.
    #[inline]
    pub fn term(&self) -> u64 {
        let first = self.first_term.load(Ordering::Relaxed);
        if first != 0 { first + self.engine.log().acks().term().0 } else { 0 }
    }

    /// Returns `outcome`, unless a failover since `term` may have undone the changes.
    pub fn check_term(&self, term: u64, outcome: Result<()>) -> Result<()> {
        // A leader that hands over is fenced before its term ends. `NotLeader` would claim that
        // nothing was written.
        let is_fenced = outcome.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotLeader);
        if term == 0 || term == self.term() && !is_fenced {
            return outcome;
        }
        Err(Error::new(ErrorKind::Unreplicated, "the leader has changed during the call"))
    }

    /// Returns the id of the store, or in a group the one that all its nodes share.
    pub fn origin(&self) -> u64 {
        let origin = self.read(|values| number_at(values, ORIGIN)).unwrap_or_default();
        origin.unwrap_or_else(|| self.engine.directories().registry().store)
    }

    /// Like [`Engine::configure`]. Only a leader changes the options of its group, and it waits
    /// until its followers have them.
    pub fn configure(&self, changes: &EngineOptions, origin: Origin) -> Result<Vec<OptionChange>> {
        let engine = &self.engine;
        let term = self.term();
        let mut applied = self.policy.lock();
        if encode_options(engine, changes)? != encode_options(engine, &EngineOptions::new())? {
            self.check_leading()?;
            applied.clear();
        } else if origin == Origin::Configuration && has_group_options(changes) {
            // A follower would forget that an operator has confirmed a value.
            self.check_leading()?;
        }
        // First, because a shorter retention may be what makes room for the change.
        let made = engine.configure(changes, origin);
        if engine.is_group_durable() {
            self.flush_updates();
        }
        let made = made?;
        if term == 0 || engine.log().status().is(LogState::Following) || !has_group_options(changes)
        {
            return Ok(made);
        }
        let policy = encode_policy(engine)?;
        // An earlier call may have failed to make it durable. Otherwise a client that only repeats
        // the options must not wait for followers.
        let is_saved = self.read(|values| values.get(POLICY) == Some(policy.as_slice()))?;
        if !is_saved || self.is_changing_policy.load(Ordering::Relaxed) {
            self.is_changing_policy.store(true, Ordering::Relaxed);
            self.write(&mut [(POLICY.to_owned(), Some(policy))])?;
            drop(applied);
            self.check_term(term, self.make_durable())?;
            self.is_changing_policy.store(false, Ordering::Relaxed);
        }
        Ok(made)
    }

    /// Puts the options of the group into force, if the store is a follower.
    fn follow_policy(&self) -> Result<()> {
        let mut applied = self.policy.lock();
        if self.check_leading().is_ok() || !self.adopts_policy.load(Ordering::Relaxed) {
            return Ok(());
        }
        let policy = self.with(|state| Ok(state.content.values().get(POLICY).map(Vec::from)))?;
        if let Some(policy) = policy.filter(|policy| *policy != *applied) {
            apply_policy(&self.engine, &policy)?;
            *applied = policy;
        }
        Ok(())
    }

    /// Saves changes, all or none. They survive a crash of the process when this returns. They
    /// get the old values, whose memory the caller can use for the next ones.
    ///
    /// # Errors
    /// `NotLeader`, `Closed`, or any error of the disk. The values have not changed then.
    pub fn write(&self, changes: &mut [Change]) -> Result<()> {
        self.exclusive().write(changes, true)
    }

    /// Like [`Journal::write`], for the changes that `change` derives from the current values.
    /// These may not use the room in the file that acknowledgements need on a full disk.
    ///
    /// # Errors
    /// Also `TooLarge` if the map would grow beyond its limit, `Full` if its file would grow
    /// beyond the capacity, and the errors of `change`.
    pub fn update(&self, change: impl FnOnce(&Values) -> Result<Vec<Change>>) -> Result<()> {
        self.engine.check_writable()?;
        self.engine.log().acks().wait_for_followers()?;
        let exclusive = self.exclusive();
        let (mut changes, has_room) = exclusive.with(|state| {
            self.check_leading()?;
            let changes = change(state.content.values())?;
            let before = state.content.bytes();
            let after = state.content.bytes_after(&changes);
            if after > MAX_BYTES.max(before) {
                let error = Error::new(ErrorKind::TooLarge, "the state would be too large");
                let error = error.at(&journal_path(self.engine.root())).with_offset(after as u64);
                return Err(error.with_limit(MAX_BYTES as u64));
            }
            let image_bytes = state.content.image_bytes() - before + after;
            let has_room = after <= before || state.file().has_room_for(image_bytes);
            if !has_room {
                state.charge(&self.engine, image_bytes)?;
            }
            Ok((changes, has_room))
        })?;
        exclusive.write(&mut changes, has_room)
    }

    /// Like [`Journal::write`], for changes that a deletion needs. They may use all room except
    /// that of [`Claim::Jobs`].
    pub fn write_for_cleaning(&self, changes: &mut [Change]) -> Result<()> {
        let exclusive = self.exclusive();
        let has_room = exclusive.with(|state| {
            self.check_leading()?;
            let before = state.content.bytes();
            let after = state.content.bytes_after(changes);
            let image_bytes = state.content.least_image_bytes() - before + after;
            let file = state.file();
            Ok(after <= before || file.sizing.has_room_for_cleaning(file.half_bytes(), image_bytes))
        })?;
        let outcome = exclusive.write(changes, has_room);
        if has_room || !outcome.as_ref().is_err_and(|error| error.kind() == ErrorKind::Full) {
            return outcome;
        }
        exclusive.with(|state| {
            // The disk may have space for a file without room for later deletions.
            let claims = state.file().sizing.claims;
            state.file().sizing.claims[Claim::Ids as usize] = 0;
            state.file().sizing.claims[Claim::Moves as usize] = 0;
            let outcome = state.write(&self.engine, changes, false);
            state.file().sizing.claims = claims;
            outcome
        })
    }

    /// Has the file keep room for entries of this length, which may have to be saved on a full
    /// disk. The flush step resizes it.
    pub fn reserve(&self, claim: Claim, bytes: u64) {
        let is_wanted = self.with(|state| {
            let Some(file) = &mut state.file else { return Ok(false) };
            file.sizing.capacity = self.engine.policy().capacity;
            file.sizing.reserve(claim, bytes);
            Ok(state.wants_successor())
        });
        if is_wanted.unwrap_or(false) {
            self.engine.notifiers().flush.notify_always();
        }
    }

    /// Creates the file unless it exists, so that later changes need no space.
    pub fn create_file(&self) -> Result<()> {
        self.with(|state| {
            let Some((file, content)) = state.file_and_map() else { return Ok(()) };
            if file.half_bytes() > 0 {
                return Ok(());
            }
            file.start_half(content, &|end| try_flush_log(&self.engine, end))?;
            self.engine.notifiers().probe.notify_always();
            Ok(())
        })
    }

    /// Returns the bytes of each half that neither the map nor a claim needs.
    pub fn excess_bytes(&self) -> usize {
        let excess = self.with(|state| {
            let Some((file, content)) = state.file_and_map() else { return Ok(0) };
            Ok(file.half_bytes().saturating_sub(file.sizing.half_for(content.image_bytes())))
        });
        excess.unwrap_or(0)
    }

    /// Returns the bytes that are reserved for a claim.
    pub fn reserved(&self, claim: Claim) -> usize {
        let _exclusive = self.exclusive();
        let state = self.state.lock();
        let file = state.as_ref().ok().and_then(|state| state.file.as_ref());
        file.map_or(0, |file| file.sizing.claims[claim as usize])
    }

    /// Gives the changes so far the durability of an append.
    ///
    /// # Errors
    /// As [`Journal::make_durable`].
    pub fn complete(&self, durable: bool) -> Result<()> {
        if durable {
            return self.make_durable();
        }
        // First, so that a concurrent change to group durability finds this update.
        self.updates.fetch_add(1, Ordering::AcqRel);
        if self.engine.is_group_durable() { self.make_durable() } else { self.flush_later() }
    }

    /// Precedes a durable append or group durability, which make the earlier updates durable too.
    /// Only the log would have them otherwise, and recovery may have to continue without that disk.
    pub fn flush_updates(&self) {
        if self.flushed_updates.load(Ordering::Acquire) < self.updates.load(Ordering::Acquire)
            && self.engine.directories().drives().may_outlive_root()
            && let Err(error) = self.flush_file()
        {
            log::debug!("only the log gets the latest updates of the state: {error}");
        }
    }

    fn flush_later(&self) -> Result<()> {
        self.engine.notifiers().flush.keep_active();
        self.with(|state| {
            state.needs_flush = true;
            Ok(())
        })
    }

    /// Makes the changes so far durable, and waits for followers like an append.
    ///
    /// # Errors
    /// As [`Journal::flush`] and [`Store::append`](crate::Store::append).
    pub fn make_durable(&self) -> Result<()> {
        let engine = &self.engine;
        let term = engine.log().acks().term();
        self.flush()?;
        if !engine.log().acks().are_required() {
            return mirror_changes(engine);
        }
        self.check_leading()?;
        log_changes(engine)?;
        engine.confirm_appended(term)
    }

    /// Like [`Journal::flush`], and makes the changes durable in the mirrors of the log too.
    pub fn flush_everywhere(&self) -> Result<()> {
        self.flush()?;
        mirror_changes(&self.engine)
    }

    /// Like [`Journal::flush`], and sends the changes to followers without waiting for them.
    pub fn flush_and_publish(&self) -> Result<()> {
        self.flush()?;
        if self.term() != 0
            && let Err(error) = self.publish()
        {
            log::debug!("cannot send the changes of the journal yet: {error}");
        }
        Ok(())
    }

    /// Copies the changes to the log for followers, and returns its end.
    pub(super) fn publish(&self) -> Result<Position> {
        log_changes(&self.engine)?;
        let end = self.engine.log().appended();
        self.engine.publish_appended()?;
        Ok(end)
    }

    /// Makes the changes so far durable in this store, and the records before them.
    ///
    /// # Errors
    /// `Closed`, or any error of the disk. The call may be repeated.
    pub fn flush(&self) -> Result<()> {
        let engine = &self.engine;
        let position = self.flush_file()?;
        if engine.options().read_only { Ok(()) } else { flush_log(engine, position) }
    }

    /// Like [`Journal::flush`], but does not make a fast appender write its page twice.
    pub(super) fn flush_in_background(&self) -> Result<()> {
        let engine = &self.engine;
        let position = self.flush_file()?.min(engine.log().appended());
        if engine.log().flushed() < position { engine.flush_behind_appender() } else { Ok(()) }
    }

    /// Makes the file durable, and returns the position up to which it needs the log.
    fn flush_file(&self) -> Result<Position> {
        let _one_at_a_time = self.flushing.lock();
        let updates = self.updates.load(Ordering::Acquire);
        let outcome = self.try_flush_file();
        match outcome {
            Ok(_) => self.flushed_updates.store(updates, Ordering::Release),
            Err(_) => drop(self.flush_later()),
        }
        outcome
    }

    fn try_flush_file(&self) -> Result<Position> {
        let engine = &self.engine;
        let exclusive = self.exclusive();
        let (position, was_incomplete, is_stale) = exclusive.with(|state| {
            state.needs_flush = false;
            let is_stale = state.file.as_ref().is_some_and(JournalFile::is_stale);
            Ok((state.content.moment.position, state.is_incomplete(), is_stale))
        })?;
        let begin = |file: &mut JournalFile, content: &Content| {
            file.begin_flush(content, &|end| try_flush_log(engine, end))
        };
        let unflushed = if is_stale {
            exclusive.with_file(begin)?
        } else {
            exclusive.with(|state| match state.file_and_map() {
                Some((file, content)) => begin(file, content),
                None => Ok(None),
            })?
        };
        drop(exclusive);
        if let Some((file, written)) = unflushed {
            let outcome = file.sync();
            self.with(|state| state.file().end_flush(written, outcome))?;
        }
        if self.is_incomplete() && !was_incomplete {
            self.with(|state| {
                self.is_incomplete.store(state.is_incomplete(), Ordering::Relaxed);
                Ok(())
            })?;
        }
        Ok(position)
    }

    /// The journal's part of the step that flushes. After a failure, the next step tries again.
    pub fn step(&self, now_ms: i64) {
        if !self.is_usable() {
            return;
        }
        let mut outcome = Ok(());
        if self.engine.log().status().is(LogState::Following) {
            outcome = self.follow();
        } else if self.term() != 0 && self.engine.unlogged().is_set() {
            outcome = self.publish().map(drop);
        }
        let capacity = self.engine.policy().capacity;
        // Only now, because following may have brought changes that the file lacks.
        let needs_flush = self.with(|state| {
            state.file().gauge.tick(now_ms);
            state.file().sizing.capacity = capacity;
            Ok(state.needs_flush || state.file().is_stale() || state.wants_successor())
        });
        if needs_flush.unwrap_or(false) {
            outcome = outcome.and(self.resize()).and(self.flush_in_background());
        }
        if let Err(error) = outcome {
            log::debug!("cannot save the cursors and the state yet: {error}");
        }
    }

    /// Replaces the file if its length no longer suits the map. Changes go on meanwhile.
    pub fn resize(&self) -> Result<()> {
        let engine = &self.engine;
        let _one_at_a_time = self.flushing.lock();
        let planned = self.with(|state| state.plan_successor(engine))?;
        let Some(half_bytes) = planned else { return Ok(()) };
        let sizing = self.with(|state| Ok(state.file().sizing))?;
        let disk = self.with(|state| Ok(state.file().disk()))?;
        let mut successor = Successor::create(disk.as_ref(), engine.root(), half_bytes)?;
        let begun = self.exclusive().with_file(|file, content| {
            Ok(file.begin_successor(&mut successor, content)?.then_some(content.moment.position))
        })?;
        let Some(position) = begun else { return Ok(()) };
        successor.finish(engine.disk().limits(), sizing)?;
        // There will be no older half to which recovery could return.
        flush_log(engine, position)?;
        let has_switched =
            self.exclusive().with_file(|file, content| file.switch_to(&successor, content))?;
        if has_switched {
            engine.notifiers().probe.notify_always();
            // The map may have shrunk further meanwhile.
            engine.notifiers().flush.keep_active();
        }
        if has_switched && let Err(error) = disk.sync_dir(&private_dir(engine.root())) {
            return self.with(|state| {
                state.file().abandon();
                Err(error)
            });
        }
        Ok(())
    }

    /// Applies the changes that have arrived with the records of another store.
    pub fn follow(&self) -> Result<()> {
        self.with(|state| {
            state.catch_up(&self.engine)?;
            self.may_be_damaged.store(state.has_lost_changes(), Ordering::Relaxed);
            state.apply_deletions(&self.engine)
        })?;
        if self.is_incomplete() && !self.with(|state| Ok(state.is_incomplete()))? {
            self.flush()?;
        }
        self.publish_expired();
        self.follow_policy()
    }

    /// Like [`Journal::follow`], but leaves the deleted topics of a backup as they are.
    pub fn apply_records(&self) -> Result<()> {
        self.with(|state| state.catch_up(&self.engine))
    }

    /// Deletes the messages of queues below these offsets, durably. This works on a full disk.
    ///
    /// # Errors
    /// As [`Journal::write`].
    pub fn delete_messages(&self, ends: Deletions) -> Result<()> {
        self.check_leading()?;
        // Other changes would wait with this one.
        BoundedRoot::check(self.engine.directories())?;
        // The engine saves the deletions at once, which must not put them ahead of other changes.
        self.flush()?;
        let mut queues = Vec::new();
        for (topic, id) in ends.keys() {
            queues.extend(self.engine.queues().find(topic, *id).map(|queue| Arc::clone(&queue)));
        }
        self.with(|state| state.merge_deletions(&self.engine, ends))?;
        self.forget_expired(&queues)?;
        self.publish_expired();
        self.flush()
    }

    /// Hides the messages of each queue below an offset. Read-only stores follow after
    /// [`Journal::publish_expired`].
    ///
    /// # Errors
    /// As [`Journal::write`].
    pub fn expire(&self, ends: &[(&ConsumeQueue, u64)]) -> Result<()> {
        self.with(|state| {
            self.check_leading()?;
            state.expire(&self.engine, ends)
        })
    }

    /// Like [`Journal::expire`], but removes the entries of those `queues` whose expired messages
    /// were all deleted.
    pub fn forget_expired(&self, queues: &[Arc<ConsumeQueue>]) -> Result<()> {
        self.with(|state| {
            self.check_leading()?;
            let mut ends = Vec::new();
            for queue in queues {
                if has_outdated_expiration(state.content.values(), queue) {
                    ends.push((&**queue, 0));
                }
            }
            state.needs_flush |= !ends.is_empty();
            state.expire(&self.engine, &ends)
        })
    }

    /// Forgets deleted topics, durably, so that their names begin at offset 0. Those that are in
    /// use again stay deleted.
    pub fn forget_topics(&self, topics: &BTreeSet<String>) -> Result<()> {
        self.check_leading()?;
        // An entry that says how far they have expired would hide their next messages.
        self.fit_expired()?;
        let outcome = self.remove_topics(topics);
        outcome.and(keep_remaining(&self.engine, topics, |ends| self.delete_messages(ends)))
    }

    fn remove_topics(&self, topics: &BTreeSet<String>) -> Result<()> {
        let engine = &self.engine;
        // The engine forgets at once, which must not put it ahead of the ended ids or of this time.
        self.with(|state| state.write(engine, &mut [forgetting_time(engine)], true))?;
        self.flush()?;
        begin_forgetting(engine, topics)?;
        self.with(|state| state.remove_deletions(engine))?;
        self.flush()?;
        if self.term() != 0 {
            // An append that has already begun must not get offset 0 before the log has that.
            self.publish()?;
        }
        // With the lock, because another thread may delete one of them again.
        self.with(|_| {
            end_forgetting(engine, topics);
            Ok(())
        })
    }

    /// Makes the engine and read-only stores hide exactly the messages that have expired according
    /// to the map. After a failure, the next call tries again.
    pub fn publish_expired(&self) {
        let engine = &self.engine;
        let _one_at_a_time = self.expiring.lock();
        let taken = self.with(|state| {
            // The queues do not have their true ends while that of the log is offline.
            if engine.log().status().is(LogState::EndMissing)
                || state.unpublished == Unpublished::Nothing
            {
                return Ok(None);
            }
            let ends = decode_expirations(state.content.values());
            // This visits all queues. Without ends, it saves lookups the search for expired ones.
            if state.unpublished == Unpublished::QueuesAndFile || ends.is_empty() {
                set_expired(engine.queues(), &ends);
            }
            state.unpublished = Unpublished::Nothing;
            Ok(Some(ends))
        });
        let Ok(Some(ends)) = taken else { return };
        // The file must not be ahead of the messages, or of the acknowledgements of their jobs.
        let flushed = if ends.is_empty() { Ok(()) } else { self.flush() };
        if let Err(error) = flushed.and_then(|()| save_expirations(engine, &ends)) {
            log::debug!("read-only stores still return expired messages: {error}");
            if let Ok(state) = self.state.lock().as_mut() {
                state.unpublished = state.unpublished.max(Unpublished::File);
            }
        }
    }

    /// Updates the expired messages after the queues or the whole map have changed.
    fn fit_expired(&self) -> Result<()> {
        self.with(|state| state.fit_expirations(&self.engine))?;
        self.publish_expired();
        Ok(())
    }

    /// Makes the map and the engine agree on the deleted topics and the expired messages.
    pub(super) fn hide_deleted(&self) -> Result<()> {
        self.with(|state| state.merge_deletions(&self.engine, Deletions::new()))?;
        self.fit_expired()
    }

    /// Has the changes copied to the log even if nothing is appended, for followers.
    #[cfg(feature = "replication")]
    pub fn start_replicating(&self, options: &Options) {
        let may_follow = options.group.is_some() || options.leader.is_some();
        self.adopts_policy.store(may_follow, Ordering::Relaxed);
        self.first_term.store(random_number() / 2 + 1, Ordering::Relaxed);
    }

    /// Prepares for following a leader, durably. A map with changes that the log lacks, perhaps
    /// after a truncation, is incomplete until it has received the leader's map.
    /// `is_same_epoch` says that the store already has the epoch of this leader.
    #[cfg(feature = "replication")]
    pub fn start_following(&self, is_same_epoch: bool) -> Result<()> {
        if !self.is_usable() {
            return Ok(());
        }
        self.engine.index_appended()?;
        let next = next_offset(&self.engine);
        self.with(|state| {
            let is_resumed = state.has_leader && is_same_epoch;
            state.has_leader = true;
            // A follower notes the topics that it forgets, which the log need not have. A later
            // leader may not know of that.
            let may_differ =
                state.content.is_all_unlogged() || !is_resumed && state.content.has_unlogged();
            let moment = state.content.moment;
            if next == 0 && !state.content.values().is_empty() {
                state.content = Content::default();
                state.restart(Moment::default());
                state.content.set_logged(0);
                state.has_new_deletions = true;
            } else if moment.next > next || may_differ {
                let next = next.min(moment.next);
                state.restart(Moment { next, ..moment });
                state.content.apply(&mut (INCOMPLETE.to_owned(), Some(Vec::new())));
                state.content.set_logged(next);
            } else if !state.file().has_room_for(0) {
                // Creates the file before records fill the disk: none is deleted without it.
                state.file().set_stale();
            }
            Ok(())
        })?;
        self.flush()
    }

    /// Prepares for the first append of a leader. The whole map goes to the log if followers
    /// `may_differ` without knowing it.
    /// Requires: [`Journal::follow`] has applied the whole log.
    #[cfg(feature = "replication")]
    pub fn take_over(&self, may_differ: bool) -> Result<()> {
        if !self.is_usable() {
            return Ok(());
        }
        if !self.engine.log().status().is(LogState::EndMissing) {
            // This node may have forgotten other topics than the last leader.
            self.hide_deleted()?;
        }
        if may_differ {
            self.set_all_unlogged()?;
        }
        if self.is_incomplete() {
            // After a crash, nothing else would show that the followers have another map.
            self.flush()?;
        }
        let origin = (ORIGIN.to_owned(), Some(self.origin().to_be_bytes().to_vec()));
        let policy = (POLICY.to_owned(), Some(encode_policy(&self.engine)?));
        self.with(|state| {
            state.has_leader = false;
            let mut changes = vec![origin, policy, (INCOMPLETE.to_owned(), None)];
            // The last leader may have left a part of a group. Only a whole one takes the maps past
            // it, and otherwise its deletion would look like a loss of changes.
            let is_torn = state.content.moment.next < next_offset(&self.engine);
            changes.retain(|(key, value)| {
                is_torn && key == ORIGIN || state.content.values().get(key) != value.as_deref()
            });
            state.write(&self.engine, &mut changes, true)
        })
    }

    /// Writes the whole map to the log.
    pub(super) fn publish_all(&self) -> Result<()> {
        if self.is_usable() {
            self.set_all_unlogged()?;
        }
        self.publish().map(drop)
    }

    fn set_all_unlogged(&self) -> Result<()> {
        self.with(|state| {
            if next_offset(&self.engine) > 0 || !state.content.values().is_empty() {
                state.restart(state.content.moment);
                state.needs_flush = true;
            }
            Ok(())
        })
    }

    /// Continues after the missing end of the log was abandoned, with the changes in it.
    pub fn abandon_end(&self) -> Result<()> {
        if !self.is_usable() {
            return Ok(());
        }
        self.with(|state| {
            state.set_offline(None);
            let end =
                Moment { position: self.engine.log().appended(), next: next_offset(&self.engine) };
            if end.next > 0 || !state.content.values().is_empty() {
                state.restart(end);
            }
            Ok(())
        })?;
        self.hide_deleted()?;
        self.flush()
    }

    /// Returns a copy of the map that is not later than the log. `refresh` updates the log of a
    /// store that was opened read-only.
    pub fn export(&self, refresh: impl FnOnce() -> Result<bool>) -> Result<Content> {
        let engine = &self.engine;
        if engine.options().read_only {
            // First, because a busy writer soon overwrites the frames that belong to an older log.
            let loaded = load_file(engine.disk().as_ref(), &journal_path(engine.root()), ENDLESS);
            refresh()?;
            let loaded = loaded.map_err(with_remedy)?;
            let is_whole = loaded.as_ref().is_none_or(|loaded| loaded.remains.is_none());
            let latest = loaded.map(|loaded| loaded.content).unwrap_or_default();
            // Otherwise the power has failed, and the store was not opened for writing since.
            if is_whole && latest.moment.position <= engine.log().appended() {
                return Ok(latest);
            }
        }
        self.with(|state| {
            self.refresh(state)?;
            Ok(state.content.clone())
        })
    }

    /// Replaces the map, durably, by one that another store has exported, and applies the later
    /// changes and the `deletions`. Requires: this store has the records of the other one.
    pub fn import(&self, exported: Content, deletions: Deletions) -> Result<()> {
        let engine = &self.engine;
        self.with(|state| {
            let next = exported.moment.next.min(next_offset(engine));
            state.content = exported;
            state.restart(Moment { position: engine.log().visible().end(), next });
            state.catch_up(engine)?;
            // These are about the files of the other store.
            for key in [FORGOTTEN_BEFORE, SLAVE_END, DAMAGED, OFFLINE] {
                state.content.apply(&mut (key.to_owned(), None));
            }
            // The other store may have deleted records that no copy has got.
            state.content.set_all_unlogged();
            state.merge_deletions(engine, deletions)
        })?;
        self.fit_expired()?;
        self.flush()
    }

    /// Makes all changes durable, refuses further ones and closes the file.
    ///
    /// # Errors
    /// Any error of the disk. The journal is closed nevertheless.
    pub fn close(&self) -> Result<()> {
        let _one_at_a_time = self.flushing.lock();
        let _exclusive = self.exclusive();
        let mut guard = self.state.lock();
        let closed = Error::new(ErrorKind::Closed, "the store was closed");
        let state = std::mem::replace(&mut *guard, Err(closed));
        self.engine.unlogged().set(false);
        let Ok(mut state) = state else { return Ok(()) };
        let Some((file, content)) = state.file_and_map() else { return Ok(()) };
        let flush_log = |position| try_flush_log(&self.engine, position);
        file.close(content, &flush_log)
    }
}

impl Changes for Journal {
    fn log(&self, purpose: Purpose) -> Result<()> {
        let mut _exclusive = None;
        let mut guard = self.state.lock();
        if guard.as_ref().is_ok_and(|state| state.content.is_all_unlogged()) {
            // The mark of a snapshot is a value.
            drop(guard);
            _exclusive = Some(self.exclusive());
            guard = self.state.lock();
        }
        if let Ok(state) = guard.as_mut()
            && state.content.has_unlogged()
        {
            if state.content.is_all_unlogged() {
                state.mark_snapshot(&self.engine);
            }
            let next = state.outgoing.write(&self.engine, &state.content, purpose)?;
            let first = state.content.moment.next;
            state.content.set_logged(next);
            state.incoming = Incoming::at(next);
            state.note_logged(first);
        }
        self.engine.unlogged().set(false);
        Ok(())
    }
}

impl Hold for Journal {
    fn check_leading(&self) -> Result<()> {
        Self::check_leading(self)
    }

    /// Has the file replaced if an earlier attempt has failed, for example on a full disk. The map
    /// may never change again, so this also vouches for the last flush if the log lacks it.
    fn catch_up(&self) {
        let is_wanted = self.with(|state| {
            if let Some(file) = &mut state.file {
                file.has_tried_successor = false;
                if state.content.has_unlogged() {
                    file.confirm()?;
                }
            }
            Ok(state.wants_successor())
        });
        if is_wanted.unwrap_or(false) {
            self.engine.notifiers().flush.notify_always();
        }
    }

    /// The log is about to lose its copies of changes, so the file has to notice their loss.
    fn expect_deletion(&self, _: Position) {
        let confirmed = self.with(|state| state.file().confirm());
        if let Err(error) = confirmed.and_then(|()| self.flush_file()) {
            log::debug!("cannot record the durable end of the journal: {error}");
        }
    }

    /// Keeps the records of changes that the map reflects, unless the file has them durably.
    fn holders(&self) -> Vec<Holder> {
        let engine = &self.engine;
        let Some(queue) = engine.queues().find(JOURNAL_TOPIC, 0) else { return Vec::new() };
        if engine.options().read_only {
            return Vec::new();
        }
        let saves_all = self.with(|state| {
            self.refresh(state)?;
            if engine.log().acks().are_required() {
                state.save_next();
            }
            Ok(state.before_gap.is_none())
        });
        if saves_all.unwrap_or(false) && self.flush().is_ok() {
            return Vec::new();
        }
        let first =
            needed_position(engine, &queue, QueueOffset::ZERO).unwrap_or(Some(Position::ZERO));
        Vec::from_iter(first.map(|first| Holder::new(Reason::KeptForUnreadableCursors, first)))
    }
}

impl fmt::Debug for Journal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Journal").finish_non_exhaustive()
    }
}
