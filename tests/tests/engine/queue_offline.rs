//! A record queue continues without a disk that has some of its records.

use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use spanlog::config::{OnFull, QueueDurability};
use spanlog::{ErrorKind, Position, Queue, QueueOptions};
use spanlog_tests::fault_disk::{Conditions, Failure, Fault, Operation};
use spanlog_tests::machine::{DIRS, Machine};
use spanlog_tests::small_store::ROOT;

use crate::bridges::without;

/// A segment has four records, so the last two are in the second segment of `DIRS[1]`.
const OLD: u8 = 18;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Ending {
    Close,
    Kill,
    PowerFailure,
}

const ENDINGS: [Ending; 3] = [Ending::Close, Ending::Kill, Ending::PowerFailure];

fn options() -> QueueOptions {
    let options = QueueOptions::new().segment_size(4096).capacity(12 * 4096).background(false);
    DIRS.into_iter().fold(options, QueueOptions::directory)
}

fn push(queue: &Queue, numbers: Range<u8>) -> Position {
    numbers.fold(Position::ZERO, |_, number| queue.push(&[number; 1000]).unwrap())
}

fn restart(machine: &Machine, queue: &Queue, ending: Ending, dir: &str) -> Machine {
    match ending {
        Ending::Close => queue.close().unwrap(),
        Ending::Kill => return without(machine.mem.kill(), Path::new(dir)),
        Ending::PowerFailure => queue.flush().unwrap(),
    }
    without(machine.mem.crash(&mut || false), Path::new(dir))
}

fn ended_without(ending: Ending, dir: &str) -> Machine {
    let machine = Machine::default();
    let queue = machine.open_queue(options());
    push(&queue, 0..OLD);
    restart(&machine, &queue, ending, dir)
}

/// Pops and acknowledges all records. Gives up those in the directory `offline`.
fn drain(queue: &Queue, offline: Option<&str>) -> Vec<u8> {
    let reader = queue.reader("default").unwrap();
    let mut numbers = Vec::new();
    let mut last = None;
    loop {
        match reader.pop(Duration::ZERO) {
            Ok(None) => break,
            Ok(Some(record)) => {
                assert!(last.replace(record.number) < Some(record.number));
                numbers.push(record.body[0]);
                reader.ack_up_to(record.end).unwrap();
            }
            Err(error) => {
                assert_eq!(error.kind(), ErrorKind::Offline, "{error}");
                assert_eq!(error.path(), offline.map(Path::new), "{error}");
                assert!(error.range().is_some() && reader.peek().is_err(), "{error}");
                reader.ack_up_to(reader.skip_damaged().unwrap().unwrap().end).unwrap();
            }
        }
    }
    let stat = queue.stat().unwrap();
    assert_eq!((stat.records, stat.bytes), (0, 0));
    numbers
}

fn bring_back(machine: &Machine, queue: &Queue) {
    machine.end_faults();
    machine.clock.advance(60_000);
    queue.run().unwrap();
}

fn check_has(queue: &Queue, count: u8) {
    assert_eq!(queue.stat().unwrap().records, u64::from(count));
    assert_eq!(queue.verify().unwrap().findings, []);
    assert_eq!(drain(queue, None), Vec::from_iter(0..count));
}

#[test]
fn records_return_with_their_disk() {
    for ending in ENDINGS {
        for dir in DIRS {
            let machine = ended_without(ending, dir);
            let reading = machine.open_queue(options().read_only(true));
            assert_eq!(reading.verify().unwrap().findings[0].path, Path::new(dir));
            let queue = machine.open_queue(options());
            assert!(push(&queue, OLD..OLD + 1).get() > u64::from(OLD) * 1024);
            let machine = restart(&machine, &queue, Ending::Kill, dir);
            let queue = machine.open_queue(options());
            push(&queue, OLD + 1..30);
            let whole = restart(&machine, &queue, Ending::Kill, "/none");
            assert_eq!(whole.open_queue(options().read_only(true)).verify().unwrap().records, 30);
            check_has(&whole.open_queue(options()), 30);
            bring_back(&machine, &queue);
            let whole = restart(&machine, &queue, Ending::PowerFailure, "/none");
            check_has(&whole.open_queue(options()), 30);
            check_has(&queue, 30);
        }
    }
}

#[test]
fn a_reader_gives_up_only_the_records_of_the_missing_disk() {
    for ending in ENDINGS {
        for (at, dir) in (0..).zip(DIRS) {
            let machine = ended_without(ending, dir);
            let queue = machine.open_queue(options());
            push(&queue, OLD..30);
            let others = (0..30).filter(|&number| number >= OLD || number / 4 % 3 != at);
            assert_eq!(drain(&queue, Some(dir)), Vec::from_iter(others), "{ending:?}");
            let machine = restart(&machine, &queue, ending, dir);
            let queue = machine.open_queue(options());
            for _ in 0..3 {
                push(&queue, 0..40);
                check_has(&queue, 40);
                bring_back(&machine, &queue);
            }
        }
    }
}

#[test]
fn a_full_queue_drops_offline_records_and_reports_that() {
    for ending in ENDINGS {
        let machine = ended_without(ending, DIRS[1]);
        let queue = machine.open_queue(options().on_full(OnFull::DropOldest));
        let reader = queue.reader("default").unwrap();
        push(&queue, OLD..100);
        assert!(queue.stat().unwrap().dropped < 100);
        assert_eq!(reader.peek().unwrap_err().kind(), ErrorKind::Gone);
        assert!(drain(&queue, None).ends_with(&Vec::from_iter(60..100)));
    }
}

#[test]
fn a_crash_may_interrupt_an_opening_without_a_disk_or_its_return() {
    for ending in [Ending::Close, Ending::PowerFailure] {
        let original = ended_without(ending, DIRS[1]);
        for nth in 1.. {
            let machine = without(original.mem.kill(), Path::new(DIRS[1]));
            machine.disk.fail_from(nth);
            let opened =
                Queue::open_on(machine.disk.clone(), machine.clock.clone(), ROOT, options());
            if let Ok(queue) = &opened {
                machine.set_unmounted(None);
                machine.clock.advance(60_000);
                drop(queue.run());
            }
            let next = without(machine.mem.crash(&mut || nth % 2 == 0), Path::new(DIRS[1]));
            let queue = next.open_queue(options());
            push(&queue, OLD..20);
            bring_back(&next, &queue);
            check_has(&queue, 20);
            if machine.disk.fired().is_empty() {
                break;
            }
        }
    }
}

#[test]
fn a_queue_opens_although_its_end_is_on_a_read_only_disk() {
    for ending in ENDINGS {
        let machine = ended_without(ending, "/none");
        machine.mem.set_read_only(Path::new(DIRS[1]), true);
        let queue = machine.open_queue(options());
        push(&queue, OLD..30);
        queue.flush().unwrap();
        check_has(&queue, 30);
    }
}

#[test]
fn a_queue_that_lacks_too_much_names_its_missing_disks() {
    let refusal = |machine: Machine| {
        let error = Queue::open_on(machine.disk, machine.clock, ROOT, options()).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Offline, "{error}");
        error.to_string()
    };
    let machine = ended_without(Ending::Close, DIRS[1]);
    machine.mem.lose(&Path::new(ROOT).join(".spanlog/queue"));
    assert!(refusal(machine).contains(DIRS[1]));
    let machine = ended_without(Ending::Close, "/none");
    machine.shut_down_all(&DIRS.map(Into::into));
    let text = refusal(machine);
    assert!(DIRS.iter().all(|dir| text.contains(dir)), "{text}");
}

#[test]
fn pushes_continue_when_an_uncached_disk_dies() {
    for durability in [options().durability, QueueDurability::Group, QueueDurability::Each] {
        for returns in [true, false] {
            let machine = Machine::default();
            let queue = machine.open_queue(options().durability(durability));
            push(&queue, 0..OLD);
            queue.flush().unwrap();
            machine.shut_down(Path::new(DIRS[1]));
            push(&queue, OLD..30);
            queue.flush().unwrap();
            if returns {
                bring_back(&machine, &queue);
                check_has(&queue, 30);
            } else {
                let others = (0..4).chain(8..16).chain(OLD..30);
                assert_eq!(drain(&queue, Some(DIRS[1])), Vec::from_iter(others));
            }
        }
    }
}

/// All old records are in `DIRS[0]`, and most of them in clean pages, which can leave the cache.
fn long_segments() -> QueueOptions {
    options().segment_size(32 << 10).capacity(128 << 10)
}

#[test]
fn flushes_fail_until_the_unflushed_records_of_a_dead_disk_are_back_or_given_up() {
    for returns in [true, false] {
        let machine = Machine::default();
        let queue = machine.open_queue(long_segments());
        let durable = push(&queue, 0..OLD);
        queue.flush().unwrap();
        let end = push(&queue, OLD..OLD + 1);
        machine.shut_down(Path::new(DIRS[0]));
        for number in OLD + 1..30 {
            assert_eq!(queue.flush().unwrap_err().range(), Some(durable.get()..end.get()));
            assert_eq!(queue.stat().unwrap().flushed, durable);
            push(&queue, number..number + 1);
        }
        if returns {
            bring_back(&machine, &queue);
            let machine = restart(&machine, &queue, Ending::PowerFailure, "/none");
            check_has(&machine.open_queue(long_segments()), 30);
        } else {
            assert!(drain(&queue, Some(DIRS[0])).ends_with(&Vec::from_iter(OLD + 1..30)));
            queue.close().unwrap();
        }
    }
}

#[test]
fn a_push_whose_segment_is_left_before_its_flush_is_repeated_or_fails() {
    for durability in [QueueDurability::Each, QueueDurability::Group] {
        let machine = Machine::default();
        let queue = machine.open_queue(long_segments().durability(durability));
        push(&queue, 0..OLD);
        let bad_sector = Some((Path::new(DIRS[0]).join("0".repeat(20)), 0));
        machine.disk.set_conditions(Conditions { bad_sector, ..Conditions::default() });
        let operation = Some(Operation::Sync);
        machine.disk.fail(Fault { operation, nth: 1, failure: Failure::Io, persistent: false });
        let pushed = queue.push(&[OLD; 1000]);
        assert!(queue.stat().unwrap().end.get() > 1 << 30, "the segment cannot be copied");
        assert_eq!(pushed.is_ok(), durability == QueueDurability::Each, "{pushed:?}");
        push(&queue, OLD + 1..30);
        if pushed.is_ok() {
            bring_back(&machine, &queue);
            check_has(&queue, 30);
        }
    }
}
