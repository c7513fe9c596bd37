//! The operations of scenarios on state, topics and space.

use std::time::Duration;

use serde_json::{Value, json};
use spanlog::record::{escape_topic, unescape_topic};
use spanlog::state::StateUpdate;
use spanlog::{Result, Store};

use super::values::{bytes_of_body, hex, text};

/// Performs an operation. Returns nothing if `operation` is another one.
pub fn step(store: &Store, operation: &str, step: &Value) -> Option<Result<Value>> {
    let null = |()| Value::Null;
    let applied = |applied| json!({ "applied": applied });
    let text = |name| text(step, name);
    Some(match operation {
        "set_state" => {
            let value = step.get("body").map(bytes_of_body);
            store.set_state(text("key"), value.as_deref()).map(null)
        }
        "compare_and_set_state" => {
            let expected = step.get("expected").map(bytes_of_body);
            let value = step.get("body").map(bytes_of_body);
            store
                .compare_and_set_state(text("key"), expected.as_deref(), value.as_deref())
                .map(applied)
        }
        "update_state" => update_state(store, step).map(applied),
        "scan_state" => scan_state(store, step),
        "state" => {
            store.state(text("key")).map(|value| json!({ "body": value.as_deref().map(hex) }))
        }
        "escape_topic" => escape_topic(text("name")).map(|topic| json!({ "topic": topic })),
        "unescape_topic" => unescape_topic(text("topic")).map(|name| json!({ "name": name })),
        "wait_space" => store.wait_space(Duration::ZERO).map(|ready| json!({ "ready": ready })),
        _ => return None,
    })
}

fn update_state(store: &Store, step: &Value) -> Result<bool> {
    let entries = |name: &str| -> Vec<_> {
        let list = step[name].as_array().into_iter().flatten();
        list.map(|entry| (text(entry, "key"), entry.get("body").map(bytes_of_body))).collect()
    };
    let changes = entries("changes");
    let expected = entries("expected");
    let ttl = step["ttl_ms"].as_u64().map(Duration::from_millis);
    let mut update = StateUpdate::new().ttl(ttl).durable(step["durable"] == true);
    for (key, value) in &changes {
        update = update.set(key, value.as_deref());
    }
    for (key, value) in &expected {
        update = update.expect(key, value.as_deref());
    }
    store.update_state(&update)
}

fn scan_state(store: &Store, step: &Value) -> Result<Value> {
    let max_entries = step["max_entries"].as_u64().map_or(usize::MAX, |count| count as usize);
    let found = store.scan_state(text(step, "prefix"), step["after"].as_str(), max_entries)?;
    let entries = found.iter().map(|entry| json!({ "key": entry.key, "body": hex(&entry.value) }));
    Ok(json!({ "entries": Value::from_iter(entries) }))
}
