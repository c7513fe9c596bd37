//! The table with the names of the operations in `docs/reference/languages.md`.

use super::documentation::{blocks, continued};
use super::table::{Row, Table};
use crate::generated::camel;

/// Returns the table.
pub fn rows(table: &Table) -> String {
    let mut text =
        "\n| operation | Rust | C | Python | Node.js |\n|---|---|---|---|---|\n".to_owned();
    for section in table.rows.chunk_by(|one, next| one.section == next.section) {
        text += &format!("| **{}** | | | | |\n", section[0].section);
        text.extend(section.iter().map(row));
    }
    text + "\n"
}

fn row(row: &Row) -> String {
    let name = &row.name;
    let summary = continued(&blocks(&row.doc_lines)[0]);
    let sentence = summary.split(". ").next().unwrap_or_default().trim_end_matches('.');
    let others = if row.markers.rust_only {
        "- | - | -".to_owned()
    } else {
        let c = if row.markers.in_c_report { "report" } else { name };
        format!("`spanlog_store_{c}` | `{name}` | `{}`", camel(name))
    };
    format!("| {sentence} | `Store::{name}` | {others} |\n")
}
