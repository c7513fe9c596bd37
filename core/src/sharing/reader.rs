//! Readers of a shared record queue. For each reader of a client, the owner has a
//! [`LeasingReader`].

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use spanlog_engine::base::offsets::Position;
use spanlog_engine::base::sync::Mutex;
use spanlog_engine::disk::EventFd;
use spanlog_engine::error::Result;

use crate::encoding::{decode, encode};
use crate::queue::{LeasingReader, QueueBatch, QueueRecord, ReaderStat, not_popped};
use crate::sharing::client::Handle;
use crate::sharing::server::Service;
use crate::sharing::wire::{MAX_RESULT_BYTES, WaitTime};
use crate::timer::TimedMutex;

/// What a client asks of a reader. See [`QueueReader`](crate::QueueReader).
#[derive(Serialize, Deserialize)]
pub enum ReaderRequest {
    /// Returns records without waiting, and the start of the queue.
    Take {
        max_records: usize,
        max_bytes: u64,
        advance: bool,
    },
    Ack(Vec<QueueRecord<()>>),
    Rewind,
    SkipDamaged,
    Stat,
    Wait(WaitTime),
}

/// A client's reader. [`QueueReader`](crate::QueueReader) documents the methods.
#[derive(Debug)]
pub struct RemoteReader {
    pub name: String,
    pub handle: Arc<Handle>,
    /// The ends of the unacknowledged records, in the order in which they were popped. A corrupt
    /// range that was skipped has an end but no record. Locked during the calls that change it.
    popped: TimedMutex<VecDeque<(Position, Option<QueueRecord<()>>)>>,
    /// The highest position that this client has acknowledged.
    acknowledged: Mutex<Position>,
}

impl RemoteReader {
    pub fn new(name: &str, handle: Arc<Handle>) -> Self {
        Self {
            name: name.to_owned(),
            handle,
            popped: TimedMutex::default(),
            acknowledged: Mutex::default(),
        }
    }

    pub fn call<T: DeserializeOwned>(&self, request: ReaderRequest) -> Result<T> {
        self.handle.call(&request)
    }

    pub fn take(
        &self,
        batch: &mut QueueBatch,
        max_records: usize,
        max_bytes: u64,
        advance: bool,
    ) -> Result<usize> {
        let mut popped = self.handle.client.lock(&self.popped)?;
        let request = ReaderRequest::Take { max_records, max_bytes, advance };
        let (records, start): (Vec<QueueRecord>, Position) = self.call(request)?;
        let dropped = popped.iter().take_while(|(end, _)| *end <= start).count();
        popped.drain(..dropped);
        for record in records {
            if advance {
                popped.push_back((record.end, Some(record.with_body(()))));
            }
            batch.add_copy(record);
        }
        Ok(batch.len())
    }

    pub fn ack_up_to(&self, end: Position) -> Result<()> {
        let mut popped = self.handle.client.lock(&self.popped)?;
        let mut acknowledged = self.acknowledged.lock();
        let Some(last) = popped.iter().position(|(popped_end, _)| *popped_end == end) else {
            let stat: ReaderStat = self.call(ReaderRequest::Stat)?;
            let is_done = end <= stat.acknowledged.max(*acknowledged);
            return if is_done { Ok(()) } else { Err(not_popped(end, stat.reading)) };
        };
        let records = popped.range(..=last).filter_map(|(_, record)| *record).collect();
        self.call::<()>(ReaderRequest::Ack(records))?;
        *acknowledged = popped.drain(..=last).map(|(end, _)| end).fold(*acknowledged, Ord::max);
        Ok(())
    }

    pub fn rearm(&self) -> Result<()> {
        self.handle.send_event()?;
        self.handle.wait(Duration::ZERO, ReaderRequest::Wait).map(drop)
    }

    pub fn rewind(&self) -> Result<()> {
        let mut popped = self.handle.client.lock(&self.popped)?;
        self.call::<()>(ReaderRequest::Rewind)?;
        popped.clear();
        Ok(())
    }

    pub fn skip_damaged(&self) -> Result<Option<Range<Position>>> {
        let mut popped = self.handle.client.lock(&self.popped)?;
        let skipped: Option<Range<Position>> = self.call(ReaderRequest::SkipDamaged)?;
        if let Some(range) = &skipped {
            popped.push_back((range.end, None));
        }
        Ok(skipped)
    }
}

impl Service for LeasingReader {
    fn call(&self, request: &[u8]) -> Result<Vec<u8>> {
        match decode(request)? {
            ReaderRequest::Take { max_records, max_bytes, advance } => {
                encode(&self.take(max_records, max_bytes.min(MAX_RESULT_BYTES), advance)?)
            }
            ReaderRequest::Ack(records) => encode(&self.ack_up_to(&records)?),
            ReaderRequest::Rewind => encode(&self.rewind()?),
            ReaderRequest::SkipDamaged => encode(&self.skip_damaged()?),
            ReaderRequest::Stat => encode(&self.stat()?),
            ReaderRequest::Wait(timeout) => encode(&self.wait(timeout.granted())?),
        }
    }

    fn withdraw(&self, request: &[u8], result: &[u8]) -> Result<()> {
        let ReaderRequest::Take { advance: true, .. } = decode(request)? else { return Ok(()) };
        let (records, _): (Vec<QueueRecord>, Position) = decode(result)?;
        self.give_back(|number| {
            records.binary_search_by_key(&number, |record| record.number).is_ok()
        })
    }

    fn set_event(&self, event: EventFd) -> Result<()> {
        self.signal(event)
    }
}
