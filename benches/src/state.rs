//! Durable changes of the host's state.

use spanlog::{Options, Store};

use crate::harness::{Figure, Outcome, Setup, per_second};

/// Changes of 128 bytes per second, from one thread. Each waits for a flush.
pub fn measure(setup: &Setup) -> Outcome<Vec<Figure>> {
    let store = Store::open(setup.dir.join("state"), Options::new().segment_size(1 << 20))?;
    let set = |number: u64| store.set_state(&format!("key {number}"), Some(&[7; 128]));
    set(0)?;
    let count = (setup.sizes.small / 100).clamp(10, 2000);
    let value = per_second(count, || Ok((0..count).try_for_each(set)?))?;
    Ok(vec![Figure { name: "set_state", value, baseline: None }])
}
