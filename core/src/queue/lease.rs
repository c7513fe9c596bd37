//! A reader that several processes use. The owner records which client has popped each record, and
//! acknowledges the reader only up to the first record that is still in process.
//!
//! Leases are not saved: a new owner delivers everything from that record on again.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use spanlog_engine::base::offsets::Position;
use spanlog_engine::base::sync::{MutexGuard, Ordering};
use spanlog_engine::base::waiting::Waiter;
use spanlog_engine::disk::EventFd;
use spanlog_engine::error::Result;

use crate::queue::batch::{QueueBatch, QueueRecord};
use crate::queue::frame::RecordBoundary;
use crate::queue::local_reader::LocalReader;
use crate::queue::reader::{Leases, Reader, removed};
use crate::queue::record_queue::RecordQueue;
use crate::queue::report::ReaderStat;

/// The owner's side of one client's reader.
#[derive(Debug)]
pub struct LeasingReader {
    local: LocalReader,
    client: u64,
    /// Each client has its own waiter, because it has its own descriptor.
    waiter: Arc<Waiter<Reader>>,
}

impl LeasingReader {
    /// Opens an existing reader.
    pub fn open(queue: &Arc<RecordQueue>, name: &str) -> Result<Self> {
        let reader = queue.meta.lock().reader(name).ok_or_else(removed)?;
        let local = LocalReader::new(queue, Arc::clone(&reader));
        let mut leases = reader.condition().leases.lock();
        leases.clients += 1;
        let waiter = queue.readable.register(Reader::new(name));
        Ok(Self { local, client: leases.clients, waiter })
    }

    fn leases(&self) -> MutexGuard<'_, Leases> {
        self.local.reader.condition().leases.lock()
    }

    /// Returns the reader's position. Fails if the reader was removed.
    fn next(&self) -> Result<RecordBoundary> {
        self.move_next(|next| next)
    }

    /// Changes the reader's position, and returns the previous one.
    fn move_next(&self, to: impl Fn(RecordBoundary) -> RecordBoundary) -> Result<RecordBoundary> {
        let mut meta = self.local.queue.meta.lock();
        let next = &mut meta.progress(&self.local.reader)?.next;
        Ok(std::mem::replace(next, to(*next)))
    }

    /// Calls `read` with the reader at the first returned record, if there is one.
    fn read_returned<T>(&self, leases: &mut Leases, read: impl FnOnce() -> Result<T>) -> Result<T> {
        let Some(first) = first_of(&leases.returned) else { return read() };
        let unread = self.move_next(|_| first)?;
        let outcome = read();
        let reached = self.move_next(|reached| reached.max(unread))?;
        leases.returned = leases.returned.split_off(&reached.number);
        outcome
    }

    /// Returns records without waiting, and the start of the queue.
    pub fn take(
        &self,
        max: usize,
        bytes: u64,
        advance: bool,
    ) -> Result<(Vec<QueueRecord>, Position)> {
        let mut leases = self.leases();
        let mut batch = QueueBatch::new();
        // Other clients have the records between runs of returned ones.
        let max = first_of(&leases.returned).map_or(max, |first| {
            let numbers = leases.returned.keys().zip(first.number..).take(max);
            numbers.take_while(|(number, next)| *number == next).count()
        });
        self.read_returned(&mut leases, || self.local.take(&mut batch, max, bytes, advance))?;
        let popped = batch.iter().filter(|_| advance);
        leases.held.extend(popped.map(|record| (record.number, record.with_body(self.client))));
        // A full queue may drop records that are never acknowledged.
        let start = self.local.queue.meta.lock().start;
        while let Some(dropped) = leases.held.first_entry().filter(|at| *at.key() < start.number) {
            dropped.remove();
        }
        Ok(((0..).map_while(|at| batch.get(at)).collect(), start.position))
    }

    pub fn ack_up_to(&self, records: &[QueueRecord<()>]) -> Result<()> {
        let mut leases = self.leases();
        for &QueueRecord { number, end, .. } in records {
            if leases.held.remove(&number).or(leases.returned.remove(&number)).is_none() {
                // An earlier owner delivered it. If it is next, it need not be delivered again.
                let after = RecordBoundary { position: end, number: number + 1 };
                self.move_next(|next| if next.number == number { after } else { next })?;
            }
        }
        let open = first_of(&leases.held).into_iter().chain(first_of(&leases.returned));
        let first = open.fold(self.next()?, Ord::min);
        self.local.queue.ack_up_to(&self.local.reader, first)
    }

    /// Returns the records of this client to the reader.
    pub fn rewind(&self) -> Result<()> {
        self.give_back(|_| true)
    }

    /// Returns those records of this client to the reader whose numbers are selected.
    pub fn give_back(&self, is_selected: impl Fn(u64) -> bool) -> Result<()> {
        self.next()?;
        let mut leases = self.leases();
        let Leases { held, returned, .. } = &mut *leases;
        let is_returned =
            |record: &QueueRecord<u64>| record.body == self.client && is_selected(record.number);
        returned.extend(held.iter().filter(|(_, record)| is_returned(record)));
        held.retain(|_, record| !is_returned(record));
        let has_returned = !returned.is_empty();
        // The last ones are simply unread again, so that one batch can continue past them.
        while let Some(last) = returned.last_entry()
            && last.key() + 1 == self.next()?.number
        {
            let QueueRecord { position, number, .. } = last.remove();
            self.move_next(|_| RecordBoundary { position, number })?;
        }
        if has_returned {
            self.local.queue.wake_reader(self.local.name());
        }
        Ok(())
    }

    pub fn skip_damaged(&self) -> Result<Option<Range<Position>>> {
        self.read_returned(&mut self.leases(), || self.local.skip_damaged())
    }

    /// Signals `event` from now on.
    pub fn signal(&self, event: EventFd) -> Result<()> {
        self.waiter.condition().event.get_or_init(|| event);
        self.waiter.condition().is_polled.store(true, Ordering::SeqCst);
        self.wait(Duration::ZERO).map(drop)
    }

    pub fn stat(&self) -> Result<ReaderStat> {
        let leases = self.leases();
        let mut stat = self.local.stat()?;
        for record in leases.returned.values().filter(|record| record.position >= stat.acknowledged)
        {
            stat.reading = stat.reading.min(record.position);
            stat.unread_records += 1;
            stat.unread_bytes += record.end - record.position;
        }
        Ok(stat)
    }

    pub fn wait(&self, timeout: Duration) -> Result<bool> {
        let queue = &self.local.queue;
        let leases = self.leases();
        let next = first_of(&leases.returned).unwrap_or(self.next()?);
        queue.readable.rearm(&self.waiter, |reader| reader.reset(next.position));
        drop(leases);
        queue.check_waiter(&self.waiter);
        let is_notified = self.waiter.wait(timeout);
        self.local.next_kept().map(|_| is_notified)
    }
}

fn first_of(records: &BTreeMap<u64, QueueRecord<u64>>) -> Option<RecordBoundary> {
    let &QueueRecord { position, number, .. } = records.values().next()?;
    Some(RecordBoundary { position, number })
}

impl Drop for LeasingReader {
    fn drop(&mut self) {
        self.local.queue.readable.unregister(&self.waiter);
        // This fails only if the reader was removed.
        drop(self.rewind());
    }
}
