//! Runs many seeds on all processors, and sums up their results.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Mutex;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::{Duration, Instant};

use super::{Coverage, Run, Violation};

/// A seed that takes this long has a deadlock or an endless loop. It is not a limit on speed.
const HANG_TIME: Duration = Duration::from_secs(180);

/// The results of many seeds.
#[derive(Debug, Default)]
pub struct Summary {
    /// The number of seeds.
    pub count: u64,
    /// The seeds that failed.
    pub violations: BTreeMap<u64, Violation>,
    /// For each known fault, the seeds in which it occurred.
    pub excused: BTreeMap<&'static str, Vec<u64>>,
    /// The counts of operations and faults.
    pub coverage: Coverage,
}

impl Summary {
    /// Calls `simulate` for each seed. Ends the process if one hangs, because a thread cannot be
    /// stopped.
    pub fn of(seeds: impl Iterator<Item = u64> + Send, simulate: fn(u64) -> Run) -> Self {
        let seeds = Mutex::new(seeds);
        let running = Mutex::new(BTreeMap::new());
        let next = || seeds.lock().unwrap().next();
        let (sender, runs) = channel();
        let mut summary = Self::default();
        thread::scope(|scope| {
            for _ in 0..thread::available_parallelism().unwrap().get() {
                let sender = sender.clone();
                let running = &running;
                scope.spawn(move || {
                    while let Some(seed) = next() {
                        running.lock().unwrap().insert(seed, Instant::now());
                        sender.send((seed, simulate(seed))).unwrap();
                        running.lock().unwrap().remove(&seed);
                    }
                });
            }
            drop(sender);
            loop {
                match runs.recv_timeout(Duration::from_secs(1)) {
                    Ok((seed, run)) => summary.add(seed, run),
                    Err(RecvTimeoutError::Timeout) => {}
                    Err(RecvTimeoutError::Disconnected) => break,
                }
                summary.exit_if_hanging(&running.lock().unwrap());
            }
        });
        summary
    }

    fn add(&mut self, seed: u64, run: Run) {
        self.count += 1;
        self.coverage.add(&run.coverage);
        self.violations.extend(run.violation.map(|violation| (seed, violation)));
        for name in run.known_faults {
            self.excused.entry(name).or_default().push(seed);
        }
    }

    fn exit_if_hanging(&self, running: &BTreeMap<u64, Instant>) {
        for (seed, began) in running {
            if began.elapsed() > HANG_TIME {
                println!("{self}\nseed {seed} hangs");
                std::process::exit(1);
            }
        }
    }
}

/// Prints the failing seeds by guarantee, and the counts last.
impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut by_subject: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (seed, violation) in &self.violations {
            by_subject.entry(&violation.subject).or_default().push((seed, &violation.text));
        }
        for (subject, violations) in &by_subject {
            writeln!(f, "{subject}")?;
            for (seed, text) in violations {
                writeln!(f, "  seed {seed}: {text}")?;
            }
        }
        for (name, seeds) in &self.excused {
            let first = seeds.iter().min().expect("a seed has added the name");
            writeln!(f, "{:>7} with the exception `{name}`, first seed {first}", seeds.len())?;
        }
        for (subject, violations) in &by_subject {
            writeln!(f, "{:>7} failed: {subject}", violations.len())?;
        }
        let failed = self.violations.len() as u64;
        write!(f, "{} seeds: {} passed, {failed} failed", self.count, self.count - failed)
    }
}
