//! The space that the journal takes, and its share of a capacity.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use spanlog::embedding::{Next, Task};
use spanlog::internal::Limits;
use spanlog::internal::disk::{Access, Clock, Disk, MemDisk};
use spanlog::state::StateUpdate;
use spanlog::{CursorOptions, ErrorKind, Message, Options, Result, Store};
use spanlog_tests::small_store::{ROOT, TOPIC, bare_options, fixed_clock, open};

const MIB: u64 = 1 << 20;
const VALUE: &[u8] = &[7; 10_000];

/// An entry with its key, and with the one by which it expires.
const ENTRY_BYTES: u64 = VALUE.len() as u64 + 100;

const HALF_BYTES: usize = 64 << 10;
const MIN_BYTES: u64 = 2 * HALF_BYTES as u64;

struct World {
    disk: Arc<MemDisk>,
    clock: Arc<Clock>,
    store: Store,
}

impl World {
    /// The shortest journal is shorter than usual, so that little state outgrows it.
    fn new(options: Options) -> Self {
        let limits = Limits { journal_half_bytes: HALF_BYTES, ..Limits::DEFAULT };
        let disk = Arc::new(MemDisk::with_limits(limits));
        let clock = fixed_clock();
        let options = options.segment_size(256 << 10).queue_file_size(20_000).key_index(false);
        let store = Store::open_on(disk.clone(), Arc::clone(&clock), ROOT, options).unwrap();
        Self { disk, clock, store }
    }

    fn journal_bytes(&self) -> u64 {
        self.disk.stat(&Path::new(ROOT).join(".spanlog/journal")).unwrap().unwrap().len
    }

    fn set(&self, number: u64, value: Option<&[u8]>) -> Result<()> {
        self.store.set_state(&format!("result/{number}"), value)
    }

    fn append(&self) -> Result<()> {
        self.store.append(&Message::new(TOPIC, 0, VALUE)).map(drop)
    }

    /// Runs what the threads of an idle store would run within a minute.
    fn idle(&self) {
        self.clock.advance(60_000);
        self.store.run(Task::Probe).unwrap();
        while self.store.run(Task::Clean).unwrap() == Next::Again {}
        self.store.run(Task::Flush).unwrap();
    }
}

#[test]
fn the_journal_takes_at_most_three_times_its_content() {
    let world = World::new(bare_options());
    let check = |count: u64| {
        let len = world.journal_bytes();
        assert!(len <= MIN_BYTES.max(3 * count * ENTRY_BYTES), "{len} bytes for {count} entries");
    };
    for number in 0..100 {
        world.set(number, Some(VALUE)).unwrap();
        if number % 10 == 9 {
            world.store.run(Task::Flush).unwrap();
        }
        check(number + 1);
    }
    for number in (0..100).rev() {
        world.set(number, None).unwrap();
        world.store.run(Task::Flush).unwrap();
        check(number);
    }
}

#[test]
fn an_idle_journal_shrinks_once_its_disk_has_room_for_the_new_file() {
    let world = World::new(bare_options());
    (0..50).for_each(|number| world.set(number, Some(VALUE)).unwrap());
    world.disk.set_capacity(Path::new("/"), 0);
    (0..50).for_each(|number| world.set(number, None).unwrap());
    drop(world.store.run(Task::Flush));
    assert!(world.journal_bytes() > MIB);
    world.disk.set_capacity(Path::new("/"), 1 << 40);
    world.idle();
    assert_eq!(world.journal_bytes(), MIN_BYTES);
}

/// The state is in the store three times: in each half, and in the log.
#[test]
fn no_message_is_deleted_for_spare_room_that_is_not_used() {
    let world = World::new(bare_options().capacity(8 * MIB));
    (0..62).for_each(|_| world.append().unwrap());
    (0..175).for_each(|number| world.set(number, Some(VALUE)).unwrap());
    world.idle();
    world.append().unwrap();
    world.idle();
    assert_eq!(world.store.watermarks().unwrap().start.get(), 0);
}

/// Otherwise a large map would be written again after a few changes.
#[test]
fn frequent_changes_get_ample_spare_room_within_a_capacity() {
    let world = World::new(bare_options().capacity(8 * MIB));
    (0..150).for_each(|number| world.set(number, Some(VALUE)).unwrap());
    assert!(world.journal_bytes() < 150 * ENTRY_BYTES * 9 / 4);
    for byte in 0..30 {
        world.set(0, Some(&[byte; VALUE.len()])).unwrap();
        world.store.run(Task::Flush).unwrap();
    }
    assert!(world.journal_bytes() > 150 * ENTRY_BYTES * 5 / 2);
}

#[test]
fn the_state_stays_within_the_capacity_and_gives_it_back() {
    let world = World::new(bare_options().capacity(4 * MIB));
    // The state takes their place.
    (0..400).for_each(|_| world.append().unwrap());
    let mut count = 0;
    let error = loop {
        if let Err(error) = world.set(count, Some(VALUE)) {
            break error;
        }
        count += 1;
        assert!(world.store.metrics().unwrap().store_bytes <= 4 * MIB, "{count} entries");
    };
    assert_eq!(error.kind(), ErrorKind::Full, "{error}");
    assert!(count > 130, "only {count} entries fit");
    // No history was deleted for the last part, which appends need.
    world.append().unwrap();
    (0..count).for_each(|number| world.set(number, None).unwrap());
    world.idle();
    assert_eq!(world.journal_bytes(), MIN_BYTES);
    world.append().unwrap();
}

/// Otherwise the next opening would read the whole group into memory.
#[test]
fn a_long_group_of_changes_is_not_applied_again_after_a_kill() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, bare_options()).unwrap();
    store.set_state("long", Some(VALUE)).unwrap();
    store.append(&Message::new(TOPIC, 0, b"job")).unwrap();
    let killed = Arc::new(disk.kill());
    let journal = || killed.read(&Path::new(ROOT).join(".spanlog/journal")).unwrap();
    let before = journal();
    let store = open(&killed, bare_options()).unwrap();
    assert_eq!(store.state("long").unwrap().unwrap(), VALUE);
    assert!(journal() == before, "recovery has changed the journal");
}

/// Regression test: cleaning saw only the present use, which was just below `force`.
#[test]
fn history_makes_room_for_a_long_value_if_that_can_fit() {
    let world = World::new(bare_options().capacity(8 * MIB));
    (0..1000).for_each(|_| world.append().unwrap());
    world.idle();
    let start = || world.store.watermarks().unwrap().start;
    let before = start();
    let error = world.set(0, Some(&vec![7; 5 << 20])).unwrap_err();
    assert_eq!((error.kind(), start()), (ErrorKind::Full, before), "{error}");
    world.set(0, Some(&vec![7; 1 << 20])).unwrap();
    assert!(start() > before);
    world.append().unwrap();
}

#[test]
fn no_history_is_deleted_for_a_value_that_a_hold_leaves_no_room_for() {
    let world = World::new(bare_options().capacity(8 * MIB));
    (0..100).for_each(|_| world.append().unwrap());
    let _cursor = world.store.cursor(TOPIC, "team", CursorOptions::new().from_end(true)).unwrap();
    (0..500).for_each(|_| world.append().unwrap());
    assert_eq!(world.set(0, Some(&vec![7; 2 << 20])).unwrap_err().kind(), ErrorKind::Full);
    assert_eq!(world.store.watermarks().unwrap().start.get(), 0);
}

/// Regression test: the removals that the log lacked used up the spare room.
#[test]
fn entries_can_be_replaced_by_others_on_a_full_disk() {
    let world = World::new(bare_options());
    let key = |number: u64| format!("{number:0200}");
    for number in 0..200 {
        world.store.set_state(&key(number), Some(b"value")).unwrap();
    }
    world.append().unwrap();
    world.idle();
    world.disk.set_capacity(Path::new("/"), 0);
    for number in 0..1000 {
        let keys = [key(number), key(number + 200)];
        let update = StateUpdate::new().set(&keys[0], None).set(&keys[1], Some(b"value"));
        world.store.update_state(&update).unwrap();
    }
}

/// Returns the bytes of the journal that are written for a job, beside so many entries of 1 KB.
fn journal_bytes_per_job(entries: usize) -> u64 {
    let limits = Limits { journal_half_bytes: 16 << 10, ..Limits::DEFAULT };
    let disk = Arc::new(MemDisk::with_limits(limits));
    let options = bare_options().segment_size(1 << 20).queue_file_size(100_000).key_index(false);
    let store = open(&disk, options).unwrap();
    let cursor = store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap();
    (0..entries).for_each(|key| store.set_state(&key.to_string(), Some(&[7; 1000])).unwrap());
    store.run(Task::Flush).unwrap();
    let file = disk.open(&Path::new(ROOT).join(".spanlog/journal"), Access::Read).unwrap();
    let half = file.len_bytes() / 2;
    let headers = || {
        let mut headers = [[0; 16]; 2];
        file.read_at(0, &mut headers[0]).unwrap();
        file.read_at(half, &mut headers[1]).unwrap();
        headers
    };
    let jobs_until_next_half = || {
        let before = headers();
        let mut jobs = 0;
        while headers() == before {
            store.append(&Message::new(TOPIC, 0, b"job")).unwrap();
            cursor.ack(cursor.get(Duration::ZERO).unwrap().unwrap().lease()).unwrap();
            jobs += 1;
        }
        jobs
    };
    jobs_until_next_half();
    half / jobs_until_next_half()
}

/// Regression test: with less spare room, a job wrote 600 bytes beside a large state instead of up
/// to 242. The state has just grown, so its spare room is near the minimum.
#[test]
fn a_job_writes_few_bytes_to_the_journal_even_beside_a_large_state() {
    for (entries, most) in [(0, 45), (200, 260)] {
        let bytes = journal_bytes_per_job(entries);
        assert!(bytes <= most, "{bytes} bytes beside {entries} entries");
    }
}
