//! Waiting for new messages, with a timeout or with a file descriptor.

use std::ffi::c_char;
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::time::Duration;

use spanlog_core::{Position, QueueOffset, Result, Watch};

use crate::error::spanlog_error;
use crate::guard::call;
use crate::handle::Table;
use crate::input::{In, optional_u32};
use crate::output::Out;
use crate::panics::call_or;
use crate::status::spanlog_status;
use crate::store::{spanlog_store, store};

/// A duration that no caller outlives and that clocks can still add.
pub const FOREVER: Duration = Duration::from_secs(u32::MAX as u64);

/// Converts a timeout in milliseconds. Negative numbers stand for no timeout.
pub fn timeout(ms: i64) -> Duration {
    u64::try_from(ms).map_or(FOREVER, |ms| Duration::from_millis(ms).min(FOREVER))
}

/// Returns the status of a wait: `Ok` if it was successful, else `Timeout`.
pub fn wait_status(is_ready: bool) -> spanlog_status {
    if is_ready { spanlog_status::Ok } else { spanlog_status::Timeout }
}

/// Waits until a queue has a readable message at or after offset `from`. Returns
/// SPANLOG_STATUS_TIMEOUT if `timeout_ms` elapsed. 0 checks without waiting, a negative number
/// waits forever.
///
/// The queue need not exist yet. If retention has deleted the message at `from`, this returns
/// SPANLOG_STATUS_OK, and reading returns SPANLOG_READ_STATUS_TOO_SMALL. In a store without
/// background threads, running SPANLOG_TASK_INDEX wakes the waiting threads.
///
/// Errors: SPANLOG_STATUS_CLOSED if the store is closed, even during the wait. In a store opened
/// read-only also the errors of spanlog_store_refresh().
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_wait(
    store: *mut spanlog_store,
    topic: In<'_, c_char>,
    queue: u32,
    from: u64,
    timeout_ms: i64,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let open = self::store(store)?;
        let topic = topic.text("topic")?;
        let from = QueueOffset::new(from);
        open.store().wait(topic, queue, from, timeout(timeout_ms)).map(wait_status)
    })
}

/// Waits until the readable part of the log extends past position `after`. Otherwise like
/// spanlog_store_wait().
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_wait_appended(
    store: *mut spanlog_store,
    after: u64,
    timeout_ms: i64,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let open = self::store(store)?;
        open.store().wait_appended(Position::new(after), timeout(timeout_ms)).map(wait_status)
    })
}

/// Waits for new messages. Free it with spanlog_watch_free(). It may outlive the store.
///
/// A watch is ready while there is anything newer than its last spanlog_watch_clear_event(); a new
/// watch is ready if there is any message at all. To follow a queue, repeat: clear the watch, read
/// until there are no more messages, wait. Messages that arrive between clearing and waiting are
/// not missed. A watch uses no thread of its own.
pub struct spanlog_watch {
    _opaque: [u8; 0],
}

/// Calls that wait share the watch, so that freeing the handle need not wait for them.
static WATCHES: Table<Arc<Watch>> = Table::new(5, "watch");

fn watch(handle: *const spanlog_watch) -> Result<Arc<Watch>> {
    let found = WATCHES.get(handle)?;
    Ok(Arc::clone(&found))
}

/// Creates the handle of a watch.
pub fn handle(watch: Watch) -> Result<*mut spanlog_watch> {
    WATCHES.put(Arc::new(watch))
}

/// Creates a watch for one queue of a topic. With `queue` -1, it covers all queues of the topic,
/// including those created later; with NULL for `topic`, the whole log.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_watch(
    store: *mut spanlog_store,
    topic: In<'_, c_char>,
    queue: i64,
    watch: Out<'_, *mut spanlog_watch>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let out = watch.required("watch")?;
        let open = self::store(store)?;
        let watch = match topic.text_or_none("topic")? {
            None => open.store().watch_appended(),
            Some(topic) => open.store().watch(topic, optional_u32(queue, "queue")?),
        };
        out.write(handle(watch?)?);
        Ok(())
    })
}

/// Waits until the watch is ready. Returns SPANLOG_STATUS_TIMEOUT if `timeout_ms` elapsed. 0 checks
/// without waiting, a negative number waits forever.
///
/// Errors: SPANLOG_STATUS_CLOSED if the store is closed, even during the wait. In a store opened
/// read-only also the errors of spanlog_store_refresh().
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_watch_wait(
    watch: *const spanlog_watch,
    timeout_ms: i64,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || self::watch(watch)?.wait(timeout(timeout_ms)).map(wait_status))
}

/// Returns a descriptor for `poll` or `epoll`. It is readable while the watch is ready, and after
/// the store was closed.
///
/// The watch owns the descriptor. Only poll it: do not read, write or close it.
///
/// Errors: SPANLOG_STATUS_IO if the operating system cannot create the descriptor.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_watch_event_fd(
    watch: *const spanlog_watch,
    fd: Out<'_, i32>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let out = fd.required("fd")?;
        out.write(self::watch(watch)?.event_fd()?.as_raw_fd());
        Ok(())
    })
}

/// Marks everything up to now as seen. The watch is ready again when there is more.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_watch_clear_event(
    watch: *const spanlog_watch,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || self::watch(watch)?.clear_event())
}

/// Frees a watch and closes its descriptor. Does nothing if it is NULL or already freed.
///
/// Calls that wait in other threads continue, and the descriptor stays open until they return.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_watch_free(watch: *mut spanlog_watch) {
    call_or((), || WATCHES.take(watch).ok().map(drop));
}

/// Picks up new messages and deleted segments in a store that was opened read-only while another
/// process writes to it. Returns SPANLOG_STATUS_OK if there were any, else SPANLOG_STATUS_END.
///
/// Functions that wait, such as spanlog_store_wait(), do this by themselves. In a store opened for
/// writing, this does nothing.
///
/// Errors: SPANLOG_STATUS_IO, SPANLOG_STATUS_OFFLINE or SPANLOG_STATUS_CORRUPT if the store's files
/// cannot be read.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_refresh(
    store: *mut spanlog_store,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        if self::store(store)?.store().refresh()? {
            Ok(spanlog_status::Ok)
        } else {
            Ok(spanlog_status::End)
        }
    })
}
