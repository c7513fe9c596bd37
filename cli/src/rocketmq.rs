//! `spanlog rocketmq`: commands for a store that a RocketMQ broker uses or will use.

mod groups;
mod hand_over;
mod offsets;
mod settings;

use clap::{Args, Subcommand};
use spanlog_args::failure::Outcome;
use spanlog_args::store::StoreArgs;

use crate::output::Output;

const AFTER_HELP: &str = "\
All other commands work on the store of a broker too: give them its configuration file with --conf.
`spanlog cursors import` and `export` exchange consumer offsets with a broker.";

/// The arguments of `spanlog rocketmq`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct RocketmqArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Show the topics and consumer groups of a broker, with their lag
    #[command(after_help = groups::AFTER_HELP)]
    Groups(StoreArgs),
    /// Prepare the store for a broker, and print the lines for its configuration file
    #[command(after_help = hand_over::AFTER_HELP)]
    HandOver(StoreArgs),
}

/// Runs `spanlog rocketmq`.
pub fn run(args: &RocketmqArgs, output: &mut Output) -> Outcome<()> {
    match &args.action {
        Action::Groups(store) => groups::run(store.target()?, output),
        Action::HandOver(store) => hand_over::run(store.target()?, output),
    }
}
