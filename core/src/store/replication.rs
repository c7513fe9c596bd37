//! The role of a store in its replication group. The options turn replication on.

use spanlog_engine::base::offsets::Position;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::options::{Durability, Origin};

use crate::options::Options;
use crate::replication::{Assignment, Replication};
use crate::store::LocalStore;

impl LocalStore {
    pub(crate) fn promote(&self, force: bool) -> Result<()> {
        self.engine.check_open()?;
        if self.engine.options().read_only && self.options.shared {
            let text = "cannot promote: no process has the store open with the option shared";
            return Err(Error::new(ErrorKind::Invalid, text).at(self.engine.root()));
        }
        self.engine.check_writable()?;
        self.replica.promote(force)
    }

    pub(crate) fn join_group(&self, options: &Options) -> Result<()> {
        options.validate()?;
        self.replica.join_group(options.clone())?;
        let required = Options::new().durability(Durability::Group);
        self.configure(&required, Origin::Configuration).map(drop)
    }

    pub(crate) fn assign(&self, assignment: &Assignment) -> Result<()> {
        self.replica.assign(assignment)
    }

    /// See [`append_log`](crate::internal::append_log).
    pub(crate) fn append_log(&self, position: Position, bytes: &[u8]) -> Result<Position> {
        let end = self.replica.append_log(position, bytes)?;
        self.journal.follow()?;
        Ok(end)
    }

    pub(crate) fn replication(&self) -> Result<Replication> {
        self.engine.check_open()?;
        self.replica.report()
    }
}
