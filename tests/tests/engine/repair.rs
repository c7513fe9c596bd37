//! Repairs of corrupt stores. Afterwards the store is valid, every unaffected message is readable,
//! removed or overwritten bytes are saved in a file, and a second verification has no findings.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use spanlog::config::OnDamage;
use spanlog::embedding::Task;
use spanlog::internal::disk::{Disk, MemDisk};
use spanlog::repair::{FindingKind, RepairAction, RepairPlan, Verification};
use spanlog::{
    CursorOptions, Error, ErrorKind, Message, Options, Position, QueueOffset, ReadLimits, Receipt,
    Store,
};
use spanlog_tests::fault_disk::FaultDisk;
use spanlog_tests::rounds::stride;
use spanlog_tests::small_store::{
    ROOT, append, bare_options, files, fixed_clock, numbers, open, options, survivors, try_append,
};

const MESSAGES: u32 = 45;

/// A store on a disk, with the positions of its messages.
struct TestStore {
    disk: MemDisk,
    records: Vec<Range<u64>>,
}

impl TestStore {
    fn closed() -> Self {
        let disk = Arc::new(MemDisk::new());
        let store = open(&disk, options()).unwrap();
        let record = |number| {
            let receipt = try_append(&store, number).unwrap();
            receipt.position.get()..receipt.end.get()
        };
        let records = (0..MESSAGES).map(record).collect();
        store.wait_indexed().unwrap();
        let cursor = store.cursor("orders", "billing", CursorOptions::new()).unwrap();
        cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap();
        for queue in 0..3 {
            cursor.ack_up_to(queue, QueueOffset::new(4)).unwrap();
        }
        cursor.flush().unwrap();
        drop(cursor);
        store.close().unwrap();
        Self { disk: disk.kill(), records }
    }

    fn copy(&self) -> Arc<MemDisk> {
        Arc::new(self.disk.kill())
    }

    fn files(&self) -> Vec<(PathBuf, u64)> {
        let dirs = ["/d0", "/d1", "/d2", ROOT].map(Path::new);
        dirs.iter().flat_map(|dir| files(&self.disk, dir)).collect()
    }

    /// Returns the messages that have no byte in the given range of a segment file.
    fn unaffected(&self, path: &Path, bytes: &Range<u64>) -> Vec<u32> {
        let base = path.file_name().and_then(|name| name.to_str()?.parse::<u64>().ok());
        let base = base.filter(|_| !path.starts_with(ROOT));
        let is_affected = |record: &Range<u64>| {
            base.is_some_and(|base| {
                record.start < base + bytes.end && base + bytes.start < record.end
            })
        };
        let numbered = (0..MESSAGES).zip(&self.records);
        numbered.filter(|(_, record)| !is_affected(record)).map(|(number, _)| number).collect()
    }
}

fn plan(disk: &Arc<MemDisk>) -> Result<(Verification, RepairPlan), Error> {
    let mut verification =
        Verification::on(Arc::clone(disk) as Arc<_>, fixed_clock(), ROOT, &options())?;
    verification.run()?;
    let plan = RepairPlan::of(&verification)?;
    Ok((verification, plan))
}

/// Repairs until nothing is left to repair, and checks that the store is valid then.
#[track_caller]
fn repair(disk: &Arc<MemDisk>, context: &str) -> Vec<Vec<PathBuf>> {
    let mut done = Vec::new();
    loop {
        let (verification, plan) = plan(disk).unwrap_or_else(|error| panic!("{context}: {error}"));
        if plan.is_empty() {
            assert!(verification.is_sound(), "{context}: {:?}", verification.findings());
            return done;
        }
        assert!(done.len() < 3, "{context}: still {:?}", plan.actions());
        let outcome = plan.apply().unwrap_or_else(|error| panic!("{context}: {error}"));
        done.push(outcome);
    }
}

/// Returns all bytes that repairs saved.
fn saved_bytes(disk: &MemDisk, done: &[Vec<PathBuf>]) -> Vec<Vec<u8>> {
    done.iter()
        .flatten()
        .map(|path| disk.read(path).unwrap().expect("the file does not exist"))
        .collect()
}

fn check_flip(original: &TestStore, path: &Path, at: u64) {
    let context = format!("{} byte {at}", path.display());
    let disk = original.copy();
    disk.flip(path, at, 1 << (at % 8)).unwrap();
    let before = disk.read(path).unwrap().unwrap();
    let done = repair(&disk, &context);
    let store = open(&disk, bare_options()).unwrap_or_else(|error| panic!("{context}: {error}"));
    let found = survivors(&store);
    assert!(found.errors.is_empty(), "{context}: {:?}", found.errors);
    let expected = original.unaffected(path, &(at..at + 1));
    assert!(expected.iter().all(|number| found.numbers.contains(number)), "{context}");
    let lost = MESSAGES as usize - found.numbers.len();
    let saved = saved_bytes(&disk, &done);
    let is_original = |bytes: &Vec<u8>| {
        !bytes.is_empty() && before.windows(bytes.len()).any(|window| window == bytes)
    };
    assert!(
        lost == 0 || saved.iter().any(is_original),
        "{context}: {lost} lost messages were not saved"
    );
    check_cursor(&store, &context);
    append(&store, MESSAGES..MESSAGES + 3);
}

/// Checks that the cursor skips no unacknowledged message.
fn check_cursor(store: &Store, context: &str) {
    let cursors = store.cursors().unwrap();
    let [billing] = &*cursors else { panic!("{context}: {cursors:?}") };
    assert!(billing.queues.iter().all(|queue| queue.next.get() <= 15), "{context}: {billing:?}");
    assert!(billing.queues.iter().all(|queue| queue.acknowledged.get() <= 4), "{context}");
}

#[test]
fn any_flipped_byte_can_be_repaired() {
    let original = TestStore::closed();
    for (path, len) in original.files() {
        let step = if len > 10_000 { 9973 } else { 5 * stride(7) };
        for at in (0..len).step_by(step) {
            check_flip(&original, &path, at);
        }
    }
}

/// Regression test: a repair took the empty segment for a missing one, and could not abandon it.
#[test]
fn older_segments_may_end_with_an_empty_one() {
    let original = TestStore::closed();
    let disk = original.copy();
    let kept = original.records.iter().position(|record| record.end > 2000).unwrap();
    let end = original.records[kept].start;
    for (path, _) in original.files().iter().filter(|(path, _)| !path.starts_with(ROOT)) {
        let mut bytes = disk.read(path).unwrap().unwrap();
        match path.file_name().unwrap().to_str().unwrap().parse() {
            Ok(0) => bytes[end as usize..].fill(0),
            Ok(4096) => bytes.fill(0),
            _ => {
                disk.lose(path);
                continue;
            }
        }
        disk.write(path, &bytes);
    }
    let (_, plan) = plan(&disk).unwrap();
    plan.apply().unwrap();
    repair(&disk, "an empty segment");
    let store = open(&disk, bare_options()).unwrap();
    assert_eq!(survivors(&store).numbers, Vec::from_iter(0..kept as u32));
    assert!(try_append(&store, 0).unwrap().queue_offset.get() >= u64::from(MESSAGES / 3));
}

#[test]
fn any_truncated_file_can_be_repaired() {
    let original = TestStore::closed();
    for (path, len) in original.files() {
        let relative = path.strip_prefix(ROOT).unwrap_or(&path).to_string_lossy().into_owned();
        if ["lock", ".spanlog/floors"].contains(&&*relative)
            || relative.starts_with(".spanlog/reserve")
        {
            continue;
        }
        let step = stride(1) * if len > 1000 { 331 } else { 7 };
        for new_len in (0..len).step_by(if len > 100_000 { 9973 } else { step }) {
            let context = format!("{} truncated to {new_len}", path.display());
            let disk = original.copy();
            disk.truncate(&path, new_len as usize).unwrap();
            repair(&disk, &context);
            let store = open(&disk, bare_options());
            let store = store.unwrap_or_else(|error| panic!("{context}: {error}"));
            let found = survivors(&store);
            assert!(found.errors.is_empty(), "{context}: {:?}", found.errors);
            let expected = original.unaffected(&path, &(new_len..len));
            assert!(expected.iter().all(|number| found.numbers.contains(number)), "{context}");
        }
    }
}

/// Corrupts a range that covers the end of one segment and the start of the next.
#[test]
fn a_corrupt_range_across_segments_becomes_padding() {
    let original = TestStore::closed();
    let disk = original.copy();
    let first = Path::new("/d0/00000000000000000000");
    let before = disk.read(first).unwrap().unwrap();
    disk.corrupt(first, 2000, &vec![0xEE; 2096]).unwrap();
    disk.corrupt(Path::new("/d1/00000000000000004096"), 0, &[0xEE; 700]).unwrap();
    let (verification, plan) = plan(&disk).unwrap();
    let [finding] = verification.findings() else { panic!("{:?}", verification.findings()) };
    let range = finding.range.clone().unwrap();
    let range = range.start.get()..range.end.get();
    assert!(range.start <= 2000 && range.end >= 4796, "{range:?}");
    let pads = |action: &&RepairAction| matches!(action, RepairAction::Pad { .. });
    assert_eq!(plan.actions().iter().filter(pads).count(), 1);
    assert_eq!(plan.actions().last(), Some(&RepairAction::RebuildQueues));

    let done = repair(&disk, "two segments");
    let saved = saved_bytes(&disk, &done);
    assert_eq!(saved[0].len() as u64, range.end - range.start);
    let start = range.start as usize;
    assert_eq!(
        saved[0][..2000 - start],
        before[start..2000],
        "the corrupt record was not saved completely"
    );
    let store = open(&disk, bare_options()).unwrap();
    let is_unaffected =
        |record: &Range<u64>| record.end <= range.start || range.end <= record.start;
    let numbered = (0..MESSAGES).zip(&original.records);
    let expected: Vec<u32> =
        numbered.filter(|(_, record)| is_unaffected(record)).map(|(number, _)| number).collect();
    assert_eq!(survivors(&store).numbers, expected);
    // Offsets do not change, because the lost messages keep an index entry.
    let bounds = store.bounds("orders", 0).unwrap().unwrap();
    assert_eq!(bounds.max.get(), u64::from(MESSAGES / 3));
}

#[test]
fn a_repaired_store_stays_valid_when_the_gap_expires() {
    let original = TestStore::closed();
    let disk = original.copy();
    let (first, _) =
        original.files().into_iter().find(|file| file.0.ends_with("0".repeat(20))).unwrap();
    disk.flip(&first, original.records[4].start + 90, 1).unwrap();
    repair(&disk, "a record of the first segment");
    let store = open(&disk, options()).unwrap();
    store.delete_cursor("orders", "billing").unwrap();
    assert_eq!(store.trim(Position::new(4096)).unwrap().get(), 4096);
    store.close().unwrap();
    assert_eq!(plan(&disk).unwrap().0.findings(), []);
}

#[test]
fn a_torn_tail_is_saved_and_truncated() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    append(&store, 0..MESSAGES);
    let end = store.watermarks().unwrap().appended.get();
    let disk = Arc::new(disk.kill());
    let base = end / 4096 * 4096;
    let dirs = ["/d0", "/d1", "/d2"].map(|dir| Path::new(dir).join(format!("{base:020}")));
    let path = dirs.into_iter().find(|path| disk.stat(path).unwrap().is_some()).unwrap();
    disk.corrupt(&path, end - base - 1, &[0]).unwrap();
    let before = disk.read(&path).unwrap().unwrap();
    let (verification, plan) = plan(&disk).unwrap();
    assert!(verification.is_sound());
    let [RepairAction::TruncateTail { range, .. }] = plan.actions() else { panic!("{plan:?}") };
    let range = range.start.get()..range.end.get();
    let done = repair(&disk, "torn");
    let saved = saved_bytes(&disk, &done);
    let torn = &before[(range.start - base) as usize..(range.end - base) as usize];
    assert_eq!(saved[0], torn);
    let store = open(&disk, bare_options()).unwrap();
    assert_eq!(store.watermarks().unwrap().appended.get(), range.start);
    assert_eq!(survivors(&store).numbers, (0..MESSAGES - 1).collect::<Vec<_>>());
}

/// Creating a plan changes nothing, and a plan is not applied while the store is open.
#[test]
fn an_open_store_is_not_repaired() {
    let original = TestStore::closed();
    let disk = original.copy();
    disk.flip(Path::new("/d0/00000000000000000000"), 300, 0xFF).unwrap();
    let before: Vec<_> =
        original.files().iter().map(|(path, _)| disk.read(path).unwrap()).collect();
    let (_, plan) = plan(&disk).unwrap();
    let after: Vec<_> = original.files().iter().map(|(path, _)| disk.read(path).unwrap()).collect();
    assert!(before == after);
    let store = open(&disk, bare_options().on_damage(spanlog::config::OnDamage::Skip)).unwrap();
    assert_eq!(plan.apply().unwrap_err().kind(), ErrorKind::Locked);
    drop(store);
    let mut unfinished =
        Verification::on(disk as Arc<_>, fixed_clock(), ROOT, &Options::new()).unwrap();
    unfinished.step().unwrap();
    assert_eq!(RepairPlan::of(&unfinished).unwrap_err().kind(), ErrorKind::Invalid);
}

#[test]
fn missing_segments_are_unrepairable() {
    let original = TestStore::closed();
    let disk = original.copy();
    disk.lose(Path::new("/d1"));
    let (verification, plan) = plan(&disk).unwrap();
    assert!(!verification.is_sound() && plan.is_empty(), "{:?}", plan.actions());
    let is_missing = |finding: &&spanlog::repair::Finding| finding.kind == FindingKind::Missing;
    assert!(plan.unrepairable().iter().filter(is_missing).count() > 1);
}

/// If a disk fails during a repair, the repair can be repeated.
#[test]
fn a_failed_repair_can_be_repeated() {
    use spanlog_tests::fault_disk::{Failure, FaultDisk, Operation};
    let original = TestStore::closed();
    let mut failures = 0;
    for operation in [Operation::WriteAt, Operation::Sync, Operation::Replace, Operation::Create] {
        for nth in 0..12 {
            let disk = original.copy();
            disk.flip(Path::new("/d0/00000000000000000000"), 300, 0xFF).unwrap();
            let faults = Arc::new(FaultDisk::new(Arc::clone(&disk) as Arc<dyn Disk>));
            let mut verification =
                Verification::on(Arc::clone(&faults) as Arc<_>, fixed_clock(), ROOT, &options())
                    .unwrap();
            verification.run().unwrap();
            let plan = RepairPlan::of(&verification).unwrap();
            faults.fail_nth(operation, nth, Failure::Io);
            failures += u64::from(plan.apply().is_err());
            faults.heal();
            let context = format!("{operation:?} {nth}");
            repair(&disk, &context);
            let store = open(&disk, bare_options()).unwrap();
            let found = survivors(&store).numbers.len();
            assert_eq!(found, MESSAGES as usize - 1, "{context}");
        }
    }
    assert!(failures > 10, "{failures} repairs failed");
}

/// The segment must never be missing: an opening would accept that of the first one, and cleaning
/// would then delete the file that was set aside.
#[test]
fn an_interrupted_repair_can_be_resumed() {
    let original = TestStore::closed();
    for path in ["/d0/00000000000000000000", "/d1/00000000000000004096"].map(Path::new) {
        for nth in 1.. {
            let mem = original.copy();
            mem.truncate(path, 3000).unwrap();
            let disk = Arc::new(FaultDisk::new(mem.clone()));
            let mut verification =
                Verification::on(disk.clone(), fixed_clock(), ROOT, &options()).unwrap();
            verification.run().unwrap();
            let plan = RepairPlan::of(&verification).unwrap();
            disk.fail_from(nth);
            if plan.apply().is_ok() {
                break;
            }
            for disk in [mem.kill(), mem.crash(&mut || false)].map(Arc::new) {
                assert!(disk.stat(path).unwrap().is_some(), "call {nth}");
                repair(&disk, &format!("interrupted at call {nth}"));
                assert!(disk.stat(&path.with_extension("0")).unwrap().is_none(), "call {nth}");
                let aside = files(disk.as_ref(), &path.parent().unwrap().with_extension("aside"));
                assert!(aside.iter().any(|(_, len)| *len == 3000), "call {nth}: {aside:?}");
                let found = survivors(&open(&disk, bare_options()).unwrap());
                let expected = original.unaffected(path, &(3000..4096));
                assert!(expected.iter().all(|number| found.numbers.contains(number)), "{found:?}");
            }
        }
    }
}

/// The key index is rebuilt. The valid part of the cursors' journal is kept, and the file is saved.
#[test]
fn a_key_index_and_cursors_are_repaired() {
    let disk = TestStore::closed().copy();
    let index = files(disk.as_ref(), &Path::new(ROOT).join("index")).swap_remove(0).0;
    let journal = Path::new(ROOT).join(".spanlog/journal");
    // The first frame of each half of the journal, and a slot of the index.
    let half = disk.read(&journal).unwrap().unwrap().len() as u64 / 2;
    disk.flip(&journal, 30, 1).unwrap();
    disk.flip(&journal, half + 30, 1).unwrap();
    disk.corrupt(&index, 40, &[0; 4 * 19]).unwrap();
    let damaged = disk.read(&journal).unwrap().unwrap();
    let (verification, plan) = plan(&disk).unwrap();
    let kinds: Vec<_> = verification.findings().iter().map(|found| found.kind).collect();
    assert!(
        kinds.contains(&FindingKind::Key) && kinds.contains(&FindingKind::Journal),
        "{kinds:?}"
    );
    let repair_cursors = RepairAction::RepairJournal { path: journal };
    assert_eq!(plan.actions(), [RepairAction::RebuildKeys, repair_cursors]);
    let done = repair(&disk, "index and cursors");
    assert!(saved_bytes(&disk, &done).contains(&damaged));
    let store = open(&disk, bare_options()).unwrap();
    let acknowledged: Vec<_> =
        store.cursors().unwrap()[0].queues.iter().map(|q| q.acknowledged.get()).collect();
    assert_eq!(acknowledged, [4, 4, 4]);
    store.append(&Message::new("orders", 0, b"x").keys(&["k"])).unwrap();
    store.wait_indexed().unwrap();
    assert_eq!(store.query("orders", "k", &spanlog::read::KeyQuery::new()).unwrap().len(), 1);
}

#[test]
fn a_store_with_a_corrupt_journal_opens_but_its_cursors_need_a_repair() {
    let disk = TestStore::closed().copy();
    let path = Path::new(ROOT).join(".spanlog/journal");
    let garbage = b"no journal".repeat(1000);
    disk.write(&path, &garbage);
    let store = open(&disk, bare_options()).unwrap();
    append(&store, MESSAGES..MESSAGES + 3);
    let open_cursor = |store: &Store| store.cursor("orders", "billing", CursorOptions::new());
    let error = open_cursor(&store).unwrap_err();
    assert_eq!((error.kind(), error.path()), (ErrorKind::Corrupt, Some(&*path)));
    store.close().unwrap();
    let done = repair(&disk, "garbage");
    assert_eq!(saved_bytes(&disk, &done), [garbage]);
    let store = open(&disk, bare_options()).unwrap();
    let cursor = open_cursor(&store).unwrap();
    // The log has its twelve acknowledgements.
    assert_eq!(cursor.lag().unwrap().messages, u64::from(MESSAGES) + 3 - 12);
}

/// A repair replaces the corrupt record, to which the offset table and an index entry may refer.
#[test]
fn a_power_failure_after_a_repair_and_cleaning_causes_no_rebuild() {
    let original = TestStore::closed();
    for record in original.records.iter().rev().step_by(stride(4)) {
        let disk = original.copy();
        let base = record.start / 4096 * 4096;
        let segments = open(&original.copy(), options()).unwrap().segments().unwrap();
        let segment = segments.iter().find(|segment| segment.base.get() == base).unwrap();
        disk.flip(&segment.path, record.start - base + 95, 1).unwrap();
        assert!(!repair(&disk, "flipped bit").is_empty());
        let store = open(&disk, options()).unwrap();
        store.run(Task::Checkpoint).unwrap();
        for segment in &segments[1..] {
            store.trim(segment.base).unwrap();
            let crashed = open(&Arc::new(disk.crash(&mut || false)), options()).unwrap();
            assert!(!crashed.recovery().rebuilt_queues, "{record:?}, start {}", segment.base);
        }
    }
}

/// A filler points to the end of the previous segment. If it passes for a message that has expired,
/// the queue seems to start after it.
#[test]
fn a_flipped_bit_in_a_filler_hides_no_message() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options().queue_file_size(2000)).unwrap();
    let receipts: Vec<_> = (0..60).map(|number| try_append(&store, number).unwrap()).collect();
    let segment = store.segments().unwrap().remove(1);
    store.trim(segment.base).unwrap();
    store.close().unwrap();
    let mut kept = receipts.iter().step_by(3).filter(|receipt| receipt.position >= segment.base);
    let victim = kept.nth(1).unwrap();
    disk.flip(&segment.path, victim.position - segment.base + 100, 0x10).unwrap();
    repair(&disk, "a corrupt record");
    let before = numbers(&open(&disk, options()).unwrap(), 0).unwrap();

    let path = Path::new("/store/consumequeue/orders/0/00000000000000000000");
    let tag_code = 20 * victim.queue_offset.get() + 13;
    disk.flip(path, tag_code, 0x10).unwrap();
    assert_eq!(repair(&disk, "a corrupt filler").len(), 1);
    assert_eq!(numbers(&open(&disk, options()).unwrap(), 0).unwrap(), before);
}

/// Seed 9701051. A rebuild keeps the entries of deleted messages, and the fillers among them.
#[test]
fn a_corrupt_filler_before_deleted_messages_is_repaired() {
    let disk = Arc::new(MemDisk::new());
    let append_and_trim = |numbers| {
        let store = open(&disk, options().queue_file_size(2000)).unwrap();
        append(&store, numbers);
        let end = store.watermarks().unwrap().appended;
        store.trim(Position::new(end.get() - 4096)).unwrap();
        store.close().unwrap();
    };
    append_and_trim(0..MESSAGES);
    disk.lose(&Path::new(ROOT).join("consumequeue"));
    append_and_trim(MESSAGES..2 * MESSAGES);
    let path = Path::new(ROOT).join("consumequeue/orders/0/00000000000000000000");
    let mut bytes = disk.read(&path).unwrap().unwrap();
    bytes[24] ^= 1;
    disk.replace(&path, &bytes).unwrap();
    assert_eq!(repair(&disk, "a corrupt filler").len(), 1);
}

/// The files of a queue without records, and of one with an early record, end with two fillers.
const FILLED_QUEUES: [(&str, u64); 2] = [("expired", 0), ("lost", 1)];

/// Returns a closed store that has those queues.
fn with_last_fillers() -> MemDisk {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    let append_to = |topic| store.append(&Message::new(topic, 0, b"tea")).unwrap();
    append_to("expired");
    append_to("expired");
    append(&store, 0..20);
    store.trim(append_to("lost").position).unwrap();
    append(&store, 20..60);
    let lost = [append_to("lost"), append_to("lost")];
    append(&store, 60..63);
    let segments = store.segments().unwrap();
    store.close().unwrap();
    for Receipt { position, .. } in lost {
        let segment = segments.iter().rfind(|segment| segment.base <= position).unwrap();
        disk.flip(&segment.path, position - segment.base + 90, 1).unwrap();
    }
    disk.lose(&Path::new(ROOT).join("consumequeue"));
    plan(&disk).unwrap().1.apply().unwrap();
    let store = open(&disk, options()).unwrap();
    store.hand_over().unwrap();
    store.close().unwrap();
    disk.kill()
}

/// Returns true if the store has no damage after a further message in each of those queues.
fn stays_sound(disk: &MemDisk) -> bool {
    let disk = Arc::new(disk.kill());
    let store = open(&disk, options()).unwrap();
    for (topic, first) in FILLED_QUEUES {
        let receipt = store.append(&Message::new(topic, 0, b"next")).unwrap();
        assert_eq!(receipt.queue_offset.get(), first + 2, "{topic}");
    }
    store.close().unwrap();
    plan(&disk).unwrap().0.is_sound()
}

#[test]
fn a_corrupt_filler_at_the_end_of_a_queue_is_found_before_the_next_append() {
    let original = with_last_fillers();
    assert!(stays_sound(&original));
    for (topic, first) in FILLED_QUEUES {
        let path = Path::new(ROOT).join(format!("consumequeue/{topic}/0/{:020}", 0));
        let fillers = 20 * first..20 * (first + 2);
        let flips = fillers.map(|at| (at, 0x10)).chain([(20 * first, 0x80)]);
        for (at, mask) in flips {
            let disk = Arc::new(original.kill());
            disk.flip(&path, at, mask).unwrap();
            let (verification, repair) = plan(&disk).unwrap();
            // The position is far past the end of the log.
            assert!(at % 20 != 4 || !verification.is_sound(), "{topic} {at}");
            repair.apply().unwrap();
            assert!(plan(&disk).unwrap().0.is_sound(), "{topic} {at}");
            assert!(stays_sound(&disk), "{topic} {at}");
        }
    }
}

#[test]
fn a_truncation_leaves_no_filler_past_the_end_of_the_log() {
    let disk = Arc::new(with_last_fillers());
    let segments = open(&disk, options().read_only(true)).unwrap().segments().unwrap();
    disk.flip(&segments[1].path, 90, 1).unwrap();
    disk.lose(&Path::new(ROOT).join(".spanlog/queues"));
    let store = open(&disk, options().on_damage(OnDamage::Truncate)).unwrap();
    assert_eq!(store.recovery().end, segments[1].base);
    store.close().unwrap();
    assert_eq!(plan(&disk).unwrap().0.findings().iter().find(|found| found.is_damage), None);
    let store = open(&disk, options()).unwrap();
    assert_eq!(store.append(&Message::new("expired", 0, b"next")).unwrap().queue_offset.get(), 2);
    store.close().unwrap();
    assert!(plan(&disk).unwrap().0.is_sound());
}
