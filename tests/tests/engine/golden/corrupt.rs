//! Truncated and corrupt stores. Recovery removes and reports an incomplete last record. Corruption
//! of flushed records is never taken for the end of the log.

use std::fs;

use spanlog::config::OnDamage;
use spanlog::{ErrorKind, Message, Options, Position, Store};
use spanlog_tests::golden::{Golden, expect_error, files_below, number, rows, sha256};

use super::answers::{check, check_existing, read};

/// A store with a corrupt record. RocketMQ 5.5.1 returns that record without an error, and 4.9.8
/// loses two thirds of the store.
pub const CORRUPT: &str = "v5-torn-middle";

/// The same store without its checkpoint.
pub const WITHOUT_CHECKPOINT: &str = "v5-torn-middle-full-scan";

/// The range of the corrupt record.
const CORRUPT_RANGE: std::ops::Range<u64> = 2898..3312;

const TORN: [&str; 4] = ["v49-multipath-crash", "v5-crash", "v5-torn-body", "v5-torn-zeroed"];

/// The incomplete record is removed, reported, and overwritten with zeros. RocketMQ leaves its
/// bytes, so a stale record could reappear after a second crash.
#[test]
fn a_torn_tail_is_truncated_and_zeroed() {
    for name in TORN {
        println!("{name}");
        let golden = Golden::unpack(name);
        let end = number(&golden.expected["maxPhyOffset"]);
        let torn = golden.log_bytes(end..end + 64);
        assert!(torn.iter().any(|&byte| byte != 0), "the torn record has no bytes");
        let store = golden.open();
        let recovery = store.recovery();
        assert_eq!(recovery.end.get(), end);
        let tail = recovery.torn_tail.as_ref().expect("no torn tail was reported");
        assert_eq!(tail.range.start.get(), end);
        assert!(golden.paths.iter().any(|dir| tail.path.starts_with(dir)), "{tail:?}");
        assert_eq!(recovery.salvaged_records, 0, "there was no complete record after it");
        assert_eq!((&recovery.skipped, &recovery.offline), (&vec![], &vec![]));
        store.close().expect("close failed");
        let tail_bytes = golden.log_bytes(end..u64::MAX / 2);
        assert!(tail_bytes.iter().all(|&byte| byte == 0), "{name}");
        check_no_stale_entries(&golden);
    }
}

/// Checks that the files of a queue have no entries after its last message.
fn check_no_stale_entries(golden: &Golden) {
    for row in golden.queues() {
        let topic = row["topic"].as_str().expect("expected a topic");
        let entries =
            golden.index_entries(topic, number(&row["queueId"]), number(&row["max"])..10_000);
        assert!(entries.iter().all(|entry| *entry == [0, 0, 0]), "{topic}: {entries:?}");
    }
}

/// Corruption before the end of the log is an error with its location, and changes nothing.
#[test]
fn a_corrupt_record_is_refused() {
    let golden = Golden::unpack(CORRUPT);
    for options in [golden.options(), golden.options().read_only(true)] {
        let before = files_below(&golden.root);
        let error = expect_error(golden.try_open(options), "a record is corrupt");
        assert_eq!(error.kind(), ErrorKind::Corrupt, "{error}");
        assert_eq!(error.offset(), Some(CORRUPT_RANGE.start));
        assert_eq!(error.range(), Some(CORRUPT_RANGE));
        assert_eq!(error.path(), Some(golden.paths[0].join("00000000000000000000").as_path()));
        let after = files_below(&golden.root);
        let changed = after.keys().filter(|path| before.get(*path) != after.get(*path));
        let changed: Vec<_> =
            changed.map(|path| path.file_name().expect("the path has a name")).collect();
        assert!(changed.is_empty() || changed == ["lock"], "{changed:?}");
    }
}

/// RocketMQ 5.5.1 returns the corrupt record, and 4.9.8 nothing after it. spanlog returns the
/// records on both sides.
#[test]
fn a_corrupt_record_is_skipped() {
    let golden = Golden::unpack(CORRUPT);
    let before = files_below(&golden.root);
    let options = golden.options().on_damage(OnDamage::Skip);
    let store = golden.try_open(options.clone().read_only(true)).expect("open failed");
    check_valid_records(&golden, &store);
    store.close().expect("close failed");
    assert!(files_below(&golden.root) == before, "a read-only open changed a file");

    let store = golden.try_open(options).expect("open failed");
    let skipped = &store.recovery().skipped;
    assert_eq!(skipped.len(), 1, "{skipped:?}");
    assert_eq!(skipped[0].range.start.get()..skipped[0].range.end.get(), CORRUPT_RANGE);
    assert_eq!(store.recovery().salvaged_records, 0);
    check_valid_records(&golden, &store);
    let receipt = store.append(&Message::new("Crash", 1, b"another")).expect("append failed");
    assert_eq!(receipt.queue_offset.get(), 10);
    store.close().expect("close failed");
    let bytes = golden.log_bytes(CORRUPT_RANGE);
    let is_unchanged =
        bytes == before[&golden.paths[0].join("00000000000000000000")].bytes[2898..3312];
    assert!(is_unchanged, "skipping must not change the corrupt bytes");
    check_valid_records(&golden, &golden.reopen());
}

fn check_valid_records(golden: &Golden, store: &Store) {
    let valid = golden.records().iter().filter(|row| row["blank"].is_null());
    for row in valid.filter(|row| number(&row["offset"]) != CORRUPT_RANGE.start) {
        let record = store.get(Position::new(number(&row["offset"]))).expect("read failed");
        assert_eq!(sha256(&record), row["sha256"]);
    }
    for row in golden.queues() {
        let positions = rows(&row["units"]).iter().map(|entry| number(&entry[0]));
        let expected: Vec<_> = positions.filter(|&at| at != CORRUPT_RANGE.start).collect();
        let queue = u32::try_from(number(&row["queueId"])).expect("expected a queue number");
        let mut found = read(store, "Crash", queue, 0, 10);
        found.retain(|&at| at < 9024);
        assert_eq!(found, expected);
    }
}

/// Only if asked to, spanlog truncates the log like RocketMQ. The records after that position are
/// saved.
#[test]
fn the_log_is_truncated_at_a_corrupt_record_on_request() {
    let golden = Golden::unpack(CORRUPT);
    let options = golden.options().on_damage(OnDamage::Truncate);
    let store = golden.try_open(options).expect("open failed");
    check_truncated(&golden, &store);
    store.close().expect("close failed");
    let store = golden.reopen();
    assert_eq!(store.watermarks().unwrap().appended.get(), CORRUPT_RANGE.start);
    assert_eq!(read(&store, "Crash", 0, 0, 10), [0, 828, 1656, 2484]);
}

/// Without a checkpoint, it is unknown what was flushed. But the queues have entries for the twelve
/// records after the corrupt one, so it is not the end of the log. RocketMQ truncates the log there
/// and deletes them.
#[test]
fn a_corrupt_record_is_detected_without_a_checkpoint() {
    let golden = Golden::unpack(WITHOUT_CHECKPOINT);
    let error = expect_error(golden.try_open(golden.options()), "a record is corrupt");
    assert_eq!((error.kind(), error.range()), (ErrorKind::Corrupt, Some(CORRUPT_RANGE)), "{error}");

    let skipping = golden.options().on_damage(OnDamage::Skip).read_only(true);
    let store = golden.try_open(skipping).expect("open failed");
    assert_eq!(store.recovery().records, 19, "all records except the corrupt one");
    store.close().expect("close failed");

    let valid = golden.log_bytes(0..9024);
    let cutting = golden.options().on_damage(OnDamage::Truncate);
    let store = golden.try_open(cutting).expect("open failed");
    check(&golden, &store);
    check_truncated(&golden, &store);
    let saved = fs::read(store.recovery().salvaged_path.as_ref().expect("no records were saved"))
        .expect("cannot read the file");
    // The end of the first segment and its padding contain no records.
    let mut expected = valid[3312..3726].to_vec();
    expected.extend_from_slice(&valid[4096..7838]);
    expected.extend_from_slice(&valid[8192..9024]);
    assert!(saved == expected, "{} and {} bytes", saved.len(), expected.len());
    store.close().expect("close failed");
    check_existing(&golden, &golden.reopen());
}

fn check_truncated(golden: &Golden, store: &Store) {
    let recovery = store.recovery();
    assert_eq!(recovery.end.get(), CORRUPT_RANGE.start);
    assert_eq!(recovery.salvaged_records, 12);
    let saved = recovery.salvaged_path.as_ref().expect("the records after it were not saved");
    assert!(saved.starts_with(&golden.root), "{saved:?}");
    let zeros = golden.log_bytes(CORRUPT_RANGE.start..4096);
    assert!(zeros.iter().all(|&byte| byte == 0));
    assert_eq!(fs::read_dir(&golden.paths[0]).expect("cannot list the directory").count(), 1);
}

/// If the log is missing, the existing queues prove that this is not a new store.
#[test]
fn a_missing_log_is_not_taken_for_a_new_store() {
    for name in ["v5-multipath", "v5-crash"] {
        let golden = Golden::unpack(name);
        for path in &golden.paths {
            fs::remove_dir_all(path).expect("cannot delete the directory");
        }
        let error = expect_error(golden.try_open(golden.options()), "the log is missing");
        assert_eq!(error.kind(), ErrorKind::Offline, "{error}");
        let error = expect_error(golden.try_open(Options::new()), "the log is missing");
        assert_eq!(error.kind(), ErrorKind::Offline, "{error}");
    }
}
