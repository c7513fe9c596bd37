//! Layer 6: calls between the processes that share a store or a record queue.
//!
//! One process is the *owner*: it has the files open and runs a server on a Unix socket. The others
//! are *clients* and send it their calls. When the owner ends, a client takes over, and the clients
//! repeat the calls that were not answered. See `docs/decisions/040-shared-stores.md`.
//!
//! This module knows nothing about messages. Stores, cursors, watches, record queues and readers
//! each define their requests and implement [`Service`].

mod client;
mod connections;
mod handle;
mod per_process;
mod server;
mod socket;
mod space;
mod timer;
mod wire;

pub use client::{Client, ask_owner};
pub use handle::Handle;
pub use per_process::PerProcess;
pub use server::Service;
pub use space::{serve_space, space_fd};
pub use timer::{
    TimedMutex, interruptible, is_interrupted, is_interruptible, wait_in_slices, with_long_call,
};
pub use wire::{Bytes, MAX_RESULT_BYTES, WAIT_SLICE, WaitTime, client_limits, decode, encode};

/// The implementation of a public type.
#[derive(Clone, Debug)]
pub enum Backend<L, R> {
    /// It works on files that this process has open.
    Local(L),
    /// It sends its calls to the owner.
    Remote(R),
}

/// Evaluates to the local implementation in a `Result` of a [`Backend`]. If that is remote, returns
/// from the calling function with the owner's response to a request, or the value of a closure.
macro_rules! local {
    ($backend:expr, |$remote:pat_param| $call:expr) => {
        match $backend? {
            $crate::ipc::Backend::Local(local) => local,
            $crate::ipc::Backend::Remote($remote) => return $call,
        }
    };
    ($backend:expr, $request:expr) => {
        $crate::ipc::local!($backend, |remote| remote.call($request))
    };
}
pub(crate) use local;
