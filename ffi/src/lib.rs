//! The C interface of spanlog. `include/spanlog.h` is generated from the declarations and comments
//! in this crate; `cargo xtask gen` updates it. That command also generates
//! [`operations`] from the table of operations in the core.
//!
//! Every exported function works in the same way: [`guard::call`] converts the result, or a panic,
//! into a status and an error object; [`handle`] looks up what a handle refers to; [`input`] and
//! [`output`] check the pointers that C code passes.
#![allow(non_camel_case_types, reason = "types have the names that they have in C")]

mod append;
mod background;
mod batch;
mod cursor;
mod delivery;
mod directory;
mod error;
mod guard;
mod handle;
mod input;
#[cfg(test)]
mod layout_tests;
mod logging;
mod lookup;
mod message;
mod operations;
mod options;
mod output;
mod panics;
mod parked;
mod queue;
mod read;
mod reader;
mod report;
mod space;
mod state;
mod status;
mod store;
mod topics;
mod verify;
mod version;
mod view;
mod wait;
