//! Appends and acknowledgements do not allocate memory after a warm-up, and a large state takes
//! little more than its length.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::time::Duration;

use spanlog::embedding::Next;
use spanlog::state::StateUpdate;
use spanlog::{
    CursorOptions, Message, Options, Queue, QueueBatch, QueueOptions, ReadLimits, Store,
};
use tempfile::TempDir;

/// The system allocator with counters of calls and bytes per thread.
struct Counting;

thread_local! {
    static CALLS: Cell<u64> = const { Cell::new(0) };
    /// The bytes that the thread has allocated and not freed, and their maximum.
    static BYTES: Cell<i64> = const { Cell::new(0) };
    static PEAK_BYTES: Cell<i64> = const { Cell::new(0) };
}

/// Adds a block, or removes it if `sign` is -1. It is rounded as by the GNU C library.
fn count_block(len: usize, sign: i64) {
    BYTES.set(BYTES.get() + sign * (len + 8).next_multiple_of(16).max(32) as i64);
    PEAK_BYTES.set(PEAK_BYTES.get().max(BYTES.get()));
}

fn count() {
    CALLS.with(|calls| calls.set(calls.get() + 1));
}

// SAFETY: every call is forwarded unchanged, and counting does not allocate.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count();
        count_block(layout.size(), 1);
        // SAFETY: the caller fulfils the same contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        count();
        count_block(layout.size(), -1);
        // SAFETY: the caller fulfils the same contract.
        unsafe { System.dealloc(block, layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, len: usize) -> *mut u8 {
        count();
        count_block(layout.size(), -1);
        count_block(len, 1);
        // SAFETY: the caller fulfils the same contract.
        unsafe { System.realloc(block, layout, len) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

const KEYS: [&str; 2] = ["order-17", "customer-4"];
const PROPERTIES: [(&str, &str); 1] = [("region", "north")];

fn message(queue: u32, body: &[u8]) -> Message<'_> {
    Message::new("orders", queue, body).tags("paid").keys(&KEYS).properties(&PROPERTIES)
}

/// Returns the number of allocator calls of this thread during `work`.
fn count_calls(work: impl FnOnce()) -> u64 {
    let before = CALLS.get();
    work();
    CALLS.get() - before
}

fn open(dir: &TempDir) -> Store {
    // A single segment is enough, because creating the next one allocates.
    Store::open(dir.path(), Options::new().segment_size(64 << 20)).expect("cannot create the store")
}

#[test]
fn allocations_are_counted() {
    assert!(count_calls(|| drop(std::hint::black_box(Box::new(1)))) >= 2);
}

#[test]
fn appends_do_not_allocate() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(&dir);
    let body = [7; 300];
    let append = |count: u32| {
        for number in 0..count {
            store.append(&message(number % 8, &body)).expect("append failed");
        }
    };
    append(1_000);
    assert_eq!(count_calls(|| append(10_000)), 0);
    store.close().expect("close failed");
}

#[test]
fn batch_appends_do_not_allocate() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(&dir);
    let body = [7; 100];
    let batches: Vec<Vec<_>> =
        (0..8).map(|queue| (0..16).map(|_| message(queue, &body)).collect()).collect();
    let append = |count: usize| {
        for number in 0..count {
            store.append_many(&batches[number % 8]).expect("append failed");
        }
    };
    append(100);
    assert_eq!(count_calls(|| append(1_000)), 0);
    store.close().expect("close failed");
}

/// Each append first copies the changes of the journal to the log. Only the key of a page of the
/// cursor needs memory, once in 32 jobs.
#[test]
fn jobs_are_put_and_acknowledged_without_allocating() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(&dir);
    let cursor = store.cursor("orders", "workers", CursorOptions::new()).unwrap();
    let process = |_| {
        let put_calls = count_calls(|| {
            store.append(&message(0, b"job")).expect("append failed");
        });
        let delivery = cursor.poll(ReadLimits::new(), Duration::MAX).expect("poll failed");
        let lease = delivery.iter().next().expect("a job").lease();
        put_calls + count_calls(|| cursor.ack(lease).expect("ack failed"))
    };
    assert!(process(0) > 0, "the first job needs memory");
    let calls: u64 = (0..3200).map(process).sum();
    assert!(calls < 1600, "{calls} calls");
    store.close().expect("close failed");
}

/// They expire, so each has a second entry. The log lacks them all, and gets them with the append.
#[test]
fn a_million_entries_of_the_state_take_less_than_300_mib() {
    let dir = tempfile::tempdir().unwrap();
    // Without threads, this one makes all allocations.
    let options = Options::new().segment_size(64 << 20).background(false);
    let store = Store::open(dir.path(), options.clone()).unwrap();
    for batch in 0..10 {
        let keys: Vec<_> = (0..100_000).map(|at| format!("result/{batch}{at:05}")).collect();
        let mut update = StateUpdate::new().ttl(Duration::from_secs(86_400));
        for key in &keys {
            update = update.set(key, Some(&[7; 150]));
        }
        store.update_state(&update).unwrap();
    }
    store.close().unwrap();
    drop(store);
    let before = BYTES.get();
    PEAK_BYTES.set(before);
    let store = Store::open(dir.path(), options).unwrap();
    assert_eq!(store.state("result/999999").unwrap().unwrap(), [7; 150]);
    store.set_state("vote", Some(b"1")).unwrap();
    store.append(&message(0, b"job")).unwrap();
    store.close().unwrap();
    let mebibytes = (PEAK_BYTES.get() - before) >> 20;
    // The rest is left for the program and the allocator.
    assert!(mebibytes < 270, "{mebibytes} MiB");
}

/// Covers many segments. They are preallocated before, which a background thread does otherwise.
#[test]
fn pushes_and_pops_do_not_allocate() {
    let dir = tempfile::tempdir().unwrap();
    let options = QueueOptions::new().background(false);
    let queue = Queue::open(dir.path(), options).expect("cannot create the queue");
    let reader = queue.reader("reader").expect("cannot create the reader");
    let mut batch = QueueBatch::new();
    let body = [7; 300];
    let mut push_and_pop = |count: u32| {
        for _ in 0..count {
            queue.push(&body).expect("append failed");
            let popped = reader.pop_into(&mut batch, 1, u64::MAX, Duration::ZERO);
            assert_eq!(popped.expect("a record"), 1);
        }
        reader.ack_up_to(batch.end().expect("a record")).expect("acknowledge failed");
    };
    (0..20).for_each(|_| push_and_pop(1_000));
    while queue.run().expect("preallocation failed") == Next::Again {}
    // Closing the file of a full segment frees three blocks.
    let calls = count_calls(|| (0..10).for_each(|_| push_and_pop(1_000)));
    assert!(calls <= 3, "{calls} calls");
    queue.close().expect("close failed");
}
