//! The consume queues of a store. Records are applied to them in log order.
//!
//! The queues are in a hash table by topic and number, and lookups take no lock.
//!
//! Appenders and the index step look up a queue for every message, on different cores. A read-write
//! lock and a reference count would each write to a shared cache line twice per message, and moving
//! these cache lines between cores took a third of the time of a small append. A lookup in this
//! table only loads: chains grow at their ends, and no queue is removed.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rustc_hash::FxHasher;

use crate::base::offsets::{Position, QueueOffset};
use crate::base::sync::{Mutex, MutexGuard};
use crate::consume_queue::entry::{INDEX_ENTRY_BYTES, IndexEntry};
use crate::consume_queue::files::{EntryFiles, QueueStorage};
use crate::consume_queue::gap_limit::{GapLimit, MAX_OFFSET};
use crate::consume_queue::queue::{Bounds, ConsumeQueue};
use crate::consume_queue::times::Times;
use crate::disk::{Access, EntryKind, is_inaccessible};
use crate::error::{Error, ErrorKind, Result};
use crate::layout::is_unreadable;
use crate::record::{MessageView, is_directory_name};
use crate::segment::name::parse_segment_name;

/// Number of hash chains, which take 64 KiB of memory. Stores have a few thousand queues at most.
const CHAINS: usize = 4096;

/// Number of directories that may be created for a queue: its own, its topic's, and the parent of
/// all topics.
const LEVELS: usize = 3;

/// All consume queues of a store. Any thread may look up a queue. One thread at a time may apply
/// records.
#[derive(Debug)]
pub struct Queues {
    /// `<root>/consumequeue`.
    pub(super) dir: PathBuf,
    /// The directory that contains the queues of batch topics instead.
    batch_dir: PathBuf,
    batch_topics: BTreeSet<String>,
    /// On a case-insensitive file system, the topics by their names in lower case.
    pub(super) spellings: Option<Mutex<BTreeMap<String, String>>>,
    /// The delay levels, which determine the tag codes in RocketMQ's delay topic.
    delay_levels: Vec<Duration>,
    storage: QueueStorage,
    /// The first queue of each hash chain. The others follow in [`ConsumeQueue::next_in_chain`].
    chains: Box<[OnceLock<Arc<ConsumeQueue>>]>,
    /// The number of queues. The lock is held while a queue is added.
    count: Mutex<u32>,
    times: Mutex<Times>,
    gap_limit: Mutex<GapLimit>,
    /// Queues with entries that are not visible or not in files yet.
    pub(super) unpublished: Mutex<Vec<Arc<ConsumeQueue>>>,
    /// Queues with entries in files that are not durable yet.
    unsynced: Mutex<Vec<Arc<ConsumeQueue>>>,
    /// Directories whose own names are durable. Locked while queues are made durable. A directory
    /// that already existed is synced once, too: the process that created it may have been killed.
    synced_dirs: Mutex<BTreeSet<PathBuf>>,
    /// A flush failed, and it is not known which entries are durable.
    failed: AtomicBool,
    /// A file has become inaccessible, and may lack entries.
    has_lost_file: AtomicBool,
}

/// Returns true if a saved queue is valid. Topics are used as directory names.
#[must_use]
pub(crate) fn is_valid_queue(topic: &str, id: u32, bounds: Bounds) -> bool {
    is_directory_name(topic.as_bytes())
        && id <= i32::MAX.unsigned_abs()
        && bounds.min <= bounds.max
        && bounds.max.get() <= MAX_OFFSET
}

/// Returns true if the error means that the files of a queue cannot be used.
#[must_use]
pub fn needs_rebuild(error: &Error) -> bool {
    error.kind() == ErrorKind::Corrupt || is_inaccessible(error)
}

impl Queues {
    /// Creates an empty set of queues. Their files are below `dir`.
    #[must_use]
    pub(crate) fn new(dir: &Path, storage: QueueStorage) -> Self {
        Self {
            dir: dir.to_owned(),
            batch_dir: PathBuf::new(),
            batch_topics: BTreeSet::new(),
            spellings: None,
            delay_levels: Vec::new(),
            storage,
            chains: (0..CHAINS).map(|_| OnceLock::new()).collect(),
            count: Mutex::default(),
            times: Mutex::default(),
            gap_limit: Mutex::default(),
            unpublished: Mutex::default(),
            unsynced: Mutex::default(),
            synced_dirs: Mutex::default(),
            failed: AtomicBool::new(false),
            has_lost_file: AtomicBool::new(false),
        }
    }

    /// Sets the topics for which RocketMQ keeps batch queues, and the directory for their index
    /// entries. RocketMQ refuses to start if a topic has both kinds of queues in its own
    /// directories.
    #[must_use]
    pub(crate) fn with_batch_topics(
        mut self,
        batch_topics: BTreeSet<String>,
        batch_dir: PathBuf,
    ) -> Self {
        self.batch_dir = batch_dir;
        self.batch_topics = batch_topics;
        self
    }

    /// Sets the delay levels.
    #[must_use]
    pub(crate) fn with_delay_levels(self, delay_levels: Vec<Duration>) -> Self {
        Self { delay_levels, ..self }
    }

    /// Returns true if RocketMQ keeps batch queues for the topic. Nothing is appended to these,
    /// because their next offset depends on the bodies of the records.
    #[must_use]
    pub fn is_batch_topic(&self, topic: &str) -> bool {
        self.batch_topics.contains(topic)
    }

    /// Locks the store times of the applied records.
    pub(crate) fn times(&self) -> MutexGuard<'_, Times> {
        self.times.lock()
    }

    /// Returns the queue, or else the end of the chain to which it must be added.
    fn search(
        &self,
        topic: &str,
        id: u32,
    ) -> Result<&Arc<ConsumeQueue>, &OnceLock<Arc<ConsumeQueue>>> {
        let mut hasher = FxHasher::default();
        (topic, id).hash(&mut hasher);
        let mut link = &self.chains[hasher.finish() as usize % CHAINS];
        while let Some(queue) = link.get() {
            if queue.id() == id && queue.topic() == topic {
                return Ok(queue);
            }
            link = &queue.next_in_chain;
        }
        Err(link)
    }

    /// Returns the queue if it exists.
    #[must_use]
    pub fn find(&self, topic: &str, id: u32) -> Option<&Arc<ConsumeQueue>> {
        self.search(topic, id).ok()
    }

    /// Returns the queue. Creates it with `make` if it does not exist.
    fn find_or_add(
        &self,
        topic: &str,
        id: u32,
        make: impl FnOnce() -> ConsumeQueue,
    ) -> &Arc<ConsumeQueue> {
        if let Ok(queue) = self.search(topic, id) {
            return queue;
        }
        let mut count = self.count.lock();
        self.search(topic, id).unwrap_or_else(|end| {
            let mut queue = make();
            queue.number = *count;
            *count += 1;
            end.get_or_init(|| Arc::new(queue))
        })
    }

    /// Returns the number of queues.
    #[must_use]
    pub(crate) fn count(&self) -> u32 {
        *self.count.lock()
    }

    /// Returns the space that the entries of all queues take in their sparse files, in bytes.
    pub(crate) fn file_bytes(&self) -> u64 {
        let entries = |queue: &Arc<ConsumeQueue>| {
            let (first, end) = queue.files.covered();
            queue.next().min(end).saturating_sub(first)
        };
        self.iter().map(entries).sum::<u64>() * INDEX_ENTRY_BYTES
    }

    /// Returns all queues, in no particular order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<ConsumeQueue>> {
        let first = self.chains.iter().filter_map(OnceLock::get);
        first
            .flat_map(|queue| std::iter::successors(Some(queue), |queue| queue.next_in_chain.get()))
    }

    /// Returns the queue, and creates it if it does not exist. Files are created with the first
    /// entry.
    #[must_use]
    pub(crate) fn find_or_create(&self, topic: &str, id: u32) -> &Arc<ConsumeQueue> {
        let make = || ConsumeQueue::empty(topic, id, &self.storage, self.queue_dir(topic, id));
        self.find_or_add(topic, id, make)
    }

    /// Returns the queues of a topic, ordered by number.
    #[must_use]
    pub fn of_topic(&self, topic: &str) -> Vec<Arc<ConsumeQueue>> {
        let queues = self.iter().filter(|queue| queue.topic() == topic);
        let mut queues: Vec<_> = queues.cloned().collect();
        queues.sort_by_key(|queue| queue.id());
        queues
    }

    /// Returns all queues, indexed by [`ConsumeQueue::number`].
    #[must_use]
    pub(crate) fn by_number(&self) -> Vec<Option<Arc<ConsumeQueue>>> {
        let mut numbered = Vec::new();
        for queue in self.iter() {
            let at = queue.number() as usize;
            numbered.resize(numbered.len().max(at + 1), None);
            debug_assert!(numbered[at].is_none(), "each queue has a number of its own");
            numbered[at] = Some(Arc::clone(queue));
        }
        numbered
    }

    /// Adds the entries of consecutive messages, starting at offset `first`. They become visible
    /// with [`Queues::publish`].
    pub(crate) fn add(&self, queue: &Arc<ConsumeQueue>, first: u64, entries: &[IndexEntry]) {
        if queue.add(first, entries, true, &mut GapLimit::UNLIMITED.clone()) {
            self.unpublished.lock().push(Arc::clone(queue));
        }
    }

    /// Returns all queues, ordered by topic and number.
    #[must_use]
    pub fn all(&self) -> Vec<Arc<ConsumeQueue>> {
        let mut all: Vec<_> = self.iter().cloned().collect();
        all.sort_by(|a, b| (a.topic(), a.id()).cmp(&(b.topic(), b.id())));
        all
    }

    /// Adds the store time and the index entry of a record. The entry becomes visible with
    /// [`Queues::publish`].
    pub(crate) fn apply(&self, view: &MessageView<'_>) {
        let position = Position::new(view.position());
        let end = position + u64::from(view.size());
        self.times().add(std::iter::once((position, end, view.store_ms())));
        let mut gap_limit = self.gap_limit.lock();
        gap_limit.advance(position, end);
        if !view.has_index_entry() {
            return;
        }
        let queue = self.find_or_create(view.topic(), view.queue());
        let has_checksum = view.has_record_checksum();
        let entry = IndexEntry::of(view, &self.delay_levels);
        if queue.add(view.queue_offset(), &[entry], has_checksum, &mut gap_limit) {
            self.unpublished.lock().push(Arc::clone(queue));
        }
    }

    /// Makes all added entries visible, and writes them to files unless the store is read-only.
    ///
    /// If the files of a queue cannot be written, its entries are read from memory until
    /// [`Queues::retry`] succeeds. Other queues are not affected.
    pub(crate) fn publish(&self) {
        self.publish_all(false);
    }

    /// Like [`Queues::publish`], but also retries queues whose files could not be written.
    pub(crate) fn retry(&self) {
        self.publish_all(true);
    }

    fn publish_all(&self, retry: bool) {
        let write = self.storage.access == Access::Write;
        let mut unpublished = self.unpublished.lock();
        for queue in std::mem::take(&mut *unpublished) {
            match queue.publish(write, retry) {
                Some(true) => self.unsynced.lock().push(queue),
                Some(false) => {}
                None => unpublished.push(queue),
            }
        }
    }

    /// Returns the number of queues that the next [`Queues::publish`] processes.
    #[must_use]
    pub(crate) fn unpublished(&self) -> usize {
        self.unpublished.lock().len()
    }

    /// Returns true if a file has become inaccessible. The next open has to rebuild the queues.
    #[must_use]
    pub(crate) fn has_lost_file(&self) -> bool {
        self.has_lost_file.load(Ordering::Acquire)
    }

    /// Fails with `Poisoned` if a flush of a file has failed. Retention cannot continue then.
    pub fn check_flushable(&self) -> Result<()> {
        if self.failed.load(Ordering::Acquire) {
            let text = "an earlier flush of the consume queues failed: reopen the store";
            return Err(Error::new(ErrorKind::Poisoned, text).at(&self.dir));
        }
        Ok(())
    }

    /// Makes all published entries durable, and then the names of new files.
    ///
    /// # Errors
    /// `Poisoned` if an earlier flush of a file failed. Such a file must not be flushed again: the
    /// entries are rebuilt when the store is reopened.
    pub(crate) fn sync(&self) -> Result<()> {
        self.check_flushable()?;
        let mut synced_dirs = self.synced_dirs.lock();
        let mut unsynced = std::mem::take(&mut *self.unsynced.lock());
        let sync = |queue: &Arc<ConsumeQueue>| self.isolate_inaccessible(queue.sync(&self.failed));
        let synced = unsynced.iter().try_for_each(sync);
        let synced = synced.and_then(|()| self.sync_names(&unsynced, &mut synced_dirs));
        if synced.is_err() {
            self.unsynced.lock().append(&mut unsynced);
        }
        synced
    }

    /// Drops the error of a file that has become inaccessible, so that one queue does not stop the
    /// checkpoints and the cleaning of all others.
    fn isolate_inaccessible(&self, outcome: Result<()>) -> Result<()> {
        outcome.or_else(|error| self.lose_file_if(is_inaccessible(&error), error))
    }

    /// Likewise for a file that cannot be read for any lasting reason.
    fn isolate_unreadable(&self, outcome: Result<()>) -> Result<()> {
        outcome.or_else(|error| {
            let disk = self.storage.disk.as_ref();
            let is_unreadable = error.path().is_some_and(|path| is_unreadable(disk, path));
            self.lose_file_if(is_unreadable || is_inaccessible(&error), error)
        })
    }

    fn lose_file_if(&self, is_lost: bool, error: Error) -> Result<()> {
        if !is_lost {
            return Err(error);
        }
        if !self.has_lost_file.swap(true, Ordering::AcqRel) {
            log::warn!("the consume queues are rebuilt when the store is reopened: {error}");
        }
        Ok(())
    }

    /// Returns the number of queues that [`Queues::sync`] would flush.
    #[must_use]
    pub(crate) fn unsynced(&self) -> usize {
        self.unsynced.lock().len()
    }

    /// Makes the names of all files of these queues durable, and those of the directories above
    /// them. Creating a queue does not do that, since nothing on disk refers to it earlier.
    fn sync_names(
        &self,
        queues: &[Arc<ConsumeQueue>],
        synced: &mut BTreeSet<PathBuf>,
    ) -> Result<()> {
        let unnamed: Vec<_> = queues.iter().flat_map(|queue| queue.files.unnamed()).collect();
        let dirs: BTreeSet<&Path> = unnamed.iter().map(|file| parent(file.path())).collect();
        let above = dirs.iter().flat_map(|dir| dir.ancestors().take(LEVELS));
        let new: BTreeSet<&Path> = above.filter(|dir| !synced.contains(*dir)).collect();
        let changed: BTreeSet<&Path> = new.iter().map(|dir| parent(dir)).chain(dirs).collect();
        for dir in changed {
            self.isolate_inaccessible(self.storage.disk.sync_dir(dir))?;
        }
        synced.extend(new.into_iter().map(Path::to_owned));
        unnamed.iter().for_each(|file| file.set_name_durable());
        Ok(())
    }

    /// Returns the offsets of each queue by topic and number, for the offset table.
    #[must_use]
    pub fn bounds(&self) -> BTreeMap<(String, u32), Bounds> {
        // A queue whose first append failed never had a message.
        self.each_bounds(ConsumeQueue::entry_bounds)
    }

    /// Like [`Queues::bounds`], but as if all messages so far were deleted.
    #[must_use]
    pub(crate) fn ends(&self) -> BTreeMap<(String, u32), Bounds> {
        self.each_bounds(|queue| {
            let next = QueueOffset::new(queue.next());
            Bounds { min: next, max: next }
        })
    }

    fn each_bounds(&self, of: impl Fn(&ConsumeQueue) -> Bounds) -> BTreeMap<(String, u32), Bounds> {
        let row = |queue: &Arc<ConsumeQueue>| ((queue.topic().to_owned(), queue.id()), of(queue));
        self.iter().map(row).filter(|(_, bounds)| bounds.max > QueueOffset::ZERO).collect()
    }

    /// Opens the queues with these offsets. Requires: their entries were durable. Cleaning may
    /// have deleted those below `start`, the start of the log, since.
    ///
    /// # Errors
    /// An error for which [`needs_rebuild`] is true if the files of a queue do not contain its
    /// entries or are inaccessible. No queue is open then.
    pub(crate) fn resume(
        &self,
        known: &BTreeMap<(String, u32), Bounds>,
        start: Position,
    ) -> Result<()> {
        let open = |((topic, id), bounds): (&(String, u32), &Bounds)| {
            self.open_durable(topic, *id, *bounds, start)
        };
        let opened: Vec<_> = known.iter().map(open).collect::<Result<_>>()?;
        opened.into_iter().for_each(|queue| self.insert(queue));
        Ok(())
    }

    fn insert(&self, queue: ConsumeQueue) {
        let topic = queue.topic().to_owned();
        let id = queue.id();
        self.find_or_add(&topic, id, || queue);
    }

    fn open_durable(
        &self,
        topic: &str,
        id: u32,
        bounds: Bounds,
        start: Position,
    ) -> Result<ConsumeQueue> {
        self.claim(topic)?;
        let files = self.open_files(topic, id)?;
        let Bounds { mut min, max } = bounds;
        let (first, end) = files.covered();
        if (min.get() + 1..max.get()).contains(&first) && files.is_deleted_at(first, start)? {
            min = QueueOffset::new(first);
        }
        let covered = min == max || (first <= min.get() && max.get() <= end);
        if !covered || (min < max && files.get(max.get() - 1)?.is_none()) {
            return Err(Error::new(ErrorKind::Corrupt, "index entries of the queue are missing")
                .at(&self.queue_dir(topic, id))
                .with_offset(max.get()));
        }
        Ok(ConsumeQueue::new(topic, id, files, Bounds { min, max }))
    }

    /// Opens the queues on disk that are not open yet, with their entries that point below `start`.
    /// The log is replayed from there. A queue with corrupt files is rebuilt.
    pub(crate) fn resume_below(&self, start: Position) -> Result<()> {
        self.open_found(&|topic, id, files| expired_part(topic, id, files, start))
    }

    /// Opens the queues on disk that are not in the offset table. They were created after it, so
    /// all their messages are replayed, and none of their entries are known to be durable.
    pub(crate) fn resume_unlisted(&self) -> Result<()> {
        let bounds = Bounds { min: QueueOffset::ZERO, max: QueueOffset::ZERO };
        self.open_found(&|topic, id, files| Ok(ConsumeQueue::new(topic, id, files, bounds)))
    }

    fn open_found(
        &self,
        make: &dyn Fn(&str, u32, EntryFiles) -> Result<ConsumeQueue>,
    ) -> Result<()> {
        for (topic, id) in self.on_disk()? {
            if self.find(&topic, id).is_some() {
                continue;
            }
            match self.open_files(&topic, id) {
                Ok(files) => self.insert(make(&topic, id, files)?),
                Err(error) if needs_rebuild(&error) => {
                    log::warn!("rebuilding the queue: {error}");
                    match self.discard(&topic, id) {
                        // Its entries stay in memory, as after any failed write.
                        Err(error) if is_inaccessible(&error) => log::debug!("{error}"),
                        outcome => outcome?,
                    }
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Returns the end of the last record that any queue on disk points to.
    pub fn records_end(&self) -> Result<Position> {
        let mut end = Position::ZERO;
        for (topic, id) in self.on_disk()? {
            if let Ok(files) = self.open_files(&topic, id) {
                end = end.max(last_end(&files)?);
            }
        }
        Ok(end)
    }

    /// Reserves the offsets below `floor` in a queue, which are not assigned again.
    pub fn raise_next(&self, topic: &str, id: u32, floor: QueueOffset) {
        self.find_or_create(topic, id).reserve_below(floor);
    }

    /// Raises the minimum offsets to the first messages at or after `start`. Deletes no files.
    pub(crate) fn raise_min(&self, start: Position) -> Result<()> {
        self.all().iter().try_for_each(|queue| self.isolate_unreadable(queue.raise_min(start)))
    }

    /// Raises the minimum offsets to the first messages at or after `start`, and deletes the files
    /// wholly below them. Returns the number of deleted files.
    pub(crate) fn remove_before(&self, start: Position) -> Result<usize> {
        let mut removed = 0;
        self.times().remove_before(start);
        for queue in self.all() {
            match queue.remove_before(start) {
                Ok(count) => removed += count,
                Err(error) => self.isolate_unreadable(Err(error))?,
            }
        }
        Ok(removed)
    }

    /// Opens the files of a queue.
    ///
    /// # Errors
    /// `Corrupt` if a file has an unexpected length or a file between two others is missing.
    pub fn open_files(&self, topic: &str, id: u32) -> Result<EntryFiles> {
        EntryFiles::open(&self.storage, self.queue_dir(topic, id))
    }

    /// Evicts entries from memory that the writer's files contain. Used by read-only stores.
    pub(crate) fn evict_persisted(&self) -> Result<()> {
        self.iter().try_for_each(|queue| queue.evict_persisted())
    }

    /// Raises the minimum offsets after the writer has moved the start of the log, and closes files
    /// that it has deleted. Used by read-only stores.
    pub(crate) fn refresh(&self, start: Position) -> Result<()> {
        self.iter().try_for_each(|queue| queue.refresh(start))
    }

    /// Discards the messages of all queues. The next message of each queue may have any offset.
    /// Used by read-only stores.
    pub(crate) fn reset(&self) {
        self.iter().for_each(|queue| queue.reset());
    }

    /// Returns the topic and number of each queue that has a directory.
    pub fn on_disk(&self) -> Result<Vec<(String, u32)>> {
        let mut found = Vec::new();
        let mut topics = self.directories(&self.dir)?;
        topics.retain(|topic| !self.is_batch_topic(topic));
        topics.extend(self.batch_topics.iter().cloned());
        for topic in topics {
            for id in self.directories(&self.topic_dir(&topic))? {
                // RocketMQ also ignores names that are not numbers.
                if let Ok(id) = id.parse() {
                    found.push((topic.clone(), id));
                }
            }
        }
        found.sort();
        Ok(found)
    }

    pub(super) fn directories(&self, dir: &Path) -> Result<Vec<String>> {
        let disk = &self.storage.disk;
        let list = || if disk.stat(dir)?.is_some() { disk.list(dir) } else { Ok(Vec::new()) };
        let entries = match list() {
            // The queues in it are rebuilt in memory.
            Err(error) if is_inaccessible(&error) => return Ok(Vec::new()),
            entries => entries?.into_iter(),
        };
        let directories = entries.filter(|entry| entry.kind == EntryKind::Directory);
        Ok(directories.map(|entry| entry.name).collect())
    }

    /// Deletes the files of a queue that cannot be used.
    fn discard(&self, topic: &str, id: u32) -> Result<()> {
        let dir = self.queue_dir(topic, id);
        if self.storage.access == Access::Read {
            return Ok(());
        }
        for entry in self.storage.disk.list(&dir)? {
            if parse_segment_name(&entry.name).is_some() {
                self.storage.disk.remove(&dir.join(entry.name))?;
            }
        }
        Ok(())
    }

    fn topic_dir(&self, topic: &str) -> PathBuf {
        let dir = if self.is_batch_topic(topic) { &self.batch_dir } else { &self.dir };
        dir.join(topic)
    }

    /// Returns the directory of a queue.
    #[must_use]
    pub fn queue_dir(&self, topic: &str, id: u32) -> PathBuf {
        self.topic_dir(topic).join(id.to_string())
    }
}

/// Opens a queue with only its entries that point below `start`. Their messages were deleted, but
/// the entries preserve the offsets.
///
/// Fillers at the end are kept unless an entry of an existing message follows. In that case the
/// range is replayed, since segments that were offline may be available again.
fn expired_part(topic: &str, id: u32, files: EntryFiles, start: Position) -> Result<ConsumeQueue> {
    let (first, end) = files.covered();
    let mut expired = first;
    let mut written = first;
    let mut is_live = false;
    let mut is_past_end = false;
    files.visit(first, end, &mut |offset, entry: Option<IndexEntry>| {
        is_past_end |= entry.is_none();
        let Some(entry) = entry.filter(|_| !is_past_end && !is_live) else { return };
        is_live = !entry.is_filler() && entry.position >= start;
        written = offset + 1;
        if !entry.is_filler() && !is_live {
            expired = written;
        }
    })?;
    // Without deleted messages, the files contain nothing that the log does not.
    let known = if is_live && expired == first { 0 } else { expired };
    let max = QueueOffset::new(if is_live { known } else { written });
    Ok(ConsumeQueue::new(topic, id, files, Bounds { min: max, max }))
}

fn parent(path: &Path) -> &Path {
    path.parent().expect("a queue file is below the store's root")
}

/// Returns the end of the last record that the entries point to.
fn last_end(files: &EntryFiles) -> Result<Position> {
    let (first, end) = files.covered();
    let mut last = Position::ZERO;
    files.visit(first, end, &mut |_, entry| {
        if let Some(entry) = entry.filter(|entry| !entry.is_filler()) {
            last = last.max(entry.end());
        }
    })?;
    Ok(last)
}
