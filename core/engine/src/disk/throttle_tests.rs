//! Writers and a flushing thread in simulated time, one millisecond at a time.

use std::collections::VecDeque;

use super::*;

const MIB: u64 = 1 << 20;

/// What happened after the first seconds.
#[derive(Debug, Default)]
struct Outcome {
    oldest_unflushed_ms: i64,
    longest_pause: Duration,
    written: u64,
}

struct Model {
    throttle: Throttle,
    /// For each writer, the time of its next write in microseconds.
    writers: Vec<u128>,
    /// The time and the end of each unflushed write.
    unflushed: VecDeque<(i64, u64)>,
    appended: u64,
    flushed: u64,
    /// The end of the running flush, and the bytes that it has left.
    flush: Option<(u64, u64)>,
    outcome: Outcome,
}

impl Model {
    fn new(writers: usize) -> Self {
        Self {
            throttle: Throttle::new(&Arc::new(Clock::manual(0)), Limits::DEFAULT, 500, true),
            writers: vec![0; writers],
            unflushed: VecDeque::new(),
            appended: 0,
            flushed: 0,
            flush: None,
            outcome: Outcome::default(),
        }
    }

    /// Runs for ten seconds, in which each writer tries to write `len` bytes every 100 us.
    fn run(&mut self, len: u64, disk_rate: u64) -> Outcome {
        self.run_for(10_000, len, disk_rate)
    }

    fn run_for(&mut self, time_ms: u64, len: u64, disk_rate: u64) -> Outcome {
        for _ in 0..time_ms {
            self.throttle.clock.advance(1);
            let now_ms = self.throttle.clock.now_ms();
            (0..self.writers.len()).for_each(|writer| self.write(writer, len, now_ms));
            self.flush(disk_rate / 1000, now_ms);
            let age = self.unflushed.front().map_or(0, |(written_ms, _)| now_ms - written_ms);
            self.outcome.oldest_unflushed_ms = self.outcome.oldest_unflushed_ms.max(age);
        }
        std::mem::take(&mut self.outcome)
    }

    fn write(&mut self, writer: usize, len: u64, now_ms: i64) {
        while self.writers[writer] < 1000 * u128::from(now_ms.unsigned_abs()) {
            let written = self.appended..self.appended + len;
            self.appended = written.end;
            self.unflushed.push_back((now_ms, written.end));
            self.outcome.written += len;
            self.writers[writer] += 100;
            if let Pace::Pause(pause) = self.throttle.pace(written, || self.flushed) {
                self.writers[writer] += pause.as_micros();
                self.outcome.longest_pause = self.outcome.longest_pause.max(pause);
            }
        }
    }

    fn flush(&mut self, bytes: u64, now_ms: i64) {
        match &mut self.flush {
            Some((_, left)) if *left > bytes => *left -= bytes,
            Some((end, _)) => {
                self.flushed = *end;
                self.flush = None;
                self.unflushed.retain(|(_, end)| *end > self.flushed);
                self.throttle.end_flush(self.appended - self.flushed);
            }
            None => {}
        }
        let backlog = self.appended - self.flushed;
        let is_due = self.throttle.is_active() || now_ms % 500 == 0 || backlog >= 16 * MIB;
        if self.flush.is_none() && is_due {
            self.throttle.begin_flush(backlog);
            self.flush = Some((self.appended, backlog));
        }
    }
}

#[test]
fn fast_writers_settle_at_the_speed_of_the_disk_with_short_pauses() {
    for (writers, disk_rate) in [(1, MIB), (1, 10 * MIB), (8, 10 * MIB), (1, 200 * MIB)] {
        let mut model = Model::new(writers);
        model.run(STEP_BYTES, disk_rate);
        model.run(STEP_BYTES, disk_rate);
        let outcome = model.run(STEP_BYTES, disk_rate);
        let fair_pause =
            time_of(writers as u64 * STEP_BYTES, disk_rate).max(Duration::from_millis(1));
        assert!(outcome.oldest_unflushed_ms <= 1100, "{outcome:?} at {disk_rate}");
        assert!(outcome.longest_pause <= 2 * fair_pause, "{outcome:?} at {disk_rate}");
        assert!(outcome.written >= 9 * disk_rate, "{outcome:?} at {disk_rate}");
    }
}

#[test]
fn a_writer_that_is_slower_than_the_disk_never_pauses() {
    let mut model = Model::new(1);
    model.run(10_000, 200 * MIB);
    assert_eq!(model.run(10_000, 200 * MIB).longest_pause, Duration::ZERO);
}

#[test]
fn a_disk_that_is_busy_now_and_then_causes_no_pause() {
    let mut model = Model::new(1);
    model.run(10_000, 400 * MIB);
    for (time_ms, disk_rate) in [(600, 0), (1400, 400 * MIB)].repeat(5) {
        let outcome = model.run_for(time_ms, 10_000, disk_rate);
        assert_eq!(outcome.longest_pause, Duration::ZERO);
        assert!(outcome.oldest_unflushed_ms <= 1000, "{outcome:?}");
    }
}

#[test]
fn fast_writers_settle_again_after_the_disk_has_become_slower() {
    for percent in [90, 70, 50, 20] {
        let mut model = Model::new(1);
        model.run(STEP_BYTES, 100 * MIB);
        model.run(STEP_BYTES, percent * MIB);
        let outcome = model.run(STEP_BYTES, percent * MIB);
        assert!(outcome.oldest_unflushed_ms <= 1100, "{outcome:?} at {percent} %");
    }
}

#[test]
fn a_frozen_disk_slows_writers_down_but_does_not_stop_them() {
    let mut model = Model::new(1);
    model.run(1000, 100 * MIB);
    model.run(1000, 0);
    let frozen = model.run(1000, 0);
    assert!((MIB..3 * MIB).contains(&frozen.written), "{frozen:?}");
    assert!(frozen.longest_pause <= MAX_PAUSE, "{frozen:?}");
    model.run(1000, 100 * MIB);
    assert_eq!(model.run(1000, 100 * MIB).longest_pause, Duration::ZERO);
}

#[test]
fn a_clock_that_is_set_back_does_not_lengthen_a_pause() {
    let throttle = Model::new(1).throttle;
    let pace = || throttle.pace(100 * MIB..101 * MIB, || 0);
    assert_eq!(pace(), Pace::Pause(Duration::ZERO));
    let first = pace();
    throttle.clock.advance(-3_600_000);
    assert_eq!(pace(), first);
}

/// The first estimate is low, so a large write gets a pause of seconds even on a fast disk.
#[test]
fn a_pause_ends_when_the_disk_has_caught_up() {
    let throttle = Model::new(1).throttle;
    let pace = || throttle.pace(100 * MIB..(1 << 40), || 0);
    assert_eq!(pace(), Pace::Pause(Duration::ZERO));
    let long = pace();
    assert!(matches!(long, Pace::Pause(time) if time > Duration::from_secs(86_400)));
    throttle.begin_flush(0);
    throttle.end_flush(0);
    crate::engine::background::keep_pace(&throttle, long, &Default::default(), || Ok(()));
    assert_eq!([pace(), pace()], [Pace::Pause(Duration::ZERO), long]);
}
