//! Promotion, and the log as raw bytes.

use std::ffi::c_void;

use engine::Position;

use crate::error::spanlog_error;
use crate::guard::call;
use crate::input::In;
use crate::output::Out;
use crate::status::spanlog_status;
use crate::store::{spanlog_store, store};

/// Makes the store the leader of its group, and returns when it accepts appends. It first copies
/// what its `peers` have more. Each unreachable peer takes `peer_timeout`.
///
/// If `force` is not 0, this succeeds although too many peers are unreachable. Acknowledged
/// messages can then be lost, and an old leader can continue on the other side of a partition.
///
/// Errors, after which the group may have no leader until a promotion succeeds:
/// - SPANLOG_STATUS_OFFLINE: more than `min_followers` nodes are unreachable or have an incomplete
///   log. The first promotion of a group needs all nodes.
/// - SPANLOG_STATUS_NOT_LEADER: another node is being promoted.
/// - SPANLOG_STATUS_INVALID: the log has diverged from the most advanced one, or the store was
///   opened read-only.
/// - SPANLOG_STATUS_GONE: the log ends before the most advanced one begins.
/// - SPANLOG_STATUS_IO, SPANLOG_STATUS_FULL, SPANLOG_STATUS_POISONED: as spanlog_store_append(), or
///   a connection failed.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_promote(
    store: *mut spanlog_store,
    force: i32,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || self::store(store)?.change(|store| store.promote(force != 0)))
}

/// Copies up to `capacity` bytes of the log from `position` on to `buffer`, and writes their number
/// to `len`. They are cut anywhere, and end with their segment at the latest. `len` is 0 at the end
/// of the log. Checksums are not verified.
///
/// Errors: SPANLOG_STATUS_GONE below the start of the log, SPANLOG_STATUS_INVALID past its end;
/// SPANLOG_STATUS_OFFLINE or SPANLOG_STATUS_IO if the segment cannot be read.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_read_log(
    store: *mut spanlog_store,
    position: u64,
    buffer: Out<'_, c_void>,
    capacity: usize,
    len: Out<'_, usize>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let (len, open) = (len.required("len")?, self::store(store)?);
        let bytes = open.store().read_log(Position::new(position), capacity)?;
        // SAFETY: `buffer` has `capacity` bytes.
        unsafe { buffer.write_bytes(&bytes, "buffer") }.map(|()| len.write(bytes.len()))
    })
}

/// Appends bytes that spanlog_store_read_log() returned for `position` in another store with the
/// same segment length. Writes the new end of the log to `end`, which can be NULL.
///
/// `position` must be the end of the log, or in a new store the start of any segment. A record that
/// is cut waits in memory, and the next call may then continue after it. Nothing else may append at
/// the same time, so open the store with "deliver=false".
///
/// Errors, after which the whole records before the failure are in the log:
/// - SPANLOG_STATUS_INVALID: the bytes do not continue the log, whose end is spanlog_error_limit();
///   the segment lengths differ; or the store is read-only, shared, or in a replication group.
/// - SPANLOG_STATUS_CORRUPT: a record is invalid, or was written for another position.
/// - Otherwise as spanlog_store_append().
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_append_log(
    store: *mut spanlog_store,
    position: u64,
    bytes: In<'_, c_void>,
    bytes_len: usize,
    end: Out<'_, u64>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let (open, position) = (self::store(store)?, Position::new(position));
        // SAFETY: `bytes_len` is the length of `bytes`.
        let bytes = unsafe { bytes.bytes(bytes_len, "bytes") }?;
        end.write(open.change(|store| store.append_log(position, bytes))?.get());
        Ok(())
    })
}
