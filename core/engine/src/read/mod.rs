//! Reading queues, finding messages by key and time, and waiting for new ones.
//!
//! [`read_queue`] takes index entries from the consume queue and maps their records. It waits for
//! no append, except while a new segment is added to the list of segments. A [`Batch`] owns its
//! mappings: it stays valid after its segments are deleted or the store is closed.

mod age;
mod batch;
mod copies;
mod filtered;
mod lookup;
mod queue;
mod read_only;
mod saved_ends;
mod seek_time;
mod watch;

pub use crate::record::MOVED_TOPIC;
pub use age::Cutoff;
pub use batch::{Batch, BatchIter, ReadLimits, ReadStatus, Stored};
pub use copies::{can_copy, copy_overhead, end_batch, location_of, read_copy, read_corrupt};
pub use filtered::{read_filtered, read_where};
pub use lookup::{KeyQuery, find_by_id, query, query_in};
pub use queue::{
    end_of_lost, end_of_offline, end_of_unreadable, lost_range_of, needed_position, read_queue,
};
pub use read_only::{ReadOnlyView, check_end_is_readable, retry_reading};
pub use seek_time::{Boundary, offset_at, position_before};
pub use watch::Watcher;
