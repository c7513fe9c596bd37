//! RocketMQ and spanlog append alternately, and each may close the store or be killed. No message
//! is lost, and queue offsets are contiguous.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use spanlog::Message;
use spanlog::config::Placement;
use spanlog::embedding::Task;
use spanlog_tests::oracle::{End, Oracle, Version};

use crate::contents::{bodies, check_same, read_contents, sha256};
use crate::repaired::verification;
use crate::world::World;

/// The program that appends.
#[derive(Clone, Copy, Debug)]
enum Turn {
    /// RocketMQ, and how its process ends.
    Rocketmq(Version, End),
    /// spanlog, with a clean close.
    Closed,
    /// spanlog, killed after this many background tasks.
    Killed(usize),
}

use Turn::{Closed, Killed, Rocketmq};

const HALT: End = End::Halt;
const SHUTDOWN: End = End::Shutdown;

const MESSAGES: u32 = 20;

/// Hashes of the acknowledged bodies by queue, in order.
#[derive(Default)]
struct Expected(BTreeMap<u32, Vec<String>>);

impl Expected {
    fn add(&mut self, queue: u32, offset: u64, body: &str) {
        let bodies = self.0.entry(queue).or_default();
        assert_eq!(offset, bodies.len() as u64, "{body}: unexpected offset in queue {queue}");
        bodies.push(sha256(body.as_bytes()));
    }

    #[track_caller]
    fn check(&self, answer: &Value) {
        for (&queue, expected) in &self.0 {
            assert_eq!(&bodies(answer, "Turns", queue), expected, "queue {queue}");
        }
    }
}

fn body(turn: usize, number: u32) -> String {
    format!("turn {turn} message {number} {}", "y".repeat(300))
}

fn run_turn(world: &World, oracle: &Oracle, number: usize, turn: Turn, expected: &mut Expected) {
    match turn {
        Rocketmq(version, end) => rocketmq_turn(world, oracle, number, (version, end), expected),
        Closed => spanlog_turn(world, number, None, expected),
        Killed(steps) => spanlog_turn(world, number, Some(steps), expected),
    }
    let verification = verification(world);
    assert!(verification.is_sound(), "after {turn:?}: {:?}", verification.findings());
}

fn rocketmq_turn(
    world: &World,
    oracle: &Oracle,
    number: usize,
    (version, end): (Version, End),
    expected: &mut Expected,
) {
    let puts = (0..MESSAGES)
        .map(|at| json!({"put": {"topic": "Turns", "queueId": at % 3, "body": body(number, at)}}));
    let script = json!({"ops": puts.collect::<Vec<_>>()});
    let written = oracle.write(version, &world.layout(), &script, end);
    for (at, result) in (0..).zip(written["results"].as_array().expect("expected an array")) {
        assert_eq!(result["status"], "PUT_OK");
        let offset = result["offset"].as_u64().expect("expected a number");
        expected.add(at % 3, offset, &body(number, at));
    }
}

fn spanlog_turn(world: &World, number: usize, killed: Option<usize>, expected: &mut Expected) {
    let store = world.open(Placement::Rocketmq);
    expected.check(&read_contents(&store));
    for at in 0..MESSAGES {
        if at == MESSAGES / 2 {
            for &task in [Task::Index, Task::Checkpoint].iter().take(killed.unwrap_or(0)) {
                store.run(task).expect("the task failed");
            }
        }
        let body = body(number, at);
        let message = Message::new("Turns", at % 3, body.as_bytes());
        let receipt = store.append(&message).expect("append failed");
        expected.add(at % 3, receipt.queue_offset.get(), &body);
    }
    let snapshot = world.snapshot();
    store.close().expect("close failed");
    if killed.is_some() {
        world.restore(&snapshot);
    }
    world.check_no_folders();
}

fn run_turns(turns: &[Turn]) {
    let Some(oracle) = Oracle::find() else { return };
    let world = World::new();
    let mut expected = Expected::default();
    for (number, &turn) in turns.iter().enumerate() {
        println!("{number}: {turn:?}");
        run_turn(&world, &oracle, number, turn, &mut expected);
    }
    let store = world.open(Placement::Rocketmq);
    let answer = read_contents(&store);
    expected.check(&answer);
    store.close().expect("close failed");
    for version in Version::ALL {
        world.check_read(&oracle, version, &answer);
    }
    check_same(&read_contents(&world.open(Placement::Rocketmq)), &answer);
}

#[test]
fn clean_turns_with_4_9_and_5_5() {
    let v49 = Version::V49;
    let v55 = Version::V55;
    run_turns(&[
        Rocketmq(v55, SHUTDOWN),
        Closed,
        Rocketmq(v49, SHUTDOWN),
        Closed,
        Rocketmq(v55, SHUTDOWN),
        Rocketmq(v49, SHUTDOWN),
        Closed,
    ]);
}

#[test]
fn turns_with_crashes() {
    let v49 = Version::V49;
    let v55 = Version::V55;
    run_turns(&[
        Closed,
        Rocketmq(v55, HALT),
        Killed(0),
        Rocketmq(v49, HALT),
        Killed(1),
        Rocketmq(v55, SHUTDOWN),
        Killed(2),
        Rocketmq(v55, HALT),
        Closed,
        Rocketmq(v49, HALT),
        Killed(2),
        Killed(1),
        Rocketmq(v55, HALT),
    ]);
}

#[test]
fn repeated_kills_of_spanlog() {
    run_turns(&[
        Killed(0),
        Killed(1),
        Killed(2),
        Killed(0),
        Rocketmq(Version::V55, HALT),
        Killed(2),
    ]);
}
