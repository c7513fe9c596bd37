//! `config/consumerOffset.json`: the progress of a broker's consumer groups.

use serde_json::Value;
use spanlog::record::check_topic;
use spanlog::report::CursorReport;
use spanlog::{Result, Store};
use spanlog_args::broker::consumer_offsets::{SEPARATOR, parse_object};
use spanlog_args::broker::{self, Object, member};

/// Name of the file.
pub const FILE: &str = "consumerOffset.json";

/// The content of `consumerOffset.json` with the progress of a store's cursors.
#[derive(Debug)]
pub struct Offsets {
    /// The whole file.
    pub content: Object,
    /// Number of cursors whose offsets were added or advanced.
    pub changed: usize,
}

impl Offsets {
    /// Reads the store's file, if it exists, and advances its offsets to those of the cursors.
    /// A greater offset is kept, because a broker has continued there. Writes nothing.
    pub fn of(store: &Store) -> Result<Self> {
        let mut content = broker::read(store, FILE, parse_object)?.unwrap_or_default();
        let table = member(&mut content, "offsetTable");
        let mut changed = 0;
        for cursor in store.cursors()? {
            let CursorReport { topic, name, .. } = &cursor;
            // The name of a group is like a topic without dots.
            if check_topic(name).is_ok() && !name.contains('.') {
                let offsets = member(table, &format!("{topic}{SEPARATOR}{name}"));
                changed += usize::from(advance(offsets, &cursor));
            } else {
                log::warn!(
                    "skipping cursor {name} of topic {topic}: the name of a group can only have \
                     letters, digits, %, |, _ and -; `spanlog cursors copy` creates another name"
                );
            }
        }
        Ok(Self { content, changed })
    }
}

/// Returns true if an offset was added or advanced.
fn advance(offsets: &mut Object, cursor: &CursorReport) -> bool {
    let mut is_changed = false;
    for queue in &cursor.queues {
        let key = queue.queue.to_string();
        let offset = queue.acknowledged.get();
        if offsets.get(&key).and_then(Value::as_u64) < Some(offset) {
            offsets.insert(key, offset.into());
            is_changed = true;
        }
    }
    is_changed
}
