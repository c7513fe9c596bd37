//! The queries of a group's offset that have not succeeded on one connection.
//!
//! Java 4 and C++ take any failure of that query to mean that the group is new. They then ask for
//! the end of the queue, and would skip their whole lag. That request does not name the group. If
//! it is refused too, they begin again later.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::{Duration, Instant};

use crate::classic::frame::Request;

/// A client asks for the end at once, so it needs only its last few queries.
const MAX_QUERIES: usize = 1024;

/// After a refusal, a query is kept until it has this age: that request may have been the one of
/// another group. It cannot stay, because its consumer may have left.
const MIN_AGE: Duration = Duration::from_secs(5);

/// The subject of a query. It has hashes, because the names are not checked yet.
#[derive(Clone, Copy, PartialEq)]
pub struct Query {
    queue: u64,
    group: u64,
}

#[derive(Default)]
pub struct OpenQueries {
    /// With the times at which they began, the oldest first.
    queries: VecDeque<(Query, Instant)>,
}

impl Query {
    pub fn of(request: &Request) -> Self {
        let queue = hash((request.optional("topic"), request.optional("queueId")));
        Self { queue, group: hash(request.optional("consumerGroup")) }
    }
}

impl OpenQueries {
    pub fn add(&mut self, query: Query) {
        self.remove(query);
        if self.queries.len() == MAX_QUERIES {
            self.queries.pop_front();
        }
        self.queries.push_back((query, Instant::now()));
    }

    pub fn remove(&mut self, query: Query) {
        self.queries.retain(|(other, _)| *other != query);
    }

    /// Returns true if the end of the queue in `request` has to be refused.
    pub fn refuses_end(&mut self, request: &Request) -> bool {
        let queue = Query::of(request).queue;
        let is_open = self.queries.iter().any(|(query, _)| query.queue == queue);
        self.queries.retain(|(query, since)| query.queue != queue || since.elapsed() < MIN_AGE);
        is_open
    }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
