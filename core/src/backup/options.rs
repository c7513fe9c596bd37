//! The options that a copy gets from its source.

use std::time::Duration;

use spanlog_engine::error::Result;
use spanlog_engine::options::{OptionScope, Origin, Setting, Table};

use crate::options::Options;
use crate::store::LocalStore;

/// The saved options that a copy gets from its source.
const COPIED_OPTIONS: [&str; 8] = [
    "id_window",
    "durability",
    "delete_hours",
    "forced_clean",
    "key_index",
    "compression",
    "max_body",
    "delay_levels",
];

/// The options that a copy does not get, so that it keeps all messages. Values that an operator of
/// the source has replaced must not apply there either: they could delete what the source keeps.
const LIMITS: [&str; 2] = ["retention", "capacity"];

/// Sets the options that a target needs before it gets records. Requires: it was accepted as one.
pub fn prepare_options(source: &LocalStore, target: &LocalStore, is_new: bool) -> Result<()> {
    let mut changes = Options::new();
    let history = target.engine.directories().options().history();
    if is_new && !history.was_set("retention") {
        changes = changes.retention(Duration::MAX);
    }
    // The records refer to them.
    let levels = source.options_in_force().delay_levels;
    if levels != target.options_in_force().delay_levels {
        changes = changes.delay_levels(levels);
    }
    let settings = changes.given_settings(OptionScope::is_saved);
    if settings.is_empty() { Ok(()) } else { set_unless_given(target, settings) }
}

/// Gives a new target the options of the source that do not depend on its disks, and an old one
/// those that an operator has set there, unless one has set them in the target too. A program
/// that is started on the copy must not return to the values that an operator has replaced.
pub fn copy_options(source: &LocalStore, target: &LocalStore, is_first: bool) -> Result<()> {
    let saved = target.engine.directories().options();
    let mut settings = source.options_in_force().settings(OptionScope::is_saved);
    let of_source = source.engine.directories().options().history();
    let of_target = saved.history();
    let follows_source = |name: &str| !of_target.is_configured_here(name);
    settings.retain(|(name, _)| {
        let is_due = is_first || of_source.is_configured(name);
        COPIED_OPTIONS.contains(&name.as_str()) && is_due && follows_source(name)
    });
    set_unless_given(target, settings)?;
    let is_inherited = |name: &str| COPIED_OPTIONS.contains(&name) || LIMITS.contains(&name);
    saved.inherit_history(&of_source, |name| is_inherited(name) && follows_source(name))
}

/// Changes the options of a store, except for those that were given when it was opened.
fn set_unless_given(store: &LocalStore, mut settings: Vec<Setting>) -> Result<()> {
    let given = store.options.given_settings(OptionScope::is_saved);
    settings.retain(|(name, _)| given.iter().all(|(other, _)| other != name));
    store.configure(&Options::from_settings(&settings)?, Origin::Source).map(drop)
}
