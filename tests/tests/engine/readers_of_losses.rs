//! Read-only stores whose queues were rebuilt while segments were lost. No index entry shows them
//! the lost messages, or where the log continues after them.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use spanlog::config::Role;
use spanlog::embedding::Task;
use spanlog::internal::disk::Disk;
use spanlog::internal::{Limits, checksum};
use spanlog::{ErrorKind, Options, Position, QueueOffset, ReadLimits, Store};
use spanlog_tests::fault_disk::FaultDisk;
use spanlog_tests::machine::{DIRS, Machine};
use spanlog_tests::small_store::{
    QUEUES, ROOT, TOPIC, append, bare_options, check, open, options, survivors,
};

use crate::active_disk::active_directory;
use crate::known_faults::open_backup;
use crate::races::{interrupt_call, interruptible_disk};

/// They fill six segments: the first one is in `/d0`, and the last one in `/d2`.
const MESSAGES: u32 = 80;

fn table_path() -> PathBuf {
    Path::new(ROOT).join(".spanlog/queues")
}

fn reader_options() -> Options {
    bare_options().read_only(true)
}

/// Opens a reader that finds no offset table, and leaves the files as they were.
fn open_rebuilding(machine: &Machine) -> Store {
    open_rebuilding_on(machine, &machine.disk)
}

fn open_rebuilding_on(machine: &Machine, disk: &Arc<FaultDisk>) -> Store {
    let table = machine.mem.read(&table_path()).unwrap().unwrap();
    machine.mem.lose(&table_path());
    let reader = open(disk, reader_options()).unwrap();
    machine.mem.write(&table_path(), &table);
    reader
}

/// Returns a store whose first half is in the backup `/old`, and all of it in `/backup`.
fn create(machine: &Machine, messages: u32) -> Store {
    let store = machine.open(options());
    append(&store, 0..messages / 2);
    store.backup("/old").unwrap();
    append(&store, messages / 2..messages);
    store.backup("/backup").unwrap();
    store
}

fn abandon(machine: &Machine, store: Store, dir: &Path) -> Store {
    store.close().unwrap();
    machine.mem.lose(dir);
    let store = machine.open(bare_options().allow_offline(true));
    store.remove_directory(dir).unwrap();
    store
}

/// Abandons the last segment, and leaves no directory that could get another one.
fn abandon_end(machine: &Machine, messages: u32) -> Store {
    let store = create(machine, messages);
    let last = active_directory(&store);
    for other in DIRS.iter().filter(|dir| Path::new(dir) != last) {
        store.set_role(other, Role::ReadOnly).unwrap();
    }
    abandon(machine, store, &last)
}

fn lost_messages(store: &Store) -> u64 {
    store.losses().unwrap().iter().map(|loss| loss.messages).sum()
}

/// Restores in two steps, and checks that the `reader` has what the `store` has after each.
fn check_follows_restores(store: &Store, reader: &Store) {
    for backup in ["/old", "/backup"] {
        store.restore(backup).unwrap();
        reader.refresh().unwrap();
        let found = survivors(reader);
        assert_eq!((found.numbers, found.errors.len()), (survivors(store).numbers, 0));
        assert_eq!(lost_messages(reader), lost_messages(store));
    }
    check(reader, 0..MESSAGES);
    append(store, MESSAGES..MESSAGES + 3);
    store.wait_indexed().unwrap();
    reader.refresh().unwrap();
    check(reader, 0..MESSAGES + 3);
}

#[test]
fn a_reader_ends_where_the_writer_continues_and_its_backup_has_the_loss() {
    for messages in [5, MESSAGES] {
        let machine = Machine::default();
        let store = abandon_end(&machine, messages);
        let end = store.watermarks().unwrap().appended;
        assert!(store.segments().unwrap().iter().all(|segment| segment.base < end));
        let reader = open_rebuilding(&machine);
        assert_eq!(reader.watermarks().unwrap().appended, end);
        assert_eq!(reader.backup("/new").unwrap().end, end);
        let losses = open_backup(&machine.mem, "/new").losses().unwrap();
        assert_eq!(losses.last().unwrap().positions.end, end);
    }
}

#[test]
fn a_reader_does_not_pass_a_missing_segment_before_the_abandoned_end() {
    let machine = Machine::default();
    let store = abandon_end(&machine, MESSAGES);
    let last = store.segments().unwrap().pop().unwrap();
    store.close().unwrap();
    machine.mem.lose(&last.path);
    machine.mem.lose(&table_path());
    let opened = Store::open_on(machine.disk, machine.clock, ROOT, reader_options());
    assert_eq!(opened.unwrap_err().kind(), ErrorKind::Offline);
}

#[test]
fn a_reader_that_has_rebuilt_its_queues_finds_restored_messages() {
    for dir in DIRS {
        let machine = Machine::default();
        let store = abandon(&machine, create(&machine, MESSAGES), Path::new(dir));
        check_follows_restores(&store, &open_rebuilding(&machine));
    }
}

#[test]
fn a_reader_finds_restored_messages_at_the_end_of_the_log() {
    let machine = Machine::default();
    let store = abandon_end(&machine, MESSAGES);
    let reader = open_rebuilding(&machine);
    store.set_role(DIRS[0], Role::ReadWrite).unwrap();
    check_follows_restores(&store, &reader);
}

/// The queues then start after the first lost messages, also in the offset table.
#[test]
fn a_reader_finds_restored_messages_after_the_writer_has_rebuilt_the_queues() {
    for dir in DIRS {
        let machine = Machine::default();
        abandon(&machine, create(&machine, MESSAGES), Path::new(dir)).close().unwrap();
        machine.mem.lose(&table_path());
        machine.mem.lose(&Path::new(ROOT).join("consumequeue"));
        machine.open(bare_options()).close().unwrap();
        let store = machine.open(bare_options());
        check_follows_restores(&store, &machine.open(reader_options()));
    }
}

#[test]
fn a_reader_finds_restored_messages_in_the_log_if_the_queues_have_no_files() {
    for dir in DIRS {
        let machine = Machine::default();
        let store = abandon(&machine, create(&machine, MESSAGES), Path::new(dir));
        let reader = open_rebuilding(&machine);
        store.restore("/backup").unwrap();
        store.close().unwrap();
        machine.mem.lose(&Path::new(ROOT).join("consumequeue"));
        reader.refresh().unwrap();
        check(&reader, 0..MESSAGES);
    }
}

/// The restore has added the segments, and has not taken them off the list.
#[test]
fn a_reader_finds_the_messages_of_an_interrupted_restore_once_the_store_is_reopened() {
    let machine = Machine::default();
    let store = abandon(&machine, create(&machine, MESSAGES), Path::new(DIRS[1]));
    let reader = open_rebuilding(&machine);
    let path = Path::new(ROOT).join(".spanlog/losses");
    let list = machine.mem.read(&path).unwrap().unwrap();
    store.restore("/backup").unwrap();
    store.close().unwrap();
    machine.mem.write(&path, &list);
    let _store = machine.open(bare_options());
    reader.refresh().unwrap();
    check(&reader, 0..MESSAGES);
}

/// The opening cannot tell yet what is left of the loss.
#[test]
fn the_end_of_a_backfill_takes_the_messages_of_an_interrupted_restore_off_the_list() {
    let machine = Machine::with_limits(Limits { replay_bytes: 4096, ..Limits::DEFAULT });
    let store = abandon(&machine, create(&machine, 3 * MESSAGES), Path::new(DIRS[1]));
    let path = Path::new(ROOT).join(".spanlog/losses");
    let list = machine.mem.read(&path).unwrap().unwrap();
    store.restore("/backup").unwrap();
    store.close().unwrap();
    let empty = machine.mem.read(&path).unwrap().unwrap();
    machine.mem.write(&path, &list);
    machine.mem.lose(&Path::new(ROOT).join(format!("consumequeue/{TOPIC}/0")));
    let store = machine.open(bare_options());
    assert_eq!(machine.mem.read(&path).unwrap().unwrap(), list);
    for _ in store.segments().unwrap() {
        store.run(Task::Move).unwrap();
    }
    assert_eq!(machine.mem.read(&path).unwrap().unwrap(), empty);
    check(&store, 0..3 * MESSAGES);
}

/// They are the first ones of their queues.
#[test]
fn a_reader_finds_the_messages_of_a_restore_that_runs_during_its_refresh() {
    for nth in 0.. {
        let machine = Machine::default();
        let store = create(&machine, MESSAGES);
        store.trim(Position::new(4096)).unwrap();
        let expected = survivors(&store).numbers;
        let store = abandon(&machine, store, Path::new(DIRS[1]));
        let reader = open_rebuilding_on(&machine, &interruptible_disk(&machine));
        let writer = store.clone();
        let restore = move || drop(writer.restore("/backup").unwrap());
        if !interrupt_call(nth, restore, || _ = reader.refresh().unwrap()) {
            assert!(nth > 10, "only {nth} calls were interrupted");
            break;
        }
        reader.refresh().unwrap();
        assert_eq!(survivors(&reader).numbers, expected, "call {nth}");
    }
}

/// Lets readers see the log up to `end`, as the writer of a replicated store does.
fn acknowledge(machine: &Machine, end: Position) {
    let mut bytes = [b"SPAN\x07\x01\0\0\0\x08".as_slice(), &end.get().to_be_bytes()].concat();
    bytes.extend(checksum(&bytes).to_be_bytes());
    machine.mem.write(&Path::new(ROOT).join(".spanlog/acknowledged"), &bytes);
}

/// Returns the position of the message with a `number` in the backup.
fn position_of(machine: &Machine, number: u32) -> Position {
    let backup = open_backup(&machine.mem, "/backup");
    let offset = QueueOffset::new((number / QUEUES).into());
    let batch = backup.read(TOPIC, number % QUEUES, offset, ReadLimits::new()).unwrap();
    batch.get(0).unwrap().position()
}

/// Checks that a reader which may see only the first `count` messages gets exactly those after a
/// restore, and all once they are acknowledged.
fn check_follows_acknowledged(machine: &Machine, store: &Store, count: u32) {
    let limit = position_of(machine, count);
    assert!(store.losses().unwrap().iter().any(|loss| loss.positions.contains(&limit)));
    acknowledge(machine, limit);
    let reader = open_rebuilding(machine);
    store.set_role(DIRS[0], Role::ReadWrite).unwrap();
    store.restore("/backup").unwrap();
    reader.refresh().unwrap();
    check(&reader, 0..count);
    acknowledge(machine, store.watermarks().unwrap().appended);
    reader.refresh().unwrap();
    check(&reader, 0..MESSAGES);
}

#[test]
fn a_reader_that_ends_within_a_lost_range_gets_its_first_messages() {
    let machine = Machine::default();
    let store = abandon(&machine, create(&machine, MESSAGES), Path::new(DIRS[1]));
    check_follows_acknowledged(&machine, &store, 22);
}

#[test]
fn a_reader_does_not_pass_a_lost_end_that_is_not_acknowledged() {
    let machine = Machine::default();
    let store = abandon_end(&machine, MESSAGES);
    check_follows_acknowledged(&machine, &store, MESSAGES - 2);
}
