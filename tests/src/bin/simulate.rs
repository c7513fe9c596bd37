//! Simulates a store and a record queue with new seeds. `cargo xtask simulate` runs this program.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use spanlog_tests::queue_world::simulate_queue;
use spanlog_tests::simulation::{Run, Summary, TRACE, Violation, simulate};

/// With the allocator of glibc, a quarter of the time is spent in allocations.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const USAGE: &str = "usage: cargo xtask simulate [--first SEED] [--seeds N | --minutes M]";

/// When to stop.
#[derive(Clone, Copy, Debug)]
enum Limit {
    Seeds(u64),
    Time(Duration),
}

fn main() -> ExitCode {
    let Some((first, limit)) = parse(std::env::args().skip(1)) else {
        eprintln!("{USAGE}");
        return ExitCode::from(2);
    };
    println!("first seed: {first}");
    let began = Instant::now();
    let seeds = (first..=u64::MAX).take_while(move |seed| match limit {
        Limit::Seeds(count) => seed - first < count,
        Limit::Time(time) => began.elapsed() < time,
    });
    let simulate = if matches!(limit, Limit::Seeds(1)) { print_trace } else { simulate_both };
    let summary = Summary::of(seeds, simulate);
    println!("{summary} in {:.0} s", began.elapsed().as_secs_f64());
    if summary.violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Returns the first seed and the limit, or `None` if the arguments are invalid.
fn parse(mut arguments: impl Iterator<Item = String>) -> Option<(u64, Limit)> {
    let mut first = fastrand::u64(1 << 20..1 << 40);
    let mut limit = None;
    while let Some(name) = arguments.next() {
        let value = arguments.next()?;
        match (name.as_str(), limit) {
            ("--first", _) => first = value.parse().ok()?,
            ("--seeds", None) => limit = Some(Limit::Seeds(value.parse().ok()?)),
            ("--minutes", None) => {
                let minutes: f64 = value.parse().ok()?;
                limit = Some(Limit::Time(Duration::try_from_secs_f64(60.0 * minutes).ok()?));
            }
            _ => return None,
        }
    }
    match limit.unwrap_or(Limit::Time(Duration::from_secs(60))) {
        Limit::Seeds(0) | Limit::Time(Duration::ZERO) => None,
        limit => Some((first, limit)),
    }
}

fn simulate_both(seed: u64) -> Run {
    let mut run = simulate(seed, None);
    if run.violation.is_none()
        && let Err(report) = simulate_queue(seed, None)
    {
        log::info!(target: TRACE, "record queue, {report}");
        let text = report.lines().next().unwrap_or_default().to_owned();
        run.violation = Some(Violation { subject: "record queue".into(), text });
    }
    run
}

/// Prints the steps as they happen, with the messages that the store logs in between.
fn print_trace(seed: u64) -> Run {
    log::set_logger(&Printer).expect("only one seed is traced");
    log::set_max_level(log::LevelFilter::Debug);
    simulate_both(seed)
}

struct Printer;

impl log::Log for Printer {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &log::Record<'_>) {
        if record.target() == TRACE {
            println!("{}", record.args());
        } else {
            println!("      {}: {}", record.level(), record.args());
        }
    }

    fn flush(&self) {}
}
