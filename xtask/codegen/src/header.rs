//! Generates the C header, the list of exported symbols, and a C program that calls every function
//! with invalid arguments.

mod calls;
mod declarations;

use declarations::declarations;

/// The parts of the header in order, with the source files that declare them. Within a part, the
/// declarations have the order of the source.
const PARTS: [(&str, &[&str]); 11] = [
    ("Status codes, errors and versions", &["status", "error", "version", "output", "options"]),
    ("Stores: open, append, read, close", &["store", "message", "append", "read", "batch", "view"]),
    ("Record queues: open, push, pop, commit", &["queue", "reader"]),
    ("Cursors: named consumers", &["cursor", "delivery", "cursors"]),
    ("Delayed messages and transactions", &["parked"]),
    ("Waiting for messages and for space", &["wait", "space"]),
    ("Lookups by key, id, position and time", &["lookup"]),
    ("Operation: reports, directories, background work", &["report", "directory", "background"]),
    ("State, deleting, names of topics, log messages", &["state", "topics", "logging"]),
    ("Replication", &["replication"]),
    ("Verification", &["verify"]),
];

/// Returns the names of the files and their texts.
pub fn files() -> Vec<(&'static str, String)> {
    let header = header();
    vec![
        ("packaging/exported-symbols.txt", exported_symbols(&header)),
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

/// Returns a line for each option, with its default and range.
fn options(list: &[spanlog::OptionInfo]) -> String {
    let line = |option: &spanlog::OptionInfo| {
        let values = match (option.kind, option.range) {
            (spanlog::OptionKind::Choice(names), _) => format!(" ({})", names.join(", ")),
            (_, Some([low, high])) => format!(" ({low} to {high})"),
            _ => String::new(),
        };
        format!(" *   {}={}{values}\n", option.name, option.default)
    };
    list.iter().map(line).collect()
}

fn header() -> String {
    let parts = PARTS.iter().zip(1..).map(|((title, _), at)| format!(" * {at}. {title}\n"));
    include_str!("../../../ffi/spanlog.h.in")
        .replace("@parts@", &parts.collect::<String>())
        .replace("@store_options@", &options(spanlog::Options::LIST))
        .replace("@queue_options@", &options(spanlog::QueueOptions::LIST))
        .replace("@version@", env!("CARGO_PKG_VERSION"))
        .replace("@number@", &version_number().to_string())
        .replace("@declarations@", &declarations(&PARTS))
}

/// Regression test: comments named constants that had been replaced by options.
#[test]
fn comments_name_only_what_the_header_declares() {
    use std::collections::BTreeSet;

    let header = header();
    let (mut code, mut comments) = (String::new(), String::new());
    for part in header.split("/*") {
        let (comment, rest) = part.split_once("*/").unwrap_or(("", part));
        comments.push_str(comment);
        code.push_str(rest);
    }
    let names = |text: &str| -> BTreeSet<String> {
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let is_own = |word: &&str| word.starts_with("spanlog_") || word.starts_with("SPANLOG_");
        words.filter(is_own).map(str::to_owned).collect()
    };
    let declared = names(&code);
    assert!(declared.len() > 100, "{declared:?}");
    let unknown: Vec<_> = names(&comments).difference(&declared).cloned().collect();
    assert_eq!(unknown, [""; 0]);
}
