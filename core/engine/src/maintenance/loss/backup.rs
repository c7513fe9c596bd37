//! A backup, as a source of records: another store, or copies of this store's segment files.

use std::collections::{BTreeMap, HashSet};
use std::hash::BuildHasher;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::base::offsets::{Position, QueueOffset};
use crate::directory::{default_directory, parse_label, read_registry};
use crate::disk::{Access, Entry, EntryKind, is_inaccessible};
use crate::engine::Engine;
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::name::parse_segment_name;
use crate::files::segment::{
    Budget, Prefix, PrefixState, RecordBuffer, Segment, SegmentList, SegmentLocation,
};
use crate::files::{KEYS, QUEUES, private_dir};
use crate::index::checkpoint::MissingRange;
use crate::index::consume_queue::{ConsumeQueue, QueueRef};
use crate::options::{OnDamage, Options};
use crate::record::MessageView;
use crate::recovery;

/// Number of levels below a backup's path in which segment files are looked for.
const MAX_DEPTH: usize = 4;

/// Number of messages in common that prove that a backup belongs to the store.
const ENOUGH_MESSAGES: usize = 32;

/// What tells a record from all others, at whatever position it is stored.
type Identity = (i64, i64, u32, u32, Option<String>);

/// The records of a backup.
#[derive(Debug)]
pub(super) struct Backup {
    pub(super) path: PathBuf,
    pub(super) segments: SegmentList,
    /// The backup, opened read-only. `None` for copies of segment files.
    store: Option<Arc<Engine>>,
    /// True if it is known to have the store's messages.
    pub(super) is_proven: bool,
}

/// The records without an index entry that were seen in a backup, as hashes.
///
/// An update of a backup continues after its last message, and so copies such records again if they
/// follow it. The log had each of them once, and has no room for more.
#[derive(Debug, Default)]
pub(super) struct Unindexed(HashSet<u64>);

impl Unindexed {
    /// Returns true if `view` is such a record, and was seen before.
    pub(super) fn is_repeated(&mut self, view: &MessageView<'_>) -> bool {
        if view.has_index_entry() {
            return false;
        }
        let record = (identity(view), view.sys_flag(), view.topic(), view.queue());
        !self.0.insert(self.0.hasher().hash_one(record))
    }
}

impl Backup {
    /// Opens the backup at `path`, and compares it with `engine`, which lacks the `lost` messages.
    ///
    /// # Errors
    /// `Invalid` if there is no backup, `Foreign` if it belongs to another store.
    pub(super) fn open(engine: &Engine, path: &Path, lost: &[MissingRange]) -> Result<Self> {
        let disk = engine.disk.as_ref();
        let Some(stat) = disk.stat(path)?.filter(|stat| stat.kind == EntryKind::Directory) else {
            return Err(Error::new(ErrorKind::Invalid, "no backup found: not a directory").at(path));
        };
        if stat.canonical == engine.root {
            return Err(Error::new(ErrorKind::Invalid, "the backup is the store itself").at(path));
        }
        let path = stat.canonical;
        let registry = read_registry(disk, &path)?;
        let id = engine.directories.registry().store;
        let is_store = match &registry {
            Some(registry) => registry.store != id,
            None => disk.stat(&default_directory(&path))?.is_some(),
        };
        if !is_store {
            let listed = registry.into_iter().flat_map(|registry| registry.directories);
            return Self::of_files(engine, path, listed.map(|directory| directory.path).collect());
        }
        let options = Options::default().read_only(true).create(false).allow_offline(true);
        let options = options.on_damage(OnDamage::Skip);
        let store = recovery::open(&engine.disk, &engine.clock, &path, &options, None, &|_| Ok(()));
        let store = store?.engine;
        let segments = store.log.snapshot();
        let mut backup = Self { path, segments, store: Some(Arc::clone(&store)), is_proven: false };
        backup.is_proven = backup.compare_messages(engine, &store, lost)?;
        Ok(backup)
    }

    /// Returns the segment files below `path` and in `dirs`, except for those that the store uses.
    fn of_files(engine: &Engine, path: PathBuf, dirs: Vec<PathBuf>) -> Result<Self> {
        let registry = engine.directories.registry();
        let budget = Budget::new(engine.options.max_maps);
        let mut found = BTreeMap::new();
        let mut dirs: Vec<_> = dirs.into_iter().map(|dir| (dir, 0)).collect();
        dirs.push((path.clone(), MAX_DEPTH));
        while let Some((dir, depth)) = dirs.pop() {
            let is_used = registry.directories.iter().any(|used| used.path == dir);
            if is_used || engine.disk.stat(&dir)?.is_none() {
                continue;
            }
            let entries = match engine.disk.list(&dir) {
                Err(error) if is_inaccessible(&error) && dir != path => continue,
                entries => entries?,
            };
            for entry in entries {
                let path = dir.join(&entry.name);
                let is_derived = [QUEUES, KEYS].contains(&entry.name.as_str());
                if entry.kind == EntryKind::File
                    && entry.len == registry.segment_len
                    && let Some(base) = parse_segment_name(&entry.name)
                    && base.get().is_multiple_of(entry.len)
                {
                    let Entry { len, allocated, .. } = entry;
                    let location = SegmentLocation { base, len, allocated, path, directory: 0 };
                    let segment = Segment::existing(&engine.disk, &budget, location, Access::Read);
                    found.entry(base).or_insert_with(Vec::new).push(Arc::new(segment));
                } else if entry.kind == EntryKind::Directory
                    && depth > 0
                    && !is_derived
                    && path != private_dir(&dir)
                {
                    dirs.push((path, depth - 1));
                }
            }
        }
        let segments = select_files(found.into_values());
        let mut backup = Self { path, segments, store: None, is_proven: false };
        backup.is_proven = backup.compare_files(engine)?;
        Ok(backup)
    }

    /// Returns true if a label or a common segment shows that the files belong to the store.
    fn compare_files(&self, engine: &Engine) -> Result<bool> {
        let Some(first) = self.segments.segments().first() else {
            let text = "no backup found: expected the root of a store, or a directory that \
                        contains copies of this store's segment files";
            return Err(Error::new(ErrorKind::Invalid, text).at(&self.path));
        };
        for segment in self.segments.segments() {
            let original = identity_at(engine, segment.base());
            if let Some((original, copy)) = original.zip(self.first_record(segment.base())) {
                return if original == copy { Ok(true) } else { Err(self.foreign()) };
            }
        }
        let dir = first.path().parent().expect("a segment file is in a directory");
        let Some(label) = engine.disk.label(dir)? else { return Ok(false) };
        let Some((id, _)) = parse_label(&label) else { return Ok(false) };
        if id == engine.directories.registry().store { Ok(true) } else { Err(self.foreign()) }
    }

    /// Compares messages that both stores have, above all those next to the lost ones. Returns true
    /// if there are any.
    fn compare_messages(
        &self,
        engine: &Engine,
        copy: &Engine,
        lost: &[MissingRange],
    ) -> Result<bool> {
        let runs = lost.iter().flat_map(|range| &range.runs);
        let neighbors = runs.flat_map(|(name, offsets)| {
            let queue = engine.queues.find(&name.0, name.1).map(QueueRef::into_owned);
            [offsets.start.saturating_sub(1), offsets.end].map(|offset| (queue.clone(), offset))
        });
        let firsts = engine.queues.all().into_iter().map(|queue| (Some(queue), 0));
        let mut same = 0;
        for (queue, offset) in neighbors.chain(firsts) {
            let Some(queue) = queue else { continue };
            let Some(other) = copy.queues.find(queue.topic(), queue.id()) else { continue };
            let offset = offset.max(queue.bounds().min.get()).max(other.bounds().min.get());
            let original = message_at(engine, &queue, offset);
            let copied = message_at(copy, &other, offset);
            if original.is_none() || copied.is_none() {
                continue;
            }
            if original != copied {
                return Err(self.foreign());
            }
            same += 1;
            if same == ENOUGH_MESSAGES {
                break;
            }
        }
        Ok(same > 0)
    }

    /// Returns the error for a backup of another store.
    pub(super) fn foreign(&self) -> Error {
        let text = "the backup belongs to another store: it has other messages";
        Error::new(ErrorKind::Foreign, text).at(&self.path)
    }

    fn first_record(&self, base: Position) -> Option<Identity> {
        let map = self.segments.file_at(base)?.0.map().ok()?;
        RecordBuffer::default().first(&map).ok()?.map(|view| identity(&view))
    }

    /// Returns true if the records of `range` can keep the positions that they have in the backup.
    ///
    /// They fit if the record after the range has the same position in both. They must also agree
    /// with the index entries that are left: a backup may be ahead at first and catch up later, and
    /// a record without an entry would then take the place of one that has an entry.
    pub(super) fn has_same_positions(&self, engine: &Engine, range: &MissingRange) -> Result<bool> {
        let Some(store) = &self.store else { return Ok(true) };
        let original = identity_at(engine, range.positions.end);
        let fits = store.options.segment_size == engine.options.segment_size
            && original.is_some()
            && original == identity_at(store, range.positions.end);
        Ok(fits && entries_agree(engine, store, range)?)
    }

    /// Returns the positions between which the backup has the messages of `range`, if it has any.
    pub(super) fn positions_of(&self, range: &MissingRange) -> Result<Option<Range<Position>>> {
        let Some(store) = &self.store else { return Ok(None) };
        let mut found: Option<Range<Position>> = None;
        for (name, offsets) in &range.runs {
            let Some(queue) = store.queues.find(&name.0, name.1) else { continue };
            let from = QueueOffset::new(offsets.start.max(queue.entry_bounds().min.get()));
            queue.visit(from, QueueOffset::new(offsets.end).max(from), &mut |_, entry| {
                let Some(entry) = entry.filter(|entry| !entry.is_filler()) else { return };
                let known = found.get_or_insert(entry.position..entry.end());
                *known = known.start.min(entry.position)..known.end.max(entry.end());
            })?;
        }
        Ok(found)
    }
}

/// Returns false if both stores have an entry for a message of `range`, with different positions.
fn entries_agree(engine: &Engine, copy: &Engine, range: &MissingRange) -> Result<bool> {
    for (name, offsets) in &range.runs {
        let Some(queue) = engine.queues.find(&name.0, name.1) else { continue };
        let Some(other) = copy.queues.find(&name.0, name.1) else { continue };
        let mut from = offsets.start.max(other.entry_bounds().min.get());
        while let Some((offset, entry)) = queue.next_entry(from, offsets.end)? {
            from = offset + 1;
            if let Some((_, copied)) = other.next_entry(offset, from)?
                && copied.position != entry.position
            {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

/// Returns a log with one of the files of each segment. One that lacks a prefix is the latest, and
/// another one has that prefix.
fn select_files(segments: impl Iterator<Item = Vec<Arc<Segment>>>) -> SegmentList {
    // Whoever reads the file reports an error.
    let prefix_of = |one: &Segment| Prefix::read(one.file().ok()?.as_ref(), one.base()).ok()?;
    let mut selected = Vec::new();
    let mut prefixes = Vec::new();
    for files in segments {
        let Some((copy, mut prefix)) = files.iter().find_map(|one| Some((one, prefix_of(one)?)))
        else {
            selected.push(Arc::clone(&files[0]));
            continue;
        };
        if let Some(old) = files.iter().find(|one| prefix_of(one).is_none()) {
            prefix.state = PrefixState::InOldFile(Arc::clone(old));
        }
        selected.push(Arc::clone(copy));
        prefixes.push(prefix);
    }
    SegmentList::new(selected).with_prefixes(prefixes)
}

fn identity(view: &MessageView<'_>) -> Identity {
    let id = view.unique_id().map(str::to_owned);
    (view.store_ms(), view.born_ms(), view.size(), view.body_checksum(), id)
}

/// Returns the identity of the record at `position`, if it is intact.
fn identity_at(engine: &Engine, position: Position) -> Option<Identity> {
    let mut reader = engine.log.reader();
    let span = reader.record(position).ok()??;
    let view = MessageView::parse(reader.bytes(span)).ok()?;
    view.verify().ok().map(|()| identity(&view))
}

fn message_at(engine: &Engine, queue: &ConsumeQueue, offset: u64) -> Option<Identity> {
    identity_at(engine, queue.next_entry(offset, offset + 1).ok()??.1.position)
}
