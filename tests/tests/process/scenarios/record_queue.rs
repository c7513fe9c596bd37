//! The operations of scenarios on record queues.

use std::collections::HashMap;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use spanlog::{Position, Queue, QueueOptions, QueueReader, QueueRecord, Result};

use super::options::value_text;
use super::values::{bytes_of_body, hex, number, text};
use super::world::limits;

/// The open queues of a scenario, by handle.
#[derive(Default)]
pub struct Queues(HashMap<String, Queue>);

impl Queues {
    /// Performs an operation on a queue. Returns nothing if `operation` is another one.
    pub fn step(&mut self, operation: &str, step: &Value, world: &Path) -> Option<Result<Value>> {
        let name = step["handle"].as_str().unwrap_or("main");
        let null = |()| Value::Null;
        if operation == "queue_open" {
            let root = world.join(text(step, "root"));
            let opened = options(&step["options"]).and_then(|options| Queue::open(root, options));
            let insert = |queue| self.0.insert(name.to_owned(), queue);
            return Some(opened.map(insert).map(|_| Value::Null));
        }
        let queue = || self.0.get(name).unwrap_or_else(|| panic!("the queue {name} is not open"));
        let reader = || queue().reader(step["reader"].as_str().unwrap_or("default"));
        let end = |end: Position| json!({ "end": end.get() });
        Some(match operation {
            "queue_close" => queue().close().map(null),
            "queue_flush" => queue().flush().map(null),
            "queue_push" => queue().push(&bytes_of_body(&step["body"])).map(end),
            "queue_push_many" => push_many(queue(), step).map(end),
            "queue_pop" => reader().and_then(|reader| pop(&reader, step)),
            "queue_peek" => reader().and_then(|reader| Ok(records(reader.peek()?.as_slice()))),
            "queue_ack_up_to" => reader()
                .and_then(|reader| reader.ack_up_to(Position::new(number(step, "end", 0))))
                .map(null),
            "queue_rewind" => reader().and_then(|reader| reader.rewind()).map(null),
            "queue_wait" => reader()
                .and_then(|reader| reader.wait(timeout(step)))
                .map(|notified| json!({ "ready": notified })),
            "queue_remove_reader" => queue().remove_reader(text(step, "reader")).map(null),
            "queue_run" => queue().run().map(|_| Value::Null),
            "queue_wait_space" => {
                queue().wait_space(Duration::ZERO).map(|ready| json!({ "ready": ready }))
            }
            "queue_stat" => Ok(json!(queue().stat().unwrap())),
            _ => return None,
        })
    }
}

fn options(given: &Value) -> Result<QueueOptions> {
    let mut options = QueueOptions::new().background(false);
    for (name, value) in given.as_object().into_iter().flatten() {
        options.set(name, &value_text(value))?;
    }
    Ok(options)
}

fn timeout(step: &Value) -> Duration {
    Duration::from_millis(number(step, "timeout_ms", 0))
}

fn push_many(queue: &Queue, step: &Value) -> Result<Position> {
    let bodies: Vec<_> = step["bodies"].as_array().expect("expected an array").iter().collect();
    queue.push_many(&bodies.into_iter().map(bytes_of_body).collect::<Vec<_>>())
}

fn pop(reader: &QueueReader, step: &Value) -> Result<Value> {
    let limits = limits(step);
    let batch = reader.pop_many(limits.max_messages, limits.max_bytes, timeout(step))?;
    let found: Vec<_> = (0..batch.len()).filter_map(|at| batch.get(at)).collect();
    Ok(records(&found))
}

fn records(found: &[QueueRecord]) -> Value {
    let row = |record: &QueueRecord| {
        json!({
            "body": hex(&record.body),
            "number": record.number,
            "position": record.position.get(),
            "end": record.end.get(),
        })
    };
    json!({ "records": found.iter().map(row).collect::<Vec<_>>() })
}
