//! Changes of the saved options. Only the first opening gives any: all later ones rely on the file.

use std::time::Duration;

use spanlog::config::{Placement, Redundancy};
use spanlog::{Durability, Options, Store};

use super::Guarantee::Deletion;
use super::guarantees::{Checked, ensure};
use super::world::{World, describe};

/// The options that the simulation changes.
const CHANGED: [&str; 4] = ["retention", "forced_clean", "durability", "placement"];

fn values(options: &Options) -> [Option<String>; 4] {
    CHANGED.map(|name| options.get(name))
}

/// Returns `options` with the values of `other` that the simulation changes.
fn with_values(options: &Options, other: &Options) -> Options {
    let Options { retention, forced_clean, durability, placement, .. } = *other;
    options
        .clone()
        .retention(retention)
        .forced_clean(forced_clean)
        .durability(durability)
        .placement(placement)
}

/// Returns options that give all saved values, or none of them.
pub fn giving(options: &Options, is_given: bool) -> Options {
    let mut options = options.clone();
    for option in Options::LIST.iter().filter(|option| option.scope.is_saved()) {
        options.given.mark(option.name, is_given);
    }
    options
}

/// Changes one option in a random process.
pub fn configure(world: &mut World) -> Checked {
    let rng = &mut world.rng;
    let mut changed = world.options.clone();
    let at = rng.usize(..CHANGED.len());
    let seconds = [1, 60, 3600, 72 * 3600].map(Duration::from_secs);
    let later =
        Durability::Async { interval: Duration::from_millis(500), bytes: rng.u64(1..20_000) };
    match at {
        0 => changed.retention = seconds.get(rng.usize(..5)).copied().unwrap_or(Duration::MAX),
        1 => changed.forced_clean = rng.bool(),
        2 => changed.durability = if rng.bool() { Durability::Group } else { later },
        _ => changed.placement = Placement::ALL[rng.usize(..3)],
    }
    let setting =
        format!("{}={}", CHANGED[at], values(&changed)[at].as_deref().unwrap_or_default());
    // An older root would bring back older options.
    world.snapshot = None;
    let outcome = world.any_store().configure(&Options::parse([&setting])?);
    world.note(format!("  {setting}: {}", describe(&outcome)));
    if outcome.is_ok() {
        world.options = changed;
        world.other_options.clear();
    } else {
        world.other_options.push(changed);
    }
    world.learn_options()?;
    outcome?;
    check_restart_keeps(world, CHANGED[at])
}

/// Checks that a program which repeats its first value of an option does not undo a change.
fn check_restart_keeps(world: &mut World, name: &str) -> Checked {
    let Some(first) = &world.first_options else { return Ok(()) };
    let mut options = world.options.clone();
    options.set(name, &first.get(name).expect("the option exists"))?;
    let Some(restarted) = world.restart_on_copy(options)? else { return Ok(()) };
    let found = restarted.options().get(name);
    let expected = world.options.get(name);
    ensure!(Deletion, found == expected, "a restart has changed {name} to {found:?}");
    Ok(())
}

impl World {
    /// Checks that a handle has options that were set: it deletes by them.
    pub fn check_options(&self, store: &Store) -> Checked {
        let found = values(&store.options());
        let mut allowed = self.other_options.iter().chain([&self.options]);
        let expected = values(&self.options);
        let is_allowed = allowed.any(|options| values(options) == found);
        ensure!(Deletion, is_allowed, "the options are {found:?}, expected {expected:?}");
        Ok(())
    }

    /// Finds out which of the possible options the owner has.
    pub fn learn_options(&mut self) -> Checked {
        self.check_options(self.owner())?;
        let found = self.owner().options();
        if values(&found) != values(&self.options) {
            self.other_options.push(self.options.clone());
            self.options = with_values(&self.options, &found);
        }
        Ok(())
    }

    /// Replaces an unlimited retention by the default one. Requires: no fault is in effect.
    pub fn limit_retention(&mut self) -> Checked {
        if self.options.retention == Duration::MAX {
            let retention = Options::new().retention;
            self.owner().configure(&Options::new().retention(retention))?;
            self.options.retention = retention;
            self.other_options.clear();
        }
        Ok(())
    }

    /// Notes that the file of the options is lost. The store must then delete nothing.
    pub fn lose_options(&mut self) {
        self.first_options = None;
        let safe = Options::new().retention(Duration::MAX).forced_clean(false);
        self.options = with_values(&self.options, &safe);
        self.options.id_window = safe.id_window;
        if self.options.redundancy != Redundancy::None {
            self.options.redundancy = Redundancy::Parity;
        }
        self.other_options.clear();
    }
}
