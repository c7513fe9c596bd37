//! The state of the host, which retention never deletes.

use std::ffi::{c_char, c_void};
use std::time::Duration;

use spanlog_core::state::StateUpdate;
use spanlog_core::{Error, ErrorKind, Result};

use crate::error::spanlog_error;
use crate::guard::call;
use crate::input::{In, Versioned, check_reserved, versioned};
use crate::output::{Out, OutSized, spanlog_bytes};
use crate::status::spanlog_status;
use crate::store::{spanlog_store, store};

/// A key of the state with its value.
#[derive(Clone, Copy)]
#[repr(C)]
pub struct spanlog_state_entry<'a> {
    /// sizeof(spanlog_state_entry).
    pub struct_size: usize,
    /// The key: 1 to 1024 bytes.
    pub key: In<'a, c_char>,
    /// The value: at most 8 MiB.
    pub value: spanlog_bytes,
    /// Not 0 if the key has no value: it is to be removed, or is expected not to exist.
    pub is_absent: i32,
    /// Must be 0.
    pub reserved: i32,
}

versioned!(spanlog_state_entry<'_>);

impl<'a> spanlog_state_entry<'a> {
    fn get(self) -> Result<(&'a str, Option<&'a [u8]>)> {
        check_reserved(Self::NAME, self.reserved)?;
        // SAFETY: C code passes valid bytes.
        let value = (self.is_absent == 0).then(|| unsafe { self.value.get("value") });
        Ok((self.key.text("key")?, value.transpose()?))
    }
}

/// Makes all `changes` of the state atomically if all `expected` entries match, and writes to
/// `applied` whether they did. `applied` can be NULL if nothing is expected.
///
/// The state is a table for metadata, such as subscriptions, which retention never deletes. Changes
/// have the durability of appends and are ordered with them. Unless `durable` is 0, they survive a
/// power failure when this returns. Unless `ttl_ms` is 0, the new values expire after that time.
///
/// Errors:
/// - SPANLOG_STATUS_INVALID: a key does not have 1 to 1024 bytes, or the store was opened
///   read-only.
/// - SPANLOG_STATUS_TOO_LARGE: a value exceeds 8 MiB, the update 32 MiB, or the state 256 MiB.
/// - Any error of spanlog_store_append() or spanlog_store_state().
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_update_state(
    store: *mut spanlog_store,
    changes: In<'_, spanlog_state_entry<'_>>,
    change_count: usize,
    expected: In<'_, spanlog_state_entry<'_>>,
    expected_count: usize,
    ttl_ms: u64,
    durable: i32,
    applied: Out<'_, bool>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let open = self::store(store)?;
        let applied = if expected_count > 0 { applied.required("applied")? } else { applied };
        let ttl = (ttl_ms > 0).then(|| Duration::from_millis(ttl_ms));
        let mut update = StateUpdate::new().ttl(ttl).durable(durable != 0);
        // SAFETY: `change_count` is the length of the array.
        for change in unsafe { changes.elements(change_count) }? {
            let (key, value) = change?.get()?;
            update = update.set(key, value);
        }
        // SAFETY: `expected_count` is the length of the array.
        for entry in unsafe { expected.elements(expected_count) }? {
            let (key, value) = entry?.get()?;
            update = update.expect(key, value);
        }
        open.change(|store| store.update_state(&update)).map(|result| applied.write(result))
    })
}

/// Sets a value of the state, or removes it if `value` is NULL.
///
/// Errors:
/// - Any error of spanlog_store_update_state().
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
/// `len`. Returns SPANLOG_STATUS_END if the key does not exist or has expired.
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
        check_fits(value.len(), capacity)?;
        // SAFETY: `buffer` has `capacity` bytes.
        unsafe { buffer.write_bytes(&value, "buffer") }.map(|()| spanlog_status::Ok)
    })
}

/// Lists entries of the state whose keys start with `prefix`, ordered by the bytes of their keys.
///
/// Writes up to `max_entries` to `entries`, and their number to `count`. They point into `buffer`,
/// which has `capacity` bytes: entries that do not fit are left for the next call. Pass NULL as
/// `after` at first, and then the last key, until the call returns SPANLOG_STATUS_END. That key can
/// still be in `buffer`. Only the first element of `entries` has to be initialized.
///
/// Errors:
/// - SPANLOG_STATUS_TOO_LARGE: the buffer is too short for the first entry.
/// - Any error of spanlog_store_state().
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_scan_state(
    store: *mut spanlog_store,
    prefix: In<'_, c_char>,
    after: In<'_, c_char>,
    entries: OutSized<'_, spanlog_state_entry<'_>>,
    max_entries: usize,
    buffer: Out<'_, c_void>,
    capacity: usize,
    count: Out<'_, usize>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let open = self::store(store)?;
        let count = count.required("count")?;
        count.write(0);
        let after = after.text_or_none("after")?;
        let found = open.store().scan_state(prefix.text("prefix")?, after, max_entries)?;
        let mut used = 0;
        for (index, entry) in found.iter().enumerate() {
            let bytes = [entry.key.as_bytes(), &[0], &entry.value].concat();
            if bytes.len() > capacity - used && index > 0 {
                break;
            }
            check_fits(bytes.len(), capacity)?;
            // SAFETY: `buffer` has `capacity` bytes, and `used` is less.
            let place = unsafe { buffer.required("buffer")?.add(used) };
            // SAFETY: the bytes fit into the rest of the buffer.
            unsafe { place.write_bytes(&bytes, "buffer") }?;
            let key = place.as_ptr().cast::<c_char>();
            let data = key.wrapping_add(entry.key.len() + 1);
            let value = match entry.value.len() {
                // `data` may be past the end of the buffer.
                0 => spanlog_bytes::new(&[]),
                len => spanlog_bytes { data, len },
            };
            // SAFETY: the key was written there, with its NUL.
            let key = unsafe { In::new(key) };
            // SAFETY: `entries` has `max_entries` elements.
            let element = unsafe { entries.required()?.add(index) };
            let struct_size = size_of::<spanlog_state_entry<'_>>();
            element.write(spanlog_state_entry {
                struct_size,
                key,
                value,
                is_absent: 0,
                reserved: 0,
            });
            used += bytes.len();
            count.write(index + 1);
        }
        Ok(if found.is_empty() { spanlog_status::End } else { spanlog_status::Ok })
    })
}

fn check_fits(len: usize, capacity: usize) -> Result<()> {
    if len > capacity {
        let error = Error::new(ErrorKind::TooLarge, "the value is longer than the buffer");
        return Err(error.with_offset(len as u64).with_limit(capacity as u64));
    }
    Ok(())
}
