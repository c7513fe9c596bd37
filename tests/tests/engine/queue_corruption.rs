//! Corrupt files of a small record queue. Every operation returns the correct record or an error
//! with the right kind, and never hangs or panics.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use spanlog::config::QueueDurability;
use spanlog::internal::disk::{Clock, Disk, MemDisk};
use spanlog::{Error, ErrorKind, Position, Queue, QueueOptions};
use spanlog_tests::fault_disk::{FaultDisk, Operation};
use spanlog_tests::rounds::stride;

const NO_WAIT: Duration = Duration::ZERO;
const RECORDS: u64 = 14;

fn options() -> QueueOptions {
    QueueOptions::new()
        .segment_size(4096)
        .capacity(8 * 4096)
        .max_maps(8)
        .directory("/a")
        .directory("/b")
        .background(false)
}

fn open(disk: &Arc<MemDisk>) -> Result<Queue, Error> {
    let shared = Arc::clone(disk) as Arc<dyn Disk>;
    Queue::open_on(shared, Arc::new(Clock::manual(0)), "/queue", options())
}

fn body(number: u64) -> Vec<u8> {
    let mut body = number.to_be_bytes().to_vec();
    body.resize(500 + (number * 97 % 300) as usize, number as u8);
    body
}

/// Creates a queue with records in three segments. It was closed, or killed before its last records
/// were flushed.
fn small_queue(is_closed: bool) -> Arc<MemDisk> {
    let disk = Arc::new(MemDisk::new());
    let queue = open(&disk).unwrap();
    queue.reader("reader").unwrap();
    (0..RECORDS - 3).for_each(|number| assert!(queue.push(&body(number)).is_ok()));
    queue.flush().unwrap();
    (RECORDS - 3..RECORDS).for_each(|number| assert!(queue.push(&body(number)).is_ok()));
    if is_closed {
        queue.close().unwrap();
        return disk;
    }
    Arc::new(disk.kill())
}

/// Opens the queue and reads all records, skipping corrupt ones. Checks that the others are
/// unchanged and in order. Returns the numbers of these, or the error of the open.
fn read_all(disk: &Arc<MemDisk>, context: &str) -> Result<BTreeSet<u64>, Error> {
    let queue = open(disk)?;
    let reader = queue.reader("reader")?;
    let mut numbers = BTreeSet::new();
    for _ in 0..2 * RECORDS {
        match reader.pop(NO_WAIT) {
            Ok(None) => return Ok(numbers),
            Ok(Some(record)) => {
                let number = u64::from_be_bytes(record.body[..8].try_into().unwrap());
                assert_eq!(*record.body, body(number), "{context}");
                assert!(numbers.last().is_none_or(|last| *last < number), "{context}: {number}");
                numbers.insert(number);
            }
            Err(error) if error.kind() == ErrorKind::Corrupt => {
                assert!(error.path().is_some() && error.offset().is_some(), "{context}: {error}");
                assert!(reader.skip_damaged()?.is_some(), "{context}");
            }
            Err(error) => return Err(error),
        }
    }
    panic!("{context}: the queue does not end");
}

fn segments(disk: &MemDisk) -> Vec<PathBuf> {
    let mut all = Vec::new();
    for dir in ["/a", "/b"] {
        let entries = disk.list(Path::new(dir)).unwrap();
        all.extend(entries.iter().map(|entry| Path::new(dir).join(&entry.name)));
    }
    all.sort_by_key(|path| path.file_name().map(ToOwned::to_owned));
    all
}

fn len(disk: &MemDisk, path: &Path) -> u64 {
    disk.stat(path).unwrap().expect("the file exists").len
}

#[test]
fn a_flipped_byte_loses_at_most_its_record() {
    for is_closed in [true, false] {
        let original = small_queue(is_closed);
        for path in segments(&original) {
            for at in (0..len(&original, &path)).step_by(stride(3)) {
                let disk = Arc::new(original.kill());
                disk.flip(&path, at, 1 << (at % 8)).unwrap();
                let context = format!("{} byte {at}, closed: {is_closed}", path.display());
                let numbers =
                    read_all(&disk, &context).unwrap_or_else(|error| panic!("{context}: {error}"));
                // Of the flushed records, at most one is lost, or two at the end of a segment. The
                // first corrupt unflushed record is the end of the queue.
                let min_count = if is_closed { RECORDS - 2 } else { RECORDS - 4 };
                assert!(numbers.len() as u64 >= min_count, "{context}: {numbers:?}");
            }
        }
    }
}

/// Records before a skipped corrupt one can still be acknowledged.
#[test]
fn records_before_a_skipped_one_can_be_acknowledged() {
    let disk = small_queue(true);
    let path = segments(&disk).remove(0);
    disk.flip(&path, 900, 1).unwrap(); // in the second record
    let queue = open(&disk).unwrap();
    let reader = queue.reader("reader").unwrap();
    let first = reader.pop(NO_WAIT).unwrap().unwrap();
    assert_eq!(reader.pop(NO_WAIT).unwrap_err().kind(), ErrorKind::Corrupt);
    assert_eq!(reader.skip_damaged().unwrap().map(|range| range.start), Some(first.end));
    let third = reader.pop(NO_WAIT).unwrap().unwrap();
    assert_eq!(third.number, 2);
    let inside = reader.ack_up_to(first.end + 8).unwrap_err();
    assert_eq!(inside.kind(), ErrorKind::Invalid);
    reader.ack_up_to(first.end).unwrap();
    assert_eq!(queue.stat().unwrap().records, RECORDS - 1);
    reader.ack_up_to(third.end).unwrap();
    assert_eq!(queue.stat().unwrap().records, RECORDS - 3);
}

#[test]
fn a_flipped_byte_in_the_meta_page_loses_no_record() {
    for is_closed in [true, false] {
        let original = small_queue(is_closed);
        let meta = Path::new("/queue/.spanlog/queue");
        for at in (0..len(&original, meta)).step_by(stride(3)) {
            let disk = Arc::new(original.kill());
            disk.flip(meta, at, 1 << (at % 8)).unwrap();
            let context = format!("byte {at} of the meta page");
            let numbers =
                read_all(&disk, &context).unwrap_or_else(|error| panic!("{context}: {error}"));
            assert_eq!(numbers.len() as u64, RECORDS, "{context}");
        }
    }
}

#[test]
fn without_a_meta_page_the_records_are_scanned() {
    let original = small_queue(true);
    let meta = Path::new("/queue/.spanlog/queue");
    for len in [0, 100, 4096, 8191] {
        let disk = Arc::new(original.kill());
        disk.truncate(meta, len).unwrap();
        let numbers = read_all(&disk, "a short meta page").unwrap();
        assert_eq!(numbers.len() as u64, RECORDS, "{len} bytes");
        assert!(open(&Arc::new(disk.kill())).is_ok());
    }
}

#[test]
fn a_truncated_segment_is_detected() {
    let original = small_queue(true);
    for path in segments(&original) {
        for len in (0..4096).step_by(61) {
            let disk = Arc::new(original.kill());
            disk.truncate(&path, len).unwrap();
            match read_all(&disk, "truncated") {
                Ok(numbers) => {
                    assert!(numbers.len() as u64 >= RECORDS - 9 && len == 0, "{numbers:?}")
                }
                Err(error) => {
                    let kinds = [ErrorKind::Corrupt, ErrorKind::Offline];
                    assert!(kinds.contains(&error.kind()), "{}: {error}", path.display());
                }
            }
        }
    }
}

/// Segments whose records are all acknowledged are not needed any more.
#[test]
fn free_segments_may_have_any_content() {
    let original = Arc::new(small_queue(true).kill());
    let queue = open(&original).unwrap();
    let reader = queue.reader("reader").unwrap();
    while let Some(record) = reader.pop(NO_WAIT).unwrap() {
        reader.ack_up_to(record.end).unwrap();
    }
    queue.close().unwrap();
    let all = segments(&original);
    for path in &all[..2] {
        for len in [0, 1, 4095] {
            check_reuse(&original, &|disk| disk.truncate(path, len).unwrap());
        }
        check_reuse(&original, &|disk| disk.corrupt(path, 0, &[0xA5; 4096]).unwrap());
        check_reuse(&original, &|disk| disk.lose(path));
    }
}

/// Applies `damage` to a queue whose records are all acknowledged. Checks that it opens, is empty,
/// and can be filled twice.
fn check_reuse(original: &MemDisk, damage: &dyn Fn(&MemDisk)) {
    let disk = Arc::new(original.kill());
    damage(&disk);
    let queue = open(&disk).unwrap();
    let reader = queue.reader("reader").unwrap();
    assert!(reader.pop(NO_WAIT).unwrap().is_none());
    for number in 0..100 {
        queue.push(&body(number)).unwrap();
        let record = reader.pop(NO_WAIT).unwrap().expect("expected a record");
        assert_eq!(*record.body, body(number));
        reader.ack_up_to(record.end).unwrap();
    }
    queue.close().unwrap();
    assert!(read_all(&disk, "after refilling").unwrap().is_empty());
}

#[test]
fn a_missing_segment_is_reported_with_its_range() {
    let original = small_queue(true);
    for (at, path) in segments(&original).iter().enumerate().take(2) {
        let disk = Arc::new(original.kill());
        disk.lose(path);
        let error = open(&disk).unwrap_err();
        let base = 4096 * at as u64;
        assert_eq!((error.kind(), error.range()), (ErrorKind::Offline, Some(base..base + 4096)));
    }
}

#[test]
fn swapped_segments_give_no_wrong_record() {
    let original = small_queue(true);
    let all = segments(&original);
    let contents: Vec<_> = all.iter().map(|path| original.read(path).unwrap().unwrap()).collect();
    for (a, b) in [(0, 1), (1, 2), (0, 2)] {
        let disk = Arc::new(original.kill());
        disk.corrupt(&all[a], 0, &contents[b]).unwrap();
        disk.corrupt(&all[b], 0, &contents[a]).unwrap();
        let numbers = read_all(&disk, "swapped").unwrap();
        assert!(numbers.len() < RECORDS as usize, "{numbers:?}");
    }
}

#[test]
fn duplicate_segments_are_accepted_if_they_are_equal() {
    let original = small_queue(true);
    let path = &segments(&original)[1];
    let other = if path.starts_with("/a") { "/b" } else { "/a" };
    let duplicate = Path::new(other).join(path.file_name().unwrap());
    let mut bytes = original.read(path).unwrap().unwrap();
    let disk = Arc::new(original.kill());
    disk.write(&duplicate, &bytes);
    assert_eq!(read_all(&disk, "doubled").unwrap().len() as u64, RECORDS);
    bytes[1000] ^= 1;
    let disk = Arc::new(original.kill());
    disk.write(&duplicate, &bytes);
    assert_eq!(open(&disk).unwrap_err().kind(), ErrorKind::Corrupt);
}

#[test]
fn pushes_continue_after_a_corrupt_record() {
    let disk = small_queue(true);
    let paths = segments(&disk);
    disk.flip(&paths[1], 2000, 0xFF).unwrap();
    let queue = open(&disk).unwrap();
    let reader = queue.reader("reader").unwrap();
    queue.push(&body(RECORDS)).unwrap();
    let mut numbers = Vec::new();
    while numbers.last() != Some(&RECORDS) {
        match reader.pop(NO_WAIT) {
            Ok(record) => numbers.push(record.expect("expected a record").number),
            Err(error) => {
                assert_eq!(error.kind(), ErrorKind::Corrupt);
                assert!(reader.skip_damaged().unwrap().is_some());
            }
        }
    }
    assert_eq!(numbers.len() as u64, RECORDS, "expected a single lost record");
    reader.ack_up_to(queue.stat().unwrap().end).unwrap();
    let stat =
        queue.stat().unwrap().readers.into_iter().find(|reader| reader.name == "reader").unwrap();
    assert_eq!((stat.records, stat.unread_bytes), (0, 0));
}

/// Regression test: a record that was pushed while a reader searched for the next valid one was
/// skipped too.
#[test]
fn a_record_pushed_during_a_skip_stays_in_the_queue() {
    let disk = Arc::new(MemDisk::new());
    let queue = open(&disk).unwrap();
    queue.reader("reader").unwrap();
    // Fills the first segment, so that the next push does not need it.
    queue.push(&[7; 4072]).unwrap();
    queue.close().unwrap();
    disk.flip(&segments(&disk)[0], 1000, 1).unwrap();

    let faults = Arc::new(FaultDisk::new(disk));
    let shared = Arc::clone(&faults) as Arc<dyn Disk>;
    let queue = Queue::open_on(shared, Arc::new(Clock::manual(0)), "/queue", options()).unwrap();
    let reader = queue.reader("reader").unwrap();
    let map = faults.pause(Operation::Map);
    thread::scope(|scope| {
        let skipping = scope.spawn(|| reader.skip_damaged());
        map.wait();
        queue.push(b"new").unwrap();
        map.wait();
        assert_eq!(skipping.join().unwrap().unwrap(), Some(Position::ZERO..Position::new(4096)));
    });
    assert_eq!(&*reader.pop(NO_WAIT).unwrap().unwrap().body, b"new");
}

/// Creates a queue with records of the same lengths as in [`small_queue`], but other contents.
fn other_queue() -> Arc<MemDisk> {
    let disk = Arc::new(MemDisk::new());
    let queue = open(&disk).unwrap();
    for number in 0..RECORDS {
        queue.push(&vec![0xEE; body(number).len()]).unwrap();
    }
    let reader = queue.reader("reader").unwrap();
    let batch = reader.pop_many(10, u64::MAX, NO_WAIT).unwrap();
    reader.ack_up_to(batch.end().unwrap()).unwrap();
    queue.close().unwrap();
    disk
}

/// Regression test: the cursors in that page were used, and this queue's readers skipped unread
/// records.
#[test]
fn the_meta_page_of_another_queue_is_ignored() {
    let disk = small_queue(true);
    let other = other_queue();
    let meta = Path::new("/queue/.spanlog/queue");
    disk.write(meta, &other.read(meta).unwrap().unwrap());
    assert!(open(&Arc::new(disk.kill())).unwrap().recovery().meta_lost);
    assert_eq!(read_all(&disk, "another queue's page").unwrap().len() as u64, RECORDS);
}

/// Regression test: the records have matching positions and numbers, and were mistaken for records
/// of this queue.
#[test]
fn records_of_another_queue_are_rejected() {
    let other = other_queue();
    for is_closed in [true, false] {
        let original = small_queue(is_closed);
        for path in segments(&original) {
            let disk = Arc::new(original.kill());
            disk.write(&path, &other.read(&path).unwrap().unwrap());
            let numbers = read_all(&disk, "another queue's segment").unwrap();
            assert!(numbers.len() < RECORDS as usize, "{numbers:?}");
        }
    }
}

/// Regression test: opening an empty directory left a lock file there.
#[test]
fn opening_an_empty_directory_without_create_changes_nothing() {
    let disk = Arc::new(MemDisk::new());
    disk.make_dir(Path::new("/queue")).unwrap();
    let shared = Arc::clone(&disk) as Arc<dyn Disk>;
    let clock = Arc::new(Clock::manual(0));
    let error = Queue::open_on(shared, clock, "/queue", options().create(false)).unwrap_err();
    assert_eq!((error.kind(), error.path()), (ErrorKind::Invalid, Some(Path::new("/queue"))));
    assert!(disk.list(Path::new("/queue")).unwrap().is_empty());
}

#[test]
fn a_corrupt_record_is_not_the_end_of_durable_pushes() {
    for durability in [QueueDurability::Each, QueueDurability::Group] {
        let disk = Arc::new(MemDisk::new());
        let options = options().durability(durability);
        let clock = Arc::new(Clock::manual(0));
        let queue = Queue::open_on(disk.clone(), clock, "/queue", options).unwrap();
        (0..4).for_each(|number| assert!(queue.push(&body(number)).is_ok()));
        let disk = Arc::new(disk.kill());
        disk.flip(&segments(&disk)[0], 700, 1).unwrap();
        assert_eq!(read_all(&disk, "killed").unwrap(), BTreeSet::from([0, 2, 3]));
    }
}

#[test]
fn a_corrupt_record_is_not_the_end_without_a_meta_page() {
    for segment in 0..3 {
        let disk = small_queue(true);
        disk.lose(Path::new("/queue/.spanlog/queue"));
        disk.flip(&segments(&disk)[segment], 100, 1).unwrap();
        assert_eq!(read_all(&disk, "no page").unwrap().len() as u64, RECORDS - 1, "{segment}");
    }
}
