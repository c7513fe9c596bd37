//! Appending the bytes of another log, which may be cut anywhere.

use spanlog_engine::Engine;
use spanlog_engine::base::bytes::read_i32;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::engine::append::append_at;
use spanlog_engine::engine::background::PREPARE_STEP_BYTES;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::log::{Purpose, not_the_end};
use spanlog_engine::record::{
    Content, Damage, MAGIC_PADDING, MAGIC_V1, MAGIC_V2, MIN_RECORD_BYTES, PADDING_BYTES, classify,
    is_padding,
};

/// Called with the end of the log and the valid records that are about to be stored there. Returns
/// the length of those for which the store is ready, at least that of the first.
pub type Prepare<'a> = &'a dyn Fn(Position, &[u8]) -> Result<usize>;

/// The first part of a record or padding, which waits in memory for its rest.
#[derive(Debug, Default)]
pub struct Incoming {
    /// Position of the first byte.
    start: Position,
    /// Of a padding, only the header is kept.
    bytes: Vec<u8>,
    /// Position of the next byte.
    next: Position,
}

impl Incoming {
    /// Appends the records that `bytes` complete. `position` is the end of the log, or follows the
    /// bytes of the last call. After an error, only the end of the log is accepted.
    pub fn append_from_master(
        &mut self,
        engine: &Engine,
        position: Position,
        bytes: &[u8],
    ) -> Result<()> {
        self.append(engine, position, bytes, Purpose::Copy, &|_, records| Ok(records.len()))
    }

    fn append(
        &mut self,
        engine: &Engine,
        position: Position,
        bytes: &[u8],
        purpose: Purpose,
        prepare: Prepare<'_>,
    ) -> Result<()> {
        let before = engine.log().appended();
        let outcome = self.try_append(engine, position, bytes, purpose, prepare);
        if engine.log().appended().get() / PREPARE_STEP_BYTES != before.get() / PREPARE_STEP_BYTES {
            engine.notifiers().prepare.notify_always();
        }
        if let Err(error) = &outcome {
            engine.count_refusal(error);
            *self = Self::default();
        }
        outcome
    }

    fn try_append(
        &mut self,
        engine: &Engine,
        position: Position,
        bytes: &[u8],
        purpose: Purpose,
        prepare: Prepare<'_>,
    ) -> Result<()> {
        engine.log().admit(purpose)?;
        self.seek(engine, position, purpose)?;
        self.next += bytes.len() as u64;
        self.bytes.extend_from_slice(bytes);
        loop {
            let left = left_in_segment(engine, self.start);
            if is_padding(&self.bytes, left) {
                let end = self.start + left;
                if self.next < end {
                    self.bytes.truncate(PADDING_BYTES as usize);
                    return Ok(());
                }
                self.advance(engine.log().end_segment(purpose)?);
                continue;
            }
            let len = whole_records(&self.bytes, self.start, left)?;
            if len == 0 {
                return Ok(());
            }
            let len = prepare(self.start, &self.bytes[..len])?;
            append_at(engine, self.start, &self.bytes[..len], purpose)?;
            let written = self.start..self.start + len as u64;
            self.advance(written.end);
            engine.throttle(written);
        }
    }

    /// Checks that `position` continues the log. An empty log may begin at any segment.
    fn seek(&mut self, engine: &Engine, position: Position, purpose: Purpose) -> Result<()> {
        let end = engine.log().appended();
        if self.start == end && self.next == position && position != end {
            return Ok(());
        }
        if position != end {
            let is_base = position.get().is_multiple_of(engine.options().segment_size);
            if !is_base || position > Position::MAX_STORED {
                return Err(not_the_end(position, end));
            }
            engine.log().raw().start_at(position, purpose)?;
        }
        self.bytes.clear();
        self.start = position;
        self.next = position;
        Ok(())
    }

    /// Discards the bytes before `end`.
    fn advance(&mut self, end: Position) {
        debug_assert!(end <= self.next, "only received bytes are appended");
        self.bytes.drain(..self.bytes.len() - (self.next - end) as usize);
        self.start = end;
    }
}

/// Appends whole records, or the header of a padding, at the end of the log.
pub fn append_whole(
    engine: &Engine,
    position: Position,
    bytes: &[u8],
    purpose: Purpose,
    prepare: Prepare<'_>,
) -> Result<()> {
    if bytes.is_empty() {
        return Ok(());
    }
    if is_padding(bytes, left_in_segment(engine, position)) {
        engine.log().admit(purpose)?;
        if let Err(error) = engine.log().end_segment(purpose) {
            engine.count_refusal(&error);
            return Err(error);
        }
        return Ok(());
    }
    let mut incoming = Incoming::default();
    incoming.append(engine, position, bytes, purpose, prepare)?;
    let text = "the leader has sent a part of a record";
    if incoming.bytes.is_empty() { Ok(()) } else { Err(Error::new(ErrorKind::Corrupt, text)) }
}

/// Returns the length of the header of a padding or of the whole, valid records at the start of
/// `bytes`, which are at `position`. Fails with `Corrupt` if the first record is invalid.
pub fn valid_len(engine: &Engine, position: Position, bytes: &[u8]) -> Result<usize> {
    let left = left_in_segment(engine, position);
    if is_padding(bytes, left) {
        return Ok(PADDING_BYTES as usize);
    }
    whole_records(bytes, position, left).map_err(|error| {
        let text = format!("corrupt log: {}", error.message());
        Error::new(ErrorKind::Corrupt, text).at(engine.root()).with_offset(position.get())
    })
}

/// Returns the position after the whole records or the padding that `bytes` have at `position`.
pub fn end_after(engine: &Engine, position: Position, bytes: &[u8]) -> Position {
    let left = left_in_segment(engine, position);
    position + if is_padding(bytes, left) { left } else { bytes.len() as u64 }
}

/// Returns the number of bytes from `position` to the end of its segment.
pub fn left_in_segment(engine: &Engine, position: Position) -> u64 {
    engine.options().segment_size - position.get() % engine.options().segment_size
}

/// Returns the length of the whole, valid records at the start of `bytes`, which begin at
/// `position` with `left` bytes of their segment. Fails if the first one is invalid.
fn whole_records(bytes: &[u8], position: Position, left: u64) -> Result<usize> {
    let mut len = 0;
    loop {
        match record_len(&bytes[len..], position + len as u64, left - len as u64) {
            Ok(Some(size)) => len += size,
            Err(error) if len == 0 => return Err(error),
            _ => return Ok(len),
        }
    }
}

/// Returns the length of the record at the start of `bytes`, or `None` if it is incomplete.
fn record_len(bytes: &[u8], position: Position, left: u64) -> Result<Option<usize>> {
    let Some(size) = read_i32(bytes, 0) else { return Ok(None) };
    let Some(magic) = read_i32(bytes, 4) else { return Ok(None) };
    let corrupt = |damage: Damage| {
        let text = format!("invalid record: {damage}");
        Err(Error::new(ErrorKind::Corrupt, text).with_offset(position.get()))
    };
    let len = u64::try_from(size).unwrap_or(0);
    match magic {
        MAGIC_V1 | MAGIC_V2 if len < MIN_RECORD_BYTES => corrupt(Damage::BadSize(size.into())),
        MAGIC_V1 | MAGIC_V2 if len + PADDING_BYTES <= left => {
            let Some(record) = bytes.get(..len as usize) else { return Ok(None) };
            match classify(record, position.get()) {
                Content::Damaged(damage) => corrupt(damage),
                _ => Ok(Some(record.len())),
            }
        }
        MAGIC_V1 | MAGIC_V2 | MAGIC_PADDING => {
            let text = "the other log has another segment length: see the option segment_size";
            let error = Error::new(ErrorKind::Invalid, text).with_offset(position.get());
            Err(error.with_limit(position.get() + left))
        }
        _ => corrupt(Damage::BadMagic(magic)),
    }
}
