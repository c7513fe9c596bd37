//! Gives a segment file its correct length.

use std::path::{Path, PathBuf};

use crate::directory::set_aside;
use crate::disk::{Access, Disk, File};
use crate::error::Result;
use crate::files::segment::{create_segment_file, used_bytes};

/// Bytes that are copied at a time.
const CHUNK_BYTES: u64 = 1 << 20;

/// Replaces a file with a copy of length `len`, and returns the path at which the old one is saved.
///
/// The old file keeps its name until the last step. So an interrupted repair can be repeated, and
/// a file that was set aside, which cleaning deletes, is never an only copy.
pub fn resize(disk: &dyn Disk, path: &Path, len: u64) -> Result<PathBuf> {
    let dir = path.parent().expect("a segment file is in a directory");
    // It is no name of a segment, but one that a file keeps when it is set aside.
    let temporary = path.with_extension("0");
    if disk.stat(&temporary)?.is_some() {
        disk.remove(&temporary)?;
    }
    let old = disk.open(path, Access::Read)?;
    // Neither file has a name before both have their space, so a full disk keeps neither.
    let used = used_bytes(old.as_ref())?.min(len);
    let new = create_segment_file(disk, dir, len, used, len)?;
    copy(old.as_ref(), new.as_ref(), used)?;
    new.sync()?;
    let saved = disk.create(dir, old.len_bytes())?;
    copy(old.as_ref(), saved.as_ref(), old.len_bytes())?;
    saved.sync()?;
    saved.link(&temporary)?;
    let aside = set_aside(disk, &temporary)?;
    new.link(&temporary)?;
    disk.rename_over(&temporary, path)?;
    disk.sync_dir(dir)?;
    Ok(aside)
}

/// Copies the first `len` bytes into a file of zeros. Holes stay holes.
fn copy(from: &dyn File, to: &dyn File, len: u64) -> Result<()> {
    let mut chunk = vec![0; usize::try_from(CHUNK_BYTES.min(len)).expect("at most 1 MiB")];
    let mut at = 0;
    while at < len
        && let Some(data) = from.next_data(at)?
        && data < len
    {
        at = data;
        let count = usize::try_from(CHUNK_BYTES.min(len - at)).expect("at most 1 MiB");
        from.read_at(at, &mut chunk[..count])?;
        // Not every file system reports its holes.
        if chunk[..count].iter().any(|&byte| byte != 0) {
            to.write_at(at, &chunk[..count])?;
        }
        at += count as u64;
    }
    Ok(())
}
