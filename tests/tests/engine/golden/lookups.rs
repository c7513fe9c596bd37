//! Lookups by key and by time return the same as in RocketMQ: with RocketMQ's own index files, with
//! rebuilt ones, and without an index.

use serde_json::Value;
use spanlog::read::{Boundary, KeyKind, KeyQuery};
use spanlog::{Options, QueueOffset, Store};
use spanlog_tests::golden::{Golden, number, rows, text};

use super::intact::COMPATIBLE;

/// Returns the positions of the messages that have `key` as a key or as their unique ID, in
/// ascending order.
fn positions(store: &Store, topic: &str, key: &str) -> Vec<u64> {
    let mut found = Vec::new();
    for kind in [KeyKind::Key, KeyKind::UniqueId] {
        let query = KeyQuery::new().kind(kind).max_messages(1000);
        let batch = store.query(topic, key, &query).expect("lookup failed");
        for stored in &batch {
            let view = stored.decode_verified().expect("invalid record");
            assert_eq!(view.topic(), topic);
            assert!(kind.matches(&view, key));
            found.push(stored.position().get());
        }
    }
    found.sort_unstable();
    found.dedup();
    found
}

/// Checks all lookups by key. After a crash, RocketMQ may have lost some keys, and spanlog may find
/// more.
fn check_keys(golden: &Golden, store: &Store) {
    let was_closed = golden.expected["abortBefore"] == false;
    let answers = golden.expected["queryMessage"].as_object().expect("expected keys");
    for (name, expected) in answers {
        let (topic, key) = name.split_once('#').expect("expected TOPIC#KEY");
        let expected: Vec<u64> = rows(expected).iter().map(number).collect();
        let found = positions(store, topic, key);
        if was_closed {
            assert_eq!(found, expected, "{name}")
        } else {
            assert!(expected.iter().all(|at| found.contains(at)), "{name}: {found:?}")
        }
    }
    for row in golden.records().iter().filter(|row| row["blank"].is_null()) {
        let topic = text(&row["topic"]);
        let properties = &row["properties"];
        let words = properties["KEYS"].as_str().into_iter().flat_map(|keys| keys.split(' '));
        let own_keys = words.chain(properties["UNIQ_KEY"].as_str()).filter(|key| !key.is_empty());
        // A transaction that was rolled back is not indexed.
        let has_keys = row["sysFlag"].as_i64().is_some_and(|flags| flags & 12 != 12);
        for key in own_keys {
            let is_found = positions(store, topic, key).contains(&number(&row["offset"]));
            assert_eq!(is_found, has_keys, "{topic}#{key}");
        }
    }
}

#[test]
fn lookups_by_key_match_rocketmq() {
    for name in COMPATIBLE {
        println!("{name}");
        let golden = Golden::unpack(name);
        let read_only = golden.options().read_only(true);
        let rows: [Options; 3] = [
            read_only.clone(),
            // Index files of an unexpected size are ignored.
            read_only.clone().index_slots(Some(51)),
            read_only.key_index(false),
        ];
        for options in rows {
            check_keys(&golden, &golden.try_open(options).expect("open failed"));
        }
        let store = golden.open();
        check_keys(&golden, &store);
        store.wait_keys_indexed().expect("wait_keys_indexed failed");
        check_keys(&golden, &store);
        store.close().expect("close failed");
        check_keys(&golden, &golden.reopen());
    }
}

/// Compares with 5.5 only, because 4.9 returns the nearest of two messages.
#[test]
fn lookups_by_time_match_rocketmq() {
    for name in COMPATIBLE.into_iter().filter(|name| name.starts_with("v5")) {
        println!("{name}");
        let golden = Golden::unpack(name);
        let store = golden.open();
        for queue in golden.queues() {
            let id = u32::try_from(number(&queue["queueId"])).expect("expected a queue number");
            for row in rows(&queue["offsetByTime"]) {
                check_time(&store, (text(&queue["topic"]), id), rows(row));
            }
        }
    }
}

fn check_time(store: &Store, (topic, queue): (&str, u32), row: &[Value]) {
    let time = row[0].as_i64().expect("expected a time");
    let found = [Boundary::Lower, Boundary::Upper]
        .map(|boundary| store.offset_at(topic, queue, time, boundary).expect("lookup failed"));
    let expected = [1, 2].map(|at| QueueOffset::new(number(&row[at])));
    assert_eq!(found, expected, "{topic}/{queue} at {time}");
}
