//! Checks that generated files are up to date: the C header, the list of exported symbols, and a C
//! program that calls every function with invalid arguments. `BLESS=1` updates them.
#![allow(missing_docs, clippy::disallowed_methods, reason = "a test reads and writes files")]

mod calls;
mod declarations;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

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

fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(name)
}

fn version_number() -> u32 {
    let parse = |text: &str| text.parse::<u32>().expect("a version consists of numbers");
    parse(env!("CARGO_PKG_VERSION_MAJOR")) * 1_000_000
        + parse(env!("CARGO_PKG_VERSION_MINOR")) * 1000
        + parse(env!("CARGO_PKG_VERSION_PATCH"))
}

/// Returns a line for each option, with its default and range.
fn options(list: &[engine::OptionInfo]) -> String {
    let line = |option: &engine::OptionInfo| {
        let values = match (option.kind, option.range) {
            (engine::OptionKind::Choice(names), _) => format!(" ({})", names.join(", ")),
            (_, Some([low, high])) => format!(" ({low} to {high})"),
            _ => String::new(),
        };
        format!(" *   {}={}{values}\n", option.name, option.default)
    };
    list.iter().map(line).collect()
}

fn header() -> String {
    let parts = PARTS.iter().zip(1..).map(|((title, _), at)| format!(" * {at}. {title}\n"));
    include_str!("../spanlog.h.in")
        .replace("@parts@", &parts.collect::<String>())
        .replace("@store_options@", &options(engine::Options::LIST))
        .replace("@queue_options@", &options(engine::QueueOptions::LIST))
        .replace("@version@", env!("CARGO_PKG_VERSION"))
        .replace("@number@", &version_number().to_string())
        .replace("@declarations@", &declarations(&PARTS))
}

/// Compares a generated file with the committed one.
fn check(name: &str, generated: &str) {
    let path = path("..").join(name);
    if std::env::var_os("BLESS").is_some() {
        std::fs::write(&path, generated).expect("the file can be written");
    }
    let committed = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(generated == committed, "{name} is out of date: run with BLESS=1");
}

#[test]
fn header_is_up_to_date() {
    check("include/spanlog.h", &header());
}

/// Regression test: comments named constants that had been replaced by options.
#[test]
fn comments_name_only_what_the_header_declares() {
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

#[test]
fn exported_symbols_are_up_to_date() {
    let functions = calls::functions(&header());
    let mut names: Vec<_> = functions.into_iter().map(|function| function.name + "\n").collect();
    names.sort();
    check("packaging/exported-symbols.txt", &names.concat());
}

#[test]
fn calls_with_invalid_arguments_are_up_to_date() {
    check("tests/c/every_call.c", &calls::program(&header()));
}
