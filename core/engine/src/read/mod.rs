//! Layer 6: reading queues, finding messages by key and time, and waiting for new ones.

mod batch;
mod filtered;
mod lookup;
mod queue;
mod read_only;
mod seek_time;
mod watch;

pub use batch::{Batch, ReadLimits, ReadStatus, Stored};
pub use filtered::read_filtered;
pub use filtered::read_where;
pub use lookup::{KeyQuery, find_by_id, query, query_from};
pub use queue::read_queue;
pub use read_only::{ReadOnlyView, retry_reading};
pub use seek_time::{Boundary, offset_at};
pub use watch::Watcher;
