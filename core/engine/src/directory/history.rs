//! Who has given which values for the saved options (decision 93). A program gives the same ones at
//! each start, and must not undo what an operator has set in between.
//!
//! Each threshold has a history of its own, so the keys here are those of [`split_parts`].

use std::collections::{BTreeMap, BTreeSet};

use crate::options::{Origin, Setting, split_parts};

/// Number of values that are remembered for an option. Several programs may each give their own.
pub const MAX_GIVEN_VALUES: usize = 8;

/// Who has set the saved value of an option.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SetBy {
    /// An operator of this store.
    Operator,
    /// An operator of the leader of this follower, or of the source of this backup.
    SourceOperator,
}

impl SetBy {
    const ALL: [Self; 2] = [Self::Operator, Self::SourceOperator];

    /// Returns the first word of its line in the file.
    fn word(self) -> &'static str {
        match self {
            Self::Operator => "configured",
            Self::SourceOperator => "inherited",
        }
    }
}

/// The origins of the saved options of a store or record queue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// The distinct values that openings have given. The latest is last.
    given: BTreeMap<String, Vec<String>>,
    /// Who has set the saved values. The others are defaults, or come from openings.
    set_by: BTreeMap<String, SetBy>,
    /// The values that an operator of the source had set when this store last heard from it.
    of_source: BTreeMap<String, String>,
    /// The given values that are newer than those, so that no operator has replaced them yet.
    later: BTreeSet<Setting>,
}

impl History {
    /// Records who has given values. `old` are the saved ones before. An operator who confirms one
    /// of them has decided on it too.
    pub(super) fn record(&mut self, origin: Origin, given: &[Setting], old: &[Setting]) {
        let old = split_parts(old);
        for part in split_parts(given) {
            match origin {
                Origin::Configuration => {
                    self.forget_source(&part.0);
                    self.set_by.insert(part.0, SetBy::Operator);
                }
                Origin::Opening => {
                    // Only a change takes the option from its operator.
                    if !old.contains(&part) {
                        self.set_by.remove(&part.0);
                    }
                    if self.of_source.contains_key(&part.0) && !self.was_given(&part) {
                        self.later.insert(part.clone());
                    }
                    self.remember(part);
                }
                Origin::Source => {}
            }
        }
    }

    fn remember(&mut self, (key, value): Setting) {
        // `shared` says how the process opens the store, so it always applies.
        if key == "shared" {
            return;
        }
        let values = self.given.entry(key.clone()).or_default();
        values.retain(|earlier| *earlier != value);
        values.push(value);
        if values.len() > MAX_GIVEN_VALUES {
            self.later.remove(&(key, values.remove(0)));
        }
    }

    /// Notes that something newer has replaced the value of the source, and those given since.
    fn forget_source(&mut self, key: &str) {
        self.of_source.remove(key);
        self.later.retain(|(known, _)| known != key);
    }

    /// Adds the values that openings of `source` have given. For the options that are `selected`,
    /// its operators take the place of those of this store. `saved` are its saved options.
    pub(super) fn inherit(
        &mut self,
        source: &Self,
        saved: &[Setting],
        selected: impl Fn(&str) -> bool,
    ) {
        for (key, value) in split_parts(saved).into_iter().filter(|(key, _)| selected(key)) {
            if !source.is_configured(&key) {
                self.forget_source(&key);
                self.set_by.remove(&key);
                continue;
            }
            if self.of_source.get(&key) != Some(&value) {
                self.forget_source(&key);
            }
            self.set_by.insert(key.clone(), SetBy::SourceOperator);
            self.of_source.insert(key, value);
        }
        for part in source.given_values().filter(|part| source.was_given(part)) {
            self.later.remove(&part);
            self.remember(part);
        }
    }

    fn given_values(&self) -> impl Iterator<Item = Setting> {
        let lists = self.given.iter();
        lists.flat_map(|(key, values)| values.iter().map(|value| (key.clone(), value.clone())))
    }

    /// Returns true if an opening has given this value before. One that is newer than the value of
    /// the source's operator does not count: it applies once this store no longer follows.
    pub(super) fn was_given(&self, part: &Setting) -> bool {
        let (key, value) = part;
        self.given.get(key).is_some_and(|values| values.contains(value))
            && !self.later.contains(part)
    }

    /// Returns true if an operator has set the saved value of an option.
    #[must_use]
    pub fn is_configured(&self, key: &str) -> bool {
        matches!(self.set_by.get(key), Some(SetBy::Operator | SetBy::SourceOperator))
    }

    /// Returns true if an operator has set it in this store, and not in its source.
    #[must_use]
    pub fn is_configured_here(&self, key: &str) -> bool {
        self.set_by.get(key) == Some(&SetBy::Operator)
    }

    /// Returns the history of those `keys` whose value an operator has set, as another store
    /// inherits it.
    #[must_use]
    pub fn of_configured(&self, keys: &[&str]) -> Self {
        let mut part = Self::default();
        for &key in keys.iter().filter(|key| self.is_configured(key)) {
            part.set_by.insert(key.to_owned(), SetBy::SourceOperator);
        }
        for given in self.given_values() {
            if part.is_configured(&given.0) && self.was_given(&given) {
                part.remember(given);
            }
        }
        part
    }

    /// Returns the lines of the history (`FORMAT.md`, section 7).
    #[must_use]
    pub fn encode(&self) -> String {
        let mut text = String::new();
        text.extend(self.given_values().map(|(key, value)| format!("given {key} {value}\n")));
        text.extend(self.of_source.iter().map(|(key, value)| format!("source {key} {value}\n")));
        text.extend(self.later.iter().map(|(key, value)| format!("later {key} {value}\n")));
        text.extend(self.set_by.iter().map(|(key, by)| format!("{} {key}\n", by.word())));
        text
    }

    /// Adds a line, given as its first word and the rest. Returns false if it is none of a history.
    pub fn decode_line(&mut self, word: &str, rest: &str) -> bool {
        if let Some(by) = SetBy::ALL.into_iter().find(|by| by.word() == word) {
            self.set_by.insert(rest.to_owned(), by);
            return true;
        }
        let Some((key, value)) = rest.split_once(' ') else { return false };
        let key = key.to_owned();
        let value = value.to_owned();
        match word {
            "given" => self.given.entry(key).or_default().push(value),
            "source" => drop(self.of_source.insert(key, value)),
            "later" => drop(self.later.insert((key, value))),
            _ => return false,
        }
        true
    }
}
