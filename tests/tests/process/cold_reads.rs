//! Bytes that reads load from a device if the store is not cached. The test has an ext4 file
//! system of its own. Requires root; skipped otherwise.

use std::collections::BTreeSet;
use std::fs;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use spanlog::read::KeyQuery;
use spanlog::{Batch, Message, Options, QueueOffset, ReadLimits, Store};
use spanlog_tests::mounts::{Kind, Mount, mounted};

const PAGE_BYTES: u64 = 4096;
const BODY: [u8; 1024] = [7; 1024];

/// Number of messages of the topic "rare". Each is followed by this many of the topic "dense".
const RARE: usize = 8;
const DENSE: usize = 32;
const DENSE_BYTES: usize = 16 * 1024;

fn options() -> Options {
    let options = Options::new().segment_size(16 << 20).queue_file_size(20_000);
    options.index_slots(Some(1000)).index_entries(Some(1000)).background(false)
}

fn fill(store: &Store) {
    let dense = vec![1; DENSE_BYTES];
    for _ in 0..RARE {
        store.append(&Message::new("rare", 0, &BODY).keys(&["key"])).unwrap();
        store.append_many(&vec![Message::new("dense", 0, &dense); DENSE]).unwrap();
    }
    store.wait_indexed().unwrap();
    store.wait_keys_indexed().unwrap();
    store.flush().unwrap();
}

/// Removes the log from the page cache, as a lack of memory would.
fn evict(log: &Path) {
    for line in fs::read_to_string("/proc/self/maps").unwrap().lines() {
        if line.contains(log.to_str().unwrap()) {
            let mut ends = line.split(['-', ' ']).map(|end| usize::from_str_radix(end, 16));
            let start = ends.next().unwrap().unwrap();
            let len = ends.next().unwrap().unwrap() - start;
            // SAFETY: these are pages of a shared file mapping, so their contents are kept.
            assert_eq!(unsafe { libc::madvise(start as *mut _, len, libc::MADV_DONTNEED) }, 0);
        }
    }
    for entry in fs::read_dir(log).unwrap() {
        let file = fs::File::open(entry.unwrap().path()).unwrap();
        // SAFETY: the descriptor is open, and the call accesses no memory.
        let status =
            unsafe { libc::posix_fadvise(file.as_raw_fd(), 0, 0, libc::POSIX_FADV_DONTNEED) };
        assert_eq!(status, 0);
    }
}

/// Returns the bytes that this thread has requested from devices.
fn loaded_bytes() -> u64 {
    let text = fs::read_to_string("/proc/thread-self/io").unwrap();
    text.lines().find_map(|line| line.strip_prefix("read_bytes: ")).unwrap().parse().unwrap()
}

/// Asserts that `read` loads at most twice the pages of the records that it returns.
fn check_cold(store: &Store, what: &str, read: impl Fn() -> Batch) {
    // The pages of this program are loaded too, when they are first used.
    let batch = read();
    let pages = batch.iter().flat_map(|stored| {
        let start = stored.position().get();
        start / PAGE_BYTES..(start + stored.bytes().len() as u64).div_ceil(PAGE_BYTES)
    });
    let needed = pages.collect::<BTreeSet<_>>().len() as u64 * PAGE_BYTES;
    assert!(needed > 0, "{what}: nothing was found");
    let measure = |_| {
        evict(&store.root().join("commitlog"));
        let before = loaded_bytes();
        assert!(read().iter().all(|stored| stored.decode_verified().is_ok()));
        loaded_bytes() - before
    };
    // The read-ahead of the recovery cannot be evicted while it is running, and may start more.
    let loaded = (0..3).map(measure).min().unwrap();
    assert!(loaded <= 2 * needed, "{what}: loaded {loaded} bytes for {needed}");
}

fn check_all(store: &Store) {
    let read = |topic, max_messages| {
        let limits = ReadLimits::new().max_messages(max_messages);
        store.read(topic, 0, QueueOffset::new(1), limits).unwrap()
    };
    check_cold(store, "rare topic", || read("rare", RARE));
    check_cold(store, "one message", || read("dense", 1));
    check_cold(store, "dense topic", || read("dense", DENSE));
    check_cold(store, "key", || store.query("rare", "key", &KeyQuery::new()).unwrap());
}

#[test]
fn on_linux_a_cold_read_loads_at_most_twice_the_pages_of_its_records() {
    let home = tempfile::tempdir().unwrap();
    let mount = Mount::image(&home.path().join("disk"), Kind::Ext4, 128 << 20);
    let Some(mount) = mounted("cold_reads", mount) else { return };
    let root = mount.dir().join("store");
    let store = Store::open(&root, options()).unwrap();
    fill(&store);
    check_all(&store);
    store.close().unwrap();
    check_all(&Store::open(&root, options()).unwrap());
    check_all(&Store::open(&root, options().read_only(true)).unwrap());
}

/// Returns the number of reads that the device of `path` has completed.
fn device_requests(path: &Path) -> u64 {
    let device = fs::metadata(path).unwrap().dev();
    let name =
        format!("/sys/dev/block/{}:{}/stat", libc::major(device as _), libc::minor(device as _));
    fs::read_to_string(name).unwrap().split_whitespace().next().unwrap().parse().unwrap()
}

#[test]
fn on_linux_one_request_loads_many_messages_of_a_queue_among_sixteen() {
    const COUNT: u64 = 640;
    let home = tempfile::tempdir().unwrap();
    let mount = Mount::image(&home.path().join("disk"), Kind::Ext4, 128 << 20);
    let Some(mount) = mounted("cold_reads", mount) else { return };
    let store = Store::open(mount.dir().join("store"), options().key_index(false)).unwrap();
    for number in 0..16 * COUNT as u32 {
        store.append(&Message::new("orders", number % 16, &BODY)).unwrap();
    }
    store.wait_indexed().unwrap();
    store.flush().unwrap();
    evict(&store.root().join("commitlog"));
    let before = device_requests(store.root());
    let limits = ReadLimits::new().max_messages(COUNT as usize);
    assert_eq!(store.read("orders", 0, QueueOffset::ZERO, limits).unwrap().len() as u64, COUNT);
    let requests = device_requests(store.root()) - before;
    // Some devices take no more than 128 KiB at once.
    assert!((1..COUNT / 5).contains(&requests), "{requests} requests");
}

#[test]
fn on_linux_a_scrub_reads_the_device_and_leaves_the_cache_as_it_is() {
    let home = tempfile::tempdir().unwrap();
    let mount = Mount::image(&home.path().join("disk"), Kind::Ext4, 128 << 20);
    let Some(mount) = mounted("cold_reads", mount) else { return };
    let store = Store::open(mount.dir().join("store"), options()).unwrap();
    fill(&store);
    let loads_the_log = |work: &dyn Fn()| {
        let before = loaded_bytes();
        work();
        loaded_bytes() - before >= (RARE * DENSE * DENSE_BYTES) as u64 / 2
    };
    let scrub = || assert_eq!(store.scrub().unwrap().damaged_bytes, 0);
    let all = ReadLimits::new().max_messages(RARE * DENSE).max_bytes(16 << 20);
    let read = || drop(store.read("dense", 0, QueueOffset::ZERO, all).unwrap());
    assert!(loads_the_log(&scrub) && !loads_the_log(&read));
    evict(&store.root().join("commitlog"));
    assert!(loads_the_log(&scrub) && loads_the_log(&read));
}
