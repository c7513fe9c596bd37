//! Tests on an in-memory disk, without background threads.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use spanlog_engine::base::offsets::Position;
use spanlog_engine::disk::slots::Slots;
use spanlog_engine::disk::{Access, Clock, Disk, MemDisk};
use spanlog_engine::error::{Error, ErrorKind, Result};

use super::frame::RecordBoundary;
use super::*;
use crate::handle::{Queue, QueueReader};

const NO_WAIT: Duration = Duration::ZERO;

fn options() -> QueueOptions {
    // Only then do batches keep files from being reused. The simulation covers both.
    let options = QueueOptions::new().zero_copy(true);
    options.segment_size(4096).capacity(8 * 4096).max_maps(8).background(false)
}

fn open_with(disk: &Arc<MemDisk>, options: QueueOptions) -> Result<Queue> {
    let clock: Arc<Clock> = Arc::new(Clock::manual(1_000_000));
    Queue::open_on(Arc::clone(disk) as Arc<dyn Disk>, clock, "/queue", options)
}

fn open(disk: &Arc<MemDisk>) -> Queue {
    open_with(disk, options()).expect("open the queue")
}

fn new() -> (Arc<MemDisk>, Queue) {
    let disk = Arc::new(MemDisk::new());
    let queue = open(&disk);
    (disk, queue)
}

/// Pushes records until one is rejected. Returns their number and the error.
fn fill(queue: &Queue) -> (u64, Error) {
    let mut count = 0;
    loop {
        match queue.push(&body(count, 1000)) {
            Ok(_) => count += 1,
            Err(error) => return (count, error),
        }
    }
}

/// Returns a body that identifies the record.
fn body(number: u64, len: usize) -> Vec<u8> {
    (0..len as u64).map(|at| (number * 31 + at) as u8).collect()
}

fn kind<T>(outcome: Result<T>) -> ErrorKind {
    outcome.map(drop).expect_err("expected an error").kind()
}

/// Pushes one record for each number.
fn push_all(queue: &Queue, numbers: std::ops::Range<u64>, body: impl Fn(u64) -> Vec<u8>) {
    numbers.for_each(|number| assert!(queue.push(&body(number)).is_ok(), "{number}"));
}

fn pop_all(queue: &Queue) -> Vec<Vec<u8>> {
    let batch = queue.pop_many(usize::MAX, u64::MAX, NO_WAIT).expect("pop all records");
    batch.iter().map(|record| record.body.to_vec()).collect()
}

/// Returns the disk as it is after the process was killed: nothing is lost.
fn after_kill(disk: &Arc<MemDisk>, queue: Queue) -> Arc<MemDisk> {
    let after = Arc::new(disk.kill());
    drop(queue);
    after
}

/// Returns the disk as it is after a power loss: everything that was not flushed is lost.
fn after_power_loss(disk: &Arc<MemDisk>, queue: Queue) -> Arc<MemDisk> {
    let after = Arc::new(disk.crash(&mut || false));
    drop(queue);
    after
}

#[test]
fn records_round_trip_in_order() {
    let (_disk, queue) = new();
    let lens = [0, 1, 7, 8, 100, 4047, 4048, 4049, 4072, 4096, 9000];
    for (number, &len) in lens.iter().enumerate() {
        queue.push(&body(number as u64, len)).unwrap();
    }
    for (number, &len) in lens.iter().enumerate() {
        let record = queue.pop(NO_WAIT).unwrap().expect("expected another record");
        assert_eq!((record.number, &*record.body), (number as u64, &*body(number as u64, len)));
    }
    assert!(queue.pop(NO_WAIT).unwrap().is_none());
}

/// Covers each number of bytes that can be left for a header at the end of a segment.
#[test]
fn records_can_start_at_any_offset_before_segment_end() {
    for left in (0..=64).step_by(8) {
        let (disk, queue) = new();
        queue.push(&body(1, 4096 - 24 - left)).unwrap();
        queue.push(&body(2, 5000)).unwrap();
        queue.push(b"third").unwrap();
        let queue = open(&after_kill(&disk, queue));
        assert_eq!(pop_all(&queue), [body(1, 4096 - 24 - left), body(2, 5000), b"third".into()]);
    }
}

/// Number of mappings after each of twenty pushes without a pop, from Satellite's memory benchmark.
#[test]
fn mapped_segment_counts_match_satellite() {
    let disk = Arc::new(MemDisk::new());
    let queue = open_with(&disk, options().capacity(100 * 4096)).unwrap();
    let count = |_| {
        queue.push(&body(0, 2200)).unwrap();
        queue.stat().unwrap().mapped_segments
    };
    let trace: Vec<u64> = (0..20).map(count).collect();
    assert_eq!(trace, [1, 2, 2, 3, 3, 4, 4, 5, 5, 6, 6, 7, 8, 8, 6, 6, 7, 7, 8, 8]);
}

#[test]
fn segment_files_are_reused_within_capacity() {
    let disk = Arc::new(MemDisk::new());
    // With fewer mappings than files, free files are reused instead of creating new ones.
    let queue = open_with(&disk, options().max_maps(4)).unwrap();
    for number in 0..500 {
        queue.push(&body(number, 1500)).unwrap();
        if number % 3 == 2 {
            let batch = queue.pop_many(3, u64::MAX, NO_WAIT).unwrap();
            assert_eq!(*batch.get(2).unwrap().body, body(number, 1500));
            let end = batch.end().unwrap();
            drop(batch);
            queue.ack_up_to(end).unwrap();
        }
        assert!(disk.list(Path::new("/queue/segments")).unwrap().len() <= 8);
    }
    let stat = queue.stat().unwrap();
    assert!(stat.end.get() > 8 * 8 * 4096, "files are reused many times: {stat:?}");
    assert!(stat.segments <= 4, "acknowledged segments are reused: {stat:?}");
}

/// If the consumer keeps up, only the meta page has to be written to the disk.
#[test]
fn acknowledged_records_are_not_flushed() {
    let (disk, queue) = new();
    let last = (0..7).map(|number| queue.push(&body(number, 3000)).unwrap()).max().unwrap();
    let end = queue.pop_many(6, u64::MAX, NO_WAIT).unwrap().end().unwrap();
    queue.ack_up_to(end).unwrap();
    queue.flush().unwrap();
    let after = Arc::new(disk.crash(&mut || false));
    let first = after.open(Path::new("/queue/segments/00000000000000000000"), Access::Read);
    let mut bytes = [1; 4096];
    first.unwrap().read_at(0, &mut bytes).unwrap();
    assert_eq!(bytes, [0; 4096], "acknowledged records are not flushed");
    let queue = open(&after);
    assert_eq!(queue.pop(NO_WAIT).unwrap().unwrap().body[..], body(6, 3000));
    assert_eq!(queue.stat().unwrap().end, last);
}

/// The ring keeps no `Segment` of unused files. Neither a growing backlog nor reuse of files
/// without any eviction may use more memory.
#[test]
fn memory_use_is_independent_of_backlog() {
    let disk = Arc::new(MemDisk::new());
    let growing = open_with(&disk, options().capacity(2000 * 4096)).unwrap();
    push_all(&growing, 0..2000, |number| body(number, 3000));
    assert!(growing.stat().unwrap().segments > 1000, "{:?}", growing.stat().unwrap());
    let live = growing.local().unwrap().ring.live_segments();
    assert!(live <= 128, "{live} segments in memory");
    drop(growing);

    let (_disk, recycling) = new();
    for number in 0..2000 {
        recycling.push(&body(number, 3000)).unwrap();
        let end = recycling.pop(NO_WAIT).unwrap().unwrap().end;
        recycling.ack_up_to(end).unwrap();
    }
    let registered = recycling.local().unwrap().budget.registered();
    assert!(registered <= 32, "the budget tracks {registered} segments");
}

/// Satellite loses records that were not flushed when its process is killed, although they are in
/// the files, and reads zeros or old data as records.
#[test]
fn killed_process_loses_no_records() {
    let (mut disk, mut queue) = new();
    for round in 0..20_u64 {
        for number in 0..5 {
            queue.push(&body(round * 5 + number, 1000)).unwrap();
        }
        disk = after_kill(&disk, queue);
        queue = open(&disk);
        let records = pop_all(&queue);
        assert_eq!(records.len(), 5, "round {round}");
        assert_eq!(records[4], body(round * 5 + 4, 1000));
        queue.ack_up_to(queue.stat().unwrap().end).unwrap();
    }
}

#[test]
fn power_loss_keeps_flushed_records_in_order() {
    let (disk, queue) = new();
    push_all(&queue, 0..4, |number| body(number, 1500));
    queue.flush().unwrap();
    queue.push(&body(4, 1500)).unwrap();
    let queue = open(&after_power_loss(&disk, queue));
    assert_eq!(pop_all(&queue), (0..4).map(|n| body(n, 1500)).collect::<Vec<_>>());
    assert_eq!(queue.stat().unwrap().records, 4);
}

/// The read position is not restored, and neither are the records that were not flushed.
#[test]
fn power_loss_resumes_after_last_ack() {
    let (disk, queue) = new();
    let number = |from, to| (from..to).map(|n| body(n, 10)).collect::<Vec<_>>();
    push_all(&queue, 0..10, |n| body(n, 10));
    queue.flush().unwrap();
    push_all(&queue, 10..15, |n| body(n, 10));
    assert_eq!(queue.pop_many(6, u64::MAX, NO_WAIT).unwrap().len(), 6);
    queue.ack_up_to(queue.stat().unwrap().readers[0].reading).unwrap();
    queue.pop_many(2, u64::MAX, NO_WAIT).unwrap();
    queue.local().unwrap().sync_meta(false).unwrap();
    let queue = open(&after_power_loss(&disk, queue));
    assert_eq!(pop_all(&queue), number(6, 10));
}

/// Satellite reads old data as records if more was acknowledged than flushed.
#[test]
fn reader_past_end_is_clamped_after_power_loss() {
    let (disk, queue) = new();
    let fast = queue.reader("fast").unwrap();
    let slow = queue.reader("slow").unwrap();
    queue.push(b"kept").unwrap();
    queue.flush().unwrap();
    queue.push(b"lost").unwrap();
    let batch = fast.pop_many(2, u64::MAX, NO_WAIT).unwrap();
    fast.ack_up_to(batch.end().unwrap()).unwrap();
    queue.local().unwrap().sync_meta(false).unwrap();
    drop((batch, fast, slow));
    let queue = open(&after_power_loss(&disk, queue));
    assert_eq!(queue.recovery().clamped, ["fast"]);
    let fast = queue.reader("fast").unwrap();
    assert!(fast.pop(NO_WAIT).unwrap().is_none());
    queue.push(b"new").unwrap();
    assert_eq!(&*fast.pop(NO_WAIT).unwrap().unwrap().body, b"new");
    assert_eq!(&*queue.reader("slow").unwrap().pop(NO_WAIT).unwrap().unwrap().body, b"kept");
}

/// All records were acknowledged and none was flushed: the queue continues after the lost range.
#[test]
fn acknowledged_records_lost_in_power_loss_do_not_reappear() {
    let (disk, queue) = new();
    queue.push(b"lost").unwrap();
    let end = queue.pop(NO_WAIT).unwrap().unwrap().end;
    queue.ack_up_to(end).unwrap();
    queue.local().unwrap().sync_meta(false).unwrap();
    let queue = open(&after_power_loss(&disk, queue));
    assert!(queue.pop(NO_WAIT).unwrap().is_none());
    queue.push(b"next").unwrap();
    assert_eq!(pop_all(&queue), [b"next".to_vec()]);
}

/// If a crash corrupts a record, later valid records must not reappear once another record has been
/// written in its place.
#[test]
fn records_past_recovered_end_never_reappear() {
    let (disk, queue) = new();
    for number in 0..3 {
        queue.push(&body(number, 1000)).unwrap();
    }
    let file = "/queue/segments/00000000000000000000";
    drop(queue.local().unwrap().tail.lock());
    let disk = after_kill(&disk, queue);
    disk.flip(Path::new(file), 30, 1).expect("flip a bit of the first record");
    let queue = open(&disk);
    assert_eq!(queue.stat().unwrap().records, 0, "the corrupt record ends the queue");
    queue.push(&body(7, 1000)).unwrap();
    let queue = open(&after_kill(&disk, queue));
    assert_eq!(pop_all(&queue), [body(7, 1000)]);
}

#[test]
fn push_many_is_all_or_nothing_after_recovery() {
    for corrupt in 0..3_u64 {
        let (disk, queue) = new();
        queue.push(b"before").unwrap();
        let batch: Vec<_> = (0..3).map(|number| body(number, 200)).collect();
        queue.push_many(&batch).unwrap();
        let disk = after_kill(&disk, queue);
        let file = Path::new("/queue/segments/00000000000000000000");
        disk.flip(file, 32 + corrupt * 224 + 100, 1).expect("flip a bit of the record");
        let queue = open(&disk);
        assert_eq!(pop_all(&queue), [b"before".to_vec()], "record {corrupt} is corrupt");
    }
}

#[test]
fn full_queue_rejects_push_without_writing() {
    let (_disk, queue) = new();
    let (count, full) = fill(&queue);
    assert_eq!(full.kind(), ErrorKind::Full);
    assert_eq!(full.limit(), Some(8 * 4096));
    assert_eq!(kind(queue.push_many(&[body(0, 10), body(0, 4000)])), ErrorKind::Full);
    assert_eq!(queue.stat().unwrap().records, count);
    let first = queue.pop(NO_WAIT).unwrap().unwrap();
    assert_eq!(kind(queue.push(&body(count, 1000))), ErrorKind::Full, "a pop alone frees no space");
    (1..5).for_each(|_| drop(queue.pop(NO_WAIT).unwrap()));
    drop(first);
    queue.ack_up_to(queue.stat().unwrap().readers[0].reading).unwrap();
    queue.push(&body(count, 1000)).unwrap();
}

/// Satellite overwrites records that were read but not acknowledged.
#[test]
fn unacknowledged_records_are_never_overwritten() {
    let (disk, queue) = new();
    let mut pushed = 0;
    while queue.push(&body(pushed, 900)).is_ok() {
        pushed += 1;
        drop(queue.pop(NO_WAIT).unwrap());
    }
    let queue = open(&after_kill(&disk, queue));
    let again = pop_all(&queue);
    assert_eq!(again.len() as u64, pushed);
    assert!((0..pushed).all(|number| again[number as usize] == body(number, 900)));
}

#[test]
fn records_exceeding_capacity_are_too_large() {
    let (_disk, queue) = new();
    assert_eq!(kind(queue.push(&body(0, 8 * 4096))), ErrorKind::TooLarge);
    let half = body(0, 15_000);
    assert_eq!(kind(queue.push_many(&[&half, &half])), ErrorKind::TooLarge);
    assert_eq!(queue.stat().unwrap().records, 0);
    let longest = body(1, 7 * 4096 - 24);
    assert_eq!(longest.len() as u64, options().record_limit());
    queue.push(&longest).unwrap();
    assert_eq!(&*queue.pop(NO_WAIT).unwrap().unwrap().body, &*longest);
}

#[test]
fn drop_oldest_counts_and_reports_dropped_records() {
    let disk = Arc::new(MemDisk::new());
    let queue = open_with(&disk, options().on_full(OnFull::DropOldest)).unwrap();
    let reader = queue.reader("slow").unwrap();
    for number in 0..200 {
        queue.push(&body(number, 1500)).unwrap();
    }
    let stat = queue.stat().unwrap();
    assert!(stat.dropped > 150 && stat.segments <= 8, "{stat:?}");
    let gone = reader.pop(NO_WAIT).unwrap_err();
    assert_eq!(gone.kind(), ErrorKind::Gone);
    assert!(gone.to_string().contains(&format!("{} records", stat.dropped)), "{gone}");
    assert_eq!(gone.start(), Some(stat.start));
    let rest = reader.pop_many(1000, u64::MAX, NO_WAIT).unwrap();
    assert_eq!(rest.len() as u64, 200 - stat.dropped);
    assert_eq!(*rest.get(0).unwrap().body, body(stat.dropped, 1500));
    assert_eq!(*rest.get(rest.len() - 1).unwrap().body, body(199, 1500));
}

/// Regression test: a reader that was not in use while the queue dropped records got no error.
#[test]
fn dropped_records_are_reported_after_reopen() {
    let disk = Arc::new(MemDisk::new());
    let queue = open_with(&disk, options().on_full(OnFull::DropOldest)).unwrap();
    queue.reader("idle").unwrap();
    push_all(&queue, 0..100, |number| body(number, 1500));
    let dropped = queue.stat().unwrap().dropped;
    let start = queue.stat().unwrap().start;
    queue.close().unwrap();
    for _ in 0..2 {
        // The error is repeated after each reopen until the reader acknowledges a record.
        let queue = open(&disk);
        let reader = queue.reader("idle").unwrap();
        let gone = reader.pop(NO_WAIT).unwrap_err();
        assert_eq!((gone.kind(), gone.range()), (ErrorKind::Gone, Some(0..start.get())));
        assert_eq!(reader.pop(NO_WAIT).unwrap().expect("the first record kept").number, dropped);
    }
    let queue = open(&disk);
    let reader = queue.reader("idle").unwrap();
    reader.pop(NO_WAIT).unwrap_err();
    reader.ack_up_to(reader.pop(NO_WAIT).unwrap().unwrap().end).unwrap();
    drop((reader, queue));
    let queue = open(&disk);
    assert_eq!(queue.reader("idle").unwrap().pop(NO_WAIT).unwrap().unwrap().number, dropped + 1);
}

/// Regression test: a rewind silently skipped the records dropped since the last acknowledgement.
#[test]
fn rewind_reports_records_dropped_since() {
    let disk = Arc::new(MemDisk::new());
    let queue = open_with(&disk, options().on_full(OnFull::DropOldest)).unwrap();
    let reader = queue.reader("slow").unwrap();
    let fill = || {
        push_all(&queue, 0..100, |number| body(number, 1500));
        queue.stat().unwrap().start.get()
    };
    let range = |reader: &QueueReader| {
        reader.rewind().unwrap();
        let gone = reader.pop(NO_WAIT).err();
        gone.map(|gone| (gone.kind(), gone.range().unwrap()))
    };
    // Nothing was read yet.
    let first = fill();
    assert_eq!(range(&reader), Some((ErrorKind::Gone, 0..first)));
    assert_eq!(range(&reader), None, "each range is reported once");
    // Everything was read and nothing acknowledged.
    reader.pop_many(1000, u64::MAX, NO_WAIT).unwrap();
    let second = fill();
    assert_eq!(range(&reader), Some((ErrorKind::Gone, first..second)));
    // An acknowledgement is valid even if the acknowledged records were dropped before it.
    let end = reader.pop_many(1000, u64::MAX, NO_WAIT).unwrap().end().unwrap();
    let third = fill();
    reader.ack_up_to(end).unwrap();
    assert!(end.get() < third);
    assert_eq!(range(&reader), Some((ErrorKind::Gone, end.get()..third)));
}

/// Regression test: dropped records counted as backlog, and were skipped as corrupt without an
/// error.
#[test]
fn dropped_records_are_neither_backlog_nor_corruption() {
    let disk = Arc::new(MemDisk::new());
    let queue = open_with(&disk, options().on_full(OnFull::DropOldest)).unwrap();
    let reader = queue.reader("idle").unwrap();
    push_all(&queue, 0..100, |number| body(number, 1500));
    let stat = queue.stat().unwrap();
    let positions = (stat.readers[0].acknowledged, stat.readers[0].reading);
    assert_eq!(positions, (stat.start, stat.start));
    let check = |reader: &QueueReader| {
        let progress = reader.stat().unwrap();
        assert_eq!((progress.unread_records, progress.unread_bytes), (stat.records, stat.bytes));
        assert_eq!(reader.skip_damaged().unwrap(), None);
        assert_eq!(kind(reader.pop(NO_WAIT)), ErrorKind::Gone);
    };
    check(&reader);
    drop((reader, queue));
    check(&open(&disk).reader("idle").unwrap());
}

/// A call that started before `close` must not write later: another process may have the queue
/// open.
#[test]
fn nothing_is_written_after_close() {
    let (disk, queue) = new();
    let end = queue.push(b"one").unwrap();
    let late = queue.local().unwrap().reader("late").unwrap();
    queue.close().unwrap();
    let acknowledged =
        queue.local().unwrap().ack_up_to(&late, RecordBoundary { position: end, number: 1 });
    assert_eq!(kind(acknowledged), ErrorKind::Closed);
    assert_eq!(kind(queue.local().unwrap().reader("later")), ErrorKind::Closed);
    let queue = open(&disk);
    assert!(queue.recovery().was_clean);
    assert_eq!(queue.reader("late").unwrap().pop(NO_WAIT).unwrap().unwrap().number, 0);
}

/// Regression test: a pop that waited for the reader's lock during `close` read files that another
/// process could already have reused.
#[test]
fn pop_blocked_during_close_returns_closed() {
    let (_disk, queue) = new();
    queue.push(b"one").unwrap();
    let reader = queue.reader("late").unwrap();
    let shared = queue.local().unwrap().reader("late").unwrap();
    let frames = shared.condition().frames.lock();
    std::thread::scope(|scope| {
        let popping = scope.spawn(|| kind(reader.pop(NO_WAIT)));
        // Gives the other thread time to start. The assertion holds in any case.
        (0..10_000).for_each(|_| std::thread::yield_now());
        queue.local().unwrap().closed.store(true, Ordering::Release);
        drop(frames);
        assert_eq!(popping.join().unwrap(), ErrorKind::Closed);
    });
}

/// After a failed flush the operating system may treat lost pages as written. The next open writes
/// them again, if the meta page records the failure.
#[test]
fn failed_flush_is_recorded_immediately() {
    let disk = Arc::new(MemDisk::new());
    disk.set_capacity(Path::new("/queue/segments"), 1 << 30);
    let queue = open(&disk);
    queue.push(b"one").unwrap();
    let is_recorded = || {
        let page = Slots::read(&disk.kill(), Path::new("/queue/.spanlog/queue")).unwrap();
        page.expect("a valid page")[0] & 2 != 0
    };
    assert!(!is_recorded());
    disk.set_read_only(Path::new("/queue/segments"), true);
    assert_eq!(kind(queue.flush()), ErrorKind::Io);
    assert!(is_recorded());
    assert_eq!(kind(queue.close()), ErrorKind::Poisoned);
    assert!(is_recorded());
}

/// The record at the segment boundary is longer than a segment. The start must move to the next
/// record.
#[test]
fn drop_oldest_keeps_only_whole_records() {
    let disk = Arc::new(MemDisk::new());
    let queue = open_with(&disk, options().on_full(OnFull::DropOldest)).unwrap();
    for number in 0..100 {
        queue.push(&body(number, 9000)).unwrap();
        let last = queue.local().unwrap().end_boundary().number - 1;
        assert_eq!(last, number);
    }
    let rest = pop_all_after_gone(&queue);
    assert_eq!(rest.last(), Some(&body(99, 9000)));
    assert!(rest.len() >= 2);
}

/// Regression test: the first record of the next segment was searched on disk, which could fail,
/// and which skipped corrupt records. Only a reopened queue still has to search.
#[test]
fn drop_oldest_finds_next_record_without_reading() {
    let lens = [0, 1, 4000, 24, 4056, 4048, 9000, 700, 4072, 100];
    for first in 0..lens.len() {
        let disk = Arc::new(MemDisk::new());
        let queue = open_with(&disk, options().on_full(OnFull::DropOldest)).unwrap();
        let len = |number: u64| lens[(first + number as usize) % lens.len()];
        let mut number = 0;
        while queue.stat().unwrap().dropped == 0 {
            queue.push_many(&[body(number, len(number)), body(1, 33)]).unwrap();
            number += 1;
        }
        let reopened = open(&Arc::new(disk.kill()));
        let segments = disk.list(Path::new("/queue/segments")).unwrap();
        for entry in segments {
            let path = Path::new("/queue/segments").join(entry.name);
            disk.corrupt(&path, 0, &[0x55; 4096]).unwrap();
        }
        while reopened.local().unwrap().drop_oldest().unwrap() {
            assert!(queue.local().unwrap().drop_oldest().unwrap());
            assert_eq!(queue.stat().unwrap().start, reopened.stat().unwrap().start, "{first}");
            assert_eq!(queue.stat().unwrap().dropped, reopened.stat().unwrap().dropped, "{first}");
        }
        assert!(
            !queue.local().unwrap().drop_oldest().unwrap() && queue.stat().unwrap().dropped > 2
        );
    }
}

fn pop_all_after_gone(queue: &Queue) -> Vec<Vec<u8>> {
    match queue.pop_many(usize::MAX, u64::MAX, NO_WAIT) {
        Ok(batch) => batch.iter().map(|record| record.body.to_vec()).collect(),
        Err(error) => {
            assert_eq!(error.kind(), ErrorKind::Gone);
            pop_all(queue)
        }
    }
}

#[test]
fn slowest_reader_retains_space() {
    let (_disk, queue) = new();
    let readers = ["a", "b"].map(|name| queue.reader(name).unwrap());
    while queue.push(&body(0, 1000)).is_ok() {}
    let all = readers[0].pop_many(usize::MAX, u64::MAX, NO_WAIT).unwrap();
    readers[0].ack_up_to(all.end().unwrap()).unwrap();
    drop(all);
    assert_eq!(kind(queue.push(&body(0, 1000))), ErrorKind::Full);
    queue.remove_reader("b").unwrap();
    assert_eq!(kind(readers[1].pop(NO_WAIT)), ErrorKind::Closed);
    queue.push(&body(0, 1000)).unwrap();
}

#[test]
fn rewind_redelivers_unacknowledged_records() {
    let (_disk, queue) = new();
    let ends: Vec<Position> = (0..4).map(|n| queue.push(&body(n, 50)).unwrap()).collect();
    assert_eq!(pop_all(&queue).len(), 4);
    queue.ack_up_to(ends[1]).unwrap();
    queue.rewind().unwrap();
    assert_eq!(pop_all(&queue), [body(2, 50), body(3, 50)]);
    queue.ack_up_to(ends[0]).expect("acknowledging again is allowed");
    for wrong in [ends[3] + 8, ends[2] + 8, Position::new(u64::MAX)] {
        assert_eq!(kind(queue.ack_up_to(wrong)), ErrorKind::Invalid, "{wrong}");
    }
    queue.ack_up_to(ends[3]).unwrap();
    assert_eq!(queue.stat().unwrap().records, 0);
}

#[test]
fn read_only_queue_survives_the_reuse_of_its_files() {
    let (disk, queue) = new();
    push_all(&queue, 0..10, |number| body(number, 1500));
    let view = open_with(&disk, options().read_only(true)).unwrap();
    let first = view.pop(NO_WAIT).unwrap().unwrap();
    assert_eq!(kind(view.ack_up_to(first.end)), ErrorKind::Invalid);
    assert_eq!(kind(view.push(b"tea")), ErrorKind::Invalid);
    for number in 10..100 {
        let end = queue.pop(NO_WAIT).unwrap().unwrap().end;
        queue.ack_up_to(end).and_then(|()| queue.push(&body(number, 1500))).unwrap();
    }
    assert_eq!(*first.body, body(0, 1500));
    assert!(view.verify().unwrap().is_sound);
    assert_eq!(kind(view.pop(NO_WAIT)), ErrorKind::Gone);
    view.close().unwrap();
}

#[test]
fn peek_keeps_record_in_backlog() {
    let (_disk, queue) = new();
    assert!(queue.peek().unwrap().is_none());
    queue.push(b"one").unwrap();
    queue.push(b"two").unwrap();
    let reader = queue.reader("default").unwrap();
    assert_eq!(&*queue.peek().unwrap().unwrap().body, b"one");
    let unread = || reader.stat().map(|stat| (stat.unread_records, stat.unread_bytes)).unwrap();
    assert_eq!(unread(), (2, 64));
    reader.pop(NO_WAIT).unwrap();
    assert_eq!(unread(), (1, 32));
}

#[test]
fn bodies_stay_valid_after_ack_and_close() {
    let (_disk, queue) = new();
    queue.push(&body(1, 3000)).unwrap();
    let held = queue.pop(NO_WAIT).unwrap().unwrap();
    queue.ack_up_to(held.end).unwrap();
    for number in 0..100 {
        queue.push(&body(number, 3000)).unwrap();
        let record = queue.pop(NO_WAIT).unwrap().unwrap();
        queue.ack_up_to(record.end).unwrap();
    }
    assert_eq!(&*held.body, &*body(1, 3000));
    queue.close().unwrap();
    assert_eq!(&*held.body, &*body(1, 3000));
}

#[test]
fn capacity_is_a_number_of_whole_segments() {
    let segments = |capacity| {
        let options = QueueOptions::new().segment_size(4096).capacity(capacity);
        options.validate().map(|()| options.segments())
    };
    let rows = [(0, 1 << 24), (4 * 4096, 4), (9 * 4096 - 1, 8), (4096 << 24, 1 << 24)];
    for (capacity, expected) in rows {
        assert_eq!(segments(capacity).unwrap(), expected, "{capacity}");
    }
    for capacity in [1, 4 * 4096 - 1, (4096 << 24) + 1] {
        assert_eq!(segments(capacity).unwrap_err().kind(), ErrorKind::Invalid, "{capacity}");
    }
}

/// Regression test: the capacity was compared with the default segment length, and refused.
#[test]
fn capacity_is_checked_with_the_segment_length_of_an_existing_queue() {
    let (disk, queue) = new();
    queue.close().unwrap();
    let queue = open_with(&disk, QueueOptions::new().capacity(4 * 4096).background(false)).unwrap();
    assert_eq!(queue.stat().unwrap().capacity_segments, 4);
}

#[test]
fn capacity_can_grow_and_shrink() {
    let (disk, queue) = new();
    while queue.push(&body(0, 1000)).is_ok() {}
    let count = queue.stat().unwrap().records;
    queue.close().unwrap();
    let queue = open_with(&disk, options().capacity(16 * 4096)).unwrap();
    while queue.push(&body(0, 1000)).is_ok() {}
    assert!(queue.stat().unwrap().records >= 2 * count);
    while let Some(end) = queue.pop_many(10, u64::MAX, NO_WAIT).unwrap().end() {
        queue.ack_up_to(end).unwrap();
    }
    queue.close().unwrap();
    let queue = open_with(&disk, options().capacity(5 * 4096)).unwrap();
    assert_eq!(queue.stat().unwrap().capacity_segments, 5);
    assert!(queue.stat().unwrap().segments <= 5);
}

#[test]
fn calls_after_close_return_closed() {
    let (disk, queue) = new();
    let reader = queue.reader("late").unwrap();
    queue.close().unwrap();
    queue.close().expect("closing again is allowed");
    for outcome in [queue.push(b"x").map(drop), queue.flush(), reader.rewind()] {
        assert_eq!(kind(outcome), ErrorKind::Closed);
    }
    assert_eq!(kind(reader.pop(Duration::from_secs(60))), ErrorKind::Closed);
    let queue = open(&disk);
    assert_eq!(kind(open_with(&disk, options())), ErrorKind::Locked);
    assert!(queue.recovery().was_clean);
}

#[test]
fn reader_names_and_count_are_limited() {
    let (_disk, queue) = new();
    for name in ["", "a b", "with/slash", &"x".repeat(25)] {
        assert_eq!(kind(queue.reader(name)), ErrorKind::Invalid, "{name:?}");
    }
    for number in 0..MAX_READERS {
        queue.reader(&format!("{number}{}", "x".repeat(MAX_READER_NAME_BYTES - 1))).unwrap();
    }
    assert_eq!(kind(queue.reader("more")), ErrorKind::TooLarge);
    queue.flush().expect("the meta page has space for the longest names");
}

#[test]
fn store_and_queue_reject_each_others_directories() {
    let (disk, queue) = new();
    queue.close().unwrap();
    let clock: Arc<Clock> = Arc::new(Clock::manual(0));
    let shared = || Arc::clone(&disk) as Arc<dyn Disk>;
    let opened =
        crate::Store::open_on(shared(), Arc::clone(&clock), "/queue", crate::Options::new());
    assert_eq!(kind(opened), ErrorKind::Invalid);
    let store_options = crate::Options::new().segment_size(8192).background(false);
    let store = crate::Store::open_on(shared(), clock, "/store", store_options).unwrap();
    store.close().unwrap();
    let opened = Queue::open_on(shared(), Arc::new(Clock::manual(0)), "/store", options());
    assert_eq!(kind(opened), ErrorKind::Invalid);
}

#[test]
fn corrupt_records_are_reported_and_can_be_skipped() {
    let (disk, queue) = new();
    push_all(&queue, 0..3, |number| body(number, 500));
    queue.close().unwrap();
    let file = PathBuf::from("/queue/segments/00000000000000000000");
    disk.flip(&file, 528 + 100, 4).expect("flip a bit of the second record");
    let queue = open(&disk);
    assert_eq!(
        queue.verify().unwrap().findings[0].range,
        Some(Position::new(528)..Position::new(1056))
    );
    assert_eq!(pop_all(&queue), [body(0, 500)]);
    let damaged = queue.pop(NO_WAIT).unwrap_err();
    assert_eq!((damaged.kind(), damaged.path()), (ErrorKind::Corrupt, Some(&*file)));
    assert_eq!(damaged.offset(), Some(528));
    let reader = queue.reader("default").unwrap();
    assert_eq!(reader.skip_damaged().unwrap(), Some(Position::new(528)..Position::new(1056)));
    assert_eq!(reader.skip_damaged().unwrap(), None);
    assert_eq!(pop_all(&queue), [body(2, 500)]);
}

/// Checks the order of eviction with real segments. Satellite loops forever over the middle
/// segments of a long record.
#[test]
fn long_records_are_read_within_the_mapping_limit() {
    for max in [4, 6, 8, 10] {
        for segments in [1, 2, 3, 6, 12] {
            let disk = Arc::new(MemDisk::new());
            let options = options().capacity(1000 * 4096).max_maps(max);
            let queue = open_with(&disk, options).unwrap();
            let mut peak = 0;
            let mut pushed = 0;
            let mut taken = 0;
            let mut step = |pushes: bool, pops: bool| {
                if pushes {
                    queue.push(&body(pushed, segments * 4096 - 24)).unwrap();
                    pushed += 1;
                }
                peak = peak.max(queue.stat().unwrap().mapped_segments);
                if pops {
                    let record = queue.pop(NO_WAIT).unwrap().expect("a pushed record");
                    assert_eq!(*record.body, body(taken, segments * 4096 - 24));
                    taken += 1;
                }
                peak = peak.max(queue.stat().unwrap().mapped_segments);
            };
            (0..40).for_each(|_| step(true, false));
            (0..10).for_each(|_| step(false, true));
            (0..30).for_each(|_| step(true, true));
            // A push maps all segments of the record.
            let limit = max.max(segments) as u64;
            assert!(peak <= limit, "limit {max}, records of {segments} segments: {peak} mappings");
        }
    }
}

/// Regression: an acknowledgement wrote the meta page with the position of one flush and the record
/// number of the previous one. After a kill, recovery discarded all records from there on.
#[test]
fn flushed_position_and_number_are_saved_together() {
    const FRAME_BYTES: u64 = 128;
    let (_disk, queue) = new();
    let queue = &queue;
    let body = [0; 100];
    std::thread::scope(|scope| {
        let flushing = scope.spawn(move || {
            for _ in 0..5000 {
                let end = queue.push(&body).unwrap();
                queue.flush().unwrap();
                queue.pop(NO_WAIT).unwrap();
                queue.ack_up_to(end).unwrap();
                queue.run().unwrap();
            }
        });
        while !flushing.is_finished() {
            let boundary = queue.local().unwrap().flushed_boundary();
            assert_eq!(boundary.position.get(), boundary.number * FRAME_BYTES);
        }
    });
}

/// Above the `refuse` threshold no new file is created, as in a store. Reused files need no space.
#[test]
fn disk_above_refuse_threshold_reuses_files_only() {
    let disk = Arc::new(MemDisk::new());
    disk.set_capacity(Path::new("/queue"), 100 * 4096);
    // With a capacity, the thresholds would not apply to the disk.
    let queue = open_with(&disk, options().capacity(0)).unwrap();
    let (count, full) = fill(&queue);
    assert_eq!(full.kind(), ErrorKind::Full);
    assert!(full.to_string().contains("refuse above 90.00%"), "{full}");
    let files = queue.stat().unwrap().segments;
    assert!((80..95).contains(&files), "{files} files on a disk with space for 100");
    for number in 0..2 * count {
        let end =
            queue.pop_many(8, u64::MAX, NO_WAIT).unwrap().end().expect("at least eight records");
        queue.ack_up_to(end).unwrap();
        (0..8).for_each(|_| assert!(queue.push(&body(number, 1000)).is_ok(), "{number}"));
    }
    assert_eq!(queue.stat().unwrap().segments, files);
}
