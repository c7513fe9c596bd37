//! The files that a RocketMQ broker keeps in `config/`.

pub mod consumer_offsets;
pub mod topics;

use std::path::{Path, PathBuf};

use serde_json::{Map, Value};
use spanlog::internal::disk::{Disk, OsDisk};
use spanlog::{Result, Store};

/// A JSON object.
pub type Object = Map<String, Value>;

type Parser<T> = fn(&[u8]) -> Result<T>;

const DIR: &str = "config";

fn path(store: &Store, name: &str) -> PathBuf {
    store.root().join(DIR).join(name)
}

/// Parses a file in `config/`. Like a broker, uses its backup if it is missing or empty.
pub fn read<T>(store: &Store, name: &str, parse: Parser<T>) -> Result<Option<T>> {
    for path in [path(store, name), path(store, &format!("{name}.bak"))] {
        if let Some(bytes) =
            OsDisk::for_store(store.root())?.read(&path)?.filter(|bytes| !bytes.is_empty())
        {
            return parse(&bytes).map(Some).map_err(|error| error.at(&path));
        }
    }
    Ok(None)
}

/// Like [`read`], for a broker that may be running. It rewrites the file in place after it has
/// written the backup.
pub fn read_live<T>(store: &Store, name: &str, parse: Parser<T>) -> Result<Option<T>> {
    let backup = |error| read(store, &format!("{name}.bak"), parse)?.map(Some).ok_or(error);
    read(store, name, parse).or_else(backup)
}

/// Replaces a file in `config/` atomically and durably. Requires: the store is locked.
pub fn write(store: &Store, name: &str, content: &Object) -> Result<()> {
    let text = serde_json::to_vec_pretty(content).expect("the keys are strings");
    store.replace_broker_file(&Path::new(DIR).join(name), &text)
}

/// Returns the member `key` of `object`, after making it an empty object if it is not an object.
pub fn member<'a>(object: &'a mut Object, key: &str) -> &'a mut Object {
    let value = object.entry(key).or_insert(Value::Null);
    if !value.is_object() {
        *value = Object::new().into();
    }
    value.as_object_mut().expect("it is an object")
}
