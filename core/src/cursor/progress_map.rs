//! The progress of a cursor in each queue. In a topic with many queues, it tracks which ones a poll
//! or a save has to visit.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Deref, DerefMut, RangeInclusive};

use crate::cursor::pages::set_saved;
use crate::cursor::progress::Progress;

/// Progress by queue id. Changes through [`DerefMut`] count as changes of all queues.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProgressMap {
    all: BTreeMap<u32, Progress>,
    /// `None` if all queues have to be visited.
    tracked: Option<Tracked>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Tracked {
    /// The queues that may have new, pending or lost messages.
    active: BTreeSet<u32>,
    /// The queues that may have changed since the last save.
    unsaved: BTreeSet<u32>,
    /// Up to where the growth of queues is reflected in `active`.
    seen: Option<u64>,
}

impl ProgressMap {
    /// Like [`BTreeMap::get_mut`].
    pub fn get_mut(&mut self, id: &u32) -> Option<&mut Progress> {
        self.touch(*id);
        self.all.get_mut(id)
    }

    /// Like [`BTreeMap::entry`].
    pub fn entry(&mut self, id: u32) -> Entry<'_, u32, Progress> {
        self.touch(id);
        self.all.entry(id)
    }

    fn touch(&mut self, id: u32) {
        if let Some(tracked) = &mut self.tracked {
            tracked.active.insert(id);
            tracked.unsaved.insert(id);
        }
    }

    /// Begins to track the queues, if necessary, and makes those active that `grown` returns.
    pub(super) fn activate(&mut self, grown: impl FnOnce(&mut Option<u64>) -> Vec<u32>) {
        let ids = || self.all.keys().copied().collect();
        let tracked = self.tracked.get_or_insert_with(|| Tracked {
            active: ids(),
            unsaved: ids(),
            seen: None,
        });
        tracked.active.extend(grown(&mut tracked.seen));
    }

    /// Returns the first of the `ids` whose queue is active. Requires: the queues are tracked.
    pub(super) fn first_active(&self, ids: RangeInclusive<u32>) -> Option<u32> {
        self.tracked.as_ref()?.active.range(ids).next().copied()
    }

    /// Makes a queue inactive if the cursor has finished all messages below `end`.
    pub(super) fn deactivate_if_finished(&mut self, id: u32, end: u64) {
        let is_finished = |progress: &Progress| progress.floor() >= end && !progress.has_lost();
        if let Some(tracked) = &mut self.tracked
            && self.all.get(&id).is_none_or(|one| one.pending().is_empty() && is_finished(one))
        {
            tracked.active.remove(&id);
        }
    }

    /// Returns at least the queues with pending messages.
    pub(super) fn active(&self) -> impl Iterator<Item = (&u32, &Progress)> {
        self.select(self.tracked.as_ref().map(|tracked| &tracked.active))
    }

    /// Returns at least the queues that have changed since [`ProgressMap::set_saved`].
    pub(super) fn unsaved(&self) -> impl Iterator<Item = (&u32, &Progress)> {
        self.select(self.tracked.as_ref().map(|tracked| &tracked.unsaved))
    }

    /// Returns the queues with these `ids`, or else all.
    fn select<'a>(
        &'a self,
        ids: Option<&'a BTreeSet<u32>>,
    ) -> impl Iterator<Item = (&'a u32, &'a Progress)> {
        let mut all = self.all.iter();
        let mut ids = ids.map(BTreeSet::iter);
        std::iter::from_fn(move || match &mut ids {
            Some(ids) => ids.find_map(|id| self.all.get_key_value(id)),
            None => all.next(),
        })
    }

    /// Records that all changes were saved.
    pub(super) fn set_saved(&mut self) {
        let Some(tracked) = &mut self.tracked else {
            return self.all.values_mut().for_each(set_saved);
        };
        while let Some(id) = tracked.unsaved.pop_first() {
            self.all.entry(id).and_modify(set_saved);
        }
    }
}

impl Deref for ProgressMap {
    type Target = BTreeMap<u32, Progress>;

    fn deref(&self) -> &Self::Target {
        &self.all
    }
}

impl DerefMut for ProgressMap {
    fn deref_mut(&mut self) -> &mut Self::Target {
        self.tracked = None;
        &mut self.all
    }
}

impl FromIterator<(u32, Progress)> for ProgressMap {
    fn from_iter<T: IntoIterator<Item = (u32, Progress)>>(queues: T) -> Self {
        Self { all: queues.into_iter().collect(), tracked: None }
    }
}
