//! The operations of scenarios on state, topics, metrics and space.

use std::time::Duration;

use serde_json::{Value, json};
use spanlog::{Position, Result, Store, escape_topic, unescape_topic};

use super::values::{bytes_of_body, hex, number, text};

/// Performs an operation. Returns nothing if `operation` is another one.
pub fn step(store: &Store, operation: &str, step: &Value) -> Option<Result<Value>> {
    let (null, text) = (|()| Value::Null, |name| text(step, name));
    Some(match operation {
        "set_state" => {
            let value = step.get("body").map(bytes_of_body);
            store.set_state(text("key"), value.as_deref()).map(null)
        }
        "state" => store.state(text("key")).map(|own| json!({ "body": own.as_deref().map(hex) })),
        "state_keys" => store.state_keys(text("prefix")).map(|keys| json!({ "keys": keys })),
        "trim" => {
            let before = Position::new(number(step, "before", 0));
            store.trim(before).map(|start| json!({ "start": start }))
        }
        "delete_topic" => store.delete_topic(text("topic")).map(null),
        "promote" => store.promote(step["force"] == true).map(null),
        "replication" => store.replication().map(|report| json!(report)),
        "escape_topic" => escape_topic(text("name")).map(|topic| json!({ "topic": topic })),
        "unescape_topic" => unescape_topic(text("topic")).map(|name| json!({ "name": name })),
        "metrics" => store.metrics().map(|metrics| json!(metrics)),
        "wait_space" => store.wait_space(Duration::ZERO).map(|ready| json!({ "ready": ready })),
        _ => return None,
    })
}
