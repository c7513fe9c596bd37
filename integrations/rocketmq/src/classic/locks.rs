//! The locks with which ordered consumers keep a queue to themselves.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A lock ends after this time, even if its owner has disconnected earlier: a consumer renews it
/// every 20 seconds, and relies on it for 30.
const LOCK_TIME: Duration = Duration::from_secs(60);

/// Maximum number of locks.
const MAX_LOCKS: usize = 100_000;

/// Group, topic and queue.
pub type Key = (String, String, u32);

/// The owners of the locks, with the times at which these end.
#[derive(Default)]
pub struct Locks(Mutex<HashMap<Key, (String, Instant)>>);

impl Locks {
    /// Takes or renews a lock. Returns false if another client has it, or there are too many.
    pub fn lock(&self, key: Key, client: &str) -> bool {
        let now = Instant::now();
        let mut locks = self.0.lock();
        let is_granted = match locks.get(&key) {
            Some((owner, end)) => owner == client || *end <= now,
            None => locks.len() < MAX_LOCKS,
        };
        if is_granted {
            locks.insert(key, (client.to_owned(), now + LOCK_TIME));
        }
        is_granted
    }

    pub fn unlock(&self, key: &Key, client: &str) {
        let mut locks = self.0.lock();
        if locks.get(key).is_some_and(|(owner, _)| owner == client) {
            locks.remove(key);
        }
    }

    /// Forgets the locks that have ended.
    pub fn remove_expired(&self) {
        let now = Instant::now();
        self.0.lock().retain(|_, (_, end)| now < *end);
    }
}
