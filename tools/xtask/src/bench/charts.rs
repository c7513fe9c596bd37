//! The charts, as SVG images.

use super::figures::{Figure, distinct, label, number, select};

const STYLE: &str = "\
text { font: 13px sans-serif; fill: #1f2328 } .title { font-weight: bold }
.middle { text-anchor: middle } .end { text-anchor: end }
.page { fill: #ffffff } .peer { fill: #9aa4af } .spanlog { fill: #1f7a5c }
line { stroke: #9aa4af; stroke-opacity: 0.4 } polyline { fill: none; stroke-width: 2 }
@media (prefers-color-scheme: dark) {
  text { fill: #e6edf3 }
  .page { fill: #0d1117 } .peer { fill: #6e7681 } .spanlog { fill: #3fb98c }
}";

const COLORS: [&str; 4] = ["#2a9d78", "#3b82d6", "#d9822b", "#a371f7"];

/// The size of one plot, without its labels.
const PLOT_WIDTH: f64 = 200.0;
const PLOT_HEIGHT: f64 = 180.0;

fn image(width: usize, height: usize, content: &str) -> String {
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{width}\" height=\"{height}\">\n\
         <style>\n{STYLE}\n</style>\n\
         <rect class=\"page\" width=\"100%\" height=\"100%\" rx=\"6\"/>\n{content}</svg>\n"
    )
}

fn text(class: &str, x: f64, y: f64, content: &str) -> String {
    format!("<text class=\"{class}\" x=\"{x:.0}\" y=\"{y:.0}\">{content}</text>\n")
}

/// Returns a horizontal bar for each store and case with default options, and the run that
/// measured them.
pub fn peers(figures: &[Figure]) -> String {
    let panels = [
        ("peers_sustained_128", "Sustained, until the disk has the data: append 128 B"),
        ("peers_sustained_1k", "Sustained, until the disk has the data: append 1 KiB"),
        ("peers_read_1k", "Read 1 KiB"),
    ];
    let mut y = 0.0;
    let mut content = String::new();
    for (name, title) in panels {
        let bars = select(figures, &[name]);
        let max = bars.iter().map(|bar| bar.value).fold(0.0, f64::max);
        y += 34.0;
        content += &text("title", 16.0, y, &format!("{title}, million messages per second"));
        for Figure { row, value, .. } in bars {
            y += 20.0;
            let class = if row.starts_with("spanlog") { "spanlog" } else { "peer" };
            let top = y - 12.0;
            let width = 1.0 + value / max * 380.0;
            content += &text("end", 330.0, y, row);
            content += &format!(
                "<rect class=\"{class}\" x=\"340\" y=\"{top}\" \
                 width=\"{width:.0}\" height=\"15\"/>\n"
            );
            content += &text("", 346.0 + width, y, &number(*value));
        }
    }
    y += 14.0;
    let shown = select(figures, &panels.map(|(name, _)| name));
    for [commit, date, machine] in distinct(shown.iter().map(|figure| &figure.origin)) {
        y += 20.0;
        content += &text("", 16.0, y, &format!("Commit {commit}, {date}, {machine}"));
    }
    image(780, y as usize + 20, &content)
}

/// Returns plots of costs against the number of queues, pending jobs and disks.
pub fn scaling(figures: &[Figure]) -> String {
    let plots = [("queues", "queues"), ("pending", "pending jobs"), ("disks", "disks")];
    let mut content = text("title", 16.0, 26.0, "Cost, relative to the first point");
    for (at, (name, axis)) in plots.into_iter().enumerate() {
        let left = 70 + 290 * at;
        let plot = plot(axis, &select(figures, &[name]));
        content += &format!("<g transform=\"translate({left} 50)\">\n{plot}</g>\n");
    }
    image(900, 370, &content)
}

/// Returns a line for each column. The rows are evenly spaced, and the costs are logarithmic.
fn plot(axis: &str, figures: &[&Figure]) -> String {
    let rows = distinct(figures.iter().map(|figure| &figure.row));
    let columns = distinct(figures.iter().map(|figure| &figure.column));
    let doublings = |column: &&String| -> Vec<f64> {
        let costs: Vec<_> = figures.iter().filter(|figure| figure.column == **column).collect();
        costs.iter().map(|cost| (cost.value / costs[0].value).log2()).collect()
    };
    let lines: Vec<Vec<f64>> = columns.iter().map(doublings).collect();
    let lowest = lines.iter().flatten().copied().fold(-1.0, f64::min).floor();
    let highest = lines.iter().flatten().copied().fold(1.0, f64::max).ceil();
    let x = |row: usize| PLOT_WIDTH * row as f64 / (rows.len().max(2) - 1) as f64;
    let y = |doublings: f64| PLOT_HEIGHT * (highest - doublings) / (highest - lowest);

    let mut content = text("middle", PLOT_WIDTH / 2.0, PLOT_HEIGHT + 40.0, axis);
    for doublings in lowest as i32..=highest as i32 {
        let y = y(doublings.into());
        content += &format!("<line x2=\"{PLOT_WIDTH}\" y1=\"{y:.0}\" y2=\"{y:.0}\"/>\n");
        content += &text("end", -8.0, y + 4.0, &number(2_f64.powi(doublings)));
    }
    for (at, row) in rows.iter().enumerate() {
        content += &text("middle", x(at), PLOT_HEIGHT + 20.0, &label(row));
    }
    for (at, (line, color)) in lines.iter().zip(COLORS.iter().cycle()).enumerate() {
        let point = |(row, cost): (usize, &f64)| format!("{:.0},{:.0}", x(row), y(*cost));
        let points = line.iter().enumerate().map(point).collect::<Vec<_>>().join(" ");
        content += &format!("<polyline stroke=\"{color}\" points=\"{points}\"/>\n");
        let legend = PLOT_HEIGHT + 62.0 + 18.0 * at as f64;
        content += &format!("<polyline stroke=\"{color}\" points=\"0,{legend} 20,{legend}\"/>\n");
        let without_unit = columns[at].split(',').next().unwrap_or_default();
        content += &text("", 28.0, legend + 4.0, without_unit);
    }
    content
}
