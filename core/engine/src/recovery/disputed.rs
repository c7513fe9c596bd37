//! Has the indexes decide about the segment files that the saved state cannot place: those that a
//! cut hides, and two with different records for one position (`docs/design/damage.md`).

use super::keys::key_storage;
use super::survey::Survey;
use crate::base::offsets::Position;
use crate::disk::Access;
use crate::engine::cuts::KnownLog;
use crate::error::Result;
use crate::files::segment::{SegmentList, SegmentLocation};
use crate::index::checkpoint::decode_catalogue;
use crate::index::key_index::KeyIndex;
use crate::index::membership::{Indexes, Membership};
use crate::log::{Scan, written_after};

impl Survey {
    /// Corrects the inventory and the segments. `registered` are the ids of the directories that
    /// the store had before: a new one may be that of another store, whose files must stay.
    pub(super) fn settle_disputed_files(&mut self, registered: &[u64]) -> Result<()> {
        if self.inventory.cut.is_empty() && self.inventory.duplicates().is_empty() {
            return Ok(());
        }
        let keys = durable_keys(self)?;
        if claim_hidden_files(self, &keys)? {
            self.inventory = self.directories.inventory(self.watermarks.as_ref())?;
        }
        for [one, other] in self.inventory.rivals() {
            if !registered.contains(&one.directory) || !registered.contains(&other.directory) {
                continue;
            }
            let ones = Evidence::of(self, &keys, &one)?;
            let others = Evidence::of(self, &keys, &other)?;
            let (winner, loser) = if ones.outweighs(&others) {
                (one, other)
            } else if others.outweighs(&ones) {
                (other, one)
            } else {
                continue;
            };
            let directories = self.directories.registry().directories;
            self.inventory.prefer(self.disk.as_ref(), &directories, winner, loser);
        }
        self.snapshot = self.directories.segments(&self.inventory);
        Ok(())
    }
}

/// Opens the key index for reading, without the entries of records that a crash may have lost.
fn durable_keys(survey: &Survey) -> Result<KeyIndex> {
    let saved = survey.disk.read(&survey.catalogue_path())?;
    let catalogue = saved.as_deref().and_then(decode_catalogue);
    let storage = key_storage(survey, catalogue.as_ref(), Access::Read)?;
    if !survey.options.key_index {
        return Ok(KeyIndex::none(storage));
    }
    // In a closed store, the headers of the files also count the entries of a broker.
    let catalogue = catalogue.filter(|_| !survey.clean);
    KeyIndex::open(storage, catalogue.as_ref(), false, survey.first_base(), !survey.clean)
}

/// Returns true if a cut has hidden segments of the log.
fn claim_hidden_files(survey: &Survey, keys: &KeyIndex) -> Result<bool> {
    let Some(saved) = &survey.watermarks else { return Ok(false) };
    let mut log = KnownLog {
        directories: &survey.directories,
        segments: &survey.snapshot,
        durable: saved.start..saved.flushed,
        indexes: Indexes::new(&survey.queues, keys),
    };
    let mut has_any = false;
    for found in &survey.inventory.cut {
        has_any |= !saved.has_failed(found.directory, found.base) && log.claim(found)?;
    }
    Ok(has_any)
}

/// What the indexes show about one of two files.
struct Evidence {
    /// True if they have another record in the place of one of its valid ones.
    is_refuted: bool,
    /// The position of its last record that they have.
    last_indexed: Option<Position>,
    /// The file has only zeros from here on.
    written_end: Position,
}

impl Evidence {
    fn of(survey: &Survey, keys: &KeyIndex, found: &SegmentLocation) -> Result<Self> {
        let mut indexes = Indexes::new(&survey.queues, keys);
        let segment = survey.directories.segment(found.clone());
        let written_end = written_after(&segment, found.base)?.map_or(found.base, |all| all.end);
        let mut evidence = Self { is_refuted: false, last_indexed: None, written_end };
        let mut scan = Scan::new(SegmentList::new(vec![segment]), found.base);
        loop {
            scan.run(&mut |view| {
                match indexes.membership(&view)? {
                    Membership::Refuted => evidence.is_refuted = true,
                    Membership::Unknown => {}
                    Membership::Likely | Membership::Proven => {
                        evidence.last_indexed = Some(view.position());
                    }
                }
                Ok(())
            })?;
            let Some(next) = scan.next_record()? else { return Ok(evidence) };
            scan.continue_at(next);
        }
    }

    /// Returns true if this file is the segment. Damage must not count against the other one, so
    /// that has to have a wrong record, or has to end before an indexed one.
    fn outweighs(&self, other: &Self) -> bool {
        let Some(last) = self.last_indexed else { return false };
        let is_other_wrong = other.is_refuted && other.last_indexed <= Some(last);
        !self.is_refuted && (is_other_wrong || other.written_end <= last)
    }
}
