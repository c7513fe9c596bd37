//! Finds a log with all acknowledged records when no member can simply take over.

use std::cmp::Reverse;

use crate::doubt::{OUTDATED, is_outdated, lacks_answers};
use crate::keys::{Group, Node, View};

/// Returns true if the registered nodes have all acknowledged records, given that the caller, which
/// is not registered, has a wrong disk. Either a member has not restarted, or one of
/// `min_followers` others is right.
pub fn has_whole_log(view: &View, group: &Group) -> bool {
    if is_outdated(view, group) {
        return false;
    }
    let is_valid = |node: &Node| {
        node.can_lead && node.group_id == group.group_id && node.progress >= Some(group.floor)
    };
    let valid = view.members(group).filter(|(_, node)| is_valid(node)).count();
    view.heirs(group).next().is_some() || valid >= group.min_followers.max(1) as usize
}

/// Returns true if no member can take over, and one has stopped or restarted. The leader waits for
/// its old incarnation, so the acknowledged part of the log cannot grow during the election.
pub fn needs_election(view: &View, group: &Group) -> bool {
    let has_restarted = view.members(group).any(|(member, node)| node.incarnation != member);
    view.heirs(group).next().is_none() && (has_restarted || !group.stopped.is_empty())
}

/// Returns the winner of an election, or the reason why there is none. A restarted member may have
/// a wrong disk, but one of `min_followers + 1` members has all acknowledged records.
pub fn elect<'a>(view: &'a View, group: &Group) -> Result<&'a String, String> {
    if is_outdated(view, group) {
        return Err(OUTDATED.to_owned());
    }
    let is_valid = |node: &Node| match node.group_id {
        // A first leader that has ended before it had saved its group.
        0 => node.progress == Some(group.floor),
        id => id == group.group_id && node.progress >= Some(group.floor),
    };
    let winner = best(view, is_valid);
    let longest = winner.and_then(|winner| view.nodes[winner].progress);
    let saved = view.nodes.values().filter_map(|node| node.stopped);
    let saved = saved.filter(|(stopped, _)| group.in_sync.values().any(|member| member == stopped));
    let mut ends = group.stopped.values().copied().chain(saved.map(|(_, end)| end));
    if let Some(winner) = winner
        && ends.any(|end| Some(end) <= longest)
    {
        return Ok(winner);
    }
    // A longer log that cannot lead may be the only right one, so it does not count.
    let is_longer = |node: &Node| {
        winner.is_some() && node.progress > longest && node.group_id == group.group_id
    };
    let members = view.members(group).map(|(_, node)| node);
    let voters: Vec<&Node> = members.filter(|node| !is_longer(node)).collect();
    if !group.is_quorum(voters.len()) && voters.len() < group.in_sync.len() {
        let names: Vec<&str> = group.in_sync.keys().map(String::as_str).collect();
        let needed = names.len().min(group.min_followers as usize + 1);
        return Err(format!("an election needs {needed} of the nodes {}", names.join(", ")));
    }
    // Otherwise too many disks are wrong, or strangers have taken the names of the members.
    let has_right_voter = voters.iter().any(|node| is_valid(node));
    let may_have_acknowledged = group.is_quorum(group.in_sync.len());
    let winner = winner.filter(|_| has_right_voter || !may_have_acknowledged);
    winner.ok_or_else(|| "no node is known to have all acknowledged messages".to_owned())
}

/// Returns the valid node with the greatest log, once all nodes have published theirs.
pub fn best(view: &View, is_valid: impl Fn(&Node) -> bool) -> Option<&String> {
    if view.nodes.values().any(|node| node.progress.is_none()) {
        return None;
    }
    let valid = view.nodes.iter().filter(|(_, node)| node.can_lead && is_valid(node));
    let rank = |node: &Node| (node.progress, Reverse(takeover_cost(view, node)));
    valid.max_by_key(|(_, node)| rank(node)).map(|(name, _)| name)
}

/// Returns what it would cost to leave a takeover to `node`. The worst is to wait for a failed one.
pub fn takeover_cost(view: &View, node: &Node) -> impl Ord + use<> {
    (lacks_answers(view, node), node.cost())
}
