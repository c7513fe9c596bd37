//! Compiles the engine's synchronization code with loom's locks and atomics. The tests named
//! `loom_...` are next to that code and run under every thread interleaving.
#![cfg(test)]
#![allow(dead_code, reason = "the tests use a part of each module")]

#[path = "../../core/engine/src/base/mod.rs"]
mod base;
