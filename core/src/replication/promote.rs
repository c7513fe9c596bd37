//! Promotion: the view change of Viewstamped Replication (Liskov and Cowling, 2012), started by a
//! caller and with the quorums of Flexible Paxos (Howard et al., 2016).
//!
//! An acknowledged record is on the leader and on `min_followers` other nodes. If no more than
//! `min_followers` nodes are missing, one of those that promise the new epoch has it. That node
//! also belongs to every quorum that an old leader needs for further acknowledgements.

use super::node::{Node, check_promised};
use super::protocol::{Call, Epoch, Intent, Status};
use super::report::ReplicationState;
use crate::error::{Error, ErrorKind, Result};

/// The peers that have answered, with their addresses.
type Answers<'a> = Vec<(&'a String, Status)>;

/// See [`Store::promote`](crate::Store::promote).
pub fn promote(node: &Node, call: &mut Call<'_>, force: bool) -> Result<()> {
    if node.state.lock().member.node == 0 {
        return Ok(());
    }
    // A promotion that cannot succeed must not depose a working leader.
    let mut failures = Vec::new();
    let asked = ask_all(node, &node.engine.options.peers, Intent::Ask, call, &mut failures);
    if node.is_leading() {
        return Ok(());
    }
    let known = with_own(node, &asked)?;
    let is_first = known.iter().all(|own| own.member.epochs.is_empty());
    // Without all nodes, both sides of a partition could found a group, and the two would never
    // merge.
    let limit = if is_first { Some(0) } else { smallest_quorum(&known) }.filter(|_| !force);
    let check = |answers: &Answers<'_>, failures: &[String]| match limit {
        Some(limit) => check_quorum(node, &with_own(node, answers)?, failures, is_first, limit),
        None => Ok(()),
    };
    check(&asked, &failures)?;
    let epoch = node.promise_next(&mut node.state.lock())?;
    let intent = if is_first { Intent::Found } else { Intent::Ask };
    let promised = ask_all(node, asked.iter().map(|own| own.0), intent, call, &mut failures);
    check_promised(&node.state.lock(), epoch)?;
    check(&promised, &failures)?;
    let own = node.status(&node.state.lock())?.progress();
    let best = promised.into_iter().max_by_key(|(_, status)| status.progress());
    if let Some((address, status)) = best.filter(|(_, status)| status.progress() > own) {
        catch_up(node, epoch, address, status, call)?;
    }
    node.lead(&mut node.state.lock(), epoch)
}

/// Asks the peers at `addresses`. Adds a text to `failures` for each one that does not answer.
fn ask_all<'a>(
    node: &Node,
    addresses: impl IntoIterator<Item = &'a String>,
    intent: Intent,
    call: &mut Call<'_>,
    failures: &mut Vec<String>,
) -> Answers<'a> {
    let mut answers = Answers::new();
    let own = node.state.lock().member.node;
    for address in addresses {
        match node.ask(address, intent, call) {
            Ok((status, _)) if status.member.node == own => {}
            Ok((status, _)) => answers.push((address, status)),
            Err(error) => failures.push(format!("{address}: {error}")),
        }
    }
    answers
}

fn with_own(node: &Node, answers: &Answers<'_>) -> Result<Vec<Status>> {
    let own = node.status(&node.state.lock())?;
    Ok(answers.iter().map(|(_, status)| status.clone()).chain([own]).collect())
}

/// Returns the lowest `min_followers` with which a leader may have acknowledged records, if any
/// has.
fn smallest_quorum(nodes: &[Status]) -> Option<usize> {
    nodes.iter().map(|own| own.member.min_followers as usize).filter(|&count| count > 0).min()
}

/// Checks that at most `limit` nodes are missing, so that one of `nodes` has every acknowledged
/// record.
fn check_quorum(
    node: &Node,
    nodes: &[Status],
    failures: &[String],
    is_first: bool,
    limit: usize,
) -> Result<()> {
    let new = nodes.iter().filter(|own| !own.member.is_complete && !is_first).count();
    let text = match failures.len() + new {
        _ if node.engine.options.peers.is_empty() && !is_first => "peers is not set".to_owned(),
        missing if missing <= limit => return Ok(()),
        _ => format!("{} are unreachable and {new} have not caught up yet", failures.len()),
    };
    let text = format!("cannot promote without force, other nodes may have more messages: {text}");
    let text = [&[text], failures].concat().join("; ");
    Err(Error::new(ErrorKind::Offline, text).with_limit(limit as u64))
}

/// Copies what the node at `address` has more.
fn catch_up(
    node: &Node,
    epoch: Epoch,
    address: &str,
    status: Status,
    call: &mut Call<'_>,
) -> Result<()> {
    let mut source = node.attach(address, status, call)?.map_err(|(report, _)| {
        let is_behind = report.state == ReplicationState::Behind;
        let text = format!("promote {address} instead: {}", report.problem.unwrap_or_default());
        Error::new(if is_behind { ErrorKind::Gone } else { ErrorKind::Invalid }, text)
    })?;
    while source.next < source.status.end {
        let (_, bytes) = node.ask_in(epoch, address, Intent::Read(source.next), call)?;
        if bytes.is_empty() {
            let text = format!("{address} has deleted records that this node lacks");
            return Err(Error::new(ErrorKind::Gone, text).with_offset(source.next.get()));
        }
        node.store(&mut source, &bytes)?;
    }
    Ok(())
}
