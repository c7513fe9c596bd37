//! The fuzz targets: one function for each kind of untrusted input. A function returns for any
//! input, and panics only if an invariant is violated.
//!
//! `cargo fuzz run --fuzz-dir tests/fuzz --features libfuzzer TARGET` runs a target.
//! `tests/replay.rs` runs all of them with the committed corpora, without libFuzzer.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use spanlog::config::OnDamage;
use spanlog::internal::disk::{Clock, Disk, MemDisk};
use spanlog::internal::record::{
    Content, classify, classify_structure, find_properties, resync, split_properties,
};
use spanlog::internal::slots::{Slots, decode_slots};
use spanlog::internal::write_journal;
use spanlog::read::{KeyQuery, PropertyFilter, TagFilter};
use spanlog::record::MessageView;
use spanlog::repair::{RepairPlan, Verification};
use spanlog::{CursorOptions, Message, Options, QueueOffset, ReadLimits, Store};
use spanlog_args::conf::Conf;

/// Parses a record, at position 0 and at the position that it contains.
pub fn record(data: &[u8]) {
    let own_position =
        data.get(28..36).and_then(|eight| eight.try_into().ok()).map(u64::from_be_bytes);
    for position in [0, own_position.unwrap_or(0)] {
        for content in [classify_structure(data, position), classify(data, position)] {
            if let Content::Record(view) = content {
                call_accessors(&view);
                assert_eq!(view.position().get(), position);
            }
        }
    }
    if let Ok(view) = MessageView::parse(data) {
        call_accessors(&view);
        let reparsed =
            MessageView::parse(view.bytes()).expect("a parsed record can be parsed again");
        assert_eq!(reparsed.bytes(), view.bytes());
    }
}

/// Calls every accessor of a record.
fn call_accessors(view: &MessageView<'_>) {
    assert_eq!(view.bytes().len(), view.size() as usize);
    assert!(!view.topic().is_empty() && !view.topic().contains('/'));
    let _ =
        (view.body().is_ok(), view.keys().count(), view.tags(), view.unique_id(), view.tag_code());
    let _ = (view.born_host(), view.store_host(), view.store_ms(), view.born_ms());
    let _ = (view.has_index_entry(), view.has_record_checksum(), view.verify());
    let _ = (view.flag(), view.sys_flag(), view.reconsume_times(), view.prepared_position());
}

const SEGMENT_BYTES: usize = 4096;

fn options() -> Options {
    Options::new()
        .segment_size(SEGMENT_BYTES as u64)
        .queue_file_size(400)
        .background(false)
        .directory("/log")
}

/// Opens a store with arbitrary segments, repairs it, reads it and verifies it. The first byte
/// selects the options.
pub fn scan(data: &[u8]) {
    let Some((&mode, bytes)) = data.split_first() else { return };
    if let Some(found) = resync(bytes, 0) {
        assert!(!matches!(classify_structure(&bytes[found..], found as u64), Content::Unwritten));
    }
    let disk = Arc::new(MemDisk::new());
    for (number, chunk) in bytes.chunks(SEGMENT_BYTES).take(3).enumerate() {
        let mut segment = chunk.to_vec();
        segment.resize(SEGMENT_BYTES, 0);
        disk.write(Path::new(&format!("/log/{:020}", number * SEGMENT_BYTES)), &segment);
    }
    if bytes.is_empty() {
        return;
    }
    if mode & 4 != 0 {
        disk.write(Path::new("/store/abort"), b"1");
    }
    disk.write(Path::new("/store/checkpoint"), &[0; 4096]);
    let on_damage = OnDamage::ALL[usize::from(mode & 3) % 3];
    if mode & 8 != 0 {
        repair(&disk);
    }
    let clock = Arc::new(Clock::manual(1_700_000_000_000));
    let shared = Arc::clone(&disk) as Arc<dyn Disk>;
    let Ok(store) = Store::open_on(shared, clock, "/store", options().on_damage(on_damage)) else {
        return;
    };
    read_all(&store);
    drop(store);
    verify(&disk);
}

/// Repairs the store. Afterwards nothing may be left to repair, except for findings that are
/// reported as unrepairable.
fn repair(disk: &Arc<MemDisk>) {
    let Some(plan) = verify(disk) else { return };
    let was_empty = plan.is_empty();
    if plan.apply().is_ok() && !was_empty {
        let remaining = verify(disk).expect("the repaired store cannot be verified");
        assert!(
            remaining.is_empty() || !remaining.unrepairable().is_empty(),
            "still {:?}",
            remaining.actions()
        );
    }
}

fn verify(disk: &Arc<MemDisk>) -> Option<RepairPlan> {
    let shared = Arc::clone(disk) as Arc<dyn Disk>;
    let clock = Arc::new(Clock::manual(1_700_000_000_000));
    let mut verification = Verification::on(shared, clock, "/store", &options()).ok()?;
    verification.run().ok()?;
    RepairPlan::of(&verification).ok()
}

/// Reads every queue from its first message.
fn read_all(store: &Store) {
    for row in store.queues().unwrap() {
        let mut from = row.bounds.min;
        for _ in 0..64 {
            let limits = ReadLimits::new();
            let Ok(batch) = store.read(&row.topic, row.queue, from, limits) else { break };
            for stored in &batch {
                if let Ok(view) = stored.decode_verified() {
                    assert_eq!((view.topic(), view.queue()), (&*row.topic, row.queue));
                }
            }
            if batch.next() <= from {
                break;
            }
            from = batch.next();
        }
    }
}

/// Queries a store whose index file has arbitrary content. A query must end, and return only
/// messages with the key.
pub fn index(data: &[u8]) {
    let disk = Arc::new(MemDisk::new());
    let open = || {
        let shared = Arc::clone(&disk) as Arc<dyn Disk>;
        let clock = Arc::new(Clock::manual(1_700_000_000_000));
        Store::open_on(
            shared,
            clock,
            "/store",
            options().index_slots(Some(16)).index_entries(Some(64)),
        )
    };
    let store = open().expect("cannot create the store");
    for number in 0..8 {
        let key = ["a", "b", "c"][number % 3];
        let _ = store.append(&Message::new("orders", 0, b"x").keys(&[key]));
    }
    store.close().expect("close failed");
    drop(store);
    let dir = Path::new("/store/index");
    for entry in disk.list(dir).unwrap_or_default() {
        let mut bytes = disk.read(&dir.join(&entry.name)).ok().flatten().unwrap_or_default();
        let count = bytes.len().min(data.len());
        bytes[..count].copy_from_slice(&data[..count]);
        disk.write(&dir.join(&entry.name), &bytes);
    }
    let Ok(store) = open() else { return };
    for key in ["a", "b", "c", "d"] {
        let Ok(batch) = store.query("orders", key, &KeyQuery::new()) else { continue };
        for stored in &batch {
            let view = stored.decode_verified().expect("the log is not corrupt");
            assert!(
                view.keys().any(|found| found == key),
                "the message does not have the key {key}"
            );
        }
    }
    let batch = store.read("orders", 0, QueueOffset::ZERO, ReadLimits::new());
    assert_eq!(batch.map(|batch| batch.len()).ok(), Some(8), "reads must not depend on the index");
}

/// Parses the property string of a record.
pub fn properties(data: &[u8]) {
    let all: Vec<_> = split_properties(data).collect();
    for (name, value) in &all {
        assert!(!name.is_empty() && !value.is_empty());
        let last = all.iter().rfind(|(other, _)| other == name).map(|(_, value)| *value);
        assert_eq!(find_properties(data, [name]), [last], "the last of several values counts");
    }
}

/// Opens a file with two slots, such as the watermarks.
pub fn slots(data: &[u8]) {
    let mut page = data.to_vec();
    page.resize(Slots::LEN as usize, 0);
    let disk = MemDisk::new();
    let path = Path::new("/page");
    disk.write(path, &page);
    let Ok((mut slots, newest)) = Slots::open_or_create(&disk, path) else { return };
    let valid = decode_slots(data).into_iter().flatten().flatten();
    let expected = valid.max_by_key(|(sequence, _)| *sequence);
    assert_eq!(newest.is_some(), expected.is_some());
    if expected.is_none_or(|(sequence, _)| sequence < i64::MAX) {
        slots.write(b"new").expect("write failed");
        let newest = Slots::read(&disk, path).expect("read failed");
        assert_eq!(newest.as_deref(), Some(&b"new"[..]));
    }
}

/// Opens a store whose cursors have arbitrary progress. A consumer must be able to continue, or get
/// an error.
pub fn cursors(data: &[u8]) {
    let disk = Arc::new(MemDisk::new());
    let path = Path::new("/store/.spanlog/journal");
    let open = || {
        let clock = Arc::new(Clock::manual(1_700_000_000_000));
        Store::open_on(Arc::clone(&disk) as Arc<dyn Disk>, clock, "/store", options())
    };
    let store = open().expect("cannot create the store");
    for _ in 0..8 {
        store.append(&Message::new("orders", 0, b"x")).expect("append failed");
    }
    store.close().expect("close failed");
    let values = [("orders/a/0", data), ("orders/b", data), ("orders/b/0", data)];
    let values = values.map(|(key, value)| (key.to_owned(), value.to_vec()));
    write_journal(disk.as_ref(), path, values.into()).expect("cannot replace the journal");
    for _ in 0..2 {
        consume(&open().expect("cursors must not prevent opening a store"));
        repair(&disk);
    }
    // The same bytes as the whole file.
    disk.write(path, data);
    repair(&disk);
    let _ = open().map(|store| consume(&store));
}

/// Consumes all messages of the cursors in a store.
fn consume(store: &Store) {
    for name in ["a", "b"] {
        let Ok(cursor) = store.cursor("orders", name, CursorOptions::new()) else { continue };
        let delivery = cursor.poll(ReadLimits::new(), Duration::ZERO).expect("poll failed");
        for message in &delivery {
            cursor.ack(message.lease()).expect("ack failed");
        }
        assert!(cursor.lag().expect("lag failed").messages <= 8);
    }
}

/// Parses a broker's configuration.
pub fn conf(data: &[u8]) {
    let _ = spanlog_args::properties::parse(data);
    // Skip host names, because they would be resolved by DNS.
    let names_host = data.windows(8).any(|window| window.eq_ignore_ascii_case(b"brokerIP"));
    if !names_host {
        let _ = Conf::parse(data, Path::new("broker.conf"));
    }
}

/// Parses a tag filter.
pub fn tags(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let Ok(filter) = TagFilter::parse(&text) else { return };
    for tag in text.split("||").map(str::trim).filter(|tag| !tag.is_empty()) {
        assert!(filter.matches(Some(tag)), "{tag:?} of {text:?}");
    }
    // A tag that is longer than the text cannot be part of it.
    let other = "x".repeat(text.len() + 1);
    assert_eq!(filter.is_all(), filter.matches(Some(&other)));
}

/// Parses a condition on properties, and evaluates it for messages with all, some or none of them.
pub fn condition(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let filter = match PropertyFilter::parse(&text) {
        Ok(filter) => filter,
        Err(error) => {
            let at = error.offset().unwrap_or(0);
            return assert!(at <= text.len() as u64, "{error} at {at} of {text:?}");
        }
    };
    for value in ["", "3", "-1.5e3", "true", "eu", "\u{e9}"] {
        let _ = filter.matches_with(|_| Some(value));
        let _ = filter.matches_with(|name| (name.len() % 2 == 0).then_some(value));
    }
    let _ = filter.matches_with(|_| None);
}
