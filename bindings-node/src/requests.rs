//! The methods of a store that JavaScript calls by name.

use std::time::Duration;

use serde_json::{Value, json};
use spanlog::config::Thresholds;
use spanlog::embedding::Next;
use spanlog::internal::read_next;
use spanlog::read::{PropertyFilter, TagFilter};
use spanlog::{Error, QueueOffset, ReadLimits, Result, Store};

use crate::arguments::{Arguments, directory, options, options_to_json};
use crate::batch::Messages;
use crate::errors::invalid;
use crate::names::respell_changes;
use crate::operations::OPERATIONS;

/// Looks up messages by position, key or id.
pub fn find(store: &Store, method: &str, args: &Arguments) -> Result<Messages> {
    Ok(Messages::Batch(match method {
        "get" => return Ok(Messages::Record(store.get(args.position("position")?)?)),
        "query" => store.query(args.text("topic")?, args.text("key")?, &args.query()?)?,
        "findById" => store.find_by_id(args.text("topic")?, args.text("id")?)?,
        _ => return Err(unknown(method)),
    }))
}

/// Reads messages of a queue, filtered by tags and by a condition on their properties.
pub fn read(
    store: &Store,
    (topic, queue, from): (&str, u32, Option<QueueOffset>),
    (tags, condition): (Option<&str>, Option<&str>),
    limits: ReadLimits,
) -> Result<Messages> {
    let tags = tags.map_or(Ok(TagFilter::all()), TagFilter::parse)?;
    let condition = condition.map(PropertyFilter::parse).transpose()?;
    let read = |from| match &condition {
        None => store.read_filtered(topic, queue, from, &tags, limits),
        Some(condition) => store.read_where(topic, queue, from, &tags, condition, limits),
    };
    Ok(Messages::Batch(match from {
        Some(from) => read(from)?,
        None => read_next(QueueOffset::ZERO, read)?,
    }))
}

/// Calls a method. JavaScript decides in which thread.
pub fn call(store: &Store, method: &str, args: &Arguments) -> Result<Value> {
    if let Some((_, operation)) = OPERATIONS.iter().find(|(name, _)| *name == method) {
        return operation(store, args);
    }
    Ok(match method {
        "bounds" => json!(store.bounds(args.text("topic")?, args.queue()?)?),
        "isReadable" => match args.get("topic") {
            None => json!(store.wait_appended(args.position("from")?, Duration::ZERO)?),
            Some(topic) => {
                let queue = args.queue()?;
                let from = args.offset("from")?;
                json!(store.wait(topic.text()?, queue, from, Duration::ZERO)?)
            }
        },
        "offsetAt" => {
            let topic = args.text("topic")?;
            let queue = args.queue()?;
            let time_ms = args.required("timeMs")?.time()?;
            json!({ "offset": store.offset_at(topic, queue, time_ms, args.boundary()?)? })
        }
        "metricsText" => json!(store.metrics()?.metrics_text()),
        "hasSpace" => json!(store.wait_space(Duration::ZERO)?),
        "recovery" => json!(store.recovery()),
        "root" => json!(store.root().to_string_lossy()),
        "refresh" => json!(store.refresh()?),
        "run" => store.run(args.text("task")?.parse()?).map(next)?,
        "commit" => json!(store.commit(args.text("id")?)?),
        "rollback" => json!(store.rollback(args.text("id")?)?),
        "options" => options_to_json(store.options().values()),
        "configure" => json!(respell_changes(store.configure(&options(args)?)?)),
        "addDirectory" => {
            let directory = directory(args.required("directory")?, Thresholds::default())?;
            json!(store.add_directory(&directory)?)
        }
        "setUsage" => json!(store.set_usage(args.text("path")?, args.usage()?)?),
        _ => return Err(unknown(method)),
    })
}

/// Converts the time at which a task should run again.
pub fn next(next: Next) -> Value {
    match next {
        Next::Again => json!("again"),
        Next::Soon => json!("soon"),
        Next::Idle => json!("idle"),
        Next::At(time_ms) => json!(time_ms),
    }
}

/// Creates the error for an unknown method.
pub fn unknown(name: &str) -> Error {
    invalid(format!("unknown method {name}"))
}
