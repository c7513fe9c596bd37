//! Continues a queue without the disk that has its end, and takes that disk's records back.
//!
//! Those records stay where they are. The queue continues after its *ceiling*, a position that no
//! push can have passed, and a [`Bridge`] leads readers there.

use std::ops::Range;
use std::slice;
use std::sync::atomic::Ordering;

use spanlog_engine::base::offsets::Position;
use spanlog_engine::base::watermark::Published;
use spanlog_engine::directory::QueueFiles;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::log::{LogState, rewrite};

use crate::queue::bridge::{Bridge, BridgeState, Bridges};
use crate::queue::frame::{FRAME_HEAD_BYTES, RecordBoundary};
use crate::queue::read::OnOffline;
use crate::queue::read_buffer::ReadBuffer;
use crate::queue::record_queue::RecordQueue;

/// The distance from the end in the durable meta page to the ceiling. Unused positions cost
/// nothing, and so far ahead, pushes hardly ever wait for that page.
const CEILING_BYTES: u64 = 64 << 30;

impl RecordQueue {
    fn ceiling(&self, end: Position) -> Position {
        let ceiling = end.min(Position::MAX_STORED).get() + CEILING_BYTES;
        Position::new(ceiling.next_multiple_of(self.options.segment_size))
    }

    /// Makes sure that the segment at `base` is below the ceiling that an opening would find.
    pub fn raise_ceiling(&self, base: Position) -> Result<()> {
        let is_below = || base < self.ceiling(self.meta.lock().synced_writing());
        if is_below() {
            return Ok(());
        }
        self.sync_meta(false)?;
        if is_below() {
            return Ok(());
        }
        let error = Error::new(ErrorKind::TooLarge, "the records of one push are too long");
        Err(error.with_limit(CEILING_BYTES))
    }

    /// Returns where a bridge would end that begins at `from`.
    pub fn bridge_end(&self, from: Position) -> Position {
        self.ceiling(self.meta.lock().writing.max(from))
    }

    /// Saves a bridge after the known records, of which some may be `unflushed`, and returns its
    /// end. Requires: the start is durable, and no other thread flushes or pushes.
    pub fn add_bridge(
        &self,
        state: BridgeState,
        unflushed: Range<RecordBoundary>,
    ) -> Result<RecordBoundary> {
        let from = unflushed.end;
        let position = self.bridge_end(from.position);
        let mut to = RecordBoundary { position, ..from };
        if state == BridgeState::Open {
            to.number += (position - from.position) / FRAME_HEAD_BYTES;
        }
        self.change_bridges(|all| all.put(Bridge { state, durable: unflushed.start, from, to }))?;
        Ok(to)
    }

    /// Leads past the gaps and invalid records from `at` on, in a queue that has lost its meta
    /// page. Recovery would take the first one for the end, although later ones may be durable.
    /// Readers get an error there, because only that page could prove that nothing is lost.
    pub fn bridge_gaps(&self, mut at: RecordBoundary) -> Result<()> {
        loop {
            let next = self.meta.lock().bridges.next(at.position);
            let limit = next.map(|bridge| bridge.durable);
            let visible = limit.map_or(Published::all(), |limit| Published::until(limit.position));
            let mut frames = ReadBuffer::default();
            let durable = self.find_end(&mut frames, at, visible)?;
            // Valid records of an incomplete push may come first.
            let mut stop = durable;
            while let Some(head) = self.read_frame(&mut frames, stop.position, visible)?
                && head.number == stop.number
            {
                stop = RecordBoundary::after(&head);
            }
            let later = frames.gap.unwrap_or(stop.position);
            let found = self.find_frame(&mut frames, later, visible, OnOffline::Pass)?;
            if let Some(to) = found.or(limit)
                && durable.position < to.position
                && (durable.number..=limit.unwrap_or(to).number).contains(&to.number)
            {
                let state = BridgeState::Settled;
                self.change_bridges(|all| all.put(Bridge { state, durable, from: to, to }))?;
                at = to;
            } else if let Some(next) = next {
                at = next.to;
            } else {
                let mut meta = self.meta.lock();
                meta.flushed = meta.bridges.end();
                return Ok(());
            }
        }
    }

    /// Saves a change, and then puts it into effect. Requires: no other thread flushes.
    pub fn change_bridges(&self, change: impl FnOnce(&mut Bridges)) -> Result<()> {
        let mut bridges = self.meta.lock().bridges.clone();
        change(&mut bridges);
        if !self.options.read_only {
            QueueFiles::of(&self.directories).save_bridges(&bridges.encode())?;
        }
        let mut meta = self.meta.lock();
        meta.bridges = bridges;
        let start = meta.start;
        self.set_start(&mut meta, start);
        Ok(())
    }

    /// Removes the files within bridges, which would count in the capacity.
    pub fn remove_bridged_files(&self) {
        let bridges = self.meta.lock().bridges.list.clone();
        for bridge in bridges.iter().filter(|bridge| !bridge.is_open()) {
            let first = bridge.from.position.get().div_ceil(self.options.segment_size);
            self.ring.discard(first..self.ring.number_of(bridge.to.position));
        }
    }

    /// Takes the directories back that have returned, with the records that they have.
    pub fn adopt_returned(&self) {
        let ring = &self.ring;
        let free_below = self.free_below.load(Ordering::Acquire);
        let tail = ring.number_of(self.flushed.load());
        QueueFiles::of(&self.directories).adopt_returned(
            ring.base_of(free_below)..ring.base_of(tail),
            // Only a failover knows whether the writes to those files have reached them.
            |id| ring.directories_in(tail..u64::MAX).contains(&id),
            |id, base| ring.directory_of(ring.number_of(base)).map(|other| other == id),
            |id, bases| {
                ring.give_up(id, free_below);
                ring.unmap(id, tail);
                bases.iter().for_each(|&base| ring.add_existing(base, id));
            },
        );
    }

    /// Finds and flushes the records before the bridges, as far as the disks allow that now.
    pub fn settle_bridges(&self) {
        if self.status.is(LogState::Poisoned) {
            return;
        }
        let bridges = self.meta.lock().bridges.list.clone();
        for bridge in bridges {
            if let Err(error) = self.settle(bridge) {
                log::debug!("cannot recover the records before a bridge yet: {error}");
            }
        }
        if !self.options.read_only {
            self.remove_bridged_files();
        }
    }

    fn settle(&self, before: Bridge) -> Result<()> {
        let drives = self.directories.drives();
        let first = before.durable.max(self.meta.lock().start);
        if before.state == BridgeState::Settled || first >= before.to {
            return Ok(());
        }
        let last = if before.is_open() { before.to } else { before.from };
        let ids = self.ring.directories_in(self.ring.numbers_of(first.position..last.position));
        let can_flush = !self.options.read_only && ids.iter().all(|&id| drives.is_ready(id));
        if ids.iter().any(|&id| drives.hangs(id)) || !can_flush && !before.is_open() {
            return Ok(());
        }
        let mut frames = ReadBuffer { is_wary: true, ..ReadBuffer::default() };
        let visible = Published::until(last.position);
        let mut found = first;
        // Another disk may have failed. Readers must still get the records before its first one.
        let mut searched = self.advance_end(&mut frames, &mut found, visible);
        if self.current_start()? > found {
            // The search may have ended at a file that was reused in the meantime.
            return Ok(());
        }
        let files = QueueFiles::of(&self.directories);
        let is_complete =
            searched.is_ok() && frames.gap.is_none_or(|base| files.missing_with(base).is_empty());
        let mut bridge = before;
        if before.is_open() {
            bridge.from = before.from.max(found);
            if !is_complete && found < before.from {
                // Known records are offline now, but those after them may be back.
                searched = self.advance_end(&mut frames, &mut bridge.from, visible);
            }
        }
        drop(frames);
        if can_flush {
            // The records before `first` are not flushed, so they have to stay acknowledged.
            if first > before.durable {
                self.sync_meta(false)?;
            }
            self.write_durably(first.position..found.position)?;
            bridge.durable = found.min(bridge.from);
        }
        if is_complete {
            bridge.state = if can_flush { BridgeState::Settled } else { BridgeState::Unflushed };
        }
        if bridge == before {
            return searched;
        }
        let _flushing = self.flushing.lock();
        self.change_bridges(|bridges| bridges.put(bridge))
    }

    /// Writes records again, as recovery does because a flush may have failed, and flushes them.
    fn write_durably(&self, range: Range<Position>) -> Result<()> {
        let ring = &self.ring;
        let numbers = ring.numbers_of(range.clone());
        for segment in numbers.clone().filter_map(|number| ring.get(number)) {
            let range = range.clone();
            self.evict_for(&segment);
            ring.calls.call(segment.directory(), move || {
                rewrite(slice::from_ref(&segment), range)?;
                let flushed = segment.file()?.sync();
                segment.close_file();
                flushed
            })?;
        }
        let ids = ring.directories_in(numbers);
        ring.sync_names(|id| ids.contains(&id))
    }

    /// Fails if records in `range` are kept but not durable, although `flushed` has passed them.
    pub fn check_durable(&self, range: Range<Position>) -> Result<()> {
        let meta = self.meta.lock();
        let kept = range.start.max(meta.start.position)..range.end;
        let Some(range) = meta.bridges.first_unflushed(kept) else { return Ok(()) };
        let text = "records are not durable, because their disk failed before they were flushed";
        Err(Error::new(ErrorKind::Offline, text)
            .with_advice("all others are; repair the disk, or skip and acknowledge these")
            .at(&self.root)
            .with_range(range.start.get()..range.end.get()))
    }
}
