//! Runs the shared scenarios of `tests/scenarios`, which define the behaviour of every language
//! binding, against the engine. The README there describes the format.

mod consumers;
mod hosting;
mod operations;
mod options;
mod record_queue;
mod results;
mod values;
mod world;

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use serde_json::{Value, json};
use spanlog::record::MessageView;
use spanlog_tests::workspace;

use self::values::{bytes_of_hex, integer};
use self::world::World;

/// Scenarios that depend on the absence of background threads, or have clients of their own.
const NOT_FOR_CLIENTS: &[&str] = &[
    "closed",
    "cursors_gone",
    "delay",
    "directories",
    "full",
    "gone",
    "metrics",
    "retention",
    "shared",
    "space",
];

fn folder() -> PathBuf {
    workspace().join("tests/scenarios")
}

fn load(name: &str) -> Value {
    let path = folder().join(format!("{name}.json"));
    let text = fs::read_to_string(path).expect("cannot read the scenario");
    serde_json::from_str(&text).expect("invalid JSON")
}

/// Runs a scenario. An error describes the first failed step.
fn run(scenario: &Value) -> Result<(), String> {
    let mut world = World::new();
    for (number, step) in scenario["steps"].as_array().expect("expected steps").iter().enumerate() {
        world.step(step).map_err(|error| format!("step {number}: {step}\n{error}"))?;
    }
    Ok(())
}

/// Defines a test for each scenario.
macro_rules! scenarios {
    ($($name:ident),* $(,)?) => {
        const NAMES: &[&str] = &[$(stringify!($name)),*];
        $(
            #[test]
            fn $name() {
                run(&load(stringify!($name))).unwrap();
            }
        )*
    };
}

scenarios! {
    // Generated from the scenarios (names):
    append_and_read,
    backup,
    batches,
    clean,
    closed,
    compressed,
    compression,
    conditions,
    corrupt,
    cursors,
    cursors_again,
    cursors_gone,
    cursors_ordered,
    cursors_seek,
    delay,
    delay_fields,
    delete_topic,
    delete_topic_in_use,
    directories,
    escape,
    full,
    gone,
    high_offsets,
    ids,
    invalid,
    jobs,
    jobs_purge,
    jobs_redrive,
    largest_and_empty,
    leases,
    locked,
    lookups,
    losses,
    metrics,
    moves,
    names,
    no_index,
    queue_full,
    queue_mode,
    queue_readers,
    read_only,
    reopen,
    replication,
    retention,
    scrub,
    shared,
    space,
    state,
    state_updates,
    test_clock,
    times,
    topic_limits,
    transactions,
    trim,
    ttl,
    unicode,
    verification,
    waits,
    // End of the generated lines.
}

/// Returns the steps that run `step` in a client: its owner opens before and closes after it.
fn as_client(step: &Value) -> Vec<Value> {
    let mut client = step.clone();
    let operation = step["op"].as_str().expect("expected text");
    let opens = operation == "open";
    if opens {
        client["options"]["shared"] = json!(true);
        client["options"]["background"] = json!(true);
    }
    if opens && step["options"]["delete_hours"].is_null() {
        // Prepared segments have expired long ago.
        client["options"]["delete_hours"] = json!("never");
    }
    let mut owner = client.clone();
    owner["store"] = json!(format!("owner of {}", step["store"].as_str().unwrap_or("main")));
    match operation {
        _ if step["error"]["code"] == "locked" => vec![step.clone()],
        // The owner has threads for that.
        "run" => Vec::new(),
        _ if opens => vec![owner, client],
        "close" => vec![client, owner],
        _ => vec![client],
    }
}

#[test]
fn clients_of_a_shared_store_get_the_same_results() {
    let mut failures = Vec::new();
    for name in NAMES.iter().filter(|name| !NOT_FOR_CLIENTS.contains(name)) {
        let steps = load(name)["steps"].as_array().expect("expected steps").clone();
        let steps: Vec<_> = steps.iter().flat_map(as_client).collect();
        failures
            .extend(run(&json!({ "steps": steps })).err().map(|text| format!("{name}: {text}")));
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn every_scenario_is_run() {
    let files = fs::read_dir(folder())
        .expect("cannot list the scenarios")
        .map(|entry| entry.unwrap().path());
    let files = files.filter(|path| path.extension().is_some_and(|end| end == "json"));
    let names: BTreeSet<_> =
        files.map(|path| path.file_stem().unwrap().to_str().unwrap().to_owned()).collect();
    assert_eq!(names, NAMES.iter().map(|&name| name.to_owned()).collect());
}

/// Checks that the records that scenarios write to disk are valid and have the right position.
#[test]
fn seeded_records_are_valid() {
    let mut seeded = 0;
    for name in NAMES {
        let scenario = load(name);
        let steps = scenario["steps"].as_array().expect("expected steps").iter();
        for step in steps.filter(|step| step["op"] == "write_file") {
            let path = step["path"].as_str().expect("expected a path");
            let base: u64 =
                path.rsplit('/').next().unwrap().parse().expect("expected a segment name");
            for part in step["parts"].as_array().expect("expected parts") {
                let bytes = bytes_of_hex(&part["hex"]);
                let view = MessageView::parse(&bytes).expect("invalid record");
                view.verify().expect("invalid checksum");
                let at = u64::try_from(integer(&part["at"]).unwrap()).unwrap();
                assert_eq!(view.position().get(), base + at, "{name}");
                seeded += 1;
            }
        }
    }
    assert!(seeded > 0, "no scenario writes a record");
}

#[test]
fn a_wrong_expectation_fails() {
    let open = json!({"op": "open", "root": "s"});
    let message = json!({"topic": "t", "queue": 0, "body": "b"});
    let append = |more: Value| {
        let mut step = json!({"op": "append", "message": message});
        step.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        json!({"steps": [open, step]})
    };
    assert_eq!(run(&append(json!({"expect": {"queue_offset": 0}}))), Ok(()));
    for wrong in [
        json!({"expect": {"queue_offset": 1}}),
        json!({"expect": {"offset": 0}}),
        json!({"error": {"code": "invalid"}}),
    ] {
        assert!(run(&append(wrong.clone())).is_err(), "{wrong}");
    }
    let read = |body: Value| {
        let messages = json!({"messages": [{"body": body}]});
        let read = json!({"op": "read", "topic": "t", "queue": 0, "from": 0, "expect": messages});
        json!({"steps": [open, append(json!({}))["steps"][1], {"op": "wait_indexed"}, read]})
    };
    assert_eq!(run(&read(json!("b"))), Ok(()));
    assert_eq!(run(&read(json!({"hex": "62"}))), Ok(()));
    assert_eq!(run(&read(json!({"fill": "b", "bytes": 1}))), Ok(()));
    assert!(run(&read(json!("c"))).is_err());
    let unknown = json!({"steps": [{"op": "fly"}]});
    assert!(run(&unknown).is_err());
}
