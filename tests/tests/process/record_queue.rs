//! Record queues with real threads, processes and file systems: concurrent use, killed processes,
//! and full disks.

use std::io::{BufRead, BufReader};
use std::os::fd::AsRawFd;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant};

use rusty_fork::rusty_fork_test;
use spanlog::config::{OnFull, QueueDurability};
use spanlog::{ErrorKind, Queue, QueueBatch, QueueOptions, QueueReader};
use spanlog_tests::mounts::{Kind, Mount, mounted};
use spanlog_tests::pusher::{body, options, push_len};
use spanlog_tests::rounds::rounds;
use spanlog_tests::sleeping::spawn_sleeping;

const NO_WAIT: Duration = Duration::ZERO;

/// Long enough for a busy machine. A deadlock would last forever.
const LONG_TIMEOUT: Duration = Duration::from_secs(600);

fn small_options() -> QueueOptions {
    QueueOptions::new().segment_size(4096).capacity(6 * 4096).max_maps(6)
}

/// Reads and acknowledgements until `count` records were read. Checks their order for each
/// producer.
fn consume(reader: &QueueReader, producers: u64, count: u64) {
    let mut next = vec![0; producers as usize];
    let mut batch = QueueBatch::new();
    for _ in 0..count {
        if batch.is_empty() {
            let popped = loop {
                match reader.pop_into(&mut batch, 7, 9000, LONG_TIMEOUT) {
                    // If there are few mappings, the other reader's batch may use the last one for
                    // a moment.
                    Err(error) if error.kind() == ErrorKind::Full => thread::yield_now(),
                    popped => break popped.unwrap(),
                }
            };
            assert!(popped > 0, "{next:?}");
            for record in &batch {
                let body = record.body;
                let word = |at: usize| u64::from_be_bytes(body[at..at + 8].try_into().unwrap());
                assert_eq!(word(8), next[word(0) as usize], "producer {}", word(0));
                next[word(0) as usize] += 1;
            }
            reader.ack_up_to(batch.end().unwrap()).unwrap();
            batch.clear();
        }
        if next.iter().sum::<u64>() == count {
            return;
        }
    }
}

/// Two producers push to a queue that is full most of the time, and two readers read everything.
fn run_concurrently(options: QueueOptions, retries: bool) {
    let dir = tempfile::tempdir().unwrap();
    let capacity = options.capacity / options.segment_size;
    let maps = options.max_maps;
    let queue = Queue::open(dir.path(), options).unwrap();
    let readers = ["a", "b"].map(|name| queue.reader(name).unwrap());
    let producers = 2;
    let each = rounds(5000);
    let push = |producer: u64| {
        for number in 0..each {
            let mut record = [producer.to_be_bytes(), number.to_be_bytes()].concat();
            record.resize(16 + (number * 37 % 900) as usize, 7);
            while let Err(error) = queue.push(&record) {
                assert!(retries && error.kind() == ErrorKind::Full, "{error}");
                thread::yield_now();
            }
        }
    };
    thread::scope(|scope| {
        (0..producers).for_each(|producer| drop(scope.spawn(move || push(producer))));
        for reader in &readers {
            scope.spawn(move || consume(reader, producers, producers * each));
        }
    });
    let stat = queue.stat().unwrap();
    assert_eq!((stat.records, stat.pushed), (0, producers * each));
    assert!(stat.segments <= capacity && stat.mapped_segments <= maps as u64, "{stat:?}");
    queue.close().unwrap();
}

/// Regression test: between the check of the queue's start and the read, a record may be dropped
/// and its file reused. `pop` returned an error about a missing file or a corrupt record.
#[test]
fn concurrently_dropped_records_are_not_reported_as_corrupt() {
    let dir = tempfile::tempdir().unwrap();
    let options = small_options().capacity(4 * 4096).durability(QueueDurability::None);
    let queue = Queue::open(dir.path(), options.on_full(OnFull::DropOldest)).unwrap();
    let readers = ["a", "b", "c"].map(|name| queue.reader(name).unwrap());
    let push = || {
        if let Err(error) = queue.push(&[7; 1000]) {
            assert_eq!(error.kind(), ErrorKind::Full, "{error}");
        }
    };
    while queue.stat().unwrap().dropped == 0 {
        push();
    }
    let read = |reader: &QueueReader| {
        let mut batch = QueueBatch::new();
        let mut next = 0;
        for _ in 0..rounds(2000) {
            match reader.pop_into(&mut batch, 3, 9000, Duration::from_millis(1)) {
                Err(error) => assert_eq!(error.kind(), ErrorKind::Gone, "{error}"),
                Ok(_) => batch.iter().for_each(|record| {
                    assert!(record.number >= next, "{} after {next}", record.number);
                    next = record.number + 1;
                }),
            }
            // Acknowledges are allowed although the records may have been dropped in the meantime.
            if let Some(end) = batch.end() {
                reader.ack_up_to(end).unwrap();
            }
        }
    };
    thread::scope(|scope| {
        let reading = readers.each_ref().map(|reader| scope.spawn(|| read(reader)));
        while !reading.iter().all(ScopedJoinHandle::is_finished) {
            push();
        }
    });
}

/// Satellite's queue deadlocks in this test: in nine of nine runs.
#[test]
fn producers_that_retry_on_a_full_queue_do_not_deadlock() {
    run_concurrently(small_options(), true);
}

#[test]
fn producers_that_block_on_a_full_queue_do_not_deadlock() {
    run_concurrently(
        small_options().on_full(OnFull::Block(LONG_TIMEOUT)).durability(QueueDurability::None),
        false,
    );
}

/// Readers, pushes and flushes compete for few mappings. Satellite's queue flushed files while they
/// were unmapped, and its threads waited for each other's segments forever.
#[test]
fn a_long_queue_works_with_few_mappings() {
    let interval = QueueDurability::Async { interval: Duration::from_millis(1), records: 50 };
    run_concurrently(small_options().capacity(20_000 * 4096).durability(interval), false);
}

#[test]
fn waits_end_at_their_timeout_and_on_close() {
    let dir = tempfile::tempdir().unwrap();
    let timeout = Duration::from_millis(50);
    let queue = Queue::open(dir.path(), small_options().on_full(OnFull::Block(timeout))).unwrap();
    let start = Instant::now();
    assert!(queue.pop(timeout).unwrap().is_none());
    assert!(start.elapsed() >= timeout);
    while queue.push(&[0; 1000]).is_ok() {}
    assert!(start.elapsed() >= 2 * timeout);
    let reader = queue.reader("waiting").unwrap();
    while reader.pop(NO_WAIT).unwrap().is_some() {}
    thread::scope(|scope| {
        let waiting = spawn_sleeping(scope, || reader.pop(Duration::MAX).unwrap_err().kind());
        queue.close().unwrap();
        assert_eq!(waiting.join().unwrap(), ErrorKind::Closed);
    });
}

/// Returns true if a reader's event descriptor is readable.
fn is_signaled(fd: &impl AsRawFd) -> bool {
    let mut asked = libc::pollfd { fd: fd.as_raw_fd(), events: libc::POLLIN, revents: 0 };
    // SAFETY: the array has one element.
    unsafe { libc::poll(&raw mut asked, 1, 0) == 1 }
}

#[test]
fn a_push_wakes_waiting_readers_and_signals_the_descriptor() {
    let dir = tempfile::tempdir().unwrap();
    let queue = Queue::open(dir.path(), small_options()).unwrap();
    let reader = queue.reader("waiting").unwrap();
    let signaled = || is_signaled(&reader.event_fd().unwrap());
    assert!(!signaled());
    thread::scope(|scope| {
        let waiting = spawn_sleeping(scope, || {
            reader.pop(LONG_TIMEOUT).unwrap().expect("expected a record").number
        });
        queue.push(b"wake").unwrap();
        assert_eq!(waiting.join().unwrap(), 0);
    });
    assert!(signaled());
    reader.clear_event().unwrap();
    assert!(!signaled());
    queue.push(b"again").unwrap();
    assert!(signaled());
}

#[test]
fn removing_a_reader_wakes_its_waiting_threads() {
    let dir = tempfile::tempdir().unwrap();
    let queue = Queue::open(dir.path(), small_options()).unwrap();
    let reader = queue.reader("waiting").unwrap();
    assert!(!is_signaled(&reader.event_fd().unwrap()));
    let watched = reader.event_fd().unwrap().try_clone_to_owned().unwrap();
    thread::scope(|scope| {
        // Without a timeout, so that only the removal can end the wait.
        let waiting = spawn_sleeping(scope, || reader.pop(Duration::MAX).unwrap_err().kind());
        queue.remove_reader("waiting").unwrap();
        assert_eq!(waiting.join().unwrap(), ErrorKind::Closed);
    });
    assert!(is_signaled(&watched));
}

#[test]
fn removing_the_slowest_reader_wakes_blocked_pushes() {
    let dir = tempfile::tempdir().unwrap();
    let queue =
        Queue::open(dir.path(), small_options().on_full(OnFull::Block(Duration::MAX))).unwrap();
    let [fast, _slow] = ["fast", "slow"].map(|name| queue.reader(name).unwrap());
    let fill = || queue.push(&[0; 4000]).map(drop);
    (0..6).for_each(|_| fill().unwrap());
    let all = fast.pop_many(6, u64::MAX, NO_WAIT).unwrap();
    fast.ack_up_to(all.end().unwrap()).unwrap();
    drop(all);
    thread::scope(|scope| {
        let pushes = spawn_sleeping(scope, fill);
        assert!(!pushes.is_finished(), "the push must wait for the slow reader");
        queue.remove_reader("slow").unwrap();
        pushes.join().unwrap().unwrap();
    });
}

/// A process that pushes. Killed on drop.
struct Pusher {
    child: Child,
    lines: std::io::Lines<BufReader<std::process::ChildStdout>>,
}

impl Pusher {
    fn start(dir: &Path, durability: &str, first: u64) -> Self {
        let mut child = Command::new(env!("CARGO_BIN_EXE_pusher"))
            .arg(dir)
            .args([durability, &first.to_string()])
            .stdout(Stdio::piped())
            .spawn()
            .expect("cannot start the pusher");
        let lines = BufReader::new(child.stdout.take().expect("stdout is a pipe")).lines();
        Self { child, lines }
    }

    fn next(&mut self) -> Option<u64> {
        Some(self.lines.next()?.unwrap().parse().unwrap())
    }

    /// Kills the process after `count` pushes. Returns the number of the last acknowledged push.
    fn kill_after(mut self, count: u64) -> u64 {
        let mut last =
            (0..count).map_while(|_| self.next()).last().expect("the pusher ended early");
        self.child.kill().expect("cannot kill the pusher");
        while let Some(next) = self.next() {
            last = next;
        }
        last
    }
}

impl Drop for Pusher {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Reads all pushes from number `from`, checks that they are complete, and acknowledges them.
/// Returns the number of the next push.
fn read_pushes(queue: &Queue, from: u64) -> u64 {
    let mut number = from;
    let mut member = 0;
    let mut last = None;
    while let Some(record) = queue.pop(NO_WAIT).unwrap() {
        assert_eq!(*record.body, *body(number, member), "record {member} of push {number}");
        member += 1;
        if member == push_len(number) {
            number += 1;
            member = 0;
        }
        last = Some(record.end);
    }
    assert_eq!(member, 0, "push {number} is incomplete");
    last.map_or(Ok(()), |end| queue.ack_up_to(end)).unwrap();
    number
}

/// Satellite's queue lost up to a second of pushes, or returned records without end.
#[test]
fn acknowledged_pushes_survive_sigkill() {
    let mut rng = fastrand::Rng::new();
    println!("seed {}", rng.get_seed());
    for durability in ["async", "group", "each"] {
        let dir = tempfile::tempdir().unwrap();
        let mut next = 0;
        for kill in 0..rounds(4) {
            let count = rng.u64(1..if durability == "async" { 800 } else { 60 });
            let last = Pusher::start(dir.path(), durability, next).kill_after(count);
            let queue = Queue::open(dir.path().join("root"), options(dir.path(), durability));
            let queue = queue.unwrap_or_else(|error| panic!("{durability} {kill}: {error}"));
            next = read_pushes(&queue, next);
            // The last push may have been stored but not acknowledged.
            assert!(next == last + 1 || next == last + 2, "{durability} {kill}: {last}, {next}");
            queue.close().unwrap();
        }
    }
}

#[test]
fn a_second_process_cannot_open_the_queue() {
    let dir = tempfile::tempdir().unwrap();
    let mut pusher = Pusher::start(dir.path(), "async", 0);
    assert_eq!(pusher.next(), Some(0));
    let error = Queue::open(dir.path().join("root"), options(dir.path(), "async"));
    let error = error.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Locked);
}

/// Fills the file system with records, reads all of them, and pushes until it is full again.
/// Returns the number of records of both rounds.
fn fill_twice(mount: &Mount) -> (u64, u64) {
    let options = QueueOptions::new().segment_size(64 * 1024).capacity(4000 * 64 * 1024);
    let queue = Queue::open(mount.dir().join("queue"), options).unwrap();
    let mut count = 0_u64;
    let full = loop {
        match queue.push(&[count as u8; 1000]) {
            Ok(_) => count += 1,
            Err(error) => break error,
        }
    };
    assert_eq!(full.kind(), ErrorKind::Full, "{full}");
    let ballast = mount.fill();
    let mut taken = 0_u64;
    while let Some(record) = queue.pop(NO_WAIT).unwrap() {
        assert_eq!(*record.body, [taken as u8; 1000]);
        taken += 1;
        if taken.is_multiple_of(100) {
            queue.ack_up_to(record.end).unwrap();
        }
    }
    assert_eq!(taken, count);
    let mut refilled = 0;
    while refilled < count / 2 {
        match queue.push(&[1; 1000]) {
            Ok(_) => refilled += 1,
            Err(error) if error.kind() == ErrorKind::Full => break,
            Err(error) => panic!("{error}"),
        }
    }
    queue.close().unwrap();
    std::fs::remove_file(ballast).unwrap();
    (count, refilled)
}

#[test]
fn a_full_file_system_causes_an_error_and_no_signal() {
    let test = "a queue on a full tmpfs";
    let dir = tempfile::tempdir().unwrap();
    let Some(mount) = mounted(test, Mount::tmpfs(&dir.path().join("small"), 8 << 20)) else {
        return;
    };
    let (count, refilled) = fill_twice(&mount);
    assert_eq!(refilled, count / 2, "segment files must be reused on a full disk");
}

rusty_fork_test! {
    /// Regression: the open segment had no blocks yet, and the free files kept all of theirs.
    /// In its own process, because the child of another test would keep the removed files open.
    #[test]
    fn a_drained_queue_accepts_pushes_on_a_disk_that_others_have_filled() {
        let dir = tempfile::tempdir().unwrap();
        let image = Mount::image(&dir.path().join("small"), Kind::Ext2, 8 << 20);
        let Some(mount) = mounted("a drained queue on a full ext2", image) else { return };
        let options = QueueOptions::new().segment_size(64 * 1024).background(false);
        let queue = Queue::open(mount.dir().join("queue"), options).unwrap();
        let ends: Vec<_> = (0..1000).map(|_| queue.push(&[1; 1000]).unwrap()).collect();
        drop(mount.fill());
        while queue.pop(NO_WAIT).unwrap().is_some() {}
        queue.ack_up_to(ends[999]).unwrap();
        for _ in 0..200 {
            queue.push(&[2; 1000]).unwrap();
        }
    }
}

/// ext2 cannot reserve blocks, and btrfs needs new blocks to overwrite reserved ones.
#[test]
fn a_full_disk_without_reserved_blocks_causes_no_signal() {
    for (kind, bytes) in [(Kind::Ext2, 8 << 20), (Kind::Btrfs, 128 << 20)] {
        let dir = tempfile::tempdir().unwrap();
        let image = Mount::image(&dir.path().join("small"), kind, bytes);
        let Some(mount) = mounted(&format!("a queue on a full {kind:?}"), image) else { continue };
        // Creating a file may need a block for its directory, so some pushes may fail with `Full`.
        let (count, _) = fill_twice(&mount);
        assert!(count > 0);
    }
}
