//! Generates the C header, the list of exported symbols, and a C program that calls every function
//! with invalid arguments.

mod calls;
mod declarations;

use declarations::{Contents, declarations};

use crate::operations::{Language, Table};

/// A part of the header. Its declarations have the order of the source.
struct Part {
    title: &'static str,
    /// The source files that declare it.
    files: &'static [&'static str],
    /// The sections of the table of operations whose functions follow.
    sections: &'static [&'static str],
}

const fn part(
    title: &'static str,
    files: &'static [&'static str],
    sections: &'static [&'static str],
) -> Part {
    Part { title, files, sections }
}

/// The title of the part with the sections that no part lists.
const OPERATION: &str = "Operation: reports, directories, background work";

const PARTS: [Part; 11] = [
    part(
        "Status codes, errors and versions",
        &["status", "error", "version", "output", "options"],
        &[],
    ),
    part(
        "Stores: open, append, read, close",
        &["store", "message", "append", "read", "batch", "view"],
        &["Durability"],
    ),
    part("Record queues: open, push, pop, acknowledge", &["queue", "reader"], &[]),
    part("Cursors: named consumers", &["cursor", "delivery"], &["Cursors"]),
    part("Delayed messages and transactions", &["parked"], &["Delays and transactions"]),
    part("Waiting for messages and for space", &["wait", "space"], &[]),
    part("Lookups by key, id, position and time", &["lookup"], &["Lookups"]),
    part(OPERATION, &["report", "directory", "background"], &[]),
    part(
        "State, deleting, names of topics, log messages",
        &["state", "topics", "logging"],
        &["State and deletion"],
    ),
    part("Replication", &[], &["Replication"]),
    part("Verification", &["verify"], &[]),
];

/// Returns the names of the functions from the table of operations that belong to a part.
fn generated_functions(part: &Part, table: &Table) -> Vec<String> {
    let title = |section: &str| {
        let listing = PARTS.iter().find(|part| part.sections.contains(&section));
        listing.map_or(OPERATION, |part| part.title)
    };
    let operations = table.of(Language::C).filter(|row| title(&row.section) == part.title);
    operations.map(|operation| format!("spanlog_store_{}", operation.name)).collect()
}

/// Returns the names of the files and their texts.
pub fn files(table: &Table) -> Vec<(&'static str, String)> {
    let header = header(table);
    vec![
        ("tools/packaging/exported-symbols.txt", exported_symbols(&header)),
        ("tests/c/every_call.c", calls::program(&header)),
        ("include/spanlog.h", header),
    ]
}

fn exported_symbols(header: &str) -> String {
    let functions = calls::functions(header);
    let mut names: Vec<_> = functions.into_iter().map(|function| function.name + "\n").collect();
    names.sort();
    names.concat()
}

fn version_number() -> u32 {
    let parse = |text: &str| text.parse::<u32>().expect("a version consists of numbers");
    parse(env!("CARGO_PKG_VERSION_MAJOR")) * 1_000_000
        + parse(env!("CARGO_PKG_VERSION_MINOR")) * 1000
        + parse(env!("CARGO_PKG_VERSION_PATCH"))
}

/// Returns the part of a version that compatible releases share, by the rule of Cargo. The soname,
/// the version of the symbols, CMake's version file and the Debian package get it from the header.
fn abi_version(major: &str, minor: &str) -> String {
    if major == "0" { format!("0.{minor}") } else { major.to_owned() }
}

/// Returns a line for each option, with its default and range.
fn options(list: &[spanlog::config::OptionInfo]) -> String {
    let line = |option: &spanlog::config::OptionInfo| {
        let values = match (option.kind, option.range) {
            (spanlog::config::OptionKind::Choice(names), _) => format!(" ({})", names.join(", ")),
            (_, Some([low, high])) => format!(" ({low} to {high})"),
            _ => String::new(),
        };
        format!(" *   {}={}{values}\n", option.name, option.default)
    };
    list.iter().map(line).collect()
}

fn header(table: &Table) -> String {
    let contents = PARTS.each_ref().map(|part| Contents {
        title: part.title,
        files: part.files,
        generated: generated_functions(part, table),
    });
    let parts = PARTS.iter().zip(1..).map(|(part, at)| format!(" * {at}. {}\n", part.title));
    let abi = abi_version(env!("CARGO_PKG_VERSION_MAJOR"), env!("CARGO_PKG_VERSION_MINOR"));
    include_str!("../../../../ffi/spanlog.h.in")
        .replace("@parts@", &parts.collect::<String>())
        .replace("@store_options@", &options(spanlog::Options::LIST))
        .replace("@queue_options@", &options(spanlog::QueueOptions::LIST))
        .replace("@version@", env!("CARGO_PKG_VERSION"))
        .replace("@abi_version@", &abi)
        .replace("@number@", &version_number().to_string())
        .replace("@declarations@", &declarations(&contents))
}

#[test]
fn minor_versions_are_incompatible_only_before_the_first_major_one() {
    assert_eq!([abi_version("0", "2"), abi_version("1", "2")], ["0.2", "1"]);
}

/// Regression test: comments named constants that had been replaced by options.
#[test]
fn comments_name_only_what_the_header_declares() {
    use std::collections::BTreeSet;

    let header = header(&Table::read(&crate::reports::definitions().unwrap()).unwrap());
    let mut code = String::new();
    let mut comments = String::new();
    for part in header.split("/*") {
        let (comment, rest) = part.split_once("*/").unwrap_or(("", part));
        comments.push_str(comment);
        code.push_str(rest);
    }
    let names = |text: &str| -> BTreeSet<String> {
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let has_prefix = |word: &&str| word.starts_with("spanlog_") || word.starts_with("SPANLOG_");
        words.filter(has_prefix).map(str::to_owned).collect()
    };
    let declared = names(&code);
    assert!(declared.len() > 100, "{declared:?}");
    let unknown: Vec<_> = names(&comments).difference(&declared).cloned().collect();
    assert_eq!(unknown, [""; 0]);
}
