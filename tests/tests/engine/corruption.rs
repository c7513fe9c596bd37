//! Corrupt and truncated files: flips bytes in every file of a store, and truncates every file to
//! many lengths. `SPANLOG_ROUNDS=100` covers every byte and every length. Opening never panics or
//! hangs; intact messages are returned unchanged, and corrupt ones cause errors.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use spanlog::config::OnDamage;
use spanlog::embedding::Task;
use spanlog::internal::disk::{Disk, MemDisk};
use spanlog::{Error, ErrorKind, Message, Store};
use spanlog_tests::rounds::stride;
use spanlog_tests::small_store::{
    ROOT, append, bare_options, files, open, options, survivors, try_append,
};

const MESSAGES: u32 = 45;

/// A store on a disk, with the positions of its messages.
struct TestStore {
    disk: MemDisk,
    /// The range of each message's record in the log.
    records: Vec<Range<u64>>,
}

/// The state in which a process left the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shutdown {
    /// Closed cleanly.
    Clean,
    /// Killed after everything was flushed. The saved offsets of the queues are missing.
    Flushed,
    /// Killed before anything was flushed.
    Unflushed,
}

impl TestStore {
    fn new(shutdown: Shutdown) -> Self {
        let disk = Arc::new(MemDisk::new());
        let store = open(&disk, options()).unwrap();
        let record = |number| {
            let receipt = try_append(&store, number).unwrap();
            receipt.position.get()..receipt.end.get()
        };
        let records = (0..MESSAGES).map(record).collect();
        match shutdown {
            Shutdown::Clean => store.close().unwrap(),
            Shutdown::Flushed => {
                store.wait_indexed().unwrap();
                store.run(Task::Checkpoint).unwrap();
            }
            Shutdown::Unflushed => {}
        }
        let disk = disk.kill();
        if shutdown == Shutdown::Flushed {
            disk.lose(&Path::new(ROOT).join(".spanlog/queues"));
        }
        Self { disk, records }
    }

    fn copy(&self) -> Arc<MemDisk> {
        Arc::new(self.disk.kill())
    }

    /// Returns every file of the segment directories and the root.
    fn files(&self) -> Vec<(PathBuf, u64)> {
        let dirs = ["/d0", "/d1", "/d2", ROOT].map(Path::new);
        dirs.iter().flat_map(|dir| files(&self.disk, dir)).collect()
    }

    fn segments(&self) -> Vec<(PathBuf, u64)> {
        self.files().into_iter().filter(|(path, _)| !path.starts_with(ROOT)).collect()
    }

    /// Returns the message whose record contains byte `at` of a segment.
    fn message_at(&self, path: &Path, at: u64) -> Option<u32> {
        let base: u64 = path.file_name()?.to_str()?.parse().ok()?;
        let found = self.records.iter().position(|record| record.contains(&(base + at)))?;
        Some(found as u32)
    }

    fn all_except(&self, message: Option<u32>) -> Vec<u32> {
        (0..MESSAGES).filter(|number| Some(*number) != message).collect()
    }
}

fn open_damaged(disk: &Arc<MemDisk>, mode: OnDamage) -> Result<Store, Error> {
    open(disk, bare_options().on_damage(mode))
}

/// Checks the kind of an error, and that it contains a path.
fn check_error(error: &Error, context: &str) {
    let expected = [ErrorKind::Corrupt, ErrorKind::Version, ErrorKind::Offline, ErrorKind::Foreign];
    assert!(expected.contains(&error.kind()), "{context}: {error}");
    assert!(error.path().is_some(), "{context} has no path: {error}");
}

/// Checks that at most `message` is missing, and that an error was returned for it.
fn check_rest(store: &Store, message: Option<u32>, context: &str) {
    let found = survivors(store);
    let missing: Vec<u32> =
        (0..MESSAGES).filter(|number| !found.numbers.contains(number)).collect();
    let allowed = missing.is_empty() || message.is_some_and(|number| missing == [number]);
    assert!(allowed, "{context}: {missing:?} are missing, {:?} is corrupt", message);
    assert!(
        missing.is_empty() || !found.errors.is_empty(),
        "{context}: message {missing:?} is missing without an error"
    );
}

#[test]
fn every_flipped_byte_of_a_closed_store_is_handled() {
    let subject = TestStore::new(Shutdown::Clean);
    for (path, len) in subject.files() {
        for at in (0..len).step_by(byte_step(len, stride(7))) {
            check_flip(&subject, &path, at, 1 << (at % 8));
        }
    }
}

#[test]
fn every_flipped_byte_of_a_consume_queue_is_handled() {
    let subject = TestStore::new(Shutdown::Clean);
    for (path, len) in subject.files().into_iter().filter(|(path, _)| is_queue_file(path)) {
        for at in (0..len).step_by(stride(1)) {
            for mask in [0x80, 0xFF] {
                check_flip(&subject, &path, at, mask);
            }
        }
    }
}

/// Returns the distance between the tested bytes of a file. The reserve files are long and their
/// content is never read, so a few bytes are enough.
fn byte_step(len: u64, default: usize) -> usize {
    if len > 10_000 { 9973 } else { default }
}

fn is_queue_file(path: &Path) -> bool {
    path.starts_with(Path::new(ROOT).join("consumequeue"))
}

/// Flips bits of a byte. The open must fail, or at most one message may be missing: the one whose
/// record or index entry contains the byte.
fn check_flip(subject: &TestStore, path: &Path, at: u64, mask: u8) {
    let context = format!("{} byte {at} mask {mask:#x}", path.display());
    let disk = subject.copy();
    disk.flip(path, at, mask).unwrap();
    let message = subject.message_at(path, at).filter(|_| !path.starts_with(ROOT));
    match open_damaged(&disk, OnDamage::Refuse) {
        Err(error) => check_error(&error, &context),
        Ok(store) if is_queue_file(path) => {
            let found = survivors(&store);
            let missing = MESSAGES as usize - found.numbers.len();
            assert!(missing <= 1, "{context}: {missing} are missing");
            assert!(
                missing == 0 || !found.errors.is_empty(),
                "{context}: missing without an error"
            );
        }
        Ok(store) => check_rest(&store, message, &context),
    }
}

#[test]
fn corrupt_flushed_records_are_refused_skipped_or_truncated() {
    check_corrupt_records(&TestStore::new(Shutdown::Flushed), |_| true);
}

/// No power failure changes a byte. Only the last record may have been torn by the kill.
#[test]
fn corrupt_unflushed_records_are_refused_skipped_or_truncated() {
    let subject = TestStore::new(Shutdown::Unflushed);
    check_corrupt_records(&subject, |message| message.is_some_and(|number| number < MESSAGES - 1));
}

/// Flips the bytes of the segments for whose message `is_tested` is true.
fn check_corrupt_records(subject: &TestStore, is_tested: impl Fn(Option<u32>) -> bool) {
    for (path, len) in subject.segments() {
        for at in (0..len).step_by(stride(7)) {
            let context = format!("{} byte {at}", path.display());
            let message = subject.message_at(&path, at);
            if !is_tested(message) {
                continue;
            }
            let disk = subject.copy();
            disk.flip(&path, at, 0x55).unwrap();
            let refused = open_damaged(&disk, OnDamage::Refuse);
            if message.is_some() {
                let error = refused.expect_err(&context);
                assert_eq!(error.kind(), ErrorKind::Corrupt, "{context}: {error}");
                assert_eq!(error.path(), Some(path.as_path()), "{context}: {error}");
            }
            // A refused open changes nothing.
            let skipped = open_damaged(&Arc::new(disk.kill()), OnDamage::Skip);
            let skipped = skipped.unwrap_or_else(|error| panic!("{context}: {error}"));
            assert_eq!(survivors(&skipped).numbers, subject.all_except(message), "{context}");
            if at % 16 == 0 {
                check_truncation(&disk, message, &context);
            }
        }
    }
}

/// Checks that truncation keeps the messages before the corrupt record, and salvages the ones after
/// it.
fn check_truncation(disk: &Arc<MemDisk>, message: Option<u32>, context: &str) {
    let disk = Arc::new(disk.kill());
    let store = open_damaged(&disk, OnDamage::Truncate);
    let store = store.unwrap_or_else(|error| panic!("{context}: {error}"));
    let Some(message) = message else { return };
    let kept: Vec<u32> = (0..message).collect();
    assert_eq!(survivors(&store).numbers, kept, "{context}");
    let salvaged = store.recovery().salvaged_records;
    assert_eq!(salvaged, u64::from(MESSAGES - message - 1), "{context}");
    append(&store, message..message + 6);
    store.wait_indexed().unwrap();
    assert_eq!(survivors(&store).numbers.len(), message as usize + 6, "{context}");
}

/// The next record stays valid if only the zeros at the start of its size are in the lost sector.
#[test]
fn a_lost_sector_is_no_corruption_wherever_the_next_record_begins() {
    let mut ends = Vec::new();
    for len in 700..950 {
        let disk = Arc::new(MemDisk::new());
        let store = open(&disk, options()).unwrap();
        ends.push(store.append(&Message::new("orders", 0, &vec![7; len])).unwrap().end.get());
        store.append(&Message::new("orders", 0, b"next")).unwrap();
        let path = store.segments().unwrap().remove(0).path;
        let crashed = Arc::new(disk.kill());
        crashed.corrupt(&path, 512, &[0; 512]).unwrap();
        let reopened = open(&crashed, options()).unwrap_or_else(|error| panic!("{len}: {error}"));
        assert_eq!(reopened.recovery().end.get(), 0, "{len}");
    }
    assert!(ends.contains(&1021) && ends.contains(&1024), "{ends:?}");
}

#[test]
fn the_log_ends_at_the_first_lost_sector_that_was_not_flushed() {
    let subject = TestStore::new(Shutdown::Unflushed);
    for (path, len) in subject.segments() {
        for at in 0..len {
            // The sector was last written before this record, or never.
            let Some(message) = subject.message_at(&path, at) else { continue };
            let record = &subject.records[message as usize];
            let is_start = at == record.start % len;
            if !is_start && at % 512 != 0 {
                continue;
            }
            let context = format!("{} byte {at}", path.display());
            let disk = subject.copy();
            let mut bytes = disk.read(&path).unwrap().unwrap();
            let lost = &mut bytes[at as usize..(at as usize + 1).next_multiple_of(512)];
            if lost.iter().all(|&byte| byte == 0) {
                continue;
            }
            lost.fill(0);
            disk.write(&path, &bytes);
            for mode in OnDamage::ALL {
                let store = open_damaged(&Arc::new(disk.kill()), mode);
                let store = store.unwrap_or_else(|error| panic!("{context}: {error}"));
                assert_eq!(survivors(&store).numbers, Vec::from_iter(0..message), "{context}");
            }
        }
    }
}

/// Covers sizes, magic numbers, positions and lengths, with many values of each byte.
#[test]
fn corrupt_record_headers_are_skipped() {
    let subject = TestStore::new(Shutdown::Flushed);
    for message in [0, MESSAGES / 2] {
        let record = subject.records[message as usize].clone();
        let base = record.start / 4096 * 4096;
        let name = format!("{base:020}");
        let (path, _) =
            subject.segments().into_iter().find(|(path, _)| path.ends_with(&name)).unwrap();
        for at in 0..100 {
            for mask in (1..=255).step_by(if at < 8 { stride(3) } else { 11 * stride(3) }) {
                let context = format!("message {message} byte {at} mask {mask:#x}");
                let disk = subject.copy();
                disk.flip(&path, record.start - base + at, mask).unwrap();
                let store = open_damaged(&disk, OnDamage::Skip);
                let store = store.unwrap_or_else(|error| panic!("{context}: {error}"));
                assert_eq!(
                    survivors(&store).numbers,
                    subject.all_except(Some(message)),
                    "{context}"
                );
            }
        }
    }
}

#[test]
fn files_truncated_to_any_length_are_handled() {
    for shutdown in [Shutdown::Clean, Shutdown::Flushed, Shutdown::Unflushed] {
        let subject = TestStore::new(shutdown);
        for (path, len) in subject.files() {
            let all = byte_step(len, if len > 1000 { 13 * stride(7) } else { stride(7) });
            for new_len in (0..len as usize).step_by(all) {
                let context = format!("{shutdown:?}: {} truncated to {new_len}", path.display());
                let disk = subject.copy();
                disk.truncate(&path, new_len).unwrap();
                check_truncated(&disk, shutdown, &context);
            }
        }
    }
}

/// Checks that the open fails without changes or that all messages exist. Of an unflushed log, only
/// the first messages need to exist.
fn check_truncated(disk: &Arc<MemDisk>, shutdown: Shutdown, context: &str) {
    for mode in OnDamage::ALL {
        let disk = Arc::new(disk.kill());
        match open_damaged(&disk, mode) {
            Err(error) => check_error(&error, context),
            Ok(store) if shutdown == Shutdown::Unflushed => {
                let found = survivors(&store).numbers;
                assert!((0..).zip(&found).all(|(at, number)| at == *number), "{context}");
            }
            Ok(store) if mode == OnDamage::Refuse => {
                check_rest(&store, None, context);
                append(&store, MESSAGES..MESSAGES + 3);
            }
            Ok(store) => drop(survivors(&store)),
        }
    }
}
