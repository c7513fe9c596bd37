//! Stores with the option `shared`. The first handle is the owner, and further ones are clients
//! even in the same process.

mod forks;
mod owner_faults;
mod owner_limits;
mod processes;
mod store;

use std::os::fd::{AsRawFd, BorrowedFd};
use std::path::Path;
use std::time::{Duration, Instant};

use spanlog::{
    Cursor, CursorOptions, ErrorKind, Message, Options, QueueOffset, ReadLimits, Result, Store,
};

const NOW: Duration = Duration::ZERO;
const LONG: Duration = Duration::from_secs(120);
const SOCKET: &str = ".spanlog/socket";

pub fn wait_until(is_met: impl Fn() -> bool) {
    let start = Instant::now();
    while !is_met() {
        assert!(start.elapsed() < LONG, "timed out");
        std::thread::sleep(Duration::from_millis(1));
    }
}

fn options() -> Options {
    Options::new().segment_size(1 << 20).shared(true).owner_timeout(LONG)
}

fn open(root: impl AsRef<Path>) -> Store {
    Store::open(root, options()).unwrap()
}

fn workers(store: &Store) -> Cursor {
    let options = CursorOptions::new().visibility(Duration::from_secs(3600));
    store.cursor("jobs", "workers", options).unwrap()
}

fn put(store: &Store, body: &str) -> u64 {
    store.append(&Message::new("jobs", 0, body.as_bytes())).unwrap().queue_offset.get()
}

/// Takes a job, and returns its offset and attempt.
fn take(cursor: &Cursor, timeout: Duration) -> Option<(u64, u32)> {
    lease(cursor, timeout).map(|(lease, attempt)| (lease.offset.get(), attempt))
}

/// Takes a job, and returns its lease and attempt.
fn lease(cursor: &Cursor, timeout: Duration) -> Option<(spanlog::Lease, u32)> {
    let delivery = cursor.poll(ReadLimits::new().max_messages(1).max_bytes(1), timeout).unwrap();
    delivery.iter().next().map(|job| (job.lease(), job.attempt()))
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

fn bodies(store: &Store) -> Vec<String> {
    let all = ReadLimits::new().max_messages(usize::MAX).max_bytes(u64::MAX);
    let batch = store.read("jobs", 0, QueueOffset::ZERO, all).unwrap();
    batch.iter().map(|job| text(job.decode_verified().unwrap().stored_body())).collect()
}

fn kind<T>(outcome: Result<T>) -> ErrorKind {
    outcome.err().expect("expected an error").kind()
}

fn is_readable(descriptor: BorrowedFd<'_>, timeout: Duration) -> bool {
    let mut asked = libc::pollfd { fd: descriptor.as_raw_fd(), events: libc::POLLIN, revents: 0 };
    // SAFETY: `asked` is a single structure that outlives the call.
    unsafe { libc::poll(&raw mut asked, 1, timeout.as_millis() as i32) == 1 }
}
