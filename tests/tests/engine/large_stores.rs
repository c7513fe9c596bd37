//! Costs that must not grow with the length of the log, or with the load of its disks.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use spanlog::embedding::Task;
use spanlog::internal::disk::{Clock, Disk, MemDisk};
use spanlog::read::{KeyQuery, PropertyFilter};
use spanlog::{CursorOptions, Message, Options, QueueOffset, ReadLimits, Store};
use spanlog_tests::fault_disk::{FaultDisk, Operation};
use spanlog_tests::machine::Machine;
use spanlog_tests::small_store::{NOW_MS, ROOT, TOPIC, append, bare_options, check, open, options};

/// No message gets older than a second before its flush. Without a thread that flushes, the
/// throttle does not pause a writer but makes it flush, which a test can see without a real clock.
#[test]
fn one_slow_flush_does_not_throttle_the_writer() {
    const BYTES_PER_MS: u64 = 4000;
    let disk = Arc::new(FaultDisk::new(Arc::new(MemDisk::new())));
    let clock = Arc::new(Clock::manual(NOW_MS));
    let options = bare_options().segment_size(16 << 20).queue_file_size(20_000).key_index(false);
    let store = Store::open_on(disk.clone(), Arc::clone(&clock), ROOT, options).unwrap();
    let write_for = |time_ms| {
        for _ in 0..time_ms {
            store.append(&Message::new(TOPIC, 0, &[7; BYTES_PER_MS as usize])).unwrap();
        }
    };
    let flushed = || store.watermarks().unwrap().flushed;
    // The messages of half a second, and a flush of about 0.45 seconds.
    write_for(500);
    assert_eq!(flushed().get(), 0, "the throttle accepts this many bytes");
    clock.advance(500);
    disk.set_speed(&clock, BYTES_PER_MS * 115 / 100);
    store.flush().unwrap();
    assert!(clock.now_ms() - NOW_MS < 1000);
    disk.set_speed(&clock, u64::MAX);
    let before = flushed();
    // The messages that have arrived meanwhile.
    write_for(450);
    assert_eq!(flushed(), before);
}

#[test]
fn a_search_passes_more_segments_than_can_be_mapped() {
    const SEGMENTS: usize = 40;
    for zero_copy in [false, true] {
        let machine = Machine::default();
        let options = bare_options().max_maps(8).index_entries(Some(1000)).index_slots(Some(10));
        let store = machine.open(options.zero_copy(zero_copy));
        let message = || Message::new(TOPIC, 0, &[7; 3000]).keys(&["key"]);
        for _ in 1..SEGMENTS {
            store.append(&message()).unwrap();
            machine.clock.advance(1);
        }
        store.append(&message().properties(&[("level", "error")])).unwrap();
        store.wait_keys_indexed().unwrap();
        assert_eq!(store.query(TOPIC, "key", &KeyQuery::new().to_ms(NOW_MS)).unwrap().len(), 1);
        let mut errors = CursorOptions::new();
        errors.condition = Some(PropertyFilter::parse("level = 'error'").unwrap());
        let cursor = store.cursor(TOPIC, "alerts", errors).unwrap();
        assert_eq!(cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap().len(), 1);
        if !zero_copy {
            let all = KeyQuery::new().max_messages(SEGMENTS);
            assert_eq!(store.query(TOPIC, "key", &all).unwrap().len(), SEGMENTS);
            let all = ReadLimits::new().max_messages(SEGMENTS);
            assert_eq!(store.read(TOPIC, 0, QueueOffset::ZERO, all).unwrap().len(), SEGMENTS);
        }
    }
}

/// Each index file has the keys of five messages. The clock is wrong for one in the middle of a
/// file, which its header does not show.
#[test]
fn a_lookup_uses_only_the_index_files_of_its_time_range() {
    let machine = Machine::default();
    let options = bare_options().segment_size(1 << 20).index_entries(Some(11)).index_slots(Some(4));
    let store = machine.open(options.clone());
    for number in 0..200 {
        let time_ms = match number {
            52 => 150,
            197 => 7,
            _ => number,
        };
        machine.clock.set(NOW_MS + time_ms);
        store.append(&Message::new(TOPIC, 0, b"").keys(&["key"])).unwrap();
    }
    store.wait_keys_indexed().unwrap();
    store.close().unwrap();
    for (time_ms, expected, files) in [(150, 2, 3), (7, 2, 2), (20, 1, 2), (500, 0, 0)] {
        let store = machine.open(options.clone().read_only(time_ms == 7));
        let query = KeyQuery::new().from_ms(NOW_MS + time_ms).to_ms(NOW_MS + time_ms);
        let before = machine.disk.count(Operation::Map);
        assert_eq!(store.query(TOPIC, "key", &query).unwrap().len(), expected);
        assert!(machine.disk.count(Operation::Map) - before <= files, "at {time_ms}");
    }
}

#[test]
fn a_lookup_evicts_no_mappings_for_more_index_files_than_can_be_mapped() {
    let machine = Machine::default();
    let options = bare_options().segment_size(1 << 20).index_entries(Some(11)).index_slots(Some(4));
    let store = machine.open(options.max_maps(8));
    for number in 0..200 {
        store.append(&Message::new(TOPIC, 0, b"").keys(&[&(number % 50).to_string()])).unwrap();
    }
    store.wait_keys_indexed().unwrap();
    for key in 0..50 {
        let before = machine.disk.count(Operation::Map);
        assert_eq!(store.query(TOPIC, &key.to_string(), &KeyQuery::new()).unwrap().len(), 4);
        assert!(machine.disk.count(Operation::Map) - before <= 2, "key {key}");
    }
}

#[test]
fn a_read_only_store_lists_no_directory_for_a_new_segment() {
    let machine = Machine::default();
    let store = machine.open(options());
    append(&store, 0..30);
    let disk = Arc::new(FaultDisk::new(machine.mem.clone()));
    let options = bare_options().read_only(true);
    let reader = Store::open_on(disk.clone(), machine.clock.clone(), ROOT, options).unwrap();
    let before = disk.count(Operation::List);
    append(&store, 30..200);
    store.flush().unwrap();
    reader.refresh().unwrap();
    assert_eq!(disk.count(Operation::List), before);
    assert_eq!(reader.segments().unwrap().len(), store.segments().unwrap().len());
    check(&reader, 0..200);
}

/// As `cleaning_opens_only_the_queues_of_deleted_messages` of `many_queues.rs`, after reopening.
#[test]
fn the_first_deletion_opens_only_the_queues_of_deleted_messages() {
    const QUEUES: u32 = 300;
    let options = options().segment_size(128 << 10).key_index(false).max_maps(8);
    let disk = Arc::new(FaultDisk::new(Arc::new(MemDisk::new())));
    let store = open(&disk, options.clone()).unwrap();
    while store.segments().unwrap().len() < 2 {
        store.append(&Message::new("first", 0, &[0; 30_000])).unwrap();
    }
    for queue in 0..QUEUES {
        store.append(&Message::new("devices", queue, b"21.5")).unwrap();
    }
    store.close().unwrap();
    let store = open(&disk, options).unwrap();
    store.run(Task::Checkpoint).unwrap();
    let before = disk.count(Operation::Open);
    store.trim(store.segments().unwrap()[1].base).unwrap();
    let opened = disk.count(Operation::Open) - before;
    assert_eq!(store.bounds("first", 0).unwrap().unwrap().min.get(), 4);
    assert!(opened < u64::from(QUEUES / 2), "{opened} files were opened");
}

#[test]
fn the_inspection_of_a_read_only_store_does_not_read_all_state() {
    const VALUE_BYTES: usize = 10_000;
    const COUNT: usize = 100;
    let machine = Machine::default();
    let store = machine.open(bare_options().segment_size(4 << 20));
    for key in 0..COUNT {
        store.set_state(&key.to_string(), Some(&[7; VALUE_BYTES])).unwrap();
    }
    let reader = machine.open(Options::new().read_only(true).background(false));
    reader.inspect().unwrap();
    let before = machine.disk.read_bytes();
    reader.inspect().unwrap();
    let bytes = (machine.disk.read_bytes() - before) as usize;
    assert!(bytes < COUNT * VALUE_BYTES / 2, "{bytes} bytes were read");
    // Damage is still found, only later.
    store.flush().unwrap();
    let journal = Path::new(ROOT).join(".spanlog/journal");
    let content = machine.mem.read(&journal).unwrap().unwrap();
    for (at, _) in content.chunks(100_000).enumerate() {
        machine.mem.flip(&journal, 100_000 * at as u64 + 5000, 1).unwrap();
    }
    machine.clock.advance(2000);
    assert!(reader.inspect().unwrap().journal_damage.is_some());
}

/// Each file of the queue has 20 entries, and only a few stay mapped.
#[test]
fn the_report_of_a_cursor_does_not_visit_each_offline_job() {
    let machine = Machine::default();
    let store = machine.open(options().segment_size(512 << 10).max_maps(8).key_index(false));
    let cursor = store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap();
    while store.segments().unwrap().len() < 2 {
        store.append_many(&vec![Message::new(TOPIC, 0, b""); 50]).unwrap();
    }
    store.flush().unwrap();
    machine.shut_down(Path::new("/d0"));
    machine.probe_after(&store, 60_000);
    assert!(!cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap().missed().is_empty());
    let first = store.cursors().unwrap()[0].counts;
    let before = machine.disk.total();
    assert_eq!(store.cursors().unwrap()[0].counts, first);
    let calls = machine.disk.total() - before;
    assert!(calls < 100, "{calls} calls of the disk");
    // The jobs no longer count once they are given up.
    store.remove_directory("/d0").unwrap();
    assert!(store.cursors().unwrap()[0].counts.ready < first.ready / 2);
}

/// The queue has more files than can be mapped, so that each one takes calls of the disk.
#[test]
fn the_report_of_a_cursor_does_not_visit_each_pending_job_after_a_loss() {
    let machine = Machine::default();
    let store = machine.open(options().segment_size(2 << 20).max_maps(8).key_index(false));
    while store.segments().unwrap().len() < 4 {
        store.append_many(&vec![Message::new(TOPIC, 0, b""); 50]).unwrap();
    }
    store.flush().unwrap();
    machine.shut_down(Path::new("/d1"));
    machine.probe_after(&store, 60_000);
    store.remove_directory("/d1").unwrap();
    let cursor = store.cursor(TOPIC, "workers", CursorOptions::new().max_pending(1 << 20)).unwrap();
    while store.cursors().unwrap()[0].counts.ready > 0 {
        cursor.poll(ReadLimits::new().max_messages(1000), Duration::ZERO).unwrap();
    }
    let before = machine.disk.total();
    let running = store.cursors().unwrap()[0].counts.running;
    assert!(running > 20_000, "{running} jobs");
    assert!(machine.disk.total() - before < running / 20);
}

/// Only the first 4,096 of them are sampled.
#[test]
fn a_report_omits_the_lost_ones_among_many_pending_jobs() {
    let machine = Machine::default();
    let store = machine.open(options().segment_size(1 << 20).queue_file_size(200_000));
    while store.segments().unwrap().len() < 4 {
        store.append_many(&vec![Message::new(TOPIC, 0, b""); 50]).unwrap();
    }
    let cursor = store.cursor(TOPIC, "workers", CursorOptions::new().max_pending(1 << 20)).unwrap();
    while !cursor.poll(ReadLimits::new().max_messages(1000), Duration::ZERO).unwrap().is_empty() {}
    let running = || store.cursors().unwrap()[0].counts.running;
    let before = running();
    store.flush().unwrap();
    let dir = store.segments().unwrap()[2].path.parent().unwrap().to_owned();
    machine.shut_down(&dir);
    machine.clock.advance(1);
    store.run(Task::Probe).unwrap();
    store.remove_directory(&dir).unwrap();
    let lost: u64 = store.losses().unwrap().iter().map(|loss| loss.messages).sum();
    assert!(lost > 4096 && before - lost > 4096, "{lost} of {before}");
    assert_eq!(running(), before - lost);
}
