//! `spanlog replication`: shows the role of a store, or changes it.

mod truncate;

use clap::{Arg, Args, Subcommand};
use serde_json::{Value, json};
use spanlog::report::{FollowerReport, Replication, ReplicationState};
use spanlog_args::failure::{Failure, Outcome};
use spanlog_args::store::{StoreArgs, Target};

use crate::opening::Open;
use crate::output::{Output, counted};
use crate::plan::Apply;
use crate::table::Table;

const REPLICATION_HELP: &str = "\
Examples:
  spanlog replication --root /data/log

The command asks `spanlog serve`, or another program that has the store open with the option shared.
Without one it prints the saved role. It never writes the store.

States:
  leading    the store accepts appends
  following  it copies the log of a leader or of a RocketMQ master
  waiting    neither, for the reason that is shown; it keeps trying
  diverged   it has acknowledged records that the leader lacks: see the subcommand `truncate`

Appends wait for the followers that are in sync.

In JSON the output is one object: the report `Replication` of the library, with lag_bytes for the
store and for each follower.";

const PROMOTE_HELP: &str = "\
Examples:
  spanlog replication promote --root /data/log                   # a planned switchover on etcd
  spanlog replication promote --root /data/copy --force --apply  # a standby, after a failure

The command asks `spanlog serve`, or another program that has the store open with the option shared.
In a group, the leader finishes its appends and hands over, if this node is in sync. Nothing is
lost, and the leader continues if this fails. A group replaces a failed leader by itself.

A standby or a slave of RocketMQ needs --force, and may be closed. Stop its old leader first.
Because --force can lose messages, it only prints its plan unless --apply is given.

In JSON the output is that of `spanlog replication`; with --force it also has root and applied.";

/// The arguments of `spanlog replication`.
#[derive(Args, Debug)]
#[command(after_help = REPLICATION_HELP, mut_args = |arg: Arg| arg.global(true))]
pub struct ReplicationArgs {
    #[command(subcommand)]
    action: Option<Action>,
    #[command(flatten)]
    store: StoreArgs,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Make the store the leader: a planned switchover, or by force
    #[command(after_help = PROMOTE_HELP, mut_arg("apply", |arg| arg.requires("force")))]
    Promote {
        /// Lead with the log that this store has. Acknowledged messages that it lacks are lost
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        apply: Apply,
    },
    /// Remove the end of the log, so that a store that has diverged can follow again
    Truncate(truncate::TruncateArgs),
}

/// Runs `spanlog replication`.
pub fn run(args: &ReplicationArgs, output: &mut Output) -> Outcome<()> {
    let mut target = args.store.target()?;
    match &args.action {
        Some(Action::Promote { force: false, .. }) => switch_over(target, output),
        Some(Action::Promote { force: true, apply }) => force_promotion(target, *apply, output),
        Some(Action::Truncate(args)) => truncate::run(args, &target, output),
        None => {
            // A node also runs while it lacks segments.
            target.options.allow_offline = true;
            target.options.shared = true;
            print(&target.open_read_only(output)?.replication()?, output)
        }
    }
}

/// Asks the owner of the store for a planned switchover.
fn switch_over(mut target: Target, output: &mut Output) -> Outcome<()> {
    target.options.shared = true;
    let store = target.open_read_only(output)?;
    store.promote(false).map_err(|error| Failure::from(error).without_hint())?;
    let report = store.replication()?;
    store.close()?;
    print(&report, output)
}

/// Makes the store the leader with the log that it has. This works without an owner.
fn force_promotion(mut target: Target, apply: Apply, output: &mut Output) -> Outcome<()> {
    target.options.read_only = !apply.is_given;
    target.options.shared = true;
    let store = target.open_existing(output)?;
    let was_leading = store.replication()?.state == ReplicationState::Leading;
    if apply.is_given {
        store.promote(true).map_err(|error| Failure::from(error).without_hint())?;
    }
    let report = store.replication()?;
    store.close()?;
    let verb = apply.tense("would lead", "leads");
    let effect = apply.tense("would be", "are");
    let end = report.flushed;
    let text = if was_leading {
        "the store already leads; a promotion changes nothing".to_owned()
    } else {
        format!("the store {verb} from position {end}; messages that it lacks {effect} lost")
    };
    apply.report(store.root(), to_json(&report), text, output)
}

/// Returns how far a follower is from the end of the leader's log.
pub fn lag_bytes(report: &Replication) -> Option<u64> {
    let leader_end = report.leader_end.filter(|_| report.state == ReplicationState::Following);
    leader_end.map(|end| end.since(report.flushed))
}

/// Returns the report with the lag of the store and of its followers.
pub fn to_json(report: &Replication) -> Value {
    let mut object = json!(report);
    object["lag_bytes"] = json!(lag_bytes(report));
    for (at, follower) in report.followers.iter().enumerate() {
        object["followers"][at]["lag_bytes"] = json!(report.flushed.since(follower.position));
    }
    object
}

/// Describes the part that a follower has in acknowledging appends.
pub fn standing(follower: &FollowerReport) -> &'static str {
    match follower {
        FollowerReport { is_connected: false, .. } => "disconnected",
        FollowerReport { is_caught_up: true, is_complete: false, .. } => "lacks records",
        FollowerReport { is_in_sync: true, .. } => "in sync",
        _ => "not in sync",
    }
}

/// Returns one line with everything except positions.
pub fn summary(report: &Replication) -> String {
    let role = match (report.state, &report.leader) {
        (ReplicationState::Leading, _) => {
            let connected = report.followers.iter().filter(|follower| follower.is_connected);
            format!("leading {}", counted(connected.count() as u64, "follower"))
        }
        (ReplicationState::Following, Some(leader)) => format!("following {leader}"),
        (state, _) => state.to_string(),
    };
    let address = report.address.as_ref().map(|address| format!(", listening on {address}"));
    let group = report.group.as_ref().map(|group| format!(" of {group}")).unwrap_or_default();
    let problem = report.problem.as_ref().map(|problem| format!(": {problem}"));
    let address = address.unwrap_or_default();
    let problem = problem.unwrap_or_default();
    let coordinator = if report.lacks_coordinator { ", without etcd" } else { "" };
    format!("{role}, epoch {}{group}{address}{coordinator}{problem}", report.epoch)
}

fn print(report: &Replication, output: &mut Output) -> Outcome<()> {
    if output.is_json() {
        return output.object(&to_json(report));
    }
    output.line(summary(report))?;
    let numbers = [
        ("flushed", Some(report.flushed.get())),
        ("acknowledged", report.acknowledged.map(|position| position.get())),
        ("diverged at", report.diverged_at.map(|position| position.get())),
        ("missing bytes", Some(report.missing_bytes).filter(|&bytes| bytes > 0)),
        ("lag in bytes", lag_bytes(report)),
    ];
    for (name, number) in numbers {
        number.map_or(Ok(()), |number| output.line(format_args!("  {name:<14}{number}")))?;
    }
    if report.followers.is_empty() {
        return Ok(());
    }
    output.heading("\nFollowers")?;
    let mut table = Table::new(&["address", "kind", "state", ">position", ">lag in bytes"]);
    for follower in &report.followers {
        let FollowerReport { address, listen_address, position, is_rocketmq, .. } = follower;
        let address = listen_address.as_ref().unwrap_or(address);
        let kind = if *is_rocketmq { "RocketMQ" } else { "spanlog" };
        let state = standing(follower);
        let lag = report.flushed.since(*position);
        table.row([address.into(), kind.into(), state.into(), position.into(), lag.into()]);
    }
    table.write(output)
}
