//! The operations of a record queue's simulation.

use spanlog::config::QueueDurability;
use spanlog::{Error, ErrorKind, Position, QueueBatch};

use super::{Checked, Entry, FLUSH_INTERVAL, NO_WAIT, Progress, QueueWorld, READERS, ensure};
use crate::fault_disk::Operation;
use crate::simulation::{describe, random_call_failure};

impl QueueWorld {
    pub(super) fn step(&mut self) -> Checked {
        self.scheduler.begin_step();
        let at = self.rng.usize(..READERS.len());
        match self.rng.u8(..106) {
            0..35 => self.push(),
            35..43 => self.push_many(),
            43..60 => self.pop(at),
            60..72 => self.ack_up_to(at),
            72..75 => self.rewind(at),
            75..79 => self.flush(),
            79..86 => self.run(),
            86..88 => self.peek(at),
            88..90 => self.release(),
            90..93 => self.fault(),
            93..95 => self.close(),
            95..98 => self.begin_lasting_fault(),
            98..101 => self.check_resumes(),
            _ => {
                let power = self.rng.bool();
                self.crash(power);
                self.reopen(power)
            }
        }?;
        self.check()
    }

    fn body(&mut self) -> Vec<u8> {
        let segment = self.options.segment_size as usize;
        let max_len = [40, 300, segment, 3 * segment][self.rng.usize(..4)];
        // Records of one length: a leftover record then fits exactly after a new one in a recycled
        // segment.
        let len = if self.rng.bool() { 1000 } else { self.rng.usize(..max_len) };
        let first = self.rng.u8(..);
        // Copies a period, because a loop over all bytes is slow without optimization.
        let period: Vec<u8> = (0..len.min(256)).map(|at| first.wrapping_add(at as u8)).collect();
        let mut body = period.repeat(len.div_ceil(256));
        body.truncate(len);
        body
    }

    fn push(&mut self) -> Checked {
        let body = self.body();
        let outcome = self.queue().push(&body);
        self.note(format!("push {}: {}", body.len(), describe(&outcome)));
        self.record_push(vec![body], outcome)
    }

    fn push_many(&mut self) -> Checked {
        let bodies: Vec<_> = (0..self.rng.usize(1..5)).map(|_| self.body()).collect();
        let outcome = self.queue().push_many(&bodies);
        self.note(format!("push {} records: {}", bodies.len(), describe(&outcome)));
        self.record_push(bodies, outcome)
    }

    pub(super) fn record_push(
        &mut self,
        bodies: Vec<Vec<u8>>,
        outcome: Result<Position, Error>,
    ) -> Checked {
        let count = bodies.len();
        let entries = bodies.into_iter().enumerate().map(|(at, body)| Entry {
            body,
            end: None,
            continues: at + 1 < count,
        });
        match outcome {
            Ok(end) => {
                self.entries.extend(entries);
                self.entries.last_mut().expect("a push has at least one record").end = Some(end);
                if matches!(self.options.durability, QueueDurability::Group | QueueDurability::Each)
                {
                    self.durable = self.entries.len();
                    self.due = end;
                }
                self.check_flushes_keep_up()
            }
            Err(error) => self.check_push_error(&error, entries.collect()),
        }
    }

    /// Checks, after a successful push, that no write succeeds long after the last successful
    /// flush.
    fn check_flushes_keep_up(&self) -> Checked {
        let flushed = self.queue().stat().unwrap().flushed;
        let due = self.due;
        let keeps_up = flushed >= due || self.was_left_unflushed(flushed..flushed);
        ensure!(keeps_up, "a push succeeded, but the queue is flushed to {flushed} of {due}");
        Ok(())
    }

    /// Checks the error of a push. The push had no effect, unless the flush after it failed.
    fn check_push_error(&mut self, error: &Error, entries: Vec<Entry>) -> Checked {
        match error.kind() {
            ErrorKind::TooLarge => {}
            ErrorKind::Full => {
                let is_empty =
                    self.readers.iter().all(|progress| progress.acknowledged == self.entries.len());
                let is_unexpected = is_empty && self.held.is_empty() && !self.note_faults();
                ensure!(!is_unexpected, "push into an empty queue: {error}");
            }
            _ => {
                ensure!(self.note_faults(), "push: {error}");
                // A push writes nothing if the queue is poisoned, or if it cannot create a segment
                // or erase the data of an earlier failed push, which may then remain.
                let last = self.disk.fired().last().copied();
                let has_written = !matches!(last, Some(Operation::Create | Operation::ReadAt));
                let pushed = self.queue().stat().unwrap().pushed as usize;
                let may_be_stored = match error.kind() {
                    // Only the push whose flush has poisoned it.
                    ErrorKind::Poisoned => pushed > self.entries.len() + self.uncertain.len(),
                    _ => has_written || pushed > self.entries.len(),
                };
                if self.options.durability == QueueDurability::Group && self.names_unflushed(error)
                {
                    self.entries.extend(entries);
                } else if may_be_stored {
                    self.uncertain = entries;
                }
            }
        }
        Ok(())
    }

    pub(super) fn pop(&mut self, at: usize) -> Checked {
        let max = self.rng.usize(1..8);
        let bytes = self.rng.u64(1..20_000);
        let outcome = self.reader(at).and_then(|reader| reader.pop_many(max, bytes, NO_WAIT));
        let what = outcome.as_ref().map_or_else(ToString::to_string, |b| format!("{}", b.len()));
        self.note(format!("pop by {at}: {what}"));
        let batch = match outcome {
            Ok(batch) => batch,
            Err(error) => return self.check_pop_error(at, &error),
        };
        let from = self.readers[at].reading;
        self.check_records(from, &batch)?;
        let is_all = from + batch.len() == self.entries.len();
        ensure!(!batch.is_empty() || is_all, "reader {at} got no record at {from}");
        self.readers[at].reading += batch.len();
        self.readers[at].is_reopened = false;
        if self.rng.u8(..) < 30 {
            let copy = batch.iter().map(|record| record.body.to_vec()).collect();
            self.held.push((batch, copy));
        }
        Ok(())
    }

    /// Checks that the batch contains the records from number `from`.
    fn check_records(&mut self, from: usize, batch: &QueueBatch) -> Checked {
        for index in 0..batch.len() {
            let record = batch.get(index).expect("the index is within the batch");
            let number = from + index;
            ensure!(
                record.number == number as u64,
                "popped record {}, expected {number}",
                record.number
            );
            if self.entries.len() == number {
                ensure!(!self.uncertain.is_empty(), "record {number} was never pushed");
                let uncertain = self.uncertain.remove(0);
                self.entries.push(uncertain);
            }
            let entry = &mut self.entries[number];
            ensure!(*record.body == entry.body, "unexpected bytes in record {number}");
            let is_expected = entry.end.is_none_or(|end| end == record.end);
            ensure!(
                is_expected,
                "record {number} ends at {}, expected {:?}",
                record.end,
                entry.end
            );
            entry.end = Some(record.end);
        }
        Ok(())
    }

    fn check_pop_error(&mut self, at: usize, error: &Error) -> Checked {
        match error.kind() {
            ErrorKind::Gone => {
                ensure!(self.drops_oldest(), "this queue never drops records: {error}");
                let start = error.start().ok_or("the error has no start")?;
                self.check_dropped(at, start)
            }
            ErrorKind::Full => {
                ensure!(!self.held.is_empty() || self.note_faults(), "pop: {error}");
                Ok(())
            }
            _ if self.note_faults() => Ok(()),
            _ => self.skip_unflushed(at, error),
        }
    }

    /// Returns true if reader `at` has failed with `error` at a record that was never durable.
    fn is_at_unflushed(&self, at: usize, error: &Error) -> bool {
        let reading = self.reader(at).and_then(|reader| reader.stat()).unwrap().reading;
        matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::Offline)
            && self.was_left_unflushed(reading..reading)
    }

    /// Returns true if `error` says that all records are durable but some that were left unflushed.
    fn names_unflushed(&self, error: &Error) -> bool {
        let range = error.range().unwrap_or_default();
        error.message().starts_with("records are not durable")
            && self.was_left_unflushed(Position::new(range.start)..Position::new(range.end))
    }

    /// Checks that the record at which reader `at` has failed was never durable, and skips it.
    fn skip_unflushed(&mut self, at: usize, error: &Error) -> Checked {
        let reader = self.reader(at).map_err(|error| error.to_string())?;
        ensure!(self.is_at_unflushed(at, error), "pop: {error}");
        self.release()?;
        let skipped = reader.skip_damaged();
        let is_exact = matches!(&skipped, Ok(Some(part)) if self.was_left_unflushed(part.clone()));
        ensure!(is_exact || self.note_faults(), "skip: {skipped:?}");
        if let Ok(Some(part)) = skipped
            && reader.stat().unwrap().reading < part.end
        {
            // The skip has stopped before a missing file.
            return self.peek(at);
        }
        let unread = reader.stat().unwrap().unread_records;
        let reading = (self.queue().stat().unwrap().pushed - unread) as usize;
        // Only popped records can be acknowledged.
        for entry in &mut self.entries[self.readers[at].reading..reading] {
            entry.end = None;
        }
        self.readers[at].reading = reading;
        Ok(())
    }

    /// Checks reader `at` after it was notified that the queue now starts at `start`.
    fn check_dropped(&mut self, at: usize, start: Position) -> Checked {
        let record = self.reader(at).and_then(|reader| reader.peek());
        let first = match record {
            Ok(Some(record)) => record.number as usize,
            Ok(None) => self.entries.len(),
            Err(error) => {
                let is_held = error.kind() == ErrorKind::Full && !self.held.is_empty();
                let is_lost = self.is_at_unflushed(at, &error);
                ensure!(is_held || is_lost || self.note_faults(), "peek at {start}: {error}");
                let stat = self.queue().stat().unwrap();
                (stat.pushed - stat.records) as usize
            }
        };
        let progress = &mut self.readers[at];
        let is_new =
            first > progress.reading || (progress.is_reopened && first == progress.reading);
        ensure!(is_new, "no record was dropped before {first}: {progress:?}");
        *progress = Progress {
            durable: progress.durable,
            acknowledged: first,
            reading: first,
            is_reopened: false,
        };
        Ok(())
    }

    fn ack_up_to(&mut self, at: usize) -> Checked {
        let progress = self.readers[at];
        if progress.reading <= progress.acknowledged {
            return Ok(());
        }
        let to = self.rng.usize(progress.acknowledged + 1..=progress.reading);
        let Some(end) = self.entries[to - 1].end else { return Ok(()) };
        let outcome = self.reader(at).and_then(|reader| reader.ack_up_to(end));
        self.note(format!("acknowledge by {at} up to {to}: {}", describe(&outcome)));
        match outcome {
            Ok(()) => self.readers[at].acknowledged = to,
            // Another reader may have caused records to be dropped, or a fault prevented the
            // acknowledge.
            Err(error) => {
                let is_held = error.kind() == ErrorKind::Full && error.path().is_none();
                let is_allowed = is_held || self.drops_oldest() || self.note_faults();
                ensure!(is_allowed, "acknowledge: {error}");
                if error.kind() != ErrorKind::Invalid && !is_held {
                    self.faulted = true;
                    self.learn_acknowledged(at, to)?;
                }
            }
        }
        Ok(())
    }

    /// Finds out whether a call that failed has acknowledged the records before `to`.
    fn learn_acknowledged(&mut self, at: usize, to: usize) -> Checked {
        let stat = self.queue().stat().unwrap();
        let reader = stat.readers.iter().find(|reader| reader.name == READERS[at]);
        let found = (stat.pushed - reader.expect("readers are never removed").records) as usize;
        let before = self.readers[at].acknowledged;
        let is_right = found == before || found == to || self.drops_oldest();
        ensure!(is_right, "reader {at} acknowledged {found}, expected {before} or {to}");
        // Dropped records raise `found` too, but say nothing about those after them.
        if found >= to {
            self.readers[at].acknowledged = to;
        }
        Ok(())
    }

    fn rewind(&mut self, at: usize) -> Checked {
        let outcome = self.reader(at).and_then(|reader| reader.rewind());
        self.note(format!("rewind {at}: {}", describe(&outcome)));
        ensure!(outcome.is_ok(), "rewind: {}", describe(&outcome));
        let progress = &mut self.readers[at];
        progress.reading = progress.acknowledged;
        Ok(())
    }

    fn peek(&mut self, at: usize) -> Checked {
        let outcome = self.reader(at).and_then(|reader| reader.peek());
        match outcome {
            Ok(Some(record)) => {
                let number = self.readers[at].reading;
                ensure!(
                    record.number == number as u64,
                    "peeked record {}, expected {number}",
                    record.number
                );
                Ok(())
            }
            Ok(None) => Ok(()),
            Err(error) => self.check_pop_error(at, &error),
        }
    }

    fn flush(&mut self) -> Checked {
        self.due = self.queue().stat().unwrap().end;
        let outcome = self.queue().flush();
        self.note(format!("flush: {}", describe(&outcome)));
        match outcome {
            Ok(()) => self.mark_all_durable(),
            Err(error) if self.note_faults() && self.names_unflushed(&error) => {
                self.mark_all_durable();
            }
            Err(error) => ensure!(self.note_faults(), "flush: {error}"),
        }
        Ok(())
    }

    pub(super) fn mark_all_durable(&mut self) {
        self.durable = self.entries.len();
        for progress in &mut self.readers {
            progress.durable = progress.acknowledged;
        }
    }

    fn run(&mut self) -> Checked {
        let step_ms = self.rng.i64(-2000..5000);
        self.clock.advance(step_ms);
        let is_due = step_ms >= FLUSH_INTERVAL.as_millis() as i64;
        if is_due && self.options.durability != QueueDurability::None {
            self.due = self.queue().stat().unwrap().end;
        }
        let outcome = self.queue().run();
        self.note(format!("run: {}", describe(&outcome)));
        ensure!(outcome.is_ok() || self.note_faults(), "run: {}", describe(&outcome));
        Ok(())
    }

    /// Releases all held batches, and checks that their bytes did not change.
    pub(super) fn release(&mut self) -> Checked {
        self.note(format!("release {} batches", self.held.len()));
        for (batch, copy) in self.held.drain(..) {
            let is_same = batch.iter().zip(&copy).all(|(now, before)| now.body == before);
            ensure!(is_same && batch.len() == copy.len(), "the bytes of a batch changed");
        }
        Ok(())
    }

    fn fault(&mut self) -> Checked {
        if self.rng.bool() {
            let fault = random_call_failure(&mut self.rng);
            self.note(format!("plan {fault:?}"));
            self.disk.fail(fault);
            return Ok(());
        }
        let nth = self.rng.u64(1..20);
        self.note(format!("fail everything from operation {nth}"));
        self.disk.fail_from(nth);
        for _ in 0..4 {
            let at = self.rng.usize(..READERS.len());
            match self.rng.u8(..4) {
                0 => self.push_many()?,
                1 => self.ack_up_to(at)?,
                2 => self.run()?,
                _ => self.push()?,
            }
        }
        let power = self.rng.bool();
        self.crash(power);
        self.reopen(power)
    }
}
