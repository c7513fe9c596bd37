//! A store that runs out of space, the jobs that it must keep, and the space that it gives back.

use std::path::PathBuf;
use std::time::Duration;

use spanlog::config::{Redundancy, Thresholds};
use spanlog::embedding::{Next, Task};
use spanlog::internal::bytes;
use spanlog::internal::disk::Disk;
use spanlog::state::StateUpdate;
use spanlog::{ErrorKind, Message, Options, Position};

use super::Guarantee::{FullDisk, Liveness, Space};
use super::deletion::{FILLER, check_names_are_forgotten, fill_segment};
use super::faults::open_all;
use super::guarantees::{Checked, Stop, ensure};
use super::model::{DEAD_LETTERS, STATE_KEYS};
use super::moved::check_few_jobs_keep_nothing;
use super::operations::append;
use super::redundancy::is_redundant;
use super::state::LOCK;
use super::topics::LIMITED;
use super::world::World;
use crate::small_store::files;

/// More than the metadata and the log of any run.
const CAPACITY: u64 = 64 << 20;

/// Appends after the capacity is set. They take several segments.
const APPENDS: usize = 12;

/// Forced deletions in a short log stop after this many have freed nothing.
const USELESS_DELETIONS: usize = 3;

/// The free space at which a root reaches `refuse`. The indexes of a run take less than half of it.
const REFUSE_FREE_BYTES: u64 = 8 << 20;

/// A log of short messages with so many segments has several index files.
const HISTORY_SEGMENTS: usize = 6;

/// Gives the store a capacity that it is about to reach, and appends while no time passes and no
/// task runs. Then removes the capacity, after which the next append must succeed.
pub fn overflow(world: &mut World) -> Checked {
    // A capacity that a failure leaves behind would refuse the appends of all later steps.
    if world.may_be_full() {
        return append(world, false);
    }
    world.snapshot = None;
    let free = CAPACITY - world.owner().metrics()?.store_bytes;
    let len = world.options.segment_size;
    let thresholds = Thresholds::new()
        .clean_free_bytes(free)
        .force_free_bytes(free - len)
        .refuse_free_bytes(free - 2 * len)
        .hysteresis(0.0);
    world.any_store().configure(&Options::new().capacity(CAPACITY).thresholds(thresholds))?;
    world.has_capacity = true;
    let outcome = (0..APPENDS).try_for_each(|_| append_or_be_refused(world));
    world.has_capacity = false;
    world.any_store().configure(&Options::new().capacity(0).thresholds(Thresholds::default()))?;
    outcome?;
    Liveness.require("append without the capacity", append(world, false))
}

fn append_or_be_refused(world: &mut World) -> Checked {
    world.update_deadlines();
    let began_ms = world.clock.now_ms();
    let error = match append(world, false) {
        Err(Stop::Failed(error)) => error,
        outcome => return outcome,
    };
    world.note(format!("  {error}"));
    ensure!(FullDisk, error.kind() == ErrorKind::Full, "a capacity caused {error}");
    let count = world.owner().plan_clean(false)?.delete_count;
    // A segment may expire while calls wait for a frozen disk.
    let has_waited = world.clock.now_ms() > began_ms;
    ensure!(Liveness, count == 0 || has_waited, "{count} segments may be deleted, but: {error}");
    if has_waited { Ok(()) } else { check_few_jobs_keep_nothing(world) }
}

/// Closes the store, checks that it has kept the blocks for moving its parked messages, and opens
/// it again.
pub fn reopen(world: &mut World) -> Checked {
    let needed = parked_bytes(world)?;
    let end = world.owner().watermarks()?.appended.get();
    world.close()?;
    if needed > 0 {
        world.note("  a reserve is needed");
        let len = world.options.segment_size;
        let bytes = reserved_bytes(world)?;
        // Only a reserve among the segments gives way to the rest of the active one.
        let has_room = world.has_many_disks && needed <= len - end % len;
        ensure!(Space, bytes >= len || has_room, "{bytes} bytes are reserved to move {needed}");
    }
    world.open()
}

/// Returns the length of the parked messages in finished segments, or 0 if something may prevent a
/// reserve for them.
fn parked_bytes(world: &World) -> Checked<u64> {
    let is_sound = world.past_faults.is_empty() && !world.may_be_full();
    if !is_sound || world.is_sparse {
        return Ok(0);
    }
    let store = world.owner();
    let Some(last) = store.segments()?.pop() else { return Ok(0) };
    let mut parked = store.delayed(None, usize::MAX)?;
    parked.extend(store.transactions(Duration::ZERO, usize::MAX)?);
    let mut bytes = 0;
    for message in parked.iter().filter(|message| message.position < last.base) {
        bytes += store.get(message.position)?.len() as u64;
    }
    Ok(bytes)
}

/// Returns the length of the files that reserve blocks for segments.
fn reserved_bytes(world: &World) -> Checked<u64> {
    let mut bytes = 0;
    for dir in world.dirs.iter().chain([&world.root]) {
        let file = world.mem.stat(&dir.join(".spanlog/reserve-segment"))?;
        bytes += file.map_or(0, |file| file.len);
    }
    Ok(bytes)
}

/// Finishes and deletes everything, and checks that the store is then about as small as a new one.
pub fn check_space_comes_back(world: &mut World) -> Checked {
    check_all_files_are_charged(world)?;
    delete_everything(world)?;
    let last_base =
        |world: &World| -> Checked<_> { Ok(world.owner().segments()?.pop().map(|last| last.base)) };
    let before = last_base(world)?;
    check_names_are_forgotten(world)?;
    if last_base(world)? != before {
        // The deletion of a topic is a record too.
        world.owner().trim(world.owner().watermarks()?.appended)?;
    }
    if world.rng.u32(..4) == 0 {
        check_useless_deletions_stop(world)?;
    }
    if world.has_many_disks && world.rng.u32(..4) == 0 {
        check_indexes_free_the_root(world)?;
    }
    let start = world.owner().watermarks()?.start.get();
    world.close()?;
    let mut segments = Vec::new();
    for dir in &world.dirs {
        segments.extend(files(world.mem.as_ref(), dir));
    }
    let root = world.root.clone();
    let key_files = key_files(world);
    segments.retain(|file| !key_files.contains(file));
    segments.retain(|(path, _)| !path.ends_with(".spanlog/mirror/mirrors"));
    let mirrors = segments.extract_if(.., |(path, _)| is_redundant(path)).count();
    if world.options.redundancy != Redundancy::None {
        // What an opening has set aside after a gap stays until the log has passed its position.
        segments.retain(|(path, _)| !path.ends_with(format!(".spanlog/aside/{start:020}")));
    }
    ensure!(Space, segments.len() == 1, "segments are left: {segments:?}");
    ensure!(Space, mirrors <= 1, "{mirrors} mirrors are left");
    let mut saved = files(world.mem.as_ref(), &root.join(".spanlog/saved"));
    for dir in &world.dirs {
        saved.extend(files(world.mem.as_ref(), &dir.with_extension("aside")));
    }
    ensure!(Space, saved.is_empty(), "saved files are left: {saved:?}");
    let mut expired = Vec::new();
    for (path, _) in key_files {
        let header = world.mem.read(&path)?.unwrap_or_default();
        // The position of the last record with an entry (`FORMAT.md`, the key index).
        if bytes::read_i64(&header, 24).is_none_or(|end| end.unsigned_abs() < start) {
            expired.push(path);
        }
    }
    // It was the last file at the time of the deletion.
    ensure!(Space, expired.len() <= 1, "files of the key index are left: {expired:?}");
    check_journal_length(world)?;
    ensure!(Space, reserved_bytes(world)? == 0, "a segment is reserved without any work");
    for (topic, queue) in world.model.queues.clone() {
        let left = files(world.mem.as_ref(), &root.join(format!("consumequeue/{topic}/{queue}")));
        ensure!(Space, left.is_empty(), "files of a deleted queue are left: {left:?}");
    }
    Ok(())
}

/// Returns the files of the key index with their lengths, wherever they are.
fn key_files(world: &World) -> Vec<(PathBuf, u64)> {
    let mut found = files(world.mem.as_ref(), &world.root.join("index"));
    for dir in &world.dirs {
        found.extend(files(world.mem.as_ref(), &dir.join(".spanlog/index")));
    }
    found
}

/// Checks that the store counts at least the space that its disks have given to it.
fn check_all_files_are_charged(world: &World) -> Checked {
    let mut used = 0;
    for mount in world.mounts() {
        used += world.mem.space(&mount)?.used;
    }
    let mut folders = vec![world.root.clone()];
    for dir in &world.dirs {
        folders.extend([dir.clone(), dir.with_extension("aside")]);
    }
    // A removed directory belongs to the operator.
    for mount in world.mounts() {
        for (path, len) in files(world.mem.as_ref(), &mount) {
            if !folders.iter().any(|folder| path.starts_with(folder)) {
                used = used.saturating_sub(len.next_multiple_of(4096));
            }
        }
    }
    // Indexes count with their length. The rest of a block matters only in files as short as these.
    let queue_files = files(world.mem.as_ref(), &world.root.join("consumequeue"));
    for (_, len) in queue_files.into_iter().chain(key_files(world)) {
        used = used.saturating_sub(len.next_multiple_of(4096) - len);
    }
    let charged = world.owner().metrics()?.store_bytes;
    ensure!(Space, used <= charged, "the disks have {used} bytes, and the store counts {charged}");
    Ok(())
}

/// Checks that a root above `refuse` has segments deleted exactly if their indexes get it below.
fn check_indexes_free_the_root(world: &mut World) -> Checked {
    let store = world.owner().clone();
    let thresholds = Thresholds::new()
        .clean_free_bytes(2 * REFUSE_FREE_BYTES)
        .force_free_bytes(2 * REFUSE_FREE_BYTES)
        .refuse_free_bytes(REFUSE_FREE_BYTES)
        .hysteresis(0.0);
    let retention = Duration::from_secs(3600);
    store.configure(
        &Options::new().thresholds(thresholds).forced_clean(true).retention(retention),
    )?;
    while store.segments()?.len() < HISTORY_SEGMENTS {
        store.append_many(&vec![Message::new(FILLER, 0, b""); 10])?;
    }
    while store.run(Task::Index)? == Next::Again {}
    store.run(Task::Checkpoint)?;
    for (lacking_bytes, helps) in [(REFUSE_FREE_BYTES / 2, false), (1, true)] {
        let used = world.mem.space(&world.root)?.used;
        world.mem.set_capacity(&world.root, used + REFUSE_FREE_BYTES - lacking_bytes);
        store.run(Task::Probe)?;
        let deleted = store.clean(None)?.len();
        world.note(format!(
            "  {deleted} segments are deleted for {lacking_bytes} bytes of the root"
        ));
        let expected = if helps { 1..HISTORY_SEGMENTS - 1 } else { 0..1 };
        let is_right = expected.contains(&deleted);
        ensure!(Space, is_right, "{deleted} segments were deleted for {lacking_bytes} bytes");
    }
    Liveness.require("append", store.append(&Message::new(FILLER, 0, b"")))?;
    world.heal(&world.mem);
    delete_everything(world)
}

/// Checks that a store beside a snapshot keeps its history, although each opening finds its disks
/// above `force`. Deletes that history afterwards.
fn check_useless_deletions_stop(world: &mut World) -> Checked {
    let store = world.owner().clone();
    while store.segments()?.len() < 2 * USELESS_DELETIONS {
        store.append(&Message::new(FILLER, 0, &[0; 3000]))?;
    }
    world.close()?;
    let mut open_files = Vec::new();
    let mut totals = Vec::new();
    for mount in world.mounts() {
        let space = world.mem.space(&mount)?;
        totals.push((mount, space.used + space.available));
    }
    // Other programs have taken all but the room for metadata, and for a segment.
    for (mount, _) in &totals {
        open_files.push(world.mem.create_reserved(mount, 8 << 20)?);
        world.mem.set_capacity(mount, world.mem.space(mount)?.used + (1 << 20));
    }
    // A later copy would not be in the snapshot, so that its deletion would free space.
    move_key_files(world)?;
    for (mount, _) in &totals {
        open_files.extend(open_all(&world.mem, mount));
    }
    let mut forced = 0;
    for _ in 0..=USELESS_DELETIONS {
        let store = world.open_on(&world.healthy_disk(), world.options.clone())?;
        store.clean_round(None, 1)?;
        forced += store.deleted_segments()?.iter().filter(|segment| segment.is_forced).count();
        store.close()?;
    }
    world.note(format!("  {forced} forced deletions have freed nothing"));
    ensure!(Space, forced <= USELESS_DELETIONS, "{forced} deletions have freed nothing");
    drop(open_files);
    for (mount, total) in totals {
        world.mem.set_capacity(&mount, total);
    }
    world.spawn(world.options.clone())?;
    delete_everything(world)
}

/// Lets the files of the key index leave the root of a closed store, if it is short of space.
fn move_key_files(world: &mut World) -> Checked {
    let store = world.open_on(&world.healthy_disk(), world.options.clone())?;
    let forced_clean = store.options().forced_clean;
    store.configure(&Options::new().forced_clean(false))?;
    store.clean(None)?;
    store.configure(&Options::new().forced_clean(forced_clean))?;
    Ok(store.close()?)
}

/// Checks that the journal of a closed store has its first length, or at most three times that of
/// its content.
fn check_journal_length(world: &World) -> Checked {
    let journal = world.mem.read(&world.root.join(".spanlog/journal"))?.unwrap_or_default();
    let (low, high) = journal.split_at(journal.len() / 2);
    // The number of a half, and the length of its first frame (`FORMAT.md`, the journal).
    let current = if bytes::read_i64(low, 8) > bytes::read_i64(high, 8) { low } else { high };
    let content = 24 + bytes::read_i32(current, 16).unwrap_or(0).unsigned_abs() as usize;
    let most = (content * 3 / 2).next_multiple_of(4096).max(world.mem.limits().journal_half_bytes);
    let len = low.len();
    ensure!(Space, len <= most, "a half of the journal has {len} bytes for {content} of content");
    // Everything was deleted, so only a few entries about that are left.
    ensure!(Space, content <= 4096, "the journal still has {content} bytes of content");
    Ok(())
}

fn delete_everything(world: &mut World) -> Checked {
    let store = world.owner().clone();
    for parked in store.transactions(Duration::ZERO, usize::MAX)? {
        store.rollback(&parked.id)?;
    }
    for parked in store.delayed(None, usize::MAX)? {
        store.cancel(&parked.topic, &parked.id)?;
    }
    let mut update = StateUpdate::new();
    for key in STATE_KEYS.into_iter().chain([LOCK]) {
        update = update.set(key, None);
    }
    store.update_state(&update)?;
    for topic in world.model.topics().into_iter().chain([DEAD_LETTERS, LIMITED]) {
        store.delete_topic(topic, true)?;
        // Limits outlive their topic, and the log would keep a snapshot of them.
        store.set_topic_limits(topic, None, 0)?;
    }
    // Longer than any id is remembered.
    world.wait(2 * world.options.id_window.as_millis() as i64);
    // The last segment is always kept, so it has to be a new one. A file of the key index that was
    // still in use during the first deletion goes with the second.
    let mut end = Position::ZERO;
    for _ in 0..2 {
        fill_segment(world)?;
        while store.run(Task::Index)? == Next::Again {}
        end = store.watermarks()?.appended;
        store.trim(end)?;
    }
    let kept = end.since(store.watermarks()?.start);
    ensure!(Space, kept < world.options.segment_size, "a trim has kept {kept} bytes");
    // The checkpoint that the log gets before a deletion may have begun a segment.
    store.trim(store.watermarks()?.appended)?;
    Ok(())
}
