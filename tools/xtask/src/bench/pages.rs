//! The generated tables of the documents.
//!
//! A table is between the lines `<!-- bench NAME...: HEADING -->` and `<!-- /bench -->`. It has all
//! figures of the named benchmarks, and `HEADING` is that of its first column.

use std::fs;

use anyhow::{Context, Result, ensure};

use super::charts;
use super::figures::{self, Figure, distinct, label, number, select};
use crate::environment;

/// The document that has a table for every benchmark.
const PERFORMANCE: &str = "docs/reference/performance.md";

const END: &str = "<!-- /bench -->";

fn read(path: &str) -> Result<String> {
    fs::read_to_string(environment::root().join(path))
        .with_context(|| format!("cannot read {path}"))
}

/// Returns the committed figures.
pub fn saved_figures() -> Result<Vec<Figure>> {
    figures::parse(&read(figures::PATH)?)
}

/// Returns the names of all benchmarks, in the order of their tables.
pub fn benchmarks() -> Result<Vec<String>> {
    let page = read(PERFORMANCE)?;
    Ok(page.lines().filter_map(marker).flat_map(|(names, _)| names).map(String::from).collect())
}

/// Returns the path and the text of each file that depends on the figures.
pub fn generate(figures: &[Figure]) -> Result<[(&'static str, String); 4]> {
    let published = benchmarks()?;
    for Figure { benchmark, .. } in figures {
        ensure!(published.contains(benchmark), "{PERFORMANCE} has no table for {benchmark}");
    }
    // The documents must show the rounded values that the file has.
    let text = figures::format(figures);
    let figures = &figures::parse(&text)?;
    Ok([
        (figures::PATH, text),
        (PERFORMANCE, fill(&read(PERFORMANCE)?, figures)?),
        ("docs/reference/peers.svg", charts::peers(figures)),
        ("docs/reference/scaling.svg", charts::scaling(figures)),
    ])
}

/// Returns the benchmarks and the heading, if a line begins a table.
fn marker(line: &str) -> Option<(Vec<&str>, &str)> {
    let (names, heading) =
        line.strip_prefix("<!-- bench ")?.strip_suffix(" -->")?.split_once(": ")?;
    Some((names.split(' ').collect(), heading))
}

/// Returns `page` with new tables.
fn fill(page: &str, figures: &[Figure]) -> Result<String> {
    let mut text = String::new();
    let mut lines = page.lines();
    while let Some(line) = lines.next() {
        text += &format!("{line}\n");
        if let Some((names, heading)) = marker(line) {
            lines.find(|line| *line == END).with_context(|| format!("{line} has no {END}"))?;
            text += &table(heading, &select(figures, &names));
            text += &format!("\n<sub>{}</sub>\n{END}\n", origins(&names, figures));
        }
    }
    Ok(text)
}

fn table(heading: &str, figures: &[&Figure]) -> String {
    if figures.is_empty() {
        return String::new();
    }
    let columns = distinct(figures.iter().map(|figure| figure.column.as_str()));
    let rule = "--:|".repeat(columns.len());
    let mut text = format!("| {heading} | {} |\n|---|{rule}\n", columns.join(" | "));
    for row in distinct(figures.iter().map(|figure| &figure.row)) {
        let cell = |column: &&str| {
            let found =
                figures.iter().find(|figure| figure.row == *row && figure.column == *column);
            found.map(|figure| number(figure.value)).unwrap_or_default()
        };
        let cells: Vec<String> = columns.iter().map(cell).collect();
        text += &format!("| {} | {} |\n", label(row), cells.join(" | "));
    }
    text
}

/// Describes the runs that measured a table.
fn origins(names: &[&str], figures: &[Figure]) -> String {
    let origin_of = |name: &str| select(figures, &[name]).first().map(|figure| &figure.origin);
    let describe = |origin: Option<&[String; 3]>| {
        let mut names = names.to_vec();
        names.retain(|name| origin_of(name) == origin);
        let run = origin.map_or("not measured yet".to_owned(), |[commit, date, machine]| {
            format!("commit {commit}, {date}, {machine}")
        });
        format!("`cargo xtask bench {}`: {run}.", names.join(" "))
    };
    let runs = distinct(names.iter().map(|name| origin_of(name)));
    runs.into_iter().map(describe).collect::<Vec<_>>().join(" ")
}

#[test]
fn documents_match_the_results() {
    for (path, text) in generate(&saved_figures().unwrap()).unwrap() {
        assert!(read(path).unwrap() == text, "{path} is out of date; run `cargo xtask gen`");
    }
}

#[test]
fn a_table_has_the_figures_and_the_commits_of_its_benchmarks() {
    let figures = ["a\t1000\tx\t1.5\tc1\td\tm", "b\tr\ty\t2\tc2\td\tm", "other\tr\ty\t3\tc2\td\tm"];
    let figures = figures.map(|line| Figure::parse(line).unwrap());
    let page = fill("<!-- bench a b c: n -->\nold\n<!-- /bench -->\nafter\n", &figures).unwrap();
    let expected = "<!-- bench a b c: n -->\n\
        | n | x | y |\n|---|--:|--:|\n| 1,000 | 1.50 |  |\n| r |  | 2 |\n\n\
        <sub>`cargo xtask bench a`: commit c1, d, m. `cargo xtask bench b`: commit c2, d, m. \
        `cargo xtask bench c`: not measured yet.</sub>\n<!-- /bench -->\nafter\n";
    assert_eq!(page, expected);
}
