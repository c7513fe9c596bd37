//! `spanlog rocketmq hand-over`: prepares a store for a RocketMQ broker.

use std::path::Path;

use serde_json::json;
use spanlog::internal::MOVED_TOPIC;
use spanlog::jobs::JobState;
use spanlog::repair::Verification;
use spanlog::report::CursorReport;
use spanlog::{Error, ErrorKind, Store};
use spanlog_args::broker::topics::{self, Topics};
use spanlog_args::broker::{self, Object};
use spanlog_args::conf::{Conf, INDEX_ENTRIES, INDEX_SLOTS};
use spanlog_args::failure::Outcome;
use spanlog_args::store::Target;

use crate::opening::Open;
use crate::output::{Output, counted};
use crate::rocketmq::offsets::{self, Offsets};
use crate::rocketmq::settings::{self, Setting};
use crate::verify::run_steps;

/// The end of the help.
pub const AFTER_HELP: &str = "\
Examples:
  spanlog rocketmq hand-over --root /data/log >> broker.conf
  spanlog rocketmq hand-over --conf broker.conf

The command adds the missing topics and queues to config/topics.json, advances the offsets in
config/consumerOffset.json to those of the cursors, and tells the broker which delayed messages are
still to be delivered. It never removes a topic or moves an offset back, so it can be repeated. Then
it completes the key index, verifies the store, and prints the lines that broker.conf needs.

With --conf, it checks that a broker with this file would load the store, and rebuilds the key
index if the broker expects another size. No other process may have the store open.

Exit code: 0 if a broker can start, 3 if it would not load the store or refuse a topic, 9 if the
store is open, 11 if it is damaged; see `spanlog --help` for others.

In JSON the output is one object: settings (the keys and values for broker.conf), changed_topics,
changed_offsets (the number of cursors).";

/// Runs `spanlog rocketmq hand-over`.
pub fn run(mut target: Target, output: &mut Output) -> Outcome<()> {
    // Without background threads, nothing is delivered or deleted.
    target.options.background = false;
    target.options.deliver = true;
    let conf = target.conf.take().map(with_index_size);
    if let Some(Conf { options, .. }) = &conf {
        target.options.index_slots = target.options.index_slots.or(options.index_slots);
        target.options.index_entries = target.options.index_entries.or(options.index_entries);
    }
    // A broker looks keys up in the index, unless its configuration says otherwise.
    let has_index = target.options.key_index;
    target.options = target.options.key_index(has_index);
    let store = target.open_existing(output)?;
    let (settings, conf) = check(&store, conf)?;
    let (topics, offsets) = write_files(&store)?;
    // Not earlier, because the hand-over removes that of the reserve.
    settings::warn_of_subdirectories(&store, &conf)?;
    store.close()?;
    verify(&store, output)?;
    if output.is_json() {
        let settings: Object =
            settings.into_iter().map(|row| (row.0.into(), row.1.into())).collect();
        let report =
            json!({"settings": settings, "changed_topics": topics, "changed_offsets": offsets});
        return output.object(&report);
    }
    let topics = counted(topics as u64, "topic");
    let offsets = counted(offsets as u64, "cursor");
    output.line(format_args!("# spanlog updated {topics} and the offsets of {offsets}"))?;
    output.bytes(settings::to_text(&settings).as_bytes())
}

/// A broker uses its default size even if the existing index has another.
fn with_index_size(mut conf: Conf) -> Conf {
    conf.options.index_slots.get_or_insert(INDEX_SLOTS);
    conf.options.index_entries.get_or_insert(INDEX_ENTRIES);
    conf
}

/// Returns the settings that a broker needs, and its configuration. Without `conf`, checks these
/// settings, because the format cannot express every path.
fn check(store: &Store, conf: Option<Conf>) -> Outcome<(Vec<Setting>, Conf)> {
    let directories = store.inspect()?.directories;
    let settings = settings::required(store, &directories)?;
    let printed = || Conf::parse(settings::to_text(&settings).as_bytes(), Path::new("broker.conf"));
    let conf = conf.map_or_else(printed, Ok)?;
    let mut reasons = settings::mismatches(store, &directories, &conf);
    reasons.extend(settings::refused_files(store, &conf)?);
    reasons.extend(settings::refused_topics(store)?);
    reasons.extend(moved_jobs(store)?);
    if reasons.is_empty() {
        return Ok((settings, conf));
    }
    let text = format!("a broker cannot use the store: {}", reasons.join("; "));
    Err(Error::new(ErrorKind::Invalid, text).at(store.root()).into())
}

/// Names the cursors with jobs or dead letters that cleaning has moved. These are no longer in
/// their topics, so a broker would never deliver them.
fn moved_jobs(store: &Store) -> Outcome<Vec<String>> {
    let mut reasons = Vec::new();
    if store.bounds(MOVED_TOPIC, 0)?.is_none_or(|copies| copies.min == copies.max) {
        return Ok(reasons);
    }
    let start = store.watermarks()?.start;
    for CursorReport { topic, name, hold_bytes, queues, .. } in store.cursors()? {
        if hold_bytes == Some(0) {
            continue;
        }
        let has_jobs = queues
            .iter()
            .any(|queue| queue.acknowledged < queue.bounds.min && queue.lag.messages > 0);
        let letters = store.jobs(&topic, &name, JobState::Dead, 1)?;
        if has_jobs || letters.iter().any(|letter| letter.position < start) {
            reasons.push(format!(
                "cursor {name} of topic {topic} has jobs or dead letters that were moved out of \
                 their topic: finish or purge them, or send the letters back"
            ));
        }
    }
    Ok(reasons)
}

/// Returns the numbers of changed topics and cursors. The lock of the store keeps a broker from
/// starting in the meantime.
fn write_files(store: &Store) -> Outcome<(usize, usize)> {
    let topics = Topics::of(store)?;
    let offsets = Offsets::of(store)?;
    store.hand_over()?;
    store.wait_indexed()?;
    store.wait_keys_indexed()?;
    if topics.changed > 0 {
        broker::write(store, topics::FILE, &topics.content)?;
    }
    if offsets.changed > 0 {
        broker::write(store, offsets::FILE, &offsets.content)?;
    }
    Ok((topics.changed, offsets.changed))
}

/// Verifies the closed store. A broker would delete everything after a corrupt record.
fn verify(store: &Store, output: &Output) -> Outcome<()> {
    let mut verification = Verification::new(store.root(), &store.options())?;
    run_steps(&mut verification, output)?;
    let report = verification.report();
    let (kind, reason) = match report.findings.iter().find(|finding| finding.is_damage) {
        Some(finding) => (ErrorKind::Corrupt, finding.to_string()),
        None if !report.is_sound => (ErrorKind::Corrupt, "it is damaged".to_owned()),
        None if !report.was_closed => (ErrorKind::Io, "it was not closed cleanly".to_owned()),
        None => return Ok(()),
    };
    Err(Error::new(kind, format!("do not start a broker on the store: {reason}")).into())
}
