//! Tests for reading a store while another handle writes to it. Both use the same in-memory disk.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use spanlog_engine::base::offsets::{Position, QueueOffset};
use spanlog_engine::disk::{Clock, Disk, MemDisk};
use spanlog_engine::error::{ErrorKind, Result};
use spanlog_engine::index::consume_queue::TagFilter;
use spanlog_engine::options::{DirectoryOptions, Durability};
use spanlog_engine::read::{Boundary, KeyQuery, ReadLimits, ReadStatus};
use spanlog_engine::record::Message;

use super::watch_tests::polls_readable;
use crate::handle::Store;
use crate::options::Options;
use crate::store::Task;

struct Both {
    clock: Arc<Clock>,
    writer: Store,
    reader: Store,
}

fn options() -> Options {
    Options::new()
        .segment_size(4096)
        .queue_file_size(400)
        .retention(Duration::from_millis(10_000))
        .checkpoint_bytes(0)
        .background(false)
}

fn both(options: &Options) -> Both {
    let disk = Arc::new(MemDisk::new());
    let clock = Arc::new(Clock::manual(1_700_000_000_000));
    let open = |options: Options| {
        let disk = Arc::clone(&disk) as Arc<dyn Disk>;
        let clock = Arc::clone(&clock);
        Store::open_on(disk, clock, "/store", options).unwrap()
    };
    let writer = open(options.clone());
    let reader = open(options.clone().read_only(true));
    Both { clock, writer, reader }
}

impl Both {
    fn append(&self, from: u64, count: u64) {
        for number in from..from + count {
            let queue = u32::try_from(number % 3).unwrap();
            let body = format!("message {number}");
            self.writer.append(&Message::new("orders", queue, body.as_bytes())).unwrap();
        }
        self.writer.wait_indexed().unwrap();
    }

    fn clean(&self, segments: usize) {
        self.clock.advance(1_000_000);
        self.writer.clean_round(None, segments).unwrap();
    }

    /// Checks that the reader sees the same messages as the writer in every queue.
    fn check(&self) {
        assert_eq!(
            self.reader.watermarks().unwrap().start,
            self.writer.watermarks().unwrap().start
        );
        assert_eq!(
            self.reader.watermarks().unwrap().appended,
            self.writer.watermarks().unwrap().appended
        );
        for queue in 0..3 {
            let bounds = self.writer.bounds("orders", queue).unwrap();
            assert_eq!(self.reader.bounds("orders", queue).unwrap(), bounds, "queue {queue}");
            let Some(bounds) = bounds else { continue };
            let mut from = bounds.min;
            while from < bounds.max {
                let few = ReadLimits::new().max_messages(20);
                let batch = self.reader.read("orders", queue, from, few).unwrap();
                assert_eq!(batch.status(), ReadStatus::Found, "{queue}: {from} of {bounds:?}");
                for stored in &batch {
                    let number = stored.queue_offset().get() * 3 + u64::from(queue);
                    let body = format!("message {number}");
                    assert_eq!(stored.decode_verified().unwrap().body().unwrap(), body.as_bytes());
                }
                from = batch.next();
            }
        }
    }
}

#[test]
fn reader_follows_new_queues_segments_and_files() {
    for durability in [Durability::default(), Durability::Group] {
        let both = both(&options().durability(durability));
        assert!(!both.reader.refresh().unwrap());
        assert!(!both.writer.refresh().unwrap(), "a writer has nothing to refresh");
        for round in 0..12 {
            both.append(round * 25, 25);
            assert!(both.reader.refresh().unwrap());
            both.check();
            assert!(!both.reader.refresh().unwrap());
        }
        assert!(both.reader.segments().unwrap().len() > 10);
        assert!(
            both.reader.watermarks().unwrap().flushed <= both.writer.watermarks().unwrap().flushed
        );
    }
}

#[test]
fn deleted_segments_are_reported_as_gone_not_offline() {
    // With few mappings, the reader cannot have kept all segments mapped.
    let both = both(&options().max_maps(4));
    both.append(0, 300);
    both.reader.refresh().unwrap();
    let few = ReadLimits::new().max_messages(3);
    let held = both.reader.read("orders", 0, QueueOffset::ZERO, few).unwrap();
    both.clean(10);
    // The reader has not refreshed: its queues still start at 0.
    let from = QueueOffset::new(25);
    let batch = both.reader.read("orders", 1, from, few).unwrap();
    let min = both.writer.bounds("orders", 1).unwrap().unwrap().min;
    assert!(from < min);
    assert_eq!((batch.status(), batch.next()), (ReadStatus::TooSmall, min));
    let error = both.reader.get(Position::new(2 * 4096)).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Gone);
    assert_eq!(error.start(), Some(both.writer.watermarks().unwrap().start));
    both.check();
    assert!(
        held.iter().all(|stored| stored.decode_verified().is_ok()),
        "messages of a batch stay valid"
    );
    both.append(300, 100);
    both.clean(5);
    both.reader.refresh().unwrap();
    both.check();
}

/// The reader does not refresh until all segments that it knows are deleted, and newer ones too.
#[test]
fn reader_far_behind_continues_at_log_start() {
    let both = both(&options());
    both.append(0, 60);
    both.reader.refresh().unwrap();
    for round in 0..6 {
        both.append(60 + round * 60, 60);
        both.clean(40);
    }
    assert!(both.writer.watermarks().unwrap().start > both.reader.watermarks().unwrap().appended);
    both.reader.refresh().unwrap();
    both.append(420, 60);
    both.reader.refresh().unwrap();
    both.check();
}

/// Regression: the reader knew the next segment by name, but its file was deleted. Every refresh
/// failed.
#[test]
fn segment_deleted_before_it_was_read_is_skipped() {
    let both = both(&options());
    both.append(0, 100);
    let reader = both.reader.local().unwrap().view.as_ref().unwrap();
    // The segments are known, but not read yet.
    reader.list_segments().unwrap();
    both.clean(4);
    both.append(100, 10);
    both.reader.refresh().unwrap();
    both.check();
}

#[test]
fn reader_finds_directory_added_by_writer() {
    let both = both(&options());
    both.append(0, 10);
    both.writer.add_directory(&DirectoryOptions::new("/more")).unwrap();
    both.append(10, 200);
    let more = |store: &Store| {
        store.segments().unwrap().iter().filter(|s| s.path.starts_with("/more")).count()
    };
    assert!(more(&both.writer) > 0);
    both.reader.refresh().unwrap();
    both.check();
    assert_eq!(more(&both.reader), more(&both.writer));
}

/// Regression: a reader kept all index entries in memory for as long as it was open.
#[test]
fn index_entries_in_files_are_evicted() {
    let both = both(&options().segment_size(1 << 20).queue_file_size(20_000));
    for round in 0..6 {
        both.append(round * 30_000, 30_000);
        both.reader.refresh().unwrap();
    }
    for queue in 0..3 {
        let queue = both.reader.local().unwrap().engine.queues().find("orders", queue).unwrap();
        assert!(queue.in_memory() < 2 * 16_384, "{} entries", queue.in_memory());
    }
    both.check();
}

/// Regression: lookups reported segments as offline that the writer had deleted since the last
/// refresh.
#[test]
fn lookups_refresh_if_segments_were_deleted() {
    let limits = ReadLimits::new();
    type LookUp = fn(&Store, ReadLimits) -> Result<u64>;
    let rows: [(&str, LookUp); 4] = [
        ("query", |store, _| Ok(store.query("orders", "every", &KeyQuery::new())?.len() as u64)),
        ("find_by_id", |store, _| Ok(store.find_by_id("orders", "no such id")?.len() as u64)),
        ("offset_at", |store, _| {
            let at = store.offset_at("orders", 1, 1_700_000_000_001, Boundary::Lower)?;
            Ok(at.get())
        }),
        ("read_filtered", |store, limits| {
            let filter = TagFilter::parse("even")?;
            Ok(store.read_filtered("orders", 1, QueueOffset::new(9), &filter, limits)?.len() as u64)
        }),
    ];
    for (name, look_up) in rows {
        let both = both(&options().max_maps(4));
        let append = |count: u64| {
            for number in 0..count {
                let tag = if number % 2 == 0 { "even" } else { "odd" };
                let message = Message::new("orders", 1, b"body").tags(tag).keys(&["every"]);
                both.writer.append(&message).unwrap();
            }
            both.writer.wait_indexed().unwrap();
        };
        append(150);
        both.reader.refresh().unwrap();
        both.clean(40);
        let found = look_up(&both.reader, limits);
        let found = found.unwrap_or_else(|error| panic!("{name}: {error}"));
        let expected = look_up(&both.writer, limits).unwrap();
        assert_eq!(found, expected, "{name}");
    }
}

#[test]
fn reader_descriptor_becomes_readable_without_refresh() {
    let both = both(&options());
    let disk = both.writer.local().unwrap().engine.disk().clone();
    let clock = Arc::clone(&both.clock);
    let read_only = options().read_only(true).background(true);
    let reader = Store::open_on(disk, clock, "/store", read_only).unwrap();
    let watch = reader.watch("orders", None).unwrap();
    let tail = reader.watch_appended().unwrap();
    let fd = watch.event_fd().unwrap();
    let tail_fd = tail.event_fd().unwrap();
    for round in 0..5 {
        assert!(!polls_readable(fd, 0));
        both.append(3 * round, 3);
        assert!(polls_readable(fd, 600_000) && polls_readable(tail_fd, 600_000));
        assert!(reader.bounds("orders", 0).unwrap().unwrap().max.get() > round);
        reader.refresh().unwrap();
        watch.clear_event().unwrap();
        tail.clear_event().unwrap();
    }
    reader.close().unwrap();
    assert!(polls_readable(fd, 600_000), "readable after the store was closed");
    // Without background threads, a refresh makes it readable.
    let watch = both.reader.watch_appended().unwrap();
    watch.clear_event().unwrap();
    let fd = watch.event_fd().unwrap();
    both.append(15, 3);
    both.reader.refresh().unwrap();
    assert!(polls_readable(fd, 0));
}

#[test]
fn waiting_reader_sees_appends_of_another_process() {
    let both = both(&options());
    let long = Duration::from_secs(600);
    assert!(!both.reader.wait("orders", 1, QueueOffset::ZERO, Duration::from_millis(3)).unwrap());
    let watch = both.reader.watch("orders", None).unwrap();
    thread::scope(|scope| {
        let waits = [
            scope.spawn(|| both.reader.wait("orders", 1, QueueOffset::ZERO, long)),
            scope.spawn(|| both.reader.wait_appended(Position::ZERO, long)),
            scope.spawn(|| watch.wait(long)),
        ];
        both.append(0, 3);
        waits.into_iter().for_each(|wait| assert!(wait.join().unwrap().unwrap()));
        let closed = scope.spawn(|| both.reader.wait_appended(Position::new(1 << 40), long));
        while !both.reader.local().unwrap().engine.waiting().has_waiters() && !closed.is_finished()
        {
            thread::yield_now();
        }
        both.reader.close().unwrap();
        assert_eq!(closed.join().unwrap().unwrap_err().kind(), ErrorKind::Closed);
    });
    assert_eq!(both.reader.refresh().unwrap_err().kind(), ErrorKind::Closed);
}

/// Regression: a program replaced the file that the reader had open with a copy, and the writer
/// continued in the copy. The reader never saw another message.
#[test]
fn reader_notices_replaced_segment_file() {
    let dir = tempfile::tempdir().unwrap();
    let options = options();
    let writer = Store::open(dir.path(), options.clone()).unwrap();
    writer.append(&Message::new("orders", 0, b"first")).unwrap();
    writer.close().unwrap();
    let reader = Store::open(dir.path(), options.clone().read_only(true)).unwrap();
    let file = dir.path().join("commitlog/00000000000000000000");
    writer
        .local()
        .unwrap()
        .engine
        .disk()
        .clone()
        .replace(
            &file,
            &writer.local().unwrap().engine.disk().clone().read(&file).unwrap().unwrap(),
        )
        .unwrap();
    let writer = Store::open(dir.path(), options).unwrap();
    for count in 2..99 {
        writer.append(&Message::new("orders", 0, &[b'x'; 500])).unwrap();
        writer.run(Task::Checkpoint).unwrap();
        assert!(reader.refresh().unwrap());
        assert_eq!(reader.bounds("orders", 0).unwrap().unwrap().max.get(), count);
    }
}
