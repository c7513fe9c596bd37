//! Which options a caller has given. The others have the values that are saved with the store.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::value::OptionKind;

/// The name of an option and its value as text.
pub type Setting = (String, String);

/// The call that gives saved options (`docs/design/directories.md`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A program opens a store or queue. It gives the same values at each start.
    Opening,
    /// An operator sets values, which the next start of a program must not undo.
    Configuration,
    /// A follower or a backup gets the values of its source. Their history is inherited separately.
    Source,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
enum Mark {
    NotGiven,
    Given,
    Required,
}

/// Remembers which options were set, so that a default value can be given too.
///
/// It is not part of the value of the options: all instances are equal.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Given(BTreeMap<String, Mark>);

impl PartialEq for Given {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Given {
    /// Marks an option as given, or as not given whatever its value.
    pub fn mark(&mut self, name: &str, is_given: bool) {
        let mark = if is_given { Mark::Given } else { Mark::NotGiven };
        self.0.insert(name.to_owned(), mark);
    }

    /// Marks an option as given with a value without which the opening cannot keep its promises.
    /// It applies even if an operator has replaced that value before.
    pub fn require(&mut self, name: &str) {
        self.0.insert(name.to_owned(), Mark::Required);
    }

    /// Returns true after [`Given::require`].
    #[must_use]
    pub fn is_required(&self, name: &str) -> bool {
        self.0.get(name) == Some(&Mark::Required)
    }

    /// Marks an option that was set to `text`. Of thresholds, only the named ones are given.
    pub fn mark_text(&mut self, name: &str, kind: OptionKind, text: &str) {
        if kind != OptionKind::Thresholds {
            return self.mark(name, true);
        }
        if self.of(name) == Some(false) {
            self.0.remove(name);
        }
        for part in text.split(',') {
            self.mark(&part_key(name, part), true);
        }
    }

    /// Returns whether the option is given, if it is marked.
    #[must_use]
    pub fn of(&self, name: &str) -> Option<bool> {
        self.0.get(name).map(|&mark| mark != Mark::NotGiven)
    }

    /// Returns what is given of the value `text` of an option: all of it, some thresholds, or
    /// nothing. Without a mark, a value is given if it differs from `default`.
    #[must_use]
    pub fn filter(
        &self,
        name: &str,
        kind: OptionKind,
        text: &str,
        default: &str,
    ) -> Option<String> {
        let whole = self.of(name);
        if whole == Some(false) || kind != OptionKind::Thresholds {
            let is_given = whole.unwrap_or(text != default);
            return if is_given { Some(text.to_owned()) } else { None };
        }
        let mut parts = Vec::new();
        for part in text.split(',') {
            let is_given = match self.of(&part_key(name, part)).or(whole) {
                Some(is_given) => is_given,
                None => default.split(',').all(|other| other != part),
            };
            if is_given {
                parts.push(part);
            }
        }
        if parts.is_empty() { None } else { Some(parts.join(",")) }
    }
}

/// Returns the settings with one for each threshold, such as `thresholds.force` and `force:0.8`.
#[must_use]
pub fn split_parts(settings: &[Setting]) -> Vec<Setting> {
    let mut parts = Vec::new();
    for (name, value) in settings {
        if name == "thresholds" {
            parts.extend(value.split(',').map(|part| (part_key(name, part), part.to_owned())));
        } else {
            parts.push((name.clone(), value.clone()));
        }
    }
    parts
}

/// Returns the name of the option in a key of [`split_parts`].
#[must_use]
pub fn option_of_key(key: &str) -> &str {
    key.split_once('.').map_or(key, |(name, _)| name)
}

fn part_key(name: &str, part: &str) -> String {
    format!("{name}.{}", part_name(part))
}

/// Returns the name in a threshold such as `force:80%`.
pub(super) fn part_name(part: &str) -> &str {
    part.split_once(':').map_or(part, |(name, _)| name)
}
