//! Compares the contents of a store, as returned by spanlog, with what RocketMQ returned.

use std::collections::BTreeMap;

use serde_json::Value;
use spanlog::internal::record::{MAGIC_V1, MAGIC_V2};
use spanlog::read::ReadStatus;
use spanlog::record::MessageView;
use spanlog::{ErrorKind, Position, QueueOffset, ReadLimits, Store, Stored};
use spanlog_tests::golden::{Golden, expect_error, hex, number, rows, sha256, text};

/// Compares every record in the log, and every field that RocketMQ decoded.
fn check_records(golden: &Golden, store: &Store) {
    let watermarks = store.watermarks().unwrap();
    assert_eq!(watermarks.start.get(), number(&golden.expected["minPhyOffset"]));
    let mut at = watermarks.start.get();
    for row in golden.records() {
        match row["blank"].as_u64() {
            Some(blank) => {
                assert_eq!(blank, at);
                let kind =
                    expect_error(store.get(Position::new(at)), "the position has padding").kind();
                assert_eq!(kind, ErrorKind::Invalid);
            }
            None => {
                assert_eq!(number(&row["offset"]), at);
                let record = store.get(Position::new(at)).expect("read failed");
                assert_eq!(sha256(&record), row["sha256"], "record at {at}");
                check_fields(&MessageView::parse(&record).expect("invalid record"), row);
            }
        }
        at += number(&row["size"]);
    }
    assert!(watermarks.appended.get() >= at, "{watermarks:?} ends before {at}");
}

fn check_fields(view: &MessageView<'_>, row: &Value) {
    view.verify().expect("invalid checksum");
    assert_eq!(u64::from(view.size()), number(&row["size"]));
    assert_eq!(view.position().get(), number(&row["physicalOffset"]));
    assert_eq!(view.topic(), row["topic"]);
    assert_eq!(view.queue(), row["queueId"]);
    assert_eq!(view.queue_offset().get(), number(&row["queueOffset"]));
    assert_eq!(view.flag(), row["flag"]);
    assert_eq!(view.sys_flag(), row["sysFlag"]);
    assert_eq!(view.born_ms(), row["bornTimestamp"]);
    assert_eq!(view.store_ms(), row["storeTimestamp"]);
    assert_eq!(view.born_host(), text(&row["bornHost"]).parse().expect("expected an address"));
    assert_eq!(view.store_host(), text(&row["storeHost"]).parse().expect("expected an address"));
    assert_eq!(view.reconsume_times(), row["reconsumeTimes"]);
    assert_eq!(view.prepared_position(), number(&row["preparedTransactionOffset"]));
    assert_eq!(view.body_checksum(), row["bodyCRC"]);
    assert_eq!(view.stored_body().len() as u64, number(&row["bodyLength"]));
    check_text(view, row);
}

/// Compares the body and the properties. The body is given as text, as hexadecimal digits or as a
/// hash.
fn check_text(view: &MessageView<'_>, row: &Value) {
    let magic = u32::from_str_radix(text(&row["magic"]), 16)
        .expect("expected a magic number")
        .cast_signed();
    assert!(magic == if view.topic().len() > 127 { MAGIC_V2 } else { MAGIC_V1 });
    if let Some(body) = row["bodyText"].as_str() {
        assert_eq!(view.stored_body(), body.as_bytes());
    } else if let Some(body) = row["bodyHex"].as_str() {
        assert_eq!(hex(view.stored_body()), body);
    } else {
        assert_eq!(sha256(view.stored_body()), row["bodySha256"]);
    }
    let properties: BTreeMap<_, _> = view.stored_properties().collect();
    let expected = row["properties"].as_object().expect("expected an object").iter();
    assert_eq!(properties, expected.map(|(name, value)| (name.as_str(), text(value))).collect());
}

/// Returns the positions of up to `count` messages of a queue, starting at offset `from`.
pub fn read(store: &Store, topic: &str, queue: u32, from: u64, count: usize) -> Vec<u64> {
    let check = |stored: Stored<'_>| {
        let view = stored.decode_verified().expect("invalid record");
        assert_eq!((view.topic(), view.queue()), (topic, queue));
        assert_eq!(view.queue_offset(), stored.queue_offset());
        stored.position().get()
    };
    let mut positions = Vec::new();
    let mut from = QueueOffset::new(from);
    loop {
        let limits = ReadLimits::new().max_messages(count - positions.len()).max_bytes(u64::MAX);
        let batch = store.read(topic, queue, from, limits).expect("read failed");
        positions.extend(batch.iter().map(check));
        if !batch.has_met_loss() || positions.len() == count {
            return positions;
        }
        from = batch.next();
    }
}

fn check_queue(golden: &Golden, store: &Store, row: &Value) {
    let topic = text(&row["topic"]);
    let queue = number(&row["queueId"]);
    let id = u32::try_from(queue).expect("expected a queue number");
    let min = number(&row["min"]);
    let max = number(&row["max"]);
    let bounds = store.bounds(topic, id).unwrap().expect("no such queue");
    assert_eq!(bounds.min.get(), min, "{topic}/{queue}");
    assert!(bounds.max.get() >= max, "{topic}/{queue}: {bounds:?} ends before {max}");
    let entries: Vec<[i64; 3]> = rows(&row["units"]).iter().map(expected_entry).collect();
    let count = entries.len();
    let positions: Vec<u64> = entries.iter().map(|entry| entry[0].cast_unsigned()).collect();
    assert_eq!(read(store, topic, id, min, count), positions, "{topic}/{queue}");
    for answer in rows(&row["getMessage"]) {
        let expected: Vec<_> = rows(&answer["offsets"]).iter().map(number).collect();
        assert_eq!(read(store, topic, id, number(&answer["at"]), expected.len()), expected);
    }
    // A read-only store keeps the result of recovery only in memory.
    if golden.root.join(".spanlog").exists() {
        assert_eq!(golden.index_entries(topic, queue, min..max), entries, "{topic}/{queue}");
    }
}

fn expected_entry(row: &Value) -> [i64; 3] {
    let numbers: Vec<i64> =
        rows(row).iter().map(|n| n.as_i64().expect("expected a number")).collect();
    numbers.try_into().expect("expected three numbers")
}

/// Checks that everything that RocketMQ returned is still there. More messages may follow.
pub fn check_existing(golden: &Golden, store: &Store) {
    check_records(golden, store);
    golden.queues().for_each(|queue| check_queue(golden, store, queue));
}

/// Checks that the store contains exactly what RocketMQ returned.
pub fn check(golden: &Golden, store: &Store) {
    check_existing(golden, store);
    let end = store.watermarks().unwrap().appended;
    assert_eq!(end.get(), number(&golden.expected["maxPhyOffset"]));
    assert_eq!(
        expect_error(store.get(end), "the position is the end of the log").kind(),
        ErrorKind::Invalid
    );
    let all: Vec<_> = store
        .queues()
        .unwrap()
        .into_iter()
        .map(|queue| (queue.topic, u64::from(queue.queue), queue.bounds.max.get()))
        .collect();
    let expected = rows(&golden.expected["queues"])
        .iter()
        .map(|row| (text(&row["topic"]).to_owned(), number(&row["queueId"]), number(&row["max"])));
    assert_eq!(all, expected.collect::<Vec<_>>());
    golden.queues().for_each(|row| check_edges(store, row));
}

/// Checks reads at and outside of a queue's bounds. The statuses are those of RocketMQ's
/// `getMessage`.
fn check_edges(store: &Store, row: &Value) {
    let min = number(&row["min"]);
    let max = number(&row["max"]);
    let ask = |from: u64| {
        let queue = u32::try_from(number(&row["queueId"])).expect("expected a queue number");
        let from = QueueOffset::new(from);
        let batch = store.read(text(&row["topic"]), queue, from, ReadLimits::new());
        batch.map(|batch| (batch.status(), batch.next().get())).expect("read failed")
    };
    assert_eq!(ask(max), (ReadStatus::AtEnd, max));
    assert_eq!(ask(max + 1), (ReadStatus::TooLarge, max));
    assert_eq!(ask(u64::MAX), (ReadStatus::TooLarge, max));
    if min > 0 {
        assert_eq!(ask(min - 1), (ReadStatus::TooSmall, min));
        assert_eq!(ask(0), (ReadStatus::TooSmall, min));
    }
}
