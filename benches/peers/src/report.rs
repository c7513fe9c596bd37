//! The tables in README.md and docs/performance.md, and the chart. All show the same run.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::thread::available_parallelism;

use crate::comparison::{CASES, Outcome, STORES};

/// Enclose the section of a page that this program writes.
const MARKERS: [&str; 2] = ["<!-- peers -->", "<!-- /peers -->"];

const NOTES: &str = "\
The spanlog and RocketMQ stores write complete messages with topic, tags, key, property, unique id
and checksum. The time includes updating their consume queues and key index. The other stores write
only the body; the spanlog queue and commitlog add a checksum. Reading copies each message; spanlog
and commitlog also verify the checksums. The spanlog queue creates its files here, while
`queue_push_1k` measures it with files that it reuses.

Appending does not wait for the disk: a crash of the process loses nothing, a power failure can lose
recent messages. LMDB runs with `MDB_NOSYNC` and `MDB_WRITEMAP`, so a power failure can corrupt its
file. SQLite runs in WAL mode with `synchronous=NORMAL`, and waits for the disk at checkpoints.
";

const STYLE: &str = "\
text { font: 13px sans-serif; fill: #1f2328 }
.page { fill: #ffffff } .peer { fill: #9aa4af } .spanlog { fill: #1f7a5c }
@media (prefers-color-scheme: dark) {
  text { fill: #e6edf3 }
  .page { fill: #0d1117 } .peer { fill: #6e7681 } .spanlog { fill: #3fb98c }
}";

/// Prints the table, and writes both pages and the chart below `root`. `rates` has a row for each
/// case.
pub fn write(root: &Path, rates: &[Vec<f64>]) -> Outcome<()> {
    let date = String::from_utf8(Command::new("date").arg("+%F").output()?.stdout)?;
    let origin = format!(
        "Medians of five rounds, one thread. Measured by `make bench-peers` on {}, {} CPUs.\n",
        date.trim(),
        available_parallelism()?,
    );
    let details =
        format!("![Messages per second](peers.svg)\n\n{}\n{NOTES}\n{origin}", table(rates, true));
    let summary = format!(
        "{}\n![Messages per second of spanlog and other stores](docs/peers.svg)\n\n{origin}",
        table(rates, false)
    );
    println!("{details}");
    fs::create_dir_all(root.join("docs"))?;
    fs::write(root.join("docs/peers.svg"), chart(rates))?;
    update_page(&root.join("docs/performance.md"), &details)?;
    update_page(&root.join("README.md"), &summary)
}

fn update_page(path: &Path, section: &str) -> Outcome<()> {
    let page = if path.exists() { fs::read_to_string(path)? } else { String::new() };
    Ok(fs::write(path, replace_section(&page, section))?)
}

fn table(rates: &[Vec<f64>], with_ratios: bool) -> String {
    let mut head = String::from("| million messages per second |");
    let mut rule = String::from("|---|");
    for (label, ..) in CASES {
        head += &format!(" {label} |");
        rule += "--:|";
        if with_ratios {
            head += " ratio |";
            rule += "--:|";
        }
    }
    let mut text = format!("{head}\n{rule}");
    for (store, (_, label)) in STORES.iter().enumerate() {
        text += &format!("\n| {label} |");
        for rates in rates {
            text += &format!(" {:.2} |", rates[store] / 1e6);
            if with_ratios {
                text += &format!(" {:.2} |", rates[store] / rates[0]);
            }
        }
    }
    text + "\n"
}

/// Returns `page` with a new section between the markers, which are added if they are missing.
fn replace_section(page: &str, section: &str) -> String {
    let [start, end] = MARKERS;
    let (before, rest) = page.split_once(start).unwrap_or((page, "\n"));
    let after = rest.split_once(end).map_or(rest, |(_, after)| after);
    format!("{before}{start}\n{section}{end}{after}")
}

/// Returns an SVG image with a horizontal bar for each store and case.
fn chart(rates: &[Vec<f64>]) -> String {
    let mut y = 0;
    let mut bars = String::new();
    for ((case, ..), rates) in CASES.iter().zip(rates) {
        let max = rates.iter().copied().fold(0.0, f64::max);
        y += 40;
        bars += &format!("<text x=\"16\" y=\"{y}\">{case}, million messages per second:</text>\n");
        for ((_, label), rate) in STORES.iter().zip(rates) {
            y += 22;
            let class = if label.starts_with("spanlog") { "spanlog" } else { "peer" };
            let top = y - 13;
            let width = 1.0 + rate / max * 400.0;
            let value = rate / 1e6;
            bars += &format!(
                "<text x=\"32\" y=\"{y}\">{label}</text>\
                 <rect class=\"{class}\" x=\"250\" y=\"{top}\" width=\"{width:.0}\" height=\"16\"/>\
                 <text x=\"{:.0}\" y=\"{y}\">{value:.2}</text>\n",
                width + 256.0
            );
        }
    }
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"720\" height=\"{}\">\n\
         <style>\n{STYLE}\n</style>\n\
         <rect class=\"page\" width=\"100%\" height=\"100%\" rx=\"6\"/>\n{bars}</svg>\n",
        y + 20
    )
}

#[test]
fn section_is_added_or_replaced() {
    let added = replace_section("before\n<!-- peers -->\nafter\n", "one\n");
    assert_eq!(added, "before\n<!-- peers -->\none\n<!-- /peers -->\nafter\n");
    assert_eq!(replace_section(&added, "two\n"), added.replace("one", "two"));
    assert_eq!(replace_section("page\n", ""), "page\n<!-- peers -->\n<!-- /peers -->\n");
}
