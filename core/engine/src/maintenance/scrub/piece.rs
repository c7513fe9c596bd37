//! Checks one piece of the log and its index entries.

use std::ops::Range;

use crate::base::offsets::Position;
use crate::directory::BoundedRoot;
use crate::disk::{PAGE_BYTES, is_device_error};
use crate::engine::Engine;
use crate::engine::damage::is_bad_sector_of_index;
use crate::engine::entries::{correct_entry, name_of, repair_entry};
use crate::error::Result;
use crate::index::consume_queue::{INDEX_ENTRY_BYTES, IndexEntry};
use crate::index::key_index::{audit_keys, hash_record};
use crate::log::{Effort, EntryName, examine_with};
use crate::maintenance::redundancy::MirrorCheck;
use crate::record::MessageView;

/// A piece that was read. Its damaged records are listed.
#[derive(Debug)]
pub(super) struct Piece {
    /// The position after its last record.
    pub(super) end: Position,
    pub(super) took_ms: i64,
    corrections: Vec<(EntryName, IndexEntry)>,
}

impl Piece {
    /// Reads the first records of `range`, and shows them to `visit`. Repairs nothing.
    pub(super) fn read(
        engine: &Engine,
        range: &Range<Position>,
        visit: &mut dyn FnMut(&MessageView<'_>),
    ) -> Result<Self> {
        let began_ms = engine.clock.steady_ms();
        let wanted = range.start..range.end.min(range.start + engine.disk.limits().step_bytes);
        let mut corrections = Vec::new();
        let mut unreadable: Vec<EntryName> = Vec::new();
        let mut hashes = Vec::new();
        let mut keys = Vec::new();
        let mut mirrors = MirrorCheck::new(engine, range.start);
        let end = examine_with(&engine.log, &wanted, Effort::Scrub, &mut |view| {
            visit(view);
            mirrors.add(view);
            hash_record(view, &mut hashes);
            keys.extend(hashes.drain(..).map(|hash| (view.position(), hash)));
            // Each read of a bad sector can take seconds.
            if unreadable.iter().any(|bad| may_share_page(bad, view)) {
                return;
            }
            match correct_entry(engine, view) {
                Ok(None) => {}
                Ok(Some(entry)) => corrections.push((name_of(view), entry)),
                Err(error) if is_device_error(&error) => unreadable.push(name_of(view)),
                Err(error) => log::debug!("cannot check an index entry: {error}"),
            }
        })?;
        assert!(end > range.start, "an examination makes progress");
        mirrors.finish(engine, end);
        for name in unreadable {
            engine.log.damage.suspect_entry(name);
        }
        let start = || engine.log.start();
        let wait_for_root = || BoundedRoot::wait_for_thaw(&engine.directories);
        let audit = || audit_keys(&engine.keys, &(range.start..end), &keys, start, wait_for_root);
        // A rebuild reads the whole log, which an error that passes does not justify.
        if audit()?.is_some()
            && let Some(damage) = audit()?
        {
            if is_device_error(&damage) && !is_bad_sector_of_index(engine, &damage) {
                return Err(damage);
            }
            engine.log.damage.with_scrub(|scrub| scrub.key_damage = Some(damage.to_string()));
        }
        Ok(Self { end, took_ms: engine.clock.steady_ms() - began_ms, corrections })
    }

    /// Repairs the corrupt entries of its records.
    pub(super) fn repair(self, engine: &Engine) -> Result<Self> {
        for (name, entry) in &self.corrections {
            if let Err(error) = repair_entry(engine, name, *entry) {
                engine.log.damage.suspect_entry(name.clone());
                // The next opening repeats the piece. Other errors must not stop the pass.
                engine.check_open()?;
                log::warn!("cannot repair an index entry: {error}");
                break;
            }
            engine.log.damage.with_scrub(|scrub| scrub.entries.remove(name));
        }
        Ok(self)
    }
}

/// Returns true if the entry of a later record may be in the same page as the one at `name`.
fn may_share_page(name: &EntryName, view: &MessageView<'_>) -> bool {
    (name.queue, name.topic.as_str()) == (view.queue(), view.topic())
        && view.queue_offset().get().abs_diff(name.offset) <= PAGE_BYTES / INDEX_ENTRY_BYTES
}
