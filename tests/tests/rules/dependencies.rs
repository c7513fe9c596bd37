//! The dependencies of the core become part of every host program, so each one needs a review.

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::Value;
use spanlog_tests::workspace;

/// The reviewed dependencies and their purposes, sorted by name. Before you add one, check that it
/// is maintained, starts no thread or runtime, and returns errors for invalid input.
const REVIEWED: &[(&str, &str)] = &[
    ("crc32fast", "checksums"),
    ("ipnet", "the networks from which a store accepts connections"),
    ("libc", "the system calls that rustix lacks"),
    ("log", "log messages for the host"),
    ("lz4_flex", "bodies that are compressed with LZ4"),
    ("memchr", "searching the properties of a record"),
    ("memmap2", "mappings"),
    ("miniz_oxide", "bodies that are compressed with zlib"),
    ("postcard", "the encoding of private files, and of calls between processes and nodes"),
    ("prometheus-client", "OpenMetrics text"),
    ("rustc-hash", "hash tables on the append path"),
    ("rustix", "system calls"),
    ("rustls", "the feature tls"),
    ("ruzstd", "bodies that RocketMQ compressed with Zstandard"),
    ("serde", "reports, calls and private files"),
    ("sqlparser", "the feature sql"),
];

/// Returns the sorted names of the dependencies of both crates, without those that only tests use.
fn dependencies_of_core() -> Vec<String> {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--no-deps", "--offline", "--format-version", "1"])
        .current_dir(workspace())
        .output()
        .expect("cannot start cargo");
    let metadata: Value = serde_json::from_slice(&output.stdout).expect("invalid JSON from cargo");
    let packages = metadata["packages"].as_array().expect("expected a list of packages");
    let is_core = |name: &Value| name == "spanlog" || name == "spanlog-engine";
    let mut names = BTreeSet::new();
    for package in packages.iter().filter(|package| is_core(&package["name"])) {
        for dependency in package["dependencies"].as_array().expect("expected an array") {
            if dependency["kind"] != "dev" && !is_core(&dependency["name"]) {
                names.insert(dependency["name"].as_str().expect("expected a name").to_owned());
            }
        }
    }
    names.into_iter().collect()
}

#[test]
fn the_core_has_only_reviewed_dependencies() {
    let reviewed: Vec<&str> = REVIEWED.iter().map(|(name, _purpose)| *name).collect();
    assert_eq!(dependencies_of_core(), reviewed);
}
