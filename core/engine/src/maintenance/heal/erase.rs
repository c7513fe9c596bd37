//! Replaces records by fillers, so that a backup can take their offsets again
//! (`docs/design/damage.md`). The segment gets a new file, as if it were healed.

use std::ops::Range;
use std::sync::Arc;

use super::entries::Entries;
use super::merge::{Fate, Merge, Piece};
use super::segment::{Place, Progress, SegmentHealer};
use super::source::{Item, Kind, SegmentFile};
use crate::base::offsets::Position;
use crate::directory::OldFiles;
use crate::engine::Engine;
use crate::engine::losses::lost_gaps;
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::Segment;
use crate::files::{SAVED, private_dir};
use crate::log::{discard_mirrors, erased, unused_path};
use crate::record::MessageView;

/// Erases the selected records of the finished segment at `base`, after saving them in a file. The
/// caller removes their index entries. After an interruption, the call may be repeated.
///
/// # Errors
/// `Offline` or `Corrupt` unless the whole segment is readable or lost, `Full` if no directory has
/// room for it, or an error of a disk.
pub(crate) fn erase(
    engine: &Engine,
    base: Position,
    is_selected: &dyn Fn(&MessageView<'_>) -> bool,
) -> Result<()> {
    let _restoring = engine.losses.restoring.lock();
    let log = &engine.log;
    let whole = base..base + engine.options.segment_size;
    let snapshot = log.snapshot();
    let Some((old, _)) = snapshot.file_at(base).filter(|(_, part)| *part == whole) else {
        let is_lost = |gap: &Range<Position>| gap.start <= base && whole.end <= gap.end;
        if base < log.start() || lost_gaps(engine).iter().any(is_lost) {
            return Ok(());
        }
        return Err(refusal(engine, ErrorKind::Offline, &whole));
    };
    if log.flushed() < whole.end {
        return Err(refusal(engine, ErrorKind::Invalid, &whole));
    }
    let is_erased = |item: &Item| item.kind == Kind::Record && is_selected(&item.view());
    let mut bytes = 0;
    visit_items(engine, old, &mut |item| {
        bytes += if is_erased(&item) { item.bytes.len() as u64 } else { 0 };
        Ok(())
    })?;
    if bytes == 0 {
        return Ok(());
    }

    let mut healer = SegmentHealer {
        engine,
        cleaner: None,
        suppliers: &[],
        mirrors: &[],
        whole: whole.clone(),
        lost: &[],
        progress: &mut Progress::default(),
    };
    let place = Place::Replacing(old);
    let mut draft = healer.begin_draft(place)?;
    let disk = engine.disk.as_ref();
    let dir = private_dir(&engine.root).join(SAVED);
    disk.make_dir(&dir)?;
    let saved = disk.create_reserved(&dir, bytes)?;
    let mut at = 0;
    visit_items(engine, old, &mut |item| {
        if !is_erased(&item) {
            return draft.add(&item);
        }
        saved.write_at(at, &item.bytes)?;
        at += item.bytes.len() as u64;
        draft.add(&Item { kind: Kind::Filler, bytes: erased(&item.view())?, ..item })
    })?;
    draft.finish(whole.end, draft.last_ms())?;
    saved.sync()?;
    let path = unused_path(disk, &dir, base, "records")?;
    saved.link(&path)?;
    disk.sync_dir(&dir)?;
    log::warn!("moving {bytes} bytes of forgotten topics from the log to {}", path.display());

    // A mirror would bring the records back. The mover may build another one in between.
    discard_mirrors(log, &whole)?;
    if !healer.install(&draft, place, &Entries::new(engine, whole.clone()), OldFiles::Delete)? {
        return Err(refusal(engine, ErrorKind::Offline, &whole));
    }
    discard_mirrors(log, &whole)?;
    // Read-only stores look for new files when the registry has changed.
    engine.directories.begin_change()?.save_registry(|_| {})
}

/// Visits the records and the padding of a segment, all of which must be valid.
fn visit_items(
    engine: &Engine,
    segment: &Arc<Segment>,
    visit: &mut dyn FnMut(Item) -> Result<()>,
) -> Result<()> {
    let whole = segment.base()..segment.end();
    let file = SegmentFile::new(engine, segment);
    let mut merge = Merge::new(engine, whole.clone(), Fate::Expected, Some(&file), &[]);
    while let Some(piece) = merge.next_before(whole.end)? {
        match piece {
            Piece::Kept(item) | Piece::Found(item) => visit(item)?,
            Piece::Damaged(range) => return Err(refusal(engine, ErrorKind::Corrupt, &range)),
            Piece::Hole => return Err(refusal(engine, ErrorKind::Offline, &whole)),
        }
    }
    Ok(())
}

fn refusal(engine: &Engine, kind: ErrorKind, range: &Range<Position>) -> Error {
    let text = "cannot erase the records of a forgotten topic: their segment is incomplete";
    let error = Error::new(kind, text).with_advice("bring its disk back, or repair the backup");
    error.at(&engine.root).with_range(range.start.get()..range.end.get())
}
