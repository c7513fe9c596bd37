//! The options with which a node opens its store.

use std::path::{self, Path};
use std::thread::sleep;
use std::time::{Duration, Instant};

use spanlog::{Error, ErrorKind, Options, Result};

use crate::args::EtcdArgs;
use crate::keys::SEGMENT_SIZE;
use crate::session::Session;

/// Time for which a new store waits for the segment size.
const TIMEOUT: Duration = Duration::from_secs(10);

const POLL: Duration = Duration::from_millis(20);

impl EtcdArgs {
    /// Returns the options with which to open the store at `root`: it is shared, `min_followers` is
    /// 1 unless given, and a new store gets the segment size of its group. Without `--etcd` the
    /// options stay as they are.
    ///
    /// # Errors
    /// `Invalid` for wrong options. `Offline` if a new store needs etcd and cannot reach it.
    pub fn prepare(&self, root: &Path, mut options: Options) -> Result<Options> {
        if !self.is_given() {
            return Ok(options);
        }
        let group = self.group(&options)?.to_owned();
        if options.min_followers == 0 && options.given.of("min_followers") != Some(true) {
            options = options.min_followers(1);
        }
        // The owner of the store may have another working directory.
        let files = [&mut options.peer_cert, &mut options.peer_key, &mut options.peer_ca];
        for file in files.into_iter().flatten() {
            *file = path::absolute(&*file).map_err(|error| Error::io("resolve", file, error))?;
        }
        options.validate()?;
        // This also finds mistakes in the options for etcd before the store is changed.
        let session = Session::start(self, Some(&group))?;
        if options.segment_size == 0 && Options::saved(root)?.is_none() {
            options.segment_size = segment_size(&session)?;
        }
        Ok(options.shared(true))
    }
}

/// Returns the segment size of the group, or 0 if this store is the first and may select it.
fn segment_size(session: &Session) -> Result<u64> {
    let start = Instant::now();
    while start.elapsed() < TIMEOUT {
        let lease = session.keep_lease();
        match session.view().map(|view| view.segment_size) {
            Some(Some(size @ 1..)) => return Ok(size),
            // The others wait until the agent has written the size, or the lease has ended.
            Some(None) if lease != 0 && session.swap(SEGMENT_SIZE, 0, &0, lease) => return Ok(0),
            _ => sleep(POLL),
        }
    }
    let text = "cannot get the segment size of the group from etcd, which a new store needs";
    Err(Error::new(ErrorKind::Offline, text))
}
