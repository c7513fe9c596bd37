//! RocksDB with its default options, through the C interface of the system's library. The crate of
//! that name would compile all of RocksDB.

use std::ffi::{CStr, CString, c_char, c_void};
use std::path::Path;
use std::ptr::null_mut;
use std::slice;
use std::sync::atomic::{AtomicU64, Ordering};

type Outcome<T> = Result<T, Box<dyn std::error::Error>>;
type Handle = *mut c_void;

#[link(name = "rocksdb")]
unsafe extern "C" {
    safe fn rocksdb_options_create() -> Handle;
    fn rocksdb_options_set_create_if_missing(options: Handle, value: u8);
    fn rocksdb_open(options: Handle, path: *const c_char, error: *mut *mut c_char) -> Handle;
    safe fn rocksdb_writeoptions_create() -> Handle;
    fn rocksdb_writeoptions_set_sync(options: Handle, value: u8);
    fn rocksdb_put(
        db: Handle,
        options: Handle,
        key: *const u8,
        key_len: usize,
        value: *const u8,
        value_len: usize,
        error: *mut *mut c_char,
    );
    safe fn rocksdb_readoptions_create() -> Handle;
    fn rocksdb_create_iterator(db: Handle, options: Handle) -> Handle;
    fn rocksdb_iter_seek_to_first(iterator: Handle);
    fn rocksdb_iter_valid(iterator: Handle) -> u8;
    fn rocksdb_iter_value(iterator: Handle, len: *mut usize) -> *const u8;
    fn rocksdb_iter_next(iterator: Handle);
    fn rocksdb_iter_destroy(iterator: Handle);
}

/// An open database. No handle is ever freed, because the worker is killed.
pub struct RocksDb {
    db: Handle,
    write_options: Handle,
    read_options: Handle,
    next_key: AtomicU64,
}

// SAFETY: threads may share a database, and the options are not changed.
unsafe impl Sync for RocksDb {}

impl RocksDb {
    pub fn open(dir: &Path, is_durable: bool) -> Outcome<Self> {
        let path = CString::new(dir.as_os_str().as_encoded_bytes())?;
        let options = rocksdb_options_create();
        let write_options = rocksdb_writeoptions_create();
        let mut error = null_mut();
        // SAFETY: the handles are new, and the path ends with a zero.
        let db = unsafe {
            rocksdb_options_set_create_if_missing(options, 1);
            rocksdb_writeoptions_set_sync(write_options, is_durable.into());
            rocksdb_open(options, path.as_ptr(), &mut error)
        };
        check(error)?;
        let read_options = rocksdb_readoptions_create();
        Ok(Self { db, write_options, read_options, next_key: AtomicU64::new(0) })
    }

    pub fn put(&self, body: &[u8]) -> Outcome<()> {
        let key = self.next_key.fetch_add(1, Ordering::Relaxed).to_be_bytes();
        let Self { db, write_options, .. } = *self;
        let mut error = null_mut();
        // SAFETY: the handles are open, and each pointer has the length that follows it.
        unsafe {
            rocksdb_put(db, write_options, key.as_ptr(), 8, body.as_ptr(), body.len(), &mut error);
        }
        check(error)
    }

    /// Copies each value to `copy`, and returns their number.
    pub fn scan(&self, copy: &mut [u8]) -> u64 {
        let mut count = 0;
        // SAFETY: the handles are open, and a value is copied before the iterator moves.
        unsafe {
            let iterator = rocksdb_create_iterator(self.db, self.read_options);
            rocksdb_iter_seek_to_first(iterator);
            while rocksdb_iter_valid(iterator) != 0 {
                let mut len = 0;
                let value = rocksdb_iter_value(iterator, &mut len);
                copy.copy_from_slice(slice::from_raw_parts(value, len));
                count += 1;
                rocksdb_iter_next(iterator);
            }
            rocksdb_iter_destroy(iterator);
        }
        count
    }
}

fn check(error: *const c_char) -> Outcome<()> {
    if error.is_null() {
        return Ok(());
    }
    // SAFETY: RocksDB has stored a C string.
    Err(unsafe { CStr::from_ptr(error) }.to_string_lossy().into())
}
