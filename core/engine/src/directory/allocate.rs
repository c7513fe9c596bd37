//! Allocation of new segments. The next segment is preallocated before it is needed.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::base::offsets::Position;
use crate::directory::Directories;
use crate::disk::{File, is_out_of_resources};
use crate::error::{Error, ErrorKind, Result};
use crate::options::Placement;
use crate::retention::{Directory, order};
use crate::segment::name::segment_name;
use crate::segment::{Segment, SegmentLocation, increment_end};

impl Directories {
    /// Returns a new, empty segment at `base`. Its file has its final name.
    ///
    /// # Errors
    /// `Full` or `Io` if no directory can take the segment. The message names each directory that
    /// was tried.
    pub(crate) fn next_segment(&self, base: Position) -> Result<Arc<Segment>> {
        self.probe_unless_preallocated();
        match self.create_segment(base) {
            // Other processes may have filled the disk since the last probe. Another directory may
            // have room.
            Err(error) if error.kind() == ErrorKind::Full => {
                self.probe();
                self.create_segment(base)
            }
            outcome => outcome,
        }
    }

    /// Like [`Directories::next_segment`], but for an empty log: only the first increment of the
    /// segment is reserved.
    pub(crate) fn first_segment(&self, base: Position) -> Result<Arc<Segment>> {
        let len = self.segment_len();
        let reserved = increment_end(0, len);
        if reserved == len {
            return self.next_segment(base);
        }
        self.discard_preallocated();
        self.probe();
        let created = self.create_with(base, |dir| {
            let file = self.disk.create(dir, len)?;
            // A segment that is longer than the free space fails now. It would fill the disk, and
            // retention never deletes the last segment.
            let fits = self.disk.space(dir)?.available >= len;
            file.reserve_range(0..if fits { reserved } else { len })?;
            Ok(file)
        });
        let linked = created.and_then(|segment| {
            segment.link()?;
            Ok(segment)
        });
        linked.or_else(|_| self.next_segment(base))
    }

    /// Preallocates the segment at `base`. Returns false if this was already done.
    ///
    /// # Errors
    /// As [`Directories::next_segment`].
    pub(crate) fn preallocate(&self, base: Position) -> Result<bool> {
        self.probe_unless_preallocated();
        let mut preallocated = self.preallocated.lock();
        if preallocated.as_ref().is_some_and(|segment| segment.base() == base) {
            return Ok(false);
        }
        *preallocated = Some(self.create_unnamed(base)?);
        Ok(true)
    }

    /// Discards the preallocated segment.
    pub(crate) fn discard_preallocated(&self) {
        *self.preallocated.lock() = None;
    }

    /// Probes before a segment is created, unless one is preallocated: a fast writer can fill a
    /// disk before the next regular probe.
    fn probe_unless_preallocated(&self) {
        let is_preallocated = self.preallocated.lock().is_some();
        if !is_preallocated {
            self.probe();
        }
    }

    /// Returns a new, empty segment at `base`, in a directory that is chosen by the last probe.
    pub fn create_segment(&self, base: Position) -> Result<Arc<Segment>> {
        let mut segment = match self.take_preallocated(base) {
            Some(segment) => segment,
            None => self.create_unnamed(base)?,
        };
        // A disk may fail after it created the file. Creating the next file fails there, so another
        // directory is used.
        for _ in self.candidates(base) {
            match segment.link() {
                Ok(()) => return Ok(segment),
                Err(error) => log::warn!(
                    "cannot link the new segment file, trying another directory: {error}"
                ),
            }
            segment = self.create_unnamed(base)?;
        }
        segment.link()?;
        Ok(segment)
    }

    /// Returns the preallocated segment if it has this base and the placement still selects its
    /// directory.
    fn take_preallocated(&self, base: Position) -> Option<Arc<Segment>> {
        let segment = self.preallocated.lock().take().filter(|segment| segment.base() == base)?;
        let mut candidates = self.candidates(base);
        // The preallocated segment itself reduces the free space of its directory and so may change
        // the choice. It is sufficient that the directory can still take segments.
        if self.policy().placement != Placement::FreeSpace {
            candidates.truncate(1);
        }
        candidates.iter().any(|directory| directory.id == segment.directory()).then_some(segment)
    }

    /// Returns a new segment in the first directory, in order of preference, that has space for it.
    /// Its file has no name until [`Segment::link`] is called.
    ///
    /// # Errors
    /// As [`Directories::next_segment`].
    pub(crate) fn create_unnamed(&self, base: Position) -> Result<Arc<Segment>> {
        self.create_with(base, |dir| self.disk.create_reserved(dir, self.segment_len()))
    }

    /// Like [`Directories::create_unnamed`]. `create` creates the file in a directory.
    fn create_with(
        &self,
        base: Position,
        create: impl Fn(&Path) -> Result<Arc<dyn File>>,
    ) -> Result<Arc<Segment>> {
        let len = self.segment_len();
        let mut errors = Vec::new();
        for Directory { id: directory, path, .. } in self.candidates(base) {
            match create(&path) {
                Ok(file) => {
                    let path = path.join(segment_name(base));
                    let location = SegmentLocation { base, len, path, directory };
                    return Ok(Arc::new(Segment::created(
                        &self.disk,
                        &self.budget,
                        location,
                        file,
                    )));
                }
                Err(error) => errors.push(error),
            }
        }
        Err(allocation_error(errors, len))
    }

    /// Returns the directories that can take the segment at `base`, in order of preference.
    fn candidates(&self, base: Position) -> Vec<Directory> {
        let mut all = self.all();
        let exceeds = self.may_exceed_refuse.load(Ordering::Relaxed)
            && !all.iter().any(|directory| directory.takes_segments);
        all.retain(|directory| directory.takes_segments || (exceeds && directory.is_writer()));
        let order = order(self.policy().placement, base.get() / self.segment_len(), &all);
        order.into_iter().map(|at| all[at].clone()).collect()
    }
}

fn allocation_error(mut errors: Vec<Error>, segment_len: u64) -> Error {
    if let Some(at) = errors.iter().position(is_out_of_resources) {
        return errors.swap_remove(at);
    }
    let texts: Vec<_> = errors.iter().map(ToString::to_string).collect();
    let text = if texts.is_empty() {
        "no directory can take a new segment".to_owned()
    } else {
        format!("cannot create a segment in any directory: {}", texts.join("; "))
    };
    let any_full = errors.iter().any(|error| error.kind() == ErrorKind::Full);
    let kind = if any_full || errors.is_empty() { ErrorKind::Full } else { ErrorKind::Io };
    Error::new(kind, text).with_limit(segment_len)
}

#[cfg(test)]
#[path = "allocate_tests.rs"]
mod tests;
