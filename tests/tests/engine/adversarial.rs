//! Regression tests for bugs that were found by trying to break the store's guarantees.

use std::path::Path;
use std::sync::Arc;

use spanlog::internal::disk::{Disk, MemDisk};
use spanlog::{ErrorKind, Message, Options, QueueOffset, ReadLimits, Store};
use spanlog_tests::fault_disk::FaultDisk;
use spanlog_tests::small_store::{
    ROOT, TOPIC, append, bare_options, check, files, open, options, try_append,
};

fn plain(disk: &Arc<MemDisk>) -> Arc<dyn Disk> {
    Arc::clone(disk) as Arc<dyn Disk>
}

fn copy(disk: &MemDisk, from: &Path, to: &Path) {
    for (path, _) in files(disk, from) {
        let bytes = disk.read(&path).unwrap().unwrap();
        let target = to.join(path.strip_prefix(from).unwrap());
        disk.make_dir(target.parent().unwrap()).unwrap();
        disk.write(&target, &bytes);
    }
}

#[test]
fn eviction_by_many_threads_never_panics() {
    // The mappings were sorted by a value that other threads changed, and the sort panicked.
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options().max_maps(64)).unwrap();
    append(&store, 0..3000);
    store.wait_indexed().unwrap();
    std::thread::scope(|scope| {
        for seed in 0..4_u64 {
            let store = &store;
            scope.spawn(move || {
                let mut number = seed;
                for _ in 0..3000 {
                    number = number.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(seed + 1);
                    let from = QueueOffset::new((number >> 33) % 1000);
                    let one = ReadLimits::new().max_messages(1);
                    let batch = store.read(TOPIC, (number % 3) as u32, from, one).unwrap();
                    assert_eq!(batch.iter().next().unwrap().queue_offset(), from);
                }
            });
        }
    });
}

#[test]
fn a_copied_root_cannot_write_to_the_original_segments() {
    // Only the root was locked: both stores wrote to the same segments, and acknowledged messages
    // were lost.
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    append(&store, 0..50);
    store.close().unwrap();
    copy(&disk, Path::new(ROOT), Path::new("/copy"));
    let store = open(&disk, bare_options()).unwrap();
    let clock = Arc::new(spanlog::internal::disk::Clock::manual(1_700_000_000_000));
    let at_copy = |adopt| {
        let options = bare_options().adopt(adopt);
        Store::open_on(plain(&disk), clock.clone(), "/copy", options).unwrap_err().kind()
    };
    assert_eq!((at_copy(true), at_copy(false)), (ErrorKind::Locked, ErrorKind::Foreign));
    append(&store, 50..60);
    check(&store, 0..60);
    store.close().unwrap();
    // Even when the original was closed, the copy wrote to its segments without any warning.
    assert_eq!(at_copy(false), ErrorKind::Foreign);
    check(&open(&disk, bare_options()).unwrap(), 0..60);
}

#[test]
fn a_lost_or_corrupt_registry_is_rebuilt_with_adopt() {
    // The error recommended deleting the registry, but then the directories counted as foreign.
    for damage in [None, Some(b"garbage".as_slice())] {
        let disk = Arc::new(MemDisk::new());
        let store = open(&disk, options()).unwrap();
        append(&store, 0..50);
        store.close().unwrap();
        let registry = Path::new(ROOT).join(".spanlog/store");
        match damage {
            None => disk.lose(&registry),
            Some(bytes) => disk.write(&registry, bytes),
        }
        let refused = open(&disk, options()).unwrap_err().kind();
        assert!(matches!(refused, ErrorKind::Foreign | ErrorKind::Corrupt), "{refused}");
        check(&open(&disk, options().adopt(true)).unwrap(), 0..50);
        check(&open(&disk, bare_options()).unwrap(), 0..50);
    }
}

#[test]
fn an_interrupted_destroy_can_be_resumed() {
    // The directories that were already deleted caused an error in every later attempt.
    for nth in 1..60 {
        let mem = Arc::new(MemDisk::new());
        let faults = Arc::new(FaultDisk::new(plain(&mem)));
        append(&open(&mem, options()).unwrap(), 0..50);
        faults.fail_from(nth);
        let first = Store::destroy_on(Arc::clone(&faults) as Arc<dyn Disk>, ROOT, &Options::new());
        if first.is_err() {
            // Fails if nothing is left to destroy.
            let _ = Store::destroy_on(plain(&mem), ROOT, &Options::new());
        }
        for dir in ["/d0", "/d1", "/d2", ROOT] {
            assert_eq!(files(mem.as_ref(), Path::new(dir)), [], "stopped at {nth}: {dir}");
        }
    }
}

#[test]
fn read_detects_an_index_file_of_another_queue() {
    // Messages of the other queue were returned without an error.
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    append(&store, 0..60);
    store.close().unwrap();
    let file = |queue: u32| {
        Path::new(ROOT).join(format!("consumequeue/{TOPIC}/{queue}/00000000000000000000"))
    };
    let bytes = disk.read(&file(1)).unwrap().unwrap();
    disk.write(&file(0), &bytes);
    let store = open(&disk, options()).unwrap();
    let read = store.read(TOPIC, 0, QueueOffset::ZERO, ReadLimits::new());
    assert_eq!(read.unwrap_err().kind(), ErrorKind::Corrupt);
}

#[test]
fn readers_that_hold_every_mapping_do_not_block_appends() {
    // The next segment could not be mapped, so appends failed until a batch was released.
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options().max_maps(4)).unwrap();
    append(&store, 0..200);
    store.wait_indexed().unwrap();
    let mut held = Vec::new();
    for from in 0..60 {
        let one = ReadLimits::new().max_messages(1);
        match store.read(TOPIC, 0, QueueOffset::new(from), one) {
            Ok(batch) => held.push(batch),
            Err(error) => assert_eq!(error.kind(), ErrorKind::Full),
        }
    }
    for number in 200..300 {
        try_append(&store, number).expect("append failed");
    }
    drop(held);
    check(&store, 0..300);
}

#[test]
fn a_failed_append_creates_no_queue() {
    // A new queue was listed after its first append had failed.
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    let large = vec![7; 5000];
    assert!(store.append(&Message::new("new", 0, &large)).is_err());
    assert_eq!(store.bounds("new", 0).unwrap(), None);
    assert_eq!(store.queues().unwrap(), []);
}
