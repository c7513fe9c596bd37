//! The operations of scenarios on state, topics and space.

use std::time::Duration;

use serde_json::{Value, json};
use spanlog::{Result, Store, escape_topic, unescape_topic};

use super::values::{bytes_of_body, hex, text};

/// Performs an operation. Returns nothing if `operation` is another one.
pub fn step(store: &Store, operation: &str, step: &Value) -> Option<Result<Value>> {
    let null = |()| Value::Null;
    let text = |name| text(step, name);
    Some(match operation {
        "set_state" => {
            let value = step.get("body").map(bytes_of_body);
            store.set_state(text("key"), value.as_deref()).map(null)
        }
        "state" => {
            store.state(text("key")).map(|value| json!({ "body": value.as_deref().map(hex) }))
        }
        "escape_topic" => escape_topic(text("name")).map(|topic| json!({ "topic": topic })),
        "unescape_topic" => unescape_topic(text("topic")).map(|name| json!({ "name": name })),
        "wait_space" => store.wait_space(Duration::ZERO).map(|ready| json!({ "ready": ready })),
        _ => return None,
    })
}
