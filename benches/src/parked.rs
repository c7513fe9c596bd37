//! Delayed messages and transactions, with bodies of 128 bytes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use spanlog::{Clock, Message, Options, OsDisk, QueueOffset, Store};

use crate::harness::{Figure, Outcome, Setup, per_second};

const TOPIC: &str = "later";
const MESSAGE: Message<'_> = Message::new(TOPIC, 0, &[7; 128]);

/// The names of the figures.
pub const NAMES: [&str; 5] =
    ["delayed_append", "deliver_in_order", "deliver_shuffled", "deliver_lateness", "transaction"];

fn wait_for(store: &Store, offset: u64) -> Outcome<()> {
    let is_delivered = store.wait(TOPIC, 0, QueueOffset::new(offset), Duration::from_secs(600))?;
    if is_delivered { Ok(()) } else { Err("the message was not delivered".into()) }
}

/// Returns the rates of parking and of delivering messages whose delays differ by `step_ms`.
fn rates(setup: &Setup, step_ms: u64) -> Outcome<[f64; 2]> {
    let clock = Arc::new(Clock::manual(1_700_000_000_000));
    let count = setup.sizes.small;
    let root = setup.dir.join(format!("delayed-{step_ms}"));
    let store = Store::open_on(Arc::new(OsDisk::new()), Arc::clone(&clock), root, Options::new())?;
    let park = |at| store.append(&Message { delay_ms: 1 + at * step_ms % count, ..MESSAGE });
    let parked = per_second(count, || Ok((0..count).try_for_each(|at| park(at).map(drop))?))?;
    clock.advance(count as i64);
    Ok([parked, per_second(count, || wait_for(&store, count - 1))?])
}

/// Returns the longest time from the end of a delay until a reader wakes, in milliseconds.
fn lateness_ms(store: &Store) -> Outcome<f64> {
    let mut longest = Duration::ZERO;
    for offset in 0..20 {
        let start = Instant::now();
        let delay = Duration::from_millis(10 + offset);
        store.append(&MESSAGE.delay(delay))?;
        wait_for(store, offset)?;
        longest = longest.max(start.elapsed().abs_diff(delay));
    }
    Ok(longest.as_secs_f64() * 1000.0)
}

/// Measures the figures of [`NAMES`].
pub fn measure(setup: &Setup) -> Outcome<Vec<Figure>> {
    let [parked, in_order] = rates(setup, 1)?;
    let [_, shuffled] = rates(setup, 7919)?;
    let store = Store::open(setup.dir.join("transactions"), Options::new())?;
    let lateness = lateness_ms(&store)?;
    let count = setup.sizes.small;
    let commit = |_| store.commit(&store.prepare(&MESSAGE)?);
    let committed = per_second(count, || Ok((0..count).try_for_each(commit)?))?;
    let rows = NAMES.into_iter().zip([parked, in_order, shuffled, lateness, committed]);
    Ok(rows.map(|(name, value)| Figure { name, value, baseline: None }).collect())
}
