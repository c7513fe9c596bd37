//! `read_log`, `append_log` and `truncate_to`.

use std::sync::Arc;

use spanlog::embedding::Task;
use spanlog::internal::append_log;
use spanlog::internal::disk::{Disk, MemDisk};
use spanlog::jobs::Seek;
use spanlog::{CursorOptions, ErrorKind, Message, Position, Store};
use spanlog_tests::fault_disk::{Failure, Fault, FaultDisk};
use spanlog_tests::small_store::{
    ROOT, TOPIC, append, bare_options, check, files, open, options, survivors, try_append,
};

use super::{Machine, log_from};

fn filled(count: u32) -> (Machine, Store) {
    let machine = Machine::new(&[]);
    let store = open(&machine.disk, bare_options()).unwrap();
    append(&store, 0..count);
    (machine, store)
}

fn copy(from: &Store, to: &Store, mut position: Position, len: usize) -> spanlog::Result<()> {
    while position < from.watermarks().unwrap().appended {
        let bytes = from.read_log(position, len)?;
        let end = append_log(to, position, &bytes)?;
        position += bytes.len() as u64;
        assert!(end <= position && end == to.watermarks().unwrap().appended);
    }
    Ok(())
}

#[test]
fn bytes_may_be_cut_anywhere() {
    let (_, original) = filled(60);
    for len in [1, 7, 8, 9, 300, 4095, 4096] {
        let (machine, store) = filled(0);
        copy(&original, &store, Position::ZERO, len).unwrap();
        assert_eq!(log_from(&store, Position::ZERO), log_from(&original, Position::ZERO));
        append(&store, 60..70);
        check(&store, 0..70);
        store.close().unwrap();
        machine.verify();
    }
}

#[test]
fn one_call_may_span_segments() {
    let (_, original) = filled(60);
    let (_, store) = filled(0);
    let end = append_log(&store, Position::ZERO, &log_from(&original, Position::ZERO)).unwrap();
    assert_eq!(end, original.watermarks().unwrap().appended);
    check(&store, 0..60);
}

#[test]
fn reads_outside_the_log_fail() {
    let (_, store) = filled(60);
    let start = store.trim(Position::new(4096)).unwrap();
    let end = store.watermarks().unwrap().appended;
    assert_eq!(store.read_log(Position::ZERO, 10).unwrap_err().start(), Some(start));
    assert_eq!(store.read_log(end, 10).unwrap(), b"");
    for position in [end + 1, Position::new(u64::MAX)] {
        let error = store.read_log(position, 10).unwrap_err();
        assert_eq!((error.kind(), error.limit()), (ErrorKind::Invalid, Some(end.get())));
    }
}

#[test]
fn bytes_that_do_not_continue_the_log_are_refused() {
    let (_, original) = filled(60);
    let (_, store) = filled(0);
    let log = log_from(&original, Position::ZERO);
    let end = append_log(&store, Position::ZERO, &log[..1000]).unwrap();
    for position in [0, 999, 1001, 4096, 1 << 63, u64::MAX] {
        let error = append_log(&store, Position::new(position), &log[..100]).unwrap_err();
        assert_eq!((error.kind(), error.limit()), (ErrorKind::Invalid, Some(end.get())));
    }
    assert_eq!(append_log(&store, end, &log[..1000]).unwrap_err().kind(), ErrorKind::Corrupt);
    append_log(&store, end, &log[end.get() as usize..]).unwrap();
    check(&store, 0..60);
}

#[test]
fn no_changed_byte_of_a_record_is_accepted() {
    let (_, original) = filled(1);
    let first = original.watermarks().unwrap().appended;
    let second = try_append(&original, 1).unwrap().end;
    let log = log_from(&original, Position::ZERO);
    let mut accepted = 0;
    for at in first.get()..second.get() {
        let (_, store) = filled(0);
        let mut changed = log.clone();
        changed[at as usize] ^= 0x40;
        drop(append_log(&store, Position::ZERO, &changed));
        assert!(store.watermarks().unwrap().appended >= first);
        accepted += usize::from(store.watermarks().unwrap().appended > first);
    }
    // A record whose property `__CRC32#` has another name only has the checksum of its body.
    assert!(accepted <= "__CRC32#".len() + 2, "{accepted}");
}

#[test]
fn another_segment_length_is_refused() {
    let (_, original) = filled(100);
    let store = open(&Arc::new(MemDisk::new()), bare_options().segment_size(8192)).unwrap();
    let error = copy(&original, &store, Position::ZERO, 500).unwrap_err();
    assert_eq!((error.kind(), error.limit()), (ErrorKind::Invalid, Some(8192)));
}

/// Runs `change` with a failure from each disk operation on, and calls `check` with the disks that
/// a kill and two power failures leave.
fn interrupt(
    prepare: impl Fn() -> Arc<MemDisk>,
    change: impl Fn(Arc<FaultDisk>) -> spanlog::Result<()>,
    check: impl Fn(Machine),
) {
    for nth in 1.. {
        let memory = prepare();
        let disk = Arc::new(FaultDisk::new(memory.clone()));
        disk.fail(Fault { operation: None, nth, failure: Failure::Io, persistent: true });
        let is_done = change(Arc::clone(&disk)).is_ok();
        let mut random = fastrand::Rng::with_seed(nth);
        let partly = memory.crash(&mut || random.bool());
        for after in [memory.kill(), memory.crash(&mut || false), partly] {
            println!("operation {nth}");
            check(Machine { disk: Arc::new(after), options: bare_options() });
        }
        if disk.fired().is_empty() {
            return assert!(is_done && nth > 1);
        }
    }
}

#[test]
fn a_log_may_begin_at_a_later_segment() {
    let (_, original) = filled(50);
    let start = original.trim(Position::new(8192)).unwrap();
    let change = |disk| {
        let store = open(&disk, bare_options())?;
        copy(&original, &store, start, 4096).and_then(|()| store.close())
    };
    interrupt(Arc::default, change, |machine| {
        let store = machine.open();
        copy(&original, &store, store.watermarks().unwrap().appended.max(start), 4096).unwrap();
        assert_eq!(store.watermarks().unwrap().start, start);
        assert_eq!(survivors(&store).numbers, survivors(&original).numbers);
        assert_eq!(try_append(&store, 51).unwrap().queue_offset.get(), 17);
        store.close().unwrap();
        machine.verify();
    });
}

#[test]
fn truncation_completes_after_any_interruption() {
    let (machine, store) = filled(20);
    let end = store.watermarks().unwrap().appended;
    append(&store, 20..45);
    store.close().unwrap();
    let truncate = |disk: Arc<dyn Disk>| Store::truncate_on(disk, ROOT, &bare_options(), end);
    let check_disk = |machine: Machine| {
        let found = survivors(&open(&Arc::new(machine.disk.kill()), bare_options()).unwrap());
        assert!(found.errors.is_empty() && found.numbers.len() >= 20);
        assert!(found.numbers.iter().copied().eq(0..found.numbers.len() as u32));
        truncate(machine.disk.clone()).unwrap();
        let store = machine.open();
        assert_eq!(store.watermarks().unwrap().appended, end);
        append(&store, 20..23);
        check(&store, 0..23);
        store.close().unwrap();
        machine.verify();
    };
    interrupt(|| machine.disk.kill().into(), |disk| truncate(disk), check_disk);
}

#[test]
fn truncation_saves_the_records_and_rewinds_keys_and_cursors() {
    let (machine, store) = filled(3);
    let keyed = |body| Message::new(TOPIC, 0, body).keys(&["key"]);
    let old = store.append(&keyed(b"old")).unwrap();
    drop(store.cursor(TOPIC, "all", CursorOptions::new()).unwrap());
    store.reset_cursor(TOPIC, "all", Seek::End).unwrap();
    let truncate = |end| Store::truncate_on(machine.disk.clone(), ROOT, &bare_options(), end);
    assert_eq!(truncate(old.position).unwrap_err().kind(), ErrorKind::Locked);
    store.close().unwrap();
    for inside in [old.position + 1, old.end + 1, Position::new(4096), Position::new(u64::MAX)] {
        assert_eq!(truncate(inside).unwrap_err().kind(), ErrorKind::Invalid);
    }
    truncate(old.position).unwrap();
    let saved = files(machine.disk.as_ref(), &std::path::Path::new(ROOT).join(".spanlog/saved"));
    assert_eq!(saved.iter().map(|file| file.1).collect::<Vec<_>>(), [old.end - old.position]);

    let store = machine.open();
    assert_eq!(store.append(&keyed(b"newer")).unwrap().queue_offset, old.queue_offset);
    let found = store.query(TOPIC, "key", &Default::default()).unwrap();
    let bodies: Vec<_> =
        found.iter().map(|stored| stored.decode().unwrap().stored_body()).collect();
    assert_eq!(bodies, [b"newer"]);
    assert_eq!(store.cursors().unwrap()[0].lag.messages, 1);
}

#[test]
fn truncation_keeps_the_offsets_of_expired_queues() {
    let (machine, store) = filled(0);
    store.append(&Message::new("old", 0, b"expires")).unwrap();
    append(&store, 0..40);
    let start = store.trim(Position::new(4096)).unwrap();
    store.close().unwrap();
    Store::truncate_on(machine.disk.clone(), ROOT, &bare_options(), start).unwrap();
    let receipt = machine.open().append(&Message::new("old", 0, b"next")).unwrap();
    assert_eq!((receipt.position, receipt.queue_offset.get()), (start, 1));
}

/// Regression test: after an opening, copied changes stayed in memory and in the log, so a kill and
/// the loss of their segment undid them.
#[test]
fn copied_changes_outlive_the_disk_of_their_segment() {
    let (_, original) = filled(60);
    original.set_state("vote", Some(b"1")).unwrap();
    append(&original, 60..61);
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    copy(&original, &store, Position::ZERO, 4096).unwrap();
    store.run(Task::Flush).unwrap();
    let segments = store.segments().unwrap();
    let directory = segments.last().unwrap().path.parent().unwrap();
    let disk = Arc::new(disk.crash(&mut || true));
    disk.lose(directory);
    let store = open(&disk, bare_options().allow_offline(true)).unwrap();
    store.remove_directory(directory).unwrap();
    assert_eq!(store.state("vote").unwrap().as_deref(), Some(b"1".as_slice()));
}
