//! Verification of stores, step by step.

use std::ffi::c_char;
use std::sync::{Mutex, MutexGuard, PoisonError};

use spanlog_core::internal::PerProcess;
use spanlog_core::repair::Verification;
use spanlog_core::{Options, Result};

use crate::error::spanlog_error;
use crate::guard::call;
use crate::handle::Table;
use crate::input::{In, versioned};
use crate::output::{Out, OutSized};
use crate::panics::call_or;
use crate::status::spanlog_status;
use crate::store::{spanlog_store, store};

/// Reads and compares all files of a store: record checksums and positions, the sequence of
/// segments across directories, index entries and records against each other, watermarks, offset
/// table, RocketMQ's checkpoint and cursors. It changes nothing and takes no lock. Free it with
/// spanlog_verification_free().
///
/// In a store that is open, here or in another process, it checks the part that existed when the
/// verification began. Changes in progress are not reported as damage.
pub struct spanlog_verification {
    _opaque: [u8; 0],
}

static VERIFICATIONS: Table<Box<PerProcess<Mutex<Verification>>>> = Table::new(6, "verification");

/// Calls `read` with the verification of a handle.
pub fn verification<T>(
    handle: *const spanlog_verification,
    read: impl FnOnce(&Verification) -> Result<T>,
) -> Result<T> {
    let held = VERIFICATIONS.get(handle)?;
    read(&lock(held.get()?))
}

fn lock(verification: &Mutex<Verification>) -> MutexGuard<'_, Verification> {
    verification.lock().unwrap_or_else(PoisonError::into_inner)
}

fn handle(verification: Verification) -> Result<*mut spanlog_verification> {
    VERIFICATIONS.put(Box::new(PerProcess::new(Mutex::new(verification))))
}

/// Creates a verification of the store at `root`. `options` can be NULL; they name the directories
/// if the store does not remember them. With `allow_offline`, missing directories are not damage.
///
/// Errors:
/// - SPANLOG_STATUS_INVALID: there is no store at `root`.
/// - SPANLOG_STATUS_FOREIGN: a directory belongs to another store.
/// - SPANLOG_STATUS_VERSION: a later release wrote the store.
/// - SPANLOG_STATUS_CORRUPT: the registry is corrupt, and the options do not name the directories.
/// - SPANLOG_STATUS_IO: the store cannot be read.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_verification_open(
    root: In<'_, c_char>,
    options: In<'_, In<'_, c_char>>,
    verification: Out<'_, *mut spanlog_verification>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let out = verification.required("verification")?;
        let root = root.path("root")?;
        out.write(handle(Verification::new(root, &Options::parse(options.strings())?)?)?);
        Ok(())
    })
}

/// Creates a verification of an open store, up to what is readable now.
///
/// Errors: as spanlog_verification_open().
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_verify(
    store: *mut spanlog_store,
    verification: Out<'_, *mut spanlog_verification>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let out = verification.required("verification")?;
        out.write(handle(Verification::of(self::store(store)?.store())?)?);
        Ok(())
    })
}

/// The progress of a verification.
#[derive(Clone, Copy)]
#[repr(C)]
pub struct spanlog_progress {
    /// sizeof(spanlog_progress).
    pub struct_size: usize,
    /// The amount of work done: bytes of the log, queues and other files.
    pub done: u64,
    /// The total amount, as far as it is known.
    pub total: u64,
}

versioned!(spanlog_progress);

/// Does the next part of the work and writes the progress to `progress`, which can be NULL. Returns
/// SPANLOG_STATUS_END once everything is done. Damage is not an error: see
/// spanlog_verification_report().
///
/// Errors: SPANLOG_STATUS_LOCKED if damage was found, but the store was opened in the meantime: the
/// findings are unreliable then. Other errors mean that a directory cannot be read or that the
/// process lacks resources. Start a new verification after any error.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_verification_step(
    verification: *const spanlog_verification,
    progress: OutSized<'_, spanlog_progress>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let out = progress.optional()?;
        let held = VERIFICATIONS.get(verification)?;
        let Some(now) = lock(held.get()?).step()? else { return Ok(spanlog_status::End) };
        let struct_size = size_of::<spanlog_progress>();
        out.write(spanlog_progress { struct_size, done: now.done, total: now.total });
        Ok(spanlog_status::Ok)
    })
}

/// Frees a verification. Does nothing if it is NULL or already freed.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_verification_free(verification: *mut spanlog_verification) {
    call_or((), || VERIFICATIONS.take(verification).ok().map(drop));
}
