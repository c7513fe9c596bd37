//! Reads a segment that leaves a sick disk, which may not answer reads either.

use std::ops::Range;
use std::sync::Arc;

use super::drive::Drive;
use super::drives::Drives;
use crate::disk::File;
use crate::error::{ErrorKind, Result};
use crate::files::segment::Segment;

/// The source of such a copy.
#[derive(Debug)]
pub(crate) struct Leaving {
    segment: Arc<Segment>,
    drive: Option<Arc<Drive>>,
    file: Option<Arc<dyn File>>,
}

impl Leaving {
    /// Without the `file` of the segment, only its mapping is used.
    pub(crate) fn new(
        drives: &Drives,
        segment: &Arc<Segment>,
        file: Option<Arc<dyn File>>,
    ) -> Self {
        Self { segment: Arc::clone(segment), drive: drives.drive(segment.directory()), file }
    }

    /// Opens the file, for a segment that is not mapped.
    pub(crate) fn open_file(&mut self) -> Result<()> {
        self.file = Some(self.call(|segment| segment.open_privately())?);
        Ok(())
    }

    /// Returns some `bytes` of the segment. What the file does not return is taken from the
    /// mapping: it still shows the cached pages of a file system that has shut down.
    pub(crate) fn read(&mut self, bytes: Range<u64>) -> Result<Vec<u8>> {
        if let Some(file) = self.file.clone() {
            let at = bytes.start;
            let mut chunk = vec![0; (bytes.end - at) as usize];
            let error = match self.call(move |_| file.read_at(at, &mut chunk).map(|()| chunk)) {
                Err(error) if self.segment.is_mapped() => error,
                outcome => return outcome,
            };
            if error.kind() == ErrorKind::Offline {
                // A write that hangs may hold the lock of the file.
                self.file = None;
            }
        }
        self.call(move |segment| segment.map()?.read_chunk(bytes))
    }

    /// Runs `read`. If the disk hangs, that only gets the time to find its bytes in the cache.
    ///
    /// # Errors
    /// Those of `read`, or `Offline`.
    pub(crate) fn call<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Arc<Segment>) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let Some(drive) = &self.drive else { return read(&self.segment) };
        let segment = Arc::clone(&self.segment);
        let outcome = drive.start(move || read(&segment)).wait_briefly(drive.read_timeout());
        outcome.unwrap_or_else(|| Err(drive.offline_error()))
    }
}
