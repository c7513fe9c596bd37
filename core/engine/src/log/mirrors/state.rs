//! What an open log knows about its mirrors, besides the list of those that have names.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use crate::base::offsets::Position;
use crate::base::sync::Mutex;
use crate::directory::{MirrorValidity, Pending};
use crate::disk::File;
use crate::files::segment::{Mirror, Segment};
use crate::log::copy_error::CopyResult;

/// That knowledge. Thread-safe.
#[derive(Debug, Default)]
pub(crate) struct Mirrors {
    /// False if the store has never had the option. Nothing else is used then.
    is_used: AtomicBool,
    /// True if a mirror has begun to stand in since the directories were last reviewed.
    pub(crate) has_new_stand_ins: AtomicBool,
    /// An earlier process may have reported the records before this position as durable, even if
    /// no watermark says so.
    pub(crate) inherited_end: OnceLock<Position>,
    /// Taken after the flush lock and the append lock. Held during calls to disks.
    pub(super) state: Mutex<State>,
}

impl Mirrors {
    #[inline]
    pub(crate) fn is_used(&self) -> bool {
        self.is_used.load(Ordering::Acquire)
    }

    pub(crate) fn set_used(&self) {
        self.is_used.store(true, Ordering::Release);
    }

    /// Closes the files.
    pub(crate) fn close(&self) {
        self.state.lock().open.clear();
    }
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) validity: MirrorValidity,
    /// Mirrors were made void, and no disk says so yet.
    pub(super) is_unsaved: bool,
    /// The root has an older record than a folder.
    pub(super) is_root_outdated: bool,
    /// The directories whose mirrors are all in the list of the log, by id, with their folders.
    pub(super) listed: BTreeMap<u64, Option<PathBuf>>,
    /// The mirrors that flushes write.
    pub(super) open: Vec<OpenMirror>,
    /// The base of the last segment for which a flush has found no disk. It does not try again.
    pub(super) refused: Option<Position>,
}

/// A mirror that is being written.
#[derive(Debug)]
pub(crate) struct OpenMirror {
    /// The positions of its segment.
    pub(super) range: Range<Position>,
    pub(crate) directory: u64,
    pub(super) folder: PathBuf,
    pub(crate) file: Arc<dyn File>,
    /// It has the bytes before this position durably.
    pub(crate) copied: Position,
    /// `None` until the file has a name, which it only gets once it has all durable bytes.
    pub(super) named: Option<Arc<Mirror>>,
    pub(super) running: Option<Running>,
}

/// A transfer to a mirror that was started.
#[derive(Debug)]
pub(super) struct Running {
    pub(super) source: Arc<Segment>,
    pub(super) end: Position,
    pub(super) call: Pending<CopyResult<()>>,
}
