//! The operations of scenarios on cursors.

use std::collections::HashMap;
use std::time::Duration;

use serde_json::{Value, json};
use spanlog::jobs::{Delivered, MissedRange, Seek};
use spanlog::read::{PropertyFilter, TagFilter};
use spanlog::{Cursor, CursorOptions, Delivery, Error, Lease, QueueOffset, Result, Store};

use super::results::body;
use super::values::{number, text};
use super::world::{limits, queue};

/// The open cursors of a scenario, by handle, and the lease and attempt of each delivery so far.
#[derive(Default)]
pub struct Cursors(HashMap<String, Cursor>, Vec<(Lease, u32)>);

fn handle(step: &Value) -> String {
    step["cursor"].as_str().unwrap_or("main").to_owned()
}

impl Cursors {
    /// Performs an operation on an open cursor. Returns nothing if `operation` is another one.
    pub fn step(&mut self, operation: &str, step: &Value) -> Option<Result<Value>> {
        let name = handle(step);
        let cursor =
            || self.0.get(&name).unwrap_or_else(|| panic!("the cursor {name} is not open"));
        let reason = step["reason"].as_str();
        let null = |()| Value::Null;
        Some(match operation {
            "poll" => poll(cursor(), step, &mut self.1),
            "ack" => cursor().ack(lease(&self.1, step)).map(null),
            "ack_up_to" => cursor().ack_up_to(queue(step), offset(step, "end")).map(null),
            "nack" => {
                let delay = Duration::from_millis(number(step, "delay_ms", 0));
                cursor().nack(lease(&self.1, step), delay, reason).map(null)
            }
            "release" => cursor().release(lease(&self.1, step)).map(null),
            "extend" => {
                let time = Duration::from_millis(number(step, "time_ms", 0));
                cursor().extend(lease(&self.1, step), time).map(null)
            }
            "dead_letter" => cursor().dead_letter(lease(&self.1, step), reason).map(null),
            "flush_cursor" => cursor().flush().map(null),
            "seek" => cursor().seek(seek(step)).map(null),
            "lag" => cursor().lag().map(|lag| json!(lag)),
            "report" => cursor().report().map(|report| json!(report)),
            "close_cursor" => {
                self.0.remove(&name).expect("the cursor is not open").close().map(null)
            }
            _ => return None,
        })
    }

    /// Opens a cursor.
    pub fn open(&mut self, store: &Store, step: &Value) -> Result<()> {
        let name = text(step, "name");
        let topic = text(step, "topic");
        let cursor = store.cursor(topic, name, options(&step["options"]))?;
        self.0.insert(handle(step), cursor);
        Ok(())
    }
}

fn options(given: &Value) -> CursorOptions {
    let mut options = CursorOptions::new();
    for (name, value) in given.as_object().into_iter().flatten() {
        let count = || number(given, name, 0);
        match name.as_str() {
            "queues" => {
                let row =
                    |row: &Value| u32::try_from(row.as_u64().expect("expected a number")).unwrap();
                options.queues =
                    Some(value.as_array().expect("expected an array").iter().map(row).collect());
            }
            "from_end" => options.from_end = value.as_bool().expect("expected a boolean"),
            "visibility_ms" => options.visibility = Some(Duration::from_millis(count())),
            "max_pending" => options.max_pending = Some(count() as usize),
            "hold_bytes" => options.hold_bytes = Some(count()),
            "max_attempts" => options.max_attempts = Some(count() as u32),
            "ordered" => options.ordered = value.as_bool(),
            "keep_leases" => options.keep_leases = value.as_bool().expect("expected a boolean"),
            "by_priority" => options.by_priority = value.as_bool(),
            "tags" => options.tags = TagFilter::parse(text(given, name)).unwrap(),
            "where" => {
                options.condition = Some(PropertyFilter::parse(text(given, name)).unwrap());
            }
            other => panic!("unknown option {other}"),
        }
    }
    options
}

fn offset(step: &Value, name: &str) -> QueueOffset {
    QueueOffset::new(number(step, name, 0))
}

fn seek(step: &Value) -> Seek {
    match step["to"].as_str() {
        Some("start") => Seek::Start,
        Some("end") => Seek::End,
        Some(other) => panic!("unknown position {other}"),
        None if !step["time_ms"].is_null() => Seek::Time {
            time_ms: i64::try_from(number(step, "time_ms", 0)).expect("expected 63 bits"),
        },
        None => Seek::Offset { queue: queue(step), offset: offset(step, "offset") },
    }
}

/// Returns the lease of the last delivery with the step's queue, offset and attempt.
fn lease(delivered: &[(Lease, u32)], step: &Value) -> Lease {
    let is_named = |&&(lease, attempt): &&(Lease, u32)| {
        let is_message = (lease.queue, lease.offset) == (queue(step), offset(step, "offset"));
        is_message && number(step, "attempt", attempt.into()) == u64::from(attempt)
    };
    delivered.iter().rfind(is_named).expect("no poll has delivered the message").0
}

fn poll(cursor: &Cursor, step: &Value, delivered: &mut Vec<(Lease, u32)>) -> Result<Value> {
    let timeout = Duration::from_millis(number(step, "timeout_ms", 0));
    let found = cursor.poll(limits(step), timeout)?;
    delivered.extend(found.iter().map(|message| (message.lease(), message.attempt())));
    delivery(&found)
}

fn delivery(delivery: &Delivery) -> Result<Value> {
    let message = |message: Delivered<'_>| {
        let view = message.decode_verified()?;
        Ok(json!({
            "queue": message.queue(),
            "queue_offset": message.queue_offset().get(),
            "body": body(&view),
            "attempt": message.attempt(),
        }))
    };
    let missed = |row: &MissedRange| {
        let from = row.offsets.start.get();
        let to = row.offsets.end.get();
        json!({ "queue": row.queue, "from": from, "to": to })
    };
    Ok(json!({
        "messages": delivery.iter().map(message).collect::<Result<Vec<_>, Error>>()?,
        "missed": delivery.missed().iter().map(missed).collect::<Vec<_>>(),
    }))
}
