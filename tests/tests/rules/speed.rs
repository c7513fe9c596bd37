//! Checks that the README, the chart and `docs/performance.md` show the same run of `make
//! bench-peers`. The README once claimed ten times the rate of the chart below it.

use crate::source::read;

/// Returns the store and the rate of each cell in the generated table of a page, column by column.
fn table(page: &str) -> Vec<(&str, &str)> {
    let (_, section) = page.split_once("<!-- peers -->").expect("no generated section");
    let (section, _) = section.split_once("<!-- /peers -->").expect("the section has no end");
    let lines = section.lines().filter(|line| line.starts_with("| "));
    let rows: Vec<Vec<&str>> =
        lines.map(|line| line.trim_matches('|').split('|').map(str::trim).collect()).collect();
    let (head, rows) = rows.split_first().expect("no table");
    let columns = (1..head.len()).filter(|column| head[*column] != "ratio");
    columns.flat_map(|column| rows.iter().map(move |row| (row[0], row[column]))).collect()
}

/// Returns the label and the value of each bar.
fn chart(svg: &str) -> Vec<(&str, &str)> {
    let bars = svg.lines().filter(|line| line.starts_with("<text") && line.contains("<rect"));
    bars.map(|line| {
        let mut texts = line.split("</text>").filter_map(|part| part.rsplit('>').next());
        (texts.next().expect("no label"), texts.next().expect("no value"))
    })
    .collect()
}

#[test]
fn the_tables_and_the_chart_agree() {
    let svg = read("docs/peers.svg");
    let bars = chart(&svg);
    assert!(!bars.is_empty(), "the chart has no bars");
    assert_eq!(table(&read("README.md")), bars);
    assert_eq!(table(&read("docs/performance.md")), bars);
}
