//! Tests the oracle itself: RocketMQ's own stores read what they wrote.

use std::path::Path;

use serde_json::{Value, json};
use spanlog_tests::oracle::{End, Layout, Oracle, Version};

/// Returns the layout of a store with two directories and small segments.
fn layout(folder: &Path) -> Layout {
    let paths = ["a", "b"].map(|name| folder.join(name));
    Layout::new(&folder.join("root"), &paths, 4096, 400)
}

fn script() -> Value {
    let put = json!({"topic": "Spread", "queues": 2, "body": "message ${i} ", "bodyLength": 380,
        "tags": "T${i}", "keys": "key${i} all", "properties": {"UNIQ_KEY": "unique${n}"}});
    let batch = json!({"topic": "Batch", "queueId": 1,
        "messages": [{"body": "one", "keys": "first"}, {"body": "two", "tags": "T"}]});
    json!({"ops": [{"repeat": 30, "put": put}, {"batch": batch}]})
}

fn queue<'a>(answer: &'a Value, topic: &str, id: u32) -> &'a Value {
    let queues = answer["queues"].as_array().expect("expected an array");
    let found = queues.iter().find(|queue| queue["topic"] == topic && queue["queueId"] == id);
    found.unwrap_or_else(|| panic!("no queue {topic}/{id} in {queues:?}"))
}

fn write_and_read(version: Version, end: End) {
    let Some(oracle) = Oracle::find() else { return };
    let folder = tempfile::tempdir().unwrap();
    let layout = layout(folder.path());
    let written = oracle.write(version, &layout, &script(), end);
    let results = written["results"].as_array().expect("expected an array");
    assert_eq!(results.len(), 31);
    assert!(results.iter().all(|result| result["status"] == "PUT_OK"), "{results:?}");

    let read = oracle.read(version, &layout);
    assert_eq!(read["abortBefore"], end == End::Halt);
    assert_eq!(read["maxPhyOffset"], written["maxPhyOffset"]);
    let messages = queue(&read, "Spread", 1)["messages"].as_array().expect("expected an array");
    assert_eq!(messages.len(), 15);
    for (round, message) in messages.iter().enumerate() {
        let result = &results[2 * round + 1];
        assert_eq!(message["offset"], round);
        assert_eq!(message["position"], result["position"]);
        assert_eq!(message["tags"], format!("T{}", 2 * round + 1));
    }
    assert_eq!(queue(&read, "Batch", 1)["max"], 2);
    let found = &read["keys"]["Spread#unique7"];
    // After a halt, 5.5.1 finds only the keys in the segments that its recovery read.
    let may_miss = end == End::Halt && *found == json!([]);
    assert!(may_miss || *found == json!([results[7]["position"]]), "{found}");
    assert!(folder.path().join("b").read_dir().expect("cannot list the directory").count() >= 1);
}

#[test]
fn v49_reads_what_it_wrote() {
    write_and_read(Version::V49, End::Shutdown);
}

#[test]
fn v55_reads_what_it_wrote_before_a_halt() {
    write_and_read(Version::V55, End::Halt);
}
