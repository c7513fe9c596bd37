//! The file of results, from which all tables and charts are generated.

use anyhow::{Context, Result, bail};

/// The file, in the repository.
pub const PATH: &str = "tools/benches/results.tsv";

const HEADER: &str = "benchmark\trow\tcolumn\tvalue\tcommit\tdate\tmachine";

/// One cell of a table.
#[derive(Clone, Debug, PartialEq)]
pub struct Figure {
    pub benchmark: String,
    pub row: String,
    pub column: String,
    pub value: f64,
    /// The commit, the date and the machine of the run.
    pub origin: [String; 3],
}

impl Figure {
    /// Parses a line of the file.
    pub fn parse(line: &str) -> Result<Self> {
        let fields: Vec<&str> = line.split('\t').collect();
        let [benchmark, row, column, value, commit, date, machine] = fields[..] else {
            bail!("expected seven fields: {line:?}");
        };
        let value = value.parse().ok().filter(|value: &f64| value.is_finite());
        Ok(Self {
            benchmark: benchmark.to_owned(),
            row: row.to_owned(),
            column: column.to_owned(),
            value: value.with_context(|| format!("expected a number: {line:?}"))?,
            origin: [commit, date, machine].map(String::from),
        })
    }
}

/// Parses the file.
pub fn parse(text: &str) -> Result<Vec<Figure>> {
    text.lines().skip(1).map(Figure::parse).collect()
}

/// Returns the text of the file.
pub fn format(figures: &[Figure]) -> String {
    let mut text = format!("{HEADER}\n");
    for Figure { benchmark, row, column, value, origin } in figures {
        text += &format!("{benchmark}\t{row}\t{column}\t{value:.4}\t{}\n", origin.join("\t"));
    }
    text
}

/// Replaces the figures of one benchmark.
pub fn replace(figures: &mut Vec<Figure>, benchmark: &str, new: Vec<Figure>) {
    figures.retain(|figure| figure.benchmark != benchmark);
    figures.extend(new);
    // The sort is stable, so rows and columns keep the order in which they were measured.
    figures.sort_by(|a, b| a.benchmark.cmp(&b.benchmark));
}

/// Returns the figures of some benchmarks, in the order of their names.
pub fn select<'a>(figures: &'a [Figure], names: &[&str]) -> Vec<&'a Figure> {
    let of = |name| figures.iter().filter(move |figure| figure.benchmark == name);
    names.iter().copied().flat_map(of).collect()
}

/// Returns the items without repetitions, in the order of their first occurrence.
pub fn distinct<T: PartialEq>(items: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut found = Vec::new();
    for item in items {
        if !found.contains(&item) {
            found.push(item);
        }
    }
    found
}

/// Formats a number with at most two decimals, and with commas between thousands.
pub fn number(value: f64) -> String {
    if value < 99.95 && value.fract() != 0.0 {
        return format!("{value:.*}", if value < 9.995 { 2 } else { 1 });
    }
    let mut text = format!("{value:.0}");
    for at in (1..text.len()).rev().skip(2).step_by(3) {
        text.insert(at, ',');
    }
    text
}

/// Returns the name of a row as it is shown.
pub fn label(row: &str) -> String {
    row.parse().map_or_else(|_| row.to_owned(), number)
}

#[test]
fn numbers_are_short() {
    let numbers = [0.0, 0.126, 9.999, 12.34, 99.96, 999.6, 100_000.0, 1_234_567.8].map(number);
    assert_eq!(numbers, ["0", "0.13", "10.0", "12.3", "100", "1,000", "100,000", "1,234,568"]);
}

#[test]
fn a_run_replaces_only_its_figures() {
    let old = format!("{HEADER}\na\tr\tc\t1\told\td\tm\nb\tr\tc\t2\told\td\tm\n");
    let mut figures = parse(&old).unwrap();
    replace(&mut figures, "a", vec![Figure::parse("a\ts\tc\t3\tnew\td\tm").unwrap()]);
    let new = format!("{HEADER}\na\ts\tc\t3.0000\tnew\td\tm\nb\tr\tc\t2.0000\told\td\tm\n");
    assert_eq!(format(&figures), new);
}
