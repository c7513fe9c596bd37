//! What damage costs among delayed messages.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use spanlog::config::OnDamage;
use spanlog::embedding::{Next, Task};
use spanlog::internal::disk::MemDisk;
use spanlog::{Message, Options, Position, Store};
use spanlog_tests::fault_disk::{Conditions, FaultDisk};
use spanlog_tests::known_faults::known_limit;
use spanlog_tests::machine::Machine;
use spanlog_tests::rounds::stride;
use spanlog_tests::small_store::{self, TOPIC};

use crate::active_disk::bring_back;
use crate::bridges::without;
use crate::known_faults::{abandon, copy, open_backup};
use crate::losses::update_backup;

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

/// The sector could have delivered the first message if it has a record of that queue, but never
/// the second.
#[test]
fn a_replay_waits_for_a_bad_sector_only_for_an_hour_and_only_with_messages_it_may_have_ended() {
    for (topic, counts) in [("other", [2, 2, 2]), (TOPIC, [2, 2, 3])] {
        let machine = Machine::default();
        // This saves no snapshot.
        let store = machine.open(options().deliver(false));
        append(&store, TOPIC, Duration::from_secs(1));
        let position = append(&store, topic, Duration::ZERO);
        append(&store, "other", Duration::ZERO);
        append(&store, TOPIC, Duration::from_secs(1));
        store.close().unwrap();
        let store = machine.open(options());
        spoil_sector(&machine, &store, position);
        let found = [5000, 5000, HOUR_MS].map(|ms| deliver_after(&machine, &store, ms));
        assert_eq!(found, counts, "{topic}");
    }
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

/// Parks a message, and ends it.
type Ending = fn(&Machine, &Store) -> Position;

/// Each returns the position of the first record that has ended its message.
const ENDINGS: [Ending; 4] = [
    |_, store| {
        let end = store.append(&late()).unwrap().end;
        assert_eq!(store.cancel(TOPIC, "key").unwrap(), 1);
        end
    },
    |_, store| decide(store, Store::commit),
    |_, store| decide(store, Store::rollback),
    |machine, store| {
        let end = store.append(&late()).unwrap().end;
        deliver_after(machine, store, 10_000);
        end
    },
];

fn late() -> Message<'static> {
    Message::new(TOPIC, 0, b"late").keys(&["key"]).delay(Duration::from_secs(9))
}

fn decide(store: &Store, decision: fn(&Store, &str) -> spanlog::Result<()>) -> Position {
    let id = store.prepare(&Message::new(TOPIC, 0, b"prepared")).unwrap();
    let end = store.watermarks().unwrap().appended;
    decision(store, &id).unwrap();
    end
}

/// Destroys the heads of the records at `positions` after a kill. Returns true if no message is
/// parked then.
fn stays_ended(machine: &Machine, store: &Store, positions: &[Position], options: Options) -> bool {
    let disk = Arc::new(machine.mem.kill());
    for position in positions {
        disk.flip(&store.segments().unwrap()[0].path, position.get() + 5, 1).unwrap();
    }
    let store = small_store::open(&disk, options).unwrap();
    let open = store.transactions(Duration::ZERO, 9).unwrap();
    open.is_empty() && store.delayed(None, 9).unwrap().is_empty()
}

/// Returns the positions of the records of an ending: a commit has a marker too.
fn end(machine: &Machine, store: &Store, ending: Ending) -> Vec<Position> {
    let mut positions = Vec::new();
    let mut at = ending(machine, store);
    while at < store.watermarks().unwrap().appended {
        positions.push(at);
        at = at + store.get(at).unwrap().len() as u64;
    }
    store.append(&Message::new("other", 0, &[7; 1000])).unwrap();
    store.flush().unwrap();
    store.wait_indexed().unwrap();
    positions
}

#[test]
fn a_corrupt_end_before_the_last_checkpoint_still_ends_its_message() {
    for (delivers, endings) in [(true, &ENDINGS[..]), (false, &ENDINGS[..3])] {
        for (number, &ending) in endings.iter().enumerate() {
            let machine = Machine::default();
            let store = machine.open(options().deliver(delivers));
            // The second end follows a snapshot closely.
            for _ in 0..2 {
                let positions = end(&machine, &store, ending);
                store.run(Task::Checkpoint).unwrap();
                let is_ended = stays_ended(&machine, &store, &positions, options());
                assert!(is_ended, "ending {number}, deliver={delivers}");
            }
        }
    }
}

#[test]
fn a_corrupt_cancellation_still_cancels_after_a_command_has_closed_the_store() {
    for has_crashed in [false, true] {
        let mut machine = Machine::default();
        let mut store = machine.open(options().deliver(false));
        let positions = end(&machine, &store, ENDINGS[0]);
        if has_crashed {
            machine = without(machine.mem.kill(), Path::new("/unused"));
            store = machine.open(options().deliver(false));
        }
        store.close().unwrap();
        let store = machine.open(options().read_only(true));
        assert!(stays_ended(&machine, &store, &positions, options()), "crash: {has_crashed}");
    }
}

/// Returns the number of parked messages in `/backup`.
fn parked_in_backup(disk: &Arc<MemDisk>) -> usize {
    let backup = open_backup(disk, "/backup");
    backup.transactions(Duration::ZERO, 9).unwrap().len() + backup.delayed(None, 9).unwrap().len()
}

#[test]
fn a_corrupt_end_in_a_backup_still_ends_its_message() {
    for (number, ending) in ENDINGS.into_iter().enumerate() {
        let machine = Machine::default();
        let store = machine.open(small_store::options());
        store.append(&late().keys(&[]).delay(Duration::from_secs(3600))).unwrap();
        let positions = end(&machine, &store, ending);
        update_backup(&machine.mem, &store, "/backup");
        let path = open_backup(&machine.mem, "/backup").segments().unwrap().remove(0).path;
        for position in positions {
            machine.mem.flip(&path, position.get() + 5, 1).unwrap();
        }
        assert_eq!(parked_in_backup(&machine.mem), 1, "ending {number}");
    }
}

#[test]
fn an_end_that_is_corrupt_in_the_source_still_ends_its_message_in_a_backup() {
    for (number, ending) in ENDINGS.into_iter().enumerate() {
        let machine = Machine::default();
        let store = machine.open(small_store::options().on_damage(OnDamage::Skip));
        store.append(&late().keys(&[]).delay(Duration::from_secs(3600))).unwrap();
        let positions = end(&machine, &store, ending);
        store.run(Task::Checkpoint).unwrap();
        for position in positions {
            machine.mem.flip(&store.segments().unwrap()[0].path, position.get() + 5, 1).unwrap();
        }
        update_backup(&machine.mem, &store, "/backup");
        assert_eq!(parked_in_backup(&machine.mem), 1, "ending {number}");
    }
}

/// The backup lacks a later segment, which could have had an end of the message.
#[test]
fn a_backup_keeps_a_parked_message_that_only_its_source_has_lost() {
    let machine = Machine::default();
    let store = machine.open(small_store::options());
    store.append(&late()).unwrap();
    update_backup(&machine.mem, &store, "/backup");
    small_store::append(&store, 0..90);
    let first = store.segments().unwrap().remove(0).path;
    store.close().unwrap();
    let store = abandon(&machine.mem, first.parent().unwrap());
    store.run(Task::Deliver).unwrap();
    store.close().unwrap();
    let store = small_store::open(&machine.mem, small_store::bare_options()).unwrap();
    update_backup(&machine.mem, &store, "/backup");
    assert_eq!(parked_in_backup(&machine.mem), 1);
}

/// The first update has the cancellation, but not the message that it ends.
#[test]
fn an_interrupted_healing_of_a_backup_parks_no_message_again() {
    let machine = Machine::default();
    let store = machine.open(small_store::options());
    store.append(&late()).unwrap();
    small_store::append(&store, 0..20);
    assert_eq!(store.cancel(TOPIC, "key").unwrap(), 1);
    let first = store.segments().unwrap().remove(0).path;
    store.close().unwrap();
    machine.set_unmounted(first.parent());
    let open = |disk: &Arc<FaultDisk>| {
        small_store::open(disk, small_store::bare_options().deliver(false)).unwrap()
    };
    let incomplete = Arc::new(MemDisk::new());
    let store = machine.open(small_store::options().allow_offline(true));
    copy(&store, &open(&Arc::new(FaultDisk::new(incomplete.clone())))).unwrap();
    bring_back(&machine, &store);
    for nth in (1..).step_by(stride(5)) {
        let mem = Arc::new(incomplete.kill());
        let disk = Arc::new(FaultDisk::new(mem.clone()));
        let backup = open(&disk);
        disk.fail_from(nth);
        drop(copy(&store, &backup));
        let backup = open(&Arc::new(FaultDisk::new(Arc::new(mem.kill()))));
        copy(&store, &backup).unwrap();
        assert_eq!(backup.delayed(None, 9).unwrap(), [], "call {nth}");
        if disk.fired().is_empty() {
            break;
        }
    }
}

#[test]
fn an_end_reaches_the_root_within_half_a_minute_without_a_checkpoint() {
    let machine = Machine::default();
    let store = machine.open(options().checkpoint_bytes(1 << 20));
    end(&machine, &store, ENDINGS[0]);
    store.run(Task::Checkpoint).unwrap();
    let positions = end(&machine, &store, ENDINGS[0]);
    let stays_ended_after = |time_ms| {
        machine.clock.advance(time_ms);
        store.run(Task::Checkpoint).unwrap();
        stays_ended(&machine, &store, &positions, options().on_damage(OnDamage::Skip))
    };
    known_limit("last-ends-are-only-in-the-log", stays_ended_after(1000));
    assert!(stays_ended_after(29_000));
}
