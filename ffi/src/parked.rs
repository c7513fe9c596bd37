//! Delayed messages and transactions.

use std::ffi::c_char;
use std::time::Duration;

use engine::record::property;

use crate::error::spanlog_error;
use crate::guard::call;
use crate::input::In;
use crate::message::{Lists, spanlog_message};
use crate::output::Out;
use crate::report::{spanlog_report, write};
use crate::status::spanlog_status;
use crate::store::{spanlog_store, store};

/// Returns a report with up to `max_messages` delayed messages that were not delivered yet,
/// earliest first. `topic` can be NULL for all topics.
///
/// Errors: as spanlog_store_read().
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_delayed(
    store: *mut spanlog_store,
    topic: In<'_, c_char>,
    max_messages: usize,
    report: Out<'_, *mut spanlog_report>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let (open, out) = (self::store(store)?, report.required("report")?);
        write(out, &open.store().delayed(topic.text_or_none("topic")?, max_messages)?)
    })
}

/// Cancels the delayed messages of `topic` that have `key` as one of their keys or as their unique
/// id. `count` receives their number, and can be NULL.
///
/// Errors: as spanlog_store_append() and spanlog_store_read().
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_cancel(
    store: *mut spanlog_store,
    topic: In<'_, c_char>,
    key: In<'_, c_char>,
    count: Out<'_, usize>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let (open, topic, key) = (self::store(store)?, topic.text("topic")?, key.text("key")?);
        count.write(open.change(|store| store.cancel(topic, key))?);
        Ok(())
    })
}

/// Stores a message that only appears in its topic after spanlog_store_commit(). `id` identifies
/// the transaction, and becomes the unique id of the message.
///
/// The transaction stays open until it is decided, across restarts and regardless of retention.
/// Preparing and deciding are as durable as an append.
///
/// Errors: as spanlog_store_append(). Also SPANLOG_STATUS_INVALID if the message has a delay.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_prepare(
    store: *mut spanlog_store,
    id: In<'_, c_char>,
    message: In<'_, spanlog_message<'_>>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let (open, given) = (self::store(store)?, message.read()?);
        let mut lists = Lists::default();
        given.read_lists(&mut lists)?;
        let properties = [&lists.properties[..], &[(property::UNIQ_KEY, id.text("id")?)]].concat();
        let message = given.message(&lists.keys, &properties)?;
        open.change(|store| store.prepare(&message)).map(drop)
    })
}

/// Appends a prepared message to its topic.
///
/// Errors: SPANLOG_STATUS_INVALID if the transaction is unknown or was already decided. Otherwise
/// as spanlog_store_append() and spanlog_store_read().
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_commit(
    store: *mut spanlog_store,
    id: In<'_, c_char>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || self::store(store)?.change(|store| store.commit(id.text("id")?)))
}

/// Discards a prepared message.
///
/// Errors: as spanlog_store_commit().
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_rollback(
    store: *mut spanlog_store,
    id: In<'_, c_char>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || self::store(store)?.change(|store| store.rollback(id.text("id")?)))
}

/// Returns a report with up to `max_messages` open transactions whose messages were created at
/// least `min_age_ms` ago, oldest first. Call it periodically to decide those that were abandoned.
///
/// Errors: as spanlog_store_read().
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_transactions(
    store: *mut spanlog_store,
    min_age_ms: u64,
    max_messages: usize,
    report: Out<'_, *mut spanlog_report>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let (open, out) = (self::store(store)?, report.required("report")?);
        write(out, &open.store().transactions(Duration::from_millis(min_age_ms), max_messages)?)
    })
}
