//! Closing a store or queue closes and unmaps all of its files, so that their file systems can be
//! unmounted. A forked child does not keep them either, and an idle reader keeps no deleted file.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use spanlog::internal::disk::{Access, Disk, OsDisk};
use spanlog::read::KeyQuery;
use spanlog::repair::Verification;
use spanlog::{
    CursorOptions, Durability, ErrorKind, Message, Options, Position, Queue, QueueOffset,
    QueueOptions, ReadLimits, Store,
};
use spanlog_tests::fork::succeeds_in_child;

use crate::shared::wait_until;

const MESSAGES: u64 = 300;

/// Returns the files below `root` that this process has open or mapped.
fn files_in_use(root: &Path) -> Vec<String> {
    let maps = fs::read_to_string("/proc/self/maps").unwrap();
    let mapped = maps.lines().filter_map(|line| line.find('/').map(|at| line[at..].to_owned()));
    let links = fs::read_dir("/proc/self/fd").unwrap().map(|entry| entry.unwrap().path());
    let open = links.filter_map(|link| Some(fs::read_link(link).ok()?.display().to_string()));
    mapped.chain(open).filter(|path| Path::new(path).starts_with(root)).collect()
}

/// Reads, queries by key and watches the store, all of which use mappings. The watch and the
/// caller's cursor still exist when the store is closed.
fn use_and_close(root: &Path, store: &Store) {
    let limits = ReadLimits::new();
    assert!(!store.read("orders", 0, QueueOffset::ZERO, limits).unwrap().is_empty());
    assert_eq!(store.query("orders", "tea", &KeyQuery::new()).unwrap().len(), 1);
    let watch = store.watch_appended().unwrap();
    assert!(!files_in_use(root).is_empty());
    store.close().unwrap();
    assert_eq!(files_in_use(root), [""; 0]);
    drop(watch);
}

#[test]
fn a_closed_store_has_no_open_files() {
    for durability in [Durability::default(), Durability::Group] {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        let options = Options::new().zero_copy(true).segment_size(1 << 16).durability(durability);
        let store = Store::open(&root, options.clone()).unwrap();
        let bodies = vec![[b'x'; 1000]; MESSAGES as usize];
        let messages: Vec<_> = bodies.iter().map(|body| Message::new("orders", 0, body)).collect();
        for some in messages.chunks(50) {
            store.append_many(some).unwrap();
        }
        store.append(&Message::new("orders", 0, b"last").keys(&["tea"])).unwrap();
        store.wait_indexed().unwrap();
        let cursor = store.cursor("orders", "billing", CursorOptions::new()).unwrap();
        drop(cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap());
        use_and_close(&root, &store);
        use_and_close(&root, &Store::open(&root, options.read_only(true)).unwrap());
        drop(cursor);
    }
}

#[test]
fn a_closed_reader_has_no_open_files_after_a_refresh() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().canonicalize().unwrap();
    let store = Store::open(&root, Options::new().segment_size(1 << 16)).unwrap();
    store.append(&Message::new("orders", 0, b"first")).unwrap();
    let reader = Store::open(&root, Options::new().read_only(true)).unwrap();
    store.append(&Message::new("orders", 0, b"second")).unwrap();
    store.close().unwrap();
    reader.refresh().unwrap();
    reader.close().unwrap();
    assert_eq!(files_in_use(&root), [""; 0]);
}

#[test]
fn a_closed_queue_has_no_open_files() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().canonicalize().unwrap();
    let queue =
        Queue::open(&root, QueueOptions::new().zero_copy(true).segment_size(1 << 16)).unwrap();
    for _ in 0..MESSAGES {
        queue.push(&[b'x'; 1000]).unwrap();
    }
    let reader = queue.reader("billing").unwrap();
    drop(reader.pop_many(100, u64::MAX, Duration::ZERO).unwrap());
    assert!(!files_in_use(&root).is_empty());
    queue.close().unwrap();
    assert_eq!(files_in_use(&root), [""; 0]);
    drop(reader);
}

fn deleted_files_in_use(root: &Path) -> Vec<String> {
    let mut files = files_in_use(root);
    // A file that was created without a name has its inode number instead, also once it has one.
    files.retain(|path| path.ends_with("(deleted)") && !path.contains('#'));
    files
}

#[test]
fn idle_readers_keep_no_deleted_file() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().canonicalize().unwrap();
    let options =
        Options::new().zero_copy(true).segment_size(1 << 16).queue_file_size(1000).shared(true);
    let options = options.index_slots(Some(4)).index_entries(Some(50));
    let append = |store: &Store| {
        for _ in 0..MESSAGES {
            store.append(&Message::new("orders", 0, &[b'x'; 1000]).keys(&["tea"])).unwrap();
        }
        store.wait_keys_indexed().unwrap();
    };
    // The files of a reopened store are mapped by their names.
    append(&Store::open(&root, options.clone()).unwrap());
    let owner = Store::open(&root, options.clone()).unwrap();
    let client = Store::open(&root, options.clone()).unwrap();
    let reader = Store::open(&root, options.shared(false).read_only(true)).unwrap();
    let cursor = client.cursor("orders", "billing", CursorOptions::new().hold_bytes(0)).unwrap();
    assert!(!cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap().is_empty());
    reader.refresh().unwrap();
    for store in [&owner, &client, &reader] {
        assert_eq!(store.messages("orders", 0, QueueOffset::ZERO).count() as u64, MESSAGES);
        assert!(!store.query("orders", "tea", &KeyQuery::new()).unwrap().is_empty());
    }
    let held = reader.read("orders", 0, QueueOffset::ZERO, ReadLimits::new().max_messages(1));
    // This read uses a descriptor.
    let end = reader.watermarks().unwrap().appended;
    assert!(!reader.read_log(Position::new(end.get() - 1), 1).unwrap().is_empty());
    append(&owner);
    owner.trim(owner.watermarks().unwrap().appended).unwrap();
    wait_until(|| deleted_files_in_use(&root).len() == 1);
    assert!(held.unwrap().iter().all(|message| message.decode_verified().is_ok()));
    wait_until(|| deleted_files_in_use(&root).is_empty());
    let newest = reader.messages("orders", 0, QueueOffset::ZERO).last().unwrap().unwrap();
    assert_eq!(newest.view().queue_offset().get(), 2 * MESSAGES - 1);
    assert!(!reader.query("orders", "tea", &KeyQuery::new()).unwrap().is_empty());
}

#[test]
fn an_idle_read_only_queue_keeps_no_segment() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().canonicalize().unwrap();
    let options = QueueOptions::new().zero_copy(true).segment_size(1 << 16);
    let queue = Queue::open(&root, options.clone()).unwrap();
    for _ in 0..MESSAGES {
        queue.push(&[b'x'; 1000]).unwrap();
    }
    queue.close().unwrap();
    let reader = Queue::open(&root, options.read_only(true)).unwrap();
    assert_eq!(reader.verify().unwrap().records, MESSAGES);
    assert_eq!(files_in_use(&root), [""; 0]);
}

/// Workers live long. A file that they kept would keep its disk mounted, and its space in use.
#[test]
fn a_forked_child_keeps_only_the_segments_of_the_messages_that_it_holds() {
    let dir = tempfile::tempdir().unwrap();
    let home = dir.path().canonicalize().unwrap();
    let options = Options::new().zero_copy(true).segment_size(1 << 16).background(false);
    let store = Store::open(home.join("store"), options).unwrap();
    let options = QueueOptions::new().zero_copy(true).segment_size(1 << 16).background(false);
    let queue = Queue::open(home.join("queue"), options).unwrap();
    for _ in 0..MESSAGES {
        store.append(&Message::new("orders", 0, &[b'x'; 1000]).keys(&["tea"])).unwrap();
        queue.push(&[b'x'; 1000]).unwrap();
    }
    let cursor = store.cursor("orders", "billing", CursorOptions::new()).unwrap();
    assert!(!cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap().is_empty());
    assert!(!store.query("orders", "tea", &KeyQuery::new()).unwrap().is_empty());
    let one = ReadLimits::new().max_messages(1);
    let batch = store.read("orders", 0, QueueOffset::ZERO, one).unwrap();
    let record = queue.pop(Duration::ZERO).unwrap().unwrap();
    let mut verification = Verification::of(&store).unwrap();
    verification.step().unwrap();
    assert!(succeeds_in_child(|| {
        assert_eq!(files_in_use(&home).len(), 2, "{:?}", files_in_use(&home));
        assert!(batch.iter().all(|message| message.decode_verified().is_ok()));
        assert_eq!(*record.body, [b'x'; 1000]);
        assert_eq!(verification.step().unwrap_err().kind(), ErrorKind::Closed);
        drop((batch, record));
        files_in_use(&home).is_empty()
    }));
}

#[test]
fn a_forked_child_keeps_no_file_that_its_parent_is_just_opening_or_closing() {
    let dir = tempfile::tempdir().unwrap();
    let home = dir.path().canonicalize().unwrap();
    let disk = OsDisk::new();
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                disk.create(&home, 4096).unwrap().map(Access::Write).unwrap();
                disk.list(&home).unwrap();
            }
        });
        let forks = (0..200).filter(|_| succeeds_in_child(|| files_in_use(&home).is_empty()));
        let clean = forks.count();
        is_done.store(true, Ordering::Relaxed);
        assert_eq!(clean, 200);
    });
}
