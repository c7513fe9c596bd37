//! The disk usage of new stores: the default segment length, and the growth of the first segment.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use spanlog::config::{OnDamage, Role};
use spanlog::embedding::{Next, Task};
use spanlog::internal::disk::{Clock, Disk, MemDisk, OsDisk};
use spanlog::repair::{StoreCopy, Verification};
use spanlog::{
    CursorOptions, Durability, ErrorKind, Message, Options, Queue, QueueOffset, QueueOptions,
    ReadLimits, Receipt, Result, Store,
};
use spanlog_tests::fault_disk::{Failure, FaultDisk, Operation};
use spanlog_tests::mounts::{Kind, Mount, mounted};
use spanlog_tests::small_store::{NOW_MS, ROOT, TOPIC, open};

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

/// tmpfs, and the file systems on images.
const KINDS: [Option<Kind>; 4] = [None, Some(Kind::Ext4), Some(Kind::Ext2), Some(Kind::Btrfs)];

fn mount(dir: &Path, kind: Option<Kind>, bytes: u64) -> Option<Mount> {
    println!("{kind:?} of {bytes} bytes");
    let dir = dir.join("disk");
    let image = |kind| Mount::image(&dir, kind, bytes);
    mounted("new stores", kind.map_or_else(|| Mount::tmpfs(&dir, bytes), image))
}

fn memory(bytes: u64) -> Arc<MemDisk> {
    let disk = MemDisk::new();
    disk.set_capacity(Path::new("/"), bytes);
    Arc::new(disk)
}

fn defaults() -> Options {
    Options::new().background(false)
}

fn with_log_in(log: &Path) -> Options {
    defaults().segment_size(32 * MIB).directory(log).key_index(false)
}

fn run_tasks(store: &Store) {
    for task in Task::ALL {
        while store.run(task).unwrap() == Next::Again {}
    }
}

/// Ten messages fit in the first increment.
fn body(number: u64) -> Vec<u8> {
    vec![number as u8 | 128; 400_000]
}

fn append(store: &Store, number: u64) -> Result<Receipt> {
    store.append(&Message::new(TOPIC, 0, &body(number)))
}

fn append_all(store: &Store, numbers: std::ops::Range<u64>) {
    for number in numbers {
        append(store, number).unwrap();
    }
}

/// Returns keys whose slots are spread over the index file.
fn key(number: u64) -> String {
    fastrand::Rng::with_seed(number).u64(..).to_string()
}

fn append_with_keys(store: &Store, numbers: std::ops::Range<u64>) {
    for number in numbers {
        store.append(&Message::new(TOPIC, 0, b"tea").keys(&[&key(number)])).unwrap();
    }
    store.wait_indexed().unwrap();
    store.wait_keys_indexed().unwrap();
    run_tasks(store);
}

/// Checks all messages, and returns their number.
fn count(store: &Store) -> u64 {
    store.wait_indexed().unwrap();
    let end = store.bounds(TOPIC, 0).unwrap().map_or(0, |bounds| bounds.max.get());
    let one = ReadLimits::new().max_messages(1);
    for number in 0..end {
        let batch = store.read(TOPIC, 0, QueueOffset::new(number), one).unwrap();
        let stored = batch.iter().next().unwrap();
        assert!(stored.decode_verified().unwrap().stored_body() == body(number));
    }
    end
}

#[test]
fn segment_length_depends_on_the_smallest_disk() {
    let len = |disk: &Arc<MemDisk>, options| open(disk, options).unwrap().options().segment_size;
    for (size, expected) in
        [(64, 8), (511, 8), (512, 16), (32_767, 512), (32_768, 1024), (1 << 30, 1024)]
    {
        assert_eq!(len(&memory(size * MIB), defaults()), expected * MIB, "{size} MiB");
    }
    assert_eq!(len(&memory(GIB), defaults().max_body(32 * MIB)), 64 * MIB);
    assert_eq!(len(&memory(GIB), defaults().segment_size(GIB)), GIB);

    let disk = memory(100 * GIB);
    disk.set_capacity(Path::new("/b"), GIB);
    assert_eq!(len(&disk, defaults().directory("/a").directory("/b")), 32 * MIB);
    disk.set_capacity(Path::new("/b"), 100 * GIB);
    assert_eq!(len(&disk, defaults()), 32 * MIB, "an existing store keeps its length");

    let broker = memory(4 * GIB);
    broker.make_dir(Path::new(ROOT)).unwrap();
    broker.write(&Path::new(ROOT).join("checkpoint"), &[0; 4096]);
    assert_eq!(len(&broker, defaults()), GIB, "the store of a broker without messages");
}

/// Creating, reserving and mapping a file would stop the appender for milliseconds.
#[test]
fn a_fast_appender_only_links_the_next_segment() {
    let disk = Arc::new(FaultDisk::new(memory(GIB)));
    let store = open(&disk, defaults().segment_size(16 * MIB).key_index(false)).unwrap();
    let slow = [Operation::Create, Operation::Reserve, Operation::Map, Operation::SyncDir];
    let calls = || slow.map(|operation| disk.count(operation));
    let mut rolls = 0;
    for number in 0..130 {
        while store.run(Task::Prepare).unwrap() == Next::Again {}
        let before = calls();
        let position = append(&store, number).unwrap().position.get();
        if position > 0 && position.is_multiple_of(16 * MIB) {
            assert_eq!(calls(), before, "the roll at {position}");
            rolls += 1;
        }
    }
    assert_eq!(rolls, 3);
}

#[test]
fn first_messages_and_first_record_take_at_most_16_mib() {
    let small = [(None, 64 * MIB), (Some(Kind::Ext4), 64 * MIB), (Some(Kind::Btrfs), 256 * MIB)];
    for (kind, size) in small.into_iter().chain([(None, 40 * GIB), (Some(Kind::Ext4), 40 * GIB)]) {
        let dir = tempfile::tempdir().unwrap();
        let Some(disk) = mount(dir.path(), kind, size) else { continue };
        let used = || {
            // btrfs counts blocks when it commits them, which a remount does.
            disk.remount("rw").unwrap();
            OsDisk::new().space(disk.dir()).unwrap().used
        };
        let check = |before: u64| {
            let taken = used() - before;
            assert!((4 * MIB..=16 * MIB).contains(&taken), "{taken} bytes");
        };
        let before = used();
        for round in 0..3 {
            let store = Store::open(disk.dir().join("store"), defaults()).unwrap();
            let cursor = store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap();
            if round == 0 {
                append_with_keys(&store, 0..1);
                assert_eq!(cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap().len(), 1);
                cursor.ack_up_to(0, QueueOffset::new(1)).unwrap();
            }
            append_with_keys(&store, 1 + round * 30..31 + round * 30);
            run_tasks(&store);
            check(before);
            store.close().unwrap();
        }
        let before = used();
        for _ in 0..3 {
            let queue =
                Queue::open(disk.dir().join("queue"), QueueOptions::new().background(false))
                    .unwrap();
            queue.push(b"tea").unwrap();
            while queue.run().unwrap() == Next::Again {}
            check(before);
            queue.close().unwrap();
        }
    }
}

#[test]
fn growing_segment_is_mapped_and_takes_space_in_proportion() {
    let disk = Arc::new(FaultDisk::new(memory(2 * GIB)));
    let store = open(&disk, defaults().key_index(false)).unwrap();
    for number in 0..70 {
        let end = append(&store, number).unwrap().end.get();
        run_tasks(&store);
        assert!(disk.space(Path::new("/")).unwrap().used <= end * 3 / 2 + 9 * MIB);
    }
    // A writer uses the mapping once it has proved to be fast.
    append_all(&store, 70..95);
    let writes = disk.count(Operation::WriteAt);
    append(&store, 95).unwrap();
    assert_eq!(disk.count(Operation::WriteAt), writes);
    assert_eq!(count(&store), 96);
}

#[test]
fn appends_and_the_background_thread_grow_the_same_segment() {
    let dir = tempfile::tempdir().unwrap();
    let Some(disk) = mount(dir.path(), None, GIB) else { return };
    let store = Store::open(disk.dir(), Options::new()).unwrap();
    append_all(&store, 0..100);
    assert_eq!(count(&store), 100);
}

#[test]
fn segment_longer_than_the_disk_is_refused_at_once() {
    let store = open(&memory(16 * MIB), defaults().segment_size(32 * MIB)).unwrap();
    assert_eq!(append(&store, 0).unwrap_err().kind(), ErrorKind::Full);
}

#[test]
fn default_store_keeps_taking_the_longest_messages_on_a_small_disk() {
    let dir = tempfile::tempdir().unwrap();
    let Some(disk) = mount(dir.path(), None, 64 * MIB) else { return };
    let body = vec![1; defaults().max_body as usize];
    for _ in 0..20 {
        // The first round of cleaning is due when the store is opened.
        let store = Store::open(disk.dir(), defaults()).unwrap();
        store.run(Task::Clean).unwrap();
        store.run(Task::Probe).unwrap();
        store.append(&Message::new(TOPIC, 0, &body)).unwrap();
        store.close().unwrap();
    }
}

#[test]
fn waiting_for_space_ends_when_the_segment_can_grow() {
    let disk = memory(GIB);
    let store = open(&disk, defaults()).unwrap();
    append_all(&store, 0..10);
    disk.set_capacity(Path::new("/"), 7 * MIB);
    assert_eq!(append(&store, 10).unwrap_err().kind(), ErrorKind::Full);
    for (size, has_space) in [(7 * MIB, false), (12 * MIB, true)] {
        disk.set_capacity(Path::new("/"), size);
        store.run(Task::Probe).unwrap();
        assert_eq!(store.wait_space(Duration::ZERO).unwrap(), has_space);
    }
    append(&store, 10).unwrap();
    assert_eq!(count(&store), 11);
}

#[test]
fn full_disk_stops_growth_with_an_error() {
    let modes = |kind| [(kind, Durability::default()), (kind, Durability::Group)];
    for (kind, durability) in KINDS.into_iter().flat_map(modes) {
        let dir = tempfile::tempdir().unwrap();
        let size = if kind == Some(Kind::Btrfs) { 128 * MIB } else { 48 * MIB };
        let Some(disk) = mount(dir.path(), kind, size) else { continue };
        let options = with_log_in(&disk.dir().join("log")).durability(durability);
        let open =
            |options: &Options| Store::open(dir.path().join("root"), options.clone()).unwrap();
        let store = open(&options);
        append(&store, 0).unwrap();
        let follower = open(&options.clone().read_only(true));
        let ballast = disk.fill();
        let refusal = |number| {
            store.run(Task::Prepare).unwrap();
            Some((number, append(&store, number).err()?))
        };
        let (next, error) = (1..).find_map(refusal).unwrap();
        assert_eq!(error.kind(), ErrorKind::Full, "{error}");
        follower.refresh().unwrap();
        assert_eq!((count(&store), count(&follower)), (next, next));
        store.close().unwrap();
        let store = open(&options);
        assert_eq!(count(&store), next);
        fs::remove_file(ballast).unwrap();
        // btrfs frees the blocks when it commits the deletion, which a remount does.
        disk.remount("rw").unwrap();
        disk.wait_for_space(16 * MIB);
        store.run(Task::Probe).unwrap();
        append_all(&store, next..next + 10);
        assert_eq!(count(&store), next + 10);
    }
}

fn verify(root: &Path) {
    let mut verification = Verification::new(root, &Options::new()).unwrap();
    verification.run().unwrap();
    assert!(verification.is_sound(), "{:?}", verification.findings());
}

#[test]
fn recovery_reads_no_hole_of_a_full_tmpfs() {
    let dir = tempfile::tempdir().unwrap();
    let Some(disk) = mount(dir.path(), None, 40 * MIB) else { return };
    let root = dir.path().join("root");
    let log = disk.dir().join("log");
    let store = Store::open(&root, with_log_in(&log)).unwrap();
    append(&store, 0).unwrap();
    store.close().unwrap();
    // The head of a torn record whose end would be in the hole.
    let path = log.join("0".repeat(20));
    let file = fs::File::options().read(true).write(true).open(path).unwrap();
    let mut head = [0; 200];
    file.read_exact_at(&mut head, 0).unwrap();
    file.write_all_at(&head, 4 * MIB - 200).unwrap();
    fs::write(root.join("abort"), "").unwrap();
    drop(disk.fill());
    let store = Store::open(&root, with_log_in(&log)).unwrap();
    drop(disk.fill());
    assert_eq!(count(&store), 1);
    store.close().unwrap();
    verify(&root);
}

#[test]
fn log_continues_on_another_disk_if_the_segment_cannot_grow() {
    let dir = tempfile::tempdir().unwrap();
    let Some(disk) = mount(dir.path(), None, 40 * MIB) else { return };
    let root = dir.path().join("root");
    let options = with_log_in(&disk.dir().join("log")).directory(dir.path().join("other"));
    let store = Store::open(&root, options.clone()).unwrap();
    append_all(&store, 0..10);
    drop(disk.fill());
    assert_eq!(append(&store, 10).unwrap().position.get(), 32 * MIB);
    assert_eq!(count(&store), 11);
    // Without a key index, a query walks over the padding.
    assert!(store.query(TOPIC, "key", &Default::default()).unwrap().is_empty());
    store.close().unwrap();
    verify(&root);
    fs::remove_dir_all(root.join("consumequeue")).unwrap();
    assert_eq!(count(&Store::open(&root, options).unwrap()), 11);
}

#[test]
fn search_after_corruption_reads_no_hole_of_a_full_tmpfs() {
    let dir = tempfile::tempdir().unwrap();
    let Some(disk) = mount(dir.path(), None, 40 * MIB) else { return };
    let log = disk.dir().join("log");
    let options = with_log_in(&log).directory(dir.path().join("other")).on_damage(OnDamage::Skip);
    let store = Store::open(dir.path().join("root"), options).unwrap();
    append_all(&store, 0..10);
    append_with_keys(&store, 0..1);
    drop(disk.fill());
    append_all(&store, 10..21);
    store.wait_indexed().unwrap();
    let file = fs::File::options().write(true).open(log.join("0".repeat(20))).unwrap();
    file.write_all_at(b"junk", 4).unwrap();
    assert_eq!(store.query(TOPIC, &key(0), &Default::default()).unwrap().len(), 1);
}

/// Regression test: the hole was loaded, so the whole segment counted as unreadable.
#[test]
fn a_corrupt_size_costs_one_record_of_a_sparse_segment() {
    for size in [20 * MIB as i32, i32::MAX] {
        let dir = tempfile::tempdir().unwrap();
        let Some(disk) = mount(dir.path(), None, 40 * MIB) else { return };
        let root = dir.path().join("root");
        let log = disk.dir().join("log");
        let store = Store::open(&root, with_log_in(&log)).unwrap();
        append_all(&store, 0..5);
        store.close().unwrap();
        let file = fs::File::options().write(true).open(log.join("0".repeat(20))).unwrap();
        file.write_all_at(&size.to_be_bytes(), 0).unwrap();
        drop(disk.fill());
        let mut verification = Verification::new(&root, &Options::new()).unwrap();
        verification.run().unwrap();
        assert_eq!(verification.report().records, 4, "{:?}", verification.findings());
    }
}

#[test]
fn recovery_from_a_failed_flush_does_not_fill_the_hole_after_a_padding() {
    let memory = memory(GIB);
    memory.set_capacity(Path::new("/a"), 48 * MIB);
    memory.set_capacity(Path::new("/b"), 48 * MIB);
    let disk = Arc::new(FaultDisk::new(memory.clone()));
    let options = with_log_in(Path::new("/a")).directory("/b");
    let store = open(&disk, options.clone()).unwrap();
    append_all(&store, 0..10);
    memory.set_capacity(Path::new("/a"), 7 * MIB);
    assert_eq!(append(&store, 10).unwrap().position.get(), 32 * MIB);
    // No directory has room for a failover.
    memory.set_capacity(Path::new("/b"), 20 * MIB);
    disk.fail_nth(Operation::Sync, 1, Failure::Io);
    store.flush().unwrap_err();
    drop(store);
    let _store = open(&disk, options.clone()).unwrap();
    assert_eq!(count(&open(&Arc::new(memory.crash(&mut || false)), options).unwrap()), 11);
}

#[test]
fn key_index_is_mapped_only_for_many_entries() {
    let dir = tempfile::tempdir().unwrap();
    let Some(mount) = mount(dir.path(), Some(Kind::Ext4), 8 * GIB) else { return };
    for numbers in [0..100, 100..5100, 5100..5200] {
        let disk = Arc::new(FaultDisk::new(Arc::new(OsDisk::new())));
        let clock = Arc::new(Clock::manual(NOW_MS));
        let store = Store::open_on(disk.clone(), clock, mount.dir(), defaults()).unwrap();
        append_with_keys(&store, numbers.clone());
        // Each message has two entries, and takes four writes unless the file is mapped.
        let is_mapped = disk.count(Operation::WriteAt) < 4 * numbers.clone().count() as u64;
        assert_eq!(is_mapped, numbers.start == 100);
        for number in 0..numbers.end {
            assert_eq!(store.query(TOPIC, &key(number), &Default::default()).unwrap().len(), 1);
        }
        store.close().unwrap();
        verify(mount.dir());
    }
}

#[test]
fn growing_segment_moves_off_a_failed_disk() {
    for durability in [Durability::default(), Durability::Group] {
        let disk = Arc::new(FaultDisk::new(memory(GIB)));
        let options = defaults().directory("/a").directory("/b").durability(durability);
        let store = open(&disk, options.clone()).unwrap();
        append(&store, 0).unwrap();
        disk.fail_nth(Operation::Sync, 1, Failure::Io);
        append(&store, 1).unwrap();
        store.flush().unwrap();
        append_all(&store, 2..25);
        store.close().unwrap();
        assert!(disk.list(Path::new("/a")).unwrap().is_empty());
        assert_eq!(count(&open(&disk, options).unwrap()), 25);
    }
}

#[test]
fn crash_at_any_operation_of_growth_loses_no_durable_message() {
    let options = || defaults().key_index(false);
    for nth in 0.. {
        let memory = memory(256 * MIB);
        let mut rng = fastrand::Rng::with_seed(nth);
        let disk = Arc::new(FaultDisk::new(memory.clone()));
        let store = open(&disk, options()).unwrap();
        disk.fail_from(nth);
        let is_durable =
            |&number: &u64| store.append_durable(&Message::new(TOPIC, 0, &body(number))).is_ok();
        let durable = (0..11).take_while(is_durable).count() as u64;
        for after in [memory.kill(), memory.crash(&mut || rng.bool())] {
            let store = open(&Arc::new(after), options()).unwrap();
            let found = count(&store);
            assert!((durable..=durable + 1).contains(&found), "operation {nth}");
            append_all(&store, found..12);
            assert_eq!(count(&store), 12);
        }
        if disk.fired().is_empty() {
            return assert_eq!(durable, 11);
        }
    }
}

#[test]
fn small_store_stays_small_when_its_segments_end_early_or_are_copied() {
    let disk = Arc::new(FaultDisk::new(memory(100 * GIB)));
    let options = || defaults().segment_size(128 * MIB).cold_after(Duration::ZERO).move_rate(0);
    let check_small = |step: &str| {
        let used = disk.space(Path::new("/")).unwrap().used;
        assert!(used < 64 * MIB, "{used} bytes after {step}");
    };
    let store = open(&disk, options().directory("/a:/b:/c:/d")).unwrap();
    append(&store, 0).unwrap();
    store.drain("/a").unwrap();
    append(&store, 1).unwrap();
    run_tasks(&store);
    check_small("draining");

    append(&store, 2).unwrap();
    let last = || store.segments().unwrap().pop().unwrap().path;
    let failed = last();
    disk.fail_nth(Operation::Sync, 1, Failure::Io);
    store.flush().unwrap();
    assert_ne!(last(), failed);
    append_all(&store, 3..12);
    check_small("a failover");

    store.set_role("/a", Role::Cold).unwrap();
    run_tasks(&store);
    store.rebalance().unwrap();
    assert_eq!(count(&store), 12);
    check_small("moving");

    store.trim(store.watermarks().unwrap().appended).unwrap();
    let clock = Arc::new(Clock::manual(NOW_MS));
    let backup = Store::open_on(Arc::clone(&disk) as _, clock, "/backup", options()).unwrap();
    let mut copy = StoreCopy::new(&store, &backup).unwrap();
    while copy.step().unwrap().is_some() {}
    check_small("copying a trimmed store");
}

#[test]
fn a_failed_opening_leaves_nothing() {
    let mem = Arc::new(MemDisk::new());
    mem.make_dir(Path::new("/disk")).unwrap();
    mem.set_read_only(Path::new("/disk"), true);
    open(&mem, defaults().directory("/first").directory("/disk/second")).unwrap_err();
    assert_eq!(mem.list(Path::new("/")).unwrap().len(), 1);
}

#[test]
fn a_locked_directory_leaves_only_what_existed_before() {
    let top = tempfile::tempdir().unwrap();
    let [root, new, empty, locked] =
        ["new/root", "new/disk/log", "empty", "locked"].map(|name| top.path().join(name));
    fs::create_dir(&empty).unwrap();
    fs::create_dir(&locked).unwrap();
    let _lock = OsDisk::for_store(top.path().join("other")).unwrap().lock(&locked).unwrap();
    let check = |kind| {
        assert_eq!(kind, ErrorKind::Locked);
        assert_eq!(fs::read_dir(top.path()).unwrap().count(), 2);
        assert!(empty.exists() && locked.exists());
    };
    let directories = [&new, &empty, &locked];
    for is_shared in [false, true] {
        let options =
            directories.into_iter().fold(Options::new().shared(is_shared), Options::directory);
        check(Store::open(&root, options).unwrap_err().kind());
    }
    let options = directories.into_iter().fold(QueueOptions::new(), QueueOptions::directory);
    check(Queue::open(&root, options).unwrap_err().kind());
}

#[test]
fn a_failed_opening_takes_no_directory_from_another_store() {
    let mem = Arc::new(MemDisk::new());
    let disk = Arc::new(FaultDisk::new(mem.clone()));
    let options = defaults().directory("/a").directory("/b");
    let pause = disk.pause(Operation::Lock);
    std::thread::scope(|scope| {
        let late = scope.spawn(|| open(&disk, options.clone()).unwrap_err());
        pause.wait();
        let clock = Arc::new(Clock::manual(NOW_MS));
        drop(Store::open_on(mem.clone(), clock, "/other", options.clone()).unwrap());
        pause.wait();
        assert_eq!(late.join().unwrap().kind(), ErrorKind::Foreign);
    });
    let exists = |path| mem.stat(Path::new(path)).unwrap().is_some();
    assert!(exists("/a") && exists("/b") && !exists(ROOT));
}
