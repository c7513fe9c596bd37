//! Imports the topics, groups and consumer offsets that a RocketMQ broker left in `config/`.

mod unacknowledged;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use std::{fs, io};

use serde::{Deserialize, Serialize};
use spanlog::jobs::{CursorOffsets, Seek};
use spanlog::report::QueueReport;
use spanlog::state::StateUpdate;
use spanlog::{CursorOptions, Error, ErrorKind, ReadLimits, Result, Store};
use spanlog_args::broker::consumer_offsets;
use spanlog_args::failure::{Failure, Outcome};

use crate::catalog::{self, Group, GroupConfig, RETRY_PREFIX, Settings, Topic, TopicConfig};
use crate::subscription::Address;
use unacknowledged::Unacknowledged;

/// The keys of the state with the checksums of what was imported last.
const IMPORTED: &str = "rocketmq/imported-offsets";
const IMPORTED_TABLES: &str = "rocketmq/imported-tables";

/// The content of `topics.json` or `subscriptionGroup.json`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Tables {
    topic_config_table: BTreeMap<String, TopicConfig>,
    subscription_group_table: BTreeMap<String, GroupConfig>,
}

/// Adds unknown topics and groups to the catalog.
pub fn import_catalog(store: &Store) -> Outcome<()> {
    let topics = read_tables(store, "topics.json")?.topic_config_table;
    let groups = read_tables(store, "subscriptionGroup.json")?.subscription_group_table;
    let checksum = checksum(&(&topics, &groups));
    // Otherwise each start would bring back what was deleted here.
    let is_new = store.state(IMPORTED_TABLES)?.is_none_or(|imported| imported != checksum);
    if is_new && !(topics.is_empty() && groups.is_empty()) {
        for (name, config) in topics {
            add(store, &name, &config.to_topic())?;
        }
        for (name, config) in groups {
            add(store, &name, &config.applied_to(Group::default()))?;
        }
        store.set_state(IMPORTED_TABLES, Some(&checksum))?;
    }
    // Topics that were written with the library. The last queue of each has the highest number.
    store.wait_indexed()?;
    for QueueReport { topic: name, queue, .. } in store.queues()?.iter().rev() {
        let queues = queue + 1;
        match catalog::find::<Topic>(store, name)? {
            Some(topic) if queues > topic.all_queues().max(topic.former_queues) => {
                catalog::save(store, name, &Topic { former_queues: queues, ..topic })?;
            }
            _ => add(store, name, &Topic::with_queues(queues))?,
        }
    }
    Ok(())
}

fn checksum(value: &impl Serialize) -> [u8; 16] {
    md5::compute(serde_json::to_vec(value).expect("the keys are strings or numbers")).0
}

fn add<T: Settings>(store: &Store, name: &str, settings: &T) -> Result<()> {
    if T::check_name(name).is_ok() && catalog::find::<T>(store, name)?.is_none() {
        catalog::save(store, name, settings)?;
    }
    Ok(())
}

fn read_tables(store: &Store, name: &str) -> Outcome<Tables> {
    let invalid = |error| Error::new(ErrorKind::Invalid, format!("cannot parse {name}: {error}"));
    let parse = |bytes: &[u8]| serde_json::from_slice(bytes).map_err(invalid);
    Ok(read(store, name, parse)?.unwrap_or_default())
}

/// Parses a file in `config/`. Like a broker, uses its backup if it is missing or empty.
fn read<T>(store: &Store, name: &str, parse: impl Fn(&[u8]) -> Result<T>) -> Outcome<Option<T>> {
    for name in [name, &format!("{name}.bak")] {
        let path = store.root().join("config").join(name);
        match fs::read(&path) {
            Ok(bytes) if bytes.is_empty() => {}
            Ok(bytes) => return Ok(Some(parse(&bytes).map_err(|error| error.at(&path))?)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(Failure::file("read the broker's file", &path, &error)),
        }
    }
    Ok(None)
}

/// Imports the consumer offsets if a broker has changed them since the last import. After a crash,
/// the next call repeats the import.
pub fn import_offsets(store: &Store) -> Outcome<()> {
    let Some(all) = read(store, "consumerOffset.json", consumer_offsets::parse)? else {
        return Ok(());
    };
    let checksum = checksum(&all);
    if store.state(IMPORTED)?.is_some_and(|imported| imported == checksum) {
        return Ok(());
    }
    let is_served = |cursor: &&CursorOffsets| {
        let is_retry = cursor.topic.strip_prefix(RETRY_PREFIX) == Some(&cursor.name);
        (is_retry || Topic::check_name(&cursor.topic).is_ok())
            && Group::check_name(&cursor.name).is_ok()
    };
    let served: Vec<_> = all.iter().filter(is_served).cloned().collect();
    store.set_cursors(&served)?;
    let unacknowledged = Unacknowledged::read(store, &all)?;
    for cursor in &served {
        let addresses = unacknowledged.of(&cursor.name, &cursor.topic)?;
        for &queue in cursor.offsets.keys() {
            redeliver(store, cursor, queue, &addresses)?;
        }
    }
    log::info!("imported the consumer offsets of {} subscriptions", served.len());
    store.update_state(&StateUpdate::new().set(IMPORTED, Some(&checksum)).durable(true))?;
    Ok(())
}

/// Makes messages before the imported offset of a queue due again: rewinds the cursor to the first
/// one, and acknowledges all others.
fn redeliver(
    store: &Store,
    CursorOffsets { topic, name, offsets }: &CursorOffsets,
    queue: u32,
    wanted: &BTreeSet<Address>,
) -> Result<()> {
    let Some(bounds) = store.bounds(topic, queue)? else { return Ok(()) };
    let end = offsets[&queue];
    let first = wanted.range((queue, bounds.min)..(queue, bounds.max)).next();
    let Some(&(_, offset)) = first.filter(|first| first.1 < end) else { return Ok(()) };
    let options = CursorOptions::new()
        .queues(vec![queue])
        .visibility(Duration::from_millis(u32::MAX.into()))
        .max_pending(1 << 16)
        .max_attempts(u32::MAX)
        .ordered(false);
    let cursor = store.cursor(topic, name, options)?;
    cursor.seek(Seek::Offset { queue, offset })?;
    let one = ReadLimits::new().max_messages(1);
    loop {
        let delivery = cursor.poll(one, Duration::ZERO)?;
        for missed in delivery.missed() {
            // This fails if the messages may return. They would then be delivered again.
            store.read(topic, queue, missed.offsets.start, one)?;
        }
        let stored = match delivery.iter().next() {
            Some(stored) => stored,
            None if delivery.missed().is_empty() => break,
            None => continue,
        };
        let offset = stored.queue_offset();
        if offset < end && !wanted.contains(&(queue, offset)) {
            cursor.ack(stored.lease())?;
        }
        if offset + 1 >= end {
            break;
        }
    }
    cursor.close()
}
