//! [`JournalFile`]: writes the changes of the journal to its file.
//!
//! A change survives a crash of the process as soon as it is written. The file is allocated in
//! advance, so that changes which do not enlarge the map are possible on a full disk. A journal
//! that is closed starts a new half, so both contain the last state.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use spanlog_engine::base::crc::{crc, extend_crc};
use spanlog_engine::base::offsets::Position;
use spanlog_engine::directory::{BoundedRoot, Directories, FreezeCheck};
use spanlog_engine::disk::{
    Access, Disk, EntryKind, File, Limits, MapWriter, Presence, WriteGauge, open_or_take_over,
    random_number, vanished,
};
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::files::{JOURNAL_SUCCESSOR, discard};
use spanlog_engine::log::as_precaution;

use crate::journal::content::{Content, ENDLESS, Loaded};
use crate::journal::format::{Change, MAX_HALF_BYTES, Moment, header, put_change, put_frame};
use crate::journal::image::Image;
use crate::journal::reading::{digest, older_half};
use crate::journal::remains::Remains;
use crate::journal::seal::{SEAL_BYTES, Seal, parity};
use crate::journal::short::Previous;
use crate::journal::sizing::Sizing;
use crate::journal::source::Source;
use crate::journal::successor::Successor;

/// The most bytes that [`JournalFile::rewrite_loaded`] has in memory.
const REWRITE_BYTES: u64 = 64 << 10;

/// Makes the log durable up to a position, as far as that is possible.
pub(super) type FlushLog<'a> = &'a dyn Fn(Position);

/// The file of a journal that is open for writing.
#[derive(Debug)]
pub(super) struct JournalFile {
    disk: Arc<dyn Disk>,
    /// Those of the open store that has the file, if there is one.
    pub directories: Weak<Directories>,
    limits: Limits,
    pub sizing: Sizing,
    path: PathBuf,
    /// `None` if the file has to be created or replaced, for example after a failed flush.
    file: Option<Arc<dyn File>>,
    /// Writes to the current half while changes are frequent. `None` until they are, and if a store
    /// may need a new block. System calls are used then, which take several times as long.
    map: Option<MapWriter>,
    /// There was an attempt to map the current half.
    has_tried_map: bool,
    pub gauge: WriteGauge,
    /// Active once `disk` and `file` are those of a [`BoundedRoot`].
    freeze: FreezeCheck,
    /// The highest number that a half may have, also in a successor that was given up.
    number: i64,
    /// The current half: its number, where it starts and where the next frame starts.
    current: i64,
    start: u64,
    end: u64,
    /// Where its frames have to end. Two seals fit after that.
    limit: u64,
    /// The offset of its last seal, and the number of writes before it.
    sealed: Option<(u64, u64)>,
    /// [`Seal::durable`] of the next seal, and of the last [`JournalFile::confirm`].
    durable: u64,
    confirmed: u64,
    /// The file has corrupt or unreadable bytes, and should be replaced.
    pub is_damaged: bool,
    /// It had a flipped bit when it was opened. A second one in that half would lose changes.
    pub was_corrected: bool,
    /// The parts that the opening relies on: the frames of the map, and its twin if it is compact.
    loaded: Vec<Range<u64>>,
    /// The CRC of its header, which the checksum of each frame covers.
    header_crc: u32,
    /// The moment of the first frame of the current half.
    first: Moment,
    /// [`Moment::next`] of its last frame.
    pub next: u64,
    previous: Previous,
    /// Number of writes so far, and how many of them are durable.
    written: u64,
    flushed: u64,
    /// The number of the write that began the current half.
    begun: u64,
    /// There was a recent attempt to replace the file in the background.
    pub has_tried_successor: bool,
    /// Both halves contain the last state, and the current one has a single frame.
    is_compact: bool,
    /// The map has changes that the file lacks.
    is_stale: bool,
    /// The frame that is being written.
    frame: Vec<u8>,
}

impl JournalFile {
    /// Opens the file at `path`, which the first change creates. Returns the map as it was when the
    /// log ended at `end`, and the frames that it lacks because they follow corrupt ones. `source`
    /// has the bytes of the file, if it exists.
    ///
    /// # Errors
    /// As [`Content::load`], or any error of the disk.
    pub fn open(
        disk: &Arc<dyn Disk>,
        path: &Path,
        source: Option<Source<'_>>,
        end: Moment,
    ) -> Result<(Self, Content, Option<Remains>)> {
        let mut this = Self {
            disk: Arc::clone(disk),
            directories: Weak::new(),
            limits: disk.limits(),
            sizing: Sizing::new(disk.limits()),
            path: path.to_owned(),
            file: None,
            map: None,
            has_tried_map: false,
            gauge: WriteGauge::default(),
            freeze: FreezeCheck::default(),
            number: first_number(),
            current: 0,
            start: 0,
            end: 0,
            limit: 0,
            sealed: None,
            durable: 0,
            confirmed: 0,
            is_damaged: false,
            was_corrected: false,
            loaded: Vec::new(),
            header_crc: 0,
            first: Moment::default(),
            next: 0,
            previous: Previous::default(),
            written: 0,
            flushed: 0,
            begun: 0,
            has_tried_successor: false,
            is_compact: true,
            is_stale: false,
            frame: Vec::new(),
        };
        let Some(mut source) = source else {
            return Ok((this, Content::default(), None));
        };
        let older = older_half(&mut source, this.limits).map_err(|error| error.at(path))?;
        let Loaded { content, start, first, number, end: used_end, is_ahead, corrupt_at, remains } =
            Content::load(&mut source, end).map_err(|error| error.at(path))?;
        // After a power failure, there may be valid frames after the end of this half, and after a
        // lost start of the other one. They must not become valid again. Therefore the next change
        // starts a new half, whose number was not used before. This one may not be durable yet.
        let mut sum = 0;
        source.visit_readable(0..source.len_bytes(), 0, |_, part| sum = extend_crc(sum, part))?;
        this.number = number + 1 + i64::from(sum);
        if let Some(at) = corrupt_at.or(source.bad_sector) {
            log::warn!("the journal is corrupt or unreadable at byte {at}: {}", path.display());
            this.is_damaged = true;
        }
        this.start = start;
        this.end = start + source.len_bytes() / 2;
        this.first = first;
        this.next = content.moment.next;
        this.written = 1;
        this.begun = 1;
        let twin = older.filter(|(older, _)| *older == digest(content.values()));
        this.is_compact = twin.is_some();
        this.loaded.push(start..used_end);
        this.loaded.extend(twin.map(|(_, part)| part));
        this.is_stale = is_ahead;
        this.was_corrected = source.has_corrections();
        this.file = Some(open_or_take_over(disk.as_ref(), path)?);
        Ok((this, content, remains))
    }

    /// Writes the loaded bytes again, so that the next flush saves them. A failed flush of an
    /// earlier process may have left them only in the page cache, where they look clean.
    pub fn rewrite_loaded(&mut self) {
        let Some(file) = &self.file else { return };
        let rewritten = self.loaded.iter().try_for_each(|part| rewrite(file.as_ref(), part));
        if let Err(error) = as_precaution(rewritten) {
            log::debug!("cannot write the journal again: {error}");
            self.is_damaged = true;
        }
    }

    /// Lets calls fail instead of waiting for a frozen disk, if the store has another one.
    pub fn bound_calls(&mut self, directories: &Arc<Directories>) {
        if !self.freeze.is_active()
            && let Some(root) = BoundedRoot::of(directories)
        {
            self.freeze = FreezeCheck::for_root(directories.drives());
            self.file = self.file.take().map(|file| root.file(file));
            self.disk = Arc::new(root);
        }
    }

    /// Returns the disk for all changes of the journal's files.
    pub fn disk(&self) -> Arc<dyn Disk> {
        Arc::clone(&self.disk)
    }

    /// Returns true if the map has changes that the file lacks, or the file refers to a part of
    /// the log that does not exist.
    pub fn is_stale(&self) -> bool {
        self.is_stale
    }

    /// Has the whole map written by the next write or flush.
    pub fn set_stale(&mut self) {
        self.is_stale = true;
    }

    /// Has the whole map written when the file is closed.
    pub fn set_changed(&mut self) {
        self.is_compact = false;
    }

    /// Returns the length of a half, or 0 if there is no file.
    pub fn half_bytes(&self) -> usize {
        self.file.as_ref().map_or(0, |file| half_of(file.as_ref()))
    }

    /// Returns true if the file is long enough for an image of this length, and for many changes.
    pub fn has_room_for(&self, image_bytes: usize) -> bool {
        self.file.is_some() && self.sizing.has_room(self.half_bytes(), image_bytes)
    }

    /// Returns true if a frame of this length needs a new half, and fits there after `content`.
    #[inline]
    pub fn fits_after_new_half(&self, frame_bytes: usize, content: &Content) -> bool {
        if !self.is_stale && self.end + frame_bytes as u64 <= self.limit {
            return false;
        }
        let image_bytes = content.image_bytes();
        image_bytes + frame_bytes <= self.frames_end(image_bytes)
    }

    /// Returns the offset at which frames have to end in a half that begins with such an image.
    fn frames_end(&self, image_bytes: usize) -> usize {
        self.sizing.used_part(self.half_bytes(), image_bytes).saturating_sub(2 * SEAL_BYTES)
    }

    /// Appends changes to the current half, of which the log has the first `logged`. Returns false
    /// if a new half is needed instead.
    pub fn append(&mut self, moment: Moment, changes: &[Change], logged: usize) -> Result<bool> {
        if self.is_stale {
            return Ok(false);
        }
        let Some(file) = &self.file else { return Ok(false) };
        self.frame.clear();
        self.frame.shrink_to(self.limits.journal_half_bytes);
        let frame = &mut self.frame;
        if logged > 0 || self.previous.put_frame(frame, self.header_crc, moment, changes).is_none()
        {
            put_frame(frame, self.header_crc, moment, |out| {
                changes.iter().for_each(|(key, value)| put_change(out, key, value.as_deref()));
                logged
            });
        }
        let len = self.frame.len() as u64;
        if self.end + len > self.limit {
            return Ok(false);
        }
        let is_fast = self.gauge.count_write(len);
        let is_written = match &mut self.map {
            // If that fails, the system call finds the cause.
            Some(map) if is_fast && !self.freeze.selects(self.frame.len()) => {
                map.put(self.end, &self.frame).is_ok()
            }
            _ => false,
        };
        if !is_written {
            match file.write_at(self.end, &self.frame) {
                // The frame may still be written, so it has to be superseded: by a new half, or
                // else by the old values in the next record of the log.
                Err(error) if error.kind() == ErrorKind::Offline => {
                    self.is_stale = true;
                    return Ok(false);
                }
                outcome => outcome?,
            }
            // Only now, because the system call has shown that the disk is not frozen.
            if is_fast && !self.has_tried_map {
                self.map = writer(file.as_ref(), self.end..self.limit, &self.freeze);
                self.has_tried_map = true;
            }
        }
        self.is_compact = false;
        self.end += len;
        self.previous.set(moment, changes.last().map(|(key, _)| key.as_str()));
        self.next = moment.next;
        self.written += 1;
        Ok(true)
    }

    /// Writes the whole map into the other half, or into a new file if this one is too short. Waits
    /// for the disk only then, or if there was no flush since the current half began.
    pub fn start_half(&mut self, content: &Content, flush_log: FlushLog<'_>) -> Result<()> {
        self.abandon_if_failed();
        let Some(file) = self.file.clone() else { return self.create(content, flush_log) };
        let image = Image::of(content);
        let half = half_of(file.as_ref());
        if self.is_damaged || self.sizing.is_cramped(half, image.len_bytes) {
            let outcome = self.replace(content, flush_log);
            // On a full disk, the file is used as long as the map fits.
            if outcome.is_ok() || self.file.is_none() || image.len_bytes > half {
                return outcome;
            }
        }
        // Until the new half and the log before it are durable, recovery needs the current one.
        flush_log(self.first.position);
        if self.flushed < self.begun {
            self.end_flush(self.written, file.sync())?;
        }
        let start = half as u64 - self.start;
        if let Err(error) = image.write(self.number + 1, file.as_ref(), start, self.limits) {
            // The half may be valid nevertheless, and would then count as the newer one.
            self.is_stale = true;
            return Err(error);
        }
        self.sizing.is_busy |= !self.is_stale && self.written > self.begun;
        self.begin(start..start + image.len_bytes as u64, content.moment);
        Ok(())
    }

    /// Like [`JournalFile::replace`], if there is no usable file. One without reserved room is
    /// better than none.
    fn create(&mut self, content: &Content, flush_log: FlushLog<'_>) -> Result<()> {
        match self.replace(content, flush_log) {
            Err(error) if error.kind() == ErrorKind::Full && self.sizing.reserved() > 0 => {
                let claims = std::mem::take(&mut self.sizing.claims);
                let outcome = self.replace(content, flush_log);
                self.sizing.claims = claims;
                outcome
            }
            outcome => outcome,
        }
    }

    /// Returns true if the map should get a longer file. It still has room when this becomes true.
    #[inline]
    pub fn wants_to_grow(&self, content: &Content) -> bool {
        let Some(file) = &self.file else { return false };
        !self.has_tried_successor
            && self.sizing.is_short(half_of(file.as_ref()), content.image_bytes())
    }

    fn is_too_long(&self, content: &Content) -> bool {
        self.sizing.is_too_long(self.half_bytes(), content.image_bytes())
    }

    /// Returns true if the map should get a file of another length.
    pub fn wants_successor(&self, content: &Content) -> bool {
        self.wants_to_grow(content) || !self.has_tried_successor && self.is_too_long(content)
    }

    /// The first part of a replacement in the background: writes the map to the first half of
    /// `successor`. Returns false if that has become useless. Requires: no flush runs until the
    /// replacement is durable or has failed.
    pub fn begin_successor(
        &mut self,
        successor: &mut Successor,
        content: &Content,
    ) -> Result<bool> {
        let image = Image::of(content);
        if image.len_bytes > half_of(successor.file.as_ref()) {
            return Ok(false);
        }
        // Further halves of the current file get other numbers.
        self.number += 1;
        image.write(self.number, successor.file.as_ref(), 0, self.limits)?;
        successor.image_bytes = image.len_bytes;
        successor.predecessor.clone_from(&self.file);
        Ok(true)
    }

    /// Continues in the second half of `successor`, which is durable. Returns false if it has
    /// become useless. Otherwise the caller has to flush the directory.
    pub fn switch_to(&mut self, successor: &Successor, content: &Content) -> Result<bool> {
        let Successor { file, predecessor: Some(predecessor), .. } = successor else {
            return Ok(false);
        };
        let image = Image::of(content);
        let half = half_of(file.as_ref());
        let is_current = self.file.as_ref().is_some_and(|file| Arc::ptr_eq(file, predecessor));
        if !is_current || !self.sizing.has_room(half, image.len_bytes) {
            return Ok(false);
        }
        let start = half as u64;
        image.write(self.number + 1, file.as_ref(), start, self.limits)?;
        self.check_root()?;
        let temporary = self.link_temporary(file.as_ref())?;
        let renamed = self.disk.rename_over(&temporary, &self.path);
        // The file may have been renamed in spite of an error.
        if renamed.is_ok() || self.disk.remove(&temporary).is_err() {
            self.abandon();
        }
        renamed?;
        // Opened again only so that errors have its name.
        let reopened = self.disk.open(&self.path, Access::Write);
        self.file = Some(reopened.unwrap_or_else(|_| Arc::clone(file)));
        self.sizing.is_busy = false;
        self.begin(start..start + image.len_bytes as u64, content.moment);
        Ok(true)
    }

    /// Gives a new file the name that it has until it replaces the old one.
    fn link_temporary(&self, file: &dyn File) -> Result<PathBuf> {
        let temporary = self.path.with_file_name(JOURNAL_SUCCESSOR);
        if self.disk.stat(&temporary)?.is_some() {
            self.disk.remove(&temporary)?;
        }
        file.link(&temporary)?;
        Ok(temporary)
    }

    /// Has the next write or flush replace the file. It may not have its name, or may have a change
    /// that has failed.
    pub fn abandon(&mut self) {
        self.file = None;
        self.written += 1;
    }

    /// Keeps a later caller from getting the error of a flush that was given up.
    fn abandon_if_failed(&mut self) {
        if self.file.as_ref().is_some_and(|file| file.has_failed_flush()) {
            self.abandon();
        }
    }

    /// Returns true if the disk certainly has no file.
    pub fn is_absent(&self) -> bool {
        self.file.is_none() && self.written == 0
    }

    /// Fails if the root was deleted. A new file could replace the journal of another store then.
    fn check_root(&self) -> Result<()> {
        match self.directories.upgrade() {
            Some(directories) => directories.drives().check_root(),
            None => Ok(()),
        }
    }

    /// Replaces the file durably, with enough space for further changes.
    pub fn replace(&mut self, content: &Content, flush_log: FlushLog<'_>) -> Result<()> {
        let image = Image::of(content);
        let half = half_for(image, self.sizing, &self.path)?;
        // There will be no older half to which recovery could return.
        flush_log(content.moment.position);
        self.check_root()?;
        let old_inode = match self.disk.stat(&self.path)? {
            // No file can be renamed over a directory.
            Some(stat) if stat.kind == EntryKind::Directory => {
                discard(self.disk.as_ref(), &self.path)?;
                None
            }
            found => found.map(|stat| stat.inode),
        };
        let old = self.file.take();
        if let Err(error) = self.install(image, half) {
            // The file may have been replaced nevertheless.
            match self.inode() {
                Ok(None) if old_inode.is_none() => {}
                Ok(inode) if inode == old_inode => self.file = old,
                _ => self.abandon(),
            }
            return Err(error);
        }
        match self.disk.open(&self.path, Access::Write) {
            Ok(file) => self.file = Some(file),
            Err(error) => {
                self.abandon();
                return Err(error);
            }
        }
        self.sizing.is_busy = false;
        self.begin(0..image.len_bytes as u64, content.moment);
        self.flushed = self.written;
        self.confirm_image();
        Ok(())
    }

    /// Says that the first frame of a new file is durable. Its corruption would otherwise pass for
    /// a torn write, and the twin for the current half. The first seal corrects a flipped bit.
    fn confirm_image(&mut self) {
        let Some(file) = self.file.clone().filter(|_| self.end <= self.limit) else { return };
        let durable = self.end - SEAL_BYTES as u64;
        let last = Seal { durable, ..self.seal_at(self.limit + SEAL_BYTES as u64) };
        let sealed = self.seal(file.as_ref());
        if let Err(error) = sealed.and_then(|()| self.write_seal(file.as_ref(), &last)) {
            log::debug!("cannot seal the new journal: {error}");
        }
    }

    /// Like [`Disk::replace`], for a file that starts with `image`. A long one is written in parts.
    fn install(&self, image: Image<'_>, half_bytes: usize) -> Result<()> {
        let disk = self.disk.as_ref();
        let number = self.number + 1;
        if half_bytes == self.limits.journal_half_bytes {
            return disk.replace(&self.path, &image.whole_file(number, half_bytes)?);
        }
        let dir = self.path.parent().expect("the journal is in the private directory");
        let root = dir.parent().expect("the private directory is in the root");
        let mut successor = Successor::create(disk, root, half_bytes)?;
        image.write(number, successor.file.as_ref(), 0, self.limits)?;
        successor.image_bytes = image.len_bytes;
        successor.finish(self.limits, self.sizing)?;
        // The twin: see `Image::whole_file`.
        image.write(number - 1, successor.file.as_ref(), half_bytes as u64, self.limits)?;
        successor.file.sync()?;
        let temporary = self.link_temporary(successor.file.as_ref())?;
        disk.rename_over(&temporary, &self.path).inspect_err(|_| drop(disk.remove(&temporary)))?;
        disk.sync_dir(dir)
    }

    /// Returns what identifies the file that has the name, if there is one. Needs no descriptor.
    fn inode(&self) -> Result<Option<u64>> {
        Ok(self.disk.stat(&self.path)?.map(|stat| stat.inode))
    }

    /// Continues after the first frame of a half, which was written to `image`.
    fn begin(&mut self, image: Range<u64>, moment: Moment) {
        self.map = None;
        self.has_tried_map = false;
        self.start = image.start;
        self.end = image.end;
        self.limit = image.start + self.frames_end((image.end - image.start) as usize) as u64;
        self.sealed = None;
        self.durable = image.start;
        self.confirmed = image.start;
        self.is_damaged = false;
        self.first = moment;
        self.previous = Previous::at(moment);
        self.next = moment.next;
        self.is_compact = false;
        self.is_stale = false;
        self.number += 1;
        self.current = self.number;
        self.header_crc = crc(&header(self.number));
        self.written += 1;
        self.begun = self.written;
        self.has_tried_successor = false;
    }

    /// The first part of a flush. Returns the file that the caller has to flush, if any, and the
    /// argument of [`JournalFile::end_flush`].
    pub fn begin_flush(
        &mut self,
        content: &Content,
        flush_log: FlushLog<'_>,
    ) -> Result<Option<(Arc<dyn File>, u64)>> {
        if let Some(file) = &self.file
            && file.presence(&self.path) != Presence::Present
        {
            log::warn!("writing the journal again: {}", vanished(&self.path));
            // If the root was moved, there will be no new file, and this one is still its journal.
            drop(file.sync());
            self.abandon();
            // The caller's lock keeps a change from creating the file meanwhile.
            if let Some(directories) = self.directories.upgrade() {
                directories.drives().wait_for_deletion();
            }
        }
        self.abandon_if_failed();
        if self.is_stale || self.file.is_none() && self.flushed < self.written {
            self.start_half(content, flush_log)?;
        }
        if self.flushed >= self.written {
            return Ok(None);
        }
        let Some(file) = self.file.clone() else { return Ok(None) };
        self.seal(file.as_ref())?;
        self.gauge.count_flush();
        Ok(Some((file, self.written)))
    }

    /// Appends a seal, if frames follow the last one. A closed file has the map twice instead.
    fn seal(&mut self, file: &dyn File) -> Result<()> {
        let is_sealed = self.sealed.is_some_and(|(at, _)| at + SEAL_BYTES as u64 == self.end);
        if is_sealed || self.is_compact || self.end > self.limit {
            return Ok(());
        }
        let mut seal = self.seal_at(self.end);
        let Range { start, end } = seal.covered();
        // Reading them back keeps this work out of each change.
        self.frame.resize((end - start) as usize, 0);
        if file.read_at(start, &mut self.frame).is_ok() {
            seal.parity = parity(&self.frame);
        }
        if self.write_seal(file, &seal)? {
            self.sealed = Some((seal.at, self.written));
            self.end += SEAL_BYTES as u64;
            self.previous = Previous::at(seal.moment);
        }
        Ok(())
    }

    /// Writes a seal to the end of the half, where it outlives the sector with the last frames.
    /// That takes a block of its own.
    pub fn confirm(&mut self) -> Result<()> {
        let Some(file) = self.file.clone() else { return Ok(()) };
        if self.confirmed < self.durable
            && !self.is_stale
            && self.write_seal(file.as_ref(), &self.seal_at(self.limit + SEAL_BYTES as u64))?
        {
            self.confirmed = self.durable;
            self.written += 1;
        }
        Ok(())
    }

    fn seal_at(&self, at: u64) -> Seal {
        let moment = self.previous.moment();
        Seal { at, number: self.current, moment, durable: self.durable, parity: 0 }
    }

    /// Returns false if the seal was not written. The frames can become durable without it, for
    /// example on a full disk that copies on write.
    fn write_seal(&mut self, file: &dyn File, seal: &Seal) -> Result<bool> {
        match file.write_at(seal.at, &seal.encode()) {
            // It may still be written, over a later frame.
            Err(error) if error.kind() == ErrorKind::Offline => {
                self.is_stale = true;
                Err(error)
            }
            outcome => Ok(outcome.is_ok()),
        }
    }

    /// Records the outcome of a flush that began after `written` writes.
    pub fn end_flush(&mut self, written: u64, outcome: Result<()>) -> Result<()> {
        if let Err(error) = outcome {
            // The system may have discarded the changes, unless the flush was only given up.
            if error.kind() != ErrorKind::Offline {
                self.file = None;
            }
            return Err(error);
        }
        if self.file.is_none() && self.flushed < written {
            // It reports an error to only one of the concurrent flushes.
            return Err(Error::new(ErrorKind::Io, "cannot flush the journal").at(&self.path));
        }
        self.flushed = self.flushed.max(written);
        if let Some((at, _)) = self.sealed.filter(|(_, before)| *before <= written) {
            self.durable = at;
        }
        Ok(())
    }

    /// Compacts the file, and makes it durable even if that fails.
    pub fn close(&mut self, content: &Content, flush_log: FlushLog<'_>) -> Result<()> {
        let mut compacted = self.compact(content, flush_log);
        let mut unflushed = self.begin_flush(content, flush_log)?;
        // That has created a file, whose seal would make it look as if it were not closed.
        if compacted.is_ok() && !self.is_compact {
            compacted = self.compact(content, flush_log);
            unflushed = self.begin_flush(content, flush_log)?.or(unflushed);
        }
        let synced = match unflushed {
            Some((unflushed, _)) => unflushed.sync(),
            None => Ok(()),
        };
        compacted.and(synced)
    }

    /// Writes the whole map into the other half, so that a corrupt sector loses nothing.
    pub fn compact(&mut self, content: &Content, flush_log: FlushLog<'_>) -> Result<()> {
        if self.is_stale {
            self.start_half(content, flush_log)?;
        }
        if !self.is_compact && self.file.is_some() {
            self.start_half(content, flush_log)?;
            // That was a new file, whose seal would make it look as if it were not closed.
            if self.sealed.is_some() {
                self.start_half(content, flush_log)?;
            }
            self.is_compact = true;
        }
        if self.is_too_long(content) && self.replace(content, flush_log).is_ok() {
            self.start_half(content, flush_log)?;
            self.is_compact = true;
        }
        Ok(())
    }
}

/// Values remain in a half that is reused. Whoever could guess its number could supply one that
/// passes for a seal.
fn first_number() -> i64 {
    (random_number() >> 3) as i64 + 2
}

/// Overwrites a part of the file with its own bytes.
fn rewrite(file: &dyn File, part: &Range<u64>) -> Result<()> {
    let mut bytes = Vec::new();
    for at in part.clone().step_by(REWRITE_BYTES as usize) {
        bytes.resize(REWRITE_BYTES.min(part.end - at) as usize, 0);
        file.read_at(at, &mut bytes)?;
        file.write_at(at, &bytes)?;
    }
    Ok(())
}

fn half_of(file: &dyn File) -> usize {
    (file.len_bytes() / 2) as usize
}

/// Returns the length of the halves of a new file at `path` that starts with `image`.
fn half_for(image: Image<'_>, sizing: Sizing, path: &Path) -> Result<usize> {
    let len = image.len_bytes;
    if len > MAX_HALF_BYTES {
        let error = Error::new(ErrorKind::TooLarge, "the journal would be too large").at(path);
        return Err(error.with_offset(len as u64).with_limit(MAX_HALF_BYTES as u64));
    }
    Ok(sizing.half_for(len))
}

/// Replaces the file of a journal that is not open.
fn replace_file(disk: &dyn Disk, path: &Path, content: &Content) -> Result<()> {
    let image = Image::of(content);
    let half = half_for(image, Sizing::new(disk.limits()), path)?;
    disk.replace(path, &image.whole_file(first_number(), half)?)
}

/// Returns a writer for a part of the file, if it needs no new blocks, or if each system call would
/// need another thread.
fn writer(file: &dyn File, part: Range<u64>, freeze: &FreezeCheck) -> Option<MapWriter> {
    if !file.overwrites_in_place() {
        let is_worthwhile = freeze.is_active() && file.reserves_on_fault();
        return if is_worthwhile { file.map(Access::Write).ok()?.writer() } else { None };
    }
    let map = file.map(Access::Write).ok()?;
    map.populate(part, Access::Write).ok()?;
    map.writer()
}

/// Replaces the file at `path`, durably, by one with the given values.
///
/// # Errors
/// Any error of the disk.
pub fn write_file(disk: &dyn Disk, path: &Path, values: BTreeMap<String, Vec<u8>>) -> Result<()> {
    let mut content = Content::default();
    content.set_all_unlogged();
    for (key, value) in values {
        content.apply(&mut (key, Some(value)));
    }
    replace_file(disk, path, &content)
}

/// Replaces the corrupt file at `path`, whose content is `bytes`, durably by one with the values
/// that can be salvaged and that `is_valid` accepts.
///
/// # Errors
/// Any error of the disk.
pub fn repair_file(
    disk: &dyn Disk,
    path: &Path,
    bytes: &[u8],
    is_valid: impl Fn(&str, &[u8]) -> bool,
) -> Result<()> {
    let loaded = Content::load(&mut Source::of_bytes(bytes), ENDLESS);
    if loaded.is_ok_and(|loaded| loaded.remains.is_some()) {
        // Opening the store fills the gap from the log. It only needs a file that can be read.
        return disk.replace(path, bytes);
    }
    let mut content = Content::salvage(bytes);
    let invalid = content.values().entries().filter(|(key, value)| !is_valid(key, value));
    let removals: Vec<_> = invalid.map(|(key, _)| (key.to_owned(), None)).collect();
    for mut removal in removals {
        content.apply_unlogged(&mut removal);
    }
    replace_file(disk, path, &content)
}
