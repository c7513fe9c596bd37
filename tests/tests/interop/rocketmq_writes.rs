//! spanlog reads stores that were written by RocketMQ, after a shutdown and after a halt. Then
//! RocketMQ reads them again.

use serde_json::{Value, json};
use spanlog::config::Placement;
use spanlog::{Options, Store};
use spanlog_tests::oracle::{End, Oracle, Version};

use crate::contents::{check_same, count, read_contents};
use crate::world::World;

pub const ENDS: [End; 2] = [End::Shutdown, End::Halt];

/// Returns the script that RocketMQ executes: text and binary bodies, IPv6 hosts, batches and a
/// scheduled message.
fn script() -> Value {
    let put = json!({"topic": "Orders", "queues": 3, "body": "order ${i} ", "bodyLength": 300,
        "tags": "Tag${i}", "keys": "order-${i} all", "properties": {"UNIQ_KEY": "id${n}"}});
    let ipv6 = json!({"topic": "Six", "queueId": 1, "hex": "00ff10808182feff0a", "flag": 7,
        "bornHost": "[2001:db8::1]:40000", "storeHost": "[::1]:10911"});
    let batch = json!({"topic": "Batch", "queueId": 1, "messages": [
        {"body": "one ${i}", "keys": "first"}, {"body": "two", "tags": "T"}, {"body": ""}]});
    let scheduled = json!({"topic": "Orders", "queueId": 1, "body": "later", "delayLevel": 18});
    json!({"ops": [{"repeat": 30, "put": put}, {"repeat": 4, "put": ipv6},
        {"repeat": 6, "batch": batch}, {"put": scheduled}, {"repeat": 20, "put": put}]})
}

#[test]
fn spanlog_reads_messages_of_rocketmq() {
    let Some(oracle) = Oracle::find() else { return };
    for end in ENDS {
        for version in Version::ALL {
            println!("{version:?} {end:?}");
            let world = World::new();
            let written = oracle.write(version, &world.layout(), &script(), end);
            let before = world.snapshot();
            let read_only = world.options(Placement::Rocketmq).read_only(true);
            let store = Store::open(&world.root, read_only).expect("open failed");
            assert_eq!(store.recovery().was_clean, end == End::Shutdown);
            let answer = read_contents(&store);
            check_written(&written, &answer);
            store.close().expect("close failed");
            assert!(world.snapshot() == before, "a read-only open changed a file");

            let store = world.open(Placement::Rocketmq);
            check_same(&read_contents(&store), &answer);
            store.close().expect("close failed");
            let reopened = Store::open(&world.root, Options::new().background(false));
            check_same(&read_contents(&reopened.expect("open failed")), &answer);
            world.check_read(&oracle, version, &answer);
        }
    }
}

/// Checks that every message that RocketMQ acknowledged is stored at the returned position.
fn check_written(written: &Value, answer: &Value) {
    assert_eq!(written["maxPhyOffset"], answer["maxPhyOffset"]);
    let results = written["results"].as_array().expect("expected an array");
    let queues = answer["queues"].as_array().expect("expected an array");
    for result in results {
        assert_eq!(result["status"], "PUT_OK");
        let is_match = |queue: &&Value| {
            queue["topic"] == result["topic"] && queue["queueId"] == result["queueId"]
        };
        let queue = queues.iter().find(is_match).expect("no such queue");
        let offset = result["offset"].as_u64().expect("expected a number");
        let message = &queue["messages"][usize::try_from(offset).expect("expected a small store")];
        assert_eq!(message["position"], result["position"]);
    }
    let messages = |result: &Value| result["messages"].as_u64().expect("expected a number");
    assert_eq!(count(answer) as u64, results.iter().map(messages).sum::<u64>());
}

/// Both programs rebuild the queues if the other one has not written any.
#[test]
fn both_programs_rebuild_missing_queues() {
    let Some(oracle) = Oracle::find() else { return };
    let world = World::new();
    drop(oracle.write(Version::V55, &world.layout(), &script(), End::Shutdown));
    let store = world.open(Placement::Rocketmq);
    let answer = read_contents(&store);
    store.close().expect("close failed");
    for version in Version::ALL {
        // These steps make every version of RocketMQ read the whole log (FORMAT.md, section 1).
        for folder in ["consumequeue", "index"] {
            let _ = std::fs::remove_dir_all(world.root.join(folder));
        }
        std::fs::remove_file(world.root.join("checkpoint")).expect("cannot delete the checkpoint");
        std::fs::write(world.root.join("abort"), b"").expect("cannot write the file");
        world.check_recovered(&oracle, version, &answer);
        check_same(&read_contents(&world.open(Placement::Rocketmq)), &answer);
    }
}
