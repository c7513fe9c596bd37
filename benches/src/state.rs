//! The host's state, as it grows to a million entries.

use spanlog::{Options, StateUpdate, Store};

use crate::harness::{Figure, Outcome, Setup, per_second};

/// Entries of 128 bytes per second, from one thread.
pub fn measure(setup: &Setup) -> Outcome<Vec<Figure>> {
    let store = Store::open(setup.dir.join("state"), Options::new().segment_size(64 << 20))?;
    let count = setup.sizes.small.min(1_000_000);
    let set = |number: u64, is_durable| {
        let key = format!("key {}", number.wrapping_mul(0x9E37_79B9_7F4A_7C15));
        let update = StateUpdate::new().set(&key, Some(&[7; 128])).durable(is_durable);
        store.update_state(&update).map(drop)
    };
    let fill = per_second(count, || Ok((0..count).try_for_each(|number| set(number, false))?))?;
    let scan = per_second(count, || {
        assert_eq!(store.scan_state("", None, usize::MAX)?.len() as u64, count);
        Ok(())
    })?;
    store.flush()?;
    let flushes = (count / 100).clamp(10, 2000);
    let mut further = count..count + flushes;
    let durable = per_second(flushes, || Ok(further.try_for_each(|number| set(number, true))?))?;
    let figures = [("set_state", fill), ("scan_state", scan), ("set_state_durable", durable)];
    Ok(figures.map(|(name, value)| Figure { name, value, baseline: None }).into())
}
