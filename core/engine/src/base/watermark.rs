//! Watermarks: monotonic log positions, and the token that permits reading below them.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use crate::base::offsets::Position;
use crate::base::sync::{AtomicU64, Condvar, Mutex, Ordering, wait};

/// Proof that every byte below a position was written before the position was published, and does
/// not change for the lifetime of its file. It is obtained by loading a [`Watermark`]. While a
/// store opens, its only thread may create one directly.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Published(Position);

impl Published {
    /// Permits reading everything: for files that are no longer written, and for recovery, which
    /// runs before any writer exists.
    #[must_use]
    pub const fn all() -> Self {
        Self(Position::new(u64::MAX))
    }

    /// Permits reading below a position that another process has published in a file.
    #[must_use]
    pub const fn until(end: Position) -> Self {
        Self(end)
    }

    /// Returns the first position that must not be read.
    #[must_use]
    pub const fn end(self) -> Position {
        self.0
    }

    /// Returns the same permission with positions counted from `base`, the start of a file.
    #[must_use]
    pub fn relative_to(self, base: Position) -> Self {
        Self(Position::new(self.0.since(base)))
    }
}

/// A log position that only increases. One thread publishes; any number of threads load it and wait
/// for it.
///
/// Waiting follows the *wait-or-run* rule: if no other thread is advancing the watermark, the
/// thread that needs it advances it itself. The busy flag and the condition variable share one
/// lock, and every waiter checks the flag again after it wakes. Otherwise, a waiter could sleep
/// although no thread is advancing the watermark.
#[derive(Debug, Default)]
pub struct Watermark {
    value: AtomicU64,
    threads: Mutex<Threads>,
    moved: Condvar,
}

/// The threads that need a [`Watermark`] to advance.
#[derive(Debug, Default)]
struct Threads {
    /// One of them is advancing it.
    is_running: bool,
    /// Number of those that sleep. Notifying is a system call even if there are none.
    sleeping: usize,
}

impl Watermark {
    /// Creates a watermark at `at`.
    #[must_use]
    pub(crate) fn new(at: Position) -> Self {
        Self { value: AtomicU64::new(at.get()), threads: Mutex::default(), moved: Condvar::new() }
    }

    /// Returns the current position.
    #[must_use]
    pub fn load(&self) -> Position {
        Position::new(self.value.load(Ordering::Acquire))
    }

    /// Returns the permission to read everything below the watermark.
    #[must_use]
    pub fn published(&self) -> Published {
        Published(self.load())
    }

    /// Advances the watermark to `to`. Requires: everything below `to` was written, and no other
    /// thread publishes at the same time.
    ///
    /// # Panics
    /// If the watermark would decrease, which is a bug in the engine.
    #[inline]
    pub fn publish(&self, to: Position) {
        let before = self.value.load(Ordering::Relaxed);
        assert!(before <= to.get(), "watermark would decrease: {before} to {to}");
        self.value.store(to.get(), Ordering::Release);
    }

    /// Sets the watermark to the position that recovery found, or at which the log is truncated.
    /// Requires: no other thread publishes, or reads past that position.
    pub fn reset(&self, to: Position) {
        self.value.store(to.get(), Ordering::Release);
    }

    /// Blocks until the watermark reaches `target`. Calls `run` to advance it whenever no other
    /// thread does.
    ///
    /// # Errors
    /// Those of `run`. The watermark may not have advanced then.
    pub fn wait_or_run<E>(
        &self,
        target: Position,
        mut run: impl FnMut() -> Result<(), E>,
    ) -> Result<(), E> {
        let mut threads = self.threads.lock();
        while self.load() < target {
            if threads.is_running {
                threads.sleeping += 1;
                threads = wait(&self.moved, threads);
                threads.sleeping -= 1;
                continue;
            }
            threads.is_running = true;
            drop(threads);
            // After a panic too, the flag has to be cleared, or the other threads wait forever.
            let outcome = catch_unwind(AssertUnwindSafe(&mut run));
            threads = self.threads.lock();
            threads.is_running = false;
            if threads.sleeping > 0 {
                self.moved.notify_all();
            }
            outcome.unwrap_or_else(|panic| resume_unwind(panic))?;
        }
        Ok(())
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::*;

    /// Regression: a panic in `run` left the watermark busy, and closing the store never returned.
    #[test]
    fn a_panicking_run_releases_the_watermark() {
        let watermark = Watermark::default();
        let run =
            || watermark.wait_or_run::<()>(Position::new(1), || panic!("a bug in the engine"));
        assert!(catch_unwind(AssertUnwindSafe(run)).is_err());
        let run = || {
            watermark.publish(Position::new(1));
            Ok(())
        };
        watermark.wait_or_run::<()>(Position::new(1), run).expect("the next run succeeds");
    }
}

#[cfg(all(test, loom))]
mod loom_tests {
    use loom::sync::Arc;
    use loom::sync::atomic::{AtomicU64, Ordering};
    use loom::thread;

    use super::*;

    /// Represents bytes of a mapping: a plain store without any ordering of its own.
    fn write(bytes: &AtomicU64, value: u64) {
        bytes.store(value, Ordering::Relaxed);
    }

    fn read(bytes: &AtomicU64) -> u64 {
        bytes.load(Ordering::Relaxed)
    }

    #[test]
    fn loom_published_bytes_are_visible() {
        loom::model(|| {
            let shared = Arc::new((Watermark::default(), AtomicU64::new(0)));
            let writer = Arc::clone(&shared);
            let reader = Arc::clone(&shared);
            let writer = thread::spawn(move || {
                write(&writer.1, 7);
                writer.0.publish(Position::new(1));
            });
            // On a separate thread, because loom rarely shows stale values to the main thread.
            let reader = thread::spawn(move || {
                if reader.0.published().end() == Position::new(1) {
                    assert_eq!(read(&reader.1), 7);
                }
            });
            writer.join().expect("the writer does not panic");
            reader.join().expect("the reader does not panic");
        });
    }

    /// Calls `wait_or_run` for each target on its own thread. A run advances the watermark to the
    /// highest target requested so far, as one flush serves all waiters. Returns the number of
    /// runs.
    fn wait_in_threads(targets: &'static [u64]) -> u64 {
        let shared = Arc::new((Watermark::default(), AtomicU64::new(0), AtomicU64::new(0)));
        let wait = |target: u64, shared: Arc<(Watermark, AtomicU64, AtomicU64)>| {
            let (watermark, asked, runs) = &*shared;
            asked.fetch_max(target, Ordering::AcqRel);
            let run = || {
                runs.fetch_add(1, Ordering::Relaxed);
                let to = asked.load(Ordering::Acquire);
                watermark.publish(Position::new(to));
                Ok(())
            };
            watermark.wait_or_run::<()>(Position::new(target), run).expect("no run fails");
            assert!(watermark.load() >= Position::new(target));
        };
        let spawn = |target: &u64| {
            let target = *target;
            let shared = Arc::clone(&shared);
            thread::spawn(move || wait(target, shared))
        };
        let threads: Vec<_> = targets[1..].iter().map(spawn).collect();
        wait(targets[0], Arc::clone(&shared));
        for thread in threads {
            thread.join().expect("the waiter does not panic");
        }
        shared.2.load(Ordering::Relaxed)
    }

    #[test]
    fn loom_two_waiters_both_return() {
        loom::model(|| {
            let runs = wait_in_threads(&[1, 2]);
            assert!((1..=2).contains(&runs), "{runs} runs");
        });
    }

    #[test]
    fn loom_three_waiters_all_return() {
        let mut model = loom::model::Builder::new();
        model.preemption_bound = Some(2);
        model.check(|| {
            let runs = wait_in_threads(&[1, 2, 3]);
            assert!((1..=3).contains(&runs), "{runs} runs");
        });
    }

    #[test]
    fn loom_a_failed_run_wakes_other_waiters() {
        loom::model(|| {
            let watermark = Arc::new(Watermark::default());
            let other = Arc::clone(&watermark);
            let thread = thread::spawn(move || {
                let fail = || Err("no");
                other.wait_or_run(Position::new(1), fail)
            });
            let run = || {
                watermark.publish(Position::new(1));
                Ok(())
            };
            watermark.wait_or_run::<()>(Position::new(1), run).expect("this run succeeds");
            let _ = thread.join().expect("the thread with the failing run does not panic");
        });
    }
}
