//! [`CursorView`]: counts and lists the jobs of a cursor.
//!
//! It copies little of the cursor's state, and reads no file while that is locked. A job moves from
//! the parked messages through a queue to the dead letters, so they are counted in this order.

use std::collections::BTreeMap;
use std::ops::Range;

use spanlog_engine::Engine;
use spanlog_engine::base::offsets::{Position, QueueOffset};
use spanlog_engine::base::sync::Mutex;
use spanlog_engine::engine::losses::{has_had_losses, lost_offsets};
use spanlog_engine::error::{Error, Result};
use spanlog_engine::index::consume_queue::{Bounds, ConsumeQueue, QueueRef};
use spanlog_engine::read::{Batch, ReadLimits, copy_overhead, read_queue};

use crate::cursor::awaited::{first_awaited, has_lasting_damage};
use crate::cursor::jobs::{JobCounts, JobReport, JobState};
use crate::cursor::letters::{
    ATTEMPTS, Letters, REASON, is_fault_of_job, is_for_another, read_letters, source_queue,
};
use crate::cursor::moved::{
    Piece, Place, copies, end_of_unreadable_at, missing_records, read_unlocked,
};
use crate::cursor::name::dead_letter_topic;
use crate::cursor::progress::{Progress, Stage};
use crate::cursor::report::{CursorQueue, CursorReport, Lag};
use crate::cursor::state::CursorState;
use crate::cursor::tally::{SkippedSums, Sum, Tally, sum_of_awaited};
use crate::cursor::time::NEVER;

/// Number of pending messages of a queue whose lengths are looked up.
const SAMPLED: usize = 4096;

/// The number of messages that wait for their delay, by topic and queue.
pub type DelayedCounts = BTreeMap<String, BTreeMap<u32, u64>>;

/// A cursor, as reports see it.
pub struct CursorView<'a> {
    pub engine: &'a Engine,
    pub topic: &'a str,
    pub name: &'a str,
    pub is_open: bool,
    pub state: &'a Mutex<CursorState>,
    /// Locked before the state.
    pub tally: &'a Mutex<Tally>,
    /// Locked after both.
    pub skipped: &'a Mutex<SkippedSums>,
}

/// What a report needs of the progress in a queue.
struct Excerpt {
    floor: u64,
    next: u64,
    /// The pending messages that retention has not deleted.
    pending: JobCounts,
    /// The offsets of the first ones that are not dead, and of those that may be lost.
    sample: Vec<u64>,
    /// Those of them that have copies.
    moved_sample: Vec<Piece>,
    lost: Vec<Range<u64>>,
    /// See [`Progress::moved_lost`].
    moved_lost: Vec<Piece>,
    /// The unfinished messages of which only copies are left, apart from the dead ones.
    moved: Vec<Piece>,
    /// Their states, including the dead ones.
    moved_counts: JobCounts,
    /// See [`Progress::moved_ahead`].
    ahead: Vec<Piece>,
}

impl Excerpt {
    fn of(progress: &mut Progress, min: u64, lost: &[Range<u64>], now_ms: i64) -> Self {
        let pending = progress.counts_from(min, now_ms);
        let mut moved_counts = JobCounts::default();
        for piece in progress.moved_below(min) {
            progress.add_counts(&mut moved_counts, piece.offsets);
        }
        let moved = progress.moved.copied_below(min, &|at| progress.alive_from(at));
        let alive = |offsets: Range<u64>| {
            let pending = progress.pending().range(offsets.start.max(min)..offsets.end.max(min));
            pending.filter(|(_, one)| one.stage != Stage::Dead).map(|(&at, _)| at)
        };
        let is_lost = |at: &u64| {
            lost.get(lost.partition_point(|run| run.end <= *at)).is_some_and(|run| run.contains(at))
        };
        let others = alive(min..u64::MAX).take(progress.alive()).filter(|at| !is_lost(at));
        let mut sample: Vec<u64> = others.take(SAMPLED).collect();
        let sample_end = sample.last().map_or(min, |last| last + 1).min(progress.moved.end());
        sample.extend(lost.iter().cloned().flat_map(alive));
        sample.sort_unstable();
        let mut moved_sample =
            progress.moved.pieces(min..sample_end, &|at| progress.alive_from(at));
        moved_sample.retain(|piece| piece.copy.is_some());
        Self {
            floor: progress.floor(),
            next: progress.next(),
            pending,
            moved,
            moved_counts,
            ahead: progress.moved_ahead(min),
            sample,
            moved_sample,
            lost: progress.lost.offsets.clone(),
            moved_lost: progress.moved_lost(),
        }
    }

    fn sum_of_pending(&self, engine: &Engine, queue: &ConsumeQueue) -> Result<Sum> {
        let mut bytes = sum_of_only_copied(engine, queue, &self.moved_sample, Sum::of)?.bytes;
        // Cleaning may have deleted originals since the sample was taken.
        let min = queue.bounds().min.get();
        let kept = &self.sample[self.sample.partition_point(|&offset| offset < min)..];
        for run in kept.chunk_by(|one, next| one + 1 == *next) {
            bytes += Sum::of(engine, queue, run[0]..run[0] + run.len() as u64)?.bytes;
        }
        let messages = self.pending.ready + self.pending.running + self.pending.delayed;
        let bytes = (bytes * messages).checked_div(self.sample.len() as u64).unwrap_or(0);
        Ok(Sum { messages, bytes })
    }
}

impl CursorView<'_> {
    /// Returns the cursor's options, lag and counts.
    pub fn report(&self, delayed: &DelayedCounts) -> Result<CursorReport> {
        self.engine.index_if_possible();
        let mut tally = self.tally.lock();
        let mut report = self.report_queues(&mut tally)?;
        let delayed = delayed.get(self.topic).into_iter().flatten();
        let covered = delayed.filter(|(queue, _)| self.covers(**queue));
        report.counts.delayed += covered.map(|(_, count)| count).sum::<u64>();
        // Monitoring has to work while a disk is offline.
        match self.update_letters(&mut tally) {
            Err(error) if error.awaits_backfill() => return Err(error),
            Err(error) => log::debug!("cannot count all dead letters of {}: {error}", self.name),
            Ok(()) => {}
        }
        report.counts.dead += tally.letters.offsets.len() as u64;
        Ok(report)
    }

    /// Returns the progress in each queue.
    pub fn queues(&self) -> Result<Vec<CursorQueue>> {
        self.engine.index_if_possible();
        Ok(self.report_queues(&mut self.tally.lock())?.queues)
    }

    /// Returns a report without the parked messages and the dead letters.
    fn report_queues(&self, tally: &mut Tally) -> Result<CursorReport> {
        tally.validate(self.engine);
        let mut report = self.empty_report();
        for id in self.queue_ids() {
            self.add_queue(&mut report, id, tally)?;
        }
        Ok(report)
    }

    /// Returns true if the cursor consumes the queue.
    pub fn covers(&self, queue: u32) -> bool {
        let state = self.state.lock();
        !state.fixed_queues || state.queues.contains_key(&queue)
    }

    pub(super) fn queue_ids(&self) -> Vec<u32> {
        let mut ids: Vec<_> = self.state.lock().queues.keys().copied().collect();
        let existing = self.engine.queues().of_topic(self.topic);
        ids.extend(existing.iter().map(|queue| queue.id()).filter(|&id| self.covers(id)));
        ids.sort_unstable();
        ids.dedup();
        ids
    }

    pub(super) fn update_letters(&self, tally: &mut Tally) -> Result<()> {
        self.engine.index_if_possible();
        tally.letters.update(self.engine, (self.topic, self.name), self.state)
    }

    /// Calls `read` with the current dead letters.
    pub(super) fn with_letters<T>(
        &self,
        read: impl FnOnce(&Letters, &CursorState) -> T,
    ) -> Result<T> {
        let mut tally = self.tally.lock();
        tally.validate(self.engine);
        self.update_letters(&mut tally)?;
        Ok(read(&tally.letters, &self.state.lock()))
    }

    /// Reads a queue, including its moved messages. Requires: the state is not locked.
    pub(super) fn read(&self, id: u32, from: QueueOffset, limits: ReadLimits) -> Result<Batch> {
        let queue = (self.topic, id);
        let place = || match self.state.lock().queues.get(&id) {
            Some(progress) => progress.moved.place(from.get()),
            None => Place::Queue,
        };
        let read = || read_queue(self.engine, queue, from, limits);
        read_unlocked(self.engine, queue, (from, &place), &|_| true, &read)
    }

    /// Calls `read` with the progress in a queue, and the current time.
    fn with_progress<T>(&self, id: u32, read: impl FnOnce(&mut Progress, i64) -> T) -> T {
        let mut state = self.state.lock();
        let now_ms = state.time.update(self.engine.clock());
        let mut unused = Progress::default();
        let progress = state.queues.get_mut(&id).unwrap_or(&mut unused);
        progress.moved.forget_deleted(self.engine, (self.topic, id));
        read(progress, now_ms)
    }

    fn empty_report(&self) -> CursorReport {
        let state = self.state.lock();
        CursorReport {
            topic: self.topic.to_owned(),
            name: self.name.to_owned(),
            is_open: self.is_open,
            hold_age_ms: state.hold_age_ms,
            hold_bytes: state.hold_bytes,
            visibility_ms: state.settings.visibility_ms(),
            max_pending: state.settings.max_pending(),
            max_attempts: state.settings.max_attempts(),
            by_priority: state.settings.by_priority(),
            ordered: state.settings.ordered(),
            lag: Lag::default(),
            counts: JobCounts::default(),
            position: None,
            queues: Vec::new(),
        }
    }

    /// Counts messages by their index entries. Only the record of the oldest one is read.
    fn add_queue(&self, report: &mut CursorReport, id: u32, tally: &mut Tally) -> Result<()> {
        let queue = &self.engine.queues().find(self.topic, id);
        let bounds = match queue {
            Some(queue) => queue.bounds(),
            None => Bounds::default(),
        };
        let min = bounds.min.get();
        let mut lost = Vec::new();
        if has_had_losses(self.engine) && self.with_progress(id, |all, _| all.alive() > SAMPLED) {
            lost = lost_offsets(self.engine, self.topic, id)?;
        }
        let mut excerpt = self.with_progress(id, |progress, now_ms| {
            Excerpt::of(progress, progress.moved.originals_from(bounds), &lost, now_ms)
        });
        let mut lag = Lag::default();
        let mut floor = excerpt.floor;
        if let Some(queue) = queue {
            // A broker that takes the cursor over begins here.
            if let Some(awaited) = first_awaited(self.engine, queue, &excerpt.lost) {
                floor = floor.min(awaited);
            }
            self.omit_lost(&mut excerpt, queue)?;
            let restored = self.skipped.lock().sum(self.engine, queue, &excerpt.lost)?;
            let moved = &excerpt.moved_lost;
            let restored =
                restored.plus(sum_of_only_copied(self.engine, queue, moved, sum_of_awaited)?);
            let copied = sum_of_only_copied(self.engine, queue, &excerpt.ahead, Sum::of)?;
            let waiting =
                tally.undelivered(self.engine, queue, excerpt.next)?.plus(restored).plus(copied);
            let Sum { messages, bytes } = waiting.plus(excerpt.sum_of_pending(self.engine, queue)?);
            let first = excerpt.sample.first().copied().unwrap_or(excerpt.next.max(min));
            let first_moved = excerpt.moved_sample.first().or(excerpt.ahead.first());
            let first_moved = first_moved.map(|piece| piece.offsets.start);
            lag = Lag { messages, bytes, age_ms: None };
            if let Some((offset, oldest)) = queue.next_entry(first, bounds.max.get())?
                && messages > 0
            {
                lag.age_ms = self.age_ms(id, first_moved.unwrap_or(offset).min(offset));
                let earliest: &mut Position = report.position.get_or_insert(oldest.position);
                *earliest = oldest.position.min(*earliest);
            } else if let Some(offset) = first_moved {
                lag.age_ms = self.age_ms(id, offset);
            }
            report.counts.ready += waiting.messages + excerpt.pending.ready;
            report.counts.running += excerpt.pending.running;
            // The work is not done until the readers of the dead letters can get all of them.
            report.counts.delayed += excerpt.pending.delayed + excerpt.pending.dead;
            report.counts.dead += excerpt.pending.dead;
        }
        let lag = lag.add(self.add_moved(report, id, &excerpt)?);
        report.lag = report.lag.add(lag);
        let acknowledged = QueueOffset::new(floor);
        let next = QueueOffset::new(excerpt.next);
        report.queues.push(CursorQueue { queue: id, acknowledged, next, bounds, lag });
        Ok(())
    }

    /// Removes the pending jobs from `excerpt` of which neither the original nor a copy is left.
    fn omit_lost(&self, excerpt: &mut Excerpt, queue: &ConsumeQueue) -> Result<()> {
        let mut missing = Vec::new();
        for run in excerpt.sample.chunk_by(|one, next| one + 1 == *next) {
            missing.extend(missing_records(self.engine, queue, run[0]..run[0] + run.len() as u64)?);
        }
        let mut lost = Vec::new();
        let mut counts = JobCounts::default();
        for offset in missing {
            if let Some((copies, copy)) = self.copy_of(queue.id(), offset)
                && missing_records(self.engine, &copies, copy..copy + 1)?.is_empty()
            {
                continue;
            }
            lost.push(offset);
            self.with_progress(queue.id(), |progress, _| {
                progress.add_counts(&mut counts, offset..offset + 1);
            });
        }
        subtract(&mut excerpt.pending, counts);
        excerpt.sample.retain(|offset| lost.binary_search(offset).is_err());
        Ok(())
    }

    /// Returns the queue and the offset of the copy of a job, if it was moved.
    fn copy_of(&self, id: u32, offset: u64) -> Option<(QueueRef<'_>, u64)> {
        let place = self.with_progress(id, |progress, _| progress.moved.place(offset));
        let Place::Copy(copy) = place else { return None };
        Some((copies(self.engine)?, copy))
    }

    /// Adds the messages of which only copies are left to the counts, and returns their lag.
    fn add_moved(&self, report: &mut CursorReport, id: u32, excerpt: &Excerpt) -> Result<Lag> {
        let mut counts = excerpt.moved_counts;
        let mut sum = Sum::default();
        if !excerpt.moved.is_empty()
            && let Some(queue) = copies(self.engine)
        {
            // Cleaning may have moved them again since the report began.
            if queue.has_unindexed() {
                self.engine.index_if_possible();
            }
            let mut oldest = u64::MAX;
            for piece in &excerpt.moved {
                let Some(offsets) = piece.copies() else { continue };
                oldest = oldest.min(offsets.start);
                sum = sum.plus(Sum::of(self.engine, &queue, offsets)?);
                self.subtract_lost(&mut counts, id, piece, &queue)?;
            }
            let position = queue.position_from(QueueOffset::new(oldest))?;
            report.position = report.position.into_iter().chain(position).min();
        }
        let JobCounts { ready, running, delayed, dead } = counts;
        report.counts.ready += ready;
        report.counts.running += running;
        report.counts.delayed += delayed + dead;
        report.counts.dead += dead;
        let Some(first) = excerpt.moved.first() else { return Ok(Lag::default()) };
        Ok(Lag {
            messages: ready + running + delayed,
            bytes: sum.bytes.saturating_sub(sum.messages * copy_overhead(self.engine)),
            age_ms: self.age_ms(id, first.offsets.start),
        })
    }

    /// Removes the jobs of `piece` from `counts` whose copies were lost with a disk.
    fn subtract_lost(
        &self,
        counts: &mut JobCounts,
        id: u32,
        piece: &Piece,
        copies: &ConsumeQueue,
    ) -> Result<()> {
        let Some(offsets) = piece.copies() else { return Ok(()) };
        let missing = missing_records(self.engine, copies, offsets.clone())?;
        let mut lost = JobCounts::default();
        self.with_progress(id, |progress, _| {
            for copy in missing {
                let offset = piece.offsets.start + (copy - offsets.start);
                progress.add_counts(&mut lost, offset..offset + 1);
            }
            // Those after the end of the queue of copies.
            let indexed = copies.bounds().max.get().saturating_sub(offsets.start);
            let first = piece.offsets.end.min(piece.offsets.start.saturating_add(indexed));
            progress.add_counts(&mut lost, first..piece.offsets.end);
        });
        subtract(counts, lost);
        Ok(())
    }

    /// Returns the age of a message in milliseconds, if it can be read.
    fn age_ms(&self, queue: u32, offset: u64) -> Option<u64> {
        let stored_ms = self.store_ms(queue, offset).ok()??;
        Some(u64::try_from(self.engine.clock().now_ms().saturating_sub(stored_ms)).unwrap_or(0))
    }

    /// Returns the store time of a message, if it exists.
    pub(super) fn store_ms(&self, queue: u32, offset: u64) -> Result<Option<i64>> {
        let found =
            self.read(queue, QueueOffset::new(offset), ReadLimits::new().max_messages(1))?;
        let Some(stored) = found.get(0) else { return Ok(None) };
        Ok(Some(stored.decode()?.store_ms()))
    }

    /// Returns the offset below which only copies are left of a queue, and the unfinished jobs
    /// among those.
    pub(super) fn moved_jobs(&self, id: u32) -> (u64, Vec<Piece>) {
        let queue = self.engine.queues().find(self.topic, id);
        let bounds = queue.map(|queue| queue.bounds()).unwrap_or_default();
        self.with_progress(id, |progress, _| {
            let min = progress.moved.originals_from(bounds);
            (min, progress.moved_below(min))
        })
    }

    /// Returns the offset after the last message of a queue that has a copy, or 0.
    pub(super) fn end_of_moved(&self, id: u32) -> u64 {
        self.with_progress(id, |progress, _| progress.moved.end())
    }

    /// See [`Moved::copied_from`](crate::cursor::moved::Moved::copied_from).
    pub(super) fn copied_from(&self, id: u32, start: u64) -> Vec<Piece> {
        self.with_progress(id, |progress, _| progress.moved.copied_from(start))
    }

    /// Makes sure that the latest jobs in a state are indexed.
    pub(super) fn index_jobs(&self, state: JobState) -> Result<()> {
        match state {
            JobState::Ready => self.engine.index_topic(self.topic),
            JobState::Dead => self.engine.index_topic(&dead_letter_topic(self.name)),
            // They have been delivered, or are parked.
            JobState::Running | JobState::Delayed => Ok(()),
        }
    }

    /// Returns the first jobs in a state, apart from those that are parked.
    pub fn list(&self, state: JobState, max: usize) -> Result<Vec<JobReport>> {
        if state == JobState::Dead {
            return self.list_dead(max);
        }
        self.index_jobs(state)?;
        let mut ids = self.queue_ids();
        if self.state.lock().settings.by_priority() {
            ids.reverse();
        }
        let mut jobs = Vec::new();
        for id in ids {
            // Jobs that are listed by time may be earlier than those of the previous queues.
            let room = if state == JobState::Ready { max - jobs.len() } else { max };
            jobs.extend(self.list_queue(id, state, room)?);
        }
        jobs.sort_by_key(|job| job.due_ms.unwrap_or(NEVER));
        jobs.truncate(max);
        Ok(jobs)
    }

    fn list_queue(&self, id: u32, state: JobState, max: usize) -> Result<Vec<JobReport>> {
        let (pending, skipped, next) = self.with_progress(id, |progress, now_ms| {
            (progress.in_state(state, now_ms, max), progress.lost.offsets.clone(), progress.next())
        });
        let time = self.state.lock().time;
        let mut jobs = Vec::new();
        for (offset, pending) in pending {
            let mut found = match self.read_jobs(id, state, offset..offset + 1, 1) {
                Err(error) if error.awaits_backfill() => return Err(error),
                // That may be why it has no letter. It must not hide the others.
                Err(error) if state == JobState::Dead && is_fault_of_job(error.kind()) => {
                    log::warn!("not listing a dead job of cursor {}: {error}", self.name);
                    continue;
                }
                outcome => outcome?,
            };
            let Some(mut job) = found.pop() else { continue };
            let has_time = state != JobState::Ready && pending.due_ms != NEVER;
            job.due_ms = if has_time { Some(time.to_wall_ms(pending.due_ms)) } else { None };
            job.attempts = pending.attempts;
            if state == JobState::Dead {
                job.queue_offset = None;
                job.store_ms = job.due_ms.take().unwrap_or(job.store_ms);
                job.reason = self.with_progress(id, |progress, _| progress.reason(offset));
            }
            jobs.push(job);
        }
        if state == JobState::Ready {
            for offsets in skipped {
                jobs.extend(self.read_skipped(id, offsets, max - jobs.len())?);
            }
            jobs.extend(self.read_jobs(id, state, next..u64::MAX, max - jobs.len())?);
        }
        Ok(jobs)
    }

    /// Reads the first `max` of the skipped jobs at these offsets to which a poll would return.
    fn read_skipped(&self, id: u32, offsets: Range<u64>, max: usize) -> Result<Vec<JobReport>> {
        let mut jobs = Vec::new();
        let mut from = offsets.start;
        while jobs.len() < max && from < offsets.end {
            if self.has_lasting_damage(id, from) {
                from += 1;
                continue;
            }
            let mut found =
                self.read_jobs(id, JobState::Ready, from..offsets.end, max - jobs.len())?;
            let offset_of = |job: &JobReport| job.queue_offset.expect("it is in a queue").get();
            from = found.last().map_or(offsets.end, |last| offset_of(last) + 1);
            found.retain(|job| !self.has_lasting_damage(id, offset_of(job)));
            jobs.append(&mut found);
        }
        Ok(jobs)
    }

    /// See [`has_lasting_damage`]. Of a moved job, the copy counts.
    fn has_lasting_damage(&self, id: u32, offset: u64) -> bool {
        let original = || Some((self.engine.queues().find(self.topic, id)?, offset));
        let place = self.copy_of(id, offset).or_else(original);
        place.is_some_and(|(queue, offset)| has_lasting_damage(self.engine, &queue, offset))
    }

    /// Reads the first `max` jobs at these offsets of a queue.
    fn read_jobs(
        &self,
        id: u32,
        state: JobState,
        offsets: Range<u64>,
        max: usize,
    ) -> Result<Vec<JobReport>> {
        let mut jobs = Vec::new();
        let mut from = QueueOffset::new(offsets.start);
        while jobs.len() < max && from.get() < offsets.end {
            let left = usize::try_from(offsets.end - from.get()).unwrap_or(usize::MAX);
            let limits = ReadLimits::new().max_messages(left.min(max - jobs.len()));
            let batch = match self.read(id, from, limits) {
                Ok(batch) => batch,
                Err(error) => {
                    let offset = from.get();
                    let place = self.with_progress(id, |progress, _| progress.moved.place(offset));
                    from = QueueOffset::new(self.pass((self.topic, id), offset, place, error)?);
                    continue;
                }
            };
            for stored in batch.iter().filter(|stored| stored.queue_offset().get() < offsets.end) {
                let view = stored.decode()?;
                if !is_for_another(&view, self.name) {
                    let queue_offset = Some(stored.queue_offset());
                    jobs.push(JobReport { queue_offset, ..JobReport::of(state, id, &view) });
                }
            }
            if batch.next() <= from {
                break;
            }
            from = batch.next();
        }
        Ok(jobs)
    }

    /// Returns the offset at which a list continues after the `error` of a read at `offset`.
    fn pass(
        &self,
        (topic, id): (&str, u32),
        offset: u64,
        place: Place,
        error: Error,
    ) -> Result<u64> {
        let Some(queue) = self.engine.queues().find(topic, id) else { return Err(error) };
        let Some(end) = end_of_unreadable_at(self.engine, &queue, (offset, place), &error) else {
            return Err(error);
        };
        log::warn!("not listing the offsets {offset}..{end} of {topic}/{id}: {error}");
        Ok(end)
    }

    fn list_dead(&self, max: usize) -> Result<Vec<JobReport>> {
        // First, so that a job is not omitted if it gets its letter meanwhile.
        let mut unwritten = Vec::new();
        for id in self.queue_ids() {
            unwritten.extend(self.list_queue(id, JobState::Dead, max - unwritten.len())?);
        }
        self.index_jobs(JobState::Dead)?;
        let mut jobs = Vec::new();
        let mut from = self.state.lock().dead_from;
        while jobs.len() < max {
            let read = read_letters(self.engine, (self.topic, self.name), self.state, &mut from);
            let batch = match read {
                Ok(Some(batch)) => batch,
                Ok(None) => break,
                Err(error) => {
                    let place = self.state.lock().moved_letters.place(from);
                    from = self.pass((&dead_letter_topic(self.name), 0), from, place, error)?;
                    continue;
                }
            };
            for letter in batch.iter().take(max - jobs.len()) {
                let letter = letter.decode()?;
                let queue = source_queue(&letter, self.topic).unwrap_or_default();
                let [attempts, reason] = letter.property_values([ATTEMPTS, REASON]);
                jobs.push(JobReport {
                    attempts: attempts.and_then(|text| text.parse().ok()).unwrap_or(0),
                    reason: reason.map(str::to_owned),
                    ..JobReport::of(JobState::Dead, queue, &letter)
                });
            }
        }
        jobs.append(&mut unwritten);
        jobs.truncate(max);
        Ok(jobs)
    }
}

fn subtract(counts: &mut JobCounts, lost: JobCounts) {
    counts.ready = counts.ready.saturating_sub(lost.ready);
    counts.running = counts.running.saturating_sub(lost.running);
    counts.delayed = counts.delayed.saturating_sub(lost.delayed);
}

/// Returns those of the moved messages whose originals the queue lacks. In a backup, these were
/// appended and moved between two updates. `sum_of` adds up the messages of a queue that count.
pub fn sum_of_only_copied(
    engine: &Engine,
    queue: &ConsumeQueue,
    moved: &[Piece],
    sum_of: fn(&Engine, &ConsumeQueue, Range<u64>) -> Result<Sum>,
) -> Result<Sum> {
    let mut sum = Sum::default();
    let min = queue.bounds().min.get();
    for piece in moved {
        let Some((copies, offsets)) = copies(engine).zip(piece.copies()) else { continue };
        let Range { start, end } = piece.offsets;
        let originals = sum_of(engine, queue, min.clamp(start, end)..end)?.messages;
        if originals == 0 {
            sum = sum.plus(sum_of(engine, &copies, offsets)?);
        } else if originals < end - start {
            for (offset, copy) in (start..end).zip(offsets) {
                if offset < min || sum_of(engine, queue, offset..offset + 1)?.messages == 0 {
                    sum = sum.plus(sum_of(engine, &copies, copy..copy + 1)?);
                }
            }
        }
    }
    if sum.messages > 0 {
        sum.bytes = sum.bytes.saturating_sub(sum.messages * copy_overhead(engine));
    }
    Ok(sum)
}
