//! `make bench-peers`: compares spanlog with other stores.
//!
//! Each store runs in a process of its own, which executes commands from its standard input and
//! answers each with a line that has a number:
//!
//! | command | effect |
//! |---|---|
//! | `open LEN DIR` | creates a store in `DIR` for messages with a body of `LEN` bytes |
//! | `append COUNT` | appends `COUNT` messages |
//! | `wait` | returns once all messages can be read and found by key |
//! | `read` | copies all messages in order; the answer is their number |
//! | `close` | closes the store |
//!
//! `BENCH_DIR` is the directory for the data, `benches/peers/target` by default. `BENCH_QUICK=1`
//! selects a short test run, which writes its pages to that default directory.

mod comparison;
mod report;
mod stores;

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use comparison::{CASES, Outcome, STORES};

/// Appending stops after this many bytes. Otherwise the disk would limit the fastest stores.
const MAX_APPENDED_BYTES: u64 = 1 << 30;

/// Build output, logs and data.
const TARGET: &str = "benches/peers/target";

/// How much to measure.
struct Sizes {
    rounds: usize,
    sample: Duration,
    /// Messages of an `append` command.
    count: u64,
}

const FULL: Sizes = Sizes { rounds: 5, sample: Duration::from_secs(1), count: 100_000 };
const QUICK: Sizes = Sizes { rounds: 1, sample: Duration::from_millis(10), count: 2000 };

/// The process of a store. It ends when its standard input is closed.
struct Process {
    name: &'static str,
    child: Child,
    answers: BufReader<ChildStdout>,
}

impl Process {
    fn start(name: &'static str) -> Outcome<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        if matches!(name, "rocketmq" | "chronicle") {
            let libraries = fs::read_to_string(format!("{TARGET}/classpath.txt"))?;
            command = Command::new("java");
            command.args([
                "@benches/peers/java.args",
                "-cp",
                &libraries,
                "benches/peers/Peers.java",
            ]);
        }
        let log = File::create(format!("{TARGET}/{name}.log"))?;
        command.arg(name).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log);
        let mut child = command.spawn()?;
        let answers = BufReader::new(child.stdout.take().expect("standard output is a pipe"));
        Ok(Self { name, child, answers })
    }

    fn run(&mut self, command: &str) -> Outcome<u64> {
        writeln!(self.child.stdin.as_mut().expect("standard input is a pipe"), "{command}")?;
        let mut answer = String::new();
        self.answers.read_line(&mut answer)?;
        let failure = |_| format!("{command} failed, see {TARGET}/{}.log", self.name);
        Ok(answer.trim().parse().map_err(failure)?)
    }

    /// Returns the number of messages per second with a new store in `dir`.
    fn sample(&mut self, dir: &Path, case: usize, sizes: &Sizes) -> Outcome<f64> {
        let (_, command, body_len) = CASES[case];
        let append = format!("append {}", sizes.count);
        self.run(&format!("open {body_len} {}", dir.display()))?;
        if command == "read" {
            for command in [&append, &append, &append, &append, &append, "wait"] {
                self.run(command)?;
            }
            assert_eq!(self.run("read")?, 5 * sizes.count, "{} lost messages", self.name);
        }
        let start = Instant::now();
        let mut count = 0;
        while start.elapsed() < sizes.sample {
            if command == "read" {
                count += self.run("read")?;
            } else if count * body_len < MAX_APPENDED_BYTES {
                self.run(&append)?;
                count += sizes.count;
            } else {
                break;
            }
        }
        self.run("wait")?;
        let rate = count as f64 / start.elapsed().as_secs_f64();
        self.run("close")?;
        fs::remove_dir_all(dir)?;
        Ok(rate)
    }
}

fn main() -> Outcome<()> {
    if let Some(name) = std::env::args().nth(1) {
        return stores::serve(&name);
    }
    let quick = std::env::var_os("BENCH_QUICK").is_some_and(|value| value == "1");
    let (sizes, output) = if quick { (QUICK, TARGET) } else { (FULL, ".") };
    let dir = std::env::var_os("BENCH_DIR").map_or(TARGET.into(), PathBuf::from);
    let rates = measure(&dir.join("spanlog-peers"), &sizes)?;
    report::write(Path::new(output), &rates)
}

/// Returns the median of messages per second for each case and store.
fn measure(dir: &Path, sizes: &Sizes) -> Outcome<Vec<Vec<f64>>> {
    if dir.exists() {
        fs::remove_dir_all(dir)?;
    }
    let processes: Outcome<Vec<_>> = STORES.iter().map(|(name, _)| Process::start(name)).collect();
    let mut processes = processes?;
    let mut medians = Vec::new();
    for (case, (label, command, _)) in CASES.iter().enumerate() {
        let mut samples = vec![Vec::new(); STORES.len()];
        // The first round warms up.
        for round in 0..=sizes.rounds {
            eprintln!("{label}: round {round} of {}", sizes.rounds);
            for (process, samples) in processes.iter_mut().zip(&mut samples) {
                // Memory that was not used recently is slow in virtual machines. Therefore a run
                // that does not count precedes each sample of appending.
                if *command == "append" && round > 0 {
                    process.sample(dir, case, sizes)?;
                }
                samples.push(process.sample(dir, case, sizes)?);
                eprintln!("  {:20}{:6.2} M/s", process.name, samples[round] / 1e6);
            }
        }
        medians.push(samples.iter_mut().map(|samples| median(&mut samples[1..])).collect());
    }
    Ok(medians)
}

fn median(samples: &mut [f64]) -> f64 {
    samples.sort_by(f64::total_cmp);
    samples[samples.len() / 2]
}
