//! The command-line arguments that the command `spanlog` and the broker `spanlog-rocketmq` share,
//! the configuration files of RocketMQ that they read, and the format of their errors and warnings.
//!
//! This interface is not stable.
// clippy.toml restricts the use of files, clock and threads in the core, not in programs.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

pub mod broker;
pub mod cluster;
pub mod conf;
pub mod directory;
pub mod escape;
pub mod failure;
pub mod input;
pub mod logger;
pub mod options;
pub mod properties;
mod remoting;
pub mod spelling;
pub mod store;
