//! Transactions.

use std::ffi::c_char;

use crate::error::spanlog_error;
use crate::guard::call;
use crate::input::In;
use crate::message::{Lists, spanlog_message};
use crate::output::Out;
use crate::status::spanlog_status;
use crate::store::{spanlog_store, store};

/// Stores a message that only appears in its topic after spanlog_store_commit(). `id` identifies
/// the transaction, and replaces the id of the message, so the call can be repeated.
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
        let open = self::store(store)?;
        let given = message.read()?;
        let mut lists = Lists::default();
        given.read_lists(&mut lists)?;
        let message = given.message(&lists.keys, &lists.properties)?.id(id.text("id")?);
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
