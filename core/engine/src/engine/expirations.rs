//! The file with the offsets below which messages have expired by the retention of their topics.
//!
//! The caller has these offsets in its own files. This copy is for read-only stores, which need
//! not load those in order to read messages. It has the format of the offset table.

use std::path::{Path, PathBuf};

use crate::base::offsets::NextOffsets;
use crate::engine::Engine;
use crate::error::{Error, ErrorKind, Result};
use crate::files::{EXPIRATIONS, is_unreadable, private_dir, rebuilding_bad_files};
use crate::index::checkpoint::OffsetTable;
use crate::index::consume_queue::set_expired;

/// Decodes the file at `path`.
pub fn decode_expirations(bytes: &[u8], path: &Path) -> Result<NextOffsets> {
    let Some(table) = OffsetTable::decode(bytes) else {
        let text = "the list of expired messages is corrupt";
        return Err(Error::new(ErrorKind::Corrupt, text).at(path).with_offset(0));
    };
    Ok(table.queues.into_iter().map(|(queue, bounds)| (queue, bounds.max)).collect())
}

/// Makes the file contain `ends`. Requires: the messages below them are durable, and no other
/// thread calls this.
pub fn save_expirations(engine: &Engine, ends: &NextOffsets) -> Result<()> {
    let disk = engine.disk.as_ref();
    let path = expirations_path(engine);
    let saved = match disk.read(&path) {
        Ok(None) => Ok(NextOffsets::new()),
        Ok(Some(bytes)) => decode_expirations(&bytes, &path),
        Err(error) => Err(error),
    };
    if saved.as_ref().is_ok_and(|saved| saved == ends) {
        return Ok(());
    }
    let table = OffsetTable::of_ends(engine.log.appended(), ends);
    let write =
        || rebuilding_bad_files(disk, &engine.root, || disk.replace(&path, &table.encode()));
    let outcome = write();
    // Even if there is no room for the new file, the old one must not hide later messages. Its
    // space may then suffice.
    if outcome.is_err() && saved.is_ok_and(|saved| !table.covers(&saved)) {
        disk.remove(&path)?;
        return write();
    }
    outcome
}

/// Hides the messages that the file names, unless it still has the content `known`, which this
/// updates. Returns true if the content has changed.
pub(crate) fn load_expirations(engine: &Engine, known: &mut Option<Vec<u8>>) -> Result<bool> {
    let path = expirations_path(engine);
    let bytes = match engine.disk.read(&path) {
        Err(_) if is_unreadable(engine.disk.as_ref(), &path) => return Ok(false),
        outcome => outcome?,
    };
    if bytes == *known {
        return Ok(false);
    }
    match bytes.as_ref().map(|bytes| decode_expirations(bytes, &path)) {
        Some(Ok(ends)) => set_expired(&engine.queues, &ends),
        Some(Err(error)) => log::warn!("continuing without a file that can be rebuilt: {error}"),
        None => set_expired(&engine.queues, &NextOffsets::new()),
    }
    *known = bytes;
    Ok(true)
}

fn expirations_path(engine: &Engine) -> PathBuf {
    private_dir(&engine.root).join(EXPIRATIONS)
}
