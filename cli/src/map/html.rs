//! The building blocks of the page.

use std::fmt::Write;

/// Maximum number of rows of a table.
const MAX_ROWS: usize = 50;

/// Escapes text for HTML.
pub fn escape(text: &str) -> String {
    let mut safe = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '&' => safe.push_str("&amp;"),
            '<' => safe.push_str("&lt;"),
            '>' => safe.push_str("&gt;"),
            '"' => safe.push_str("&quot;"),
            '\n' => safe.push_str("&#10;"),
            c if c.is_control() => safe.push(' '),
            c => safe.push(c),
        }
    }
    safe
}

/// Returns a part of the page. Without `content`, it has no heading either.
pub fn section(id: &str, heading: &str, content: &str) -> String {
    if content.is_empty() {
        return format!("<section id=\"{id}\"></section>\n");
    }
    let heading = if heading.is_empty() { String::new() } else { format!("<h2>{heading}</h2>\n") };
    format!("<section id=\"{id}\">\n{heading}{content}</section>\n")
}

/// Returns a table of the first rows, whose cells it escapes, or nothing if there are no rows. A
/// heading that starts with `>` aligns its column to the right.
pub fn table<const N: usize>(
    heads: [&str; N],
    rows: impl ExactSizeIterator<Item = [String; N]>,
) -> String {
    let count = rows.len();
    if count == 0 {
        return String::new();
    }
    let classes = heads.map(|head| if head.starts_with('>') { " class=\"number\"" } else { "" });
    let mut out = "<div class=\"card wide\"><table>\n<tr>".to_owned();
    for (class, head) in classes.iter().zip(heads) {
        let _ = write!(out, "<th{class}>{}</th>", head.trim_start_matches('>'));
    }
    for row in rows.take(MAX_ROWS) {
        out += "</tr>\n<tr>";
        for (class, cell) in classes.iter().zip(row) {
            let _ = write!(out, "<td{class}>{}</td>", escape(&cell));
        }
    }
    out += "</tr>\n</table>";
    if count > MAX_ROWS {
        let _ = write!(out, "<p class=\"note\">and {} more</p>", count - MAX_ROWS);
    }
    out + "</div>\n"
}
