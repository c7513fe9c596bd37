//! A record queue continues without a disk that has some of its records.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use fastrand::Rng;
use spanlog::config::{OnFull, QueueDurability};
use spanlog::internal::disk::Disk;
use spanlog::{ErrorKind, Position, Queue, QueueOptions};
use spanlog_tests::fault_disk::{Conditions, Failure, Fault, Operation};
use spanlog_tests::machine::{DIRS, Machine};
use spanlog_tests::rounds::seeds;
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

/// Pops all records, and skips any damage.
fn pop_readable(queue: &Queue) -> Vec<u8> {
    let reader = queue.reader("default").unwrap();
    let mut numbers = Vec::new();
    while let Some(popped) = reader.pop(Duration::ZERO).transpose() {
        match popped {
            Ok(record) => numbers.push(record.body[0]),
            Err(error) => assert!(reader.skip_damaged().unwrap().is_some(), "{error}"),
        }
    }
    numbers
}

fn segment(dir: &str, number: u64) -> PathBuf {
    Path::new(dir).join(format!("{:020}", number * 4096))
}

#[test]
fn a_skip_of_a_corrupt_record_stops_before_offline_ones() {
    for returns in [true, false] {
        let machine = ended_without(Ending::Close, DIRS[1]);
        machine.mem.flip(&segment(DIRS[0], 0), 4000, 1).unwrap();
        let queue = machine.open_queue(options());
        let reader = queue.reader("default").unwrap();
        assert_eq!(reader.pop_many(9, 9000, Duration::ZERO).unwrap().len(), 3);
        assert_eq!(reader.peek().unwrap_err().kind(), ErrorKind::Corrupt);
        let skipped = reader.skip_damaged().unwrap().unwrap();
        assert_eq!(skipped, Position::new(3072)..Position::new(4096));
        assert_eq!(queue.verify().unwrap().findings[0].range, Some(skipped.clone()));
        reader.ack_up_to(skipped.end).unwrap();
        assert_eq!(reader.skip_damaged().unwrap(), None);
        assert_eq!(reader.peek().unwrap_err().kind(), ErrorKind::Offline);
        if returns {
            bring_back(&machine, &queue);
            assert_eq!(reader.skip_damaged().unwrap(), Some(skipped));
            assert_eq!(drain(&queue, None), Vec::from_iter(4..OLD));
        } else {
            assert_eq!(drain(&queue, Some(DIRS[1])), Vec::from_iter(8..16));
        }
    }
}

#[test]
fn offline_records_are_only_skipped_after_their_error() {
    let queue = ended_without(Ending::Close, DIRS[0]).open_queue(options());
    let reader = queue.reader("default").unwrap();
    assert_eq!(reader.skip_damaged().unwrap(), None);
    assert_eq!(reader.peek().unwrap_err().kind(), ErrorKind::Offline);
    assert!(reader.skip_damaged().unwrap().is_some());
}

#[test]
fn other_processes_do_not_report_unflushed_records_as_durable() {
    let machine = Machine::default();
    let queue = machine.open_queue(long_segments());
    let durable = push(&queue, 0..OLD);
    queue.flush().unwrap();
    push(&queue, OLD..OLD + 1);
    machine.shut_down(Path::new(DIRS[0]));
    queue.flush().unwrap_err();
    let machine = restart(&machine, &queue, Ending::Kill, DIRS[0]);
    for read_only in [true, false] {
        let queue = machine.open_queue(long_segments().read_only(read_only));
        if !read_only {
            push(&queue, 0..1);
            queue.flush().unwrap();
        }
        assert_eq!(queue.stat().unwrap().flushed, durable);
    }
}

#[test]
fn a_record_popped_within_a_bridge_can_be_acknowledged_after_it_is_left_out() {
    let machine = ended_without(Ending::Kill, DIRS[1]);
    machine.mem.flip(&segment(DIRS[1], 1), 100, 1).unwrap();
    let queue = machine.open_queue(options());
    let reader = queue.reader("default").unwrap();
    while reader.pop(Duration::ZERO).is_ok() {}
    reader.skip_damaged().unwrap();
    let ends = [(); 2].map(|()| reader.pop(Duration::ZERO).unwrap().unwrap().end);
    bring_back(&machine, &queue);
    reader.ack_up_to(ends[0]).unwrap();
    check_has(&queue, 0);
}

#[test]
fn a_lost_meta_page_costs_no_records_after_those_that_were_given_up() {
    for dir in DIRS {
        let machine = ended_without(Ending::Close, dir);
        let queue = machine.open_queue(options());
        push(&queue, OLD..30);
        let reader = queue.reader("default").unwrap();
        while reader.stat().unwrap().unread_records > 6 {
            if reader.pop(Duration::ZERO).is_err() {
                reader.skip_damaged().unwrap();
            }
        }
        reader.ack_up_to(reader.stat().unwrap().reading).unwrap();
        queue.flush().unwrap();
        bring_back(&machine, &queue);
        let machine = restart(&machine, &queue, Ending::Close, "/none");
        machine.mem.lose(&Path::new(ROOT).join(".spanlog/queue"));
        machine.open_queue(options()).close().unwrap();
        let numbers = pop_readable(&machine.open_queue(options()));
        assert!(numbers.ends_with(&Vec::from_iter(24..30)), "{dir}: {numbers:?}");
    }
}

#[test]
fn records_return_with_their_disk_although_the_next_one_has_died() {
    let machine = ended_without(Ending::Kill, DIRS[0]);
    let queue = machine.open_queue(options());
    machine.shut_down(Path::new(DIRS[1]));
    machine.clock.advance(60_000);
    queue.run().unwrap();
    assert_eq!(drain(&queue, Some(DIRS[1])), Vec::from_iter((0..4).chain(8..16)));
}

#[test]
fn a_queue_that_is_full_of_records_after_missing_ones_says_so() {
    let queue = ended_without(Ending::Kill, DIRS[0]).open_queue(options());
    let error = (0..100).find_map(|_| queue.push(&[0; 1000]).err()).unwrap();
    assert!(error.message().contains("missing disk"), "{error}");
}

#[test]
fn crafted_bridges_neither_crash_a_queue_nor_stop_its_readers() {
    let original = ended_without(Ending::Close, "/none");
    let path = Path::new(ROOT).join(".spanlog/store");
    let registry = String::from_utf8(original.mem.read(&path).unwrap().unwrap()).unwrap();
    let max = Position::MAX_STORED.get();
    let positions = [0, 1001, 1024, 8192, 18_432, 18_435, 20_480, 1 << 40, max - 4095, max];
    for seed in seeds(300) {
        let mut rng = Rng::with_seed(seed);
        let mut text = registry[..registry.rfind("checksum").unwrap()].to_owned();
        let mut chosen = [(); 6].map(|()| rng.choice(positions).unwrap());
        chosen.sort_unstable();
        let divisor = rng.choice([1, 1024, u64::MAX]).unwrap();
        for bridge in chosen.chunks(3).take(rng.usize(1..=2)) {
            let state = rng.choice(["open", "unflushed", "settled"]).unwrap();
            let words: Vec<_> = bridge.iter().map(|at| format!("{at} {}", at / divisor)).collect();
            text += &format!("queue_bridge {state} {}\n", words.join(" "));
        }
        let mut crc = flate2::Crc::new();
        crc.update(text.as_bytes());
        text += &format!("checksum {:08x}\n", crc.sum() & 0x7FFF_FFFF);
        let machine = without(original.mem.kill(), Path::new("/none"));
        machine.mem.write(&path, text.as_bytes());
        match Queue::open_on(machine.disk, machine.clock, ROOT, options()) {
            Ok(queue) => {
                drop(queue.push(&[7; 1000]));
                queue.stat().and(queue.verify()).unwrap();
                pop_readable(&queue);
            }
            Err(error) if error.kind() == ErrorKind::Offline => {}
            Err(error) => assert!(error.message().contains("invalid bridge"), "{error}"),
        }
    }
}
