//! Ends a segment that was missing after a crash, so that it joins the later ones.

use std::ops::Range;
use std::path::Path;
use std::slice;
use std::sync::Arc;

use crate::base::offsets::Position;
use crate::disk::Disk;
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::{Segment, SegmentList};
use crate::log::recover::{Scan, may_lack_write};
use crate::log::salvage::{as_precaution, rewrite, salvage, truncate_log};
use crate::record::{MessageView, PADDING_BYTES, padding};

/// Gives `segment` a padding after its last record, and makes it durable. Like recovery, removes
/// what follows a torn write, which can only be after the records in `durable`. It also ends before
/// the first record that `conflicts` with the later segments. The removed records are saved in
/// `dir`, on the disk `root`.
///
/// The call may be repeated after an error or a crash.
pub(crate) fn seal(
    segment: &Arc<Segment>,
    is_writable: bool,
    durable: Range<Position>,
    conflicts: &dyn Fn(&MessageView<'_>) -> bool,
    (root, dir): (&dyn Disk, &Path),
) -> Result<()> {
    let mut list = SegmentList::new(vec![Arc::clone(segment)]);
    let end = end_of_records(&list, durable.clone(), conflicts)?.min(segment.end());
    if !is_writable {
        let mut rest = Scan::new(list, end);
        rest.run(&mut |_| Ok(()))?;
        if rest.position() == segment.end() && rest.last().is_none() {
            let is_durable = segment.end() <= durable.end;
            return if is_durable { Ok(()) } else { segment.file_to_read()?.sync() };
        }
        let text = "the segment needs a padding, but its directory is read-only";
        return Err(Error::new(ErrorKind::Offline, text).at(segment.path()));
    }
    let file = segment.file()?;
    if let Some((records, path)) = salvage(root, &list, end, dir)? {
        log::warn!("saved {records} records found after the end of a segment: {}", path.display());
    }
    truncate_log(&mut list, end)?;
    as_precaution(rewrite(slice::from_ref(segment), durable.end..end))?;
    let left = u32::try_from(segment.end() - end).expect("a segment is shorter than 2 GiB");
    if u64::from(left) >= PADDING_BYTES {
        file.write_at(end - segment.base(), &padding(left))?;
    }
    file.sync()?;
    segment.close_file();
    Ok(())
}

fn end_of_records(
    list: &SegmentList,
    durable: Range<Position>,
    conflicts: &dyn Fn(&MessageView<'_>) -> bool,
) -> Result<Position> {
    let mut scan = Scan::new(list.clone(), durable.start);
    loop {
        let mut end = scan.position();
        scan.run(&mut |view| {
            if view.position() == end && !conflicts(&view) {
                end += u64::from(view.size());
            }
            Ok(())
        })?;
        if end < scan.position() {
            return Ok(end);
        }
        match scan.next_record()? {
            // A corrupt record is repaired like any other one, and must not hide the rest.
            Some(next) if end < durable.end || !may_lack_write(list, end..next)? => {
                scan.continue_at(next)
            }
            _ => return Ok(end.max(durable.end)),
        }
    }
}
