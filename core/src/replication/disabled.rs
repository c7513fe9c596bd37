//! Replaces `replica.rs` if the feature `replication` is off. That file documents the methods.

use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;

use spanlog_engine::Engine;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::directory::retention::Holder;
use spanlog_engine::disk::Disk;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::files::{REPLICATION, private_dir};
use spanlog_engine::maintenance::cleaner::{Cleaner, Hold};
use spanlog_engine::recovery::Rewind;

use crate::journal::Journal;
use crate::options::Options;
use crate::replication::assignment::Assignment;
use crate::replication::report::Replication;

/// A store without a group agrees on no deletions.
pub struct Grants;

impl Grants {
    pub fn new(_: &Arc<Engine>) -> Self {
        Self
    }
}

impl Hold for Grants {
    fn holders(&self) -> Vec<Holder> {
        Vec::new()
    }
}

/// A store that cannot be a member of a group.
pub struct Replica {
    engine: Arc<Engine>,
    set_fenced: Box<dyn Fn(bool) + Send + Sync>,
}

impl Replica {
    pub fn network(options: &Options) -> Result<Option<Infallible>> {
        if options.replicates() {
            return Err(unsupported("use the options group, leader, master and peer_listen"));
        }
        Ok(None)
    }

    pub fn new(
        _: &Arc<Cleaner>,
        _: Arc<Grants>,
        engine: &Arc<Engine>,
        _: &Arc<Journal>,
        _: &Options,
        set_fenced: impl Fn(bool) + Send + Sync + 'static,
    ) -> Self {
        Self { engine: Arc::clone(engine), set_fenced: Box::new(set_fenced) }
    }

    /// Refuses to write to a member of a group, whose log would diverge from the others.
    pub fn load(&self) -> Result<()> {
        if self.engine.options().read_only {
            return Ok(());
        }
        let outcome = self.check_alone();
        if outcome.is_err() {
            // Otherwise closing the store could append, or write the files of parked messages.
            (self.set_fenced)(true);
        }
        outcome
    }

    pub fn start(&self, _: Option<Infallible>) -> Result<Option<Rewind>> {
        Ok(None)
    }

    pub fn join_group(&self, _: Options) -> Result<()> {
        Err(unsupported("join a group"))
    }

    pub fn assign(&self, _: &Assignment) -> Result<()> {
        Err(unsupported("assign a role"))
    }

    pub fn forbids_gaps(&self) -> bool {
        false
    }

    pub fn end_of_leader_gaps(_: &dyn Disk, _: &Path, _: &Options) -> Option<Position> {
        None
    }

    pub fn is_replicated(&self) -> bool {
        false
    }

    pub fn promote(&self, _force: bool) -> Result<()> {
        Err(unsupported("promote the store"))
    }

    pub fn report(&self) -> Result<Replication> {
        self.check_alone()?;
        Ok(Replication { flushed: self.engine.log().flushed(), ..Replication::default() })
    }

    pub fn append_log(&self, _: Position, _: &[u8]) -> Result<Position> {
        Err(unsupported("append raw bytes"))
    }

    pub fn stop(&self) {}

    fn check_alone(&self) -> Result<()> {
        let path = private_dir(self.engine.root()).join(REPLICATION);
        if self.engine.disk().stat(&path)?.is_some() {
            return Err(unsupported("use a node of a replication group").at(&path));
        }
        Ok(())
    }
}

fn unsupported(action: &str) -> Error {
    let text = format!("cannot {action}: spanlog was built without the feature replication");
    Error::new(ErrorKind::Invalid, text)
}
