//! Verification: corruption is found and located, and a valid store has no findings.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use spanlog::embedding::Task;
use spanlog::internal::disk::{Disk, MemDisk};
use spanlog::repair::{FindingKind, Progress, Verification};
use spanlog::{CursorOptions, Error, ErrorKind, Message, Options, ReadLimits, Store};
use spanlog_tests::fault_disk::{Failure, FaultDisk, Operation};
use spanlog_tests::rounds::stride;
use spanlog_tests::small_store::{
    QUEUES, ROOT, TOPIC, append, bare_options, body, files, fixed_clock, open, options,
};

const MESSAGES: u32 = 45;

/// Creates a closed store with keys, tags and a cursor.
fn closed() -> MemDisk {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    for number in 0..MESSAGES {
        let body = body(number);
        let key = format!("order-{}", number % 7);
        let keys = [&*key, "every"];
        let message = Message::new(TOPIC, number % QUEUES, body.as_bytes()).keys(&keys);
        store.append(&message.tags(if number % 2 == 0 { "even" } else { "odd" })).unwrap();
    }
    consume(&store);
    store.close().unwrap();
    disk.kill()
}

/// Creates a cursor that acknowledged some messages out of order, in two flushes.
fn consume(store: &Store) {
    store.wait_indexed().unwrap();
    let cursor = store.cursor(TOPIC, "billing", CursorOptions::new()).unwrap();
    for round in 0..2 {
        let limits = ReadLimits::new().max_messages(9);
        let delivery = cursor.poll(limits, Duration::ZERO).unwrap();
        for message in delivery.iter().skip(round).step_by(2) {
            cursor.ack(message.lease()).unwrap();
        }
        cursor.flush().unwrap();
    }
}

fn verify(disk: &Arc<MemDisk>) -> Result<Verification, Error> {
    let mut verification =
        Verification::on(Arc::clone(disk) as Arc<_>, fixed_clock(), ROOT, &Options::new())?;
    verification.run()?;
    Ok(verification)
}

fn descriptions(verification: &Verification) -> Vec<String> {
    verification.findings().iter().map(ToString::to_string).collect()
}

#[track_caller]
fn check_valid(disk: &Arc<MemDisk>, records: u32) {
    let verification = verify(disk).unwrap();
    assert_eq!(descriptions(&verification), [""; 0]);
    assert!(verification.is_sound());
    assert_eq!(verification.report().records, u64::from(records));
}

fn all_files(disk: &MemDisk) -> Vec<(PathBuf, u64)> {
    let dirs = ["/d0", "/d1", "/d2", ROOT].map(Path::new);
    dirs.iter().flat_map(|dir| files(disk, dir)).collect()
}

/// Returns true for files that only reserve disk space.
fn is_reserve(path: &Path) -> bool {
    let name = path.strip_prefix(ROOT).unwrap_or(path).to_string_lossy();
    name == ".spanlog/floors" || name.starts_with(".spanlog/reserve-")
}

/// Returns true if the byte is never read, or if nothing else determines its value.
fn is_irrelevant(disk: &MemDisk, path: &Path, at: u64) -> bool {
    let text = path.to_string_lossy();
    let is = |name: &str| path == Path::new(ROOT).join(name);
    is_reserve(path)
        || is("lock")
        || (is(".spanlog/marks") && at % 4096 >= 512)
        // This bit changes the case of a hexadecimal digit in the checksum.
        || (is(".spanlog/store") && at % 8 == 5)
        // Only the slots of RocketMQ's checkpoint that spanlog uses are verified.
        || (is("checkpoint") && (16..32).contains(&at) || is("checkpoint") && at >= 48)
        || (text.starts_with("/d") && is_after_padding(disk, path, at))
        || (text.starts_with("/store/index/") && is_unused_entry(disk, path, at))
        || (is(".spanlog/journal") && is_after_first_frame(disk, path, at))
}

/// In a small store, an index file has 19 slots. Entry 0 is never used, and the header contains the
/// number of used entries.
fn is_unused_entry(disk: &MemDisk, path: &Path, at: u64) -> bool {
    use spanlog::internal::disk::Disk;
    let bytes = disk.read(path).unwrap().unwrap();
    let count = u64::from(u32::from_be_bytes(bytes[36..40].try_into().unwrap()));
    let Some(entry) = at.checked_sub(40 + 4 * 19) else { return false };
    entry / 20 == 0 || entry / 20 >= count
}

/// In a closed store, the first frame of each half of the journal contains the last state.
fn is_after_first_frame(disk: &MemDisk, path: &Path, at: u64) -> bool {
    use spanlog::internal::disk::Disk;
    let bytes = disk.read(path).unwrap().unwrap();
    let half = bytes.len() / 2;
    let frame = &bytes[at as usize / half * half + 16..];
    let len = u32::from_be_bytes(frame[..4].try_into().unwrap());
    at as usize % half >= 16 + 8 + len as usize
}

/// The bytes after the header of a padding are never read.
fn is_after_padding(disk: &MemDisk, path: &Path, at: u64) -> bool {
    use spanlog::internal::disk::Disk;
    let bytes = disk.read(path).unwrap().unwrap();
    let magic = spanlog::internal::record::MAGIC_PADDING.to_be_bytes();
    let padding = bytes.windows(4).rposition(|window| window == magic);
    padding.is_some_and(|start| at >= start as u64 + 4)
}

fn step(len: u64) -> usize {
    if len > 10_000 { 9973 } else { stride(7) }
}

#[test]
fn flipped_bytes_of_a_closed_store_are_detected() {
    let original = closed();
    let mut detected = 0;
    let mut irrelevant = 0;
    for (path, len) in all_files(&original) {
        for at in (0..len).step_by(step(len)) {
            let disk = Arc::new(original.kill());
            disk.flip(&path, at, 1 << (at % 8)).unwrap();
            let context = format!("{} byte {at}", path.display());
            match verify(&disk) {
                Err(error) => {
                    assert_eq!(error.kind(), ErrorKind::Corrupt, "{context}: {error}");
                    assert_eq!(error.path(), Some(&*path), "{context}");
                    detected += 1;
                }
                Ok(verification) if verification.findings().is_empty() => {
                    assert!(is_irrelevant(&original, &path, at), "{context} was not detected");
                    irrelevant += 1;
                }
                Ok(verification) => {
                    let is_expected = |f: &spanlog::repair::Finding| f.path == path;
                    assert!(
                        verification.findings().iter().any(is_expected),
                        "{context}: {:?}",
                        descriptions(&verification)
                    );
                    detected += 1;
                }
            }
        }
    }
    let detected = detected * stride(7);
    let irrelevant = irrelevant * stride(7);
    assert!(
        detected > 10_000 && irrelevant > 1000,
        "about {detected} detected, {irrelevant} irrelevant"
    );
}

#[test]
fn a_corrupt_record_is_located() {
    let disk = Arc::new(closed());
    let segment = Path::new("/d1/00000000000000004096");
    disk.flip(segment, 100, 0xFF).unwrap();
    let verification = verify(&disk).unwrap();
    assert!(!verification.is_sound());
    let [finding] = verification.findings() else { panic!("{:?}", descriptions(&verification)) };
    assert_eq!((finding.kind, finding.is_damage), (FindingKind::Record, true));
    assert_eq!((&*finding.path, finding.offset), (segment, 0));
    let range = finding.range.clone().unwrap();
    assert_eq!((range.start.get(), range.end - range.start), (4096, finding.len_bytes));
    let intact = verify(&Arc::new(closed())).unwrap();
    assert_eq!(verification.report().records, intact.report().records - 1);
}

#[test]
fn truncated_files_are_detected() {
    let original = closed();
    for (path, len) in all_files(&original) {
        let name = path.strip_prefix(ROOT).unwrap_or(&path).to_string_lossy().into_owned();
        if name == "lock" || is_reserve(&path) {
            continue;
        }
        let distance = if len > 1000 { 13 * stride(3) } else { stride(3) };
        let distance = if len > 100_000 { 9973 } else { distance };
        for new_len in (0..len as usize).step_by(distance) {
            if name == ".spanlog/store" && new_len as u64 + 1 == len {
                continue; // The final line feed is optional.
            }
            let disk = Arc::new(original.kill());
            disk.truncate(&path, new_len).unwrap();
            let context = format!("{} truncated to {new_len}", path.display());
            match verify(&disk) {
                Err(error) => assert_eq!(error.kind(), ErrorKind::Corrupt, "{context}: {error}"),
                Ok(verification) => assert!(!verification.is_sound(), "{context} was not detected"),
            }
        }
    }
}

/// Deletes every file. Only a few files can be missing without a finding.
#[test]
fn missing_files_are_detected() {
    let original = closed();
    for (path, _) in all_files(&original) {
        let name = path.strip_prefix(ROOT).unwrap_or(&path).to_string_lossy().into_owned();
        let disk = Arc::new(original.kill());
        disk.lose(&path);
        let verification = verify(&disk);
        // Without `.spanlog/keys`, the index is rebuilt. Nothing else refers to cursors.
        let keys = ".spanlog/keys";
        let cursors = ".spanlog/journal";
        let is_free = ["lock", "checkpoint", ".spanlog/marks", ".spanlog/store", keys, cursors];
        // Stores of RocketMQ have no policy either. Nothing is deleted without one.
        let is_free = is_reserve(&path) || is_free.contains(&&*name) || name == ".spanlog/policy";
        let is_sound = verification.as_ref().is_ok_and(|verification| verification.is_sound());
        assert!(is_free || !is_sound, "the missing file {name} was not detected");
    }
}

/// Covers an empty store, a few messages, padding, deleted segments, and a store that is in use.
#[test]
fn valid_stores_have_no_findings() {
    for messages in [0, 1, 2, MESSAGES, 500] {
        let disk = Arc::new(MemDisk::new());
        let store = open(&disk, options().retention(Duration::ZERO)).unwrap();
        append(&store, 0..messages);
        store.wait_indexed().unwrap();
        check_valid(&disk, messages);
        store.clean_round(None, 1).unwrap();
        let start = store.watermarks().unwrap().start;
        assert!(messages < 500 || start > spanlog::Position::ZERO);
        store.close().unwrap();
        let verification = verify(&disk).unwrap();
        assert_eq!(descriptions(&verification), [""; 0], "{messages} messages");
        assert_eq!(verification.report().range.start, start);
    }
}

/// After a kill, some index entries are missing. This is not a finding, but a torn tail is.
#[test]
fn a_killed_store_is_valid_and_its_torn_tail_is_reported() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    append(&store, 0..20);
    store.wait_indexed().unwrap();
    store.run(Task::Checkpoint).unwrap();
    append(&store, 20..MESSAGES);
    let end = store.watermarks().unwrap().appended.get();
    let killed = Arc::new(disk.kill());
    check_valid(&killed, MESSAGES);

    let base = end / 4096 * 4096;
    let path = (0..3).map(|n| PathBuf::from(format!("/d{n}/{base:020}")));
    let path = path
        .into_iter()
        .find(|path| killed.corrupt(path, end - base - 5, &[0; 5]).is_ok())
        .unwrap();
    let verification = verify(&killed).unwrap();
    let [finding] = verification.findings() else { panic!("{:?}", descriptions(&verification)) };
    assert_eq!((finding.kind, finding.is_damage), (FindingKind::TornTail, false));
    assert_eq!(finding.path, path);
    assert_eq!(finding.offset + finding.len_bytes, end - base - 5);
    assert!(verification.is_sound() && !verification.report().was_closed);
}

/// Verifies a store while it appends. Incomplete operations must not cause findings.
#[test]
fn an_open_store_can_be_verified() {
    let disk = Arc::new(MemDisk::new());
    let store = Arc::new(open(&disk, options()).unwrap());
    let writer = {
        let store = Arc::clone(&store);
        std::thread::spawn(move || {
            for number in 0..3000 {
                append(&store, number..number + 1);
                if number % 50 == 0 {
                    store.wait_indexed().unwrap();
                    store.run(Task::Checkpoint).unwrap();
                }
            }
        })
    };
    let mut has_ended = false;
    while !has_ended {
        has_ended = writer.is_finished();
        let mut verification = Verification::of(&store).unwrap();
        verification.run().unwrap();
        assert_eq!(descriptions(&verification), [""; 0], "{verification:#?}");
        assert!(!has_ended || verification.report().records == 3000, "{verification:#?}");
    }
    writer.join().unwrap();
}

#[test]
fn progress_reaches_its_total() {
    let disk = Arc::new(closed());
    let mut verification =
        Verification::on(disk as Arc<_>, fixed_clock(), ROOT, &Options::new()).unwrap();
    let mut last = Progress::default();
    while let Some(progress) = verification.step().unwrap() {
        assert!(last.done <= progress.done && progress.done <= progress.total, "{progress:?}");
        last = progress;
    }
    assert_eq!(last.done, last.total);
    assert_eq!(verification.step().unwrap(), None);
}

/// Covers swapped, duplicate and invalid entries in a consume queue.
#[test]
fn wrong_index_entries_are_detected() {
    use spanlog::internal::disk::Disk;
    let original = closed();
    let queue = Path::new(ROOT).join("consumequeue").join(TOPIC).join("1");
    let file = queue.join("00000000000000000000");
    let bytes = original.read(&file).unwrap().unwrap();
    let count = u64::from(MESSAGES / QUEUES);
    let rows: [(u64, &[u8], u64); 3] =
        [(20, &bytes[40..60], 20), (20 * count, &bytes[0..20], 20 * count), (40, &[0; 20], 40)];
    for (at, entry, expected_offset) in rows {
        let disk = Arc::new(original.kill());
        disk.corrupt(&file, at, entry).unwrap();
        let verification = verify(&disk).unwrap();
        let [finding] = verification.findings() else {
            panic!("{at}: {:?}", descriptions(&verification))
        };
        assert_eq!((finding.kind, finding.is_damage), (FindingKind::IndexEntry, true));
        assert_eq!((finding.offset, finding.len_bytes), (expected_offset, 20));
    }
    let disk = Arc::new(original.kill());
    disk.lose(&queue);
    let verification = verify(&disk).unwrap();
    let [finding] = verification.findings() else { panic!("{:?}", descriptions(&verification)) };
    assert_eq!((&*finding.path, finding.len_bytes), (&*queue, 20 * count));
}

#[test]
fn missing_stores_and_directories_are_reported() {
    let disk = Arc::new(MemDisk::new());
    assert_eq!(verify(&disk).err().unwrap().kind(), ErrorKind::Invalid);
    let store = open(&disk, bare_options().directory("/a")).unwrap();
    store.append(&Message::new("a", 0, b"x")).unwrap();
    store.close().unwrap();
    disk.lose(Path::new("/a"));
    let verification = verify(&disk).unwrap();
    assert!(verification.findings().iter().any(|finding| finding.kind == FindingKind::Missing));
    let options = Options::new().allow_offline(true);
    let mut partial = Verification::on(disk as Arc<_>, fixed_clock(), ROOT, &options).unwrap();
    partial.run().unwrap();
    let is_missing = |finding: &&spanlog::repair::Finding| finding.kind == FindingKind::Missing;
    assert!(partial.findings().iter().filter(is_missing).all(|finding| !finding.is_damage));
}

/// Changes entries of the key index to other plausible values, which a flipped byte cannot do.
#[test]
fn the_key_index_is_compared_with_the_log() {
    use spanlog::internal::disk::Disk;
    let original = closed();
    let (path, _) = files(&original, &Path::new(ROOT).join("index")).swap_remove(0);
    let bytes = original.read(&path).unwrap().unwrap();
    let entry = |number: usize| 40 + 4 * 19 + 20 * number;
    let entries = |from: usize, to: usize| bytes[entry(from)..entry(to)].to_vec();
    let swapped = [entries(6, 7), entries(5, 6)].concat();
    let rows: [(&str, usize, Vec<u8>); 4] = [
        ("a duplicate entry", entry(6), entries(5, 6)),
        ("two swapped entries", entry(5), swapped),
        ("an empty slot", 40, vec![0; 4 * 19]),
        ("an incomplete chain", entry(8) + 16, vec![0; 4]),
    ];
    for (context, at, bytes_written) in rows {
        let disk = Arc::new(original.kill());
        disk.corrupt(&path, at as u64, &bytes_written).unwrap();
        let verification = verify(&disk).unwrap();
        let is_expected = |finding: &spanlog::repair::Finding| {
            finding.kind == FindingKind::Key && finding.is_damage && finding.path == path
        };
        assert!(
            verification.findings().iter().any(is_expected),
            "{context}: {:?}",
            descriptions(&verification)
        );
    }
}

/// Index files may have entries of expired messages, and after a kill they may be out of date.
#[test]
fn an_outdated_key_index_has_no_findings() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options().retention(Duration::ZERO)).unwrap();
    for round in 0..12 {
        append(&store, 40 * round..40 * (round + 1));
        store.wait_indexed().unwrap();
        let is_written = round % 3 == 0;
        if is_written {
            store.run(Task::Checkpoint).unwrap();
        }
        store.clean_round(None, 1).unwrap();
        let verification = verify(&Arc::new(disk.kill())).unwrap();
        assert_eq!(descriptions(&verification), [""; 0], "round {round}");
    }
    assert!(store.watermarks().unwrap().start > spanlog::Position::ZERO);
    let killed = Arc::new(disk.kill());
    let reopened = open(&killed, bare_options()).unwrap();
    append(&reopened, 480..500);
    reopened.close().unwrap();
    let verification = verify(&killed).unwrap();
    assert_eq!(descriptions(&verification), [""; 0]);
}

/// Regression test: files that were deleted by cleaning during a verification were reported as
/// damage.
#[test]
fn concurrent_cleaning_causes_no_findings() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options().retention(Duration::ZERO)).unwrap();
    append(&store, 0..900);
    store.wait_indexed().unwrap();
    store.wait_keys_indexed().unwrap();
    store.run(Task::Checkpoint).unwrap();
    let index = || files(disk.as_ref(), &Path::new(ROOT).join("index")).len();
    let before = index();
    let mut verification =
        Verification::on(Arc::clone(&disk) as Arc<_>, fixed_clock(), ROOT, &Options::new())
            .unwrap();
    store.clean_round(None, 500).unwrap();
    assert!(index() < before / 2, "{before} files");
    verification.run().unwrap();
    assert!(verification.is_sound(), "{:?}", descriptions(&verification));
}

/// A resource shortage is not a property of the store. Verification returns that error or succeeds,
/// and has no findings.
#[test]
fn a_shortage_is_not_reported_as_damage() {
    let closed = Arc::new(closed());
    let shortages = [
        (Operation::Open, Failure::Descriptor),
        (Operation::List, Failure::Descriptor),
        (Operation::Map, Failure::Memory),
    ];
    for (operation, failure) in shortages {
        for nth in 1.. {
            let disk = Arc::new(FaultDisk::new(Arc::clone(&closed) as Arc<_>));
            disk.fail_nth(operation, nth, failure);
            let outcome =
                Verification::on(Arc::clone(&disk) as Arc<_>, fixed_clock(), ROOT, &Options::new())
                    .and_then(|mut verification| verification.run().map(|()| verification));
            if disk.fired().is_empty() {
                break;
            }
            match outcome {
                Ok(verification) => {
                    assert_eq!(descriptions(&verification), [""; 0], "{operation:?} {nth}")
                }
                Err(error) => {
                    assert!(error.raw_os_error().is_some(), "{operation:?} {nth}: {error}")
                }
            }
        }
    }
}

/// Without the key index, only the operator knows which of them is right.
#[test]
fn two_different_files_of_one_segment_are_named_and_not_repairable() {
    let disk = Arc::new(closed());
    let original = Path::new("/d0/00000000000000000000");
    let copy = Path::new("/d1/00000000000000000000");
    // Its messages have other unique ids.
    disk.write(copy, &closed().read(original).unwrap().unwrap());
    assert!(verify(&disk).unwrap().is_sound());
    disk.lose(Path::new("/store/index"));
    let verification = verify(&disk).unwrap();
    let findings = verification.findings();
    let finding = findings.iter().find(|finding| finding.is_damage && !finding.is_repairable);
    let finding = finding.unwrap();
    for path in [original, copy] {
        assert!(finding.to_string().contains(path.to_str().unwrap()), "{finding}");
    }
}
