//! The state that all requests share.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Acquire;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::time::Duration;

use parking_lot::Mutex;
use rocketmq_proxy::v2::Code;
use rocketmq_proxy::{ClientSessionRegistry, ResourceIdentity};
use spanlog::Store;
use tokio_util::sync::CancellationToken;

use crate::acl::{Acl, Permission, SUB, authorize_group, authorize_topic};
use crate::args::Args;
use crate::catalog::{self, DEAD_LETTER_PREFIX, Group, MAX_QUEUES, Settings, Topic};
use crate::cluster::Cluster;
use crate::producers::Producers;
use crate::status::{Refusal, Reply};
use crate::subscription::{IDLE_TIMEOUT, Subscription};

/// The name of the broker and of its cluster in routes, without etcd.
pub const NAME: &str = "spanlog";

/// Maximum number of subscriptions that are in use at a time. Each has a file descriptor.
const MAX_SUBSCRIPTIONS: usize = 10_000;

/// A store and its clients. Everything that has to survive a restart is in the store.
pub struct Broker {
    pub store: Arc<Store>,
    /// Canceled when the broker begins to shut down.
    pub shutdown: CancellationToken,
    /// The clients that the proxy knows.
    pub sessions: ClientSessionRegistry,
    pub producers: Producers,
    /// Spreads messages without a message group over the queues.
    pub sent: AtomicU32,
    /// Age at which an open transaction is checked.
    pub transaction_check: Duration,
    pub acl: Option<Acl>,
    /// `None` without etcd.
    pub cluster: Option<Cluster>,
    /// Locked while the broker starts or stops leading.
    pub role: Mutex<Role>,
    pub is_leading: AtomicBool,
    auto_create: bool,
    /// By group and topic.
    subscriptions: Mutex<HashMap<(String, String), Arc<Subscription>>>,
}

/// What the broker remembers between two checks of its role.
pub struct Role {
    /// The epoch that the broker leads.
    pub epoch: Option<u64>,
    /// The topics of the command line, until the broker has led and saved them.
    pub topics: Vec<(String, Topic)>,
    /// The consumer groups of the command line, likewise.
    pub groups: Vec<(String, Group)>,
}

impl Broker {
    pub fn new(store: Arc<Store>, acl: Option<Acl>, cluster: Option<Cluster>, args: &Args) -> Self {
        let role = Role { epoch: None, topics: args.topics.clone(), groups: args.groups.clone() };
        Self {
            store,
            shutdown: CancellationToken::new(),
            sessions: ClientSessionRegistry::default(),
            producers: Producers::default(),
            sent: AtomicU32::default(),
            transaction_check: args.transaction_check,
            acl,
            cluster,
            role: Mutex::new(role),
            is_leading: AtomicBool::new(false),
            auto_create: !args.no_auto_create,
            subscriptions: Mutex::default(),
        }
    }

    /// Runs work that may wait for a disk, in a thread that serves no connections.
    pub async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Reply<T> + Send + 'static,
    ) -> Reply<T> {
        let broker = Arc::clone(self);
        let outcome = tokio::task::spawn_blocking(move || work(&broker)).await;
        outcome.map_err(|error| Refusal::new(Code::InternalServerError, error.to_string()))?
    }

    /// Runs `step` periodically until the broker shuts down. Logs its errors, except repetitions.
    pub async fn repeat(self: &Arc<Self>, interval: Duration, step: fn(&Self) -> Reply<()>) {
        let mut last = None;
        while self.shutdown.run_until_cancelled(tokio::time::sleep(interval)).await.is_some() {
            let problem = self.blocking(step).await.err().map(|refusal| refusal.text);
            if let Some(text) = problem.as_ref().filter(|_| problem != last) {
                log::warn!("a background step failed: {text}");
            }
            last = problem;
        }
    }

    /// Returns the settings of a topic or group. Creates it if that is allowed.
    pub async fn settings<T: Settings>(self: &Arc<Self>, name: &str) -> Reply<T> {
        T::check_name(name)?;
        if let Some(settings) = catalog::find(&self.store, name)? {
            return Ok(settings);
        }
        if !self.auto_create {
            return Err(Refusal::new(T::NOT_FOUND, format!("{} {name} does not exist", T::KIND)));
        }
        if !self.is_leading.load(Acquire) {
            // For a route. Each leader creates the name when it is first used there.
            return Ok(T::default());
        }
        let name = name.to_owned();
        self.blocking(move |broker| catalog::create(&broker.store, &name)).await
    }

    /// Checks the permission for a topic, may create it, and returns its number of queues.
    pub async fn use_topic(self: &Arc<Self>, topic: &str, wanted: Permission) -> Reply<u32> {
        authorize_topic(topic, wanted)?;
        match topic.strip_prefix(DEAD_LETTER_PREFIX) {
            Some(group) if self.auto_create => Group::check_name(group).map(|()| 1),
            Some(group) => self.settings::<Group>(group).await.map(|_| 1),
            None => Ok(self.settings::<Topic>(topic).await?.queues.clamp(1, MAX_QUEUES)),
        }
    }

    /// Checks the permissions for a group and a topic, and returns their subscription.
    pub async fn subscription(
        self: &Arc<Self>,
        group: &ResourceIdentity,
        topic: &ResourceIdentity,
    ) -> Reply<Arc<Subscription>> {
        let key = (group.to_string(), topic.to_string());
        authorize_group(&key.0).and(authorize_topic(&key.1, SUB))?;
        self.check_leading().await?;
        if let Some(subscription) = self.subscriptions.lock().get(&key) {
            subscription.touch();
            return Ok(Arc::clone(subscription));
        }
        self.use_topic(&key.1, SUB).await?;
        let group = self.settings(&key.0).await?;
        self.blocking(move |broker| broker.subscribe(key, &group)).await
    }

    fn subscribe(&self, key: (String, String), group: &Group) -> Reply<Arc<Subscription>> {
        if self.subscriptions.lock().len() >= MAX_SUBSCRIPTIONS {
            let text = format!("too many active subscriptions: the limit is {MAX_SUBSCRIPTIONS}");
            return Err(Refusal::new(Code::TooManyRequests, text));
        }
        // If another request is faster, this one is closed after the lock is released.
        let opened = Arc::new(Subscription::open(&self.store, &key.0, &key.1, group)?);
        Ok(Arc::clone(self.subscriptions.lock().entry(key).or_insert_with(|| Arc::clone(&opened))))
    }

    /// Closes all subscriptions, as soon as the requests that use them have ended.
    pub fn close_subscriptions(&self) {
        // Closing flushes, so it follows the release of the lock.
        let _all = std::mem::take(&mut *self.subscriptions.lock());
    }

    /// Renews the leases of push consumers.
    pub fn renew_leases(&self) -> Reply<()> {
        let all: Vec<_> = self.subscriptions.lock().values().cloned().collect();
        all.iter().for_each(|subscription| subscription.renew_leases(&self.sessions));
        Ok(())
    }

    /// Closes idle sessions and subscriptions, and flushes acknowledgements.
    pub fn maintain(&self) -> Reply<()> {
        self.sessions.reap_expired(IDLE_TIMEOUT, IDLE_TIMEOUT);
        let mut open = self.subscriptions.lock();
        // These are closed after the lock is released, because that flushes.
        let _idle: Vec<_> =
            open.extract_if(|_, one| Arc::strong_count(one) == 1 && one.is_idle()).collect();
        let any = open.values().next().cloned();
        drop(open);
        // One commit includes all cursors of the store.
        Ok(any.map_or(Ok(()), |subscription| subscription.cursor.commit())?)
    }
}
