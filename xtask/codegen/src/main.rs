//! `cargo xtask gen`: updates the files that are generated from the source of the core and of the
//! C interface. With `--check`, it changes nothing and fails if a file is out of date.
//!
//! It is a package of its own because it links the core, for the tables of options. The driver must
//! be able to start before the core is compiled.

mod generated;
mod header;
mod options;
mod reports;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result, bail, ensure};

/// The files that are written by hand except for some parts, and the number of those parts.
const PARTLY_GENERATED: [(&str, usize); 9] = [
    ("bindings-node/index.d.ts", 3),
    ("bindings-node/lib/fields.js", 2),
    ("bindings-node/lib/numbers.js", 1),
    ("bindings-python/python/spanlog/_spanlog.pyi", 2),
    ("bindings-python/python/spanlog/reports.py", 1),
    ("bindings-python/src/opening.rs", 2),
    ("bindings-python/src/queue.rs", 2),
    ("docs/options.md", 2),
    ("docs/reports.md", 1),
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

    let mut outdated = Vec::new();
    for (name, text) in expected_files()? {
        if read(name).is_ok_and(|current| current == text) {
            continue;
        }
        if only_check {
            outdated.push(name);
        } else {
            fs::write(path(name), text).with_context(|| format!("cannot write {name}"))?;
            println!("updated {name}");
        }
    }
    if !outdated.is_empty() {
        bail!("out of date: {}; run `cargo xtask gen`", outdated.join(", "));
    }
    Ok(())
}

/// Returns the name and the expected text of every generated file.
fn expected_files() -> Result<Vec<(&'static str, String)>> {
    let mut files = header::files();
    let reports = reports::definitions()?;
    let generate =
        |comment: &str| options::generate(comment).or_else(|| reports::generate(comment, &reports));
    for (name, expected_parts) in PARTLY_GENERATED {
        let (text, parts) = generated::updated(&read(name)?, generate);
        ensure!(
            parts == expected_parts,
            "{name} has {parts} generated parts, expected {expected_parts}"
        );
        files.push((name, text));
    }
    Ok(files)
}

/// Returns the path of a file of the repository.
fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(name)
}

fn read(name: &str) -> Result<String> {
    fs::read_to_string(path(name)).with_context(|| format!("cannot read {name}"))
}
