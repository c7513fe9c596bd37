//! Copies bytes to and from mappings, and survives a page that the system cannot supply.
//!
//! Such a page raises `SIGBUS`. All copies run in one short routine in assembly that does not use
//! the stack, so the handler recognizes them by the program counter, and lets the routine return
//! false. Linux copies from user space in the same way. Any other signal goes to the handler that
//! was there before (`docs/design/log.md`).
#![allow(unsafe_code)]

mod copy;
mod handler;
#[cfg_attr(target_arch = "x86_64", path = "x86_64.rs")]
#[cfg_attr(target_arch = "aarch64", path = "aarch64.rs")]
#[cfg_attr(not(any(target_arch = "x86_64", target_arch = "aarch64")), path = "unguarded.rs")]
mod routine;
#[cfg(test)]
mod tests;

pub use copy::{guarded_copy, guarded_touch, refresh_guard, renew_guard};
