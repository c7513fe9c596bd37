//! `spanlog replication` and `spanlog promote`.

use clap::Args;
use serde_json::{Value, json};
use spanlog::{FollowerReport, Replication, ReplicationState};

use crate::failure::{Failure, Outcome};
use crate::opening::StoreArgs;
use crate::options::Serving;
use crate::output::{Output, counted};
use crate::table::Table;

const REPLICATION_HELP: &str = "\
Examples:
  spanlog replication --root /data/log

The command asks `spanlog serve`, or another program that has the store open with the option shared.
Without one it prints the saved role. It never writes the store.

States:
  leading    the store accepts appends
  following  it copies the log of a leader or of a RocketMQ master
  waiting    it finds no leader, and keeps trying
  reopen     it must be reopened, which `spanlog serve` does
  diverged   its log differs from the leader's: see `spanlog truncate`
  behind     the leader has deleted the records that it needs: replace it with a new store

In JSON the output is one object: state, problem, epoch, address, leader, leader_end, flushed,
acknowledged, diverged_at, followers: [{address, position, is_rocketmq, is_counted, lag_bytes}],
lag_bytes.";

const PROMOTE_HELP: &str = "\
Examples:
  spanlog promote --root /data/log

The command asks `spanlog serve`, or another program that has the store open with the option shared.
That node fences the old leader, and copies what its peers have more. To promote a store that is not
open, give its replication options, or --force to promote it without asking any peer.

The output is that of `spanlog replication`.";

/// The arguments of `spanlog replication`.
#[derive(Args, Debug)]
#[command(after_help = REPLICATION_HELP)]
pub struct ReplicationArgs {
    #[command(flatten)]
    pub store: StoreArgs,
}

/// The arguments of `spanlog promote`.
#[derive(Args, Debug)]
#[command(after_help = PROMOTE_HELP)]
pub struct PromoteArgs {
    /// Promote although too many peers are unreachable. Acknowledged messages can be lost
    #[arg(long)]
    pub force: bool,
    #[command(flatten)]
    pub store: StoreArgs<Serving>,
}

/// Runs `spanlog replication`.
pub fn run(args: &ReplicationArgs, output: &mut Output) -> Outcome<()> {
    let mut target = args.store.target()?;
    target.options.shared = true;
    print(&target.open_read_only(output)?.replication()?, output)
}

/// Runs `spanlog promote`.
pub fn promote(args: &PromoteArgs, output: &mut Output) -> Outcome<()> {
    let mut target = args.store.target()?;
    // An owner without the peers would fence no leader.
    target.options.read_only |= !args.force;
    target.options.shared = true;
    let store = target.open_existing(output)?;
    store.promote(args.force).map_err(|error| Failure::from(error).without_hint())?;
    let report = store.replication()?;
    store.close()?;
    print(&report, output)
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

/// Returns one line with everything except positions.
pub fn summary(report: &Replication) -> String {
    let role = match (report.state, &report.leader) {
        (ReplicationState::Leading, _) => {
            format!("leading {}", counted(report.followers.len() as u64, "follower"))
        }
        (ReplicationState::Following, Some(leader)) => format!("following {leader}"),
        (state, _) => state.to_string(),
    };
    let address = report.address.as_ref().map(|address| format!(", listening on {address}"));
    let problem = report.problem.as_ref().map(|problem| format!(": {problem}"));
    let address = address.unwrap_or_default();
    let problem = problem.unwrap_or_default();
    format!("{role}, epoch {}{address}{problem}", report.epoch)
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
        ("lag in bytes", lag_bytes(report)),
    ];
    for (name, number) in numbers {
        number.map_or(Ok(()), |number| output.line(format_args!("  {name:<14}{number}")))?;
    }
    if report.followers.is_empty() {
        return Ok(());
    }
    output.heading("\nFollowers")?;
    let mut table = Table::new(&["address", "kind", "counted", ">position", ">lag in bytes"]);
    for FollowerReport { address, position, is_rocketmq, is_in_sync, .. } in &report.followers {
        let kind = if *is_rocketmq { "RocketMQ" } else { "spanlog" };
        let counts = if *is_in_sync { "yes" } else { "no" };
        let lag = report.flushed.since(*position);
        table.row([address.into(), kind.into(), counts.into(), position.into(), lag.into()]);
    }
    table.write(output)
}
