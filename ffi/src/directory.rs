//! Changes of a store's directories while it is open.

use std::ffi::c_char;

use spanlog_core::config::DirectoryOptions;
use spanlog_core::report::Usage;

use crate::error::spanlog_error;
use crate::guard::call;
use crate::input::In;
use crate::output::Out;
use crate::status::spanlog_status;
use crate::store::{spanlog_store, store};

/// Adds a directory to the open store, and creates it if necessary. It is available for the next
/// new segment. The path can be followed by settings, as in the option `directory`: see OPTIONS.
///
/// Errors:
/// - SPANLOG_STATUS_INVALID: it is one of the store's directories, is nested with one, or contains
///   segments, or the store was opened read-only.
/// - SPANLOG_STATUS_FOREIGN: it belongs to another store.
/// - SPANLOG_STATUS_LOCKED: another process uses it.
/// - SPANLOG_STATUS_IO, SPANLOG_STATUS_FULL: it cannot be written.
/// - SPANLOG_STATUS_OFFLINE: it was removed while its disk was frozen, and that has not ended.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_add_directory(
    store: *mut spanlog_store,
    directory: In<'_, c_char>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let open = self::store(store)?;
        let directory = directory.path("directory")?;
        let directory = DirectoryOptions::parse(directory, open.store().options().thresholds)?;
        open.change(|store| store.add_directory(&directory))
    })
}

/// Overrides the disk usage of a directory, for quotas that its file system does not report.
/// Meanwhile the directory counts as a separate disk. Setting both numbers to 0 ends the override,
/// and so does closing the store.
///
/// Errors: SPANLOG_STATUS_INVALID if the store has no such directory or was opened read-only.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_set_usage(
    store: *mut spanlog_store,
    path: In<'_, c_char>,
    used_bytes: u64,
    available_bytes: u64,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let open = self::store(store)?;
        let path = path.path("path")?;
        let usage = Usage::new(used_bytes, available_bytes);
        open.change(|store| store.set_usage(path, usage))
    })
}
