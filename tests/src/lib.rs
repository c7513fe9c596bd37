//! Shared code of the tests:
//!
//! * [`golden`] unpacks stores that RocketMQ wrote; [`oracle`] runs RocketMQ's own store.
//! * [`fault_disk`] is a disk with planned faults, and [`scheduler`] decides when its calls run.
//!   [`simulation`] runs all operations of a store under all faults, and checks its guarantees.
//!   [`queue_world`] simulates a record queue.
//! * [`multiprocess`] is shared by real processes that use one store at the same time; [`appender`]
//!   and [`pusher`] by processes that tests kill.
//! * [`shortage`] tests a process that runs out of descriptors, memory or threads for a while.
//! * [`small_store`] is a store for tests that corrupt it. [`machine`] has simulated disks for it,
//!   and [`mounts`] are small real file systems. [`stranger`] locks their directories.
//! * [`known_faults`] lets a test expect a fault that is not fixed yet. [`warnings`] collects
//!   what a store logs.
//! * [`rounds`] controls how often randomized tests repeat; [`sleeping`] starts threads that wait.
//!
//! This crate is never published. Unlike the engine it may use the file system, threads, the clock
//! and standard output, so its `Cargo.toml` lifts those lints. A test that cannot run on a machine
//! prints a line beginning with `skipped: ` and returns; `cargo xtask` counts these lines.

pub mod appender;
pub mod fault_disk;
pub mod fork;
pub mod golden;
pub mod known_faults;
pub mod machine;
pub mod mounts;
pub mod multiprocess;
pub mod oracle;
pub mod pusher;
pub mod queue_world;
pub mod rounds;
pub mod scheduler;
pub mod shortage;
pub mod simulation;
pub mod sleeping;
pub mod small_store;
pub mod stranger;
pub mod warnings;

use std::path::Path;

/// Returns the root directory of the repository.
#[must_use]
pub fn workspace() -> &'static Path {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    tests.parent().expect("the tests are in a directory of the repository")
}

/// `cargo test --doc` compiles the Rust example in `core/README.md`.
#[cfg(doctest)]
#[doc = include_str!("../../core/README.md")]
pub struct Readme;
