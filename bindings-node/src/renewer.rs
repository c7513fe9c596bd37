//! Renews the leases of a worker in a thread, because a handler may block the event loop.

#![expect(clippy::disallowed_types, reason = "a handler's timeout is real time, not the store's")]

use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use napi::Result;
use napi_derive::napi;
use spanlog::internal::start_thread;
use spanlog::{Cursor, Error, ErrorKind, Lease};

use crate::arguments::Arguments;
use crate::cursors::NativeCursor;
use crate::errors::guarded;

/// The leases that are being renewed.
struct Leases {
    /// Does not keep the cursor open.
    cursor: Weak<Cursor>,
    visibility: Duration,
    /// Time after which a lease is left to expire, in case its handler never yields.
    timeout: Duration,
    added: Mutex<HashMap<Lease, Instant>>,
}

impl Leases {
    fn added(&self) -> MutexGuard<'_, HashMap<Lease, Instant>> {
        self.added.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Removes the leases that have ended. After other errors, the next call tries again.
    fn renew(&self) {
        let mut leases = self.added().clone();
        leases.retain(|_, added| added.elapsed() < self.timeout);
        for lease in leases.into_keys() {
            let has_ended = self.cursor.upgrade().is_none_or(|cursor| {
                let kind = cursor.extend(lease, self.visibility).err().map(|error| error.kind());
                matches!(kind, Some(ErrorKind::LeaseLost | ErrorKind::Closed))
            });
            if has_ended {
                self.added().remove(&lease);
            }
        }
    }
}

/// A set of leases, and the thread that renews them.
#[napi]
pub struct NativeRenewer {
    leases: Arc<Leases>,
    /// Dropping the sender ends the thread.
    thread: RefCell<Option<(Sender<()>, JoinHandle<()>)>>,
}

#[napi]
impl NativeRenewer {
    /// Starts the thread. The arguments are JSON.
    #[napi(constructor, catch_unwind)]
    pub fn new(cursor: &NativeCursor, args: String) -> Result<Self> {
        guarded(|| {
            let args = Arguments::parse(&args)?;
            let interval = args.duration("intervalMs")?;
            let leases = Arc::new(Leases {
                cursor: Arc::downgrade(&cursor.opened()?),
                visibility: args.duration("visibilityMs")?,
                timeout: args.duration("timeoutMs")?,
                added: Mutex::default(),
            });
            let (stop, stopped) = mpsc::channel();
            let shared = Arc::clone(&leases);
            let thread = start_thread("renewer", move || {
                while stopped.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                    shared.renew();
                }
            });
            let failed = |source| Error::io("start a thread", "spanlog-renewer".as_ref(), source);
            Ok(Self { leases, thread: RefCell::new(Some((stop, thread.map_err(failed)?))) })
        })
    }

    #[napi(catch_unwind)]
    pub fn add(&self, lease: String) -> Result<()> {
        self.leases.added().insert(parse(&lease)?, Instant::now());
        Ok(())
    }

    #[napi(catch_unwind)]
    pub fn remove(&self, lease: String) -> Result<()> {
        self.leases.added().remove(&parse(&lease)?);
        Ok(())
    }

    /// Returns false if the lease was removed, or was found to have ended.
    #[napi(catch_unwind)]
    pub fn has(&self, lease: String) -> Result<bool> {
        Ok(self.leases.added().contains_key(&parse(&lease)?))
    }

    /// Ends the thread.
    #[napi(catch_unwind)]
    pub fn close(&self) {
        if let Some((stop, thread)) = self.thread.take() {
            drop(stop);
            // The thread has no result.
            let _ = thread.join();
        }
    }
}

impl Drop for NativeRenewer {
    fn drop(&mut self) {
        self.close();
    }
}

fn parse(lease: &str) -> Result<Lease> {
    guarded(|| lease.parse())
}
