//! The stores of spanlog's worker.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use spanlog::config::{OnFull, QueueDurability};
use spanlog::{Queue, QueueBatch, QueueOptions, Store};

use crate::harness::size;
use crate::jobs::{Floor, Jobs};
use crate::load::{Producer, QUEUES, burst_options, options, read_all, wait_indexed};
use crate::protocol::{Outcome, Peer, STEP, Writers};

/// Opens a store. Only those named `default` and those with threads flush while they are measured.
pub fn open(name: &str, queues: u32, dir: &Path) -> Outcome<Box<dyn Peer>> {
    let messages = |options, in_batches| -> Outcome<Box<dyn Peer>> {
        let store = Store::open(dir, options)?;
        Ok(Box::new(Messages { store, producer: Producer::new(queues), queues, in_batches }))
    };
    let growing = QueueOptions::new().capacity(0);
    Ok(match name {
        "store" => messages(burst_options(), false)?,
        "store-without-keys" => messages(burst_options().key_index(false), false)?,
        "store-batches-without-keys" => messages(burst_options().key_index(false), true)?,
        "store-zero-copy" => messages(burst_options().zero_copy(true), false)?,
        "store-default" => messages(options(), false)?,
        "queue" => Box::new(Queue::open(dir, growing.durability(QueueDurability::None))?),
        "queue-zero-copy" => {
            Box::new(Queue::open(dir, growing.durability(QueueDurability::None).zero_copy(true))?)
        }
        "queue-reused" => Box::new(full_queue(dir)?),
        "queue-default" => Box::new(Queue::open(dir, growing)?),
        "jobs" => Box::new(Jobs::open(dir, burst_options(), 1)?),
        "jobs-shared" => Box::new(Jobs::open(dir, burst_options().shared(true), 1)?),
        "jobs-shared-16" => Box::new(Jobs::open(dir, burst_options().shared(true), 16)?),
        "jobs-floor" => Box::new(Floor::create(dir)?),
        _ => {
            let writers = Writers::parse(name, "store")?;
            let store = Store::open(dir, options())?;
            Box::new(Threads { store, writers, next_key: AtomicU64::new(0) })
        }
    })
}

struct Threads {
    store: Store,
    writers: Writers,
    next_key: AtomicU64,
}

impl Peer for Threads {
    fn write(&mut self, body: &[u8]) -> Outcome<u64> {
        self.writers.run(|count| {
            let first = self.next_key.fetch_add(count, Ordering::Relaxed);
            let mut producer = Producer::after(first, QUEUES);
            for _ in 0..count {
                if self.writers.is_durable {
                    producer.append_durable(&self.store, body)?;
                } else {
                    producer.append(&self.store, body)?;
                }
            }
            Ok(())
        })
    }

    fn wait_indexed(&mut self) -> Outcome<()> {
        wait_indexed(&self.store)
    }
}

struct Messages {
    store: Store,
    producer: Producer,
    queues: u32,
    in_batches: bool,
}

impl Peer for Messages {
    fn write(&mut self, body: &[u8]) -> Outcome<u64> {
        if self.in_batches {
            self.producer.append_many(&self.store, body)
        } else {
            self.producer.append_each(&self.store, body, STEP)
        }
    }

    fn wait_indexed(&mut self) -> Outcome<()> {
        wait_indexed(&self.store)
    }

    fn read(&mut self, copy: &mut [u8]) -> Outcome<u64> {
        read_all(&self.store, self.queues, |stored| {
            copy.copy_from_slice(&stored.decode_verified()?.body()?);
            Ok(())
        })
    }
}

/// Returns a queue that has wrapped around, and so reuses its files.
fn full_queue(dir: &Path) -> Outcome<Queue> {
    let capacity = size(64 << 20, 8 << 20);
    let options = QueueOptions::new().capacity(capacity).on_full(OnFull::DropOldest);
    let queue = Queue::open(dir, options.durability(QueueDurability::None))?;
    while queue.push(&[0; 8192])?.get() < capacity {}
    Ok(queue)
}

impl Peer for Queue {
    fn write(&mut self, body: &[u8]) -> Outcome<u64> {
        for _ in 0..STEP {
            self.push(body)?;
        }
        Ok(STEP)
    }

    fn read(&mut self, copy: &mut [u8]) -> Outcome<u64> {
        // A new reader starts at the oldest record.
        let reader = self.reader("bench")?;
        let mut batch = QueueBatch::new();
        let mut count = 0;
        while reader.pop_into(&mut batch, STEP as usize, u64::MAX, Duration::ZERO)? > 0 {
            batch.iter().for_each(|record| copy.copy_from_slice(record.body));
            count += batch.len() as u64;
        }
        self.remove_reader("bench")?;
        Ok(count)
    }
}
