//! Sequential reads of queues, with all files in the page cache.

use std::hint::black_box;

use spanlog::{QueueOffset, ReadLimits, ReadStatus, Store, Stored};

use crate::harness::{Figure, Outcome, Setup, median, per_second};
use crate::load::{QUEUES, TOPIC, append, body, store};

/// The function that is called for each message.
type Visit = fn(Stored<'_>) -> Outcome<()>;

/// Measures messages of 1 KiB per second, as raw slices and with all checksums verified.
pub fn measure(setup: &Setup) -> Outcome<Vec<Figure>> {
    let store = store(&setup.dir.join("store"), setup.sizes.options())?;
    append(&store, setup.sizes.read, &body(1024))?;
    store.wait_indexed()?;
    read_all(&store, check)?;
    let mut slices = Vec::new();
    let mut checked = Vec::new();
    for round in 0..setup.sizes.rounds {
        slices.push(read_all(&store, access)?);
        checked.push(read_all(&store, check)?);
        eprintln!("  round {}: {:.0} | {:.0}", round + 1, slices[round], checked[round]);
    }
    Ok(vec![
        Figure { name: "read_1k_slices", value: median(&mut slices), baseline: None },
        Figure { name: "read_1k_checked", value: median(&mut checked), baseline: None },
    ])
}

/// Uses the address, the length and the first byte, so that the read is not optimized away.
fn access(stored: Stored<'_>) -> Outcome<()> {
    let bytes = stored.bytes();
    black_box((bytes.as_ptr(), bytes.len(), bytes[0]));
    Ok(())
}

fn check(stored: Stored<'_>) -> Outcome<()> {
    black_box(stored.decode_verified()?);
    Ok(())
}

/// Reads all queues one after the other. Returns the messages per second.
fn read_all(store: &Store, visit: Visit) -> Outcome<f64> {
    let mut all = 0;
    for queue in 0..QUEUES {
        all += store.bounds(TOPIC, queue)?.map_or(0, |bounds| bounds.max - bounds.min);
    }
    per_second(all, || {
        let mut found = 0;
        for queue in 0..QUEUES {
            found += read_queue(store, queue, visit)?;
        }
        assert_eq!(found, all, "unexpected number of messages");
        Ok(())
    })
}

/// Reads a queue from its start to its end. Returns the number of messages.
pub fn read_queue(store: &Store, queue: u32, visit: Visit) -> Outcome<u64> {
    let mut from = QueueOffset::ZERO;
    let mut found = 0;
    loop {
        let batch = store.read(TOPIC, queue, from, ReadLimits::default())?;
        if batch.status() != ReadStatus::Found {
            return Ok(found);
        }
        for stored in batch.iter() {
            visit(stored)?;
        }
        found += batch.len() as u64;
        from = batch.next();
    }
}
