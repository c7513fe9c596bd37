//! Tests of the log on an in-memory disk: appending at segment ends, flushing, reading, scanning
//! for the end and truncating.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use super::*;
use crate::base::offsets::Position;
use crate::directory::Directories;
use crate::disk::{Access, Disk, MemDisk};
use crate::error::{ErrorKind, Result};
use crate::files::segment::name::segment_name;
use crate::files::segment::{Budget, Segment, SegmentList, SegmentLocation};
use crate::options::Options;
use crate::options::Thresholds;
use crate::record::{
    Encoding, Message, MessageView, PADDING_BYTES, Stamp, UniqueIds, encode, stamp,
};

const LEN: u64 = 4096;
const DIRS: [&str; 2] = ["/d0", "/d1"];

/// A log over two directories, with its disk.
pub(super) struct World {
    pub(super) disk: Arc<MemDisk>,
    pub(super) log: Log,
}

impl World {
    pub(super) fn new(path: WritePath) -> Self {
        Self::over(Arc::new(MemDisk::new()), SegmentList::default(), 0, path)
    }

    fn over(disk: Arc<MemDisk>, segments: SegmentList, end: u64, path: WritePath) -> Self {
        // Each directory is a file system of its own. Its thresholds have no effect.
        DIRS.iter().for_each(|dir| disk.set_capacity(Path::new(dir), 1 << 30));
        let thresholds = Thresholds { clean: 1.0, force: 1.0, refuse: 1.0, ..Default::default() };
        let options = Options::new().segment_size(LEN).thresholds(thresholds);
        // Without locks, so that there may be several logs on one disk.
        let options =
            DIRS.iter().fold(options.read_only(true), |options, dir| options.directory(dir));
        let shared = Arc::clone(&disk) as Arc<dyn Disk>;
        let root = Path::new("/");
        let found = Directories::find(
            &shared,
            &Arc::new(crate::disk::Clock::manual(0)),
            &Budget::new(64),
            root,
            &options,
            None,
        );
        let directories = Arc::new(found.unwrap());
        directories.probe();
        let end = Position::new(end);
        let recovered = Recovered {
            start: segments.segments().first().map_or(end, |first| first.base()),
            segments,
            flushed: end,
            end,
            found_end: end,
            has_untrusted_pages: false,
            gaps_are_lost: false,
            stale_files: Vec::new(),
            status: Status::default(),
            saved: WatermarksFile::default(),
        };
        Self { disk, log: Log::new(directories, recovered, path, None) }
    }

    fn flush(&self) -> Result<()> {
        self.log.flush_to(self.log.appended())
    }

    fn flush_to(&self, position: Position) -> Result<()> {
        self.log.flush_to(position)
    }

    /// Appends one record of `size` bytes and returns its position.
    pub(super) fn append(&self, size: u64) -> Result<u64> {
        let mut record = record(size);
        let mut appender = Appender::new(&self.log, Purpose::Message)?;
        if !appender.has_room(size) {
            appender = appender.make_room(size)?;
        }
        let position = appender.end().get();
        stamp(&mut record, &Stamp { position, queue_offset: 0, store_ms: 7 });
        appender.write(&record, false)?;
        appender.publish();
        Ok(position)
    }

    /// Appends `count` records of `size` bytes and returns the position and size of each.
    pub(super) fn fill(&self, count: usize, size: u64) -> Vec<(u64, u64)> {
        (0..count).map(|_| (self.append(size).unwrap(), size)).collect()
    }

    fn set_capacity(&self, bytes: u64) {
        DIRS.iter().for_each(|dir| self.disk.set_capacity(Path::new(dir), bytes));
    }

    fn appended(&self) -> u64 {
        self.log.appended().get()
    }

    pub(super) fn bytes(&self, position: u64, len: u32) -> Result<Vec<u8>> {
        let mut reader = self.log.reader();
        let span = reader.span(Position::new(position), len)?;
        Ok(reader.bytes(span).to_vec())
    }
}

/// Builds a record of `size` bytes that is not stamped yet.
fn record(size: u64) -> Vec<u8> {
    let encoding = Encoding {
        record_checksum: true,
        max_body: 1 << 20,
        max_record: 1 << 20,
        store_host: ([127, 0, 0, 1], 10_911).into(),
    };
    let id = UniqueIds::new([127, 0, 0, 1].into(), 1, 1, 0).next(0);
    let mut empty = Vec::new();
    encode(&Message::new("T", 0, b""), &encoding, &id, &mut empty).unwrap();
    let body = vec![b'x'; usize::try_from(size).unwrap() - empty.len()];
    let mut bytes = Vec::new();
    encode(&Message::new("T", 0, &body), &encoding, &id, &mut bytes).unwrap();
    assert_eq!(bytes.len() as u64, size);
    bytes
}

/// Returns the segments on `disk`, as opening a store finds them.
fn found(disk: &Arc<MemDisk>) -> SegmentList {
    let budget = Budget::new(64);
    let seam = Arc::clone(disk) as Arc<dyn Disk>;
    let mut segments = Vec::new();
    for dir in DIRS.map(Path::new) {
        for entry in disk.list(dir).unwrap() {
            let base = crate::files::segment::name::parse_segment_name(&entry.name).unwrap();
            let place = SegmentLocation {
                base,
                len: LEN,
                allocated: LEN,
                path: dir.join(entry.name),
                directory: 0,
            };
            segments.push(Arc::new(Segment::existing(&seam, &budget, place, Access::Write)));
        }
    }
    segments.sort_by_key(|segment| segment.base());
    SegmentList::new(segments)
}

/// Returns the position and size of each record that a scan from `from` finds, and why it stopped.
pub(super) fn walk(disk: &Arc<MemDisk>, from: u64) -> (Vec<(u64, u64)>, StopReason) {
    let snapshot = found(disk);
    let mut scan = Scan::new(snapshot, Position::new(from));
    let mut records = Vec::new();
    let stop = scan.run(&mut |view: MessageView<'_>| {
        records.push((view.position().get(), u64::from(view.size())));
        Ok(())
    });
    (records, stop.unwrap())
}

/// Checks that a scan finds exactly the `appended` records, and that each can be read.
#[track_caller]
fn check(world: &World, appended: &[(u64, u64)]) {
    assert_eq!(walk(&world.disk, 0).0, appended);
    for &(position, size) in appended {
        let bytes = world.bytes(position, size as u32).unwrap();
        let view = MessageView::parse(&bytes).unwrap();
        assert_eq!((view.position().get(), u64::from(view.size())), (position, size));
    }
}

fn kind<T>(outcome: Result<T>) -> Option<ErrorKind> {
    outcome.err().map(|error| error.kind())
}

// Appending at the end of a segment.

#[test]
fn records_fit_any_remainder_of_a_segment() {
    for path in [WritePath::Mapped, WritePath::Staged] {
        for left in 0..=16 {
            let world = World::new(path);
            let mut appended = vec![(world.append(300).unwrap(), 300)];
            let size = LEN - 300 - left;
            let position = world.append(size).unwrap();
            // The padding takes eight bytes. If fewer are left, the record begins the next segment.
            assert_eq!(
                position,
                if left < PADDING_BYTES { LEN } else { 300 },
                "{left} bytes are left"
            );
            appended.push((position, size));
            appended.push((world.append(200).unwrap(), 200));
            world.flush().unwrap();
            check(&world, &appended);
        }
    }
}

#[test]
fn record_may_fill_a_segment() {
    let world = World::new(WritePath::Mapped);
    let sizes = [LEN - 8, 200, LEN - 8, LEN - 8];
    let appended: Vec<_> = sizes.map(|size| (world.append(size).unwrap(), size)).to_vec();
    assert_eq!(appended.iter().map(|row| row.0).collect::<Vec<_>>(), [0, LEN, 2 * LEN, 3 * LEN]);
    check(&world, &appended);
}

/// RocketMQ fills a whole segment with padding before it refuses a record that never fits.
#[test]
fn oversized_record_is_refused_without_padding() {
    let world = World::new(WritePath::Mapped);
    for size in [LEN - 7, LEN, 3 * LEN] {
        let first = world.append(200).unwrap();
        let names = found(&world.disk).segments().len();
        let end = world.appended();
        let error = world.append(size).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::TooLarge);
        assert_eq!((error.offset(), error.limit()), (Some(size), Some(LEN - 8)));
        assert_eq!((found(&world.disk).segments().len(), world.appended()), (names, end));
        assert_eq!(
            world.append(200).unwrap(),
            first + 200,
            "the next record follows without a gap"
        );
    }
}

#[test]
fn batch_is_not_split_across_segments() {
    let world = World::new(WritePath::Mapped);
    world.append(2000).unwrap();
    let appender = Appender::new(&world.log, Purpose::Message).unwrap();
    assert!(appender.has_room(1500));
    assert_eq!(appender.make_room(2 * 1500).unwrap().end().get(), LEN);
}

/// Nothing is written if there is no room for the next segment, not even the padding.
#[test]
fn failed_roll_appends_nothing() {
    let world = World::new(WritePath::Mapped);
    world.set_capacity(0);
    assert_eq!(kind(world.append(200)), Some(ErrorKind::Full), "the first segment does not fit");
    world.set_capacity(LEN);
    let mut appended = world.fill(2, 1500);
    world.set_capacity(0);
    assert_eq!(kind(world.append(1500)), Some(ErrorKind::Full));
    assert_eq!(world.appended(), 3000);
    appended.push((world.append(1000).unwrap(), 1000));
    assert_eq!(appended[2].0, 3000, "a smaller record still fits");
    world.set_capacity(LEN);
    appended.push((world.append(1500).unwrap(), 1500));
    assert_eq!(appended[3].0, LEN, "there is room again");
    check(&world, &appended);
}

/// Threads that append at once, to an empty log and at each roll, share one file per base and get
/// consecutive positions.
#[test]
fn concurrent_appends_and_rolls_get_consecutive_positions() {
    for path in [WritePath::Mapped, WritePath::Staged] {
        let world = World::new(path);
        thread::scope(|scope| {
            for thread in 0..16 {
                let world = &world;
                scope.spawn(move || {
                    for round in 0..20 {
                        world.append(600 + 50 * ((thread + round) % 9)).unwrap();
                        world.flush_to(Position::new(1)).unwrap();
                    }
                });
            }
        });
        world.flush().unwrap();
        let (records, _) = walk(&world.disk, 0);
        assert_eq!(records.len(), 320);
        for pair in records.windows(2) {
            let end = pair[0].0 + pair[0].1;
            assert!(pair[1].0 == end || pair[1].0 == end.next_multiple_of(LEN), "{pair:?}");
        }
        let bases: Vec<_> = found(&world.disk).segments().iter().map(|s| s.base().get()).collect();
        assert_eq!(bases, (0..bases.len() as u64).map(|n| n * LEN).collect::<Vec<_>>());
        assert_eq!(world.log.flushed(), world.log.appended());
    }
}

// Flushing.

#[test]
fn flushed_records_survive_a_crash_across_segments() {
    for path in [WritePath::Mapped, WritePath::Staged] {
        let world = World::new(path);
        let flushed = world.fill(12, 900);
        world.flush().unwrap();
        assert_eq!(world.log.flushed(), world.log.appended());
        // A segment that became full would be flushed at once.
        world.fill(1, 200);
        let crashed = Arc::new(world.disk.crash(&mut || false));
        assert_eq!(walk(&crashed, 0).0, flushed, "{path:?}");
    }
}

#[test]
fn staged_records_are_readable_once_flushed() {
    let world = World::new(WritePath::Staged);
    let appended = world.fill(10, 900);
    assert_eq!(world.log.visible().end(), Position::ZERO);
    assert_eq!(kind(world.bytes(0, 900)), Some(ErrorKind::Invalid));
    world.flush_to(Position::new(1)).unwrap();
    assert_eq!(world.log.visible().end(), world.log.appended());
    check(&world, &appended);
    let position = world.append(900).unwrap();
    assert_eq!(kind(world.bytes(position, 900)), Some(ErrorKind::Invalid));
    world.flush().unwrap();
    world.bytes(position, 900).unwrap();
}

/// Background flushes end behind the appender.
#[test]
fn a_flush_can_end_before_the_last_record() {
    let world = World::new(WritePath::Mapped);
    let appended = world.fill(10, 900);
    let middle = Position::new(appended[9].0);
    world.log.flush_only_to(middle).unwrap();
    assert_eq!(world.log.flushed(), middle);
    world.log.flush_only_to(Position::new(900)).unwrap();
    assert_eq!(world.log.flushed(), middle, "the watermark never goes back");
    world.flush_to(middle + 1).unwrap();
    assert_eq!(world.log.flushed(), world.log.appended());
    check(&world, &appended);
}

/// After a failed flush the file is not flushed again, and all later appends and flushes fail.
#[test]
fn failed_flush_poisons_the_log() {
    for path in [WritePath::Mapped, WritePath::Staged] {
        let world = World::new(path);
        world.append(300).unwrap();
        world.flush().unwrap();
        world.append(300).unwrap();
        DIRS.iter().for_each(|dir| world.disk.set_read_only(Path::new(dir), true));
        assert_eq!(kind(world.flush()), Some(ErrorKind::Io));
        DIRS.iter().for_each(|dir| world.disk.set_read_only(Path::new(dir), false));
        // The disk works again, but the lost pages may be marked clean.
        assert_eq!(kind(world.flush()), Some(ErrorKind::Poisoned));
        assert_eq!(kind(world.flush_to(Position::new(301))), Some(ErrorKind::Poisoned));
        assert_eq!(kind(world.append(300)), Some(ErrorKind::Poisoned));
        assert!(world.log.status.poison_cause().unwrap().contains("flush"));
        assert_eq!((world.log.flushed().get(), world.appended()), (300, 600));
        world.bytes(0, 300).expect("reads continue");
        world.flush_to(Position::new(300)).expect("this position is durable");
    }
}

/// Regression: a flush that had waited for a failing one succeeded. It counted bytes as durable
/// that the failed flush had taken from memory, or whose pages the system had dropped.
#[test]
fn flush_that_waited_for_a_failed_flush_fails() {
    let world = World::new(WritePath::Staged);
    world.append(300).unwrap();
    let began = AtomicBool::new(false);
    let outcome = thread::scope(|scope| {
        let first = world.log.flushing.lock();
        let second = scope.spawn(|| {
            began.store(true, Ordering::Release);
            world.flush()
        });
        while !began.load(Ordering::Acquire) {
            thread::yield_now();
        }
        // Gives the thread time to reach the lock.
        (0..10_000).for_each(|_| thread::yield_now());
        world.log.status.poison("a flush failed");
        drop(first);
        second.join().unwrap()
    });
    assert_eq!(kind(outcome), Some(ErrorKind::Poisoned));
    assert_eq!(world.log.flushed(), Position::ZERO);
}

#[test]
fn stopped_log_refuses_appends() {
    let world = World::new(WritePath::Mapped);
    world.append(300).unwrap();
    world.log.stop_appends();
    assert_eq!(kind(world.append(300)), Some(ErrorKind::Closed));
    world.flush().unwrap();
    assert_eq!(world.log.flushed().get(), 300);
}

// Reading.

#[test]
fn unreadable_positions_report_the_reason() {
    let world = World::new(WritePath::Mapped);
    world.fill(20, LEN / 2 - 4);
    world.disk.lose(Path::new("/d1").join(segment_name(Position::new(3 * LEN))).as_path());
    let mut segments = found(&world.disk);
    segments.remove_before(Position::new(2 * LEN));
    let log = World::over(world.disk, segments, 12 * LEN, WritePath::Mapped).log;
    log.start.reset(Position::new(LEN));
    let mut reader = log.reader();
    let mut span_at = |position| reader.span(Position::new(position), 100);
    let rows = [
        (0, ErrorKind::Gone),
        (LEN - 1, ErrorKind::Gone),
        (LEN, ErrorKind::Offline),
        (3 * LEN, ErrorKind::Offline),
        (4 * LEN - 1, ErrorKind::Offline),
        (5 * LEN - 99, ErrorKind::Invalid),
        (10 * LEN, ErrorKind::Offline),
        (12 * LEN, ErrorKind::Invalid),
        (u64::MAX, ErrorKind::Invalid),
    ];
    for (position, expected) in rows {
        assert_eq!(kind(span_at(position)), Some(expected), "{position}");
    }
    assert_eq!(span_at(0).unwrap_err().start(), Some(Position::new(LEN)));
    assert_eq!(span_at(3 * LEN).unwrap_err().range(), Some(3 * LEN..4 * LEN));
    assert_eq!(span_at(11 * LEN).unwrap_err().range(), Some(10 * LEN..12 * LEN));
    span_at(5 * LEN - 100).unwrap();
}

/// A reader gets the record at its position, or the error `Gone` with the new start.
#[test]
fn reads_continue_while_segments_are_deleted() {
    let world = World::new(WritePath::Mapped);
    let ended = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            let mut position = 0;
            while !ended.load(Ordering::Relaxed) {
                match world.bytes(position, 2000) {
                    Ok(bytes) => {
                        assert_eq!(MessageView::parse(&bytes).unwrap().position().get(), position);
                        position += LEN;
                    }
                    Err(error) if error.kind() == ErrorKind::Gone => {
                        position = error.start().unwrap().get();
                    }
                    Err(error) => assert_eq!(error.kind(), ErrorKind::Invalid, "{error}"),
                }
            }
        });
        for round in 0..300 {
            // Two records fill a segment.
            world.fill(2, 2000);
            let dropped = world.log.remove_before(Position::new(round * LEN));
            dropped.iter().for_each(|segment| segment.remove().unwrap());
        }
        ended.store(true, Ordering::Relaxed);
    });
    assert_eq!(world.log.remove_before(Position::new(u64::MAX / 2)).len(), 0);
    assert_eq!(world.log.start().get(), 299 * LEN, "the last segment stays");
}

// Scanning for the end, and truncating.

/// Returns a flushed log of three segments with four records each.
fn log_of_twelve_records() -> World {
    let world = World::new(WritePath::Mapped);
    world.fill(12, 1000);
    world.flush().unwrap();
    world
}

fn flip(world: &World, position: u64) {
    let base = position / LEN * LEN;
    let dir = Path::new(DIRS[usize::try_from(base / LEN % 2).unwrap()]);
    let path = dir.join(segment_name(Position::new(base)));
    world.disk.flip(&path, position - base, 0x40).unwrap();
}

#[test]
fn scan_stops_at_corruption_and_skips_it() {
    let world = log_of_twelve_records();
    assert_eq!(walk(&world.disk, 0).1, StopReason::Unwritten);
    let rows = [
        // Flipped byte, position of the stop, position of the next whole record.
        (500, 0, Some(1000)),
        (3900, 3000, Some(4000)),
        (2 * LEN + 3999, 2 * LEN + 3000, None),
        (LEN + 4004, LEN + 4000, Some(2 * LEN)),
    ];
    for (flipped, stop_at, resume_at) in rows {
        let world = log_of_twelve_records();
        flip(&world, flipped);
        let snapshot = found(&world.disk);
        let mut scan = Scan::new(snapshot, Position::ZERO);
        let stop = scan.run(&mut |_| Ok(())).unwrap();
        assert!(matches!(stop, StopReason::Damaged(_)), "{stop:?}");
        assert_eq!(scan.position().get(), stop_at);
        let next = scan.next_record().unwrap().map(Position::get);
        assert_eq!(next, resume_at, "byte {flipped}");
    }
}

/// Records after the end are saved to a new file each time.
#[test]
fn salvage_saves_records_after_the_end() {
    let world = log_of_twelve_records();
    flip(&world, 1500);
    let end = Position::new(1000);
    let dir = Path::new("/saved");
    let snapshot = found(&world.disk);
    for number in 0..2 {
        let (records, path) = salvage(world.disk.as_ref(), &snapshot, end, dir).unwrap().unwrap();
        assert_eq!(path, dir.join(format!("00000000000000001000-{number}.records")));
        assert_eq!(records, 10);
        let bytes = world.disk.read(&path).unwrap().unwrap();
        let first = MessageView::parse(&bytes).unwrap();
        assert_eq!((first.position().get(), bytes.len()), (2000, 10 * 1000));
    }
    let end = Position::new(2 * LEN + 4000);
    assert_eq!(salvage(world.disk.as_ref(), &snapshot, end, dir).unwrap(), None);
}

/// RocketMQ leaves the bytes after the end in place, so a second crash may bring old records back.
#[test]
fn truncated_records_never_reappear() {
    let world = log_of_twelve_records();
    let mut segments = found(&world.disk);
    truncate_log(&mut segments, Position::new(1000)).unwrap();
    let crashed = Arc::new(world.disk.crash(&mut || false));
    assert_eq!(walk(&crashed, 0), (vec![(0, 1000)], StopReason::Unwritten));
    assert_eq!(found(&crashed).segments().len(), 1);
    // The new record is as long as the old one, so the old records after it would line up.
    let segments = found(&crashed);
    let world = World::over(crashed, segments, 1000, WritePath::Mapped);
    world.append(1000).unwrap();
    world.flush().unwrap();
    assert_eq!(walk(&world.disk, 0).0, [(0, 1000), (1000, 1000)]);
}

/// Regression: a second attempt kept the segments that the first one had failed to delete.
#[test]
fn truncation_can_be_repeated_after_an_error() {
    let world = log_of_twelve_records();
    let mut segments = found(&world.disk);
    let dir = segments.segments()[1].path().parent().unwrap().to_owned();
    world.disk.set_read_only(&dir, true);
    truncate_log(&mut segments, Position::new(1000)).unwrap_err();
    world.disk.set_read_only(&dir, false);
    truncate_log(&mut segments, Position::new(1000)).unwrap();
    assert_eq!(found(&world.disk).segments().len(), 1);
}

/// The segment before the end stays, and so does the first one: it marks where the log continues.
#[test]
fn truncation_at_a_base_keeps_the_previous_segment() {
    for (end, kept) in [(0, 1), (LEN, 1), (2 * LEN, 2)] {
        let world = log_of_twelve_records();
        let mut segments = found(&world.disk);
        truncate_log(&mut segments, Position::new(end)).unwrap();
        assert_eq!((segments.segments().len(), found(&world.disk).segments().len()), (kept, kept));
        let world = World::over(world.disk, segments, end, WritePath::Mapped);
        assert_eq!(world.append(300).unwrap(), end);
        let expected = (0..end / LEN * 4).map(|n| (n / 4 * LEN + n % 4 * 1000, 1000));
        check(&world, &expected.chain([(end, 300)]).collect::<Vec<_>>());
    }
}

/// Regression: each full segment kept its descriptor until the next flush, so that a process with
/// few descriptors could not append.
#[test]
fn appends_flush_before_many_files_are_open() {
    let world = World::new(WritePath::Mapped);
    for _ in 0..200 {
        world.append(LEN - PADDING_BYTES).unwrap();
        let unflushed = (world.log.appended() - world.log.flushed()) / LEN;
        assert!(unflushed <= 17, "{unflushed} segments wait for a flush");
    }
    assert!(world.log.flushed() > Position::ZERO);
}

/// Regression: a crafted record that ended less than 8 bytes before the end of its segment made a
/// repair panic, because padding does not fit there.
#[test]
fn ranges_shorter_than_padding_cannot_be_filled() {
    let world = World::new(WritePath::Mapped);
    world.fill(1, 1000);
    let segment = world.log.snapshot().segments()[0].clone();
    for (len, is_filled) in [(8, true), (7, false), (1, false)] {
        let range = LEN - len..LEN;
        assert_eq!(can_fill(&segment, &range), is_filled, "{len}");
        let outcome = fill(&*world.disk, &segment, range, 0);
        let expected = if is_filled { None } else { Some((ErrorKind::Corrupt, Some(LEN - len))) };
        assert_eq!(outcome.err().map(|error| (error.kind(), error.offset())), expected, "{len}");
    }
}
