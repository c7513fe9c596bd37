//! Automatic checks of the source code; CONTRIBUTING.md lists the limits. Every check returns a
//! list of violations, and has a test that it detects one.

use std::fs;
use std::process::Command;

use spanlog_tests::workspace;
use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{Expr, ExprMatch, Lit, Local, Pat, PatIdent};

use crate::source::{self, Source};

const FILE_LINES: usize = 1000;
const LINE_COLUMNS: usize = 100;

const FORBIDDEN_NAMES: [&str; 10] = [
    "util", "utils", "manager", "managers", "helper", "helpers", "impl", "impls", "misc", "common",
];

/// Machine-specific paths and registries that no committed file may contain. They are split so that
/// this file does not contain them.
const FORBIDDEN_TEXT: [&str; 12] = [
    concat!("/wo", "rk/"),
    concat!("/ro", "ot/"),
    concat!("index.cra", "tes.io"),
    concat!("static.cra", "tes.io"),
    concat!("//cra", "tes.io"),
    concat!("repo1.mav", "en.org"),
    concat!("repo.mav", "en.apache.org"),
    concat!("registry.npm", "js.org"),
    concat!("pythonhos", "ted.org"),
    concat!("py", "pi.org"),
    concat!("proxy.gol", "ang.org"),
    concat!("deb.deb", "ian.org"),
];

fn check_no_violations(faults: &[String]) {
    assert!(faults.is_empty(), "{} faults:\n{}", faults.len(), faults.join("\n"));
}

fn source_with(path: &str, text: &str) -> [Source; 1] {
    [Source::new(path, text)]
}

// Files.

fn long_files(sources: &[Source]) -> Vec<String> {
    let mut faults = Vec::new();
    for source in sources.iter().filter(|source| !source.is_test()) {
        let in_tests: usize = source.test_lines().iter().map(ExactSizeIterator::len).sum();
        let lines = source.text.lines().count() - in_tests;
        if lines > FILE_LINES {
            faults.push(format!("{}: {lines} lines without tests", source.path));
        }
    }
    faults
}

#[test]
fn long_files_are_detected() {
    let lines = |count: usize| "const A: u32 = 1;\n".repeat(count);
    assert_eq!(long_files(&source_with("core/src/a.rs", &lines(1001))).len(), 1);
    let with_tests = lines(1000) + "#[cfg(test)]\nmod tests {\n" + &lines(200) + "}\n";
    assert_eq!(long_files(&source_with("core/src/a.rs", &with_tests)), [""; 0]);
}

fn invalid_lines(sources: &[Source]) -> Vec<String> {
    let mut faults = Vec::new();
    for source in sources {
        for (at, line) in source.text.lines().enumerate() {
            let location = format!("{}:{}", source.path, at + 1);
            if line.chars().count() > LINE_COLUMNS {
                faults.push(format!("{location}: {} columns", line.chars().count()));
            }
            if !line.is_ascii() || line.contains(['\t', '\r']) {
                faults.push(format!("{location}: not plain ASCII"));
            }
        }
    }
    faults
}

#[test]
fn long_lines_and_non_ascii_characters_are_detected() {
    let text = format!("// {}\n// {}\n// caf\u{e9}\n", "x".repeat(97), "x".repeat(98));
    let faults = invalid_lines(&source_with("core/src/a.rs", &text));
    assert_eq!(faults, ["core/src/a.rs:2: 101 columns", "core/src/a.rs:3: not plain ASCII"]);
}

// Leftovers and names.

fn leftovers(sources: &[Source]) -> Vec<String> {
    let mut faults = Vec::new();
    for source in sources {
        let code = source.code();
        let text = source.without_strings();
        let is_core = source.path.starts_with("core/");
        for (at, (code, text)) in code.lines().zip(text.lines()).enumerate() {
            let macros = ["todo!", "unimplemented!", "dbg!"];
            let prints = ["println!", "print!", "eprintln!", "eprint!"];
            let prints = is_core && prints.iter().any(|word| code.contains(word));
            let is_print = prints && !source.is_test_line(at + 1);
            let is_leftover =
                ["FIXME", "XXX", "TODO", "HACK"].iter().any(|word| text.contains(word));
            if is_print || is_leftover || macros.iter().any(|word| code.contains(word)) {
                faults.push(format!("{}:{}: {}", source.path, at + 1, text.trim()));
            }
        }
    }
    faults
}

#[test]
fn leftovers_are_detected() {
    let text = "fn f() {\n    // FIXME: later\n    todo!();\n    println!(\"todo!\");\n}\n";
    assert_eq!(leftovers(&source_with("core/src/a.rs", text)).len(), 3);
    assert_eq!(leftovers(&source_with("cli/src/a.rs", text)).len(), 2);
    let test = "#[cfg(test)]\nmod tests {\n    fn f() { println!(); }\n}\n";
    assert_eq!(leftovers(&source_with("core/src/a.rs", test)), [""; 0]);
    let quoted = "/// `todo!` in prose.\nfn f() -> &'static str {\n    \"FIXME dbg!\"\n}\n";
    assert_eq!(leftovers(&source_with("core/src/a.rs", quoted)), [""; 0]);
}

fn meaningless_names(sources: &[Source]) -> Vec<String> {
    let mut faults = Vec::new();
    for source in sources {
        let inline = source.file.items.iter().filter_map(|item| match item {
            syn::Item::Mod(item) => Some(item.ident.to_string()),
            _ => None,
        });
        let parts = source.path.trim_end_matches(".rs").split('/').map(str::to_owned);
        for name in parts.chain(inline) {
            if name.split('_').any(|word| FORBIDDEN_NAMES.contains(&word)) {
                faults.push(format!("{}: the name {name} is meaningless", source.path));
            }
        }
    }
    faults
}

#[test]
fn meaningless_names_are_detected() {
    for path in ["core/src/utils.rs", "core/src/common/crc.rs", "cli/src/log_helper.rs"] {
        assert_eq!(meaningless_names(&source_with(path, "")).len(), 1, "{path}");
    }
    assert_eq!(
        meaningless_names(&source_with("core/src/log.rs", "mod segment_manager {}")).len(),
        1
    );
    assert_eq!(
        meaningless_names(&source_with("core/src/implication.rs", "mod simple {}")),
        [""; 0]
    );
}

// Plain code.

/// Collects the lines with dense code. It does not see the arguments of macros.
#[derive(Default)]
struct DenseCode(Vec<(usize, &'static str)>);

impl Visit<'_> for DenseCode {
    fn visit_local(&mut self, local: &Local) {
        let pattern = match &local.pat {
            Pat::Type(typed) => &typed.pat,
            pattern => pattern,
        };
        // With `else`, the tuple is a condition on several values.
        let value = local.init.as_ref().filter(|init| init.diverge.is_none());
        let is_tuple = value.is_some_and(|init| matches!(*init.expr, Expr::Tuple(_)));
        if is_tuple && matches!(pattern, Pat::Tuple(_)) {
            self.0.push((pattern.span().start().line, "write one binding per let"));
        }
        visit::visit_local(self, local);
    }

    fn visit_expr_match(&mut self, expression: &ExprMatch) {
        let is_boolean = |arm: &syn::Arm| match &arm.pat {
            Pat::Lit(pattern) => matches!(pattern.lit, Lit::Bool(_)),
            _ => false,
        };
        let arms = &expression.arms;
        if arms.iter().any(is_boolean) && arms.iter().all(|arm| arm.guard.is_none()) {
            let line = expression.match_token.span.start().line;
            self.0.push((line, "write if instead of match on a boolean"));
        }
        visit::visit_expr_match(self, expression);
    }

    fn visit_pat_ident(&mut self, binding: &PatIdent) {
        if binding.ident == "own" {
            self.0.push((binding.ident.span().start().line, "write a noun instead of own"));
        }
        visit::visit_pat_ident(self, binding);
    }
}

fn dense_code(sources: &[Source]) -> Vec<String> {
    let mut faults = Vec::new();
    for source in sources {
        let mut found = DenseCode::default();
        found.visit_file(&source.file);
        faults.extend(found.0.iter().map(|(line, text)| format!("{}:{line}: {text}", source.path)));
    }
    faults
}

fn dense_code_in(body: &str) -> Vec<String> {
    dense_code(&source_with("a.rs", &format!("fn f() {{\n{body}\n}}")))
}

#[test]
fn tuples_of_unrelated_bindings_are_detected() {
    for body in ["let (a, b) = (1, 2);", "let (a, mut b): (u8, u8) = (1, 2);"] {
        assert_eq!(dense_code_in(body), ["a.rs:2: write one binding per let"]);
    }
    let valid = "let (a, b) = g(); let c = (1, 2); let (Some(d), 1) = (e, f) else { return };";
    assert_eq!(dense_code_in(valid), [""; 0]);
}

#[test]
fn matches_on_booleans_are_detected() {
    for body in ["match a { true => 1, false => 2 }", "match a { false => 1, _ => 2 }"] {
        assert_eq!(dense_code_in(body), ["a.rs:2: write if instead of match on a boolean"]);
    }
    assert_eq!(dense_code_in("match a { true if b => 1, true => 2, false => 3 }"), [""; 0]);
    assert_eq!(dense_code_in("match (a, b) { (true, false) => 1, _ => 2 }"), [""; 0]);
}

#[test]
fn bindings_named_own_are_detected() {
    for body in ["let own = 1;", "g(|own| 1);", "for (_, own) in a {}", "fn g(own: u8) {}"] {
        assert_eq!(dense_code_in(body), ["a.rs:2: write a noun instead of own"]);
    }
    assert_eq!(dense_code_in("let owner = 1;"), [""; 0]);
}

/// Includes build scripts and the crates outside of the workspace.
#[test]
fn all_rust_code_is_plain() {
    let Some(files) = committed() else { return };
    let rust = files.iter().filter(|(path, _)| path.ends_with(".rs"));
    let sources = rust.map(|(path, bytes)| Source::new(path, &String::from_utf8_lossy(bytes)));
    check_no_violations(&dense_code(&sources.collect::<Vec<_>>()));
}

// Test programs.

/// Returns the files that no `mod` line of their directory declares. Cargo ignores such a file, so
/// its tests would never run.
fn undeclared_modules(files: &[(String, String)]) -> Vec<&str> {
    let is_declared = |path: &str| {
        let module = path.trim_end_matches(".rs").trim_end_matches("/mod");
        let (directory, name) = module.rsplit_once('/').expect("the file is in a directory");
        let parents = [format!("{directory}/main.rs"), format!("{directory}/mod.rs")];
        let declaration = format!("mod {name};");
        let mut texts = files.iter().filter(|(path, _)| parents.contains(path));
        name == "main" || texts.any(|(_, text)| text.lines().any(|line| line == declaration))
    };
    files.iter().map(|(path, _)| path.as_str()).filter(|path| !is_declared(path)).collect()
}

#[test]
fn every_file_of_tests_belongs_to_a_program() {
    let mut files = source::texts(&["cli/tests", "tests/tests"]);
    assert_eq!(undeclared_modules(&files), [""; 0]);
    files.push(("tests/tests/engine/forgotten.rs".to_owned(), String::new()));
    assert_eq!(undeclared_modules(&files), ["tests/tests/engine/forgotten.rs"]);
}

// All committed files.

/// Returns the committed files. Outside of a Git checkout, prints that the test is skipped.
fn committed() -> Option<Vec<(String, Vec<u8>)>> {
    let files = read_committed();
    if files.is_none() {
        println!("skipped: not in a Git checkout");
    }
    files
}

/// Returns the path and content of every file that is tracked or not ignored by Git.
fn read_committed() -> Option<Vec<(String, Vec<u8>)>> {
    let root = workspace();
    let list = ["ls-files", "-z", "--cached", "--others", "--exclude-standard"];
    let output = Command::new("git").args(list).current_dir(root).output().ok()?;
    let names = String::from_utf8(output.stdout).ok()?;
    let names: Vec<&str> = names.split('\0').filter(|name| !name.is_empty()).collect();
    let read = |name: &&str| Some(((*name).to_owned(), fs::read(root.join(name)).ok()?));
    output.status.success().then(|| names.iter().filter_map(read).collect())
}

/// Returns the lines that contain one of `parts`.
fn lines_with<'a>(
    parts: &[&str],
    fault: &str,
    files: impl IntoIterator<Item = (&'a str, &'a [u8])>,
) -> Vec<String> {
    let mut faults = Vec::new();
    for (path, bytes) in files {
        let Ok(text) = std::str::from_utf8(bytes) else { continue };
        for (at, line) in text.lines().enumerate() {
            if let Some(part) = parts.iter().find(|part| line.contains(**part)) {
                faults.push(format!("{path}:{}: {fault} {part}", at + 1));
            }
        }
    }
    faults
}

fn forbidden_text<'a>(files: impl IntoIterator<Item = (&'a str, &'a [u8])>) -> Vec<String> {
    lines_with(&FORBIDDEN_TEXT, "names", files)
}

/// Returns uses of `grep -q` in a pipe. It exits at the first match, so that the command before it
/// may fail to write, and `pipefail` makes the whole pipe fail.
fn racy_pipes<'a>(files: impl IntoIterator<Item = (&'a str, &'a [u8])>) -> Vec<String> {
    let scripts = files.into_iter().filter(|(_, bytes)| bytes.starts_with(b"#!/usr/bin/env bash"));
    lines_with(&["| grep -q"], "racy pipe:", scripts)
}

#[test]
fn no_script_has_a_racy_pipe() {
    let Some(files) = committed() else { return };
    check_no_violations(&racy_pipes(files.iter().map(|(path, bytes)| (&**path, &**bytes))));
}

#[test]
fn racy_pipes_are_detected() {
    let script = b"#!/usr/bin/env bash\nldd this | grep -q that\ngrep -q that this\n";
    assert_eq!(racy_pipes([("a.sh", &script[..])]), ["a.sh:2: racy pipe: | grep -q"]);
    assert_eq!(racy_pipes([("a.md", &script[1..])]), [""; 0]);
}

#[test]
fn no_committed_file_contains_a_machine_or_registry() {
    let Some(files) = committed() else { return };
    assert!(files.iter().any(|(path, _)| path == "Cargo.toml"), "the list of files is incomplete");
    check_no_violations(&forbidden_text(files.iter().map(|(path, bytes)| (&**path, &**bytes))));
}

#[test]
fn machines_and_registries_are_detected() {
    for location in FORBIDDEN_TEXT {
        let line = format!("first\nsee {location}x\n");
        let faults = forbidden_text([("README.md", line.as_bytes())]);
        assert_eq!(faults, [format!("README.md:2: names {location}")]);
    }
    let lock = b"source = \"registry+https://github.com/rust-lang/crates.io-index\"\n";
    assert_eq!(forbidden_text([("Cargo.lock", &lock[..])]), [""; 0]);
}

/// A single test, because parsing the source takes most of the time.
#[test]
fn the_source_follows_every_rule() {
    let sources = source::all();
    let rules = [long_files, invalid_lines, leftovers, meaningless_names];
    check_no_violations(&rules.iter().flat_map(|rule| rule(&sources)).collect::<Vec<_>>());
}
