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

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Tracked {
    /// The queues that may have new, due or lost messages.
    active: BTreeSet<u32>,
    /// The other queues with pending messages, and when the first one is due.
    waiting: BTreeMap<u32, i64>,
    /// The same, by time.
    by_time: BTreeSet<(i64, u32)>,
    /// The queues that may have changed since the last save.
    unsaved: BTreeSet<u32>,
    /// Up to where the growth of queues is reflected in `active`.
    seen: Option<u64>,
}

impl Tracked {
    fn activate(&mut self, id: u32) {
        self.active.insert(id);
        if let Some(due_ms) = self.waiting.remove(&id) {
            self.by_time.remove(&(due_ms, id));
        }
    }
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
            tracked.activate(id);
            tracked.unsaved.insert(id);
        }
    }

    /// Begins to track the queues, if necessary. Makes those active that have a message due at
    /// `now_ms`, or that `grown` returns.
    pub(super) fn activate(
        &mut self,
        now_ms: i64,
        grown: impl FnOnce(&mut Option<u64>) -> Vec<u32>,
    ) {
        let ids = || self.all.keys().copied().collect();
        let tracked = self.tracked.get_or_insert_with(|| Tracked {
            active: ids(),
            unsaved: ids(),
            ..Tracked::default()
        });
        for id in grown(&mut tracked.seen) {
            tracked.activate(id);
        }
        while let Some(&(_, id)) = tracked.by_time.first().filter(|(due_ms, _)| *due_ms <= now_ms) {
            tracked.activate(id);
        }
    }

    /// Returns the first of the `ids` whose queue is active. Requires: the queues are tracked.
    pub(super) fn first_active(&self, ids: RangeInclusive<u32>) -> Option<u32> {
        self.tracked.as_ref()?.active.range(ids).next().copied()
    }

    /// Makes a queue inactive if all messages below `end` were delivered, and none is due.
    pub(super) fn deactivate_if_served(&mut self, id: u32, end: u64, now_ms: i64) {
        let Some(tracked) = &mut self.tracked else { return };
        let mut due_ms = None;
        if let Some(progress) = self.all.get(&id) {
            due_ms = progress.next_due_ms();
            let is_due = due_ms.is_some_and(|due_ms| due_ms <= now_ms);
            if progress.next() < end.max(progress.moved.end()) || progress.has_lost() || is_due {
                return;
            }
        }
        if tracked.active.remove(&id)
            && let Some(due_ms) = due_ms
        {
            tracked.waiting.insert(id, due_ms);
            tracked.by_time.insert((due_ms, id));
        }
    }

    /// Returns at least the queues with pending messages.
    pub(super) fn unfinished(&self) -> impl Iterator<Item = (&u32, &Progress)> {
        let waiting = self.tracked.iter().flat_map(|tracked| tracked.waiting.keys());
        let active = self.select(self.tracked.as_ref().map(|tracked| &tracked.active));
        waiting.filter_map(|id| self.all.get_key_value(id)).chain(active)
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
