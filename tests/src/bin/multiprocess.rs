//! One of several processes that use the same store. `write DIR SEGMENTS` appends and cleans until
//! that many segments were deleted and its standard input is closed. `read DIR PAUSE_MILLIS`
//! follows the log, checks every message, and ends after the last one.
//!
//! `idle ROOT` and `back-up ROOT TARGET` keep any store open until their standard input is closed.
//! For each line of it, the former reads all messages, and the latter copies as much as a segment
//! has. They answer with the line `more` or `done`.

use std::error::Error;
use std::io::Read;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use spanlog::internal::Limits;
use spanlog::internal::disk::{Clock, OsDisk};
use spanlog::read::ReadStatus;
use spanlog::repair::StoreCopy;
use spanlog::{ErrorKind, Message, Options, Position, QueueOffset, ReadLimits, Store, Stored};
use spanlog_tests::fault_disk::FaultDisk;
use spanlog_tests::multiprocess::{END, QUEUES, SEGMENT_BYTES, TOPIC, body, options};

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

/// How long a process waits for another one.
const PATIENCE: Duration = Duration::from_secs(600);

/// Maximum number of segments that wait for their deletion, so that the writer does not fill the
/// disk.
const MAX_SEGMENTS: u64 = 64;

const USAGE: &str = "usage: multiprocess write DIR SEGMENTS | read DIR PAUSE_MILLIS | idle ROOT | \
                     back-up ROOT TARGET";

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let outcome = match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["write", dir, segments] => write(Path::new(dir), segments),
        ["read", dir, millis] => read(Path::new(dir), millis),
        ["idle", root] => idle(root),
        ["back-up", root, target] => back_up(root, target),
        _ => Err(USAGE.into()),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn idle(root: &str) -> Outcome {
    let store = Store::open(root, Options::new().read_only(true))?;
    for line in std::io::stdin().lines() {
        line?;
        store.refresh()?;
        for queue in store.queues()? {
            for message in store.messages(&queue.topic, queue.queue, queue.bounds.min) {
                message?;
            }
        }
        println!("done");
    }
    Ok(())
}

fn back_up(root: &str, target: &str) -> Outcome {
    let source = Store::open(root, Options::new().read_only(true))?;
    let disk = Arc::new(FaultDisk::new(Arc::new(OsDisk::new())));
    disk.set_limits(Limits { step_bytes: source.options().segment_size, ..Limits::DEFAULT });
    let options = Options::new().capacity(1 << 30).segment_size(source.options().segment_size);
    let target = Store::open_on(disk, Arc::new(Clock::system()), Path::new(target), options)?;
    let mut copy = StoreCopy::new(&source, &target)?;
    for line in std::io::stdin().lines() {
        line?;
        if copy.step()?.is_some() {
            println!("more");
        } else {
            target.close()?;
            println!("done");
        }
    }
    Ok(())
}

/// The store, and the next offset of each queue.
struct Writer {
    store: Store,
    offsets: [u64; QUEUES as usize],
    round: u64,
}

fn write(dir: &Path, segments: &str) -> Outcome {
    let store = Store::open(dir.join("root"), options(dir))?;
    let min_start = segments.parse::<u64>()? * SEGMENT_BYTES;
    let mut writer = Writer { store, offsets: [0; QUEUES as usize], round: 0 };
    let is_stdin_closed = watch_stdin();
    while writer.store.watermarks().unwrap().start.get() < min_start
        || !is_stdin_closed.load(Ordering::Acquire)
    {
        writer.append_round()?;
        if writer.round.is_multiple_of(64) {
            writer.clean()?;
        }
    }
    // The last messages of all queues must be in the last segment, because it never expires.
    while writer.store.watermarks().unwrap().appended.get() % SEGMENT_BYTES > SEGMENT_BYTES / 2 {
        writer.append_round()?;
    }
    for queue in 0..QUEUES {
        writer.store.append(&Message::new(TOPIC, queue, END))?;
    }
    println!("{} {:?}", writer.store.watermarks().unwrap().start, writer.offsets);
    Ok(writer.store.close()?)
}

/// Returns a flag that is set when standard input is closed.
fn watch_stdin() -> Arc<AtomicBool> {
    let flag = Arc::new(AtomicBool::new(false));
    let thread_flag = Arc::clone(&flag);
    thread::spawn(move || {
        // A read error also ends the wait.
        let _ = std::io::stdin().read_to_end(&mut Vec::new());
        thread_flag.store(true, Ordering::Release);
    });
    flag
}

impl Writer {
    fn append_round(&mut self) -> Outcome {
        for queue in 0..QUEUES {
            let next = &mut self.offsets[queue as usize];
            let count = 1 + self.round % 4;
            let bodies: Vec<_> = (*next..*next + count).map(|at| body(queue, at)).collect();
            let message = |body| Message::new(TOPIC, queue, body);
            self.store.append_many(&bodies.iter().map(|body| message(body)).collect::<Vec<_>>())?;
            *next += count;
        }
        self.round += 1;
        Ok(())
    }

    /// Cleans the store, and waits while it has too many segments.
    fn clean(&self) -> Outcome {
        let began = Instant::now();
        loop {
            self.store.clean(None)?;
            thread::sleep(Duration::from_millis(2));
            let marks = self.store.watermarks().unwrap();
            if marks.appended.get() - marks.start.get() < MAX_SEGMENTS * SEGMENT_BYTES {
                return Ok(());
            }
            if began.elapsed() > PATIENCE {
                return Err(format!("no segment was deleted: {marks:?}").into());
            }
        }
    }
}

/// A reader that follows all queues.
struct Reader {
    store: Store,
    next: [QueueOffset; QUEUES as usize],
    ended: [bool; QUEUES as usize],
    seen: u64,
    expired: u64,
    /// Positions of some of the messages, to read them again.
    positions: Vec<Position>,
}

fn read(dir: &Path, pause: &str) -> Outcome {
    let began = Instant::now();
    let pause = Duration::from_millis(pause.parse()?);
    let next = [QueueOffset::ZERO; QUEUES as usize];
    let store = open(dir)?;
    let ended = [false; QUEUES as usize];
    println!("open");
    let mut reader = Reader { store, next, ended, seen: 0, expired: 0, positions: Vec::new() };
    while !reader.ended.iter().all(|&ended| ended) {
        if began.elapsed() > PATIENCE {
            return Err(format!("the last message did not arrive: {:?}", reader.next).into());
        }
        for queue in 0..QUEUES {
            reader.read_queue(queue)?;
        }
        reader.reread()?;
        thread::sleep(pause);
        let queue = reader.ended.iter().position(|&ended| !ended).unwrap_or(0);
        let from = reader.next[queue];
        reader.store.wait(TOPIC, queue as u32, from, Duration::from_millis(50))?;
    }
    println!("{} {} {:?}", reader.seen, reader.expired, reader.next.map(QueueOffset::get));
    Ok(())
}

/// Opens the store as soon as the writer has created it.
fn open(dir: &Path) -> Outcome<Store> {
    let began = Instant::now();
    loop {
        match Store::open(dir.join("root"), options(dir).read_only(true)) {
            Ok(store) => return Ok(store),
            Err(error) if began.elapsed() > PATIENCE => return Err(error.into()),
            Err(_) => thread::sleep(Duration::from_millis(1)),
        }
    }
}

impl Reader {
    fn read_queue(&mut self, queue: u32) -> Outcome {
        let at = queue as usize;
        loop {
            let from = self.next[at];
            let batch = self.store.read(TOPIC, queue, from, ReadLimits::new())?;
            match batch.status() {
                ReadStatus::Found => {
                    for stored in &batch {
                        self.expired += stored.queue_offset().since(self.next[at]);
                        self.next[at] = stored.queue_offset() + 1;
                        self.check(queue, stored)?;
                    }
                }
                ReadStatus::TooSmall | ReadStatus::Removed if batch.next() > from => {
                    self.expired += batch.next() - from;
                    self.next[at] = batch.next();
                }
                ReadStatus::NoQueue | ReadStatus::Empty | ReadStatus::AtEnd => return Ok(()),
                status => return Err(format!("{queue}/{from}: {status:?}").into()),
            }
        }
    }

    fn check(&mut self, queue: u32, stored: Stored<'_>) -> Outcome {
        let view = stored.decode_verified()?;
        let offset = stored.queue_offset().get();
        let is_end = view.stored_body() == END;
        if !is_end && view.stored_body() != body(queue, offset) {
            return Err(format!("{queue}/{offset}: unexpected message").into());
        }
        self.ended[queue as usize] |= is_end;
        self.seen += 1;
        if self.seen.is_multiple_of(61) {
            self.positions.push(stored.position());
        }
        Ok(())
    }

    /// Reads some earlier messages again. They must still be readable or have expired.
    fn reread(&self) -> Outcome {
        for &position in self.positions.iter().rev().step_by(7).take(20) {
            match self.store.get(position) {
                Err(error) if error.kind() != ErrorKind::Gone => return Err(error.into()),
                _ => {}
            }
        }
        Ok(())
    }
}
