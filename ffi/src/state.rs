//! The state of the host, which retention never deletes.

use std::ffi::{c_char, c_void};

use spanlog_core::{Error, ErrorKind};

use crate::error::spanlog_error;
use crate::guard::call;
use crate::input::In;
use crate::output::{Out, spanlog_bytes};
use crate::status::spanlog_status;
use crate::store::{spanlog_store, store};

/// Sets a value of the state, or removes it if `value` is NULL. The change is atomic, and survives
/// a power failure when this returns.
///
/// The state is for small data that retention must never delete, such as subscriptions or votes.
///
/// Errors:
/// - SPANLOG_STATUS_INVALID: the key does not have 1 to 1024 bytes, or the store was opened
///   read-only.
/// - SPANLOG_STATUS_TOO_LARGE: the state would exceed 8 MiB.
/// - SPANLOG_STATUS_IO, SPANLOG_STATUS_FULL: the change cannot be saved. The key has its old or its
///   new value.
/// - SPANLOG_STATUS_CORRUPT: the file of the state is corrupt.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_set_state(
    store: *mut spanlog_store,
    key: In<'_, c_char>,
    value: In<'_, spanlog_bytes>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let open = self::store(store)?;
        let key = key.text("key")?;
        // SAFETY: `value` is NULL or points to one structure.
        let given = unsafe { value.array(usize::from(!value.is_null()), "value") }?;
        // SAFETY: C code passes valid bytes.
        let value = given.first().map(|value| unsafe { value.get("value") }).transpose()?;
        open.change(|store| store.set_state(key, value))
    })
}

/// Copies a value of the state to `buffer`, which has `capacity` bytes, and writes its length to
/// `len`. Returns SPANLOG_STATUS_END if the key does not exist.
///
/// Errors:
/// - SPANLOG_STATUS_TOO_LARGE: the buffer is too short. `len` is written nevertheless.
/// - SPANLOG_STATUS_CORRUPT, SPANLOG_STATUS_IO: the file of the state cannot be read.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_state(
    store: *mut spanlog_store,
    key: In<'_, c_char>,
    buffer: Out<'_, c_void>,
    capacity: usize,
    len: Out<'_, usize>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let len = len.required("len")?;
        let open = self::store(store)?;
        let Some(value) = open.store().state(key.text("key")?)? else {
            return Ok(spanlog_status::End);
        };
        len.write(value.len());
        if value.len() > capacity {
            let error = Error::new(ErrorKind::TooLarge, "the value is longer than the buffer");
            return Err(error.with_offset(value.len() as u64).with_limit(capacity as u64));
        }
        // SAFETY: `buffer` has `capacity` bytes.
        unsafe { buffer.write_bytes(&value, "buffer") }.map(|()| spanlog_status::Ok)
    })
}
