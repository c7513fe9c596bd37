//! Samples, medians and the output.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use memmap2::{Advice, MmapMut};
use rustix::time::{ClockId, clock_gettime};

use crate::protocol::{Outcome, repeat};

/// Returns `full`, or `quick` in a run that only checks that the benchmarks work.
pub fn size<T>(full: T, quick: T) -> T {
    if std::env::var("BENCH_QUICK").is_ok_and(|text| text == "1") { quick } else { full }
}

/// Returns the time that one sample measures.
pub fn sample_time() -> Duration {
    Duration::from_millis(size(1500, 10))
}

/// Prints a figure.
pub fn publish(row: &str, column: &str, value: f64) {
    println!("{row}\t{column}\t{value}");
}

/// Takes a sample of each variant in each of three rounds, in reverse order in the second one.
/// Returns the medians of each variant.
pub fn alternate<T, const N: usize>(
    variants: &mut [T],
    mut sample: impl FnMut(&mut T) -> Outcome<[f64; N]>,
) -> Outcome<Vec<[f64; N]>> {
    let mut samples = vec![Vec::new(); variants.len()];
    for round in 0..size(3, 1) {
        for turn in 0..variants.len() {
            let at = if round % 2 == 0 { turn } else { variants.len() - 1 - turn };
            samples[at].push(sample(&mut variants[at])?);
        }
        let latest: Vec<f64> = samples.iter().map(|rounds| rounds[round][0]).collect();
        eprintln!("round {}: {latest:.2?}", round + 1);
    }
    let median = |rounds: &[[f64; N]], column: usize| {
        percentile(&mut rounds.iter().map(|sample| sample[column]).collect::<Vec<_>>(), 0.5)
    };
    Ok(samples.iter().map(|rounds| std::array::from_fn(|column| median(rounds, column))).collect())
}

/// Returns the value that `share` of the values do not exceed.
pub fn percentile(values: &mut [f64], share: f64) -> f64 {
    values.sort_by(f64::total_cmp);
    values[((values.len() as f64 * share) as usize).min(values.len() - 1)]
}

/// Uses and frees the memory that the next sample needs. A virtual machine returns free memory to
/// its host, and the next access to it is several times slower.
pub fn warm_memory() -> Outcome<()> {
    let mut memory = MmapMut::map_anon(size(1 << 30, 1 << 20))?;
    // This fails only on a kernel without huge pages.
    let _ = memory.advise(Advice::HugePage);
    memory.chunks_mut(4096).for_each(|page| page[0] = 1);
    Ok(())
}

/// Repeats `step` for one sample. It returns how many operations it did; this returns their rate.
pub fn rate(step: impl FnMut() -> Outcome<u64>) -> Outcome<f64> {
    let start = Instant::now();
    let count = repeat(sample_time(), u64::MAX, step)?;
    Ok(count as f64 / start.elapsed().as_secs_f64())
}

/// Returns the processor time of all threads in microseconds, for each of the operations whose
/// number `work` returns.
pub fn cost(work: impl FnOnce() -> Outcome<u64>) -> Outcome<f64> {
    let used = || Duration::try_from(clock_gettime(ClockId::ProcessCPUTime));
    let before = used()?;
    let count = work()?;
    Ok(microseconds(used()? - before) / count as f64)
}

/// Converts a duration.
pub fn microseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1e6
}

/// Returns the number after `label` in a file of /proc.
pub fn proc_number(path: impl AsRef<Path>, label: &str) -> Outcome<f64> {
    let text = std::fs::read_to_string(path)?;
    let line = text.lines().find_map(|line| line.strip_prefix(label));
    let number = line.and_then(|line| line.split_whitespace().next());
    Ok(number.ok_or_else(|| format!("no line begins with {label}"))?.parse()?)
}

/// Runs a command, and fails if it fails.
pub fn run(command: &mut Command) -> Outcome<()> {
    let status = command.status().map_err(|error| format!("cannot start {command:?}: {error}"))?;
    if status.success() { Ok(()) } else { Err(format!("{command:?} failed: {status}").into()) }
}
