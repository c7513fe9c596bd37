//! Who has given which values for the saved options (decision 93). A program gives the same ones at
//! each start, and must not undo what an operator has set in between.
//!
//! Each threshold has a history of its own, so the keys here are those of [`split_parts`].

use std::collections::BTreeMap;

use crate::options::{Origin, Setting, split_parts};

/// Number of values that are remembered for an option. Several programs may each give their own.
pub const MAX_GIVEN_VALUES: usize = 8;

/// Where an operator has set a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    /// In this store.
    Here,
    /// In the leader of this follower, or in the source of this backup.
    Source,
}

/// The origins of the saved options of a store or record queue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// The distinct values that openings have given. The latest is last.
    given: BTreeMap<String, Vec<String>>,
    /// The options whose saved value an operator has set.
    configured: BTreeMap<String, Place>,
}

impl History {
    /// Records who has given values. `old` are the saved ones before. An operator who confirms one
    /// of them has decided on it too.
    pub(super) fn record(&mut self, origin: Origin, given: &[Setting], old: &[Setting]) {
        let old = split_parts(old);
        for part in split_parts(given) {
            match origin {
                Origin::Configuration => {
                    self.configured.insert(part.0, Place::Here);
                }
                Origin::Opening => {
                    if !old.contains(&part) {
                        self.configured.remove(&part.0);
                    }
                    self.remember(part);
                }
            }
        }
    }

    fn remember(&mut self, (key, value): Setting) {
        // `shared` says how the process opens the store, so it always applies.
        if key == "shared" {
            return;
        }
        let values = self.given.entry(key).or_default();
        values.retain(|earlier| *earlier != value);
        values.push(value);
        if values.len() > MAX_GIVEN_VALUES {
            values.remove(0);
        }
    }

    /// Adds the values that openings of `source` have given. For the options that are `selected`,
    /// its operators take the place of those of this store.
    pub(super) fn inherit(&mut self, source: &Self, selected: impl Fn(&str) -> bool) {
        for (key, values) in &source.given {
            for value in values {
                self.remember((key.clone(), value.clone()));
            }
        }
        self.configured.retain(|key, _| !selected(key));
        for key in source.configured.keys().filter(|key| selected(key)) {
            self.configured.insert(key.clone(), Place::Source);
        }
    }

    /// Returns true if an opening has given this value before.
    pub(super) fn was_given(&self, (key, value): &Setting) -> bool {
        self.given.get(key).is_some_and(|values| values.contains(value))
    }

    /// Returns true if an operator has set the saved value of an option.
    #[must_use]
    pub fn is_configured(&self, key: &str) -> bool {
        self.configured.contains_key(key)
    }

    /// Returns true if an operator has set it in this store, and not in its source.
    #[must_use]
    pub fn is_configured_here(&self, key: &str) -> bool {
        self.configured.get(key) == Some(&Place::Here)
    }

    /// Returns the history of those `keys` whose value an operator has set, as another store
    /// inherits it.
    #[must_use]
    pub fn of_configured(&self, keys: &[&str]) -> Self {
        let mut part = Self::default();
        for &key in keys.iter().filter(|key| self.is_configured(key)) {
            part.configured.insert(key.to_owned(), Place::Source);
            part.given.insert(key.to_owned(), self.given.get(key).cloned().unwrap_or_default());
        }
        part
    }

    /// Returns the lines of the history (`FORMAT.md`, section 7).
    #[must_use]
    pub fn encode(&self) -> String {
        let mut text = String::new();
        for (key, values) in &self.given {
            text.extend(values.iter().map(|value| format!("given {key} {value}\n")));
        }
        for (key, place) in &self.configured {
            text += &match place {
                Place::Here => format!("configured {key}\n"),
                Place::Source => format!("inherited {key}\n"),
            };
        }
        text
    }

    /// Adds a line, given as its first word and the rest. Returns false if it is none of a history.
    pub fn decode_line(&mut self, word: &str, rest: &str) -> bool {
        match (word, rest.split_once(' ')) {
            ("given", Some((key, value))) => {
                self.given.entry(key.to_owned()).or_default().push(value.to_owned());
            }
            ("configured", None) => {
                self.configured.insert(rest.to_owned(), Place::Here);
            }
            ("inherited", None) => {
                self.configured.insert(rest.to_owned(), Place::Source);
            }
            _ => return false,
        }
        true
    }
}
