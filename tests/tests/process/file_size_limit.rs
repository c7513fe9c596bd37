//! A process with a file size limit (`ulimit -f`). By default, the signal for exceeding it ends the
//! process.

use std::path::Path;
use std::time::Duration;

use rusty_fork::rusty_fork_test;
use spanlog::embedding::Task;
use spanlog::{
    Durability, Error, ErrorKind, Message, Options, Queue, QueueOffset, QueueOptions, ReadLimits,
    Store,
};
use spanlog_tests::shortage::{SEGMENT_BYTES, Shortage, check_all, limit};

/// Limits the length of files to less than a segment.
struct FileSize;

impl Shortage for FileSize {
    fn begin(&mut self) {
        limit(libc::RLIMIT_FSIZE, Some(SEGMENT_BYTES / 2));
    }

    fn end(&mut self) {
        limit(libc::RLIMIT_FSIZE, None);
    }

    fn may_cause(&self, error: &Error) -> bool {
        error.kind() == ErrorKind::Full && error.raw_os_error() == Some(libc::EFBIG)
    }
}

fn options(home: &Path, durability: Durability) -> Options {
    let options = Options::new().segment_size(SEGMENT_BYTES).durability(durability);
    options.directory(home.join("a")).directory(home.join("b"))
}

/// Opens a store that a process without a limit has filled.
fn check_opening(home: &Path, durability: Durability) {
    let options = options(home, durability);
    let open = || Store::open(home.join("root"), options.clone());
    let append = |store: &Store| store.append(&Message::new("orders", 0, &[7; 5000])).map(drop);
    // With a limit of zero, the store cannot even be created.
    limit(libc::RLIMIT_FSIZE, Some(0));
    assert!(FileSize.may_cause(&open().unwrap_err()));
    limit(libc::RLIMIT_FSIZE, None);
    let store = open().unwrap();
    (0..20).for_each(|_| append(&store).unwrap());
    drop(store);
    for limit_bytes in [0, 100, 5000, SEGMENT_BYTES / 8, SEGMENT_BYTES / 2] {
        limit(libc::RLIMIT_FSIZE, Some(limit_bytes));
        match open() {
            Ok(store) => {
                let mut errors: Vec<_> = (0..30).filter_map(|_| append(&store).err()).collect();
                let error = errors.pop().unwrap();
                assert!(FileSize.may_cause(&error), "{error}");
            }
            Err(error) => assert!(FileSize.may_cause(&error), "{error}"),
        }
        limit(libc::RLIMIT_FSIZE, None);
    }
    let store = open().unwrap();
    append(&store).unwrap();
    assert!(store.disks().unwrap().iter().all(|row| row.offline.is_none() && row.takes_segments));
    let limits = ReadLimits::new().max_messages(1000).max_bytes(1 << 30);
    store.wait_indexed().unwrap();
    assert!(store.read("orders", 0, QueueOffset::ZERO, limits).unwrap().len() > 20);
}

/// Checks that a queue that drops its oldest records when it is full drops none because of the
/// limit.
fn check_dropping(home: &Path) {
    let options = QueueOptions::new().segment_size(SEGMENT_BYTES).capacity(64 * SEGMENT_BYTES);
    let options = options.on_full(spanlog::config::OnFull::DropOldest);
    let queue = Queue::open(home, options).unwrap();
    for number in 0..100_u8 {
        queue.push(&[number; 5000]).unwrap();
    }
    limit(libc::RLIMIT_FSIZE, Some(SEGMENT_BYTES / 2));
    // Preallocated segments can still be filled.
    let error = (0..700).find_map(|_| queue.push(&[100; 5000]).err()).unwrap();
    limit(libc::RLIMIT_FSIZE, None);
    assert!(FileSize.may_cause(&error), "{error}");
    assert_eq!(queue.peek().unwrap().unwrap().body[0], 0);
}

/// Checks that an append that fails because of the limit stores nothing, so that it can be
/// repeated.
fn check_repeated_append(home: &Path) {
    let store = Store::open(home, options(home, Durability::Group)).unwrap();
    let append = |number: u8| store.append(&Message::new("orders", 0, &[number; 100]));
    append(0).unwrap();
    limit(libc::RLIMIT_FSIZE, Some(SEGMENT_BYTES / 2));
    for _ in 0..2 {
        assert!(FileSize.may_cause(&append(1).unwrap_err()));
    }
    limit(libc::RLIMIT_FSIZE, None);
    append(1).unwrap();
    store.wait_indexed().unwrap();
    let batch = store.read("orders", 0, QueueOffset::ZERO, ReadLimits::new()).unwrap();
    assert_eq!(batch.len(), 2);
}

/// Regression test: the watermarks file is 8 KiB long. With a lower limit, set while the store was
/// open, the signal ended the process.
fn check_watermarks(home: &Path) {
    let options = options(home, Durability::Group).checkpoint_bytes(0).background(false);
    let store = Store::open(home, options).unwrap();
    for number in 0..3 {
        store.append(&Message::new("orders", 0, &[number; 100])).unwrap();
        store.wait_indexed().unwrap();
        limit(libc::RLIMIT_FSIZE, Some(600));
        let error = store.run(Task::Checkpoint).unwrap_err();
        limit(libc::RLIMIT_FSIZE, None);
        assert!(FileSize.may_cause(&error), "{error}");
        store.run(Task::Checkpoint).unwrap();
    }
}

rusty_fork_test! {
    #[test]
    fn exceeding_the_file_size_limit_is_an_error() {
        let home = || tempfile::tempdir().unwrap();
        let frequent = Durability::Async { interval: Duration::from_millis(1), bytes: 4096 };
        for durability in [Durability::Group, frequent] {
            check_opening(home().path(), durability);
        }
        check_dropping(home().path());
        check_repeated_append(home().path());
        check_watermarks(home().path());
        check_all(&mut FileSize);
    }
}
