//! Tests of failing flushes on an in-memory disk: the segment continues in another directory.

use std::path::Path;
use std::sync::Arc;
use std::thread;

use crate::base::offsets::Position;
use crate::error::Result;
use crate::log::LogState;
use crate::log::WritePath;
use crate::log::tests::{World, walk};

const PATHS: [WritePath; 2] = [WritePath::Mapped, WritePath::Staged];

/// Flushes the log, whose first directory fails. Calls `before_copy` between the failed flush and
/// the copy of the segment.
fn flush(world: &World, before_copy: impl FnOnce()) -> Result<()> {
    thread::scope(|scope| {
        // The flush adds the failed segment to the list, and then waits for this lock.
        let file = world.log.saved.file.lock();
        let flush = scope.spawn(|| world.log.flusher().flush(None));
        while failed_segments(world) == 0 && !flush.is_finished() {
            thread::yield_now();
        }
        before_copy();
        drop(file);
        flush.join().unwrap()
    })
}

/// Returns the number of failed segments whose files may still exist.
fn failed_segments(world: &World) -> usize {
    world.log.saved.content.lock().failed_segments.len()
}

/// Returns a log with flushed and unflushed records, whose first directory fails from now on, and
/// the position and size of each record.
fn failing(path: WritePath) -> (World, Vec<(u64, u64)>) {
    let world = World::new(path);
    let mut appended = world.fill(2, 300);
    world.log.flusher().flush(None).unwrap();
    appended.extend(world.fill(3, 500));
    world.disk.set_read_only(Path::new("/d0"), true);
    (world, appended)
}

fn is_on(world: &World, position: u64, dir: &str) -> bool {
    let snapshot = world.log.snapshot();
    snapshot.find(Position::new(position)).unwrap().path().starts_with(dir)
}

/// Appending continues, and no flushed record is lost in a crash, even if the first disk never
/// returns.
#[test]
fn failed_flush_moves_segment_to_another_directory() {
    for path in PATHS {
        let (world, mut appended) = failing(path);
        // A reader keeps the bytes of the old file.
        let mut reader = world.log.reader();
        let span = reader.span(Position::ZERO, 300).unwrap();
        let slice = reader.slice(span);
        let before = reader.bytes(span).to_vec();
        world.log.flusher().flush(None).unwrap();
        // The read-only disk keeps the old file.
        assert_eq!((world.log.flushed(), failed_segments(&world)), (world.log.appended(), 1));
        assert!(is_on(&world, 0, "/d1"), "{path:?}");
        assert_eq!((&slice[..], reader.bytes(span)), (&before[..], &before[..]));
        appended.extend(world.fill(9, 500));
        world.log.flusher().flush(None).unwrap();
        let crashed = Arc::new(world.disk.crash(&mut || false));
        crashed.lose(Path::new("/d0/00000000000000000000"));
        assert_eq!(walk(&crashed, 0).0, appended, "{path:?}");
    }
}

#[test]
fn copy_contains_concurrent_appends() {
    for path in PATHS {
        // Within the segment, and into the next ones.
        for count in [1, 3, 12] {
            let (world, mut appended) = failing(path);
            flush(&world, || appended.extend(world.fill(count, 600))).unwrap();
            assert!(world.log.flushed() < world.log.appended());
            appended.extend(world.fill(1, 700));
            world.log.flusher().flush(None).unwrap();
            let crashed = Arc::new(world.disk.crash(&mut || false));
            crashed.lose(Path::new("/d0/00000000000000000000"));
            assert_eq!(walk(&crashed, 0).0, appended, "{path:?}, {count}");
        }
    }
}

/// After a failed flush the system may drop pages and read the old content back. Staged bytes are
/// still in memory. Bytes that were only in a mapping are lost.
#[test]
fn lost_pages_never_count_as_durable() {
    for (path, from, is_recovered) in [
        (WritePath::Staged, 600, true),
        (WritePath::Mapped, 600, false),
        (WritePath::Mapped, 1100, false),
        (WritePath::Staged, 300, false),
    ] {
        let (world, appended) = failing(path);
        let failed = Path::new("/d0/00000000000000000000");
        // As for a fast stream.
        world.log.tail.lock().unflushed.clear();
        let outcome = flush(&world, || world.disk.corrupt(failed, from, &[0; 512]).unwrap());
        let outcome =
            outcome.and_then(|()| world.log.flush_range(Position::ZERO..world.log.appended()));
        assert_eq!(outcome.is_ok(), path == WritePath::Staged, "{path:?} {from}: {outcome:?}");
        assert!(world.log.status.poison_cause().is_none());
        assert_eq!(world.log.flushed().get(), 2100);
        assert!(is_on(&world, 0, "/d1"));
        // The corrupt records stay on their disk.
        assert_eq!(world.log.snapshot().prefixes().is_empty(), is_recovered);
        if is_recovered {
            world.disk.lose(failed);
            assert_eq!(walk(&world.disk, 0).0, appended);
        }
    }
}

/// If the second directory fails too, the log is poisoned and its durable part stays where it was.
#[test]
fn failed_flush_without_another_directory_poisons_the_log() {
    for path in PATHS {
        let (world, _) = failing(path);
        world.disk.set_read_only(Path::new("/d1"), true);
        let error = world.log.flusher().flush(None).unwrap_err();
        assert!(error.path().unwrap().starts_with("/d0"), "the original error: {error}");
        assert!(world.log.status.is(LogState::Poisoned));
        assert_eq!((world.log.flushed().get(), failed_segments(&world)), (600, 0));
        assert!(is_on(&world, 0, "/d0"));
        world
            .bytes(600, 500)
            .map(drop)
            .or_else(|error| match path {
                WritePath::Staged => Ok(()),
                WritePath::Mapped => Err(error),
            })
            .expect("reads continue");
    }
}
