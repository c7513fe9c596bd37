//! An index entry whose position is corrupt does not pass for that of a deleted or lost message.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use spanlog::internal::disk::{Disk, MemDisk};
use spanlog::jobs::Seek;
use spanlog::read::KeyQuery;
use spanlog::{CursorOptions, ErrorKind, Message, Position, QueueOffset, Store};
use spanlog_tests::known_faults::known_fault;
use spanlog_tests::small_store::{
    QUEUES, ROOT, TOPIC, append, bare_options, files, open, options, survivors, try_append,
};

use crate::known_faults::{abandon, trim_all};

/// They fill about seven segments.
const COUNT: u32 = 90;

/// Returns the disk of a closed store, and the position of each message.
fn filled() -> (Arc<MemDisk>, Vec<Position>) {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    let positions = (0..COUNT).map(|number| try_append(&store, number).unwrap().position).collect();
    store.close().unwrap();
    (disk, positions)
}

/// Overwrites the position in the index entry of a message.
fn set_position(disk: &MemDisk, number: u32, position: u64) {
    let at = 20 * u64::from(number / QUEUES);
    let name = format!("consumequeue/{TOPIC}/{}/{:020}", number % QUEUES, at - at % 400);
    disk.corrupt(&Path::new(ROOT).join(name), at % 400, &position.to_be_bytes()).unwrap();
}

/// Returns the number of the first message at or after `position`.
fn first_from(positions: &[Position], position: u64) -> u32 {
    positions.partition_point(|one| one.get() < position) as u32
}

/// Checks that the store reports the message `number`, returns the other `expected` ones, and has
/// them all after a scrub.
#[track_caller]
fn check_costs_only(store: &Store, number: u32, expected: &[u32]) {
    let found = survivors(store);
    let mut others = expected.to_vec();
    others.retain(|other| *other != number);
    assert_eq!(found.numbers, others, "message {number}");
    let kinds: Vec<_> = found.errors.iter().map(spanlog::Error::kind).collect();
    assert_eq!(kinds, [ErrorKind::Corrupt], "message {number}");
    store.scrub().unwrap();
    assert_eq!(survivors(store).numbers, expected, "message {number}");
}

/// The search for the start of the queue meets some of these entries, and a read meets the others.
#[test]
fn retention_passes_no_message_whose_entry_points_into_the_deleted_range() {
    let (original, positions) = filled();
    let first = first_from(&positions, 2 * 4096);
    let kept: Vec<_> = (first..COUNT).collect();
    for number in (first..COUNT).step_by(QUEUES as usize) {
        // The second one makes the entry invalid.
        for position in [8, 1 << 63] {
            let disk = Arc::new(original.kill());
            let store = open(&disk, bare_options()).unwrap();
            set_position(&disk, number, position);
            store.trim(Position::new(2 * 4096)).unwrap();
            check_costs_only(&store, number, &kept);
        }
    }
}

#[test]
fn an_opening_passes_no_message_whose_entry_points_into_the_deleted_range() {
    let (original, positions) = filled();
    let store = open(&original, bare_options()).unwrap();
    store.trim(Position::new(2 * 4096)).unwrap();
    store.close().unwrap();
    let first = first_from(&positions, 2 * 4096);
    let kept: Vec<_> = (first..COUNT).collect();
    for number in (first..COUNT).step_by(QUEUES as usize) {
        let disk = Arc::new(original.kill());
        set_position(&disk, number, 8);
        check_costs_only(&open(&disk, bare_options()).unwrap(), number, &kept);
    }
}

/// The position fits between its neighbors, but the store knows where the queue begins.
#[test]
fn a_read_does_not_take_the_first_message_for_a_deleted_one() {
    let (disk, positions) = filled();
    let store = open(&disk, bare_options()).unwrap();
    store.trim(Position::new(4096)).unwrap();
    let first = first_from(&positions, 4096);
    set_position(&disk, first, 4095);
    check_costs_only(&store, first, &(first..COUNT).collect::<Vec<_>>());
}

#[test]
fn retention_keeps_the_first_message_whose_entry_points_just_before_the_start() {
    let (disk, positions) = filled();
    let store = open(&disk, bare_options()).unwrap();
    let first = first_from(&positions, 4096);
    set_position(&disk, first, 4095);
    store.trim(Position::new(4096)).unwrap();
    let found = survivors(&store);
    let is_noticed = found.numbers.contains(&first) || !found.errors.is_empty();
    known_fault("corrupt-index-hides-messages", is_noticed);
}

/// Returns a store with a cursor that needs only the messages from number `first` on.
fn with_cursor(first: u32) -> (Arc<MemDisk>, Store) {
    let (disk, _) = filled();
    let store = open(&disk, bare_options()).unwrap();
    // Such a limit keeps the jobs from being moved.
    let cursor = store.cursor(TOPIC, "team", CursorOptions::new().hold_bytes(1 << 30)).unwrap();
    for number in first..first + QUEUES {
        let offset = QueueOffset::new((number / QUEUES).into());
        cursor.seek(Seek::Offset { queue: number % QUEUES, offset }).unwrap();
    }
    (disk, store)
}

#[test]
fn a_cursor_holds_a_message_whose_entry_is_raised() {
    let number = first_from(&filled().1, 2 * 4096) - 1;
    for position in [5 * 4096, 1 << 40, 1 << 63] {
        let (disk, store) = with_cursor(number);
        set_position(&disk, number, position);
        trim_all(&store);
        store.scrub().unwrap();
        trim_all(&store);
        assert_eq!(store.watermarks().unwrap().start.get(), 4096, "{position}");
    }
}

#[test]
fn a_cursor_holds_a_message_whose_entry_is_raised_but_in_order() {
    let number = first_from(&filled().1, 2 * 4096) - 1;
    let (disk, store) = with_cursor(number);
    set_position(&disk, number, 2 * 4096);
    trim_all(&store);
    known_fault("corrupt-index-hides-messages", store.watermarks().unwrap().start.get() <= 4096);
}

#[test]
fn a_parked_message_whose_entry_points_past_the_log_is_kept() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, bare_options()).unwrap();
    let id = store.prepare(&Message::new("decided", 0, b"")).unwrap();
    append(&store, 0..COUNT);
    store.close().unwrap();
    let store = open(&disk, bare_options()).unwrap();
    assert_eq!(store.transactions(Duration::ZERO, 9).unwrap().len(), 1);
    let queue = Path::new(ROOT).join("consumequeue/RMQ_SYS_TRANS_HALF_TOPIC");
    disk.flip(&files(disk.as_ref(), &queue)[0].0, 2, 1).unwrap();
    trim_all(&store);
    store.scrub().unwrap();
    store.commit(&id).unwrap();
}

#[test]
fn a_read_passes_no_message_whose_entry_points_into_a_lost_range() {
    let (original, _) = filled();
    let store = open(&original, bare_options()).unwrap();
    let lost = store.segments().unwrap()[2].path.parent().unwrap().to_owned();
    store.close().unwrap();
    let store = abandon(&original, &lost);
    let kept = survivors(&store).numbers;
    store.close().unwrap();
    let has_neighbors = |number: &u32| {
        number.checked_sub(QUEUES).is_some_and(|previous| kept.contains(&previous))
            && kept.contains(&(number + QUEUES))
    };
    for number in kept.iter().copied().filter(has_neighbors).step_by(QUEUES as usize) {
        let disk = Arc::new(original.kill());
        let store = open(&disk, bare_options()).unwrap();
        set_position(&disk, number, 2 * 4096 + 8);
        check_costs_only(&store, number, &kept);
    }
}

/// Returns the file of the key index, and the offset at which it first has `position`.
fn find_in_key_index(disk: &MemDisk, position: Position) -> (PathBuf, u64) {
    let (path, _) = files(disk, &Path::new(ROOT).join("index")).remove(0);
    let bytes = disk.read(&path).unwrap().unwrap();
    let wanted = position.get().to_be_bytes();
    let at = (40..bytes.len()).step_by(4).find(|&at| bytes[at..].starts_with(&wanted)).unwrap();
    (path, at as u64)
}

#[test]
fn a_lookup_does_not_end_at_an_entry_that_points_outside_the_log() {
    for position in [8_u64, 1 << 40] {
        let disk = Arc::new(MemDisk::new());
        let store = open(&disk, options().index_slots(Some(7)).index_entries(Some(1000))).unwrap();
        append(&store, 0..30);
        store.trim(Position::new(4096)).unwrap();
        let keyed = || store.append(&Message::new(TOPIC, 0, b"").keys(&["key"])).unwrap().position;
        keyed();
        let last = keyed();
        append(&store, 30..31);
        store.close().unwrap();
        // The entry of its unique id comes first.
        let (path, at) = find_in_key_index(&disk, last);
        disk.corrupt(&path, at + 20, &position.to_be_bytes()).unwrap();
        let store = open(&disk, bare_options()).unwrap();
        assert_eq!(store.query(TOPIC, "key", &KeyQuery::new()).unwrap().len(), 2, "{position}");
    }
}
