//! A worker: a process that operates one store, while the benchmark measures the time.
//!
//! The workers in Rust, Java, Python and JavaScript read the same commands from standard input, and
//! answer each with a line that has a number:
//!
//! | command | effect |
//! |---|---|
//! | `open STORE LEN QUEUES MAX DIR` | creates a store for `MAX` bodies of `LEN` bytes |
//! | `write MS` | writes for `MS` milliseconds, then waits for the indexes; answers the count |
//! | `read MS` | reads all messages repeatedly, for `MS` milliseconds; answers the count |
//! | `close` | closes the store; only for Java, because the other workers are killed instead |

use std::error::Error;
use std::io::stdin;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

/// The result of a measurement. An error ends the benchmark.
pub type Outcome<T> = Result<T, Box<dyn Error>>;

/// The messages that a step writes, and those of a batch or a transaction.
pub const STEP: u64 = 1000;

/// An open store.
pub trait Peer {
    /// Writes some messages, and returns their number.
    fn write(&mut self, body: &[u8]) -> Outcome<u64>;

    /// Waits until all messages can be read and found by key.
    fn wait_indexed(&mut self) -> Outcome<()> {
        Ok(())
    }

    /// Copies each body to `copy`, and returns the number of messages.
    fn read(&mut self, _copy: &mut [u8]) -> Outcome<u64> {
        Err("this store is not read".into())
    }
}

/// The threads that write to one store.
#[derive(Clone, Copy)]
pub struct Writers {
    threads: u64,
    /// Each call waits for the disk.
    pub is_durable: bool,
}

impl Writers {
    /// Parses the name of a store: `STORE-threads-N` or `STORE-durable-N`.
    pub fn parse(name: &str, store: &str) -> Outcome<Self> {
        match name.split('-').collect::<Vec<_>>()[..] {
            [first, mode @ ("threads" | "durable"), threads] if first == store => {
                Ok(Self { threads: threads.parse()?, is_durable: mode == "durable" })
            }
            _ => Err(format!("unknown store {name}").into()),
        }
    }

    /// Has each thread `write` a number of messages. Returns their sum.
    pub fn run(self, write: impl Fn(u64) -> Outcome<()> + Sync) -> Outcome<u64> {
        let each = if self.is_durable { STEP / 20 } else { STEP };
        thread::scope(|scope| {
            for _ in 1..self.threads {
                scope.spawn(|| write(each).expect("a write failed"));
            }
            write(each)
        })?;
        Ok(self.threads * each)
    }
}

/// Opens the store with a name and a number of queues in a directory.
pub type Open = fn(&str, u32, &Path) -> Outcome<Box<dyn Peer>>;

/// Executes the commands on standard input.
pub fn serve(open: Open) -> Outcome<()> {
    let mut body = Vec::new();
    let mut max = 0;
    let mut peer = None;
    for line in stdin().lines() {
        let line = line?;
        let words: Vec<&str> = line.splitn(6, ' ').collect();
        let answer = match (&words[..], &mut peer) {
            (["open", store, len, queues, max_count, dir], None) => {
                body = random_body(len.parse()?);
                max = max_count.parse()?;
                peer = Some(open(store, queues.parse()?, Path::new(dir))?);
                0
            }
            (["write", ms], Some(peer)) => {
                let count = repeat(Duration::from_millis(ms.parse()?), max, || peer.write(&body))?;
                peer.wait_indexed()?;
                count
            }
            (["read", ms], Some(peer)) => {
                repeat(Duration::from_millis(ms.parse()?), u64::MAX, || peer.read(&mut body))?
            }
            _ => return Err(format!("unexpected command: {line}").into()),
        };
        println!("{answer}");
    }
    Ok(())
}

/// Calls `step` at least once, and until `time` has passed or the sum of its results has reached
/// `max`. Returns that sum.
pub fn repeat(time: Duration, max: u64, mut step: impl FnMut() -> Outcome<u64>) -> Outcome<u64> {
    let start = Instant::now();
    let mut count = step()?;
    while count < max && start.elapsed() < time {
        count += step()?;
    }
    Ok(count)
}

/// Returns `len` pseudorandom bytes.
pub fn random_body(len: usize) -> Vec<u8> {
    let mut state = 0x9E37_79B9_7F4A_7C15_u64;
    let mut next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state as u8
    };
    (0..len).map(|_| next()).collect()
}
