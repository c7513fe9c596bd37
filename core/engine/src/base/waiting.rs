//! Blocking until another thread changes something, without a dedicated thread for each waiter.
//!
//! *Protocol.* A waiter registers first, then checks its condition; a thread that changes something
//! notifies the list afterwards. Both take the list's lock: either the waiter sees the change, or
//! the other thread sees the waiter, so no wakeup is lost. An appender does not even take that
//! lock: it loads a flag such as [`Waiters::has_waiters`] after it has released the append lock,
//! and a waiter that has just set the flag acquires the append lock once before it checks.

use std::sync::Arc;
use std::sync::atomic::AtomicU8;
use std::time::Duration;

use rustc_hash::FxHashMap;

use crate::base::sync::{AtomicU64, Condvar, Mutex, Ordering, wait_while};

/// The waiters of one store or record queue. All methods may be called from any thread.
#[derive(Debug)]
pub struct Waiters<T> {
    /// Number of registered waiters that have not been notified.
    unnotified: AtomicU64,
    /// `None` after [`Waiters::close`].
    list: Mutex<Option<Groups<T>>>,
}

/// The waiters by the number of their group. A change that concerns one group does not visit the
/// others.
type Groups<T> = FxHashMap<u64, Vec<Arc<Waiter<T>>>>;

/// A registered waiter and its condition.
#[derive(Debug)]
pub struct Waiter<T> {
    condition: T,
    group: u64,
    /// Number of changes: odd while the waiter is notified, even while it waits. It only increases,
    /// so a sleeping thread notices a notification even if another thread rearms the waiter
    /// immediately. Changes only while the list's lock is held.
    changes: Mutex<u64>,
    notified: Condvar,
}

impl<T> Default for Waiters<T> {
    fn default() -> Self {
        Self { unnotified: AtomicU64::new(0), list: Mutex::new(Some(Groups::default())) }
    }
}

impl<T> Waiters<T> {
    /// Returns true if any waiter has not been notified yet. Costs one atomic load.
    #[must_use]
    pub fn has_waiters(&self) -> bool {
        self.unnotified.load(Ordering::Relaxed) > 0
    }

    /// Returns true if a waiter of this group is registered.
    pub(crate) fn has_group(&self, group: u64) -> bool {
        self.list.lock().as_ref().is_some_and(|groups| groups.contains_key(&group))
    }

    /// Registers a waiter. The caller must check the condition afterwards.
    pub fn register(&self, condition: T) -> Arc<Waiter<T>> {
        self.register_in(0, condition)
    }

    /// Like [`Waiters::register`], for [`Waiters::notify_group`].
    pub(crate) fn register_in(&self, group: u64, condition: T) -> Arc<Waiter<T>> {
        let mut list = self.list.lock();
        let changes = Mutex::new(u64::from(list.is_none()));
        let waiter = Arc::new(Waiter { condition, group, changes, notified: Condvar::new() });
        if let Some(groups) = list.as_mut() {
            self.unnotified.fetch_add(1, Ordering::Relaxed);
            groups.entry(group).or_default().push(Arc::clone(&waiter));
        }
        waiter
    }

    /// Rearms a waiter that was notified, after applying `change` to its condition. The caller must
    /// check the condition afterwards.
    pub fn rearm(&self, waiter: &Waiter<T>, change: impl FnOnce(&T)) {
        let list = self.list.lock();
        if list.is_none() {
            return;
        }
        change(&waiter.condition);
        let mut changes = waiter.changes.lock();
        if is_notified(*changes) {
            *changes += 1;
            self.unnotified.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Notifies all waiters whose condition `is_met`. The list's lock is held during these checks.
    pub fn notify(&self, is_met: impl Fn(&T) -> bool) {
        for waiter in self.list.lock().iter().flat_map(Groups::values).flatten() {
            self.notify_if(waiter, &is_met);
        }
    }

    /// Like [`Waiters::notify`], for the waiters of one group.
    pub(crate) fn notify_group(&self, group: u64, is_met: impl Fn(&T) -> bool) {
        for waiter in self.list.lock().iter().filter_map(|groups| groups.get(&group)).flatten() {
            self.notify_if(waiter, &is_met);
        }
    }

    /// Notifies `waiter` if its condition `is_met`.
    pub fn notify_one(&self, waiter: &Waiter<T>, is_met: impl Fn(&T) -> bool) {
        let _list = self.list.lock();
        self.notify_if(waiter, &is_met);
    }

    fn notify_if(&self, waiter: &Waiter<T>, is_met: &impl Fn(&T) -> bool) {
        let mut changes = waiter.changes.lock();
        if !is_notified(*changes) && is_met(&waiter.condition) {
            self.uncount();
            *changes += 1;
            waiter.notified.notify_all();
        }
    }

    /// Counts one waiter less. Requires: the list's lock is held.
    fn uncount(&self) {
        let before = self.unnotified.fetch_sub(1, Ordering::Relaxed);
        debug_assert!(before > 0, "every waiter that was not notified is counted");
    }

    /// Removes a waiter from the list.
    pub fn unregister(&self, waiter: &Arc<Waiter<T>>) {
        let mut list = self.list.lock();
        if let Some(groups) = list.as_mut()
            && let Some(waiters) = groups.get_mut(&waiter.group)
        {
            waiters.retain(|other| !Arc::ptr_eq(other, waiter));
            if waiters.is_empty() {
                groups.remove(&waiter.group);
            }
        }
        if !is_notified(*waiter.changes.lock()) {
            self.uncount();
        }
    }

    /// Notifies all current and later waiters for good, because the store or queue was closed.
    /// Calls `each` with the conditions of the current ones.
    pub fn close(&self, each: impl Fn(&T)) {
        let mut list = self.list.lock();
        for waiter in list.take().iter().flat_map(Groups::values).flatten() {
            each(&waiter.condition);
            self.notify_if(waiter, &|_| true);
        }
    }
}

impl<T> Waiter<T> {
    /// Returns the condition.
    pub fn condition(&self) -> &T {
        &self.condition
    }

    /// Blocks until notified or until `timeout` elapses. Returns true if the waiter was notified:
    /// the condition was met, or the store or queue was closed, which the caller must check.
    pub fn wait(&self, timeout: Duration) -> bool {
        let changes = self.changes.lock();
        let before = *changes;
        if is_notified(before) || timeout.is_zero() {
            return is_notified(before);
        }
        *wait_while(&self.notified, changes, timeout, |changes| *changes == before) > before
    }
}

/// Whether a thread waits for something to grow, which is cheaper to find out than the waiters. It
/// is unknown at first: a thread may have begun to wait before the thing existed.
#[derive(Debug, Default)]
pub(crate) struct Interest(AtomicU8);

impl Interest {
    const MARKED: u8 = 1;
    const TAKEN: u8 = 2;

    /// Records that a thread waits. It must check its condition afterwards.
    pub(crate) fn mark(&self) {
        // A swap, so that the check sees the growth before an earlier `take`.
        self.0.swap(Self::MARKED, Ordering::AcqRel);
    }

    /// Returns true if a thread is known to wait.
    #[inline]
    pub(crate) fn is_marked(&self) -> bool {
        self.0.load(Ordering::Relaxed) == Self::MARKED
    }

    /// Called after growth. Returns true if the waiters have to be checked.
    pub(crate) fn take(&self) -> bool {
        self.0.swap(Self::TAKEN, Ordering::AcqRel) != Self::TAKEN
    }
}

fn is_notified(changes: u64) -> bool {
    changes % 2 == 1
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(3600);

    #[test]
    fn a_notified_waiter_blocks_again_after_rearming() {
        let waiters = Waiters::default();
        let waiter = waiters.register(7);
        assert!(waiters.has_waiters());
        assert!(!waiter.wait(Duration::ZERO));
        waiters.notify(|&number| number > 7);
        assert!(!waiter.wait(Duration::from_millis(1)));
        waiters.notify(|&number| number == 7);
        assert!(waiter.wait(LONG) && waiter.wait(LONG));
        assert!(!waiters.has_waiters(), "a notified waiter does not count");
        waiters.rearm(&waiter, |_| {});
        assert!(waiters.has_waiters());
        waiters.unregister(&waiter);
        assert!(!waiters.has_waiters());
    }

    #[test]
    fn closing_wakes_current_and_later_waiters() {
        let waiters = Waiters::default();
        let waiter = waiters.register(());
        std::thread::scope(|scope| {
            let waits = scope.spawn(|| waiter.wait(LONG));
            waiters.close(|()| {});
            assert!(waits.join().unwrap());
        });
        waiters.rearm(&waiter, |()| {});
        assert!(waiter.wait(LONG) && waiters.register(()).wait(LONG));
        assert!(!waiters.has_waiters());
    }
}

#[cfg(all(test, loom))]
mod loom_tests {
    use loom::thread;

    use super::*;

    /// A log with a single position, its index step, and a thread that waits for the index.
    #[derive(Default)]
    struct World {
        waiters: Waiters<u64>,
        appending: Mutex<()>,
        appended: AtomicU64,
        indexed: AtomicU64,
        is_notified: Mutex<bool>,
        notifier: Condvar,
    }

    impl World {
        fn append(&self) {
            let lock = self.appending.lock();
            self.appended.store(1, Ordering::Release);
            drop(lock);
            if self.waiters.has_waiters() {
                self.notify();
            }
        }

        fn notify(&self) {
            *self.is_notified.lock() = true;
            self.notifier.notify_all();
        }

        fn index(&self) {
            let mut is_notified = self.is_notified.lock();
            while !*is_notified {
                is_notified = crate::base::sync::wait(&self.notifier, is_notified);
            }
            drop(is_notified);
            self.indexed.store(self.appended.load(Ordering::Acquire), Ordering::Release);
            self.waiters.notify(|&seen| self.indexed.load(Ordering::Acquire) > seen);
        }

        /// Registers, synchronizes with the appender, then checks the condition.
        fn wait(&self) {
            let waiter = self.waiters.register(0);
            drop(self.appending.lock());
            self.waiters.notify_one(&waiter, |&seen| self.indexed.load(Ordering::Acquire) > seen);
            if self.appended.load(Ordering::Acquire) > self.indexed.load(Ordering::Acquire) {
                self.notify();
            }
            // Loom's waits never time out: it reports a lost wakeup as a deadlock.
            assert!(waiter.wait(Duration::from_secs(1)));
            self.waiters.unregister(&waiter);
        }
    }

    #[test]
    fn loom_no_wakeup_is_lost_between_appender_index_and_waiter() {
        let mut model = loom::model::Builder::new();
        model.preemption_bound = Some(3);
        model.check(|| {
            let world = Arc::new(World::default());
            let appender = Arc::clone(&world);
            let index = Arc::clone(&world);
            let appender = thread::spawn(move || appender.append());
            let index = thread::spawn(move || index.index());
            world.wait();
            appender.join().expect("the appender does not panic");
            index.join().expect("the index step does not panic");
            assert!(!world.waiters.has_waiters());
        });
    }

    #[test]
    fn loom_closing_wakes_a_waiter() {
        loom::model(|| {
            let waiters = Arc::new(Waiters::<()>::default());
            let other = Arc::clone(&waiters);
            let closer = thread::spawn(move || other.close(|()| {}));
            let waiter = waiters.register(());
            assert!(waiter.wait(Duration::from_secs(1)));
            closer.join().expect("the closing thread does not panic");
        });
    }
}
