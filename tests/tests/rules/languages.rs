//! Checks `docs/reference/languages.md`, which lists every operation and error in four languages:
//! all names must exist in the code, and every function of the C interface must be listed.

use std::collections::BTreeSet;

use spanlog::ErrorKind;

use crate::source::{self, read};

/// Returns the names in backquotes of a table cell.
fn names(cell: &str) -> Vec<&str> {
    cell.split('`').skip(1).step_by(2).collect()
}

/// Returns the cells of the table under a heading.
fn rows<'a>(document: &'a str, heading: &str) -> Vec<Vec<&'a str>> {
    let (_, part) = document.split_once(heading).expect("no such heading");
    let lines = part.lines().skip_while(|line| !line.starts_with("|---")).skip(1);
    let table = lines.take_while(|line| line.starts_with('|'));
    table.map(|line| line.trim_matches('|').split('|').map(str::trim).collect()).collect()
}

/// The source code in which the names of each column are searched.
struct Languages {
    rust: String,
    operations: String,
    header: String,
    python: String,
    node: String,
}

impl Languages {
    fn read() -> Self {
        let core = source::texts(&["core/engine/src", "core/src"]);
        let lines = core.iter().flat_map(|(_path, text)| text.lines());
        Self {
            rust: lines.filter(|line| line.contains("pub fn ")).collect(),
            operations: read("core/src/operations.rs"),
            header: read("include/spanlog.h"),
            python: read("bindings-python/python/spanlog/_spanlog.pyi")
                + &read("bindings-python/python/spanlog/errors.py"),
            node: read("bindings-node/index.d.ts"),
        }
    }

    fn has(&self, column: usize, name: &str) -> bool {
        let function = name.rsplit("::").next().unwrap_or(name);
        match column {
            1 => {
                let forms = ["pub fn {}(", "pub fn {}<"];
                forms.iter().any(|form| self.rust.contains(&form.replace("{}", function)))
                    || self.operations.contains(&format!(" fn {function}("))
            }
            2 => [' ', '*'].iter().any(|sign| self.header.contains(&format!("{sign}{name}("))),
            3 => ["def {}(", "class {}:"]
                .iter()
                .any(|form| self.python.contains(&form.replace("{}", name))),
            _ => ['(', ':'].iter().any(|end| self.node.contains(&format!(" {name}{end}"))),
        }
    }
}

fn check_operations(document: &str, languages: &Languages) -> Vec<String> {
    let mut faults = Vec::new();
    let tables = ["## Operations", "## Further operations"].map(|heading| rows(document, heading));
    for row in tables.concat() {
        for (column, cell) in row.iter().enumerate().skip(1) {
            let missing = names(cell).into_iter().filter(|name| !languages.has(column, name));
            faults.extend(missing.map(|name| format!("{}: {name} does not exist", row[0])));
        }
    }
    faults
}

/// Returns the functions of the header that the document does not mention.
fn undocumented(document: &str, header: &str) -> Vec<String> {
    let documented: BTreeSet<&str> = names(document).into_iter().collect();
    let code = header.split_once("extern \"C\" {").expect("no extern C block").1;
    let words = code.split(|other: char| !other.is_ascii_alphanumeric() && other != '_');
    let calls = words.filter(|word| word.starts_with("spanlog_"));
    let functions: BTreeSet<_> = calls.filter(|name| code.contains(&format!("{name}("))).collect();
    functions.into_iter().filter(|name| !documented.contains(name)).map(str::to_owned).collect()
}

const KINDS: [ErrorKind; 16] = [
    ErrorKind::Invalid,
    ErrorKind::TooLarge,
    ErrorKind::Full,
    ErrorKind::Gone,
    ErrorKind::Offline,
    ErrorKind::Foreign,
    ErrorKind::Locked,
    ErrorKind::Version,
    ErrorKind::Corrupt,
    ErrorKind::Io,
    ErrorKind::Poisoned,
    ErrorKind::Closed,
    ErrorKind::NotLeader,
    ErrorKind::Unreplicated,
    ErrorKind::Unresponsive,
    ErrorKind::LeaseLost,
];

fn check_errors(document: &str, languages: &Languages) -> Vec<String> {
    let mut faults = Vec::new();
    let rows = rows(document, "## Errors");
    assert_eq!(rows.len(), KINDS.len(), "the table must have a row for each kind");
    for (row, kind) in rows.iter().zip(KINDS) {
        let upper = kind.name().to_uppercase();
        let number = row[1].rsplit(' ').next().unwrap_or_default();
        let [c, node] = [format!("SPANLOG_STATUS_{upper}"), format!("SPANLOG_{upper}")];
        let checks = [
            (names(row[0])[0] == format!("{kind:?}"), format!("{kind:?}")),
            (languages.header.contains(&format!("{c} = {number},")), format!("{c} {number}")),
            (names(row[1])[0] == c, c),
            (languages.python.contains(&format!("class {}(", names(row[2])[0])), row[2].into()),
            (languages.node.contains(&format!("'{node}'")) && names(row[3])[0] == node, node),
        ];
        faults.extend(checks.into_iter().filter(|(holds, _)| !holds).map(|(_, what)| what));
    }
    faults
}

#[test]
fn every_documented_name_exists() {
    let document = read("docs/reference/languages.md");
    let languages = Languages::read();
    assert_eq!(check_operations(&document, &languages), [""; 0]);
    assert_eq!(check_errors(&document, &languages), [""; 0]);
    assert!(rows(&document, "## Operations").len() > 30);
}

#[test]
fn every_function_of_the_header_is_documented() {
    assert_eq!(
        undocumented(&read("docs/reference/languages.md"), &read("include/spanlog.h")),
        [""; 0]
    );
}

#[test]
fn a_wrong_name_is_detected() {
    let document = read("docs/reference/languages.md");
    let languages = Languages::read();
    for (right, wrong) in [
        ("`Store::append`", "`Store::append_it`"),
        ("`spanlog_store_read`", "`spanlog_store_reads`"),
        ("`append_many`", "`append_most`"),
        ("`appendMany`", "`appendMost`"),
    ] {
        let faults = check_operations(&document.replacen(right, wrong, 1), &languages);
        assert_eq!(faults.len(), 1, "{faults:?}");
    }
    let faults = check_errors(&document.replace("_FULL` -3", "_FULL` -4"), &languages);
    assert_eq!(faults, ["SPANLOG_STATUS_FULL -4"]);
    let missing = document.replace("`spanlog_version`", "the version");
    assert_eq!(undocumented(&missing, &languages.header), ["spanlog_version"]);
}
