//! RocketMQ reads stores that spanlog repaired: every message except the corrupt one.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use spanlog::config::Placement;
use spanlog::repair::{RepairPlan, Verification};
use spanlog_tests::oracle::{Oracle, Version};

use crate::contents::{bodies, check_same, comparable, count, read_contents};
use crate::world::{World, write};

/// A name, and a function that damages a closed store so that one message is lost.
type Damage = (&'static str, fn(&World));

const DAMAGES: [Damage; 3] = [
    ("a corrupt body and a truncated queue file", |world| {
        corrupt_body(world);
        truncate_queue_file(world);
    }),
    ("a corrupt record length and a missing index", |world| {
        corrupt_length(world);
        fs::remove_dir_all(world.root.join("index")).expect("cannot delete the index");
    }),
    // RocketMQ skipped all messages in the segment after the corrupt one.
    ("a corrupt message in the first segment", |world| {
        let (path, at) = locate_message(world, 1);
        assert!(path.ends_with("00000000000000000000"), "{path:?}");
        overwrite(&path, at + 88, b"\xff");
    }),
];

#[test]
fn rocketmq_reads_a_repaired_store() {
    let Some(oracle) = Oracle::find() else { return };
    for (name, damage) in DAMAGES {
        for version in Version::ALL {
            println!("{name}, {version:?}");
            let world = World::new();
            let before = write_and_close(&world);
            damage(&world);
            repair(&world, name);
            let answer = read_contents(&world.open(Placement::Rocketmq));
            assert_eq!(count(&answer), count(&before) - 1, "{name}");
            let message_count = |answer: &Value| bodies(answer, "Orders", 1).len();
            assert_eq!(message_count(&answer), message_count(&before) - 1, "{name}");
            world.check_no_folders();
            let found = without_gap_entries(comparable(oracle.read(version, &world.layout())));
            check_same(&found, &answer);
            check_same(&read_contents(&world.open(Placement::Rocketmq)), &answer);
        }
    }
}

/// The tag code in the index entry of a lost message.
const GAP_TAG: i64 = (i32::MAX as i64) << 32;

/// Removes the index entries of lost messages. In the first segment, such an entry refers to the
/// next message.
pub fn without_gap_entries(mut answer: Value) -> Value {
    for queue in answer["queues"].as_array_mut().expect("expected an array") {
        let units = queue["units"].as_array_mut().expect("expected an array");
        units.retain(|unit| unit[2] != json!(GAP_TAG));
        queue["messages"].as_array_mut().expect("expected an array").dedup();
    }
    answer
}

/// Fills a store, closes it, and returns its contents.
fn write_and_close(world: &World) -> Value {
    let store = world.open(Placement::Rocketmq);
    write(&store, 0..40);
    let answer = read_contents(&store);
    store.close().expect("close failed");
    answer
}

pub fn verification(world: &World) -> Verification {
    let options = world.options(Placement::Rocketmq);
    let mut verification =
        Verification::new(&world.root, &options).expect("cannot start the verification");
    verification.run().expect("verification failed");
    verification
}

fn repair(world: &World, name: &str) {
    let plan = RepairPlan::of(&verification(world)).expect("cannot create a repair plan");
    assert!(
        !plan.is_empty() && plan.unrepairable().is_empty(),
        "{name}: {:?}",
        plan.unrepairable()
    );
    plan.apply().expect("repair failed");
    let verification = verification(world);
    assert!(verification.is_sound(), "{name}: {:?}", verification.findings());
}

/// Returns the segment file of the message at `offset` of queue 1 of `Orders`, and its position in
/// the file.
fn locate_message(world: &World, offset: u64) -> (PathBuf, u64) {
    let store = world.open(Placement::Rocketmq);
    let from = spanlog::QueueOffset::new(offset);
    let batch = store.read("Orders", 1, from, spanlog::ReadLimits::new()).expect("read failed");
    let position = batch.iter().next().expect("no such message").position().get();
    let segments = store.segments().unwrap();
    let covers = |segment: &&spanlog::report::SegmentReport| {
        (segment.base.get()..segment.base.get() + segment.len_bytes).contains(&position)
    };
    let segment = segments.iter().find(covers).expect("no segment with that position");
    let location = (segment.path.clone(), position - segment.base.get());
    store.close().expect("close failed");
    location
}

fn overwrite(path: &Path, at: u64, bytes: &[u8]) {
    let file = fs::OpenOptions::new().write(true).open(path).expect("cannot open the file");
    file.write_all_at(bytes, at).expect("write failed");
}

fn corrupt_body(world: &World) {
    let (path, at) = locate_message(world, 5);
    // The body starts after 84 bytes of header and 4 bytes for its length.
    overwrite(&path, at + 88, b"\xff");
}

fn corrupt_length(world: &World) {
    let (path, at) = locate_message(world, 5);
    overwrite(&path, at, &[0x7f, 0xff, 0xff, 0xff]);
}

fn truncate_queue_file(world: &World) {
    let path = world.root.join("consumequeue/Orders/1/00000000000000000000");
    let file = fs::OpenOptions::new().write(true).open(path).expect("cannot open the file");
    file.set_len(crate::world::QUEUE_FILE_LEN / 2).expect("cannot truncate the file");
}
