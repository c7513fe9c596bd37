//! Command-line parsing.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgAction, ColorChoice, CommandFactory, FromArgMatches, Parser, Subcommand};
use spanlog::{Options, QueueOptions};
use spanlog_args::failure::Failure;

use crate::{
    append, bench, clean, config, copy, cursors, delete_topic, destroy, disks, dump, generate,
    import, inspect, parked, query, queue, read, recover, repair, replication, rocketmq, scrub,
    serve, state, topics, verify,
};

/// The headings of the help, and the commands under each.
const GROUPS: [(&str, &[&str]); 7] = [
    ("Set up and watch a store", &["init", "config", "inspect", "disks"]),
    ("Write and read messages", &["append", "import", "read", "query"]),
    ("Manage what programs keep in a store", &["topics", "cursors", "parked", "state"]),
    ("Delete", &["clean", "delete-topic", "destroy"]),
    ("Back up, check and repair", &["copy", "scrub", "verify", "recover", "repair", "dump"]),
    ("Work with other machines", &["serve", "replication", "rocketmq"]),
    ("Other commands", &["queue", "bench", "generate"]),
];

const AFTER_HELP: &str = "\
Examples:
  spanlog init --root /data/log --directory /mnt/a --directory /mnt/b --retention 30d
  spanlog append --root /data/log --topic orders 'two teapots'
  spanlog append --root /data/log --topic web --lines a.log
  spanlog config --root /data/log --retention 7d
  spanlog read --root /data/log --topic web --queue 0 --count 10
  spanlog inspect --conf /etc/rocketmq/broker.conf
  spanlog disks --root /data/log --json

The store is that of --root or --conf. Without them, it is that of the environment variable
SPANLOG_ROOT; only `queue` and `bench` ignore the variable.

A command that deletes data or moves a cursor prints its plan, and changes nothing unless --apply is
given. In JSON its output has the fields `root` and `applied`.

Values:
  SIZE      a number with B, kB, MB, GB, TB (powers of 1000) or KiB, MiB, GiB, TiB (powers of 1024)
  DURATION  a number with ms, s, m, h or d
  TIME      2026-11-30T08:00:00Z (or +01:00), 2026-11-30 (UTC), or milliseconds since 1970
  ratios    0.75 or 75%

Exit codes:
   0  success, also if the reader of the output closed the pipe
   1  any other failure; scrub, verify, copy: the store is damaged; repair: repairs are needed
   2  invalid command line
   3  invalid       an argument, option or configuration is invalid, or the store does not exist
   4  too_large     a message exceeds a size limit
   5  full          no writable directory has enough free space, or a topic is at its quota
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
  17  unresponsive  the owner of a shared store has not answered in time
 130  interrupted by SIGINT or SIGTERM; the store was closed cleanly

Errors are written to standard error, as text or with --json as one object:
  {\"error\":{\"kind\",\"message\",\"path\",\"offset\",\"limit\",\"range\"}}
`kind` is a name from the list above, `usage`, `interrupted` or `other`. Fields that do not apply
are null. The error of a quota also has `topic`.";

/// Append to, read, inspect, clean and repair a message store: one commit log over several disks,
/// in the file format of Apache RocketMQ.
#[derive(Debug, Parser)]
#[command(name = "spanlog", version, after_long_help = AFTER_HELP, max_term_width = 100)]
#[command(after_help = "`spanlog --help` shows examples, conventions and exit codes.")]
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
    /// Show or change the options that are saved with the store
    Config(config::ConfigArgs),
    /// Show watermarks, segments and consume queues, or metrics, or a map
    Inspect(inspect::InspectArgs),
    /// Show the disks and their health; add, drain, remove and restore disks
    Disks(disks::DisksArgs),
    /// Append one message, or each line of a file or standard input
    Append(append::AppendArgs),
    /// Append messages printed by `read --json`, or records saved by a repair
    Import(import::ImportArgs),
    /// Print messages in the order in which they were appended, and follow new ones
    Read(read::ReadArgs),
    /// Find messages by key, ID, tag or position
    Query(query::QueryArgs),
    /// List the space that topics take; set their retention and quota
    Topics(topics::TopicsArgs),
    /// List and change named consumers, their jobs and their dead letters
    Cursors(cursors::CursorsArgs),
    /// List and decide delayed messages and open transactions
    Parked(parked::ParkedArgs),
    /// List and change the entries in which programs keep metadata
    State(state::StateArgs),
    /// Delete old segments: those that have expired, or those before a position
    Clean(clean::CleanArgs),
    /// Delete the messages and the cursors of a topic
    DeleteTopic(delete_topic::DeleteTopicArgs),
    /// Delete the store and its files in all directories
    Destroy(destroy::DestroyArgs),
    /// Copy the store, or update an earlier copy
    Copy(copy::CopyArgs),
    /// Read the log from the disks now, list its damage and repair the indexes
    Scrub(scrub::ScrubArgs),
    /// Check every file of the store and report all damage
    Verify(verify::VerifyArgs),
    /// Recover the store after a crash, as any program does that opens it
    Recover(recover::RecoverArgs),
    /// Repair the damage that `verify` reports
    Repair(repair::RepairArgs),
    /// Print the contents of a store file field by field
    Dump(dump::DumpArgs),
    /// Serve metrics, health and a live page over HTTP; run a leader or follower
    Serve(serve::ServeArgs),
    /// Show the role of the store and the lag of followers; promote or truncate it
    Replication(replication::ReplicationArgs),
    /// Show the consumer groups of a RocketMQ broker; hand the store over to one
    Rocketmq(rocketmq::RocketmqArgs),
    /// Push to, pop from, inspect and benchmark a record queue
    Queue(queue::QueueCommand),
    /// Benchmark appending and reading
    Bench(bench::BenchArgs),
    /// Generate shell completions or manual pages
    Generate(generate::GenerateArgs),
}

/// Returns the definition of the command line. The help lists the commands in groups, which clap
/// cannot do by itself.
pub fn definition() -> clap::Command {
    let all = Cli::command();
    let header = *all.get_styles().get_header();
    let literal = *all.get_styles().get_literal();
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        template += &format!("\n{header}{heading}:{header:#}\n");
        for command in names.iter().filter_map(|name| all.find_subcommand(name)) {
            let name = command.get_name();
            let about = command.get_about().cloned().unwrap_or_default();
            template += &format!("  {literal}{name:<12}{literal:#}  {about}\n");
        }
    }
    template += &format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    all.help_template(template)
}

/// Parses the command line.
///
/// On failure prints the error, or the requested help, and returns the exit code: 0 for help,
/// otherwise 2.
pub fn parse() -> Result<Cli, ExitCode> {
    let args: Vec<OsString> = std::env::args_os().collect();
    let has = |arg: &str| args.iter().any(|other| other == arg);
    let color = if has("--no-color") { ColorChoice::Never } else { ColorChoice::Auto };
    let matches = definition().color(color).try_get_matches_from(&args);
    let parsed = matches.and_then(|matches| Cli::from_arg_matches(&matches));
    parsed.map_err(|error| print_error(&with_tip(error, has("queue")), has("--json")))
}

/// Adds to the error about an unknown flag why this command lacks it, if other commands have it.
fn with_tip(mut error: clap::Error, is_queue: bool) -> clap::Error {
    let Some(ContextValue::String(flag)) = error.get(ContextKind::InvalidArg) else { return error };
    if error.kind() != ErrorKind::UnknownArgument {
        return error;
    }
    let name = flag.trim_start_matches('-').replace('-', "_");
    let list = if is_queue { QueueOptions::LIST } else { Options::LIST };
    let tip = if list.iter().any(|option| option.name == name && option.scope.is_saved()) {
        let command = if is_queue { "spanlog queue" } else { "spanlog" };
        format!("this option is saved: set it with `{command} init` or `{command} config`")
    } else if name == "apply" {
        "`--apply` goes after a command that prints a plan; other commands act at once".to_owned()
    } else {
        return error;
    };
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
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
#[path = "args_tests.rs"]
mod tests;
