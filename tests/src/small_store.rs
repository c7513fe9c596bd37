//! A small store for tests that corrupt, fill or interrupt it: three directories, segments of 4
//! KiB, one topic with three queues, and numbered messages.

use std::path::Path;
use std::sync::Arc;

use spanlog::internal::disk::{Clock, Disk, MemDisk};
use spanlog::read::ReadStatus;
use spanlog::{Error, Message, Options, QueueOffset, ReadLimits, Receipt, Store};

/// The root directory.
pub const ROOT: &str = "/store";

/// The only topic.
pub const TOPIC: &str = "orders";

/// Message `n` goes to queue `n % QUEUES`.
pub const QUEUES: u32 = 3;

/// The time of the clock, in milliseconds since 1970.
pub const NOW_MS: i64 = 1_700_000_000_000;

/// Returns the store's options without directories; an existing store remembers its own.
#[must_use]
pub fn bare_options() -> Options {
    Options::new().segment_size(4096).queue_file_size(400).checkpoint_bytes(0).background(false)
}

/// Returns the store's options with its directories.
#[must_use]
pub fn options() -> Options {
    bare_options().directory("/d0").directory("/d1").directory("/d2")
}

/// Returns a clock that stands still at [`NOW_MS`].
#[must_use]
pub fn fixed_clock() -> Arc<Clock> {
    Arc::new(Clock::manual(NOW_MS))
}

/// Opens the store on `disk`.
pub fn open(disk: &Arc<impl Disk + 'static>, options: Options) -> Result<Store, Error> {
    open_at(disk, options, NOW_MS)
}

/// Opens the store on `disk`, with the clock set to `now_ms`.
pub fn open_at(
    disk: &Arc<impl Disk + 'static>,
    options: Options,
    now_ms: i64,
) -> Result<Store, Error> {
    let disk: Arc<dyn Disk> = Arc::clone(disk) as Arc<_>;
    Store::open_on(disk, Arc::new(Clock::manual(now_ms)), ROOT, options)
}

/// Returns the body of message `number`: 30 to 230 bytes.
#[must_use]
pub fn body(number: u32) -> String {
    let filler = "abcdefghij".repeat((number % 21) as usize);
    format!("message {number:8} {filler}")
}

/// Appends message `number`.
pub fn try_append(store: &Store, number: u32) -> Result<Receipt, Error> {
    store.append(&Message::new(TOPIC, number % QUEUES, body(number).as_bytes()))
}

/// Appends messages and panics if one is refused.
pub fn append(store: &Store, numbers: std::ops::Range<u32>) {
    for number in numbers {
        try_append(store, number).expect("append failed");
    }
}

/// Returns the numbers of all messages that can be read from a queue, verified and in order.
pub fn numbers(store: &Store, queue: u32) -> Result<Vec<u32>, Error> {
    let mut numbers = Vec::new();
    let mut from =
        store.bounds(TOPIC, queue).unwrap().map_or(QueueOffset::ZERO, |bounds| bounds.min);
    loop {
        let batch = store.read(TOPIC, queue, from, ReadLimits::new())?;
        if !matches!(batch.status(), ReadStatus::Found | ReadStatus::Removed) {
            return Ok(numbers);
        }
        for stored in &batch {
            numbers.push(number_in(stored.decode_verified()?.stored_body()));
        }
        assert!(batch.next() > from, "read made no progress");
        from = batch.next();
    }
}

/// Asserts that exactly the `expected` messages can be read.
pub fn check(store: &Store, expected: std::ops::Range<u32>) {
    store.wait_indexed().expect("wait_indexed failed");
    for queue in 0..QUEUES {
        let in_queue: Vec<_> = expected.clone().filter(|number| number % QUEUES == queue).collect();
        assert_eq!(numbers(store, queue).expect("read failed"), in_queue, "queue {queue}");
    }
}

/// Returns the files below a directory with their lengths, sorted by path.
#[must_use]
pub fn files(disk: &dyn Disk, dir: &Path) -> Vec<(std::path::PathBuf, u64)> {
    let mut found = Vec::new();
    for entry in disk.list(dir).unwrap_or_default() {
        let path = dir.join(&entry.name);
        match entry.kind {
            spanlog::internal::disk::EntryKind::Directory => found.extend(files(disk, &path)),
            _ => found.push((path, entry.len)),
        }
    }
    found.sort();
    found
}

/// The result of reading a damaged store.
#[derive(Debug, Default)]
pub struct Survivors {
    /// The numbers of the intact messages, ascending.
    pub numbers: Vec<u32>,
    /// The errors returned for the others.
    pub errors: Vec<Error>,
}

/// Reads every queue from start to end and continues past errors. Panics if a message is corrupt
/// and no error was returned for it.
#[must_use]
pub fn survivors(store: &Store) -> Survivors {
    let mut found = Survivors::default();
    for queue in 0..QUEUES {
        survivors_of(store, queue, &mut found);
    }
    found.numbers.sort_unstable();
    found
}

fn survivors_of(store: &Store, queue: u32, found: &mut Survivors) {
    let Some(bounds) = store.bounds(TOPIC, queue).unwrap() else { return };
    let mut from = bounds.min;
    while from < bounds.max {
        match store.read(TOPIC, queue, from, ReadLimits::new()) {
            Ok(batch) => {
                for stored in &batch {
                    match stored.decode_verified() {
                        Ok(view) => found.numbers.push(number_in(view.stored_body())),
                        Err(error) => found.errors.push(error),
                    }
                }
                assert!(batch.next() > from, "read made no progress: {:?}", batch.status());
                from = batch.next();
            }
            Err(error) => {
                found.errors.push(error);
                from += 1;
            }
        }
    }
}

/// Returns the number in a body. Panics if the body is corrupt.
fn number_in(bytes: &[u8]) -> u32 {
    let text = String::from_utf8_lossy(bytes);
    let number = text.split_whitespace().nth(1).and_then(|word| word.parse().ok());
    let number = number.unwrap_or_else(|| panic!("undetected corruption: {text}"));
    assert_eq!(text, body(number), "undetected corruption");
    number
}

/// Lets scheduled rounds of cleaning delete expired segments at any hour.
pub fn cleaning_all_day(options: Options) -> Options {
    let hours: Vec<_> = (0..24).map(|hour| hour.to_string()).collect();
    options.delete_hours(hours.join(";").parse().unwrap())
}

/// Removes the files from which the next opening could tell where a missing end of the log is.
pub fn forget_end(disk: &MemDisk) {
    for name in ["checkpoint", ".spanlog/ceilings"] {
        disk.lose(&Path::new(ROOT).join(name));
    }
}
