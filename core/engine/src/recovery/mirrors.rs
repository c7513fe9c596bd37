//! The part of an opening that takes from the mirrors what the segments lack
//! (`docs/design/redundancy.md`).

use std::ops::Range;
use std::sync::Arc;

use crate::base::offsets::Position;
use crate::directory::{cut_missing, set_aside, set_aside_as};
use crate::disk::slots::Slots;
use crate::disk::{Access, File, is_device_error, ok_unless_exhausted, parent_of};
use crate::error::Result;
use crate::files::segment::name::segment_name;
use crate::files::segment::parity::group_of;
use crate::files::segment::{Mirror, Segment, SegmentList, is_mirror};
use crate::log::{Scan, StopReason};
use crate::options::{OnDamage, Role};
use crate::record::PADDING_BYTES;
use crate::recovery::gaps::acknowledged_end;
use crate::recovery::survey::{Survey, saved_limit, why_all_are_needed};

/// The bytes that are taken from a mirror at a time.
const CHUNK_BYTES: u64 = 1 << 20;

/// Lets intact mirrors take the place of the files that an opening cannot use: those of the wrong
/// length, and those with a bad sector among the last records. Returns true if one was set aside,
/// and the survey is outdated.
pub(super) fn replace_bad_files(survey: &mut Survey) -> Result<bool> {
    if survey.snapshot.mirrors().is_empty() {
        return Ok(false);
    }
    let faults = survey.inventory.faults.iter().filter(|fault| fault.expected_len.is_some());
    let mut bad: Vec<_> = faults.map(|fault| fault.found.base).collect();
    bad.extend(
        survey.inventory.emptied(survey.first_base()..survey.flushed()).map(|(base, _)| base),
    );
    bad.extend(unreadable_segments(survey));
    let mut has_changed = false;
    for base in bad {
        let Some(mirror) = intact_mirror(survey, base) else { continue };
        if survey.options.read_only {
            read_instead(survey, &mirror);
        } else {
            has_changed |= ok_unless_exhausted(set_files_aside(survey, base))?.unwrap_or(false);
        }
    }
    Ok(has_changed)
}

/// Sets all files of the segment at `base` aside, and returns true if there were any. The old file
/// of a failover goes first, or it would take the place of its copy.
fn set_files_aside(survey: &Survey, base: Position) -> Result<bool> {
    let drives = survey.directories.drives();
    let mut files = drives.files_of(base)?;
    if files.iter().any(|file| !drives.is_writable(file.directory)) {
        return Ok(false);
    }
    let saved = survey.watermarks.as_ref();
    files.sort_by_key(|file| !saved.is_some_and(|saved| saved.has_failed(file.directory, base)));
    for file in &files {
        drives.keep_old_file(file.directory, &file.path)?;
    }
    Ok(!files.is_empty())
}

/// Returns the bases of the segments that cannot be read where the opening looks for the end.
fn unreadable_segments(survey: &Survey) -> Vec<Position> {
    let mut unreadable = Vec::new();
    let from = last_indexed(survey).unwrap_or(Position::MAX_STORED).min(replay_start(survey));
    for segment in survey.snapshot.overlapping(from..Position::MAX_STORED) {
        let has_prefix = survey.snapshot.prefix_at(segment.base()).is_some();
        let mut scan =
            Scan::new(SegmentList::new(vec![Arc::clone(segment)]), from.max(segment.base()));
        // A renewal also keeps the records that were not flushed.
        let is_renewed =
            survey.options.on_damage == OnDamage::Skip && survey.flushed() < segment.end();
        if !has_prefix
            && !is_renewed
            && !is_mirror(segment)
            && !survey.snapshot.mirrors_at(segment.base()).is_empty()
            && scan.run(&mut |_| Ok(())).is_err_and(|error| is_device_error(&error))
        {
            unreadable.push(segment.base());
        }
    }
    unreadable
}

/// Returns a mirror that has all durable records of the segment at `base`, and may take its place.
fn intact_mirror(survey: &Survey, base: Position) -> Option<Arc<Mirror>> {
    let registry = survey.directories.registry();
    // No mirror stands in for the first segment if a gap follows it that was not abandoned.
    let first = survey.snapshot.segments().iter().find(|segment| segment.base() != base);
    let end = base + registry.segment_len;
    if registry.is_given_up(base)
        || first.is_some_and(|one| !registry.are_given_up(end, one.base()))
    {
        return None;
    }
    let partial = partial_mirrors(survey);
    let may_serve = |mirror: &Arc<Mirror>| {
        let is_acknowledged = survey.acknowledged.is_none_or(|end| mirror.file.end() <= end);
        mirror.is_complete() && is_acknowledged
            || partial.iter().any(|one| Arc::ptr_eq(one, mirror))
    };
    let mut mirrors = survey.snapshot.mirrors_at(base).iter();
    mirrors.find(|mirror| may_serve(mirror) && is_intact(mirror)).cloned()
}

/// Returns true if all records that `mirror` should have are valid.
fn is_intact(mirror: &Mirror) -> bool {
    let mut scan = Scan::new(SegmentList::new(vec![Arc::clone(&mirror.file)]), mirror.file.base());
    // After a crash, a partial one has more durable records than any file says.
    let stop = scan.run(&mut |_| Ok(()));
    matches!(stop, Ok(StopReason::Unwritten | StopReason::LastSegment))
        && scan.position() >= mirror.end()
}

/// Makes `mirror` stand in for a file that a read-only store cannot set aside.
fn read_instead(survey: &mut Survey, mirror: &Mirror) {
    let base = mirror.file.base();
    let inventory = &mut survey.inventory;
    inventory.faults.retain(|fault| fault.found.base != base);
    inventory.segments.retain(|found| found.base != base);
    inventory.segments.push(mirror.file.location());
    inventory.segments.sort_by_key(|found| found.base);
    inventory.find_gaps_except(&survey.lost);
    let mirrors = survey.snapshot.mirrors().to_vec();
    survey.snapshot = survey.directories.segments(inventory);
    survey.snapshot.add_mirrors(mirrors);
}

/// Gives the end of the log the files and the records that only its mirrors have. Returns true if
/// files have changed their names, and the survey is outdated.
pub(super) fn complete_from_mirrors(survey: &Survey) -> Result<bool> {
    let limit = durable_limit(survey);
    if survey.options.read_only || survey.snapshot.mirrors().is_empty() && limit.is_none() {
        return Ok(false);
    }
    let partial = partial_mirrors(survey);
    let needed = partial.iter().find(|mirror| lacks_file(survey, mirror.file.base()));
    if let Some(mirror) = needed.or_else(|| unacknowledged_mirror(survey)) {
        promote(survey, mirror)?;
        return Ok(true);
    }
    ok_unless_exhausted(heal_last_indexed(survey))?;
    if survey.clean {
        return Ok(false);
    }
    if let Some(limit) = limit
        && set_later_files_aside(survey, first_without_file(survey, limit))?
    {
        return Ok(true);
    }
    let Some(end) = ok_unless_exhausted(merge_records(survey))? else { return Ok(false) };
    let is_next = partial.first().is_some_and(|mirror| mirror.file.end() <= end);
    // The missing disk may have both a new segment and the partial mirror of the previous one.
    let unused = limit.map(|limit| first_without_file(survey, limit)).filter(|base| *base <= end);
    if let Some(base) = unused {
        return create_next(survey, base);
    }
    // The missing disk may have a copy of that segment, with durable records.
    let has_failed = survey.watermarks.as_ref().is_some_and(|saved| saved.has_failed_anywhere(end));
    if is_next && !has_failed && survey.snapshot.find(end).is_none() && survey.partial {
        return create_next(survey, end);
    }
    Ok(false)
}

/// Sets the segments after a `gap` aside, last first. Returns true if there were any. Requires:
/// they have no durable record.
fn set_later_files_aside(survey: &Survey, gap: Position) -> Result<bool> {
    let mut has_changed = false;
    for segment in survey.snapshot.overlapping(gap..Position::MAX_STORED).iter().rev() {
        if is_mirror(segment) {
            break;
        }
        if ok_unless_exhausted(set_files_aside(survey, segment.base()))? != Some(true) {
            break;
        }
        has_changed = true;
    }
    Ok(has_changed)
}

/// Returns the first base from `base` on whose segment has no file.
fn first_without_file(survey: &Survey, mut base: Position) -> Position {
    while let Some(segment) = survey.snapshot.find(base) {
        base = segment.end();
    }
    base
}

/// Returns true if the log may end after its durable records, whatever a missing disk has. That
/// includes the log of a node, which has acknowledged no others.
fn may_cut(survey: &Survey) -> bool {
    !survey.partial || why_all_are_needed(survey).is_none() || survey.options.allow_offline
}

/// Returns the end of the last segment with a durable record, if a disk is missing.
fn durable_limit(survey: &Survey) -> Option<Position> {
    saved_limit(survey).filter(|_| survey.partial && may_cut(survey))
}

/// Returns the mirror of the last missing segment with durable records, if a node may still have to
/// truncate that. So it cannot merely stand in.
fn unacknowledged_mirror(survey: &Survey) -> Option<&Arc<Mirror>> {
    let start = survey.acknowledged.map(|_| acknowledged_end(survey))?;
    let mut end = durable_limit(survey);
    if !survey.mirrors.as_ref()?.rolled_back.is_empty() && may_cut(survey) {
        // Such a disk lacks segments although it is not missing. The limit may be as old.
        end = saved_limit(survey).max(survey.snapshot.last().map(|last| last.base()));
    }
    let gap = survey.snapshot.gaps_in(start..end?).pop()?;
    survey.snapshot.mirrors_in(&gap).iter().find(|mirror| {
        let file = &mirror.file;
        file.end() == gap.end
            && survey.snapshot.find(file.base()).is_none()
            && mirror.is_complete()
            && !mirror.is_computed()
            && !mirror.is_flawed()
            && survey.directories.drives().is_writable(file.directory())
            && !survey.directories.registry().is_given_up(file.base())
            // The file on the missing disk is hidden from then on.
            && is_intact(mirror)
    })
}

/// Returns the partial mirrors that show where the durable records end, in order.
fn partial_mirrors(survey: &Survey) -> Vec<Arc<Mirror>> {
    if !may_cut(survey) {
        return Vec::new();
    }
    let registry = survey.directories.registry();
    let mut mirrors = survey.snapshot.mirrors().to_vec();
    mirrors.retain(|mirror| {
        let file = &mirror.file;
        !mirror.is_complete()
            && survey.directories.drives().is_writable(file.directory())
            && survey.flushed() < file.end()
            && !registry.is_given_up(file.base())
    });
    mirrors
}

/// Returns true if the segment at `base` has no file, or one whose copy may be offline.
fn lacks_file(survey: &Survey, base: Position) -> bool {
    let Some(segment) = survey.snapshot.find(base) else { return true };
    let saved = survey.watermarks.as_ref();
    survey.partial && saved.is_some_and(|saved| saved.has_failed(segment.directory(), base))
}

/// Makes a mirror the file of its segment. As after a power failure, the log then lacks the
/// records that were not durable. A missing directory that has them sets them aside.
fn promote(survey: &Survey, mirror: &Mirror) -> Result<()> {
    let directories = &survey.directories;
    let file = &mirror.file;
    cut_missing(directories, file.base());
    directories.persist()?;
    let registry = directories.registry();
    let row = registry.find(file.directory()).expect("the mirror was found in a directory");
    let disk = directories.drives().disk_of(row.id);
    let path = row.path.join(segment_name(file.base()));
    if disk.stat(&path)?.is_some() {
        set_aside(disk.as_ref(), &path)?;
    }
    // Otherwise the mirror would pass for that file, whose flush has failed.
    if let Some(mut saved) = survey.watermarks.clone()
        && saved.has_failed(row.id, file.base())
        && saved.remove_failed(row.id, file.base(), file.len_bytes())
    {
        let (mut marks, _) =
            Slots::open_or_create(survey.disk.as_ref(), &survey.watermarks_path())?;
        marks.write(&saved.encode())?;
    }
    directories.drives().rename_mirror(file, &path)?;
    log::warn!("the log continues in its mirror: {}", path.display());
    Ok(())
}

/// Ends the log at `base`, where no record was durable yet. Returns true if there was room for a
/// segment there. Otherwise only the cuts show that end.
fn create_next(survey: &Survey, base: Position) -> Result<bool> {
    let directories = &survey.directories;
    cut_missing(directories, base);
    directories.persist()?;
    // A file in one of these would pass for the failed one.
    let mut avoided = Vec::from_iter(directories.registry().directories.iter().map(|row| row.id));
    avoided
        .retain(|id| survey.watermarks.as_ref().is_some_and(|saved| saved.has_failed(*id, base)));
    // A broker may have left an empty one.
    let files = ok_unless_exhausted(directories.drives().files_of(base))?.unwrap_or_default();
    avoided.extend(files.iter().map(|file| file.directory));
    directories.probe();
    let created = directories.allocator().create_copy(base, PADDING_BYTES, &avoided);
    let Some(segment) = ok_unless_exhausted(created)? else { return Ok(false) };
    segment.file()?.sync()?;
    directories.drives().link_durably(&segment)?;
    Ok(true)
}

/// Returns the position from which the records may not be durable, or not indexed.
fn replay_start(survey: &Survey) -> Position {
    let checkpoint = survey.offset_table.as_ref().filter(|table| table.last.is_some());
    let from = checkpoint.map_or(survey.flushed(), |table| table.position.min(survey.flushed()));
    // A new root does not know where the last checkpoint was.
    let last = survey.snapshot.last().map_or(Position::ZERO, |last| last.base());
    let from = if survey.watermarks.is_some() { from } else { last };
    from.max(survey.first_base())
}

/// Returns the position of the last record of the checkpoint, which the opening checks.
fn last_indexed(survey: &Survey) -> Option<Position> {
    Some(survey.offset_table.as_ref()?.last?.0)
}

/// Overwrites that record by the one of a mirror, if it is invalid.
fn heal_last_indexed(survey: &Survey) -> Result<()> {
    let Some(position) = last_indexed(survey) else { return Ok(()) };
    if !survey.snapshot.find(position).is_some_and(|segment| segment.is_writable()) {
        return Ok(());
    }
    let mut scan = Scan::new(survey.snapshot.clone(), position);
    scan.step(1, &mut |_| Ok(()))?;
    if scan.position() == position && can_heal(survey, position) {
        heal_in_place(survey, &(position..position + 1))?;
    }
    Ok(())
}

/// Overwrites the invalid records since the last checkpoint by those of the mirrors, and returns
/// the end of the valid ones. Nothing is flushed: the mirrors keep them until the log has been.
fn merge_records(survey: &Survey) -> Result<Position> {
    let mut position = replay_start(survey);
    loop {
        let mut scan = Scan::new(survey.snapshot.clone(), position);
        let stop = scan.run(&mut |_| Ok(()))?;
        position = scan.position();
        let segment = survey.snapshot.find(position).filter(|segment| segment.is_writable());
        let Some(segment) = segment.filter(|_| stop != StopReason::LastSegment) else {
            return Ok(position);
        };
        let before = position;
        for mirror in survey.snapshot.mirrors_at(position) {
            position = copy_records(&mirror.file, segment.file()?.as_ref(), position)?;
            if position > before {
                break;
            }
        }
        if position == before {
            return Ok(position);
        }
    }
}

/// Copies some of the valid records of `mirror` from `start` on, and returns their end.
fn copy_records(mirror: &Arc<Segment>, target: &dyn File, start: Position) -> Result<Position> {
    let mut scan = Scan::new(SegmentList::new(vec![Arc::clone(mirror)]), start);
    let mut records_end = start;
    let scanned = scan.step(CHUNK_BYTES, &mut |view| {
        records_end += u64::from(view.size());
        Ok(())
    });
    ok_unless_exhausted(scanned)?;
    let end = scan.position().min(records_end + PADDING_BYTES);
    if start < end {
        let bytes = start - mirror.base()..end - mirror.base();
        target.write_at(bytes.start, &mirror.map()?.read_chunk(bytes)?)?;
    }
    Ok(scan.position())
}

/// Takes the mirrors and parities of some `ranges` out of use, before a repair overwrites these.
/// Requires: the log reads none of those parities.
///
/// # Errors
/// Any error of a disk.
pub fn remove_mirrors_of(survey: &Survey, ranges: &[Range<Position>]) -> Result<()> {
    let Some(found) = &survey.mirrors else { return Ok(()) };
    let Some(start) = ranges.iter().map(|range| range.start).min() else { return Ok(()) };
    let disk = survey.disk.as_ref();
    found.void_unwritable(&survey.directories, disk, start)?;
    let registry = survey.directories.registry();
    for mirror in ranges.iter().flat_map(|range| survey.snapshot.mirrors_in(range)) {
        let path = mirror.stored_path();
        let row = registry.find(mirror.file.directory()).filter(|row| row.role != Role::ReadOnly);
        let Some(row) = row.filter(|_| !survey.snapshot.depends_on(mirror)) else { continue };
        if disk.stat(path)?.is_none() {
            continue;
        }
        if mirror.is_computed() {
            disk.remove(path)?;
            disk.sync_dir(parent_of(path))?;
        } else {
            // The healer may still find later records of a range there.
            set_aside_as(disk, path, &row.path.join(segment_name(mirror.file.base())))?;
        }
    }
    Ok(())
}

/// Returns true if a mirror has the record at `position`, and its segment is not computed.
#[must_use]
pub fn can_heal(survey: &Survey, position: Position) -> bool {
    let snapshot = &survey.snapshot;
    snapshot.find(position).is_some_and(|segment| group_of(segment.path()).is_none())
        && snapshot.prefix_at(position).is_none()
        && snapshot.mirrors_at(position).iter().any(|mirror| mirror.has_record_at(position))
}

/// Overwrites the first records of `range` durably with those of a mirror, as far as one has them.
///
/// # Errors
/// Any error of a disk.
pub fn heal_in_place(survey: &Survey, range: &Range<Position>) -> Result<()> {
    let Some(segment) = survey.snapshot.find(range.start) else { return Ok(()) };
    let file = survey.disk.open(segment.path(), Access::Write)?;
    let mut position = range.start;
    for mirror in survey.snapshot.mirrors_at(position) {
        while position < range.end.min(segment.end()) {
            let end = copy_records(&mirror.file, file.as_ref(), position)?;
            if end == position {
                break;
            }
            position = end;
        }
    }
    file.sync()
}
