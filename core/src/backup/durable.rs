//! Makes the end of the log durable before it is copied (`docs/design/damage.md`).

use std::io;
use std::ops::Range;

use spanlog_engine::base::offsets::Position;
use spanlog_engine::disk::{Access, Disk, first_lost_byte, is_out_of_resources};
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::files::segment::Segment;
use spanlog_engine::log::{Log, may_lack_write};
use spanlog_engine::options::OnDamage;

use crate::store::LocalStore;

/// Keeps a power failure from ending the log within `new`, whose earlier records are durable.
/// Returns the end of `new`, or the first record that a failed flush may have lost.
pub fn make_durable(store: &LocalStore, new: Range<Position>) -> Result<Position> {
    let log = store.engine.log();
    if new.end <= log.flushed() {
        return Ok(new.end);
    }
    if store.view.is_none() {
        return log.flush_to(new.end).map(|()| new.end);
    }
    // The saved watermark lags by seconds, and the writer may be dead.
    let doubtful = new.start.max(first_doubtful(store)).min(new.end)..new.end;
    let mut lost = None;
    for segment in log.snapshot().segments() {
        if segment.end() <= log.flushed() || new.end < segment.base() {
            continue;
        }
        match flush_and_compare(store.disk.as_ref(), segment, &doubtful) {
            Ok(found) => lost = lost.or(found),
            // The writer flushes a segment before it moves or deletes it.
            Err(_) if store.disk.stat(segment.path())?.is_none() => {}
            Err(error) => return Err(error),
        }
    }
    // This rescues the records that only the cache of a dying disk has.
    if store.options.on_damage == OnDamage::Skip {
        return Ok(new.end);
    }
    end_of_written(log, &doubtful, lost)
}

/// Returns the error for the `records` that [`make_durable`] has left out.
pub fn lost_by_flush(log: &Log, records: Range<Position>) -> Error {
    let path = log.snapshot().find(records.start).map(|segment| segment.path().to_owned());
    Error::new(ErrorKind::Io, "the last records of the source have not reached their disk")
        .at(&path.unwrap_or_default())
        .with_offset(records.start.get())
        .with_limit(records.end.get())
        .with_advice("on_damage=skip copies what its cache has")
}

/// Returns a record before which no flush has failed. RocketMQ saves no watermark, so that of its
/// store is the end at the opening. Only its last two segments are compared then.
fn first_doubtful(store: &LocalStore) -> Position {
    let log = store.engine.log();
    let len = store.engine.options().segment_size;
    let recent = (log.saved().flushed().get() / len).saturating_sub(1) * len;
    log.flushed().max(Position::new(recent))
}

/// Flushes `segment`, and returns the first position in `doubtful` that its device may still lack.
fn flush_and_compare(
    disk: &dyn Disk,
    segment: &Segment,
    doubtful: &Range<Position>,
) -> Result<Option<Position>> {
    let dir = segment.path().parent().expect("a segment file is in a directory");
    let file = disk.open(segment.path(), Access::Read)?;
    let start = doubtful.start.since(segment.base());
    let end = (doubtful.end - segment.base()).min(file.len_bytes());
    // A mount may be read-only for this process alone.
    let lost = match file.sync().and_then(|()| disk.sync_dir(dir)) {
        Err(error) if is_out_of_resources(&error) => return Err(error),
        Err(error) if !is_unsupported(&error) => {
            log::warn!("cannot make the last records of the source durable: {error}");
            (start < end).then_some(start)
        }
        _ => first_lost_byte(file.as_ref(), start..end)?,
    };
    Ok(lost.map(|offset| segment.base() + offset))
}

/// Returns true for the failed flush of a file system that is never written, such as squashfs.
fn is_unsupported(error: &Error) -> bool {
    error.io_error().is_some_and(|error| error.kind() == io::ErrorKind::InvalidInput)
}

/// Returns the end of the records in `range` that precede the byte `lost`, and the zeros that lost
/// pages leave when the cache evicts them.
fn end_of_written(log: &Log, range: &Range<Position>, lost: Option<Position>) -> Result<Position> {
    let limit = lost.unwrap_or(range.end);
    let mut last_end = range.start;
    let walked = log.walk(range.start..limit, &mut |view| {
        let end = view.position() + u64::from(view.size());
        if end <= limit {
            last_end = end;
        }
    });
    let skipped = match walked {
        Err(error) if lost.is_some() => return Err(error),
        // The copy reports all other damage.
        walked => walked.unwrap_or_default(),
    };
    let corrupt = skipped.iter().filter(|error| error.kind() == ErrorKind::Corrupt);
    for at in corrupt.filter_map(Error::offset).map(Position::new) {
        if may_lack_write(&log.snapshot(), at..log.resume_after_damage(at)?)? {
            return Ok(at);
        }
    }
    // A padding may follow the last record.
    let base = log.snapshot().find(limit).map_or(last_end, |segment| segment.base());
    Ok(if lost.is_some() { last_end.max(base) } else { range.end })
}
