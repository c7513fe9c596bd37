//! The benchmarks of docs/reference/performance.md, which also describes their method.
//!
//! `spanlog-benches NAME DIR` runs one of them, with its data in the new directory `DIR`. It prints
//! a line for each figure: row, column and value, separated by tabs. `cargo xtask bench` runs them
//! all, and writes the documents.
//!
//! `BENCH_QUICK=1` selects tiny sizes, which only check that a benchmark runs.

mod compare;
mod disks;
mod failover;
mod guard;
mod harness;
mod instructions;
mod jobs;
mod latency;
mod load;
mod long_log;
mod memory;
mod operations;
mod protocol;
mod redundancy;
mod reopen;
mod replication;
mod scale;
mod slow_disks;
mod stores;
mod worker;

use std::fs;
use std::path::Path;
use std::process::ExitCode;

use protocol::Outcome;

/// Measures and prints figures. The argument is an empty directory.
type Benchmark = fn(&Path) -> Outcome<()>;

const BENCHMARKS: &[(&str, Benchmark)] = &[
    ("peers_append_128", |dir| compare::appends(dir, 128)),
    ("peers_append_1k", |dir| compare::appends(dir, 1024)),
    ("peers_read_128", |dir| compare::reads(dir, 128)),
    ("peers_read_1k", |dir| compare::reads(dir, 1024)),
    ("peers_read_8_queues", compare::interleaved_reads),
    ("peers_sustained_128", |dir| compare::sustained(dir, 128)),
    ("peers_sustained_1k", |dir| compare::sustained(dir, 1024)),
    ("peers_threads", compare::threads),
    ("failover", failover::measure),
    ("guard", guard::measure),
    ("zero_copy", compare::zero_copy),
    ("python", compare::python),
    ("node", compare::node),
    ("jobs", compare::jobs),
    ("instructions", instructions::measure),
    ("system_calls", instructions::system_calls),
    ("latency", latency::tail),
    ("neighbor", latency::beside_neighbor),
    ("roll", latency::roll),
    ("wake", latency::wake),
    ("queues", scale::queues),
    ("pending", scale::pending),
    ("waiter", scale::waiter),
    ("delays", scale::delays),
    ("long_log", long_log::measure),
    ("memory", memory::measure),
    ("disks", disks::measure),
    ("redundancy", redundancy::measure),
    ("idle", operations::idle),
    ("cold_read", operations::cold_read),
    ("operations", operations::rates),
    ("reopen", reopen::measure),
    ("replication", replication::measure),
];

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let outcome = match arguments[..] {
        ["--worker"] => protocol::serve(stores::open),
        ["--count", name, dir] => instructions::child(name, Path::new(dir)),
        ["--memory", row, dir] => memory::child(row, Path::new(dir)),
        ["--list"] => {
            BENCHMARKS.iter().for_each(|(name, _)| println!("{name}"));
            Ok(())
        }
        [name, dir] => run(name, Path::new(dir)),
        _ => Err("usage: spanlog-benches NAME DIR, or --list".into()),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("bench: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(name: &str, dir: &Path) -> Outcome<()> {
    let found = BENCHMARKS.iter().find(|(known, _)| *known == name);
    let (_, benchmark) = found.ok_or_else(|| format!("unknown benchmark {name}"))?;
    fs::create_dir(dir).map_err(|error| format!("cannot create {}: {error}", dir.display()))?;
    let outcome = benchmark(dir);
    let removed = fs::remove_dir_all(dir);
    outcome?;
    Ok(removed?)
}
