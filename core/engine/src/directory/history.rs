//! Who has given which values for the saved options (`docs/design/directories.md`). A program gives
//! the same ones at each start, and must not undo what an operator has set in between.
//!
//! Each change by an operator begins a new *generation* of the option, and a given value belongs to
//! the generation in which it first appeared. So it is newer than the operator's value only if it
//! belongs to the current one. Generations have random ids: neither the clocks nor the counters of
//! two stores could be compared. Each threshold has a history of its own, so the keys here are
//! those of [`split_parts`].

use std::collections::BTreeMap;

use crate::disk::random_number;
use crate::options::{Origin, Setting, split_parts};

/// Number of values that are remembered for an option. Several programs may each give their own.
pub const MAX_GIVEN_VALUES: usize = 8;

/// Who has set the saved value of an option.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum SetBy {
    /// An opening, unless it is the default.
    #[default]
    Opening,
    /// An operator of this store.
    Operator,
    /// An operator of the leader of this follower, or of the source of this backup.
    SourceOperator,
}

impl SetBy {
    const ALL: [Self; 3] = [Self::Opening, Self::Operator, Self::SourceOperator];

    /// Returns the first word of its line in the file.
    fn word(self) -> &'static str {
        match self {
            Self::Opening => "replaced",
            Self::Operator => "configured",
            Self::SourceOperator => "inherited",
        }
    }

    /// Returns who has set the value from the view of a follower or a backup.
    fn inherited(self) -> Self {
        if self == Self::Opening { Self::Opening } else { Self::SourceOperator }
    }
}

/// The history of one option.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Entry {
    set_by: SetBy,
    /// The id of the current generation. 0 until an operator sets or confirms the option.
    generation: u64,
    /// The distinct values that openings have given, with their generations. The latest is last.
    given: Vec<(String, u64)>,
}

impl Entry {
    fn generation_of(&self, value: &str) -> Option<u64> {
        let (_, generation) = self.given.iter().find(|(known, _)| known == value)?;
        Some(*generation)
    }

    fn remember(&mut self, value: &str, generation: u64) {
        self.given.retain(|(known, _)| known != value);
        self.given.push((value.to_owned(), generation));
        if self.given.len() > MAX_GIVEN_VALUES {
            self.given.remove(0);
        }
    }

    /// Takes over the operators of `source`, and the values that its openings have given.
    fn follow(&mut self, source: &Self) {
        self.set_by = source.set_by.inherited();
        self.generation = source.generation;
        for (value, generation) in &source.given {
            self.remember(value, *generation);
        }
    }
}

/// The origins of the saved options of a store or record queue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// An option that nobody has given has no entry.
    entries: BTreeMap<String, Entry>,
}

impl History {
    /// Records who has given values. `old` are the saved ones before. An operator who confirms one
    /// of them has decided on it too.
    pub(super) fn record(&mut self, origin: Origin, given: &[Setting], old: &[Setting]) {
        let old = split_parts(old);
        for part in split_parts(given) {
            let (key, value) = &part;
            // `shared` says how the process opens the store, so it always applies.
            if origin == Origin::Source || key == "shared" {
                continue;
            }
            let entry = self.entries.entry(key.clone()).or_default();
            if origin == Origin::Configuration {
                entry.set_by = SetBy::Operator;
                entry.generation = random_number().max(1);
                continue;
            }
            // Only a change takes the option from its operator.
            if !old.contains(&part) {
                entry.set_by = SetBy::Opening;
            }
            entry.remember(value, entry.generation_of(value).unwrap_or(entry.generation));
        }
    }

    /// Adds the values that openings of `source` have given. For the options that are `selected`,
    /// its operators take the place of those of this store.
    pub(super) fn inherit(&mut self, source: &Self, selected: impl Fn(&str) -> bool) {
        for key in source.entries.keys() {
            self.entries.entry(key.clone()).or_default();
        }
        for (key, entry) in &mut self.entries {
            let of_source = source.entries.get(key).cloned().unwrap_or_default();
            if selected(key) {
                entry.follow(&of_source);
                continue;
            }
            // They were given without knowledge of what an operator has set here.
            for (value, _) in &of_source.given {
                entry.remember(value, entry.generation_of(value).unwrap_or(0));
            }
        }
        self.entries.retain(|_, entry| *entry != Entry::default());
    }

    /// Returns true if an opening has given this value before.
    pub(super) fn was_given(&self, (key, value): &Setting) -> bool {
        self.entries.get(key).is_some_and(|entry| entry.generation_of(value).is_some())
    }

    /// Returns true if an operator has set the saved value after an opening first gave this one, or
    /// may have: the store had not heard of the change then.
    pub(super) fn is_overruled(&self, (key, value): &Setting) -> bool {
        let Some(entry) = self.entries.get(key) else { return false };
        let Some(generation) = entry.generation_of(value) else { return false };
        entry.set_by != SetBy::Opening && generation != entry.generation
    }

    /// Returns true if an opening or an operator has ever given a value for an option.
    #[must_use]
    pub fn was_set(&self, key: &str) -> bool {
        self.entries.contains_key(key)
    }

    /// Returns true if an operator has set the saved value of an option.
    #[must_use]
    pub fn is_configured(&self, key: &str) -> bool {
        self.entries.get(key).is_some_and(|entry| entry.set_by != SetBy::Opening)
    }

    /// Returns true if an operator has set it in this store, and not in its source.
    #[must_use]
    pub fn is_configured_here(&self, key: &str) -> bool {
        self.entries.get(key).is_some_and(|entry| entry.set_by == SetBy::Operator)
    }

    /// Returns the history of those `keys` that an operator has ever set, as another store inherits
    /// it.
    #[must_use]
    pub fn of_configured(&self, keys: &[&str]) -> Self {
        let mut entries = self.entries.clone();
        entries.retain(|key, entry| keys.contains(&key.as_str()) && entry.generation > 0);
        for entry in entries.values_mut() {
            entry.set_by = entry.set_by.inherited();
        }
        Self { entries }
    }

    /// Returns the lines of the history (`FORMAT.md`, section 7).
    #[must_use]
    pub fn encode(&self) -> String {
        let mut text = String::new();
        for (key, entry) in &self.entries {
            for (value, generation) in &entry.given {
                text += &format!("given {key}@{generation:016x} {value}\n");
            }
            if entry.generation > 0 {
                text += &format!("{} {key}@{:016x}\n", entry.set_by.word(), entry.generation);
            }
        }
        text
    }

    /// Adds a line, given as its first word and the rest. Returns false if it is none of a history.
    pub fn decode_line(&mut self, word: &str, rest: &str) -> bool {
        if let Some(set_by) = SetBy::ALL.into_iter().find(|by| by.word() == word) {
            let Some((key, generation)) = split_generation(rest, 1) else { return false };
            let entry = self.entries.entry(key.to_owned()).or_default();
            entry.set_by = set_by;
            entry.generation = generation;
            return true;
        }
        if word != "given" {
            return false;
        }
        let Some((name, value)) = rest.split_once(' ') else { return false };
        let Some((key, generation)) = split_generation(name, 0) else { return false };
        self.entries.entry(key.to_owned()).or_default().remember(value, generation);
        true
    }
}

/// Splits `KEY@GENERATION`, whose second part is optional.
fn split_generation(name: &str, default: u64) -> Option<(&str, u64)> {
    let Some((key, generation)) = name.split_once('@') else { return Some((name, default)) };
    Some((key, u64::from_str_radix(generation, 16).ok()?))
}
