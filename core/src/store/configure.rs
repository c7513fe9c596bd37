//! The options of an open store.

use spanlog_engine::directory::{OptionChange, check_saved};
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::options::{DirectoryOptions, Durability, OptionScope, Origin, Table};

use crate::options::Options;
use crate::store::LocalStore;

impl LocalStore {
    pub(crate) fn configure(&self, changes: &Options, origin: Origin) -> Result<Vec<OptionChange>> {
        self.check_changeable()?;
        check_saved(changes)?;
        changes.directories.iter().try_for_each(DirectoryOptions::validate)?;
        let mut of_engine = changes.for_engine();
        if self.weakens_replication(changes) {
            let text = "option durability must be group: the store waits for other nodes";
            match origin {
                Origin::Configuration | Origin::Source => {
                    return Err(Error::new(ErrorKind::Invalid, text));
                }
                // A program that opens the files gets group durability too.
                Origin::Opening => {
                    log::warn!("ignoring the durability of a client: {text}");
                    of_engine.given.mark("durability", false);
                }
            }
        }
        let mut made = self.journal.configure(&of_engine, origin)?;
        made.extend(self.engine.directories().configure(
            &changes.directories,
            |directory| self.add_directory(directory),
            |path, role| self.set_role(path, role),
        )?);
        if !made.is_empty() {
            self.engine.probe();
            self.mover.replan();
            self.engine.notifiers().scrub.notify_always();
            // This also waits for a deletion that was decided under the old options.
            self.cleaner.apply_capacity();
        }
        Ok(made)
    }

    /// Returns true if appends would no longer wait for the nodes that have to acknowledge them.
    fn weakens_replication(&self, changes: &Options) -> bool {
        let given = changes.given_settings(OptionScope::is_saved);
        given.iter().any(|(name, _)| name == "durability")
            && changes.durability != Durability::Group
            && self.engine.log().acks().are_required()
    }

    /// Returns the options in force.
    pub(crate) fn options_in_force(&self) -> Options {
        self.engine.directories().options().reload_policy();
        let saved = self.engine.policy().settings(OptionScope::is_saved);
        let options = self.options.with_settings(&saved).expect("the engine has valid options");
        let options = options.in_effect(self.engine.options());
        let shape = self.engine.keys().shape();
        Options {
            shared: self.options.shared,
            index_slots: Some(shape.slots),
            index_entries: Some(shape.entries),
            ..options
        }
    }
}
