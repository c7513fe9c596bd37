//! `cargo xtask gen`: updates the files that are generated from the source of the core and of the
//! C interface. With `--check`, it changes nothing and fails if a file is out of date.
//!
//! It is a package of its own because it links the core, for the tables of options. The driver must
//! be able to start before the core is compiled.

mod generated;
mod header;
mod operations;
mod options;
mod reports;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result, bail, ensure};

use crate::operations::Table;

/// The files that are written by hand except for some parts, and the number of those parts.
const PARTLY_GENERATED: &[(&str, usize)] = &[
    ("bindings-node/index.d.ts", 4),
    ("bindings-node/lib/fields.js", 2),
    ("bindings-node/lib/numbers.js", 1),
    ("bindings-node/lib/store.js", 1),
    ("bindings-python/python/spanlog/_spanlog.pyi", 3),
    ("bindings-python/python/spanlog/reports.py", 1),
    ("bindings-python/src/queue.rs", 2),
    ("bindings-python/src/store.rs", 2),
    ("docs/reference/languages.md", 1),
    ("docs/reference/options.md", 2),
    ("docs/reference/reports.md", 1),
    ("include/spanlog.hpp", 1),
    ("tests/c/hosting.c", 1),
    ("tests/tests/process/scenarios/mod.rs", 1),
];

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let only_check = arguments == ["--check"];
    ensure!(only_check || arguments.is_empty(), "usage: cargo xtask gen [--check]");

    let reports = reports::definitions()?;
    let table = Table::read(&reports)?;
    let mut outdated = update(operations::files(&table)?, only_check)?;
    outdated.extend(update(partly_generated(&reports, &table)?, only_check)?);
    // These are derived from files that were just written.
    outdated.extend(update(operations::python_names()?, only_check)?);
    outdated.extend(update(header::files(&table), only_check)?);
    if only_check && !outdated.is_empty() {
        bail!("out of date: {}; run `cargo xtask gen`", outdated.join(", "));
    }
    Ok(())
}

/// Writes the files whose text differs, unless `only_check` is set. Returns their names.
fn update(files: Vec<(&'static str, String)>, only_check: bool) -> Result<Vec<&'static str>> {
    let mut outdated = Vec::new();
    for (name, text) in files {
        if read(name).is_ok_and(|current| current == text) {
            continue;
        }
        outdated.push(name);
        if !only_check {
            fs::write(path(name), text).with_context(|| format!("cannot write {name}"))?;
            println!("updated {name}");
        }
    }
    Ok(outdated)
}

/// Returns the name and the expected text of each file that has generated parts.
fn partly_generated(
    reports: &reports::Definitions,
    table: &Table,
) -> Result<Vec<(&'static str, String)>> {
    let scenarios = scenario_names()?;
    let generate = |comment: &str| {
        options::generate(comment)
            .or_else(|| reports::generate(comment, reports))
            .or_else(|| operations::generate(comment, table))
            .or_else(|| comment.contains("the scenarios (names)").then(|| scenarios.clone()))
    };
    let mut files = Vec::new();
    for &(name, expected_parts) in PARTLY_GENERATED {
        let (text, parts) = generated::updated(&read(name)?, generate);
        ensure!(
            parts == expected_parts,
            "{name} has {parts} generated parts, expected {expected_parts}"
        );
        files.push((name, text));
    }
    Ok(files)
}

/// Returns a line for each file in `tests/scenarios`, from which Rust's tests are defined.
fn scenario_names() -> Result<String> {
    let mut lines = Vec::new();
    for entry in fs::read_dir(path("tests/scenarios"))? {
        let file = entry?.file_name();
        let file = file.to_string_lossy();
        lines.extend(file.strip_suffix(".json").map(|name| format!("    {name},\n")));
    }
    lines.sort();
    Ok(lines.concat())
}

/// Returns the path of a file of the repository.
fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..").join(name)
}

fn read(name: &str) -> Result<String> {
    fs::read_to_string(path(name)).with_context(|| format!("cannot read {name}"))
}
