//! `spanlog queue`: commands for record queues.

mod bench;
mod config;
mod import;
mod opening;
mod pop;
mod push;
mod readers;
mod satellite;
mod stat;

use clap::{Args, Subcommand};
use spanlog_args::failure::Outcome;

use crate::output::Output;

const AFTER_HELP: &str = "\
Examples:
  spanlog queue init --root /data/q --capacity 2GiB
  spanlog queue push --root /data/q --lines events.log
  spanlog queue pop --root /data/q --count 100 --wait 5s
  spanlog queue config --root /data/q --on-full block=10s --durability group
  spanlog queue stat --root /data/q --json
  spanlog queue import /var/lib/satellite/pipe --root /data/q

A record queue is a persistent first-in, first-out queue with limited disk and memory usage. It has
its own directory and file format, separate from message stores. `pop` acknowledges records after
writing them to standard output.";

/// The arguments of `spanlog queue`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct QueueCommand {
    #[command(subcommand)]
    pub action: Action,
}

/// The subcommands of `spanlog queue`.
#[derive(Debug, Subcommand)]
pub enum Action {
    /// Create a queue with its directories and options
    Init(config::InitArgs),
    /// Show or change the options that are saved with the queue, also while it is in use
    Config(config::ConfigArgs),
    /// Push one record, or each line of a file or standard input
    Push(push::PushArgs),
    /// Print records and remove them from the queue
    Pop(pop::PopArgs),
    /// Print the next records without removing them
    Peek(pop::PopArgs),
    /// Show positions, disk usage and readers
    Stat(stat::StatArgs),
    /// Remove a reader, so that no records are kept for it
    RemoveReader(readers::RemoveArgs),
    /// Verify the checksums of all records
    Verify(stat::VerifyArgs),
    /// Benchmark pushing and popping
    Bench(bench::BenchArgs),
    /// Import the records of a SkyWalking Satellite queue, without changing that queue
    Import(import::ImportArgs),
}

/// Runs `spanlog queue`.
pub fn run(command: &QueueCommand, output: &mut Output) -> Outcome<()> {
    match &command.action {
        Action::Init(args) => config::init(args, output),
        Action::Config(args) => config::run(args, output),
        Action::Push(args) => push::run(args, output),
        Action::Pop(args) => pop::run(args, false, output),
        Action::Peek(args) => pop::run(args, true, output),
        Action::Stat(args) => stat::run(args, output),
        Action::RemoveReader(args) => readers::remove(args, output),
        Action::Verify(args) => stat::verify(args, output),
        Action::Bench(args) => bench::run(args, output),
        Action::Import(args) => import::run(args, output),
    }
}
