//! Runs every benchmark with tiny sizes and checks the format of its results. The values are not
//! checked, because they depend on the machine.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use serde_json::Value;

const APPENDING: [&str; 9] = [
    "encode_128",
    "append_128",
    "append_128_no_keys",
    "append_1k",
    "append_1k_no_keys",
    "append_1k_two_writers",
    "append_128_1000_queues",
    "batch_16x128",
    "durable_groups_of_100",
];

const READING: [&str; 7] = [
    "read_1k_slices",
    "read_1k_checked",
    "reopen_killed_4g",
    "reopen_clean_4g",
    "anonymous_mib",
    "device_bytes_per_durable_1k",
    "wake",
];

/// Needs the shared library, which may not be built.
const FROM_C: [&str; 1] = ["c_append_128"];

/// Need root and cgroup v1.
const DISKS: [&str; 2] = ["disks_4_async", "disks_4_group"];

const LOOKING_UP: [&str; 6] =
    ["tag_filter", "key_lookup", "time_lookup", "append_1k_two_keys", "rebuild_4g", "verify"];

const JOBS: [&str; 11] = [
    "shared_job_alone",
    "shared_job_8_processes",
    "shared_job_batches_of_16",
    "set_state",
    "scan_state",
    "set_state_durable",
    "job",
    "job_batches_of_256",
    "job_beside_a_million_pending",
    "open_2000_cursors",
    "commit_2000_cursors",
];

const PARKED: [&str; 5] =
    ["delayed_append", "deliver_in_order", "deliver_shuffled", "deliver_lateness", "transaction"];

const QUEUES: [&str; 12] = [
    "queue_push_8k",
    "queue_pair_8k",
    "queue_push_128",
    "queue_push_1k",
    "queue_push_1k_two_producers",
    "queue_pop_128",
    "queue_end_to_end_1k",
    "queue_end_to_end_1k_processor",
    "queue_push_1k_slowest_in_1000",
    "queue_wake",
    "queue_reopen_516m",
    "queue_resident_mib",
];

fn run(dir: &Path, names: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_spanlog-benches"))
        .args(names)
        .env("BENCH_QUICK", "1")
        .env("BENCH_DIR", dir.join("data"))
        .env("BENCH_JSON", dir.join("bench.json"))
        .output()
        .expect("cannot start the benchmarks")
}

#[test]
fn delay_benchmarks_run() {
    check_figures(&PARKED);
}

#[test]
fn append_benchmarks_run() {
    check_figures(&APPENDING);
}

#[test]
fn read_and_open_benchmarks_run() {
    check_figures(&READING);
}

#[test]
fn lookup_benchmarks_run() {
    check_figures(&LOOKING_UP);
}

#[test]
fn job_benchmarks_run() {
    check_figures(&JOBS);
}

#[test]
fn queue_benchmarks_run() {
    check_figures(&QUEUES);
}

#[test]
fn replication_benchmarks_run() {
    let rates = ["1", "1_async_flush", "32", "32_async_flush"];
    let names = rates.map(|rate| ["", "_p50", "_p99"].map(|end| format!("replicated_{rate}{end}")));
    let names = names.iter().flatten().map(String::as_str).chain(["replicated_asynchronously"]);
    check_run(&["replication"], &names.collect::<Vec<_>>());
}

/// Runs only the children, because callgrind may not be installed.
#[test]
fn operations_for_instruction_counts_run() {
    for operation in ["append", "index", "read", "push"] {
        let scratch = tempfile::tempdir().unwrap();
        let name = format!("instructions_{operation}");
        let data = scratch.path().join("data");
        let output = run(scratch.path(), &["--count", &name, data.to_str().unwrap()]);
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
}

fn check_figures(names: &[&str]) {
    check_run(names, names);
}

/// Runs benchmarks and checks the names and the format of their results.
fn check_run(arguments: &[&str], names: &[&str]) {
    let scratch = tempfile::tempdir().unwrap();
    let dir = scratch.path();
    let output = run(dir, arguments);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = fs::read_to_string(dir.join("bench.json")).expect("cannot read the results");
    let figures: Vec<Value> = serde_json::from_str(&text).expect("expected an array");
    let found: Vec<_> = figures.iter().map(|figure| figure["name"].as_str().unwrap()).collect();
    assert_eq!(found, names);
    figures.iter().for_each(check);
    let table = String::from_utf8(output.stdout).expect("the table is not UTF-8");
    assert!(names.iter().all(|name| table.contains(name)), "{table}");
    let left = fs::read_dir(dir.join("data")).expect("cannot list the data directory").count();
    assert_eq!(left, 0, "data was left behind");
}

/// Checks that a result has exactly five fields, valid numbers, and a ratio if it has a baseline.
fn check(figure: &Value) {
    // The order of the fields depends on features of the JSON crate that other packages enable.
    let mut fields: Vec<_> = figure.as_object().expect("expected an object").keys().collect();
    fields.sort();
    assert_eq!(fields, ["baseline", "name", "ratio", "unit", "value"], "{figure}");
    let value = figure["value"].as_f64().expect("expected a number");
    assert!(value.is_finite() && value >= 0.0, "{figure}");
    assert!(!figure["unit"].as_str().expect("expected a string").is_empty(), "{figure}");
    match (figure["baseline"].as_f64(), figure["ratio"].as_f64()) {
        (None, None) => assert!(figure["baseline"].is_null() && figure["ratio"].is_null()),
        (Some(baseline), Some(ratio)) => {
            assert!((value / baseline - ratio).abs() <= ratio * 0.01, "{figure}");
        }
        _ => panic!("expected both a baseline and a ratio: {figure}"),
    }
}

#[test]
fn an_unknown_benchmark_is_refused() {
    let scratch = tempfile::tempdir().unwrap();
    let dir = scratch.path().join("unknown");
    let output = run(&dir, &["append_129"]);
    assert!(!output.status.success());
    // The error lists all benchmarks. Each must be in one of the tests above.
    let all = [&APPENDING[..], &READING, &FROM_C, &DISKS, &LOOKING_UP, &PARKED, &JOBS, &QUEUES]
        .concat()
        .join(", ");
    let text = String::from_utf8_lossy(&output.stderr);
    assert_eq!(text.trim(), format!("bench: unknown benchmark append_129, expected one of: {all}"));
    assert!(!dir.exists(), "the data directory was created");
}
