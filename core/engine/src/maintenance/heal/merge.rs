//! Walks over a part of one segment, and takes each record from the first source that has it.

use std::cell::{Cell, OnceCell};
use std::ops::Range;

use super::entries::{Entries, Listing};
use super::evidence::{Sample, Verdict, compare_keys, foreign, is_other_record};
use super::source::{Item, Kind, Source, Window};
use crate::base::offsets::Position;
use crate::engine::Engine;
use crate::error::Result;
use crate::index::consume_queue;
use crate::log::is_following;
use crate::record::padding;

/// Where a source comes from, which decides what it has to prove.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// The caller has named it. One wrong record discredits all others.
    Given,
    /// An old file in a directory of the store. It may end with a write that failed.
    Old,
    /// A file that was set aside, perhaps because its positions were used again.
    Aside,
}

/// A source other than the file that the log uses.
pub(super) struct Supplier<'a> {
    source: &'a dyn Source,
    origin: Origin,
    /// It was found to have another log.
    is_foreign: Cell<bool>,
}

impl<'a> Supplier<'a> {
    pub(super) fn new(source: &'a dyn Source, origin: Origin) -> Self {
        Self { source, origin, is_foreign: Cell::new(false) }
    }

    pub(super) fn is_foreign(&self) -> bool {
        self.is_foreign.get()
    }

    pub(super) fn is_original(&self) -> bool {
        self.source.is_original()
    }
}

/// Whether the messages of a part were given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    Expected,
    /// Fillers may have taken their place, and their offsets may have been assigned again.
    Lost,
}

/// The next part of the result.
#[derive(Debug)]
pub(super) enum Piece {
    /// The file of the log has it.
    Kept(Item),
    /// Another source has it, or only the cache of that file.
    Found(Item),
    /// No source has these records, and the file of the log has invalid bytes.
    Damaged(Range<Position>),
    /// Likewise, where it has nothing.
    Hole,
}

/// What the file of the log has in a [`Stretch`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Remains {
    #[default]
    Nothing,
    InvalidBytes,
    Fillers,
}

/// A range in which the file of the log has no record.
#[derive(Debug, Default)]
struct Stretch {
    positions: Range<Position>,
    remains: Remains,
    later: OnceCell<Sample>,
    earlier: OnceCell<Sample>,
}

struct Candidate<'a> {
    supplier: &'a Supplier<'a>,
    window: Window<'a>,
    /// How it compares with the samples of the current stretch.
    later: OnceCell<Verdict>,
    earlier: OnceCell<Verdict>,
}

/// That walk.
pub(super) struct Merge<'a> {
    engine: &'a Engine,
    fate: Fate,
    /// The file of the log.
    pub(super) current: Option<Window<'a>>,
    /// The one that had the last record comes first.
    candidates: Vec<Candidate<'a>>,
    /// The end of the durable bytes of the part.
    end: Position,
    at: Position,
    /// The end of the last record that was found.
    found_end: Position,
    stretch: Stretch,
    pub(super) entries: Entries<'a>,
    /// The ranges in which messages may still be missing, in order.
    pub(super) doubtful: Vec<Range<Position>>,
}

impl<'a> Merge<'a> {
    /// Requires: a record begins at the start of `part`.
    pub(super) fn new(
        engine: &'a Engine,
        part: Range<Position>,
        fate: Fate,
        current: Option<&'a dyn Source>,
        suppliers: &[&'a Supplier<'a>],
    ) -> Self {
        let segment_end = part.end.get().next_multiple_of(engine.options.segment_size);
        let mut candidates = Vec::new();
        for supplier in suppliers.iter().filter(|supplier| !supplier.is_foreign()) {
            candidates.push(Candidate {
                supplier,
                window: Window::new(engine, supplier.source, Position::new(segment_end)),
                later: OnceCell::new(),
                earlier: OnceCell::new(),
            });
        }
        Self {
            engine,
            fate,
            current: current.map(|file| Window::new(engine, file, part.end)),
            candidates,
            end: part.end,
            at: part.start,
            found_end: Position::ZERO,
            stretch: Stretch::default(),
            entries: Entries::new(engine, part),
            doubtful: Vec::new(),
        }
    }

    /// Returns true if the file of the log has failed as a whole. It may have more than it showed.
    pub(super) fn has_lost_file(&self) -> bool {
        self.current.as_ref().is_some_and(|window| window.error.is_some())
    }

    /// Returns the next piece that begins before `end`, or in a stretch that does.
    ///
    /// # Errors
    /// `Foreign` once for each given source that has another log. No piece may be used then.
    pub(super) fn next_before(&mut self, end: Position) -> Result<Option<Piece>> {
        self.engine.check_open()?;
        if self.at >= self.stretch.positions.end {
            if self.at >= end.min(self.end) {
                return Ok(None);
            }
            if let Some(item) = self.keep()? {
                let is_suspect = self.engine.log.damage.find(self.at).is_some();
                if !is_suspect || self.is_confirmed(&item)? {
                    self.at = item.positions.end;
                    // The cache may be intact although the device is not.
                    let piece = if is_suspect { Piece::Found(item) } else { Piece::Kept(item) };
                    return Ok(Some(piece));
                }
                self.begin_stretch(item.positions.end, Remains::InvalidBytes);
            }
        }
        let start = self.at;
        let found = match self.find_record()? {
            Some(record) => Some(record),
            None => self.find_substitute()?,
        };
        self.at = match &found {
            Some(item) => item.positions.end,
            None => self.next_offer(self.stretch.positions.end),
        };
        if found.as_ref().is_none_or(|item| item.kind == Kind::Filler) {
            self.doubtful.push(start..self.at);
        }
        Ok(Some(match found {
            Some(item) => Piece::Found(item),
            None if self.stretch.remains == Remains::InvalidBytes => Piece::Damaged(start..self.at),
            None => {
                self.entries.holes.push(start..self.at);
                Piece::Hole
            }
        }))
    }

    /// Returns what the file of the log has next, or begins a stretch.
    fn keep(&mut self) -> Result<Option<Item>> {
        let at = self.at;
        let Some(window) = &mut self.current else {
            self.begin_stretch(self.end, Remains::Nothing);
            return Ok(None);
        };
        let Some(item) = window.item(at) else {
            let end = window.next_after(at, self.end);
            let has_failed = window.error.is_some();
            let remains = if has_failed { Remains::Nothing } else { Remains::InvalidBytes };
            self.begin_stretch(end, remains);
            return Ok(None);
        };
        let mut is_offered = |kind| {
            let mut items = self.candidates.iter_mut().filter_map(|other| other.window.item(at));
            items.any(|found| found.kind == kind)
        };
        match item.kind {
            _ if self.fate == Fate::Expected => {}
            Kind::Record => {
                // A crash may have come between a new file and its entries.
                if self.entries.find(&item.view())? == Listing::Forgotten {
                    self.entries.add(&item.view(), Listing::Forgotten);
                }
            }
            // Otherwise it may stand for the last records of the segment.
            Kind::Padding if is_offered(Kind::Padding) && !is_offered(Kind::Record) => {}
            Kind::Padding | Kind::Filler => {
                let mut end = item.positions.end;
                while let Some(next) = window.item(end).filter(|next| next.kind != Kind::Record) {
                    end = next.positions.end;
                }
                self.begin_stretch(end, Remains::Fillers);
                return Ok(None);
            }
        }
        Ok(Some(item))
    }

    /// Without a checksum of the whole record, only its entry can show that it is corrupt, or a
    /// copy that has one.
    fn is_confirmed(&mut self, item: &Item) -> Result<bool> {
        if item.kind != Kind::Record || item.view().has_record_checksum() {
            return Ok(true);
        }
        for Candidate { window, .. } in &mut self.candidates {
            if let Some(copy) = window.item(self.at)
                && copy.kind == Kind::Record
                && copy.view().has_record_checksum()
            {
                return Ok(false);
            }
        }
        Ok(matches!(self.entries.find(&item.view())?, Listing::Listed | Listing::Unindexed))
    }

    fn begin_stretch(&mut self, end: Position, remains: Remains) {
        self.stretch = Stretch { positions: self.at..end, remains, ..Stretch::default() };
        for candidate in &mut self.candidates {
            candidate.later.take();
            candidate.earlier.take();
        }
    }

    /// Returns the next record of the log, if a source has it.
    fn find_record(&mut self) -> Result<Option<Item>> {
        for index in 0..self.candidates.len() {
            let item = self.candidates[index].window.item(self.at);
            let Some(item) = item.filter(|item| item.kind == Kind::Record) else { continue };
            let supplier = self.candidates[index].supplier;
            let listing = self.entries.find(&item.view())?;
            match self.judge(index, &item, listing) {
                Verdict::Same => {
                    if matches!(listing, Listing::Garbled(_)) {
                        self.entries.rewrite(&item.view())?;
                    }
                    self.entries.add(&item.view(), listing);
                    self.candidates[..=index].rotate_right(1);
                    self.found_end = item.positions.end;
                    return Ok(Some(item));
                }
                Verdict::Different if supplier.origin == Origin::Given => {
                    supplier.is_foreign.set(true);
                    return Err(foreign(supplier.source, self.at));
                }
                Verdict::Different | Verdict::Unknown => {}
            }
        }
        Ok(None)
    }

    /// Returns whether the record of a candidate is the one that the log had.
    fn judge(&mut self, index: usize, item: &Item, listing: Listing) -> Verdict {
        let engine = self.engine;
        let stretch = &self.stretch;
        let candidate = &self.candidates[index];
        let Supplier { source, origin, .. } = *candidate.supplier;
        let view = item.view();
        if listing == Listing::Contradicted || stretch.positions.end < item.positions.end {
            return Verdict::Different;
        }
        // A backup has erased this record of a forgotten topic, and assigned its offset again.
        let queue = engine.queues.find(view.topic(), view.queue());
        if engine.log.lineage.is_copy()
            && view.has_index_entry()
            && queue.is_some_and(|one| view.position() < consume_queue::origin(&one))
        {
            return Verdict::Unknown;
        }
        let later = stretch.later.get_or_init(|| Sample::after(engine, stretch.positions.end));
        match *candidate.later.get_or_init(|| later.compare(engine, source)) {
            Verdict::Same if listing == Listing::Unassigned && self.fate == Fate::Lost => {
                return Verdict::Unknown;
            }
            Verdict::Same => return Verdict::Same,
            Verdict::Different if origin != Origin::Old => return Verdict::Different,
            Verdict::Different | Verdict::Unknown => {}
        }
        let earlier =
            stretch.earlier.get_or_init(|| Sample::before(engine, stretch.positions.start));
        let ancestry = *candidate.earlier.get_or_init(|| earlier.compare(engine, source));
        let keys = compare_keys(engine, &view);
        // The same id may have been appended to two logs, so it only outweighs a single bit.
        if matches!(listing, Listing::Garbled(bits) if bits > 1 || keys != Verdict::Same) {
            return Verdict::Different;
        }
        // A rebuild forgets the steps of the clock among missing records.
        let knows_times = listing == Listing::Listed || ancestry == Verdict::Unknown;
        let is_timely = [earlier, later].iter().all(|known| known.allows_time_of(engine, &view));
        if ancestry == Verdict::Different
            || keys == Verdict::Different
            || keys == Verdict::Unknown && knows_times && !is_timely
            || is_other_record(self.invalid_bytes(item), &view)
        {
            return Verdict::Different;
        }
        let lacks_proof = origin == Origin::Aside && keys == Verdict::Unknown;
        if lacks_proof || listing == Listing::Unassigned { Verdict::Unknown } else { Verdict::Same }
    }

    /// Returns what the file of the log has in the place of `item`, if that is invalid.
    fn invalid_bytes(&mut self, item: &Item) -> &[u8] {
        match &mut self.current {
            Some(window) if self.stretch.remains == Remains::InvalidBytes => {
                window.bytes(item.positions.start, item.bytes.len() as u64)
            }
            _ => &[],
        }
    }

    /// Returns a filler or a padding of a source, unless the log may have had records there.
    fn find_substitute(&mut self) -> Result<Option<Item>> {
        for index in 0..self.candidates.len() {
            let Some(item) = self.candidates[index].window.item(self.at) else { continue };
            let end = item.positions.end;
            let is_plausible = match item.kind {
                Kind::Record => false,
                Kind::Filler => end <= self.stretch.positions.end && self.may_have_had(&item),
                Kind::Padding => {
                    // A prefix ends at the last position for a padding.
                    end <= self.stretch.positions.end + item.bytes.len() as u64
                        && (self.stretch.remains != Remains::Fillers || self.found_end == self.at)
                }
            };
            if is_plausible
                && !self.entries.expects_messages(&item.positions)?
                && self.next_offer(end) == end
            {
                return Ok(Some(item));
            }
        }
        self.infer_padding()
    }

    /// Returns a padding if that is all that the invalid bytes can have been. No backup has the one
    /// that was just written to the bad sector of an active segment.
    fn infer_padding(&self) -> Result<Option<Item>> {
        let engine = self.engine;
        let log = &engine.log;
        let positions = self.at..self.stretch.positions.end;
        let snapshot = log.snapshot();
        let Some((segment, file)) = snapshot.find(self.at).zip(self.current.as_ref()) else {
            return Ok(None);
        };
        if self.stretch.remains == Remains::Fillers || positions.end != segment.end() {
            return Ok(None);
        }
        if segment.padding() != Some(self.at) {
            // Other nodes may have records there that are in no queue.
            let is_alone = !log.acks.are_required() && !is_following(log);
            if !is_alone
                || !file.source.is_unreadable(&positions)
                || !self.entries.rules_out_messages(&positions)?
            {
                return Ok(None);
            }
        }
        let left = u32::try_from(positions.end - self.at).expect("a segment is shorter than 2 GiB");
        Ok(Some(Item { kind: Kind::Padding, positions, bytes: padding(left).to_vec() }))
    }

    /// Returns true if a filler neither hides damage nor is the marker of a prefix.
    fn may_have_had(&mut self, filler: &Item) -> bool {
        let remains = self.invalid_bytes(filler).iter();
        let changed = remains.zip(&filler.bytes).filter(|(old, new)| old != new).count();
        let file = self.current.as_ref();
        let is_unreadable = file.is_some_and(|file| file.source.is_unreadable(&filler.positions));
        self.stretch.remains != Remains::Fillers
            && (is_unreadable || changed <= filler.bytes.len() / 8)
            && filler.view().queue_offset().get() == 0
    }

    /// Returns the next position at which a source has anything, or `end`.
    fn next_offer(&mut self, mut end: Position) -> Position {
        for Candidate { window, .. } in &mut self.candidates {
            end = match window.item(self.at) {
                Some(item) => end.min(item.positions.end),
                None => window.next_after(self.at, end),
            };
        }
        end
    }
}
