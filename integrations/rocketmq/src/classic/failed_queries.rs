//! The queries of a group's offset that have failed on one connection.
//!
//! Java 4 and C++ take any failure of that query to mean that the group is new. They then ask for
//! the end of the queue, and would skip their whole lag. If that is refused too, they begin again
//! later. All groups of a process share the connection, and that request names none of them.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};

use crate::classic::frame::Request;

/// A client asks for the end at once, so only its last few failures matter.
const MAX_QUERIES: usize = 1024;

/// The subject of a query. It has hashes, because the names are not checked yet.
#[derive(Clone, Copy, PartialEq)]
pub struct Query {
    queue: u64,
    group: u64,
}

#[derive(Default)]
pub struct FailedQueries {
    /// The oldest first.
    queries: VecDeque<Query>,
}

impl Query {
    pub fn of(request: &Request) -> Self {
        let queue = hash((request.optional("topic"), request.optional("queueId")));
        Self { queue, group: hash(request.optional("consumerGroup")) }
    }
}

impl FailedQueries {
    pub fn add(&mut self, query: Query) {
        self.remove(query);
        if self.queries.len() == MAX_QUERIES {
            self.queries.pop_front();
        }
        self.queries.push_back(query);
    }

    /// Forgets the failure of a query that has succeeded since.
    pub fn remove(&mut self, query: Query) {
        self.queries.retain(|&failed| failed != query);
    }

    /// Forgets all failures of the queue, because a group that is really new needs its end.
    pub fn remove_queue(&mut self, query: Query) {
        self.queries.retain(|failed| failed.queue != query.queue);
    }

    /// Removes one failure of the queue. Returns false if it has none.
    pub fn take(&mut self, query: Query) -> bool {
        let index = self.queries.iter().position(|failed| failed.queue == query.queue);
        index.and_then(|index| self.queries.remove(index)).is_some()
    }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
