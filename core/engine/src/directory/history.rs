//! Who has given which values for the saved options (decision 93). A program gives the same ones at
//! each start, and must not undo what an operator has set in between.
//!
//! Each threshold has a history of its own, so the keys here are those of [`split_parts`].

use std::collections::BTreeMap;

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
    /// An opening of this store, with a value that is newer than that of such an operator.
    LaterOpening,
}

impl SetBy {
    const ALL: [Self; 3] = [Self::Operator, Self::SourceOperator, Self::LaterOpening];

    /// Returns the first word of its line in the file.
    fn word(self) -> &'static str {
        match self {
            Self::Operator => "configured",
            Self::SourceOperator => "inherited",
            Self::LaterOpening => "replaced",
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
}

impl History {
    /// Records who has given values. `old` are the saved ones before. An operator who confirms one
    /// of them has decided on it too.
    pub(super) fn record(&mut self, origin: Origin, given: &[Setting], old: &[Setting]) {
        let old = split_parts(old);
        for part in split_parts(given) {
            match origin {
                Origin::Configuration => {
                    self.set_by.insert(part.0, SetBy::Operator);
                }
                Origin::Opening => {
                    // Only a change takes the option from its operator.
                    if !old.contains(&part)
                        && self.set_by.remove(&part.0) == Some(SetBy::SourceOperator)
                    {
                        self.set_by.insert(part.0.clone(), SetBy::LaterOpening);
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
        for (key, values) in &mut self.given {
            // The source does not know this value yet, so its operator has not replaced it.
            if self.set_by.get(key) == Some(&SetBy::LaterOpening) && source.is_configured(key) {
                values.pop();
            }
        }
        for (key, values) in &source.given {
            for value in values {
                self.remember((key.clone(), value.clone()));
            }
        }
        self.set_by.retain(|key, _| !selected(key));
        for key in source.set_by.keys().filter(|key| selected(key) && source.is_configured(key)) {
            self.set_by.insert(key.clone(), SetBy::SourceOperator);
        }
    }

    /// Returns true if an opening has given this value before.
    pub(super) fn was_given(&self, (key, value): &Setting) -> bool {
        self.given.get(key).is_some_and(|values| values.contains(value))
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
        text.extend(self.set_by.iter().map(|(key, by)| format!("{} {key}\n", by.word())));
        text
    }

    /// Adds a line, given as its first word and the rest. Returns false if it is none of a history.
    pub fn decode_line(&mut self, word: &str, rest: &str) -> bool {
        if let Some(by) = SetBy::ALL.into_iter().find(|by| by.word() == word) {
            self.set_by.insert(rest.to_owned(), by);
            return true;
        }
        let Some((key, value)) = rest.split_once(' ').filter(|_| word == "given") else {
            return false;
        };
        self.given.entry(key.to_owned()).or_default().push(value.to_owned());
        true
    }
}
