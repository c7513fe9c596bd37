//! The folder and the open stores of a scenario, and the operations on them.

use std::collections::HashMap;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::{Value, json};
use spanlog::embedding::Task;
use spanlog::read::{Boundary, KeyQuery, PropertyFilter, TagFilter};
use spanlog::record::sys_flag;
use spanlog::repair::Verification;
use spanlog::report::Usage;
use spanlog::{Message, Position, QueueOffset, ReadLimits, Receipt, Result, Store};
use tempfile::TempDir;

use super::consumers::Cursors;
use super::operations::OPERATIONS;
use super::options;
use super::record_queue::Queues;
use super::results;
use super::values::{bytes_of_body, bytes_of_hex, difference, integer, number, text};

/// A temporary folder with stores.
pub struct World {
    cursors: Cursors,
    queues: Queues,
    stores: HashMap<String, Store>,
    path: PathBuf,
    _folder: TempDir,
}

/// A message of a step, with the values that [`Message`] borrows.
struct Draft<'a> {
    topic: &'a str,
    queue: u32,
    body: Vec<u8>,
    tags: Option<&'a str>,
    keys: Vec<&'a str>,
    properties: Vec<(&'a str, &'a str)>,
    flag: i32,
    sys_flag: i32,
    born_ms: Option<i64>,
    delay_ms: u64,
    deliver_at_ms: i64,
    id: Option<&'a str>,
    ttl_ms: u64,
}

impl<'a> Draft<'a> {
    fn new(value: &'a Value) -> Self {
        let texts = |name: &str| value[name].as_array().into_iter().flatten();
        let pairs = value["properties"].as_object().into_iter().flatten();
        let int = |name: &str| integer(&value[name]).map(|value| i32::try_from(value).unwrap());
        Self {
            topic: text(value, "topic"),
            queue: u32::try_from(number(value, "queue", 0)).expect("expected 32 bits"),
            body: bytes_of_body(&value["body"]),
            tags: value["tags"].as_str(),
            keys: texts("keys").map(|key| key.as_str().expect("expected a key")).collect(),
            properties: pairs.map(|(name, value)| (&**name, value.as_str().unwrap())).collect(),
            flag: int("flag").unwrap_or(0),
            sys_flag: int("sys_flag").unwrap_or(0) & !(sys_flag::BORN_V6 | sys_flag::STORE_V6),
            delay_ms: number(value, "delay_ms", 0),
            deliver_at_ms: number(value, "deliver_at_ms", 0) as i64,
            id: value["id"].as_str(),
            ttl_ms: number(value, "ttl_ms", 0),
            born_ms: integer(&value["born_ms"])
                .map(|ms| i64::try_from(ms).expect("expected 64 bits")),
        }
    }

    fn message(&self) -> Message<'_> {
        let mut message = Message::new(self.topic, self.queue, &self.body)
            .keys(&self.keys)
            .properties(&self.properties)
            .flag(self.flag)
            .sys_flag(self.sys_flag)
            .delay(Duration::from_millis(self.delay_ms))
            .deliver_at_ms(self.deliver_at_ms);
        message.tags = self.tags;
        message.born_ms = self.born_ms;
        message.id = self.id;
        message.ttl_ms = self.ttl_ms;
        message
    }
}

impl World {
    pub fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().canonicalize().expect("cannot resolve the path");
        Self {
            cursors: Cursors::default(),
            queues: Queues::default(),
            stores: HashMap::new(),
            path,
            _folder: folder,
        }
    }

    /// Performs a step and compares its result with the expected one. An error describes the
    /// difference.
    pub fn step(&mut self, step: &Value) -> Result<(), String> {
        let operation = text(step, "op");
        let outcome = match self.file_step(operation, step) {
            Some(()) => Ok(Value::Null),
            None => self.handle_step(operation, step)?,
        };
        match (outcome, &step["error"]) {
            (Ok(found), Value::Null) => match &step["expect"] {
                Value::Null => Ok(()),
                expected => difference(expected, &found, "expect").map_or(Ok(()), Err),
            },
            (Ok(found), _) => Err(format!("expected an error, got {found}")),
            (Err(error), Value::Null) => Err(error.to_string()),
            (Err(error), expected) => {
                let found = results::error(&error, &self.path);
                difference(expected, &found, "error").map_or(Ok(()), Err)
            }
        }
    }

    fn path_of(&self, step: &Value) -> PathBuf {
        self.path.join(text(step, "path"))
    }

    /// Performs an operation on files of the scenario. Returns nothing if `operation` is another
    /// one.
    fn file_step(&self, operation: &str, step: &Value) -> Option<()> {
        match operation {
            "write_file" => write_file(&self.path_of(step), step),
            "patch_file" => {
                let file = fs::OpenOptions::new().write(true).open(self.path_of(step)).unwrap();
                file.write_all_at(&bytes_of_hex(&step["hex"]), number(step, "at", 0)).unwrap();
            }
            "remove_file" => fs::remove_file(self.path_of(step)).unwrap(),
            _ => return None,
        }
        Some(())
    }

    /// Performs an operation on a queue, a cursor or a store.
    fn handle_step(&mut self, operation: &str, step: &Value) -> Result<Result<Value>, String> {
        if let Some(found) = self.queues.step(operation, step, &self.path) {
            return Ok(found);
        }
        match self.cursors.step(operation, step) {
            Some(found) => Ok(found),
            None => self.store_step(operation, step),
        }
    }

    /// Performs an operation on a store. Returns an error if `operation` is unknown.
    fn store_step(&mut self, operation: &str, step: &Value) -> Result<Result<Value>, String> {
        let name = step["store"].as_str().unwrap_or("main").to_owned();
        let null = |()| Value::Null;
        match operation {
            "open" => return Ok(self.open(name, step).map(null)),
            "destroy" => return Ok(self.destroy(step).map(null)),
            "verify" => {
                let found = self.verify(step);
                return Ok(found.map(|found| results::report(json!(found.report()), &self.path)));
            }
            _ => {}
        }
        let store =
            self.stores.get(&name).ok_or_else(|| format!("the store {name} is not open"))?;
        let report = |report| results::report(report, &self.path);
        if let Some((_, perform)) = OPERATIONS.iter().find(|(name, _)| *name == operation) {
            return Ok(perform(store, step, &self.path).map(report));
        }
        Ok(match operation {
            "open_cursor" => self.cursors.open(store, step).map(null),
            "close" => store.close().map(null),
            "run" => run(store, step).map(null),
            "refresh" => store.refresh().map(|has_news| json!({ "changed": has_news })),
            "append" | "append_durable" | "append_many" | "append_many_durable" => {
                append(store, operation, step).map(results::receipt)
            }
            "read" => read(store, step),
            "get" => get(store, step),
            "read_filtered" => read_filtered(store, step),
            "read_where" => read_where(store, step),
            "query" => query(store, step),
            "find_by_id" => store
                .find_by_id(text(step, "topic"), text(step, "id"))
                .and_then(|found| results::batch(&found)),
            "offset_at" => offset_at(store, step),
            "wait" => wait(store, step),
            "bounds" => {
                Ok(results::bounds(store.bounds(text(step, "topic"), queue(step)).unwrap()))
            }
            "recovery" => Ok(report(json!(store.recovery()))),
            "set_usage" => store.set_usage(self.path_of(step), usage(step)).map(null),
            "add_directory" => options::directory(&step["directory"], &self.path)
                .and_then(|directory| store.add_directory(&directory))
                .map(null),
            _ => transaction(store, operation, step)
                .or_else(|| super::hosting::step(store, operation, step))
                .ok_or(format!("unknown operation {operation}"))?,
        })
    }

    fn open(&mut self, name: String, step: &Value) -> Result<()> {
        let options = options::options(&step["options"], &self.path)?;
        let store = Store::open(self.path.join(text(step, "root")), options)?;
        self.stores.insert(name, store);
        Ok(())
    }

    fn destroy(&self, step: &Value) -> Result<()> {
        let options = options::options(&step["options"], &self.path)?;
        Store::destroy(self.path.join(text(step, "root")), &options)
    }

    fn verify(&self, step: &Value) -> Result<Verification> {
        let options = options::options(&step["options"], &self.path)?;
        let mut verification = Verification::new(self.path.join(text(step, "root")), &options)?;
        verification.run().map(|()| verification)
    }
}

fn write_file(path: &Path, step: &Value) {
    fs::create_dir_all(path.parent().expect("the path has no parent"))
        .expect("cannot create the directory");
    let mut bytes = vec![0; number(step, "bytes", 0) as usize];
    for part in step["parts"].as_array().into_iter().flatten() {
        let path_of = number(part, "at", 0) as usize;
        let part = bytes_of_hex(&part["hex"]);
        bytes[path_of..path_of + part.len()].copy_from_slice(&part);
    }
    fs::write(path, bytes).expect("cannot write the file");
}

pub fn queue(step: &Value) -> u32 {
    u32::try_from(number(step, "queue", 0)).expect("expected 32 bits")
}

fn append(store: &Store, operation: &str, step: &Value) -> Result<Receipt> {
    let messages = step["messages"].as_array();
    let values = messages.map_or(std::slice::from_ref(&step["message"]), Vec::as_slice);
    let drafts: Vec<_> = values.iter().map(Draft::new).collect();
    let messages: Vec<_> = drafts.iter().map(Draft::message).collect();
    match operation {
        "append" => store.append(&messages[0]),
        "append_durable" => store.append_durable(&messages[0]),
        "append_many" => store.append_many(&messages),
        _ => store.append_many_durable(&messages),
    }
}

/// Performs an operation on transactions.
fn transaction(store: &Store, operation: &str, step: &Value) -> Option<Result<Value>> {
    Some(match operation {
        "prepare" => {
            store.prepare(&Draft::new(&step["message"]).message()).map(|id| json!({ "id": id }))
        }
        "commit" => store.commit(text(step, "id")).map(|()| Value::Null),
        "rollback" => store.rollback(text(step, "id")).map(|()| Value::Null),
        _ => return None,
    })
}

pub fn limits(step: &Value) -> ReadLimits {
    let default = ReadLimits::new();
    ReadLimits::new()
        .max_messages(number(step, "max_messages", default.max_messages as u64) as usize)
        .max_bytes(number(step, "max_bytes", default.max_bytes))
}

fn from(step: &Value) -> QueueOffset {
    QueueOffset::new(number(step, "from", 0))
}

fn read(store: &Store, step: &Value) -> Result<Value> {
    results::batch(&store.read(text(step, "topic"), queue(step), from(step), limits(step))?)
}

fn read_filtered(store: &Store, step: &Value) -> Result<Value> {
    let filter = TagFilter::parse(text(step, "tags"))?;
    let topic = text(step, "topic");
    results::batch(&store.read_filtered(topic, queue(step), from(step), &filter, limits(step))?)
}

fn read_where(store: &Store, step: &Value) -> Result<Value> {
    let tags = TagFilter::parse(step["tags"].as_str().unwrap_or("*"))?;
    let condition = PropertyFilter::parse(text(step, "where"))?;
    let topic = text(step, "topic");
    let queue = queue(step);
    let limits = limits(step);
    results::batch(&store.read_where(topic, queue, from(step), &tags, &condition, limits)?)
}

fn query(store: &Store, step: &Value) -> Result<Value> {
    let default = KeyQuery::new();
    let max_messages = number(step, "max_messages", default.max_messages as u64) as usize;
    let query = default.max_messages(max_messages);
    results::batch(&store.query(text(step, "topic"), text(step, "key"), &query)?)
}

fn offset_at(store: &Store, step: &Value) -> Result<Value> {
    let boundary = match text(step, "boundary") {
        "lower" => Boundary::Lower,
        "upper" => Boundary::Upper,
        other => panic!("unknown boundary {other}"),
    };
    let time_ms = i64::try_from(number(step, "time_ms", 0)).expect("expected 63 bits");
    let offset = store.offset_at(text(step, "topic"), queue(step), time_ms, boundary)?;
    Ok(json!({ "offset": offset.get() }))
}

fn wait(store: &Store, step: &Value) -> Result<Value> {
    let timeout = Duration::from_millis(number(step, "timeout_ms", 0));
    let notified = store.wait(text(step, "topic"), queue(step), from(step), timeout)?;
    Ok(json!({ "ready": notified }))
}

fn get(store: &Store, step: &Value) -> Result<Value> {
    let slice = store.get(Position::new(number(step, "position", 0)))?;
    let view =
        spanlog::record::MessageView::parse(&slice).expect("the store returned an invalid record");
    Ok(results::message(view))
}

fn run(store: &Store, step: &Value) -> Result<()> {
    let task: Task = text(step, "task").parse()?;
    (0..number(step, "times", 1)).try_for_each(|_| store.run(task).map(drop))
}

fn usage(step: &Value) -> Option<Usage> {
    Usage::new(number(step, "used_bytes", 0), number(step, "available_bytes", 0))
}
