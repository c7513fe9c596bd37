//! Runs the benchmarks with tiny sizes, and guards the instruction counts.

use std::path::Path;
use std::process::Command;

const PROGRAM: &str = env!("CARGO_BIN_EXE_spanlog-benches");

/// The most instructions that an operation may take in the build of the tests, on x86-64. A limit
/// is about 15 % above its count, which this prints:
///
/// `cargo xtask test counts -- --no-capture`
const LIMITS: [(&str, f64); 7] = [
    ("append from C", 16_300.0),
    ("append from C, no key index", 15_600.0),
    ("append, without indexing", 7_400.0),
    ("index a message and its keys", 1_560.0),
    ("read and verify a message", 2_300.0),
    ("push to a record queue", 2_400.0),
    ("put, take and acknowledge a job", 38_000.0),
];

/// These need root, strace or the packages for other languages, or have a test of their own.
const NOT_RUN: [&str; 7] =
    ["disks", "redundancy", "failover", "system_calls", "python", "node", "instructions"];

/// Runs a benchmark, and returns the row and the value of each figure.
fn run(name: &str) -> Vec<(String, f64)> {
    let scratch = tempfile::tempdir().unwrap();
    let dir = scratch.path().join("data");
    let output =
        Command::new(PROGRAM).arg(name).arg(&dir).env("BENCH_QUICK", "1").output().unwrap();
    assert!(output.status.success(), "{name}: {}", String::from_utf8_lossy(&output.stderr));
    assert!(!dir.exists(), "{name} did not delete its data");
    let parse = |line: &str| {
        let fields: Vec<&str> = line.split('\t').collect();
        let [row, _column, value] = fields[..] else { panic!("{name} printed {line:?}") };
        (row.to_owned(), value.parse().unwrap())
    };
    String::from_utf8(output.stdout).unwrap().lines().map(parse).collect()
}

/// The values are not checked, because they depend on the machine.
#[test]
fn benchmarks_run_and_are_published() {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/performance.md");
    let page = std::fs::read_to_string(page).unwrap();
    let list = Command::new(PROGRAM).arg("--list").output().unwrap().stdout;
    for name in String::from_utf8(list).unwrap().lines() {
        let mut markers = page.lines().filter(|line| line.starts_with("<!-- bench "));
        let has_table = markers.any(|marker| marker.split([' ', ':']).any(|word| word == name));
        assert!(has_table, "docs/reference/performance.md has no table for {name}");
        if !NOT_RUN.contains(&name) {
            let figures = run(name);
            assert!(!figures.is_empty(), "{name} printed nothing");
            assert!(figures.iter().all(|(_, value)| value.is_finite()), "{name}: {figures:?}");
        }
    }
}

/// Valgrind emulates the same processor on every recent x86-64 machine, and no thread is involved.
/// So the counts depend only on the code and the compiler.
#[test]
fn instruction_counts_stay_within_their_limits() {
    let is_installed = |tool| Command::new(tool).arg("--version").output().is_ok();
    let library = Path::new(PROGRAM).with_file_name("libspanlog.so");
    if !(is_installed("valgrind") && library.exists()) {
        println!("skipped: needs valgrind and the C library, as in `cargo xtask test counts`");
        return;
    }
    let tolerance = if cfg!(target_arch = "x86_64") { 1.0 } else { 2.0 };
    let counts = run("instructions");
    println!("{counts:#.0?}");
    for (operation, limit) in LIMITS {
        let (_, count) = counts.iter().find(|(row, _)| row == operation).expect(operation);
        assert!(*count <= limit * tolerance, "{operation}: {count:.0} instructions, limit {limit}");
    }
}
