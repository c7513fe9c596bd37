//! Chooses between two files of a segment if no mark tells them apart (`docs/design/damage.md`).

use std::sync::Arc;

use crate::disk::{Access, Disk, File, Map};
use crate::error::Result;
use crate::files::segment::{RecordBuffer, SegmentLocation, search_map, written_chunks};
use crate::record::Content;

/// Bytes of two files that are compared at a time.
const CHUNK_BYTES: u64 = 1 << 20;

/// One of two files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Choice {
    First,
    Second,
}

/// Returns the file that is the segment, or `None` if they may have different histories.
pub(super) fn choose(
    disk: &dyn Disk,
    first: &SegmentLocation,
    second: &SegmentLocation,
) -> Result<Option<Choice>> {
    if includes(disk, first, second)? {
        return Ok(Some(Choice::First));
    }
    if includes(disk, second, first)? {
        return Ok(Some(Choice::Second));
    }
    choose_by_records(Records::open(disk, first)?, Records::open(disk, second)?)
}

/// Returns the file that has the last record which the other one lacks. Invalid bytes do not count:
/// they are what a failed write leaves, or damage that the other file can heal.
fn choose_by_records(mut first: Records<'_>, mut second: Records<'_>) -> Result<Option<Choice>> {
    let len = first.found.len;
    let mut choice = Choice::First;
    // Logs that have diverged never agree again, so a common record proves all earlier ones.
    let mut proven_end = 0;
    let mut at = 0;
    while at < len {
        let (item, owner) = match (first.item(at)?, second.item(at)?) {
            (Some(one), Some(other)) if one == other => (one, None),
            (Some(_), Some(_)) => return Ok(None),
            (Some(only), None) => (only, Some(Choice::First)),
            (None, Some(only)) => (only, Some(Choice::Second)),
            // The files of a record queue have another format.
            (None, None) if at == 0 => return Ok(None),
            (None, None) => break,
        };
        if proven_end < at && owner.is_some_and(|owner| owner != choice) {
            return Ok(None);
        }
        choice = owner.unwrap_or(choice);
        at = match item {
            Item::Record(bytes) => at + bytes.len() as u64,
            Item::Padding => len,
        };
        if owner.is_none() {
            proven_end = at;
        }
    }
    let other = if choice == Choice::First { &second } else { &first };
    let has_diverged = proven_end < len && other.has_item_after(proven_end)?;
    Ok(if has_diverged { None } else { Some(choice) })
}

#[derive(PartialEq, Eq)]
enum Item<'a> {
    Record(&'a [u8]),
    Padding,
}

/// The valid content of one of the files.
struct Records<'a> {
    found: &'a SegmentLocation,
    file: Arc<dyn File>,
    map: Arc<Map>,
    buffer: RecordBuffer,
}

impl<'a> Records<'a> {
    fn open(disk: &dyn Disk, found: &'a SegmentLocation) -> Result<Self> {
        let file = disk.open(&found.path, Access::Read)?;
        Ok(Self { found, map: file.map(Access::Read)?, file, buffer: RecordBuffer::default() })
    }

    fn item(&mut self, at: u64) -> Result<Option<Item<'_>>> {
        let position = self.found.base.get() + at;
        Ok(match self.buffer.classify(&self.map, at..self.found.len, position)? {
            Content::Record(view) => Some(Item::Record(view.bytes())),
            Content::Padding => Some(Item::Padding),
            Content::Unwritten | Content::Damaged(_) => None,
        })
    }

    fn has_item_after(&self, at: u64) -> Result<bool> {
        let chunks = written_chunks(self.file.as_ref(), at)?;
        Ok(search_map(&self.map, self.found.base, &chunks)?.is_some())
    }
}

/// Returns true if `part` is a copy of `whole`, or an earlier state of it: it has the same bytes up
/// to some point, and only zeros after that.
fn includes(disk: &dyn Disk, whole: &SegmentLocation, part: &SegmentLocation) -> Result<bool> {
    let whole = disk.open(&whole.path, Access::Read)?;
    let part = disk.open(&part.path, Access::Read)?;
    let mut has_ended = false;
    for from in (0..part.len_bytes()).step_by(CHUNK_BYTES as usize) {
        let mut bytes = vec![0; CHUNK_BYTES.min(part.len_bytes() - from) as usize];
        part.read_at(from, &mut bytes)?;
        let mut common = 0;
        if !has_ended {
            let mut expected = vec![0; bytes.len()];
            whole.read_at(from, &mut expected)?;
            if bytes == expected {
                continue;
            }
            common = bytes.iter().zip(&expected).take_while(|(a, b)| a == b).count();
            has_ended = true;
        }
        if bytes[common..].iter().any(|&byte| byte != 0) {
            return Ok(false);
        }
    }
    Ok(true)
}
