//! Tag filters. They compare the hash in the index entry first, and then the tags of the message.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::base::hash::java_hash;
use crate::error::{Error, ErrorKind, Result};

/// Selects messages by their tags.
///
/// ```
/// use spanlog::read::TagFilter;
/// let filter = TagFilter::parse("tea || coffee")?;
/// assert!(filter.matches(Some("tea")) && !filter.matches(Some("tea || coffee")));
/// assert!(!filter.matches(None) && TagFilter::parse("*")?.matches(None));
/// # Ok::<(), spanlog::Error>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TagFilter {
    /// Empty if every message matches.
    tags: Vec<String>,
    /// The hashes of `tags`, in the same order.
    codes: Vec<i32>,
}

impl TagFilter {
    /// Returns a filter that matches every message.
    #[must_use]
    pub fn all() -> Self {
        Self::default()
    }

    /// Parses a RocketMQ tag expression: tags separated by `||`, with optional spaces around them.
    /// An empty expression and `*` match every message.
    ///
    /// # Errors
    /// `Invalid` if the expression has separators but no tag.
    pub fn parse(expression: &str) -> Result<Self> {
        let expression = expression.trim();
        if matches!(expression, "" | "*") {
            return Ok(Self::all());
        }
        let mut seen = BTreeSet::from([""]);
        let tags = expression.split("||").map(str::trim).filter(|tag| seen.insert(tag));
        let tags: Vec<String> = tags.map(str::to_owned).collect();
        if tags.is_empty() {
            let text = format!("the tag expression {expression:?} contains no tag");
            return Err(Error::new(ErrorKind::Invalid, text));
        }
        let codes = tags.iter().map(|tag| java_hash(tag)).collect();
        Ok(Self { tags, codes })
    }

    /// Returns the tags to match, without duplicates. Empty if every message matches.
    #[must_use]
    pub fn tags(&self) -> &[String] {
        &self.tags
    }

    /// Returns true if every message matches.
    #[must_use]
    pub fn is_all(&self) -> bool {
        self.tags.is_empty()
    }

    /// Returns true if a message with these tags matches. `tags` is compared as a whole.
    #[must_use]
    pub fn matches(&self, tags: Option<&str>) -> bool {
        self.is_all() || tags.is_some_and(|tags| self.tags.iter().any(|wanted| wanted == tags))
    }

    /// Returns the hashes that matching messages have in their index entries.
    #[must_use]
    pub(crate) fn codes(&self) -> &[i32] {
        &self.codes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_expressions() {
        let tags = |text: &str| TagFilter::parse(text).unwrap().tags;
        assert_eq!(tags("TagA||TagB || TagA|| "), ["TagA", "TagB"]);
        assert_eq!(tags(" A | B "), ["A | B"]);
        for all in ["", "  ", "*", " * "] {
            assert!(TagFilter::parse(all).unwrap().is_all(), "{all:?}");
        }
        for none in ["||", " || || "] {
            assert_eq!(TagFilter::parse(none).unwrap_err().kind(), ErrorKind::Invalid, "{none:?}");
        }
    }

    /// `Aa` and `BB` have the same hash, so the tags themselves must be compared.
    #[test]
    fn tag_hash_collision() {
        let filter = TagFilter::parse("Aa").unwrap();
        assert_eq!(filter.codes(), [java_hash("BB")]);
        assert!(filter.matches(Some("Aa")) && !filter.matches(Some("BB")));
    }
}
