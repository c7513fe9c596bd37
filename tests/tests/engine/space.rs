//! Capacities, and the promise that what frees space never waits for space or for a timer. No test
//! advances the clock or runs a task unless it says so.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use spanlog::config::Role;
use spanlog::embedding::{Next, Task};
use spanlog::internal::disk::{Clock, Disk, MemDisk};
use spanlog::read::KeyQuery;
use spanlog::report::Usage;
use spanlog::{
    Cursor, CursorOptions, Error, ErrorKind, Message, Options, Queue, QueueOffset, QueueOptions,
    ReadLimits, Store,
};
use spanlog_tests::simulation::open_all;
use spanlog_tests::small_store::{NOW_MS, ROOT, bare_options, files, open};

const SEGMENT: u64 = 128 << 10;
const SMALL: u64 = 5 << 20;
const BODY: &[u8] = &[7; 30_000];

/// Number of messages that fill `SMALL` twice.
const MANY: u64 = 2 * SMALL / BODY.len() as u64;

fn options() -> Options {
    Options::new().segment_size(SEGMENT).queue_file_size(4000).background(false)
}

fn disk(bytes: u64) -> Arc<MemDisk> {
    let disk = Arc::new(MemDisk::new());
    disk.set_capacity(Path::new("/"), bytes);
    disk
}

fn used(disk: &MemDisk) -> u64 {
    disk.space(Path::new("/")).unwrap().used
}

/// The two ways to have little space.
fn small_stores() -> [(Arc<MemDisk>, Options); 2] {
    [(disk(SMALL), options()), (disk(1 << 40), options().capacity(SMALL))]
}

fn put(store: &Store) -> Result<(), Error> {
    store.append(&Message::new("jobs", 0, BODY)).map(drop)
}

/// Calls `append` until it is refused. Returns the number of messages and the error.
fn fill(append: impl Fn() -> Result<(), Error>) -> (u64, Error) {
    let refusal = (0..MANY).find_map(|count| Some((count, append().err()?)));
    let (count, error) = refusal.expect("the store becomes full");
    assert_eq!(error.kind(), ErrorKind::Full, "{error}");
    (count, error)
}

/// Takes all jobs, and returns their offsets.
fn take(cursor: &Cursor) -> Vec<spanlog::Lease> {
    let all = ReadLimits::new().max_messages(1000).max_bytes(1 << 30);
    let delivery = cursor.poll(all, Duration::ZERO).unwrap();
    assert!(delivery.missed().is_empty() && delivery.failures().is_empty());
    delivery.iter().map(|job| job.lease()).collect()
}

#[test]
fn a_writer_is_not_refused_while_segments_may_be_deleted() {
    for background in [false, true] {
        let highest = "clean:100%,force:100%,refuse:100%";
        for (disk, mut options) in small_stores() {
            if background {
                options.set("thresholds", highest).unwrap();
            }
            let store = open(&disk, options.background(background)).unwrap();
            for _ in 0..MANY {
                put(&store).unwrap();
                assert!(used(&disk) <= SMALL);
            }
            let metrics = store.metrics().unwrap();
            assert_eq!(metrics.refused_appends, 0);
            assert!(metrics.store_bytes > SMALL / 2, "too much was deleted");
        }
    }
}

#[test]
fn the_lengths_of_files_follow_the_capacity() {
    for (capacity, segment_size) in [(8 << 20, 512 << 10), (1 << 30, 32 << 20)] {
        let store = open(&disk(1 << 40), Options::new().capacity(capacity)).unwrap();
        assert_eq!(store.options().segment_size, segment_size);
        assert!(store.options().queue_file_size < capacity / 200);
        assert_eq!(store.metrics().unwrap().capacity_bytes, Some(capacity));
    }
}

#[test]
fn another_program_makes_a_store_with_a_capacity_delete_nothing() {
    let disk = disk(100 << 20);
    let store = open(&disk, options().capacity(SMALL)).unwrap();
    let other = disk.create_reserved(Path::new("/"), 95 << 20).unwrap();
    (0..20).try_for_each(|_| put(&store)).unwrap();
    let more = disk.create_reserved(Path::new("/"), 3 << 20).unwrap();
    fill(|| put(&store));
    store.run(Task::Clean).unwrap();
    assert_eq!(store.watermarks().unwrap().start.get(), 0);
    drop((other, more));
    put(&store).unwrap();
}

#[test]
fn a_lower_capacity_takes_effect_at_once() {
    let disk = disk(1 << 40);
    let store = open(&disk, options()).unwrap();
    (0..MANY).try_for_each(|_| put(&store)).unwrap();
    store.run(Task::Clean).unwrap();
    store.configure(&Options::new().capacity(SMALL)).unwrap();
    while store.run(Task::Clean).unwrap() == Next::Again {}
    assert!(used(&disk) <= SMALL);
}

#[test]
fn space_that_does_not_come_back_stops_the_deletions() {
    let store = open(&disk(1 << 40), options()).unwrap();
    (0..MANY).try_for_each(|_| put(&store)).unwrap();
    store.set_usage("/store/commitlog", Usage::new(95 << 30, 5 << 30)).unwrap();
    for _ in 0..5 {
        put(&store).unwrap_err();
    }
    assert_eq!(store.deleted_segments().unwrap().len(), 5, "a sixteenth of the log");
    assert!(put(&store).unwrap_err().message().contains("set_usage"));
}

#[test]
fn unfinished_jobs_are_kept_until_the_last_one_is_a_dead_letter() {
    for (disk, options) in small_stores() {
        let options = options.retention(Duration::ZERO);
        let once = CursorOptions::new().max_attempts(1);
        // The producer is another process, which never opens the cursor.
        let store = open(&disk, options.clone()).unwrap();
        drop(store.cursor("jobs", "workers", once.clone()).unwrap());
        drop(store.cursor("other", "idle", once.clone()).unwrap());
        drop(store);
        let store = open(&disk, options.clone()).unwrap();
        let (count, error) = fill(|| put(&store));
        assert!(error.message().contains("cursor workers of topic jobs"), "{error}");
        let reader = open(&disk, options.read_only(true)).unwrap();
        assert_eq!(reader.plan_clean(true).unwrap().delete_count, 0);
        drop(reader);

        let cursor = store.cursor("jobs", "workers", once).unwrap();
        let leases = take(&cursor);
        assert_eq!(leases.len() as u64, count);
        // Enough to need new segments. The oldest job is the last one to fail.
        for &lease in leases[..8].iter().rev() {
            cursor.dead_letter(lease, None).unwrap();
        }
        leases[8..].iter().try_for_each(|&lease| cursor.ack(lease)).unwrap();
        put(&store).unwrap();
    }
}

#[test]
fn an_acknowledgement_wakes_a_producer_that_waits_for_space() {
    let hours = Duration::from_secs(10 * 3600);
    let options = options().capacity(SMALL).clean_interval(hours).probe_interval(hours);
    let store = open(&disk(1 << 40), options).unwrap();
    let cursor = store.cursor("jobs", "workers", CursorOptions::new()).unwrap();
    let (count, _) = fill(|| put(&store));
    while store.run(Task::Clean).unwrap() == Next::Again {}
    assert!(!store.wait_space(Duration::ZERO).unwrap());
    take(&cursor);
    cursor.ack_up_to(0, QueueOffset::new(count)).unwrap();
    while store.run(Task::Clean).unwrap() == Next::Again {}
    assert!(store.wait_space(Duration::ZERO).unwrap());
}

#[test]
fn a_store_that_is_full_of_delayed_jobs_delivers_them_in_any_order() {
    for (disk, options) in small_stores() {
        let clock = Arc::new(Clock::manual(NOW_MS));
        let store = Store::open_on(disk, Arc::clone(&clock), ROOT, options).unwrap();
        let cursor = store.cursor("jobs", "workers", CursorOptions::new()).unwrap();
        let delay = || {
            let delay_ms = 1 + store.watermarks()?.appended.get() * 7919 % 1000;
            store
                .append(&Message::new("jobs", 0, BODY).delay(Duration::from_millis(delay_ms)))
                .map(drop)
        };
        let (count, _) = fill(delay);
        clock.advance(1000);
        let mut done = 0;
        for _ in 0..count {
            // It fails while the delivered jobs keep the store full.
            drop(store.run(Task::Deliver));
            for lease in take(&cursor) {
                cursor.ack(lease).unwrap();
                done += 1;
            }
        }
        assert_eq!(done, count);
        put(&store).unwrap();
    }
}

#[test]
fn parked_messages_are_not_rewritten_for_nothing() {
    let store = open(&disk(1 << 40), options()).unwrap();
    let later = Message::new("jobs", 0, BODY).delay(Duration::from_millis(1 << 30));
    (0..20).try_for_each(|_| store.append(&later).map(drop)).unwrap();
    store.set_usage("/store/commitlog", Usage::new(87 << 30, 13 << 30)).unwrap();
    let before = store.watermarks().unwrap().appended;
    for _ in 0..20 {
        store.append(&Message::new("ticks", 0, b"x")).unwrap();
        store.clean(None).unwrap();
        store.run(Task::Clean).unwrap();
    }
    assert!(store.watermarks().unwrap().appended.since(before) < BODY.len() as u64);
}

#[test]
fn a_store_without_any_one_file_can_be_cleaned_on_a_full_disk() {
    let whole = disk(1 << 30);
    let store = open(&whole, options()).unwrap();
    (0..12).try_for_each(|_| put(&store)).unwrap();
    store.append(&Message::new("jobs", 0, b"later").delay(Duration::from_millis(1 << 30))).unwrap();
    store.close().unwrap();
    for (path, _) in files(whole.as_ref(), Path::new(ROOT)) {
        // Without the registry, the store needs the option `adopt`.
        if path.starts_with("/store/commitlog") || path.ends_with(".spanlog/store") {
            continue;
        }
        for left in [0, 4096] {
            let disk = Arc::new(whole.kill());
            disk.remove(&path).unwrap();
            disk.set_capacity(Path::new("/"), used(&disk) + left);
            let what = format!("{} with {left} bytes left", path.display());
            let store = open(&disk, Options::new().background(false)).expect(&what);
            assert!(
                store.clean_round(Some(Duration::ZERO), 9).expect(&what).delete_count > 0,
                "{what}"
            );
        }
    }
}

#[test]
fn a_record_queue_gives_back_the_space_of_a_backlog() {
    for closes in [false, true] {
        let disk = disk(1 << 30);
        // More than a store would accept without a capacity.
        let _other = disk.create_reserved(Path::new("/"), 950 << 20).unwrap();
        let empty = used(&disk);
        let clock = Arc::new(Clock::manual(NOW_MS));
        let options = QueueOptions::new().segment_size(1 << 20).background(false);
        let queue = Queue::open_on(disk.clone(), Arc::clone(&clock), "/queue", options).unwrap();
        let readers = ["a", "b"].map(|name| queue.reader(name).unwrap());
        (0..1200).try_for_each(|_| queue.push(BODY).map(drop)).unwrap();
        let peak = used(&disk) - empty;
        for (reader, is_last) in readers.iter().zip([false, true]) {
            while let Some(record) = reader.pop(Duration::ZERO).unwrap() {
                reader.ack_up_to(record.end).unwrap();
            }
            if closes && is_last {
                queue.close().unwrap();
            }
            for _ in 0..if closes { 0 } else { 3 } {
                clock.advance(1000);
                queue.run().unwrap();
            }
            assert_eq!(used(&disk) - empty < peak / 2, is_last);
        }
    }
}

#[test]
fn retention_deletes_the_files_of_a_key_index_that_is_switched_off() {
    let disk = Arc::new(MemDisk::new());
    let options = bare_options().index_slots(Some(4)).index_entries(Some(20));
    let store = open(&disk, options.clone()).unwrap();
    for _ in 0..100 {
        store.append(&Message::new("orders", 0, b"tea").keys(&["key"])).unwrap();
    }
    store.configure(&Options::new().key_index(false)).unwrap();
    store.close().unwrap();
    let count = || files(disk.as_ref(), &Path::new(ROOT).join("index")).len();
    assert!(count() > 5);
    let store = open(&disk, options.clone()).unwrap();
    store.append(&Message::new("orders", 0, &[7; 3700]).keys(&["key"])).unwrap();
    store.trim(store.watermarks().unwrap().appended).unwrap();
    assert_eq!(count(), 1);
    store.configure(&Options::new().key_index(true)).unwrap();
    store.close().unwrap();
    let store = open(&disk, options).unwrap();
    assert_eq!(store.query("orders", "key", &KeyQuery::new()).unwrap().len(), 1);
}

/// Opens a store whose root has `ROOT_BYTES` on a disk of its own.
fn with_small_root(options: Options) -> (Arc<MemDisk>, Store) {
    let disk = disk(1 << 40);
    disk.set_capacity(Path::new(ROOT), ROOT_BYTES);
    let store = open(&disk, options.directory("/log")).unwrap();
    (disk, store)
}

const ROOT_BYTES: u64 = 2 << 20;

/// Appends short messages, whose indexes take about 10 KB.
fn put_keyed(store: &Store) -> Result<(), Error> {
    let message = Message::new("orders", 0, b"tea").keys(&["a", "b", "c"]);
    store.append_many(&vec![message; 100])?;
    while store.run(Task::Index)? == Next::Again {}
    Ok(())
}

/// The indexes that cannot leave a small root.
#[derive(Clone, Copy, Debug)]
enum Pinned {
    Queues,
    /// No directory can take the files of the key index.
    QueuesAndKeys,
}

impl Pinned {
    const ALL: [Self; 2] = [Self::Queues, Self::QueuesAndKeys];

    fn open(self, options: Options) -> (Arc<MemDisk>, Store) {
        let (disk, store) = with_small_root(options.key_index(matches!(self, Self::QueuesAndKeys)));
        disk.write(Path::new("/log/.spanlog/index"), b"");
        (disk, store)
    }

    /// Appends messages whose indexes take about 10 KB.
    fn put(self, store: &Store) -> Result<(), Error> {
        match self {
            Self::Queues => (0..5).try_for_each(|_| put_keyed(store)),
            Self::QueuesAndKeys => put_keyed(store),
        }
    }
}

#[test]
fn indexes_that_fill_the_root_have_the_oldest_segments_deleted() {
    for pinned in Pinned::ALL {
        for options in [options(), options().capacity(1 << 30)] {
            let (disk, store) = pinned.open(options);
            for _ in 0..400 {
                pinned.put(&store).unwrap();
            }
            assert!(!store.deleted_segments().unwrap().is_empty());
            let inspection = store.inspect().unwrap();
            assert!(inspection.index_bytes > ROOT_BYTES / 2, "too much was deleted");
            assert_eq!(
                inspection.root_disk.used_bytes,
                Some(disk.space(ROOT.as_ref()).unwrap().used)
            );
        }
    }
}

/// Has another program fill the root. Returns true if `put` succeeds after that.
fn fill_root(disk: &MemDisk, store: &Store, put: impl FnOnce() -> Result<(), Error>) -> bool {
    store.run(Task::Checkpoint).unwrap();
    let root = Path::new(ROOT);
    let _other = disk.create_reserved(root, disk.space(root).unwrap().available).unwrap();
    store.run(Task::Probe).unwrap();
    put().is_ok()
}

#[test]
fn another_program_that_fills_the_root_has_segments_deleted_only_if_that_helps() {
    for pinned in Pinned::ALL {
        for (batches, helps) in [(10, false), (80, true)] {
            let (disk, store) = pinned.open(options());
            for _ in 0..batches {
                pinned.put(&store).unwrap();
            }
            assert_eq!(fill_root(&disk, &store, || pinned.put(&store)), helps, "{pinned:?}");
            assert_eq!(store.deleted_segments().unwrap().is_empty(), !helps, "{pinned:?}");
        }
    }
}

#[test]
fn short_files_of_queues_count_with_the_blocks_that_they_free() {
    let pinned = Pinned::Queues;
    let (disk, store) = pinned.open(options().queue_file_size(200));
    for _ in 0..6 {
        pinned.put(&store).unwrap();
    }
    assert!(store.deleted_segments().unwrap().is_empty());
    assert!(fill_root(&disk, &store, || put_keyed(&store)));
}

#[test]
fn no_segment_is_deleted_for_a_full_root_if_the_key_index_can_move() {
    let (disk, store) = with_small_root(options());
    for _ in 0..80 {
        put_keyed(&store).unwrap();
    }
    assert!(fill_root(&disk, &store, || put_keyed(&store)));
    assert!(store.deleted_segments().unwrap().is_empty());
}

/// Regression test: the whole history was deleted for a file that the last segment still needed.
#[test]
fn no_segment_is_deleted_for_an_index_file_that_would_stay() {
    let (disk, store) = with_small_root(options().queue_file_size(80_000).key_index(false));
    for _ in 0..41 {
        put_keyed(&store).unwrap();
    }
    store.run(Task::Checkpoint).unwrap();
    let last_of_file = store.read("orders", 0, QueueOffset::new(3999), ReadLimits::new()).unwrap();
    let segments = store.segments().unwrap();
    assert!(segments.len() > 2);
    assert!(last_of_file.iter().next().unwrap().position() >= segments.last().unwrap().base);
    let root = Path::new(ROOT);
    let rest = disk.space(root).unwrap().available - ROOT_BYTES * 9 / 100;
    let _other = disk.create_reserved(root, rest).unwrap();
    store.run(Task::Probe).unwrap();
    store.clean(None).unwrap();
    assert!(store.deleted_segments().unwrap().is_empty());
}

#[test]
fn deleting_for_the_root_stops_until_its_space_comes_back() {
    for pinned in Pinned::ALL {
        let (disk, store) = pinned.open(options());
        while store.inspect().unwrap().root_disk.used_ratio < Some(0.8) {
            pinned.put(&store).unwrap();
            store.run(Task::Checkpoint).unwrap();
        }
        let before = store.segments().unwrap().len();
        let root = Path::new(ROOT);
        let snapshot = ["index", "consumequeue"].map(|dir| open_all(&disk, &root.join(dir)));
        fill(|| pinned.put(&store));
        let deleted = store.deleted_segments().unwrap().len();
        assert!(0 < deleted && deleted < before / 3, "{deleted} of {before}");
        drop(snapshot);
        put_keyed(&store).unwrap();
    }
}

/// Parks `count` messages in the first segment, and appends until the fourth has no room for one.
fn park_and_fill(store: &Store, count: usize) {
    let later = Message::new("jobs", 0, &[7; 2000]).delay(Duration::from_millis(1 << 30));
    for _ in 0..count {
        store.append(&later).unwrap();
    }
    let message = Message::new("jobs", 0, &[7; 1000]);
    while store.append(&message).unwrap().end.get() < 4 * SEGMENT - 1500 {}
}

/// Lets another program take all space of `mounts`. Returns true if the store can then delete its
/// expired segments.
fn is_cleaned_when_full(disk: MemDisk, mounts: &[&str], parked: usize) -> bool {
    let disk = Arc::new(disk);
    for mount in mounts.iter().map(Path::new) {
        disk.set_capacity(mount, disk.space(mount).unwrap().used);
    }
    let store = open(&disk, options()).unwrap();
    let deleted = store.clean(Some(Duration::ZERO)).unwrap();
    assert_eq!(store.delayed(None, usize::MAX).unwrap().len(), parked);
    deleted.len() >= 3
}

#[test]
fn parked_messages_can_move_although_another_program_has_filled_the_disk() {
    for (parked, closes) in [(1, true), (1, false), (50, true)] {
        let disk = disk(1 << 30);
        let store = open(&disk, options()).unwrap();
        park_and_fill(&store, parked);
        if closes {
            store.close().unwrap();
        } else {
            store.run(Task::Clean).unwrap();
        }
        assert!(is_cleaned_when_full(disk.kill(), &["/"], parked), "{parked} {closes}");
    }
}

const LOG_DISKS: [&str; 2] = ["/d0", "/d1"];

/// Returns a store with `parked` messages and a reserve for them, whose root has its own disk.
fn with_reserve_outside_the_root(parked: usize) -> (Arc<MemDisk>, Store) {
    let disk = disk(1 << 30);
    for mount in LOG_DISKS {
        disk.set_capacity(Path::new(mount), 1 << 30);
    }
    let store = open(&disk, LOG_DISKS.into_iter().fold(options(), Options::directory)).unwrap();
    park_and_fill(&store, parked);
    store.run(Task::Clean).unwrap();
    assert_eq!(holders(&disk).len(), 1);
    (disk, store)
}

/// Returns the directories that have a subdirectory, which RocketMQ 4.9 would refuse.
fn holders(disk: &MemDisk) -> Vec<&'static str> {
    let has_private = |dir: &&str| disk.stat(&Path::new(dir).join(".spanlog")).unwrap().is_some();
    LOG_DISKS.into_iter().filter(has_private).collect()
}

#[test]
fn parked_messages_can_move_on_full_disks_without_the_root() {
    for (parked, closes) in [(1, true), (1, false), (50, true), (50, false)] {
        let (disk, store) = with_reserve_outside_the_root(parked);
        if closes {
            store.close().unwrap();
        }
        assert!(is_cleaned_when_full(disk.kill(), &LOG_DISKS, parked), "{parked} {closes}");
    }
}

#[test]
fn a_closed_store_has_no_reserve_among_its_segments_if_the_active_one_has_room() {
    let (disk, store) = with_reserve_outside_the_root(10);
    put(&store).unwrap();
    store.close().unwrap();
    assert!(holders(&disk).is_empty());
    assert!(is_cleaned_when_full(disk.kill(), &LOG_DISKS, 10));
}

#[test]
fn a_store_that_is_handed_over_or_destroyed_has_no_reserve_among_its_segments() {
    let (disk, store) = with_reserve_outside_the_root(50);
    let killed = Arc::new(disk.kill());
    drop(store.cursor("jobs", "workers", CursorOptions::new()).unwrap());
    store.hand_over().unwrap();
    store.close().unwrap();
    assert!(holders(&disk).is_empty());
    Store::destroy_on(killed.clone(), ROOT, &options()).unwrap();
    assert!(holders(&killed).is_empty());
}

#[test]
fn a_hand_over_fails_only_if_the_reserve_is_on_the_read_only_disk() {
    for read_only in LOG_DISKS {
        let (disk, store) = with_reserve_outside_the_root(50);
        let has_reserve = holders(&disk) == [read_only];
        store.flush().unwrap();
        disk.set_read_only(Path::new(read_only), true);
        store.run(Task::Probe).unwrap();
        let expected = if has_reserve { Err(ErrorKind::Offline) } else { Ok(()) };
        assert_eq!(store.hand_over().map_err(|error| error.kind()), expected);
    }
}

/// A crash can leave it between the removals of the file and of the subdirectory.
#[test]
fn a_hand_over_removes_the_empty_subdirectory_of_a_reserve() {
    let (disk, store) = with_reserve_outside_the_root(50);
    for dir in LOG_DISKS {
        disk.make_dir(&Path::new(dir).join(".spanlog")).unwrap();
    }
    store.hand_over().unwrap();
    assert!(holders(&disk).is_empty());
}

#[test]
fn a_reserve_that_cannot_grow_moves_to_a_disk_with_room() {
    let (disk, _store) = with_reserve_outside_the_root(50);
    let disk = Arc::new(disk.kill());
    let old = Path::new(holders(&disk)[0]);
    let file = |dir: &Path| dir.join(".spanlog/reserve-segment");
    // As if the log had been short when it was created.
    disk.truncate(&file(old), 4096).unwrap();
    disk.set_capacity(old, disk.space(old).unwrap().used);
    open(&disk, options()).unwrap().close().unwrap();
    let [new] = holders(&disk)[..] else { panic!("one disk has the reserve") };
    assert!(disk.stat(&file(Path::new(new))).unwrap().unwrap().len > SEGMENT);
    assert!(is_cleaned_when_full(disk.kill(), &LOG_DISKS, 50));
}

#[test]
fn the_reserve_leaves_a_directory_that_takes_no_more_segments() {
    let (disk, store) = with_reserve_outside_the_root(50);
    let old = holders(&disk)[0];
    store.set_role(old, Role::Retiring).unwrap();
    assert!(holders(&disk).is_empty());
    store.close().unwrap();
    assert!(matches!(holders(&disk)[..], [new] if new != old));
}

#[test]
fn a_full_root_does_not_prevent_a_reserve_on_another_disk() {
    let (disk, store) = with_reserve_outside_the_root(50);
    store.set_role(holders(&disk)[0], Role::Retiring).unwrap();
    let _other = disk.create_reserved(Path::new("/"), 64 << 20).unwrap();
    disk.set_capacity(Path::new("/"), used(&disk) * 100 / 95);
    store.close().unwrap();
    assert_eq!(holders(&disk).len(), 1);
}

#[test]
fn a_reserve_outside_the_root_is_charged_until_it_is_released() {
    let (disk, _store) = with_reserve_outside_the_root(1);
    let disk = Arc::new(disk.kill());
    let charged = |options| open(&disk, options).unwrap().metrics().unwrap().store_bytes;
    let before = charged(options().read_only(true));
    let store = open(&disk, options()).unwrap();
    assert!(store.metrics().unwrap().store_bytes.abs_diff(before) < SEGMENT / 2);
    store.cancel("jobs", &store.delayed(None, 1).unwrap()[0].id).unwrap();
    store.close().unwrap();
    assert!(holders(&disk).is_empty());
    assert!(charged(options().read_only(true)) < before - SEGMENT / 2);
}

#[test]
fn a_segment_is_reserved_only_while_a_finished_one_has_parked_messages() {
    let disk = disk(1 << 30);
    let is_reserved = || disk.stat(Path::new("/store/.spanlog/reserve-segment")).unwrap().is_some();
    let store = open(&disk, options()).unwrap();
    park_and_fill(&store, 1);
    store.close().unwrap();
    assert!(is_reserved());
    let store = open(&disk, options()).unwrap();
    store.clean(Some(Duration::ZERO)).unwrap();
    store.close().unwrap();
    assert!(!is_reserved());
}

/// The indexes need the space of the root, and the parked message can move to the other disk.
#[test]
fn no_segment_is_reserved_above_force_while_another_disk_has_room() {
    for (percent, is_reserved) in [(50, true), (87, false)] {
        let disk = disk(1 << 30);
        disk.set_capacity(Path::new("/other"), 1 << 30);
        let store = open(&disk, options().directory("/log").directory("/other")).unwrap();
        park_and_fill(&store, 1);
        disk.create_reserved(Path::new("/"), 16 << 20).unwrap().link(Path::new("/film")).unwrap();
        disk.set_capacity(Path::new("/"), used(&disk) * 100 / percent);
        store.run(Task::Probe).unwrap();
        store.run(Task::Clean).unwrap();
        let reserve = Path::new(ROOT).join(".spanlog/reserve-segment");
        assert_eq!(disk.stat(&reserve).unwrap().is_some(), is_reserved, "at {percent} %");
    }
}
