//! Regression tests for bugs that the simulation found. The comment in a test describes the bug.

use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use spanlog::config::{DirectoryOptions, OnDamage, OnFull};
use spanlog::embedding::{Next, Task};
use spanlog::internal::disk::{Clock, Disk, MemDisk};
use spanlog::read::Boundary;
use spanlog::repair::Verification;
use spanlog::{
    CursorOptions, Durability, Error, ErrorKind, Message, Options, Queue, QueueOffset,
    QueueOptions, ReadLimits, Store,
};
use spanlog_tests::fault_disk::{Failure, Fault, FaultDisk, Operation};
use spanlog_tests::known_faults::known_fault;
use spanlog_tests::machine::Machine;
use spanlog_tests::small_store::{
    NOW_MS, ROOT, TOPIC, append, bare_options, check, files, open, open_at, options, try_append,
};

/// Returns an in-memory disk, and the same disk with planned faults.
fn disks() -> (Arc<MemDisk>, Arc<FaultDisk>) {
    let mem = Arc::new(MemDisk::new());
    let faults = Arc::new(FaultDisk::new(Arc::clone(&mem) as Arc<dyn Disk>));
    (mem, faults)
}

fn lose_all_changes() -> impl FnMut() -> bool {
    || false
}

#[test]
fn a_queue_created_after_the_checkpoint_survives_a_crash() {
    // Recovery tried to create the queue's file although it existed, and the store could not be
    // opened.
    let mem = Arc::new(MemDisk::new());
    let store = open(&mem, options()).unwrap();
    append(&store, 0..1);
    store.wait_indexed().unwrap();
    store.run(Task::Checkpoint).unwrap();
    append(&store, 1..6);
    store.wait_indexed().unwrap();
    let killed = Arc::new(mem.kill());
    check(&open(&killed, options()).unwrap(), 0..6);
}

#[test]
fn segments_of_a_killed_process_are_durable_after_a_flush() {
    // The next process flushed the segment's content but not its name, and a power failure removed
    // it.
    let mem = Arc::new(MemDisk::new());
    let store = open(&mem, options()).unwrap();
    append(&store, 0..3);
    let killed = Arc::new(mem.kill());
    drop(store);
    let store = open(&killed, options()).unwrap();
    append(&store, 3..6);
    store.flush().unwrap();
    let crashed = Arc::new(killed.crash(&mut lose_all_changes()));
    check(&open(&crashed, options()).unwrap(), 0..6);
}

#[test]
fn a_clean_close_makes_the_name_of_an_empty_segment_durable() {
    // The segment was empty, so it was never flushed, but the next process considered its name
    // durable.
    let mem = Arc::new(MemDisk::new());
    let store = open(&mem, options()).unwrap();
    let large = vec![7; 5000];
    let error = store.append(&Message::new(TOPIC, 0, &large)).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::TooLarge);
    store.close().unwrap();
    let store = open(&mem, options()).unwrap();
    append(&store, 0..3);
    store.flush().unwrap();
    let crashed = Arc::new(mem.crash(&mut lose_all_changes()));
    check(&open(&crashed, options()).unwrap(), 0..3);
}

#[test]
fn unindexed_segments_may_expire() {
    // Segments were deleted before their records were indexed, and indexing failed with `Gone`
    // forever.
    let mem = Arc::new(MemDisk::new());
    let store = open(&mem, options().retention(Duration::ZERO)).unwrap();
    append(&store, 0..60);
    store.clean_round(None, 1).unwrap();
    assert!(store.watermarks().unwrap().start.get() > 0, "no segment was deleted");
    store.wait_indexed().unwrap();
    let bounds = store.bounds(TOPIC, 0).unwrap().unwrap();
    assert_eq!(bounds.max.get(), 20);
    assert!(bounds.min.get() > 0);
}

#[test]
fn offsets_of_expired_messages_are_not_reused() {
    // The queue's index entries were not durable when its last message expired. After a power
    // failure, its offsets started at 0 again.
    let mem = Arc::new(MemDisk::new());
    let store = open(&mem, options().retention(Duration::ZERO)).unwrap();
    store.append(&Message::new("silent", 0, b"only one")).unwrap();
    append(&store, 0..60);
    store.clean_round(None, 5).unwrap();
    assert!(store.watermarks().unwrap().start.get() > 0, "the message has not expired");
    let crashed = Arc::new(mem.crash(&mut lose_all_changes()));
    let store = open(&crashed, options()).unwrap();
    let receipt = store.append(&Message::new("silent", 0, b"another")).unwrap();
    assert_eq!(receipt.queue_offset.get(), 1);
}

#[test]
fn offsets_of_messages_expired_on_a_full_disk_are_not_reused() {
    // If index entries and offset table could not be written, the segment was deleted anyway. After
    // a crash, the offsets of its queues started at 0 again, and after a close those of queues
    // without another message.
    let mem = Arc::new(MemDisk::new());
    let store = open(&mem, options().retention(Duration::ZERO)).unwrap();
    store.append(&Message::new("silent", 0, b"only one")).unwrap();
    append(&store, 0..60);
    mem.set_capacity(Path::new("/"), 0);
    store.clean_round(None, 3).unwrap();
    assert!(store.watermarks().unwrap().start.get() >= 2 * 4096, "no segment was deleted");
    let killed = mem.kill();
    let crashed = mem.crash(&mut lose_all_changes());
    mem.set_capacity(Path::new("/"), 1 << 30);
    store.wait_indexed().unwrap();
    let retained = store.bounds(TOPIC, 0).unwrap().unwrap();
    store.close().unwrap();
    for disk in [killed, crashed, mem.kill()].map(Arc::new) {
        disk.set_capacity(Path::new("/"), 1 << 30);
        let store = open(&disk, options()).unwrap();
        assert_eq!(store.bounds(TOPIC, 0).unwrap(), Some(retained));
        let receipt = store.append(&Message::new("silent", 0, b"another")).unwrap();
        assert_eq!(receipt.queue_offset.get(), 1);
    }
}

/// Seed 255297716514.
#[test]
fn offsets_survive_a_full_root_and_the_loss_of_its_floors() {
    let mem = Arc::new(MemDisk::new());
    let store = open(&mem, options().retention(Duration::ZERO)).unwrap();
    let silent = Message::new("silent", 0, b"");
    store.append(&silent).unwrap();
    append(&store, 0..60);
    mem.set_capacity(Path::new("/"), 0);
    store.clean_round(None, 3).unwrap();
    let killed = Arc::new(mem.kill());
    killed.set_capacity(Path::new("/"), 1 << 30);
    killed.lose(Path::new("/store/.spanlog/floors"));
    let receipt = open(&killed, options()).unwrap().append(&silent).unwrap();
    known_fault("full-root-has-offsets-once", receipt.queue_offset.get() == 1);
}

#[test]
fn an_interrupted_creation_of_a_store_can_be_repeated() {
    // The registry contained directories without a label, which were mistaken for empty mount
    // points.
    for nth in 1.. {
        let (mem, faults) = disks();
        faults.fail_from(nth);
        if open(&faults, options()).is_ok() {
            assert!(nth > 20, "creating a store must take more than {nth} operations");
            return;
        }
        let crashed = Arc::new(mem.crash(&mut lose_all_changes()));
        let store = open(&crashed, options());
        let store = store.unwrap_or_else(|error| panic!("stopped at {nth}: {error}"));
        append(&store, 0..3);
        check(&store, 0..3);
    }
}

#[test]
fn adding_a_directory_can_be_repeated_after_a_failure() {
    // The directory had its label but was not in the registry, and counted as already added.
    let (_mem, faults) = disks();
    let store = open(&faults, options()).unwrap();
    faults.fail_nth(Operation::Replace, 1, Failure::Io);
    let failed = store.add_directory(&DirectoryOptions::new("/d7"));
    assert_eq!(failed.unwrap_err().kind(), ErrorKind::Io);
    store.add_directory(&DirectoryOptions::new("/d7")).unwrap();
    store.close().unwrap();
    drop(store);
    let store = open(&faults, bare_options()).unwrap();
    assert_eq!(store.disks().unwrap().len(), 4);
}

#[test]
fn segment_names_become_durable_in_log_order() {
    // After a power failure, a later segment existed but an earlier one did not.
    let mem = Arc::new(MemDisk::new());
    let store = open(&mem, options()).unwrap();
    append(&store, 0..40);
    for retained in 0..40 {
        let mut count = 0;
        let crashed = Arc::new(mem.crash(&mut || {
            count += 1;
            count - 1 == retained
        }));
        let store = open(&crashed, options());
        let store = store.unwrap_or_else(|error| panic!("only change {retained}: {error}"));
        assert_eq!(store.watermarks().unwrap().start.get(), 0, "only change {retained}");
    }
}

#[test]
fn an_unused_preallocated_segment_is_accepted() {
    // RocketMQ keeps its preallocated segment when it closes. The next append panicked.
    let mem = Arc::new(MemDisk::new());
    let store = open(&mem, options()).unwrap();
    append(&store, 0..3);
    store.close().unwrap();
    drop(store);
    mem.write(Path::new("/d1/00000000000000004096"), &[0; 4096]);
    let store = open(&mem, options()).unwrap();
    assert!(store.recovery().was_clean);
    append(&store, 3..60);
    check(&store, 0..60);
}

/// Fails all writes from the `nth` for lack of space. An append would repeat a single one.
fn fail_writes(faults: &FaultDisk, nth: u64) {
    let operation = Some(Operation::WriteAt);
    faults.fail(Fault { operation, nth, failure: Failure::Full, persistent: true });
}

#[test]
fn bytes_of_a_failed_write_are_ignored() {
    // After a clean close, half of a batch was stored after the end of the log and reported as
    // corrupt.
    let (_mem, faults) = disks();
    faults.set_sparse(true);
    let store = open(&faults, options()).unwrap();
    append(&store, 0..1);
    let batch: Vec<_> = (0..8).map(|_| Message::new(TOPIC, 0, b"of a batch")).collect();
    fail_writes(&faults, 1);
    assert_eq!(store.append_many(&batch).unwrap_err().kind(), ErrorKind::Full);
    faults.heal();
    let shorter = store.append(&Message::new(TOPIC, 1, b"of a batch")).unwrap();
    store.close().unwrap();
    drop(store);
    let store = open(&faults, options()).unwrap();
    assert_eq!(store.watermarks().unwrap().appended, shorter.end);
    assert_eq!(store.bounds(TOPIC, 0).unwrap().unwrap().max.get(), 1);
}

#[test]
fn padding_without_a_following_record_is_flushed() {
    // The padding at the end of the segment was written, but the next record failed, and the
    // padding was never flushed.
    let (mem, faults) = disks();
    faults.set_sparse(true);
    let store = open(&faults, options()).unwrap();
    let large = vec![7; 3500];
    store.append_durable(&Message::new(TOPIC, 0, &large)).unwrap();
    // The ceiling of the new segment and the padding come first.
    fail_writes(&faults, 3);
    store.append(&Message::new(TOPIC, 0, &large)).unwrap_err();
    faults.heal();
    assert_eq!(store.watermarks().unwrap().appended.get(), 4096);
    store.close().unwrap();
    drop(store);
    drop(open(&faults, options()).unwrap());
    let crashed = Arc::new(mem.crash(&mut lose_all_changes()));
    let store = open(&crashed, options()).unwrap();
    assert_eq!(store.watermarks().unwrap().appended.get(), 4096);
}

#[test]
fn a_queue_without_its_first_file_is_rebuilt() {
    // After a power failure, only the second file of a new queue existed, and the queue started in
    // the middle.
    let mem = Arc::new(MemDisk::new());
    let store = open(&mem, options().queue_file_size(100)).unwrap();
    append(&store, 0..40);
    store.flush().unwrap();
    store.wait_indexed().unwrap();
    let crashed = Arc::new(mem.crash(&mut || true));
    let queue = Path::new(ROOT).join("consumequeue").join(TOPIC).join("1");
    crashed.lose(&queue.join("00000000000000000000"));
    check(&open(&crashed, options()).unwrap(), 0..40);
}

#[test]
fn a_failed_flush_of_a_queue_poisons_it() {
    // The next checkpoint skipped the file whose flush had failed, and considered it durable.
    let (mem, faults) = disks();
    let store = open(&faults, options()).unwrap();
    append(&store, 0..30);
    store.wait_indexed().unwrap();
    store.flush().unwrap();
    faults.fail_nth(Operation::Sync, 1, Failure::Io);
    assert_eq!(store.run(Task::Checkpoint).unwrap_err().kind(), ErrorKind::Io);
    assert_eq!(store.run(Task::Checkpoint).unwrap_err().kind(), ErrorKind::Poisoned);
    store.flush().unwrap();
    assert_eq!(store.close().unwrap_err().kind(), ErrorKind::Poisoned);
    let crashed = Arc::new(mem.crash(&mut lose_all_changes()));
    check(&open(&crashed, options()).unwrap(), 0..30);
}

#[test]
fn queues_follow_the_start_of_the_log_after_a_crash() {
    // Retention saves only the start of the log, and the queues kept the first offsets of the old
    // offset table.
    let mem = Arc::new(MemDisk::new());
    let store = open(&mem, options().retention(Duration::ZERO)).unwrap();
    append(&store, 0..60);
    store.run(Task::Index).unwrap();
    store.run(Task::Checkpoint).unwrap();
    store.clean_round(None, 1).unwrap();
    let before = store.bounds(TOPIC, 0).unwrap().unwrap();
    assert!(before.min.get() > 0);
    let killed = Arc::new(mem.kill());
    assert_eq!(open(&killed, options()).unwrap().bounds(TOPIC, 0).unwrap().unwrap(), before);
}

#[test]
fn extreme_times_do_not_overflow() {
    // The flush task overflowed when it subtracted two times.
    for now_ms in [i64::MIN, -1, 0, i64::MAX] {
        let mem = Arc::new(MemDisk::new());
        let store = open_at(&mem, options(), now_ms).unwrap();
        try_append(&store, 0).unwrap();
        for task in [Task::Flush, Task::Index, Task::Checkpoint, Task::Probe, Task::Clean] {
            store.run(task).unwrap();
        }
        store.close().unwrap();
    }
}

#[test]
fn a_batch_with_an_interrupted_write_is_not_stored_in_part() {
    // Flushes with group durability use system calls, like all appends to a file without reserved
    // blocks. A kill interrupted a write between two pages, and only the first of eight messages
    // was stored.
    let options = options().segment_size(1 << 16);
    let group = options.clone().durability(Durability::Group);
    let cases = [(&group, false, 1), (&group, false, 2), (&options, true, 1), (&options, true, 2)];
    for (options, sparse, nth) in cases {
        let (mem, disk) = disks();
        disk.set_sparse(sparse);
        let store = open(&disk, options.clone()).unwrap();
        append(&store, 0..5);
        let operation = Some(Operation::WriteAt);
        disk.fail(Fault { operation, nth, failure: Failure::Io, persistent: true });
        let batch = [(); 8].map(|()| Message::new(TOPIC, 0, &[7; 3000]));
        store.append_many(&batch).unwrap_err();
        let killed = Arc::new(mem.kill());
        check(&open(&killed, options.clone()).unwrap(), 0..5);
    }
}

#[test]
fn a_descriptor_shortage_does_not_end_a_cursors_hold() {
    // If no descriptor was free, the cursors counted as corrupt, and cleaning deleted the messages
    // that they held.
    let mem = Arc::new(MemDisk::new());
    let options = options().retention(Duration::ZERO);
    let store = open(&mem, options.clone()).unwrap();
    append(&store, 0..100);
    store.wait_indexed().unwrap();
    let held = CursorOptions::new().hold_age(Duration::from_millis(1 << 50));
    drop(store.cursor(TOPIC, "billing", held).unwrap());
    store.close().unwrap();
    for operation in [Operation::Open, Operation::Stat, Operation::List, Operation::Read] {
        for nth in 1.. {
            let disk = Arc::new(FaultDisk::new(Arc::new(mem.kill())));
            disk.fail_nth(operation, nth, Failure::Descriptor);
            let opened = open(&disk, options.clone()).or_else(|error| {
                assert_eq!(
                    error.raw_os_error(),
                    Some(libc::EMFILE),
                    "{operation:?} {nth}: {error}"
                );
                open(&disk, options.clone())
            });
            if disk.fired().is_empty() {
                break;
            }
            let store = opened.unwrap();
            store.clean_round(None, 1).unwrap();
            assert_eq!(store.watermarks().unwrap().start.get(), 0, "{operation:?} {nth}");
        }
    }
}

#[test]
fn a_memory_shortage_does_not_skip_messages() {
    // After a failed mapping, an intact message counted as unreadable, and later reads skipped it
    // without an error. A lookup by time skipped it immediately.
    let (_mem, disk) = disks();
    let options = options().max_maps(4).on_damage(OnDamage::Skip);
    let store = open(&disk, options).unwrap();
    append(&store, 0..200);
    store.wait_indexed().unwrap();
    let one = ReadLimits::new().max_messages(1).max_bytes(1);
    let read = |offset| store.read(TOPIC, 0, QueueOffset::new(offset), one);
    let first = || read(0).map(|batch| batch.get(0).map(|message| message.queue_offset().get()));
    let seek = || store.offset_at(TOPIC, 0, NOW_MS, Boundary::Lower).map(|at| Some(at.get()));
    for lookup in [&first as &dyn Fn() -> Result<Option<u64>, Error>, &seek] {
        // The queue's own file may also need a mapping.
        for nth in [1, 1, 2, 2, 3, 3] {
            // Reads of other segments evict the mapping of the first one.
            (30..60).for_each(|offset| drop(read(offset).unwrap()));
            disk.fail_nth(Operation::Map, nth, Failure::Memory);
            match lookup() {
                Err(error) => assert_eq!(error.raw_os_error(), Some(libc::ENOMEM)),
                found => assert_eq!(found.unwrap(), Some(0)),
            }
            disk.heal();
        }
        assert_eq!(lookup().unwrap(), Some(0));
    }
}

#[test]
fn a_file_size_limit_does_not_use_up_the_reserve() {
    // A limit on the length of files (`ulimit -f`) was treated like a full disk, and the space
    // reserved for cleaning was released.
    let (mem, disk) = disks();
    let store = open(&disk, options()).unwrap();
    append(&store, 0..10);
    store.wait_indexed().unwrap();
    store.run(Task::Checkpoint).unwrap();
    append(&store, 10..20);
    store.wait_indexed().unwrap();
    disk.fail_nth(Operation::Replace, 1, Failure::Length);
    let error = store.run(Task::Checkpoint).unwrap_err();
    assert_eq!(error.raw_os_error(), Some(libc::EFBIG));
    assert!(mem.stat(&Path::new(ROOT).join(".spanlog/reserve-1")).unwrap().is_some());
}

#[test]
fn a_sparse_copy_of_the_reserve_gets_its_blocks() {
    // After the root had been copied, releasing the reserve freed nothing.
    let (mem, disk) = disks();
    open(&disk, options()).unwrap().close().unwrap();
    let used = || mem.space(Path::new(ROOT)).unwrap().used;
    let before = used();
    let path = Path::new(ROOT).join(".spanlog/reserve-1");
    mem.write(&path, &mem.read(&path).unwrap().unwrap());
    assert!(used() < before);
    open(&disk, options()).unwrap().close().unwrap();
    assert!(used() >= before);
}

#[test]
fn a_reserve_of_the_wrong_length_is_replaced() {
    // The store allocated all blocks of a long sparse file, which filled the disk.
    let (mem, disk) = disks();
    open(&disk, options()).unwrap().close().unwrap();
    let path = Path::new(ROOT).join(".spanlog/reserve-1");
    let length = || mem.stat(&path).unwrap().unwrap().len;
    let expected = length();
    for wrong in [0, 1 << 20] {
        mem.write(&path, &vec![0; wrong]);
        open(&disk, options()).unwrap().close().unwrap();
        assert_eq!(length(), expected);
    }
}

#[test]
fn cleaning_deletes_nothing_at_the_file_size_limit() {
    // With that limit, a segment was deleted before the offsets of its queues were durable.
    let (_mem, disk) = disks();
    let store = open(&disk, options().retention(Duration::ZERO)).unwrap();
    append(&store, 0..60);
    disk.fail_nth(Operation::Replace, 1, Failure::Length);
    let error = store.clean(None).unwrap_err();
    assert_eq!(error.raw_os_error(), Some(libc::EFBIG));
    assert_eq!(store.watermarks().unwrap().start.get(), 0);
    store.clean(None).unwrap();
    assert!(store.watermarks().unwrap().start.get() > 0);
}

/// Closes from two threads while one background task runs and another one waits. The running task
/// must end before either call returns, and the waiting one must not run.
fn close_during_tasks(
    disk: &FaultDisk,
    run: [&(dyn Fn() -> Result<Next, Error> + Sync); 2],
    close: &(dyn Fn() -> Result<(), Error> + Sync),
    is_closed: &dyn Fn() -> bool,
) {
    let short_time = Duration::from_millis(50);
    let running = disk.pause(Operation::Space);
    thread::scope(|scope| {
        let first = scope.spawn(run[0]);
        running.wait();
        let second = scope.spawn(run[1]);
        thread::sleep(short_time);
        let closing = [scope.spawn(close), scope.spawn(close)];
        while !is_closed() {
            thread::yield_now();
        }
        thread::sleep(short_time);
        let returned_early = closing.iter().any(|closing| closing.is_finished());
        running.wait();
        first.join().unwrap().unwrap();
        closing.into_iter().for_each(|closing| closing.join().unwrap().unwrap());
        assert_eq!(second.join().unwrap().unwrap_err().kind(), ErrorKind::Closed);
        assert!(!returned_early, "the close returned while a task was running");
    });
}

#[test]
fn no_background_task_runs_after_a_close() {
    // A task that had passed the check for a closed store deleted and renamed files that another
    // process owned by then.
    let (_mem, disk) = disks();
    let store = open(&disk, options()).unwrap();
    append(&store, 0..10);
    let run = |task| store.run(task);
    let steps: [&(dyn Fn() -> _ + Sync); 2] = [&|| run(Task::Probe), &|| run(Task::Prepare)];
    close_during_tasks(&disk, steps, &|| store.close(), &|| store.flush().is_err());

    let (_mem, disk) = disks();
    let queue = open_queue(&disk);
    queue.push(b"one").unwrap();
    let run = || queue.run();
    let steps: [&(dyn Fn() -> _ + Sync); 2] = [&run, &run];
    close_during_tasks(&disk, steps, &|| queue.close(), &|| queue.flush().is_err());
}

fn open_queue(disk: &Arc<impl Disk + 'static>) -> Queue {
    let options = QueueOptions::new().segment_size(4096).capacity(8 * 4096);
    let options = options.background(false).on_full(OnFull::DropOldest);
    Queue::open_on(Arc::clone(disk) as _, Arc::new(Clock::manual(0)), "/queue", options).unwrap()
}

#[test]
fn an_ack_of_dropped_records_is_saved() {
    // The acknowledgement succeeded but was not saved. After reopening, the reader was notified
    // about lost records that it had acknowledged.
    let disk = Arc::new(MemDisk::new());
    let queue = open_queue(&disk);
    let reader = queue.reader("slow").unwrap();
    for _ in 0..10 {
        queue.push(&[1; 1500]).unwrap();
    }
    let end = reader.pop_many(1000, u64::MAX, Duration::ZERO).unwrap().end().unwrap();
    for _ in 0..100 {
        queue.push(&[2; 1500]).unwrap();
    }
    reader.ack_up_to(end).unwrap();
    queue.close().unwrap();
    let lost = open_queue(&disk).reader("slow").unwrap().pop(Duration::ZERO).unwrap_err();
    assert_eq!(lost.kind(), ErrorKind::Gone);
    assert_eq!(lost.range().unwrap().start, end.get(), "{lost}");
}

/// The catalogue counted entries past its position, so the next open added them again.
#[test]
fn a_key_index_file_that_cannot_be_created_causes_no_duplicate_entries() {
    let machine = Machine::default();
    let options = options().index_slots(Some(4)).index_entries(Some(101));
    let store = machine.open(options.clone());
    for _ in 0..120 {
        store.append(&Message::new(TOPIC, 0, b"tea").keys(&["key"])).unwrap();
    }
    store.close().unwrap();
    machine.mem.lose(&Path::new(ROOT).join(".spanlog/keys"));
    let store = machine.open(options.clone());
    machine.disk.fail_nth(Operation::Link, 2, Failure::Io);
    store.close().unwrap();
    assert_eq!(files(machine.mem.as_ref(), &Path::new(ROOT).join("index")).len(), 1);
    let store = machine.open(options);
    store.close().unwrap();
    let verification = Verification::on(machine.mem, machine.clock, ROOT, &Options::new());
    let mut verification = verification.unwrap();
    verification.run().unwrap();
    assert!(verification.is_sound(), "{:?}", verification.findings());
}

/// The rebuild took the deleted messages after the corrupt entry for lost ones, and a restore then
/// put them in the place of others.
#[test]
fn a_corrupt_entry_does_not_turn_deleted_messages_into_lost_ones() {
    for offset in 0..8 {
        let disk = Arc::new(MemDisk::new());
        let store = open(&disk, options()).unwrap();
        let message = Message::new(TOPIC, 0, &[7; 800]);
        let receipts: Vec<_> = (0..16).map(|_| store.append(&message).unwrap()).collect();
        store.trim(receipts[8].position).unwrap();
        let first = store.segments().unwrap()[0].path.parent().unwrap().to_owned();
        store.close().unwrap();
        let file = Path::new(ROOT).join("consumequeue/orders/0/00000000000000000000");
        disk.flip(&file, offset * 20 + 5, 0x10).unwrap();
        disk.lose(&Path::new(ROOT).join(".spanlog/queues"));
        open(&disk, options()).unwrap().close().unwrap();

        disk.lose(&first);
        let store = open(&disk, bare_options().allow_offline(true)).unwrap();
        store.remove_directory(&first).unwrap();
        let lost = store.losses().unwrap().remove(0).queues.remove(0).offsets;
        assert_eq!(lost.start.get()..lost.end.get(), 8..12, "entry {offset}");
    }
}

/// Passing the unused end of a dropped segment counted as a report of its records.
#[test]
fn a_rewind_reports_dropped_records_whatever_they_left_of_their_segment() {
    for len in 4040..4090 {
        let options = QueueOptions::new().segment_size(4096).capacity(4 * 4096);
        let options = options.on_full(OnFull::DropOldest).background(false);
        let clock = Arc::new(Clock::manual(NOW_MS));
        let queue = Queue::open_on(Arc::new(MemDisk::new()), clock, ROOT, options).unwrap();
        let reader = queue.reader("slow").unwrap();
        let pop = || reader.pop_many(1, 10_000, Duration::ZERO).map(drop);
        queue.push(&vec![0; len]).unwrap();
        pop().unwrap();
        while queue.stat().unwrap().dropped == 0 {
            queue.push(&[0; 1000]).unwrap();
        }
        let before = pop();
        reader.rewind().unwrap();
        let error = before.and_then(|()| pop()).expect_err("the reader learns of the loss");
        assert_eq!(error.kind(), ErrorKind::Gone, "{len} bytes");
    }
}

#[test]
fn closing_removes_the_keys_of_messages_that_a_crash_has_taken() {
    // Only the next key corrected the header and the slots of the index (seed 20004991).
    let options = options().index_slots(Some(16)).index_entries(Some(64));
    let append_key = |mem: &Arc<MemDisk>, key, now_ms| {
        let store = open_at(mem, options.clone(), now_ms).unwrap();
        store.append(&Message::new(TOPIC, 0, b"body").keys(&[key])).unwrap();
        store.close().unwrap();
    };
    let mem = Arc::new(MemDisk::new());
    append_key(&mem, "kept", NOW_MS);
    let dir = Path::new(ROOT).join("index");
    let path = dir.join(&mem.list(&dir).unwrap()[0].name);
    let before = mem.read(&path).unwrap().unwrap();
    let running = open(&mem, options.clone()).unwrap();
    let at_crash = mem.kill();
    drop(running);
    append_key(&mem, "lost", NOW_MS + 1);
    let after = mem.read(&path).unwrap().unwrap();

    let header_end = 40;
    let slots_end = header_end + 16 * 4;
    for written in [0..header_end, header_end..slots_end, 0..after.len()] {
        let mut torn = before.clone();
        torn[written.clone()].copy_from_slice(&after[written.clone()]);
        assert_ne!(torn[..slots_end], before[..slots_end]);
        let mem = Arc::new(at_crash.kill());
        mem.write(&path, &torn);
        open(&mem, options.clone()).unwrap().close().unwrap();
        let found = mem.crash(&mut lose_all_changes()).read(&path).unwrap().unwrap();
        assert_eq!(found[..slots_end], before[..slots_end], "{written:?}");
    }
}

fn append_bytes(store: &Store, len: usize) -> spanlog::Result<spanlog::Receipt> {
    store.append(&Message::new(TOPIC, 0, &vec![1; len]))
}

/// Returns the disks after a crash. Recovery will cut off the second segment, but cannot delete it.
fn with_file_to_truncate() -> Arc<MemDisk> {
    let mem = Arc::new(MemDisk::new());
    let store = open(&mem, options()).unwrap();
    append_bytes(&store, 2500).unwrap();
    let first = store.segments().unwrap().remove(0).path;
    let unfinished = mem.read(&first).unwrap().unwrap();
    append_bytes(&store, 3000).unwrap();
    let second = store.segments().unwrap().remove(1).path;
    let mem = Arc::new(mem.kill());
    mem.write(&first, &unfinished);
    mem.set_read_only(second.parent().unwrap(), true);
    mem
}

#[test]
fn a_reader_does_not_enter_a_file_that_is_truncated_during_its_refresh() {
    let mem = with_file_to_truncate();
    let disk = Arc::new(FaultDisk::new(mem.clone()));
    let reader = open(&disk, options().read_only(true)).unwrap();
    let opening_watermarks = disk.pause(Operation::Open);
    thread::scope(|scope| {
        let refreshing = scope.spawn(|| reader.refresh());
        opening_watermarks.wait();
        let reading_next_file = disk.pause(Operation::Read);
        opening_watermarks.wait();
        reading_next_file.wait();
        let appended = open(&mem, options()).and_then(|writer| append_bytes(&writer, 2000));
        reading_next_file.wait();
        refreshing.join().unwrap().unwrap();
        assert_eq!(reader.watermarks().unwrap().appended, appended.unwrap().end);
    });
}

#[test]
fn a_reader_does_not_follow_the_writer_into_a_truncated_file() {
    // It had listed the segments before the writer began the next one elsewhere (seed 21000711).
    let mem = with_file_to_truncate();
    let writer = open(&mem, options()).unwrap();
    assert!(mem.stat(Path::new("/d1/00000000000000004096")).unwrap().is_some());

    let early_reader = open(&mem, options().read_only(true)).unwrap();
    let disk = Arc::new(FaultDisk::new(mem));
    let mapping = disk.pause(Operation::Map);
    thread::scope(|scope| {
        let opening = scope.spawn(|| open(&disk, options().read_only(true)).unwrap());
        mapping.wait();
        let appended = append_bytes(&writer, 2000);
        mapping.wait();
        let reader = opening.join().unwrap();
        let end = appended.unwrap().end;
        early_reader.refresh().unwrap();
        assert_eq!(early_reader.watermarks().unwrap().appended, end);
        assert_eq!(reader.watermarks().unwrap().appended, end);
    });
}
