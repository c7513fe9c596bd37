//! A follower forgets the deleted topics that its leader has forgotten
//! (`docs/design/replication.md`).
//!
//! **No record that begins a name again is stored before the earlier queue is gone**, with its
//! records, files and offsets. That depends on nothing but the record itself. The notices of a
//! leader only make the space come back.

use spanlog_engine::base::offsets::{NextOffsets, Position, QueueOffset};
use spanlog_engine::engine::changes::{JOURNAL_TOPIC, NOTICE_QUEUE};
use spanlog_engine::engine::deletions::records_end;
use spanlog_engine::error::Result;
use spanlog_engine::index::consume_queue::ConsumeQueue;
use spanlog_engine::record::{Content, MessageView, classify_structure, is_system_topic};

use crate::journal::{Deletions, decode_notice};
use crate::replication::acks::set_replicated;
use crate::replication::node::Node;

/// What a leader has sent about its log, with some records.
#[derive(Clone, Copy, Debug)]
pub struct LeaderLog {
    /// The records of forgotten queues that are before this position can be deleted.
    pub start: Position,
    pub acknowledged: Position,
}

/// Forgets the queues that the first of these valid `records` requires, and returns the length of
/// those that may be stored now. They begin at `start`, the end of the log.
pub fn forget_before(
    node: &Node,
    leader: LeaderLog,
    start: Position,
    records: &[u8],
) -> Result<usize> {
    let leader = LeaderLog { start: leader.start.max(node.engine.log().start()), ..leader };
    let mut len = 0;
    while let Content::Record(view) = classify_structure(&records[len..], start.get() + len as u64)
    {
        let is_notice = view.queue() == NOTICE_QUEUE && view.topic() == JOURNAL_TOPIC;
        if is_notice || begins_again(node, leader, &view)? {
            // The earlier records may have ended or moved what keeps the old segments.
            if len > 0 {
                break;
            }
            if is_notice {
                obey_notice(node, leader, &view);
            } else {
                forget_earlier(node, leader, &view)?;
            }
        }
        len += view.size() as usize;
    }
    assert!(len > 0, "the caller has checked the records");
    Ok(len)
}

/// Forgets the queues that end after the `offsets` at which an empty log continues.
pub fn forget_skipped(node: &Node, offsets: &NextOffsets) -> Result<()> {
    let mut lowered = NextOffsets::new();
    for queue in node.engine.queues().all() {
        let name = (queue.topic().to_owned(), queue.id());
        let offset = offsets.get(&name).copied().unwrap_or_default();
        if offset.get() < queue.next() && may_be_forgotten(node, &queue) {
            lowered.insert(name, offset);
        }
    }
    reset_queues(node, &lowered)?;
    node.journal.drop_outdated_deletions()
}

fn may_be_forgotten(node: &Node, queue: &ConsumeQueue) -> bool {
    queue.had_messages()
        && !is_system_topic(queue.topic())
        && !node.engine.queues().is_batch_topic(queue.topic())
}

/// Returns true if the record belongs to a later use of its name than the queue of this store.
fn begins_again(node: &Node, leader: LeaderLog, view: &MessageView<'_>) -> Result<bool> {
    if !view.has_index_entry() {
        return Ok(false);
    }
    let engine = &node.engine;
    let offset = view.queue_offset().get();
    // The earlier records are in segments that the leader has deleted.
    if offset == 0 && engine.indexed() < leader.start {
        acknowledge(node, leader)?;
        engine.index_to(leader.start)?;
    }
    let Some(queue) = engine.queues().find(view.topic(), view.queue()) else { return Ok(false) };
    if offset >= queue.next() || !may_be_forgotten(node, &queue) {
        return Ok(false);
    }
    // A follower that has started again may have skipped offset 0.
    Ok(offset == 0 || records_end(engine, &queue)? <= engine.log().start())
}

fn obey_notice(node: &Node, leader: LeaderLog, notice: &MessageView<'_>) {
    let ends = decode_notice(notice.stored_body());
    if let Err(error) = forget(node, leader, ends, QueueOffset::ZERO) {
        log::warn!("keeping the names of deleted topics: {error}");
    }
}

/// Forgets the queue whose name begins again with this record. If a leader has the earlier records
/// too, RocketMQ has created the topic again, and the queue stays as it does there.
fn forget_earlier(node: &Node, leader: LeaderLog, view: &MessageView<'_>) -> Result<()> {
    let ends = Deletions::from([((view.topic().to_owned(), view.queue()), u64::MAX)]);
    forget(node, leader, ends, view.queue_offset())
}

/// Makes the stored records visible, as far as the leader knows them to be acknowledged.
fn acknowledge(node: &Node, leader: LeaderLog) -> Result<()> {
    let log = node.engine.log();
    log.flush_to(log.appended())?;
    set_replicated(&node.engine, leader.acknowledged.min(log.flushed()));
    Ok(())
}

/// Forgets the queues that have not passed their `ends`, and have no records in the leader's log.
/// Their names continue at `next`.
fn forget(node: &Node, leader: LeaderLog, ends: Deletions, next: QueueOffset) -> Result<()> {
    let engine = &node.engine;
    acknowledge(node, leader)?;
    engine.index_appended()?;
    if node.journal.is_usable() {
        node.journal.follow()?;
    }
    let mut offsets = NextOffsets::new();
    let mut start = engine.log().start();
    for (name, end) in ends {
        let Some(queue) = engine.queues().find(&name.0, name.1) else { continue };
        if !may_be_forgotten(node, &queue) || end < queue.next() {
            continue;
        }
        let records_end = records_end(engine, &queue)?;
        if records_end <= leader.start {
            // No further, because jobs of later segments may have moved to records still to come.
            start = start.max(records_end);
            offsets.insert(name, next);
        }
    }
    if engine.log().start() < start {
        node.grants.raise_start(start);
        node.cleaner.follow_trim(start)?;
    }
    reset_queues(node, &offsets)
}

fn reset_queues(node: &Node, offsets: &NextOffsets) -> Result<()> {
    if offsets.is_empty() {
        return Ok(());
    }
    // Cleaning could otherwise give a queue the first offset that it had before.
    node.cleaner.between_deletions(|| node.journal.reset_queues(offsets))
}
