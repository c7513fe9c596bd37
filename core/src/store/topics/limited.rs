//! [`LimitedTopics`]: the topics with limits, in the memory of a store that writes.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use spanlog_engine::Engine;
use spanlog_engine::base::sync::{Mutex, RwLock};
use spanlog_engine::error::Result;
use spanlog_engine::options::millis;
use spanlog_engine::read::Cutoff;

use crate::cursor::Cursors;
use crate::journal::{Journal, Limits};
use crate::store::topics::usage::Account;

/// A topic with limits. It is replaced when they change.
#[derive(Debug)]
pub(super) struct Topic {
    pub limits: Limits,
    /// Held during each append to a topic with a quota.
    pub account: Mutex<Account>,
    /// No message expires while the cutoff of the retention is before this time.
    pub oldest_ms: AtomicI64,
}

/// The topics with limits. Thread-safe.
#[derive(Debug)]
pub struct LimitedTopics {
    pub(super) engine: Arc<Engine>,
    pub(super) journal: Arc<Journal>,
    pub(super) cursors: Arc<Cursors>,
    /// False while `topics` is empty, so that an append need not look there.
    has_limits: AtomicBool,
    /// Held while limits are copied from the journal, for which appends must not wait.
    loading: Mutex<()>,
    /// No other lock is taken under this one.
    topics: RwLock<BTreeMap<Arc<str>, Arc<Topic>>>,
    /// The topic after which the next round of cleaning continues to expire messages.
    pub(super) expired_up_to: Mutex<Option<Arc<str>>>,
}

impl Topic {
    fn new(limits: Limits) -> Arc<Self> {
        Arc::new(Self { limits, account: Mutex::default(), oldest_ms: AtomicI64::new(i64::MIN) })
    }
}

impl LimitedTopics {
    /// Loads the limits, unless the store is read-only.
    pub fn new(engine: &Arc<Engine>, journal: &Arc<Journal>, cursors: &Arc<Cursors>) -> Self {
        let topics = Self {
            engine: Arc::clone(engine),
            journal: Arc::clone(journal),
            cursors: Arc::clone(cursors),
            has_limits: AtomicBool::new(false),
            loading: Mutex::default(),
            topics: RwLock::new(BTreeMap::new()),
            expired_up_to: Mutex::default(),
        };
        if !engine.options().read_only {
            topics.reload();
        }
        topics
    }

    /// Loads all limits again, after the journal has got the changes of another store.
    pub fn reload(&self) {
        let _loading = self.loading.lock();
        let loaded = self.journal.read(|values| {
            Limits::all(values).map(|(name, limits)| (name.into(), Topic::new(limits))).collect()
        });
        let topics: BTreeMap<_, _> = loaded.unwrap_or_else(|error| {
            log::debug!("no limits of topics apply: {error}");
            BTreeMap::new()
        });
        self.has_limits.store(!topics.is_empty(), Ordering::Release);
        *self.topics.write() = topics;
    }

    /// Puts the limits into force that the journal has for a topic.
    pub fn load(&self, name: &str) -> Result<()> {
        let _loading = self.loading.lock();
        let limits = self.journal.read(|values| Limits::of(values, name))?;
        let mut topics = self.topics.write();
        if limits == Limits::default() {
            topics.remove(name);
        } else if topics.get(name).is_none_or(|known| known.limits != limits) {
            topics.insert(name.into(), Topic::new(limits));
        }
        self.has_limits.store(!topics.is_empty(), Ordering::Release);
        Ok(())
    }

    /// Returns true if the topic has a quota.
    #[inline]
    pub fn has_quota(&self, name: &str) -> bool {
        self.has_limits.load(Ordering::Acquire) && self.find_quota(name).is_some()
    }

    /// Returns the topic and its quota, if it has one.
    #[inline(never)]
    pub(super) fn find_quota(&self, name: &str) -> Option<(Arc<Topic>, u64)> {
        let topics = self.topics.read();
        let topic = topics.get(name)?;
        let quota = topic.limits.quota_bytes?;
        Some((Arc::clone(topic), quota))
    }

    /// Returns the topic if it has limits.
    pub(super) fn find(&self, name: &str) -> Option<Arc<Topic>> {
        self.topics.read().get(name).cloned()
    }

    /// Returns the first topic with limits, or the one after `name`.
    pub(super) fn after(&self, name: Option<&str>) -> Option<(Arc<str>, Arc<Topic>)> {
        let topics = self.topics.read();
        let mut later = topics.range::<str, _>((name.map_or(Unbounded, Excluded), Unbounded));
        later.next().map(|(name, topic)| (Arc::clone(name), Arc::clone(topic)))
    }

    /// Has a topic measured from the start, after it was deleted or has got messages that its quota
    /// has not admitted.
    pub fn forget_usage(&self, name: &str) {
        if let Some(topic) = self.find(name) {
            topic.account.lock().forget();
        }
    }

    /// Returns the age up to which a finished message counts against a quota. The retention of the
    /// store cannot wait for the deletion of the segment: the last one stays until it is full.
    pub(super) fn counted_age_ms(&self, limits: Limits) -> Option<u64> {
        let retention = self.engine.policy().retention;
        if limits.quota_bytes.is_none() || retention == Duration::MAX {
            return limits.retention_ms;
        }
        Some(millis(retention).min(limits.retention_ms.unwrap_or(u64::MAX)))
    }

    /// Returns the cutoff for an age, if there is one.
    pub(super) fn cutoff(&self, age_ms: Option<u64>, now_ms: i64) -> Option<Cutoff> {
        Some(Cutoff::new(&self.engine, age_ms?, now_ms))
    }
}
