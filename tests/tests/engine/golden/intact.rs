//! Stores for which spanlog and RocketMQ agree on the contents.

use std::fs;
use std::path::PathBuf;

use serde_json::Value;
use spanlog::read::ReadStatus;
use spanlog::record::MessageView;
use spanlog::{ErrorKind, Message, Options, Position, QueueOffset, ReadLimits, Store};
use spanlog_tests::golden::{Golden, expect_error, files_below, golden_dir, number, rows, text};

use super::answers::{check, check_existing, read};
use super::corrupt::{CORRUPT, WITHOUT_CHECKPOINT};

pub const COMPATIBLE: [&str; 12] = [
    "v49-basic",
    "v49-multipath-crash",
    "v5-basic",
    "v5-batch-queue",
    "v5-crash",
    "v5-crc",
    "v5-expired",
    "v5-long-topic",
    "v5-multipath",
    "v5-torn-body",
    "v5-torn-zeroed",
    "v5-transactions-and-delay",
];

pub const MULTIPLE_DIRECTORIES: [&str; 3] = ["v49-multipath-crash", "v5-expired", "v5-multipath"];

#[test]
fn every_golden_store_is_tested() {
    let entries = fs::read_dir(golden_dir())
        .expect("cannot list the directory")
        .map(|entry| entry.expect("cannot read the directory entry"));
    let mut names: Vec<_> = entries
        .filter(|entry| entry.path().is_dir())
        .map(|entry| entry.file_name().into_string().expect("the name is not UTF-8"))
        .collect();
    names.sort();
    let mut tested: Vec<_> = COMPATIBLE.into_iter().chain([CORRUPT, WITHOUT_CHECKPOINT]).collect();
    tested.sort_unstable();
    assert_eq!(names, tested);
}

#[test]
fn contents_match_rocketmq() {
    for name in COMPATIBLE {
        println!("{name}");
        let golden = Golden::unpack(name);
        let store = golden.open();
        assert_eq!(store.recovery().was_clean, golden.expected["abortBefore"] == false);
        check(&golden, &store);
        store.close().expect("close failed");
    }
}

#[test]
fn a_read_only_open_changes_nothing() {
    for name in COMPATIBLE {
        println!("{name}");
        let golden = Golden::unpack(name);
        let before = files_below(&golden.root);
        let store = golden.try_open(golden.options().read_only(true)).expect("open failed");
        check(&golden, &store);
        let error =
            expect_error(store.append(&Message::new("Later", 0, b"no")), "the store is read-only");
        assert_eq!(error.kind(), ErrorKind::Invalid);
        store.close().expect("close failed");
        assert!(files_below(&golden.root) == before, "{name}: a file changed");
    }
}

/// A second open needs no settings and no recovery, and returns the same.
#[test]
fn reopening_needs_no_recovery() {
    for name in COMPATIBLE {
        println!("{name}");
        let golden = Golden::unpack(name);
        golden.open().close().expect("close failed");
        let before = contents(&golden);
        let store = golden.reopen();
        assert!(store.recovery().was_clean);
        assert_eq!(store.recovery().records, 0);
        check(&golden, &store);
        store.close().expect("close failed");
        assert!(contents(&golden) == before, "{name}: the log or a queue changed");
    }
}

/// Returns the files of the log and the queues.
fn contents(golden: &Golden) -> Vec<(PathBuf, Vec<u8>)> {
    let queues = golden.root.join("consumequeue");
    let dirs = golden.paths.iter().chain([&queues]);
    let files = dirs.flat_map(|dir| files_below(dir));
    files.map(|(path, found)| (path, found.bytes)).collect()
}

#[test]
fn deleted_queues_are_rebuilt() {
    for name in COMPATIBLE {
        println!("{name}");
        let golden = Golden::unpack(name);
        for _ in 0..2 {
            // The first round starts with RocketMQ's files, the second with spanlog's.
            fs::remove_dir_all(golden.root.join("consumequeue")).expect("cannot delete the queues");
            let store = golden.open();
            assert!(store.recovery().rebuilt_queues);
            check(&golden, &store);
            store.close().expect("close failed");
        }
    }
}

/// Positions and queue offsets continue after RocketMQ's last message.
#[test]
fn appends_continue_after_rocketmqs_last_message() {
    for name in COMPATIBLE {
        println!("{name}");
        let golden = Golden::unpack(name);
        let store = golden.open();
        let end = number(&golden.expected["maxPhyOffset"]);
        for round in 0..40 {
            append_to_each(&golden, &store, round);
        }
        assert!(store.watermarks().unwrap().appended.get() > end);
        store.wait_indexed().expect("wait_indexed failed");
        check_appended(&golden, &store, 40);
        store.close().expect("close failed");
        let store = golden.reopen();
        assert!(store.recovery().was_clean);
        check_appended(&golden, &store, 40);
    }
}

fn body(round: u64) -> String {
    format!("appended {round} {}", "x".repeat(200))
}

fn append_to_each(golden: &Golden, store: &Store, round: u64) {
    for row in golden.queues() {
        let body = body(round);
        let queue = u32::try_from(number(&row["queueId"])).expect("expected a queue number");
        let message = Message::new(text(&row["topic"]), queue, body.as_bytes());
        let receipt = store.append(&message).expect("append failed");
        assert_eq!(receipt.queue_offset.get(), number(&row["max"]) + round);
    }
}

fn check_appended(golden: &Golden, store: &Store, rounds: u64) {
    check_existing(golden, store);
    for row in golden.queues() {
        let topic = text(&row["topic"]);
        let max = number(&row["max"]);
        let queue = u32::try_from(number(&row["queueId"])).expect("expected a queue number");
        let batch = store.read(topic, queue, QueueOffset::new(max), ReadLimits::new());
        let batch = batch.expect("read failed");
        let bodies: Vec<_> = batch
            .iter()
            .map(|stored| stored.decode_verified().expect("invalid record").stored_body().to_vec())
            .collect();
        let expected: Vec<_> = (0..rounds).map(|round| body(round).into_bytes()).collect();
        assert_eq!(bodies, expected, "{topic}/{queue}");
    }
}

/// RocketMQ opens such a store, finds a gap, and truncates the log after the last segment before
/// it. Offsets are then assigned twice.
#[test]
fn an_omitted_directory_is_refused() {
    for name in MULTIPLE_DIRECTORIES {
        for omitted in 0..3 {
            let golden = Golden::unpack(name);
            let before = files_below(&golden.root);
            let error =
                expect_error(golden.try_open(without(&golden, omitted)), "a directory was omitted");
            assert_eq!(error.kind(), ErrorKind::Offline, "{name} without {omitted}: {error}");
            let range = error.range().expect("the error has no range");
            assert!(range.start < range.end, "{range:?}");
            let after = files_below(&golden.root);
            let changed = |path: &PathBuf| before.get(path) != after.get(path);
            let changed: Vec<_> = after.keys().filter(|path| changed(path)).collect();
            assert_eq!(changed, [&golden.root; 0], "{name}");

            // From now on, the saved list supplies the directory.
            golden.open().close().expect("close failed");
            let store = golden.try_open(without(&golden, omitted)).expect("open failed");
            check_existing(&golden, &store);
        }
    }
}

fn without(golden: &Golden, omitted: usize) -> Options {
    let mut options = golden.options();
    options.directories.remove(omitted);
    options
}

/// The slots at bytes 0, 8 and 40 of `checkpoint` have the same values as RocketMQ's own file
/// (FORMAT.md, section 6).
#[test]
fn the_checkpoint_matches_rocketmqs() {
    for name in COMPATIBLE {
        let golden = Golden::unpack(name);
        golden.open().close().expect("close failed");
        assert!(!golden.root.join("abort").exists());
        let page = fs::read(golden.root.join("checkpoint")).expect("cannot read the checkpoint");
        assert_eq!(page.len(), 4096);
        let slot =
            |at: usize| i64::from_be_bytes(page[at..at + 8].try_into().expect("expected 8 bytes"));
        let last = golden.last_record();
        let time = last["storeTimestamp"].as_i64().expect("expected a time");
        let position = last["offset"].as_i64().expect("expected a position");
        assert_eq!([slot(0), slot(8), slot(40)], [time, time, position], "{name}");
        if golden.expected["abortBefore"] == false && name.starts_with("v5") {
            let rocketmq = rows(&golden.expected["checkpointFileAfterClose"]);
            // Slot 0 depends on how far the log had been flushed at that moment.
            let slots: Vec<Value> = [8, 16, 24, 32, 40].map(|at| slot(at).into()).to_vec();
            assert_eq!(slots, rocketmq[1..], "{name}");
        }
    }
}

/// Records of transactions of very old RocketMQ versions are kept, but have no index entry.
#[test]
fn prepared_and_rolled_back_messages_have_no_index_entry() {
    let golden = Golden::unpack("v5-transactions-and-delay");
    let store = golden.open();
    let sys_flag = |position: u64| {
        let record = store.get(Position::new(position)).expect("read failed");
        let view = MessageView::parse(&record).expect("invalid record");
        (view.topic().to_owned(), view.sys_flag(), view.has_index_entry())
    };
    assert_eq!(sys_flag(826), ("Old".to_owned(), 4, false));
    assert_eq!(sys_flag(941), ("Old".to_owned(), 12, false));
    assert_eq!(read(&store, "Old", 1, 0, 10), [1056]);
}

/// The index entry of a scheduled message contains its delivery time, also after a rebuild.
#[test]
fn scheduled_messages_keep_their_delivery_time() {
    let golden = Golden::unpack("v5-transactions-and-delay");
    fs::remove_dir_all(golden.root.join("consumequeue")).expect("cannot delete the queues");
    golden.open().close().expect("close failed");
    let entries = golden.index_entries("SCHEDULE_TOPIC_XXXX", 17, 0..1);
    assert_eq!(entries, [[1331, 171, 1_796_026_007_217]]);
}

/// spanlog does not use 46-byte index entries. It leaves those files unchanged and returns an inner
/// batch as one message at its first offset, followed by a gap up to the next batch. It keeps its
/// own entries in another directory, because RocketMQ does not start if a topic has both kinds.
#[test]
fn inner_batches_are_returned_as_single_messages() {
    let golden = Golden::unpack("v5-batch-queue");
    let batch_queues = golden.root.join("batchconsumequeue");
    let before = files_below(&batch_queues);
    let store = golden.open();
    assert_eq!(read(&store, "InnerBatch", 0, 0, 10), [0, 225, 450, 675]);
    assert_eq!(read(&store, "InnerBatch", 0, 3, 1), [225]);
    assert_eq!(read(&store, "InnerBatch", 0, 4, 10), [450, 675]);
    let between =
        store.read("InnerBatch", 0, QueueOffset::new(1), ReadLimits::new().max_messages(2));
    let between = between.expect("read failed");
    assert_eq!((between.status(), between.next().get()), (ReadStatus::Removed, 3));
    let error = expect_error(
        store.append(&Message::new("InnerBatch", 0, b"no")),
        "the topic has a batch queue",
    );
    assert_eq!(error.kind(), ErrorKind::Invalid);
    store.append(&Message::new("Plain", 0, b"yes")).expect("append failed");
    store.close().expect("close failed");
    assert!(!golden.root.join("consumequeue/InnerBatch").exists());
    assert!(files_below(&batch_queues) == before);
    let store = golden.reopen();
    assert_eq!(store.recovery().records, 0, "a clean reopen needs no recovery");
    assert_eq!(read(&store, "InnerBatch", 0, 0, 10), [0, 225, 450, 675]);
}
