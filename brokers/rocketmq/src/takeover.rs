//! Imports the topics, groups and consumer offsets that a RocketMQ broker left in `config/`.

mod unacknowledged;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use std::{fs, io};

use serde::Deserialize;
use spanlog::{
    CursorOffsets, CursorOptions, Error, ErrorKind, ReadLimits, Result, Seek, StateUpdate, Store,
};
use spanlog_cli::{Failure, Outcome, parse_consumer_offsets};

use crate::catalog::{self, Group, Settings, Topic};
use crate::subscription::Address;
use unacknowledged::Unacknowledged;

/// The key of the state with the checksum of the consumer offsets that were imported last.
const IMPORTED: &str = "rocketmq/imported-offsets";

/// The content of `topics.json` or `subscriptionGroup.json`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Tables {
    topic_config_table: BTreeMap<String, TopicConfig>,
    subscription_group_table: BTreeMap<String, GroupConfig>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct TopicConfig {
    write_queue_nums: u32,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct GroupConfig {
    #[serde(default)]
    consume_message_orderly: bool,
    retry_max_times: i32,
}

/// Adds unknown topics and groups to the catalog.
pub fn import_catalog(store: &Store) -> Outcome<()> {
    store.wait_indexed()?;
    for (name, config) in read_tables(store, "topics.json")?.topic_config_table {
        add(store, &name, &Topic { queues: config.write_queue_nums })?;
    }
    // Topics that were written with the library. The last queue of each has the highest number.
    for queue in store.queues()?.iter().rev() {
        add(store, &queue.topic, &Topic { queues: queue.queue + 1 })?;
    }
    for (name, config) in read_tables(store, "subscriptionGroup.json")?.subscription_group_table {
        let mut group = Group { fifo: config.consume_message_orderly, ..Group::default() };
        if let Ok(retries) = u32::try_from(config.retry_max_times) {
            group.max_attempts = retries + 1;
        }
        add(store, &name, &group)?;
    }
    Ok(())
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
    let Some(all) = read(store, "consumerOffset.json", parse_consumer_offsets)? else {
        return Ok(());
    };
    let checksum = md5::compute(serde_json::to_vec(&all).expect("the keys are numbers")).0;
    if store.state(IMPORTED)?.is_some_and(|imported| imported == checksum) {
        return Ok(());
    }
    let is_served = |cursor: &&CursorOffsets| {
        Topic::check_name(&cursor.topic).and(Group::check_name(&cursor.name)).is_ok()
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
    let Some(&(_, offset)) = first.filter(|first| first.1.get() < end) else { return Ok(()) };
    let options = CursorOptions {
        queues: Some(vec![queue]),
        visibility_ms: Some(u32::MAX.into()),
        max_pending: Some(1 << 16),
        max_attempts: Some(u32::MAX),
        ordered: Some(false),
        ..CursorOptions::default()
    };
    let cursor = store.cursor(name, topic, options)?;
    cursor.seek(Seek::Offset { queue, offset })?;
    let one = ReadLimits { max_messages: 1, ..ReadLimits::default() };
    while let Some(stored) = cursor.poll(one, Duration::ZERO)?.iter().next() {
        let offset = stored.queue_offset();
        if offset.get() < end && !wanted.contains(&(queue, offset)) {
            cursor.ack(stored.lease())?;
        }
        if offset.get() + 1 >= end {
            break;
        }
    }
    cursor.close()
}
