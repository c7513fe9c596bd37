//! Plots the measurements of the soak as an SVG image.

const STYLE: &str = "\
text { font: 13px sans-serif; fill: #1f2328 } .title { font-weight: bold }
.end { text-anchor: end } rect { fill: #ffffff } line { stroke: #9aa4af; stroke-opacity: 0.4 }
polyline { fill: none; stroke: #2a9d78; stroke-width: 2 }
@media (prefers-color-scheme: dark) { text { fill: #e6edf3 } rect { fill: #0d1117 } }";

const COLUMNS: usize = 3;

/// The size of one plot with its labels, and without them.
const CELL_WIDTH: usize = 290;
const CELL_HEIGHT: usize = 170;
const WIDTH: f64 = 210.0;
const HEIGHT: f64 = 100.0;

/// Returns a plot for each title and its values, which are evenly spaced from 0 to `end`.
pub fn image(heading: &str, end: u64, series: &[(&str, Vec<f64>)]) -> String {
    let width = COLUMNS * CELL_WIDTH + 20;
    let height = series.len().div_ceil(COLUMNS) * CELL_HEIGHT + 40;
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{width}\" height=\"{height}\">\n\
         <style>\n{STYLE}\n</style>\n<rect width=\"100%\" height=\"100%\" rx=\"6\"/>\n"
    );
    svg += &text("title", 16.0, 26.0, heading);
    for (at, (title, values)) in series.iter().enumerate() {
        let left = 60 + at % COLUMNS * CELL_WIDTH;
        let top = 72 + at / COLUMNS * CELL_HEIGHT;
        let plot = plot(title, end, values);
        svg += &format!("<g transform=\"translate({left} {top})\">\n{plot}</g>\n");
    }
    svg + "</svg>\n"
}

fn plot(title: &str, end: u64, values: &[f64]) -> String {
    let highest = (values.iter().copied().fold(0.0, f64::max) * 1.2).ceil().max(1.0);
    let mut svg = text("", 0.0, -12.0, title);
    for (y, value) in [(0.0, highest), (HEIGHT, 0.0)] {
        svg += &format!("<line x2=\"{WIDTH}\" y1=\"{y}\" y2=\"{y}\"/>\n");
        svg += &text("end", -8.0, y + 4.0, &value.to_string());
    }
    svg += &text("", 0.0, HEIGHT + 18.0, "0");
    svg += &text("end", WIDTH, HEIGHT + 18.0, &end.to_string());
    svg += "<polyline points=\"\n";
    for (at, value) in values.iter().enumerate() {
        let x = WIDTH * (at + 1) as f64 / values.len() as f64;
        let y = HEIGHT * (1.0 - value / highest);
        svg += &format!("{x:.1},{y:.1}\n");
    }
    svg + "\"/>\n"
}

fn text(class: &str, x: f64, y: f64, content: &str) -> String {
    format!("<text class=\"{class}\" x=\"{x}\" y=\"{y}\">{content}</text>\n")
}
