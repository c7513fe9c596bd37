//! Limits on the engine's dependencies, and the constants in `FORMAT.md`.

use std::process::Command;

use serde_json::Value;
use spanlog_tests::source;

const MAX_DEPENDENCIES: usize = 10;

/// Runtimes that the engine must not depend on.
const RUNTIMES: [&str; 6] = ["tokio", "async-std", "smol", "futures", "rayon", "glommio"];

/// Returns the engine's dependencies in the output of `cargo metadata`, without those of its tests
/// and optional ones.
fn dependencies(metadata: &Value) -> Vec<String> {
    let packages = metadata["packages"].as_array().expect("expected a list of packages");
    let core = packages.iter().find(|package| package["name"] == "spanlog");
    let all =
        core.expect("no package spanlog")["dependencies"].as_array().expect("expected an array");
    all.iter()
        .filter(|dependency| dependency["kind"].is_null() && dependency["optional"] != true)
        .map(|dependency| dependency["name"].as_str().expect("expected a name").to_owned())
        .collect()
}

fn faults(metadata: &Value) -> Vec<String> {
    let names = dependencies(metadata);
    let mut faults: Vec<String> =
        names.iter().filter(|name| RUNTIMES.contains(&name.as_str())).cloned().collect();
    if names.len() > MAX_DEPENDENCIES {
        faults.push(format!("{} dependencies: {}", names.len(), names.join(", ")));
    }
    faults
}

#[test]
fn the_engine_has_few_dependencies() {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--no-deps", "--offline", "--format-version", "1"])
        .current_dir(source::workspace())
        .output()
        .expect("cannot start cargo");
    let metadata = serde_json::from_slice(&output.stdout).expect("invalid JSON from cargo");
    assert_eq!(faults(&metadata), [""; 0]);
}

#[test]
fn too_many_dependencies_and_runtimes_are_detected() {
    let row = |name: &str| serde_json::json!({"name": name, "kind": null, "target": null});
    let with = |names: &[&str]| {
        let rows: Vec<Value> = names.iter().map(|name| row(name)).collect();
        serde_json::json!({"packages": [{"name": "spanlog", "dependencies": rows}]})
    };
    assert_eq!(faults(&with(&["a"; MAX_DEPENDENCIES])), [""; 0]);
    assert_eq!(faults(&with(&["a"; MAX_DEPENDENCIES + 1])).len(), 1);
    assert_eq!(faults(&with(&["tokio"])), ["tokio"]);
}

/// Returns the value of a constant in `FORMAT.md`.
fn documented(format: &str, name: &str) -> Option<String> {
    let row = format.lines().find(|line| line.starts_with(&format!("| {name} | ")))?;
    Some(row.split('|').nth(2)?.trim().to_owned())
}

/// Returns the constants whose value in the code differs from `FORMAT.md`.
fn wrong_constants(format: &str) -> Vec<String> {
    use spanlog::record as r;
    let magic = |value: i32| format!("{value:08X}");
    let code = [
        ("MAGIC_V1", magic(r::MAGIC_V1)),
        ("MAGIC_V2", magic(r::MAGIC_V2)),
        ("MAGIC_PADDING", magic(r::MAGIC_PADDING)),
        ("PADDING_BYTES", r::PADDING_BYTES.to_string()),
        ("MIN_RECORD_BYTES", r::MIN_RECORD_BYTES.to_string()),
        ("MAX_TOPIC_BYTES", r::MAX_TOPIC_BYTES.to_string()),
        ("MAX_PROPERTIES_BYTES", r::MAX_PROPERTIES_BYTES.to_string()),
        ("SLOTS_BYTES", spanlog::disk::slots::Slots::LEN.to_string()),
        ("FRAME_HEAD_BYTES", r::FRAME_HEAD_BYTES.to_string()),
        ("FRAME_ALIGN_BYTES", r::FRAME_ALIGN_BYTES.to_string()),
        ("MAX_READERS", spanlog::MAX_READERS.to_string()),
        ("MAX_READER_NAME_BYTES", spanlog::MAX_READER_NAME_BYTES.to_string()),
    ];
    let differs = |(name, value): &(&str, String)| documented(format, name).as_ref() != Some(value);
    code.into_iter().filter(differs).map(|(name, value)| format!("{name} is {value}")).collect()
}

fn format_document() -> String {
    std::fs::read_to_string(source::workspace().join("FORMAT.md")).expect("cannot read FORMAT.md")
}

#[test]
fn constants_match_the_format_document() {
    assert_eq!(wrong_constants(&format_document()), [""; 0]);
}

#[test]
fn wrong_constants_in_the_format_document_are_detected() {
    let wrong = format_document().replace("| PADDING_BYTES | 8 |", "| PADDING_BYTES | 9 |");
    assert_eq!(wrong_constants(&wrong), ["PADDING_BYTES is 8"]);
    let missing = format_document().replace("| MAGIC_V2 |", "| MAGIC |");
    assert_eq!(wrong_constants(&missing), ["MAGIC_V2 is DAA320AB"]);
}
