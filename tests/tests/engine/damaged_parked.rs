//! What damage costs among delayed messages.

use std::time::Duration;

use spanlog::embedding::{Next, Task};
use spanlog::{Message, Options, Position, Store};
use spanlog_tests::fault_disk::Conditions;
use spanlog_tests::known_faults::known_fault;
use spanlog_tests::machine::Machine;
use spanlog_tests::small_store::{self, TOPIC};

const HOUR_MS: i64 = 3_600_000;
const SEGMENT_BYTES: u64 = 64 << 10;

fn options() -> Options {
    small_store::options().segment_size(SEGMENT_BYTES)
}

/// Returns a position in a sector that only this message has.
fn append(store: &Store, topic: &str, delay: Duration) -> Position {
    store.append(&Message::new(topic, 0, &[7; 9000]).delay(delay)).unwrap().position + 4500
}

fn spoil_sector(machine: &Machine, store: &Store, position: Position) {
    store.flush().unwrap();
    let bad_sector = Some((store.segments().unwrap().remove(0).path, position.get() / 4096 * 4096));
    machine.disk.set_conditions(Conditions { bad_sector, ..Conditions::default() });
}

/// Returns the number of all delivered messages.
fn deliver_after(machine: &Machine, store: &Store, time_ms: i64) -> u64 {
    machine.probe_after(store, time_ms);
    while store.run(Task::Deliver).unwrap() == Next::Again {}
    store.wait_indexed().unwrap();
    store.bounds(TOPIC, 0).unwrap().unwrap_or_default().max.get()
}

#[test]
fn a_bad_sector_hides_only_its_own_message() {
    let machine = Machine::default();
    let store = machine.open(options());
    let positions = [(); 3].map(|()| append(&store, TOPIC, Duration::from_secs(60)));
    assert_eq!(deliver_after(&machine, &store, 0), 0);
    spoil_sector(&machine, &store, positions[1]);
    assert_eq!(store.delayed(None, 9).unwrap().len(), 2);
    assert_eq!(deliver_after(&machine, &store, HOUR_MS), 2);
    machine.end_faults();
    assert_eq!(deliver_after(&machine, &store, HOUR_MS), 3);
}

/// The sector could have canceled the first message, but not the second.
#[test]
fn a_replay_waits_for_a_bad_sector_only_for_an_hour_and_only_with_earlier_messages() {
    let machine = Machine::default();
    // This saves no snapshot.
    let store = machine.open(options().deliver(false));
    append(&store, TOPIC, Duration::from_secs(1));
    let position = append(&store, "other", Duration::ZERO);
    append(&store, TOPIC, Duration::from_secs(1));
    store.close().unwrap();
    let store = machine.open(options());
    spoil_sector(&machine, &store, position);
    assert_eq!(deliver_after(&machine, &store, 5000), 1);
    assert_eq!(deliver_after(&machine, &store, 5000), 1);
    assert_eq!(deliver_after(&machine, &store, HOUR_MS), 2);
}

#[test]
fn a_corrupt_message_keeps_its_segment_only_while_there_is_room() {
    let machine = Machine::default();
    let mut options = options();
    options.set("capacity", "4MiB").unwrap();
    let store = machine.open(options);
    let positions = [(); 2].map(|()| append(&store, TOPIC, Duration::from_secs(1 << 24)));
    store.flush().unwrap();
    machine.mem.flip(&store.segments().unwrap()[0].path, positions[0].get(), 1).unwrap();
    for _ in 0..30 {
        append(&store, "other", Duration::ZERO);
    }
    machine.probe_after(&store, 100 * HOUR_MS);
    drop(store.clean(None));
    assert_eq!(store.watermarks().unwrap().start, Position::ZERO);
    for _ in 0..600 {
        append(&store, "other", Duration::ZERO);
    }
    assert_eq!(deliver_after(&machine, &store, 1000 << 24), 1);
}

#[test]
fn a_corrupt_cancellation_still_cancels() {
    let machine = Machine::default();
    let store = machine.open(options().deliver(false));
    let message = Message::new(TOPIC, 0, b"late").keys(&["key"]).delay(Duration::from_secs(9));
    let end = store.append(&message).unwrap().end;
    assert_eq!(store.cancel(TOPIC, "key").unwrap(), 1);
    append(&store, "other", Duration::ZERO);
    store.close().unwrap();
    let store = machine.open(options());
    machine.mem.flip(&store.segments().unwrap()[0].path, end.get() + 5, 1).unwrap();
    known_fault("damage-undoes-a-cancellation", deliver_after(&machine, &store, HOUR_MS) == 0);
}
