//! The native module of the Node.js package. It converts between JavaScript values and the types of
//! the Rust core, and contains no logic of its own. Only `index.js` and `lib/` call it.
//!
//! Calls that are made per message or per batch are plain functions that exchange data through
//! blocks of memory (`calls`, `scratch`): converting arguments one by one, and checking the class
//! of an object, takes longer than an append. All other calls are methods of classes such as
//! `store::NativeStore`.
//!
//! Errors contain all their fields as JSON in the message (`errors`). `lib/errors.js` converts them
//! to those that users see.
#![deny(unsafe_code)]
// Macros register the exported functions, but not in test builds.
#![cfg_attr(test, allow(dead_code, unused_imports))]

mod arguments;
mod batch;
mod block;
mod calls;
mod cursors;
mod errors;
mod handle;
mod logging;
mod names;
mod notifier;
mod operations;
mod queue;
mod renewer;
mod requests;
mod scratch;
mod store;
mod verification;
mod work;
