//! The options of a scenario's stores and queues.

use std::path::Path;

use serde_json::Value;
use spanlog::config::DirectoryOptions;
use spanlog::{Error, Options};

use super::values::text;

/// Converts the options of an `open` or `destroy` step. Paths are relative to `world`. Background
/// threads are off by default, so that only the steps change the store.
pub fn options(given: &Value, world: &Path) -> Result<Options, Error> {
    let mut options = Options::new().background(false);
    for (name, value) in given.as_object().into_iter().flatten() {
        match value.as_array() {
            Some(rows) => {
                let rows = rows.iter().map(|row| directory(row, world));
                options.directories = rows.collect::<Result<_, _>>()?;
            }
            None => options.set(name, &value_text(value))?,
        }
    }
    Ok(options)
}

/// Returns the value of an option as text.
pub fn value_text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Converts a path, or an object with path and role.
pub fn directory(given: &Value, world: &Path) -> Result<DirectoryOptions, Error> {
    let Some(path) = given.as_str() else {
        let directory = DirectoryOptions::new(world.join(text(given, "path")));
        return Ok(directory.role(text(given, "role").parse()?));
    };
    Ok(DirectoryOptions::new(world.join(path)))
}
