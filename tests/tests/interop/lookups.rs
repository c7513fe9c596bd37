//! Lookups by key and time in the files of the other program, also when both append alternately.

use std::fs;

use serde_json::{Value, json};
use spanlog::config::Placement;
use spanlog::embedding::Task;
use spanlog::read::{Boundary, KeyKind, KeyQuery};
use spanlog::{Message, Store};
use spanlog_tests::oracle::{End, Oracle, Version};

use crate::rocketmq_writes::ENDS;
use crate::world::{World, write};

/// RocketMQ returns at most this many messages, the newest ones.
const MAX_RESULTS: usize = 32;

/// Returns the positions of the messages that have `key` as a key or as their unique ID, in
/// ascending order.
fn find(store: &Store, topic: &str, key: &str) -> Vec<u64> {
    let mut found = Vec::new();
    for kind in [KeyKind::Key, KeyKind::UniqueId] {
        let query = KeyQuery::new().kind(kind).max_messages(MAX_RESULTS);
        let batch = store.query(topic, key, &query).expect("lookup failed");
        for stored in &batch {
            let view = stored.decode_verified().expect("invalid record");
            assert!(view.topic() == topic && kind.matches(&view, key), "{view:?}");
            found.push(stored.position().get());
        }
    }
    found.sort_unstable();
    found.dedup();
    found
}

/// Checks that spanlog finds the same messages as RocketMQ for every key. Returns the number of
/// keys.
#[track_caller]
fn check_keys(store: &Store, read: &Value) -> usize {
    let keys = read["keys"].as_object().expect("expected an object");
    for (name, positions) in keys {
        let (topic, key) = name.split_once('#').expect("expected TOPIC#KEY");
        let expected: Vec<u64> =
            serde_json::from_value(positions.clone()).expect("expected positions");
        assert_eq!(find(store, topic, key), expected, "{name}");
    }
    keys.len()
}

/// Checks that spanlog finds the same messages as RocketMQ for every store time. 4.9.8 selects a
/// queue file by its modification time, and returns any of several messages with the same time.
#[track_caller]
fn check_times(store: &Store, version: Version, read: &Value) {
    for queue in read["queues"].as_array().expect("expected an array") {
        let topic = queue["topic"].as_str().expect("expected a string");
        let id = queue["queueId"]
            .as_u64()
            .and_then(|id| u32::try_from(id).ok())
            .expect("expected a number");
        for row in queue["byTime"].as_array().expect("expected an array") {
            let time = row[0].as_i64().expect("expected a time");
            let found = store.offset_at(topic, id, time, Boundary::Lower).expect("lookup failed");
            let mut messages = queue["messages"].as_array().expect("expected an array").iter();
            let first = messages.find(|one| one["storeTimestamp"].as_i64() == Some(time));
            assert_eq!(found.get(), first.expect("no message with that time")["offset"]);
            if version == Version::V55 {
                assert_eq!(found.get(), row[1], "{topic}/{id} at {time}");
            }
        }
    }
}

#[test]
fn rocketmq_finds_messages_of_spanlog() {
    let Some(oracle) = Oracle::find() else { return };
    for version in Version::ALL {
        let world = World::new();
        let store = world.open(Placement::Rocketmq);
        write(&store, 0..60);
        store.close().expect("close failed");
        assert!(world.root.join("index").read_dir().expect("cannot list the index").count() > 1);
        let read = oracle.read(version, &world.layout());
        let store = world.open(Placement::Rocketmq);
        assert!(check_keys(&store, &read) > 200);
        check_times(&store, version, &read);
    }
}

#[test]
fn spanlog_finds_messages_of_rocketmq() {
    let Some(oracle) = Oracle::find() else { return };
    for end in ENDS {
        for version in Version::ALL {
            println!("{version:?} {end:?}");
            let world = World::new();
            drop(oracle.write(version, &world.layout(), &script(0), end));
            let snapshot = world.snapshot();
            let read_only = world.options(Placement::Rocketmq).read_only(true);
            let reader = Store::open(&world.root, read_only).expect("open failed");
            check_all(&reader, &[0]);
            assert!(world.snapshot() == snapshot, "a read-only open changed a file");
            let store = world.open(Placement::Rocketmq);
            check_all(&store, &[0]);
            store.close().expect("close failed");
            let read = oracle.read(version, &world.layout());
            let store = world.open(Placement::Rocketmq);
            assert_eq!(check_keys(&store, &read), 2 * 40 + 1);
            check_times(&store, version, &read);
        }
    }
}

const MESSAGES: u32 = 40;

fn key(turn: usize, number: u32) -> String {
    format!("\u{4f60}-{turn}-{number}")
}

/// Returns the script of RocketMQ's turn. Each message has its own key, a common key, a unique ID
/// and a tag.
fn script(turn: usize) -> Value {
    let puts = (0..MESSAGES).map(|number| {
        json!({"put": {"topic": "Keyed", "queueId": number % 3, "body": body(turn, number),
            "tags": format!("T{}", number % 2), "keys": format!("{} all", key(turn, number)),
            "properties": {"UNIQ_KEY": format!("id-{turn}-{number}")}}})
    });
    json!({"ops": puts.collect::<Vec<_>>()})
}

fn body(turn: usize, number: u32) -> String {
    format!("turn {turn} message {number} {}", "z".repeat(200))
}

/// Checks that every message of the given turns is found by each of its keys.
#[track_caller]
fn check_all(store: &Store, turns: &[usize]) {
    store.wait_indexed().expect("wait_indexed failed");
    for &turn in turns {
        for number in 0..MESSAGES {
            let query = KeyQuery::new();
            let batch = store.query("Keyed", &key(turn, number), &query).expect("lookup failed");
            assert_eq!(batch.len(), 1, "{}", key(turn, number));
            let view =
                batch.get(0).expect("no message found").decode_verified().expect("invalid record");
            assert_eq!(view.stored_body(), body(turn, number).as_bytes());
            let by_id =
                store.find_by_id("Keyed", view.unique_id().expect("the message has no unique ID"));
            assert_eq!(by_id.expect("lookup failed").len(), 1);
        }
    }
    let unlimited = KeyQuery::new().max_messages(10_000);
    let all = store.query("Keyed", "all", &unlimited).expect("lookup failed");
    assert_eq!(all.len(), turns.len() * MESSAGES as usize);
    let tagged = unlimited.kind(KeyKind::Tag);
    let half = store.query("Keyed", "T1", &tagged).expect("lookup failed");
    assert_eq!(half.len(), turns.len() * MESSAGES as usize / 2);
}

/// Appends with spanlog. With `killed`, the process ends after that many background tasks.
fn spanlog_turn(world: &World, turn: usize, killed: Option<usize>) {
    let store = world.open(Placement::Rocketmq);
    for number in 0..MESSAGES {
        if number == MESSAGES / 2 {
            for &task in [Task::Index, Task::Checkpoint].iter().take(killed.unwrap_or(0)) {
                store.run(task).expect("the task failed");
            }
        }
        let body = body(turn, number);
        let wanted = key(turn, number);
        let id = format!("id-{turn}-{number}");
        let keys = [wanted.as_str(), "all"];
        let ids = [("UNIQ_KEY", id.as_str())];
        let tag = if number % 2 == 0 { "T0" } else { "T1" };
        let message = Message::new("Keyed", number % 3, body.as_bytes());
        let message = message.keys(&keys).properties(&ids).tags(tag);
        store.append(&message).expect("append failed");
    }
    if killed.is_some() {
        store.run(Task::Index).expect("the task failed");
    }
    let snapshot = world.snapshot();
    store.close().expect("close failed");
    if killed.is_some() {
        world.restore(&snapshot);
    }
}

/// spanlog finds every message, whichever program wrote it and however it ended. RocketMQ does too
/// once spanlog has closed the store.
#[test]
fn alternating_writers_lose_no_key() {
    let Some(oracle) = Oracle::find() else { return };
    let world = World::new();
    let turns: [(Option<Version>, Option<usize>); 9] = [
        (Some(Version::V55), None),
        (None, None),
        (Some(Version::V49), None),
        (None, Some(0)),
        (Some(Version::V55), Some(0)),
        (None, Some(2)),
        (Some(Version::V49), Some(0)),
        (None, Some(1)),
        (None, None),
    ];
    let mut done = Vec::new();
    for (turn, (rocketmq_version, killed)) in turns.into_iter().enumerate() {
        println!("{turn}: {rocketmq_version:?}, killed {killed:?}");
        match rocketmq_version {
            Some(version) => {
                let end = if killed.is_some() { End::Halt } else { End::Shutdown };
                drop(oracle.write(version, &world.layout(), &script(turn), end));
            }
            None => spanlog_turn(&world, turn, killed),
        }
        done.push(turn);
        let read_only = world.options(Placement::Rocketmq).read_only(true);
        check_all(&Store::open(&world.root, read_only).expect("open failed"), &done);
    }
    for version in Version::ALL {
        let read = oracle.read(version, &world.layout());
        let store = world.open(Placement::Rocketmq);
        check_all(&store, &done);
        assert_eq!(check_keys(&store, &read), 2 * 9 * 40 + 1);
        store.close().expect("close failed");
    }
    // RocketMQ rebuilds the index of a store without one, and finds the same with spanlog's index.
    fs::remove_dir_all(world.root.join("index")).expect("cannot delete the index");
    let store = world.open(Placement::Rocketmq);
    check_all(&store, &done);
    store.close().expect("close failed");
    let read = oracle.read(Version::V55, &world.layout());
    check_keys(&world.open(Placement::Rocketmq), &read);
}
