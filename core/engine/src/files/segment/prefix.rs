//! The prefix of a segment: its first records, if they could not be copied from a dead disk.
//!
//! The file has fillers in their place. The first one is the *marker*, which says how long the
//! prefix is and which directory has it (`FORMAT.md`, "Segments without their prefix").

use std::ops::Range;
use std::sync::Arc;

use crate::base::offsets::Position;
use crate::disk::File;
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::Segment;
use crate::record::{Content, MessageView, PADDING_BYTES, classify, sys_flag};

/// The marker is within this many bytes, which a disk writes together or not at all.
pub(crate) const MARKER_BYTES: u64 = 512;

/// The first records of a segment, which its file lacks.
#[derive(Clone, Debug)]
pub(crate) struct Prefix {
    /// From the base of the segment to the start of a record.
    pub(crate) range: Range<Position>,
    /// The records from here on were never flushed, so the old file may lack them too.
    pub(crate) durable_end: Position,
    /// The id of the directory of the old file, if it is known.
    pub(crate) source: Option<u64>,
    pub(crate) state: PrefixState,
    /// The marker cannot be read, so the old file may never have had the last of these records.
    pub(crate) is_inferred: bool,
    /// The old file has all durable records of the segment, also the later ones. So the prefix can
    /// take those too if the disk of the copy dies. No flush may end within such a segment.
    pub(crate) can_grow: bool,
}

/// Whether the records of a [`Prefix`] can be read.
#[derive(Clone, Debug)]
pub(crate) enum PrefixState {
    /// They return with their disk.
    Offline,
    /// They were abandoned.
    Lost,
    /// They are read from the old file until they are copied.
    InOldFile(Arc<Segment>),
}

impl Prefix {
    /// Returns a prefix of durable records that are offline.
    pub(crate) fn offline(range: Range<Position>, source: Option<u64>) -> Self {
        Self {
            durable_end: range.end,
            range,
            source,
            state: PrefixState::Offline,
            is_inferred: false,
            can_grow: false,
        }
    }

    /// Returns the prefix that the `file` of the segment at `base` lacks, if any.
    ///
    /// # Errors
    /// `Corrupt` if its marker is invalid, or an error of the disk.
    pub(crate) fn read(file: &dyn File, base: Position) -> Result<Option<Self>> {
        let mut bytes = vec![0; (MARKER_BYTES + PADDING_BYTES).min(file.len_bytes()) as usize];
        file.read_at(0, &mut bytes)?;
        let Content::Record(view) = classify(&bytes, base.get()) else { return Ok(None) };
        // Other rolled-back messages have no queue offset.
        let len = view.queue_offset().get();
        if len == 0 || !is_filler(&view) {
            return Ok(None);
        }
        if len < view.size().into() || len > file.len_bytes().saturating_sub(PADDING_BYTES) {
            let error = Error::new(ErrorKind::Corrupt, "the prefix does not fit its segment");
            return Err(error.with_offset(len).with_limit(file.len_bytes()));
        }
        let source = u64::from(view.queue()).checked_sub(1);
        let durable_end = base + len.saturating_sub(view.flag().unsigned_abs().into());
        Ok(Some(Self { durable_end, ..Self::offline(base..base + len, source) }))
    }

    /// Returns the records that were never flushed. Their length is the flag of the marker.
    pub(crate) fn unflushed(&self) -> Range<Position> {
        self.durable_end..self.range.end
    }

    /// Returns true if not even the name of the old file may have reached its disk.
    pub(crate) fn may_lack_file(&self) -> bool {
        self.durable_end == self.range.start
    }

    /// Returns the queue number of the marker.
    pub(crate) fn marker_queue(&self) -> u32 {
        let Some(id) = self.source else { return 0 };
        i32::try_from(id + 1).map_or(0, i32::unsigned_abs)
    }

    /// Returns true if the records may still be copied from the directory `id`.
    pub(crate) fn awaits(&self, id: u64) -> bool {
        !self.is_lost() && self.source.is_none_or(|source| source == id)
    }

    pub(crate) fn is_lost(&self) -> bool {
        matches!(self.state, PrefixState::Lost)
    }

    pub(crate) fn is_readable(&self) -> bool {
        matches!(self.state, PrefixState::InOldFile(_))
    }
}

/// The topic of fillers, which replace records that are corrupt or missing.
pub(crate) const FILLER_TOPIC: &str = "SPANLOG_DAMAGED";
/// The topic of those that are too short for that name.
pub(crate) const SHORT_FILLER_TOPIC: &str = "D";

/// Returns true if `view` stands in the place of records that are corrupt or missing.
#[must_use]
pub fn is_filler(view: &MessageView<'_>) -> bool {
    view.sys_flag() == sys_flag::ROLLBACK
        && [FILLER_TOPIC, SHORT_FILLER_TOPIC].contains(&view.topic())
}

/// The flag of a filler that replaces one record of a forgotten topic in a backup.
pub(crate) const ERASED_FLAG: i32 = 1;

/// Returns true if `view` is such a filler.
#[must_use]
pub fn is_erased(view: &MessageView<'_>) -> bool {
    is_filler(view) && view.queue_offset().get() == 0 && view.flag() == ERASED_FLAG
}
