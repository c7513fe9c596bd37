//! [`Observer`], which reports on a store without getting in its way.

use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;
use spanlog_engine::directory::retention::CleanPlan;
use spanlog_engine::error::Result;
use spanlog_engine::maintenance::cleaner::DeletedSegment;

use crate::encoding::{Bytes, encode};
use crate::handle::store::Store;
use crate::host::{Inspection, Metrics};
use crate::options::Options;
use crate::replication::Replication;
use crate::sharing::{Request, ask_owner};

/// Reports on a store that another process may have open, for monitoring.
///
/// With the option [`shared`](Options::shared), it asks the owner, and then does not touch the
/// directories: it answers even if a disk hangs. Otherwise, or if there is no owner, it opens the
/// store read-only until it is dropped. It never takes a lock or changes a file.
///
/// Create one for each round of reports. The files that it has open keep their disks mounted.
///
/// ```
/// use spanlog::report::Observer;
/// use spanlog::{Options, Store};
/// let dir = tempfile::tempdir().unwrap();
/// let _program = Store::open(dir.path(), Options::new().shared(true))?;
/// let mut observer = Observer::new(dir.path(), Options::new().shared(true));
/// assert!(observer.metrics()?.is_writer);
/// # Ok::<(), spanlog::Error>(())
/// ```
#[derive(Debug)]
pub struct Observer {
    root: PathBuf,
    options: Options,
    files: Option<Store>,
    has_read_files: bool,
}

impl Observer {
    /// Creates an observer of the store at `root`. This does not access the store yet.
    pub fn new(root: impl AsRef<Path>, options: Options) -> Self {
        Self { root: root.as_ref().to_owned(), options, files: None, has_read_files: false }
    }

    /// Returns the result of [`Store::inspect`].
    ///
    /// # Errors
    /// Those of that method, of a call to the owner, and of [`Store::open`].
    pub fn inspect(&mut self) -> Result<Inspection> {
        self.report("inspect", &(), Store::inspect)
    }

    /// Returns the result of [`Store::metrics`].
    ///
    /// # Errors
    /// Those of that method, of a call to the owner, and of [`Store::open`].
    pub fn metrics(&mut self) -> Result<Metrics> {
        self.report("metrics", &(), Store::metrics)
    }

    /// Returns the result of [`Store::plan_clean`] for a scheduled round.
    ///
    /// # Errors
    /// Those of that method, of a call to the owner, and of [`Store::open`].
    pub fn plan_clean(&mut self) -> Result<CleanPlan> {
        self.report("plan_clean", &(false,), |store| store.plan_clean(false))
    }

    /// Returns the result of [`Store::deleted_segments`]. It is empty unless there is an owner.
    ///
    /// # Errors
    /// Those of that method, of a call to the owner, and of [`Store::open`].
    pub fn deleted_segments(&mut self) -> Result<Vec<DeletedSegment>> {
        self.report("deleted_segments", &(), Store::deleted_segments)
    }

    /// Returns the result of [`Store::replication`].
    ///
    /// # Errors
    /// Those of that method, of a call to the owner, and of [`Store::open`].
    pub fn replication(&mut self) -> Result<Replication> {
        self.report("replication", &(), Store::replication)
    }

    /// Returns true if a report came from the files instead of the owner, or failed there.
    #[must_use]
    pub fn has_read_files(&self) -> bool {
        self.has_read_files
    }

    /// Runs the row `name` of the table of operations in the owner, or else `of_files`.
    fn report<T: DeserializeOwned>(
        &mut self,
        name: &str,
        arguments: &impl Serialize,
        of_files: impl FnOnce(&Store) -> Result<T>,
    ) -> Result<T> {
        let options = &self.options;
        if options.shared && !self.has_read_files {
            let arguments = encode(arguments)?;
            let request = Request::Operation(name, Bytes(&arguments));
            if let Some(report) = ask_owner(&self.root, options.owner_timeout, &request)? {
                return Ok(report);
            }
        }
        self.has_read_files = true;
        let store = match self.files.take() {
            Some(store) => store,
            None => Store::open(&self.root, options.clone().read_only(true).shared(false))?,
        };
        of_files(self.files.insert(store))
    }
}
