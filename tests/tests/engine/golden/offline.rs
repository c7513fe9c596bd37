//! A missing segment directory: the other segments are readable, errors contain the missing range,
//! and nothing is lost when the directory is back. RocketMQ opens such a store as a shorter one.

use std::fs;
use std::path::PathBuf;

use serde_json::Value;
use spanlog::{ErrorKind, Message, Options, Position, QueueOffset, ReadLimits, Result, Store};
use spanlog_tests::golden::{Golden, expect_error, number, rows, text};

use super::answers::{check, check_existing, read};
use super::intact::MULTIPLE_DIRECTORIES;

/// A golden store that was opened by spanlog, with one of its directories moved away.
struct OfflineDirectory {
    golden: Golden,
    missing: PathBuf,
    moved_to: PathBuf,
    /// Start positions of the missing segments.
    bases: Vec<u64>,
}

impl OfflineDirectory {
    fn new(name: &str, directory: usize) -> Self {
        let golden = Golden::unpack(name);
        golden.open().close().expect("close failed");
        let missing = golden.paths[directory].clone();
        let names = fs::read_dir(&missing).expect("cannot list the directory");
        let names = names.map(|entry| entry.expect("cannot read the directory entry").file_name());
        let bases = names.filter_map(|name| name.to_str()?.parse().ok()).collect();
        let moved_to = golden.root.join("elsewhere");
        fs::rename(&missing, &moved_to).expect("cannot move the directory");
        Self { golden, missing, moved_to, bases }
    }

    /// Opens it as if a broker may have continued the log, whose end is then unknown.
    fn open(&self, read_only: bool) -> Store {
        fs::write(self.golden.root.join("checkpoint"), [0; 4096]).expect("cannot write");
        let options = Options::new().background(false).allow_offline(true).read_only(read_only);
        self.golden.try_open(options).expect("open failed")
    }

    fn is_missing(&self, position: u64) -> bool {
        self.bases.contains(&(position / 4096 * 4096))
    }

    fn restore(&self) -> Store {
        fs::rename(&self.moved_to, &self.missing).expect("cannot move the directory back");
        self.golden.reopen()
    }
}

fn for_each_directory(check: impl Fn(OfflineDirectory)) {
    for name in MULTIPLE_DIRECTORIES {
        for directory in 0..3 {
            println!("{name} without {directory}");
            check(OfflineDirectory::new(name, directory));
        }
    }
}

#[test]
fn other_segments_are_readable_while_a_directory_is_missing() {
    for_each_directory(|offline| {
        let reader = offline.golden.try_open(Options::new().read_only(true));
        check_rest(&offline, &reader.unwrap());
        for read_only in [true, false, false] {
            let store = offline.open(read_only);
            check_rest(&offline, &store);
            store.close().expect("close failed");
        }
        check(&offline.golden, &offline.restore());
    });
}

fn check_rest(offline: &OfflineDirectory, store: &Store) {
    let end = number(&offline.golden.expected["maxPhyOffset"]);
    assert_eq!(store.watermarks().unwrap().appended.get(), end);
    let mut bases = offline.bases.clone();
    bases.sort_unstable();
    let segment = |&base: &u64| Position::new(base)..Position::new(end.min(base + 4096));
    let missing_ranges: Vec<_> = bases.iter().map(segment).collect();
    assert_eq!(store.recovery().offline, missing_ranges);
    for row in offline.golden.records().iter().filter(|row| row["blank"].is_null()) {
        let position = number(&row["offset"]);
        let outcome = store.get(Position::new(position)).map(|record| record.len() as u64);
        check_one(offline, position, outcome, number(&row["size"]));
    }
    offline.golden.queues().for_each(|row| check_queue(offline, store, row));
}

/// Checks that `outcome` is the `expected` value, or an error if the segment is missing.
fn check_one(offline: &OfflineDirectory, position: u64, outcome: Result<u64>, expected_value: u64) {
    match outcome {
        Ok(found) => {
            assert_eq!((found, offline.is_missing(position)), (expected_value, false), "{position}")
        }
        Err(error) => {
            assert_eq!(error.kind(), ErrorKind::Offline, "{position}: {error}");
            assert!(offline.is_missing(position), "{position}: {error}");
            assert!(error.range().is_some_and(|range| range.contains(&position)), "{error}");
        }
    }
}

/// Checks that every message is returned or reported as offline, and none is skipped.
fn check_queue(offline: &OfflineDirectory, store: &Store, row: &Value) {
    let queue = u32::try_from(number(&row["queueId"])).expect("expected a queue number");
    for (index, entry) in rows(&row["units"]).iter().enumerate() {
        let offset = QueueOffset::new(number(&row["min"]) + index as u64);
        let limits = ReadLimits::new().max_messages(1);
        let batch = store.read(text(&row["topic"]), queue, offset, limits);
        let first = batch.map(|batch| {
            batch
                .iter()
                .next()
                .unwrap_or_else(|| panic!("no message at offset {offset}"))
                .position()
                .get()
        });
        let position = number(&entry[0]);
        check_one(offline, position, first, position);
    }
}

/// Queues that were rebuilt while a directory was missing are rebuilt again once it is back.
#[test]
fn queues_rebuilt_without_a_directory_are_completed() {
    for_each_directory(|offline| {
        fs::remove_dir_all(offline.golden.root.join("consumequeue"))
            .expect("cannot delete the queues");
        let store = offline.open(false);
        for row in offline.golden.queues() {
            let queue = u32::try_from(number(&row["queueId"])).expect("expected a queue number");
            let expected: Vec<_> =
                rows(&row["units"]).iter().map(|entry| number(&entry[0])).collect();
            let stored: Vec<_> =
                expected.into_iter().filter(|&at| !offline.is_missing(at)).collect();
            let min =
                store.bounds(text(&row["topic"]), queue).unwrap().expect("no such queue").min.get();
            assert_eq!(read(&store, text(&row["topic"]), queue, min, 100), stored);
        }
        store.close().expect("close failed");
        check(&offline.golden, &offline.restore());
    });
}

/// Appends succeed only if the end of the log is available. Otherwise positions and offsets would
/// be assigned twice.
#[test]
fn appends_need_the_end_of_the_log() {
    for_each_directory(|offline| {
        let end = number(&offline.golden.expected["maxPhyOffset"]);
        let store = offline.open(false);
        let row = offline.golden.queues().next().expect("no such queue");
        let topic = text(&row["topic"]);
        let outcome = store.append(&Message::new(topic, 0, b"meanwhile"));
        if offline.is_missing(end) {
            assert_eq!(
                expect_error(outcome, "the end of the log is missing").kind(),
                ErrorKind::Offline
            );
        } else {
            assert_eq!(outcome.expect("append failed").queue_offset.get(), number(&row["max"]));
        }
        store.close().expect("close failed");
        let store = offline.restore();
        check_existing(&offline.golden, &store);
        let appended =
            store.bounds(topic, 0).unwrap().expect("no such queue").max.get() - number(&row["max"]);
        assert_eq!(appended, u64::from(!offline.is_missing(end)));
    });
}
