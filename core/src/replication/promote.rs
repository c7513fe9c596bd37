//! Promotion: the view change of Viewstamped Replication (Liskov and Cowling, 2012), started by a
//! caller and with the quorums of Flexible Paxos (Howard et al., 2016).
//!
//! An acknowledged record is on the leader and on `min_followers` other nodes. If no more than
//! `min_followers` nodes are missing, one of those that promise the new epoch has it. That node
//! also belongs to every quorum that an old leader needs for further acknowledgements.

use spanlog_engine::error::{Error, ErrorKind, Result};

use crate::replication::follow::Upstream;
use crate::replication::membership::Epoch;
use crate::replication::node::{Node, check_promised, lower_minimum};
use crate::replication::protocol::{Call, Intent, Status};
use crate::replication::report::ReplicationState;

/// The peers that have answered, with their addresses.
type Answers<'a> = Vec<(&'a String, Status)>;

/// See [`Store::promote`](crate::Store::promote).
pub fn promote(node: &Node, call: &mut Call<'_>, force: bool) -> Result<()> {
    if node.state.lock().member.node == 0 {
        return Ok(());
    }
    // A promotion that cannot succeed must not depose a working leader.
    let mut failures = Vec::new();
    let mut asked = ask_all(node, &node.options.peers, Intent::Ask, call, &mut failures);
    if node.is_leading() {
        return Ok(());
    }
    let known = with_local(node, &asked)?;
    let is_first = known.iter().all(|status| status.member.epochs.is_empty());
    let limit = if force { None } else { missing_limit(node, &known, is_first)? };
    let check = |answers: &Answers<'_>, failures: &[String]| match limit {
        Some(limit) => check_quorum(node, &with_local(node, answers)?, failures, is_first, limit),
        None => Ok(()),
    };
    check(&asked, &failures)?;
    let addresses: Vec<_> = asked.iter().map(|(address, _)| *address).collect();
    // A peer that was asked before this node learned of a later epoch cannot be read yet.
    let promised = node.state.lock().member.promised;
    asked.retain(|(_, status)| status.member.promised == promised);
    find_source(node, asked, call, force)?;

    let epoch = node.promise_next(&mut node.state.lock())?;
    let intent = if is_first { Intent::Found } else { Intent::Ask };
    let promised = ask_all(node, addresses, intent, call, &mut failures);
    check_promised(&node.state.lock(), epoch)?;
    check(&promised, &failures)?;
    if let Some((address, status)) = find_source(node, promised, call, force)? {
        catch_up(node, epoch, node.attach(address, status, call)?, call)?;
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
    let local_id = node.state.lock().member.node;
    for address in addresses {
        match node.ask(address, intent, call) {
            Ok((status, _)) if status.member.node == local_id => {}
            Ok((status, _)) => answers.push((address, status)),
            Err(error) => failures.push(format!("{address}: {error}")),
        }
    }
    answers
}

fn with_local(node: &Node, answers: &Answers<'_>) -> Result<Vec<Status>> {
    let local = node.status(&node.state.lock())?;
    Ok(answers.iter().map(|(_, status)| status.clone()).chain([local]).collect())
}

/// Returns how many nodes may be missing, or `None` if no append has waited for followers.
fn missing_limit(node: &Node, nodes: &[Status], is_first: bool) -> Result<Option<usize>> {
    let options = &node.options;
    let counts = nodes.iter().map(|status| status.member.min_followers).filter(|&count| count > 0);
    match counts.min() {
        // Otherwise both sides of a partition could found a group, and the two would never merge.
        _ if is_first => Ok(Some(0)),
        Some(count) if count > options.min_followers => {
            Err(Error::new(ErrorKind::Invalid, lower_minimum(options, count)))
        }
        Some(count) => Ok(Some(count as usize)),
        // The option may have been raised while these nodes were offline.
        None => Ok((options.min_followers > 0).then_some(1)),
    }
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
    let new = nodes.iter().filter(|status| !status.member.is_complete && !is_first).count();
    let text = match failures.len() + new {
        _ if node.options.peers.is_empty() && !is_first => {
            "cannot promote without force: the option peers is not set".to_owned()
        }
        missing if missing <= limit => return Ok(()),
        _ if is_first => "the first promotion needs all nodes".to_owned(),
        _ => format!(
            "cannot promote without force, which can lose messages (unreachable nodes: {}, new \
             nodes: {new})",
            failures.len()
        ),
    };
    let text = [&[text], failures].concat().join("; ");
    Err(Error::new(ErrorKind::Offline, text).with_limit(limit as u64))
}

/// Returns the most advanced peer if it is ahead of this node. Fails if its log does not continue
/// this one; `force` ignores such peers.
fn find_source<'a>(
    node: &Node,
    mut answers: Answers<'a>,
    call: &mut Call<'_>,
    force: bool,
) -> Result<Option<(&'a String, Status)>> {
    let local_progress = node.status(&node.state.lock())?.progress();
    answers.sort_by_key(|(_, status)| status.progress());
    while let Some((address, status)) =
        answers.pop_if(|(_, status)| status.progress() > local_progress)
    {
        match node.compare(address, &status, call)? {
            None => return Ok(Some((address, status))),
            Some(_) if force => {}
            Some((report, _)) => {
                let text = format!(
                    "{address} has a more advanced log that does not continue this one ({}): \
                     promote that node to keep its log, or this one with force",
                    report.problem.unwrap_or_default()
                );
                let is_behind = report.state == ReplicationState::Behind;
                let kind = if is_behind { ErrorKind::Gone } else { ErrorKind::Invalid };
                return Err(Error::new(kind, text));
            }
        }
    }
    Ok(None)
}

/// Copies what `source` has more.
fn catch_up(node: &Node, epoch: Epoch, mut source: Upstream, call: &mut Call<'_>) -> Result<()> {
    while source.next < source.status.end {
        let (_, bytes) = node.ask_in(epoch, &source.address, Intent::Read(source.next), call)?;
        if bytes.is_empty() {
            let text = format!("{} has deleted records that this node lacks", source.address);
            return Err(Error::new(ErrorKind::Gone, text).with_offset(source.next.get()));
        }
        node.store(&mut source, &bytes)?;
    }
    Ok(())
}
