//! The options of a replication group, as an entry of the journal (`docs/design/replication.md`).

use spanlog_engine::Engine;
use spanlog_engine::directory::History;
use spanlog_engine::error::Result;
use spanlog_engine::options::{OptionScope, Options, Origin, Table};

/// The key of the entry.
pub const POLICY: &str = "$policy";

/// The saved options that decide which messages a group accepts and keeps. The others describe one
/// machine, such as its disks and their thresholds.
const GROUP_OPTIONS: [&str; 8] = [
    "retention",
    "delete_hours",
    "forced_clean",
    "id_window",
    "max_body",
    "record_checksum",
    "compression",
    "delay_levels",
];

/// Returns true if one of the group's options is given.
pub(super) fn has_group_options(changes: &Options) -> bool {
    let given = changes.given_settings(OptionScope::is_saved);
    given.iter().any(|(name, _)| GROUP_OPTIONS.contains(&name.as_str()))
}

/// Returns the value of the entry. It includes the values that an operator has replaced, so that a
/// program does not return to them on the next leader.
pub(super) fn encode_policy(engine: &Engine) -> Result<Vec<u8>> {
    let mut entry = encode_options(engine, &Options::new())?;
    entry.extend(
        engine.directories().options().history().of_configured(&GROUP_OPTIONS).encode().bytes(),
    );
    Ok(entry)
}

/// Returns the lines of the entry for the saved options, after `changes`.
pub(super) fn encode_options(engine: &Engine, changes: &Options) -> Result<Vec<u8>> {
    let saved = engine.directories().options().changed_options(&*engine.policy(), changes)?;
    let line = |name: &&str| Some(format!("{name} {}\n", saved.get(name)?));
    Ok(GROUP_OPTIONS.iter().filter_map(line).collect::<String>().into_bytes())
}

/// Saves the options of an entry, and puts them into force. Ignores those of a later release.
pub(super) fn apply_policy(engine: &Engine, value: &[u8]) -> Result<()> {
    let mut changes = Options::new();
    let mut history = History::default();
    for (name, text) in
        String::from_utf8_lossy(value).lines().filter_map(|line| line.split_once(' '))
    {
        if !history.decode_line(name, text)
            && GROUP_OPTIONS.contains(&name)
            && let Err(error) = changes.put(name, text)
        {
            log::warn!("ignoring an option of the leader: {error}");
        }
    }
    for change in engine.configure(&changes, Origin::Source)? {
        log::warn!("the options of the group apply: {change}");
    }
    engine.directories().options().inherit_history(&history, |name| GROUP_OPTIONS.contains(&name))
}
