//! The `spanlog` command-line tool.
// clippy.toml restricts the use of files, clock and threads in the library, not in the command.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

mod activity;
mod append;
mod args;
mod bench;
mod clean;
mod config;
mod copy;
mod count;
mod cursors;
mod delete_topic;
mod destroy;
mod disks;
mod dump;
mod generate;
mod growth;
mod health;
mod import;
mod inspect;
mod interrupt;
mod lines;
mod long_call;
mod losses;
mod map;
mod message;
mod opening;
mod output;
mod parked;
mod plan;
mod progress;
mod query;
mod queue;
mod read;
mod recover;
mod redundancy;
mod repair;
mod replication;
mod rocketmq;
mod scrub;
mod serve;
mod state;
mod status;
mod table;
mod topics;
mod totals;
mod unlimited;
mod verify;

use std::process::ExitCode;
use std::sync::Arc;

use args::{Cli, Command};
use output::Output;
use signal_hook::consts::SIGXFSZ;
use signal_hook::flag;
use spanlog_args::failure::Outcome;
use spanlog_args::logger;

fn main() -> ExitCode {
    // With a handler for SIGXFSZ, a write past `ulimit -f` returns an error instead of killing the
    // process. A failure to install the handler is ignored: nothing else depends on it.
    let _ = flag::register(SIGXFSZ, Arc::default());
    let cli = match args::parse() {
        Ok(cli) => cli,
        Err(code) => return code,
    };
    logger::start(cli.verbose, cli.json);
    let mut output = Output::new(cli.json, cli.no_color);
    let outcome = run(&cli, &mut output);
    let flushed = output.flush();
    match outcome.and(flushed) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(cli.json, matches!(cli.command, Command::Queue(_))),
    }
}

fn run(cli: &Cli, output: &mut Output) -> Outcome<()> {
    match &cli.command {
        Command::Init(args) => config::init(args, output),
        Command::Config(args) => config::run(args, output),
        Command::Inspect(args) => inspect::run(args, output),
        Command::Disks(args) => disks::run(args, output),
        Command::Append(args) => append::run(args, output),
        Command::Import(args) => import::run(args, output),
        Command::Read(args) => read::run(args, output),
        Command::Query(args) => query::run(args, output),
        Command::Cursors(args) => cursors::run(args, output),
        Command::Parked(args) => parked::run(args, output),
        Command::Topics(args) => topics::run(args, output),
        Command::State(args) => state::run(args, output),
        Command::Clean(args) => clean::run(args, output),
        Command::DeleteTopic(args) => delete_topic::run(args, output),
        Command::Destroy(args) => destroy::run(args, output),
        Command::Copy(args) => copy::run(args, output),
        Command::Scrub(args) => scrub::run(args, output),
        Command::Verify(args) => verify::run(args, output),
        Command::Recover(args) => recover::run(args, output),
        Command::Repair(args) => repair::run(args, output),
        Command::Dump(args) => dump::run(args, output),
        Command::Serve(args) => serve::run(args, output),
        Command::Replication(args) => replication::run(args, output),
        Command::Rocketmq(args) => rocketmq::run(args, output),
        Command::Queue(args) => queue::run(args, output),
        Command::Bench(args) => bench::run(args, output),
        Command::Generate(args) => generate::run(args, args::definition(), output),
    }
}
