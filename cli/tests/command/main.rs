//! Tests of the `spanlog` command. They run the binary in temporary directories.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, clippy::print_stdout)]

mod brokers;
mod config;
mod disks;
mod dump;
mod failures;
mod follow;
mod guide;
mod hints;
mod hosting;
mod http;
mod jobs;
mod looking;
mod lookups;
mod messages;
mod operating;
mod parked;
mod plans;
mod queue;
mod replication;
mod reports;
mod run;
mod sharing;
mod signals;
mod terminal;
