//! Updates of the host's state: batches, conditions and expiry.

use std::time::Duration;

use spanlog::Store;
use spanlog::state::StateUpdate;

use super::Guarantee::State;
use super::guarantees::{Checked, ensure};
use super::model::STATE_KEYS;
use super::view::read_state;
use super::world::World;

/// The key of an entry that expires. It is not in the model, because reading it depends on time.
pub const LOCK: &str = "lock";

/// Makes a random update in a random process.
pub fn update(world: &mut World) -> Checked {
    if world.rng.u32(..4) == 0 { take_lock(world) } else { change_values(world) }
}

fn change_values(world: &mut World) -> Checked {
    let before = read_state(world.owner())?;
    let mut after = before.clone();
    for _ in 0..world.rng.usize(1..=STATE_KEYS.len()) {
        let key = STATE_KEYS[world.rng.usize(..STATE_KEYS.len())];
        after.remove(key);
        if world.rng.u32(..4) > 0 {
            after.insert(key, vec![world.rng.u8(1..); world.rng.usize(..900)]);
        }
    }
    let is_durable = world.rng.bool();
    let is_expected = world.rng.u32(..4) > 0;
    let mut update = StateUpdate::new().durable(is_durable);
    for key in STATE_KEYS {
        update = update.expect(key, before.get(key).map(Vec::as_slice));
        update = update.set(key, after.get(key).map(Vec::as_slice));
    }
    if is_expected {
        world.model.states.push(after.clone());
        world.model.all_states.push(after.clone());
    } else {
        update = update.expect(STATE_KEYS[0], Some(&[0]));
    }
    let is_applied = world.any_store().update_state(&update)?;
    ensure!(State, is_applied == is_expected, "an update returned {is_applied}");
    if is_applied && is_durable {
        world.model.states = vec![after.clone()];
    }
    let found = read_state(world.owner())?;
    let expected = if is_applied { &after } else { &before };
    ensure!(State, found == *expected, "the state is {found:?}, expected {expected:?}");
    Ok(())
}

/// Sets [`LOCK`] unless it exists. A disk that hangs lets time pass during the call.
fn take_lock(world: &mut World) -> Checked {
    let ttl_ms = 10_i64.pow(world.rng.u32(..7));
    let ttl = Duration::from_millis(ttl_ms.unsigned_abs());
    let update = StateUpdate::new().expect(LOCK, None).set(LOCK, Some(b"")).ttl(ttl);
    let began_ms = world.clock.now_ms();
    let old_ms = expiry_of_lock(world.owner())?;
    ensure!(State, old_ms.is_none_or(|old_ms| old_ms > began_ms), "an expired entry is listed");

    let is_taken = world.any_store().update_state(&update)?;
    let new_ms = expiry_of_lock(world.owner())?;
    let ended_ms = world.clock.now_ms();
    if ended_ms == began_ms {
        let expected = (old_ms.is_none(), old_ms.or(Some(began_ms + ttl_ms)));
        let found = (is_taken, new_ms);
        ensure!(State, found == expected, "taking a lock gives {found:?}, expected {expected:?}");
    }
    Ok(())
}

fn expiry_of_lock(store: &Store) -> Checked<Option<i64>> {
    Ok(store.scan_state(LOCK, None, 1)?.pop().and_then(|entry| entry.expires_ms))
}
