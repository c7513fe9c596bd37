//! Converts results to the JSON format of the scenarios.

use std::path::Path;

use serde_json::{Map, Value, json};
use spanlog::read::{Bounds, ReadStatus};
use spanlog::record::MessageView;
use spanlog::{Batch, Error, Receipt, Result};

use super::values::hex;

pub fn receipt(receipt: Receipt) -> Value {
    json!({
        "queue_offset": receipt.queue_offset.get(),
        "position": receipt.position.get(),
        "end": receipt.end.get(),
        "store_ms": receipt.store_ms,
        "is_duplicate": receipt.is_duplicate,
    })
}

pub fn status(status: ReadStatus) -> &'static str {
    match status {
        ReadStatus::Found => "found",
        ReadStatus::NoQueue => "no_queue",
        ReadStatus::Empty => "empty",
        ReadStatus::TooSmall => "too_small",
        ReadStatus::AtEnd => "at_end",
        ReadStatus::TooLarge => "too_large",
        ReadStatus::Removed => "removed",
        ReadStatus::NoMatch => "no_match",
    }
}

/// Converts a batch. Returns an error if a message is corrupt.
pub fn batch(batch: &Batch) -> Result<Value> {
    let messages: Vec<Value> = batch
        .iter()
        .map(|stored| stored.decode_verified().map(message))
        .collect::<Result<_, Error>>()?;
    Ok(json!({
        "status": status(batch.status()),
        "next": batch.next().get(),
        "min": batch.bounds().min.get(),
        "max": batch.bounds().max.get(),
        "messages": messages,
    }))
}

/// Returns the body, or null if it cannot be decompressed.
pub fn body(view: &MessageView<'_>) -> Value {
    view.body().map_or(Value::Null, |body| hex(&body))
}

pub fn message(view: MessageView<'_>) -> Value {
    let properties: Map<String, Value> =
        view.properties().map(|(name, value)| (name.to_owned(), json!(value))).collect();
    let (topic, queue) = view.destination().unwrap_or((view.topic(), view.queue()));
    json!({
        "topic": topic,
        "queue": queue,
        "queue_offset": view.queue_offset().get(),
        "position": view.position().get(),
        "body": body(&view),
        "stored_body": hex(view.stored_body()),
        "tags": view.tags(),
        "keys": view.keys().collect::<Vec<_>>(),
        "properties": properties,
        "unique_id": view.unique_id(),
        "flag": view.flag(),
        "sys_flag": view.sys_flag(),
        "born_ms": view.born_ms(),
        "born_host": view.born_host().to_string(),
        "store_ms": view.store_ms(),
        "reconsume_times": view.reconsume_times(),
    })
}

pub fn bounds(bounds: Option<Bounds>) -> Value {
    match bounds {
        None => json!({ "none": true }),
        Some(Bounds { min, max }) => json!({ "min": min.get(), "max": max.get() }),
    }
}

/// Returns a path relative to the scenario's folder.
pub fn relative(path: &Path, world: &Path) -> Value {
    json!(path.strip_prefix(world).unwrap_or(path).to_str())
}

/// Converts a report. Its paths become relative to the scenario's folder.
pub fn report(report: Value, world: &Path) -> Value {
    match report {
        Value::Array(rows) => rows.into_iter().map(|row| self::report(row, world)).collect(),
        Value::Object(fields) => {
            let field = |(name, value): (String, Value)| match (&*name, value.as_str()) {
                ("path", Some(path)) => (name, relative(Path::new(path), world)),
                _ => (name, self::report(value, world)),
            };
            Value::Object(fields.into_iter().map(field).collect())
        }
        value => value,
    }
}

pub fn error(error: &Error, world: &Path) -> Value {
    json!({
        "code": error.kind().name(),
        "path": error.path().map(|path| relative(path, world)),
        "offset": error.offset(),
        "limit": error.limit(),
        "topic": error.topic(),
    })
}
