//! Command-line parsing.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgAction, ColorChoice, CommandFactory, FromArgMatches, Parser, Subcommand};
use spanlog::{Options, QueueOptions};

use crate::failure::Failure;
use crate::{
    append, bench, clean, config, copy, cursors, delete, destroy, disks, dump, export, generate,
    groups, hand_over, import, inspect, jobs, map, metrics, moves, parked, query, queue, read,
    recover, repair, replication, restore, serve, state, tail, truncate, verify,
};

const AFTER_HELP: &str = "\
Examples:
  spanlog init --root /data/log --directory /mnt/a --directory /mnt/b --retention 30d
  spanlog append --root /data/log --topic orders 'two teapots'
  spanlog append --root /data/log --topic web --lines a.log
  spanlog config --root /data/log --retention 7d
  spanlog read --root /data/log --topic web --queue 0 --count 10
  spanlog inspect --conf /etc/rocketmq/broker.conf
  spanlog disks --root /data/log --json

Units: sizes are B, kB, MB, GB, TB (powers of 1000) or KiB, MiB, GiB, TiB (powers of 1024);
durations are ms, s, m, h, d; ratios are 0.75 or 75%.

Exit codes:
   0  success, also if the reader of the output closed the pipe
   1  any other failure; verify, copy: the store is damaged; repair: repairs are still needed
   2  invalid command line
   3  invalid       an argument, option or configuration is invalid, or the store does not exist
   4  too_large     a message exceeds a size limit
   5  full          no writable directory has enough free space
   6  gone          the range was deleted by retention
   7  offline       a directory or a range of the log is missing
   8  foreign       a directory belongs to another store
   9  locked        another process has the store open
  10  version       the store was written by a newer release
  11  corrupt       data on disk is corrupt
  12  io            an I/O operation failed
  13  poisoned      a flush failed: the latest appends may be lost
  14  closed        the store was closed
  15  not_leader    the store is not the leader; nothing was written
  16  unreplicated  too few followers have acknowledged the message in time
  17  unresponsive  the owner of a shared store or queue has not answered in time
 130  interrupted by SIGINT or SIGTERM; the store was closed cleanly

Errors are written to standard error, as text or with --json as one object:
  {\"error\":{\"kind\",\"message\",\"path\",\"offset\",\"limit\",\"range\"}}
`kind` is a name from the list above, `usage`, `interrupted` or `other`. Fields that do not apply
are null.";

/// Append to, read, inspect, clean and repair a message store: one commit log over several disks,
/// in the file format of Apache RocketMQ.
#[derive(Debug, Parser)]
#[command(name = "spanlog", version, after_long_help = AFTER_HELP, max_term_width = 100)]
#[command(after_help = "`spanlog --help` shows examples and exit codes.")]
#[command(subcommand_required = true, arg_required_else_help = true)]
pub struct Cli {
    /// Print JSON, one object per line; errors too
    #[arg(long, global = true)]
    pub json: bool,
    /// Disable colors, like the environment variable NO_COLOR
    #[arg(long, global = true)]
    pub no_color: bool,
    /// Log informational messages to standard error; -vv adds debug and -vvv trace messages
    #[arg(short, long, global = true, action = ArgAction::Count)]
    pub verbose: u8,
    #[command(subcommand)]
    pub command: Command,
}

/// The subcommands and their arguments.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a store with its directories and options
    Init(config::InitArgs),
    /// Show or change the options that are saved with the store, also while it is in use
    Config(config::ConfigArgs),
    /// Append one message, or each line of a file or standard input
    Append(append::AppendArgs),
    /// Print messages in the order in which they were appended
    Read(read::ReadArgs),
    /// Find messages by key, unique ID or tag
    Query(query::QueryArgs),
    /// Print one message by commit log position or by ID
    Get(query::GetArgs),
    /// Print the last messages, and optionally follow new ones
    Tail(tail::TailArgs),
    /// List, cancel and deliver delayed messages; list and decide open transactions
    #[command(alias = "pending")]
    Parked(parked::ParkedArgs),
    /// List, reset, copy, import and export named consumers
    Cursors(cursors::CursorsArgs),
    /// Count, list and purge the jobs of cursors, and send dead letters back
    Jobs(jobs::JobsArgs),
    /// List, get, set and delete entries of the state, in which programs keep metadata
    State(state::StateArgs),
    /// Show watermarks, directories, segments and consume queues
    Inspect(inspect::InspectArgs),
    /// Show the disks and their health; add, remove and replace disks
    Disks(disks::DisksArgs),
    /// Move all segments out of a directory, so that its disk can be removed
    Drain(moves::DrainArgs),
    /// Even out the usage of the disks: print the plan, or carry it out with --apply
    Rebalance(moves::RebalanceArgs),
    /// Print metrics as OpenMetrics text
    Metrics(metrics::MetricsArgs),
    /// Delete expired segments now, or show what would be deleted and why
    Clean(clean::CleanArgs),
    /// Delete the segments before a position, whatever their age
    Trim(delete::TrimArgs),
    /// Delete the messages and the cursors of a topic
    DeleteTopic(delete::DeleteTopicArgs),
    /// Open the store, recover it if necessary, and report the result
    Recover(recover::RecoverArgs),
    /// Check every file of the store and report all damage
    Verify(verify::VerifyArgs),
    /// Repair a damaged store: print the plan, or carry it out with --apply
    Repair(repair::RepairArgs),
    /// Remove the end of the log: print what would be removed, or do it with --apply
    Truncate(truncate::TruncateArgs),
    /// Serve metrics, health and a live page over HTTP; keep the store open as leader or follower
    Serve(serve::ServeArgs),
    /// Make the store the leader: a planned switchover, or by force
    Promote(replication::PromoteArgs),
    /// Show the role of the store, its leader or followers, and their lag
    Replication(replication::ReplicationArgs),
    /// Print the contents of a store file field by field
    Dump(dump::DumpArgs),
    /// Draw a map of the store as an HTML page
    Map(map::MapArgs),
    /// Export messages as JSON lines
    Export(export::ExportArgs),
    /// Append messages written by `export`, or records saved by a repair
    Import(import::ImportArgs),
    /// Copy the store, or update an earlier copy
    Copy(copy::CopyArgs),
    /// Put the messages of a lost disk back from a backup
    Restore(restore::RestoreArgs),
    /// Prepare the store for a RocketMQ broker, and print the lines for its configuration file
    HandOver(hand_over::HandOverArgs),
    /// Show the topics and consumer groups of a RocketMQ broker, with their lag
    Groups(groups::GroupsArgs),
    /// Delete the store and its files in all directories
    Destroy(destroy::DestroyArgs),
    /// Benchmark appending and reading
    Bench(bench::BenchArgs),
    /// Push to, pop from, inspect and benchmark a record queue
    Queue(queue::QueueCommand),
    /// Print a shell completion script
    Completions(generate::CompletionsArgs),
    /// Print a manual page, or write all of them to a directory
    Man(generate::ManArgs),
}

/// Parses the command line.
///
/// On failure prints the error, or the requested help, and returns the exit code: 0 for help,
/// otherwise 2.
pub fn parse() -> Result<Cli, ExitCode> {
    let args: Vec<OsString> = std::env::args_os().collect();
    let has = |arg: &str| args.iter().any(|other| other == arg);
    let color = if has("--no-color") { ColorChoice::Never } else { ColorChoice::Auto };
    let matches = Cli::command().color(color).try_get_matches_from(&args);
    let parsed = matches.and_then(|matches| Cli::from_arg_matches(&matches));
    parsed.map_err(|error| print_error(&with_tip(error, has("queue")), has("--json")))
}

/// Adds to the error about an unknown flag which command has it, if it is a saved option.
fn with_tip(mut error: clap::Error, is_queue: bool) -> clap::Error {
    let Some(ContextValue::String(flag)) = error.get(ContextKind::InvalidArg) else { return error };
    let name = flag.trim_start_matches('-').replace('-', "_");
    let list = if is_queue { QueueOptions::LIST } else { Options::LIST };
    let is_saved = list.iter().any(|option| option.name == name && option.scope.is_saved());
    if is_saved && error.kind() == ErrorKind::UnknownArgument {
        let command = if is_queue { "spanlog queue" } else { "spanlog" };
        let tip =
            format!("this option is saved: set it with `{command} init` or `{command} config`");
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

fn print_error(error: &clap::Error, json: bool) -> ExitCode {
    if json && error.use_stderr() {
        let text = error.to_string();
        return Failure::usage(text.trim().trim_start_matches("error: ")).report(true, false);
    }
    // A reader that closes the pipe before the end of the help text is not an error.
    let _ = error.print();
    ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_definition_is_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn help_lists_all_exit_codes() {
        for (kind, code) in crate::failure::STORE_CODES {
            assert!(AFTER_HELP.contains(&format!("{code:>4}  {:<12} ", kind.name())), "{kind}");
        }
    }
}
