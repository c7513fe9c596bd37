//! Alternating measurements, medians, and the output as a table and a JSON file.

use std::error::Error;
use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Instant;

use crate::sizes::Sizes;

/// More than a store preallocates for its writers.
const PREALLOCATED_BYTES: u64 = 128 << 20;

/// The result of a measurement. An error ends the whole run.
pub type Outcome<T> = Result<T, Box<dyn Error>>;

/// A row of the table.
pub struct Row {
    /// The name of the benchmark.
    pub name: &'static str,
    /// The unit of its values.
    pub unit: &'static str,
}

/// The result of a benchmark: the medians of all rounds.
pub struct Figure {
    /// The name of its row.
    pub name: &'static str,
    /// The median.
    pub value: f64,
    /// The median of the baseline in the same run.
    pub baseline: Option<f64>,
}

impl Figure {
    /// Returns the value divided by the baseline.
    fn ratio(&self) -> Option<f64> {
        self.baseline.map(|baseline| self.value / baseline)
    }
}

/// The location and the sizes of the data.
pub struct Setup {
    /// The directory of all data.
    pub dir: PathBuf,
    /// The amount of work.
    pub sizes: Sizes,
}

impl Setup {
    /// Reads `BENCH_DIR` and `BENCH_QUICK`, and deletes old data.
    pub fn from_environment() -> Outcome<Self> {
        let dir = std::env::var_os("BENCH_DIR").map_or("target/bench".into(), PathBuf::from);
        let setup = Self { dir, sizes: Sizes::from_environment() };
        setup.clear()?;
        Ok(setup)
    }

    /// Deletes all data.
    pub fn clear(&self) -> Outcome<()> {
        if self.dir.exists() {
            fs::remove_dir_all(&self.dir)?;
        }
        Ok(fs::create_dir_all(&self.dir)?)
    }

    /// Writes and deletes a file of `bytes` bytes. In a virtual machine, the first access to memory
    /// that was not used recently is several times slower, and would distort the result.
    pub fn warm(&self, bytes: u64) -> Outcome<()> {
        let path = self.dir.join("warm");
        let mut file = File::create(&path)?;
        let chunk = vec![1_u8; 1 << 20];
        for _ in 0..bytes.div_ceil(chunk.len() as u64) {
            file.write_all(&chunk)?;
        }
        Ok(fs::remove_file(path)?)
    }

    /// Runs all variants in every round, in reverse order in every second one. Returns the median
    /// of each variant. `bytes` is the amount of data that a run writes.
    ///
    /// Each sample follows immediately after an unmeasured run of the same variant, because the
    /// huge pages of mapped files come from other memory than the file that [`Setup::warm`] writes.
    /// Runs are short, because a virtual machine may return free memory to its host every two
    /// seconds.
    pub fn measure_alternately(
        &self,
        bytes: u64,
        variants: &mut [Variant<'_>],
    ) -> Outcome<Vec<f64>> {
        let mut samples = vec![Vec::new(); variants.len()];
        for round in 0..self.sizes.rounds {
            for turn in 0..variants.len() {
                let at = if round % 2 == 0 { turn } else { variants.len() - 1 - turn };
                self.warm(bytes + PREALLOCATED_BYTES)?;
                variants[at]()?;
                samples[at].push(variants[at]()?);
            }
            let latest: Vec<_> = samples.iter().map(|all| short(all[round])).collect();
            eprintln!("  round {}: {}", round + 1, latest.join(" | "));
        }
        Ok(samples.iter_mut().map(|samples| median(samples)).collect())
    }
}

/// A function that returns one sample.
pub type Variant<'a> = Box<dyn FnMut() -> Outcome<f64> + 'a>;

/// Returns the median of some samples.
pub fn median(samples: &mut [f64]) -> f64 {
    samples.sort_by(f64::total_cmp);
    samples[samples.len() / 2]
}

/// Returns the rate of `work`, which processes `count` items.
pub fn per_second(count: u64, work: impl FnOnce() -> Outcome<()>) -> Outcome<f64> {
    let start = Instant::now();
    work()?;
    Ok(count as f64 / start.elapsed().as_secs_f64())
}

/// Formats a number with few digits.
fn short(value: f64) -> String {
    match value {
        v if v >= 1e6 => format!("{:.2} M", v / 1e6),
        v if v >= 1e4 => format!("{:.1} k", v / 1e3),
        v if v >= 100.0 => format!("{v:.0}"),
        v => format!("{v:.3}"),
    }
}

/// Prints the table.
pub fn report(rows: &[Row], figures: &[Figure]) {
    println!("{:<29} {:>10} {:<9} {:>10} {:>7}", "benchmark", "value", "unit", "baseline", "ratio");
    for (row, figure) in pairs(rows, figures) {
        let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".into());
        println!(
            "{:<29} {:>10} {:<9} {:>10} {:>7}",
            row.name,
            short(figure.value),
            row.unit,
            or_dash(figure.baseline.map(short)),
            or_dash(figure.ratio().map(|ratio| format!("{ratio:.2}"))),
        );
    }
}

/// Returns the rows that were measured, in the order of the table.
fn pairs<'a>(
    rows: &'a [Row],
    figures: &'a [Figure],
) -> impl Iterator<Item = (&'a Row, &'a Figure)> {
    rows.iter().filter_map(|row| {
        let figure = figures.iter().find(|figure| figure.name == row.name)?;
        Some((row, figure))
    })
}

/// Writes the results as a JSON array.
pub fn write_json(path: &Path, rows: &[Row], figures: &[Figure]) -> Outcome<()> {
    let number = |value: Option<f64>| value.map_or("null".into(), |value| format!("{value:.6}"));
    let mut text = String::from("[\n");
    for (at, (row, figure)) in pairs(rows, figures).enumerate() {
        let separator = if at == 0 { "" } else { ",\n" };
        write!(
            text,
            "{separator}  {{\"name\": \"{}\", \"unit\": \"{}\", \"value\": {}, \"baseline\": {}, \
             \"ratio\": {}}}",
            row.name,
            row.unit,
            number(Some(figure.value)),
            number(figure.baseline),
            number(figure.ratio()),
        )?;
    }
    text.push_str("\n]\n");
    if let Some(dir) = path.parent() {
        fs::create_dir_all(dir)?;
    }
    Ok(fs::write(path, text)?)
}
