//! [`Values`]: the sorted map of the journal in memory.

use std::collections::BTreeMap;
use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::ops::Range;
use std::{iter, mem};

use crate::journal::format::{TABLE, change_bytes, put_change, split_change};

/// Maximum length of a page. A lookup scans one, and a change copies it.
const PAGE_BYTES: usize = 4096;

/// Maximum length of an entry in a page.
const MAX_PACKED_BYTES: usize = PAGE_BYTES / 4;

/// The values by key.
///
/// An entry of a `BTreeMap` takes about 140 bytes besides its key and value. The host's table can
/// have millions of short entries, so those are packed. The entries of cursors are not: they change
/// with each job, and their memory is reused.
#[derive(Clone, Debug, Default)]
pub struct Values {
    packed: Packed,
    /// The other entries. No key is in both maps.
    separate: BTreeMap<String, Vec<u8>>,
}

/// Returns the number that is the value of a key.
pub(super) fn number_at(values: &Values, key: &str) -> Option<u64> {
    Some(u64::from_be_bytes(values.get(key)?.try_into().ok()?))
}

impl Values {
    pub fn len(&self) -> usize {
        self.packed.len + self.separate.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn get(&self, key: &str) -> Option<&[u8]> {
        match self.separate.get(key) {
            Some(value) => Some(value),
            None if key.starts_with(TABLE) => self.packed.get(key),
            None => None,
        }
    }

    /// Sets or removes the value of a key, and returns the old one.
    #[inline]
    pub fn set(&mut self, key: &str, value: Option<Vec<u8>>) -> Option<Vec<u8>> {
        if !key.starts_with(TABLE) {
            return self.set_separate(key, value);
        }
        match value {
            Some(value) if change_bytes(key, &value) <= MAX_PACKED_BYTES => {
                self.packed.insert(key, &value).or_else(|| self.separate.remove(key))
            }
            value => self.set_separate(key, value).or_else(|| self.packed.remove(key)),
        }
    }

    #[inline]
    fn set_separate(&mut self, key: &str, value: Option<Vec<u8>>) -> Option<Vec<u8>> {
        let Some(new) = value else { return self.separate.remove(key) };
        match self.separate.get_mut(key) {
            Some(old) => Some(mem::replace(old, new)),
            None => self.separate.insert(key.to_owned(), new),
        }
    }

    /// Returns all entries in the order of their keys.
    pub fn entries(&self) -> impl Iterator<Item = (&str, &[u8])> {
        self.entries_from(Unbounded)
    }

    /// Returns the entries from the key `first` on, in order.
    pub fn entries_from<'a>(
        &'a self,
        first: Bound<&str>,
    ) -> impl Iterator<Item = (&'a str, &'a [u8])> + use<'a> {
        let separate = self.separate.range::<str, _>((first, Unbounded));
        let mut separate = separate.map(|(key, value)| (key.as_str(), value.as_slice())).peekable();
        let mut packed = self.packed.entries_from(first).peekable();
        iter::from_fn(move || match (separate.peek(), packed.peek()) {
            (Some((one, _)), Some((other, _))) if one < other => separate.next(),
            (_, Some(_)) => packed.next(),
            (_, None) => separate.next(),
        })
    }
}

/// Short entries in sorted pages, encoded like the changes of a frame.
#[derive(Clone, Debug, Default)]
struct Packed {
    /// The pages by their limits. The keys of a page are greater than the previous limit, and not
    /// greater than its own. No page is empty.
    pages: BTreeMap<String, Vec<u8>>,
    len: usize,
}

impl Packed {
    fn get(&self, key: &str) -> Option<&[u8]> {
        let (_, page) = self.pages.range::<str, _>((Included(key), Unbounded)).next()?;
        locate(page, key).1
    }

    fn insert(&mut self, key: &str, value: &[u8]) -> Option<Vec<u8>> {
        let Some((_, page)) = self.pages.range_mut::<str, _>((Included(key), Unbounded)).next()
        else {
            self.push(key, value);
            return None;
        };
        let (place, old) = locate(page, key);
        let old = old.map(Vec::from);
        self.len += usize::from(old.is_none());
        // A vector that grew by itself would take up to twice its length.
        let mut new = Vec::with_capacity(page.len() - place.len() + change_bytes(key, value));
        new.extend(&page[..place.start]);
        put_change(&mut new, key, Some(value));
        new.extend(&page[place.end..]);
        *page = new;
        if page.len() > PAGE_BYTES {
            let (limit, first_part) = split(page);
            self.pages.insert(limit, first_part);
        }
        old
    }

    /// Adds an entry whose key is greater than all limits, as the keys of a file are.
    fn push(&mut self, key: &str, value: &[u8]) {
        let (mut limit, mut page) = self.pages.pop_last().unwrap_or_default();
        if page.len() + change_bytes(key, value) > PAGE_BYTES {
            page.shrink_to_fit();
            self.pages.insert(limit.clone(), mem::take(&mut page));
        }
        page.reserve_exact(PAGE_BYTES - page.len());
        put_change(&mut page, key, Some(value));
        key.clone_into(&mut limit);
        self.pages.insert(limit, page);
        self.len += 1;
    }

    fn remove(&mut self, key: &str) -> Option<Vec<u8>> {
        let (limit, page) = self.pages.range_mut::<str, _>((Included(key), Unbounded)).next()?;
        let (place, old) = locate(page, key);
        let old = Vec::from(old?);
        self.len -= 1;
        page.drain(place);
        page.shrink_to_fit();
        if page.is_empty() {
            let limit = limit.clone();
            self.pages.remove(&limit);
        }
        Some(old)
    }

    fn entries_from<'a>(
        &'a self,
        first: Bound<&str>,
    ) -> impl Iterator<Item = (&'a str, &'a [u8])> + use<'a> {
        let mut pages = self.pages.range::<str, _>((first, Unbounded)).map(|(_, page)| page);
        let mut rest: &[u8] = pages.next().map_or(&[], Vec::as_slice);
        match first {
            Included(key) => rest = &rest[locate(rest, key).0.start..],
            Excluded(key) => rest = &rest[locate(rest, key).0.end..],
            Unbounded => {}
        }
        iter::from_fn(move || {
            if rest.is_empty() {
                rest = pages.next()?;
            }
            let (key, value) = take_entry(&mut rest);
            Some((as_text(key), value))
        })
    }
}

/// Returns the place of a key in a page, and its value. The place of a missing key is empty.
fn locate<'a>(page: &'a [u8], key: &str) -> (Range<usize>, Option<&'a [u8]>) {
    let mut rest = page;
    while !rest.is_empty() {
        let start = page.len() - rest.len();
        let (found, value) = take_entry(&mut rest);
        if found < key.as_bytes() {
            continue;
        }
        if found == key.as_bytes() {
            return (start..page.len() - rest.len(), Some(value));
        }
        return (start..start, None);
    }
    (page.len()..page.len(), None)
}

/// Removes about the first half of a full page, and returns its limit and its entries.
fn split(page: &mut Vec<u8>) -> (String, Vec<u8>) {
    let mut rest = page.as_slice();
    let mut limit: &[u8] = &[];
    while rest.len() > page.len() / 2 {
        limit = take_entry(&mut rest).0;
    }
    assert!(!rest.is_empty(), "an entry is shorter than half of a page");
    let first = (as_text(limit).to_owned(), page[..page.len() - rest.len()].to_vec());
    *page = rest.to_vec();
    first
}

#[inline]
fn take_entry<'a>(rest: &mut &'a [u8]) -> (&'a [u8], &'a [u8]) {
    let Some((key, Some(value))) = split_change(rest) else { unreachable!("a page has entries") };
    (key, value)
}

fn as_text(key: &[u8]) -> &str {
    str::from_utf8(key).expect("the keys of a page were strings")
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    /// Keys before the table, in it and after it.
    fn keys() -> impl Strategy<Value = String> {
        let prefixes = prop::sample::select(vec!["!", TABLE, TABLE, TABLE, TABLE, "orders/"]);
        (prefixes, 0..60).prop_map(|(prefix, number)| format!("{prefix}{number}"))
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn values_behave_like_a_sorted_map(
            steps in vec((keys(), prop::option::of(0..1300_usize), keys()), ..300),
        ) {
            let mut values = Values::default();
            let mut model = BTreeMap::new();
            for (key, len, other) in steps {
                let value = len.map(|len| vec![len as u8; len]);
                let old = match value.clone() {
                    Some(value) => model.insert(key.clone(), value),
                    None => model.remove(&key),
                };
                assert_eq!(values.set(&key, value), old);
                assert_eq!(values.len(), model.len());
                assert_eq!(values.get(&other), model.get(&other).map(Vec::as_slice));
                for first in [Included(other.as_str()), Excluded(other.as_str()), Unbounded] {
                    let expected = model.range::<str, _>((first, Unbounded));
                    let expected = expected.map(|(key, value)| (key.as_str(), value.as_slice()));
                    assert!(values.entries_from(first).eq(expected));
                }
            }
        }
    }
}
