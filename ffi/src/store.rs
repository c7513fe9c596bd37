//! Opening and closing stores.

use std::ffi::c_char;
use std::sync::atomic::{AtomicBool, Ordering};

use spanlog_core::{Error, ErrorKind, Options, Result, Store};

use crate::error::spanlog_error;
use crate::guard::call;
use crate::handle::{Held, Table};
use crate::input::In;
use crate::output::Out;
use crate::status::spanlog_status;

/// An open store. Appends from several threads are serialized; reads do not wait for them.
pub struct spanlog_store {
    _opaque: [u8; 0],
}

/// The object of a store handle.
pub struct OpenStore {
    store: Store,
    /// True after a call that changes the store has panicked.
    is_broken: AtomicBool,
}

static STORES: Table<Box<OpenStore>> = Table::new(2, "store");

/// Returns the store of a handle.
#[inline]
pub fn store(handle: *const spanlog_store) -> Result<Held<'static, Box<OpenStore>>> {
    STORES.get(handle)
}

impl OpenStore {
    /// Returns the store, for calls that do not change it.
    #[inline]
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Runs a call that changes the store. If it panics, all later ones fail with `Poisoned`.
    #[inline]
    pub fn change<T>(&self, call: impl FnOnce(&Store) -> Result<T>) -> Result<T> {
        if self.is_broken.load(Ordering::Relaxed) {
            let text = "an earlier call panicked: close and reopen the store";
            return Err(Error::new(ErrorKind::Poisoned, text));
        }
        let on_panic = SetOnDrop(&self.is_broken);
        let outcome = call(&self.store);
        std::mem::forget(on_panic);
        outcome
    }
}

struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Opens the store at `root`, or creates it. `options` are strings such as
/// "segment_size=64MiB": see OPTIONS. Close the store with spanlog_store_close().
///
/// If the options name no directories, the store uses the ones it already has; a new store gets
/// `commitlog` in its root. A store that was not closed cleanly is recovered first, which can take
/// a while: see spanlog_store_report().
///
/// Errors:
/// - SPANLOG_STATUS_INVALID: an option is out of range, a directory cannot be used, or there is no
///   store and the options do not allow creating one.
/// - SPANLOG_STATUS_LOCKED: another process or another handle has the store open for writing.
/// - SPANLOG_STATUS_OFFLINE: a needed directory or segment is missing, and `allow_offline` is
///   not set.
/// - SPANLOG_STATUS_FOREIGN: a directory belongs to another store.
/// - SPANLOG_STATUS_VERSION: the store was written by a later release of spanlog.
/// - SPANLOG_STATUS_CORRUPT: the log is corrupt before its end, and `on_damage` is
///   "refuse".
/// - SPANLOG_STATUS_IO, SPANLOG_STATUS_FULL: an operation of the file system failed.
///
/// A failed open changes no record and keeps no lock.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_open(
    root: In<'_, c_char>,
    options: In<'_, In<'_, c_char>>,
    store: Out<'_, *mut spanlog_store>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let out = store.required("store")?;
        let root = root.path("root")?;
        let open = Store::open(root, Options::parse(options.strings())?)?;
        let open = OpenStore { store: open, is_broken: false.into() };
        out.write(STORES.put(Box::new(open))?);
        Ok(())
    })
}

/// Makes everything durable, closes the store and frees the handle. Does nothing if `store` is
/// NULL.
///
/// Waiting calls in other threads return SPANLOG_STATUS_CLOSED. Batches stay valid.
///
/// Errors: SPANLOG_STATUS_IO, SPANLOG_STATUS_FULL, SPANLOG_STATUS_POISONED or
/// SPANLOG_STATUS_CORRUPT if the store could not be closed cleanly. It is closed and the handle is
/// freed nevertheless, and the next open recovers the store.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_close(
    store: *mut spanlog_store,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        if store.is_null() {
            return Ok(());
        }
        // Close first: this wakes waiting calls, and `take` waits for them.
        let outcome = STORES.get(store)?.store.close();
        STORES.take(store).map(drop)?;
        outcome
    })
}

/// Deletes the store at `root`: its segments, consume queues, indexes and metadata, in all
/// directories that `options` name or the store has registered. `options` can be NULL.
///
/// Other files are kept, and so are the directories that contain them. RocketMQ's `config`
/// directory is kept too. If the deletion is interrupted, call this again to finish it.
///
/// Errors:
/// - SPANLOG_STATUS_INVALID: there is no store at `root`.
/// - SPANLOG_STATUS_LOCKED: the store is open.
/// - SPANLOG_STATUS_OFFLINE: a directory is offline, so its segments cannot be deleted.
/// - SPANLOG_STATUS_FOREIGN: `root` is a copy of a store, and a directory belongs to the original.
/// - SPANLOG_STATUS_IO: a file cannot be deleted.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_destroy(
    root: In<'_, c_char>,
    options: In<'_, In<'_, c_char>>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || Store::destroy(root.path("root")?, &Options::parse(options.strings())?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::panic::{AssertUnwindSafe, catch_unwind};

    #[test]
    fn a_panic_in_a_change_poisons_the_store() {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::open(folder.path(), Options::new()).unwrap();
        let open = OpenStore { store, is_broken: false.into() };
        assert!(open.change(Store::flush).is_ok());
        let panics = || open.change::<()>(|_| panic!("injected"));
        assert!(catch_unwind(AssertUnwindSafe(panics)).is_err());
        assert_eq!(open.change(Store::flush).unwrap_err().kind(), ErrorKind::Poisoned);
        assert!(open.store().queues().unwrap().is_empty(), "reads continue");
    }
}
