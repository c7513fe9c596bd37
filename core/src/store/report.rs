//! Collects the reports and the metrics of a store.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use spanlog_engine::directory::retention::{Directory, Usage};
use spanlog_engine::engine::backfill::backfill_bytes;
use spanlog_engine::engine::background::{file_space, index_bytes};
use spanlog_engine::engine::changes::JOURNAL_TOPIC;
use spanlog_engine::engine::damage::{report_damage, review_damage};
use spanlog_engine::engine::stand_ins::use_stand_ins;
use spanlog_engine::error::Result;
use spanlog_engine::files::segment::Segment;
use spanlog_engine::index::missing::Loss;
use spanlog_engine::maintenance::cleaner::DeletedSegment;
use spanlog_engine::maintenance::loss::{offline_positions, report_losses, why_still_needed};
use spanlog_engine::maintenance::scrub::report_scrub;
use spanlog_engine::read::MOVED_TOPIC;
use spanlog_engine::read::retry_reading;
use spanlog_engine::record::is_system_topic;

use crate::host::{DirectoryReport, Inspection, Metrics, QueueReport, SegmentReport, Watermarks};
use crate::store::LocalStore;

/// Returns true for the topics whose records are no messages of the user.
fn is_private(topic: &str) -> bool {
    matches!(topic, JOURNAL_TOPIC | MOVED_TOPIC)
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

impl LocalStore {
    pub(crate) fn watermarks(&self) -> Result<Watermarks> {
        let engine = &self.engine;
        // Load them in this order, so that no watermark appears to be past one that it never
        // exceeds.
        let start = engine.log().start();
        let indexed = engine.indexed();
        let flushed = engine.log().flushed();
        Ok(Watermarks { start, flushed, indexed, appended: engine.log().appended() })
    }

    pub(crate) fn disks(&self) -> Result<Vec<DirectoryReport>> {
        self.engine.check_open()?;
        self.engine.adopt_returned();
        self.engine.directories().probe_and_recover();
        use_stand_ins(&self.engine);
        review_damage(&self.engine);
        Ok(self.directory_reports())
    }

    pub(crate) fn segments(&self) -> Result<Vec<SegmentReport>> {
        let engine = &self.engine;
        let report = |segment: &Segment, deleted| SegmentReport {
            base: segment.base(),
            len_bytes: segment.len_bytes(),
            allocated_bytes: segment.allocated_bytes(),
            path: segment.path().to_owned(),
            last_store_ms: segment.last_store_ms(),
            held: segment.is_held(),
            deleted,
        };
        let in_use = self.cleaner.segments_in_use();
        let deleted = in_use.iter().map(|segment| report(segment, true));
        let snapshot = engine.log().snapshot();
        let kept = snapshot.segments().iter().map(|segment| report(segment, false));
        Ok(deleted.chain(kept).collect())
    }

    pub(crate) fn queues(&self) -> Result<Vec<QueueReport>> {
        // Like a read, the list includes what was appended before the call.
        self.engine.index_if_possible();
        Ok(self.readable_queues())
    }

    fn readable_queues(&self) -> Vec<QueueReport> {
        let mut readable = Vec::new();
        for report in self.indexed_queues() {
            if let Some(queue) = self.engine.queues().find(&report.topic, report.queue)
                && !queue.is_deleted()
                && !is_private(&report.topic)
            {
                readable.push(QueueReport { bounds: queue.bounds(), ..report });
            }
        }
        readable
    }

    pub(crate) fn topics(&self) -> Result<Vec<String>> {
        self.engine.check_open()?;
        let mut topics: Vec<_> = self.queues()?.into_iter().map(|queue| queue.topic).collect();
        topics.retain(|topic| !is_system_topic(topic));
        topics.dedup();
        Ok(topics)
    }

    pub(crate) fn deleted_segments(&self) -> Result<Vec<DeletedSegment>> {
        Ok(self.cleaner.deleted_segments())
    }

    pub(crate) fn losses(&self) -> Result<Vec<Loss>> {
        self.engine.check_open()?;
        self.engine.directories().probe();
        use_stand_ins(&self.engine);
        self.known_losses()
    }

    /// Returns the losses as of the last probe. Retention may delete files of the queues meanwhile.
    pub(super) fn known_losses(&self) -> Result<Vec<Loss>> {
        let engine = &self.engine;
        // The queues tell the messages, and no thread would add the latest ones to them.
        if !engine.options().background
            && engine.directories().drives().root_failure().is_none()
            && !offline_positions(engine).is_empty()
        {
            engine.index_if_possible();
        }
        retry_reading(|| report_losses(engine).inspect_err(|_| drop(self.refresh())))
    }

    pub(crate) fn inspect(&self) -> Result<Inspection> {
        let directories = self.disks()?;
        let mut refused = None;
        if self.engine.directories().is_full() {
            refused =
                Some(self.cleaner.explain(self.engine.directories().full_error()).to_string());
        }
        let files = file_space(&self.engine);
        Ok(Inspection {
            root: self.engine.root().to_owned(),
            was_clean: self.recovery.was_clean,
            watermarks: self.watermarks()?,
            segment_size: self.engine.directories().segment_len(),
            store_bytes: files.total_bytes(),
            files,
            capacity_bytes: self.capacity_bytes(),
            backup_age_ms: self.backup_age_ms(),
            index_bytes: index_bytes(&self.engine),
            root_disk: self.root_disk(),
            directories,
            segments: self.segments()?,
            queues: self.readable_queues(),
            offline: offline_positions(&self.engine),
            losses: self.unless_root_fails(self.known_losses())?,
            scrub: report_scrub(&self.engine),
            redundancy: self.mover.report_redundancy(),
            backfill_bytes: backfill_bytes(&self.engine),
            maps: self.engine.budget().in_use(),
            refused: self.engine.log().status().missing_end().map(str::to_owned).or(refused),
            unfreed: self.cleaner.describe_unfreed(),
            poisoned: self.poisoned(),
            journal_damage: self.journal.damage(),
        })
    }

    pub(crate) fn metrics(&self) -> Result<Metrics> {
        self.engine.check_open()?;
        let directories = self.disks()?;
        let cursors = self.unless_root_fails(self.cursors())?;
        let engine = &self.engine;
        let counters = engine.log().counters();
        let get = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let flush_buckets: Vec<_> = counters.flush_buckets.iter().map(get).collect();
        let queues = engine.queues().all().into_iter().filter(|queue| !is_private(queue.topic()));
        let ends = queues.map(|queue| queue.next());
        let losses = self.unless_root_fails(self.known_losses())?;
        let (offline, lost): (Vec<&Loss>, Vec<&Loss>) =
            losses.iter().partition(|loss| loss.is_offline);
        let files = file_space(engine);
        Ok(Metrics {
            is_writer: !engine.options().read_only,
            is_full: engine.is_full(),
            is_poisoned: self.poisoned().is_some(),
            store_bytes: files.total_bytes(),
            files,
            capacity_bytes: self.capacity_bytes(),
            backup_age_ms: self.backup_age_ms(),
            appended_messages: ends.fold(0, u64::saturating_add),
            appended_bytes: engine.log().appended().get(),
            refused_appends: get(&counters.refused_appends),
            quota_refusals: get(&counters.quota_refusals),
            read_messages: get(&counters.read_messages),
            read_bytes: get(&counters.read_bytes),
            delivered_messages: get(&self.cursors.counters.delivered_messages),
            delivered_bytes: get(&self.cursors.counters.delivered_bytes),
            redelivered_messages: get(&self.cursors.counters.redelivered_messages),
            dead_letters: get(&self.cursors.counters.dead_letters),
            expired_messages: get(&self.cursors.counters.expired_messages),
            lost_messages: lost.iter().map(|loss| loss.messages).sum(),
            lost_bytes: lost.iter().map(|loss| loss.bytes).sum(),
            offline_messages: offline.iter().map(|loss| loss.messages).sum(),
            offline_bytes: offline.iter().map(|loss| loss.bytes).sum(),
            flushes: flush_buckets.iter().sum(),
            flush_time_us: get(&counters.flush_time_us),
            flush_buckets,
            watermarks: self.watermarks()?,
            moves: self.mover.report(),
            scrub: report_scrub(engine),
            redundancy: self.mover.report_redundancy(),
            replication: if self.replica.is_replicated() {
                Some(self.replica.report()?)
            } else {
                None
            },
            cursors,
            directories,
            root_disk: self.root_disk(),
            topics: self.monitored_topics(),
        })
    }

    /// Omits a list that cannot be read while the root is offline or new. Monitoring must go on.
    fn unless_root_fails<T>(&self, list: Result<Vec<T>>) -> Result<Vec<T>> {
        match list {
            Err(error) if error.awaits_backfill() => Ok(Vec::new()),
            Err(_) if self.engine.directories().drives().root_failure().is_some() => Ok(Vec::new()),
            outcome => outcome,
        }
    }

    /// Returns why the store has to be reopened, if it has.
    fn poisoned(&self) -> Option<String> {
        let log = self.engine.log();
        if let Some(cause) = log.status().poison_cause() {
            return Some(cause.to_owned());
        }
        if log.saved().is_poisoned() {
            return Some("an earlier flush of the watermarks failed: reopen the store".to_owned());
        }
        self.engine.queues().check_flushable().err().map(|error| error.message().to_owned())
    }

    fn capacity_bytes(&self) -> Option<u64> {
        Some(self.engine.policy().capacity).filter(|&capacity| capacity > 0)
    }

    /// Like [`Self::queues`], but includes messages that were deleted with their topic.
    fn indexed_queues(&self) -> Vec<QueueReport> {
        let queues = self.engine.queues();
        let mut reports = Vec::new();
        for ((topic, queue), bounds) in queues.bounds() {
            let failure = queues.find(&topic, queue).and_then(|queue| queue.failure());
            reports.push(QueueReport { topic, queue, bounds, failure });
        }
        reports
    }

    fn root_disk(&self) -> DirectoryReport {
        let directories = self.engine.directories();
        let root = directories.all().pop().expect("the root comes last");
        self.directory_report(Directory { offline: directories.drives().root_failure(), ..root })
    }

    fn directory_reports(&self) -> Vec<DirectoryReport> {
        let directories = self.engine.directories().registry().directories;
        let copies = self.cursors.corrupt_copies();
        let mut reports = Vec::new();
        for directory in directories {
            let id = directory.id;
            let mut report = self.directory_report(directory);
            let here = copies.iter().filter(|(other, _)| *other == id);
            report.damaged.extend(here.map(|(_, damaged)| damaged.clone()));
            report.damaged.sort_by_key(|damaged| damaged.range.start);
            reports.push(report);
        }
        reports
    }

    fn directory_report(&self, directory: Directory) -> DirectoryReport {
        let snapshot = self.engine.log().snapshot();
        let held = snapshot.segments().iter().filter(|segment| segment.directory() == directory.id);
        let mirrors =
            snapshot.mirrors().iter().filter(|one| one.is_first() && snapshot.is_extra(one));
        let activity = self.engine.directories().drives().activity(&directory);
        DirectoryReport {
            still_needed: why_still_needed(&self.engine, &directory).map(str::to_owned),
            takes_segments: directory.takes_segments,
            is_readable: !directory.is_missing(),
            thresholds: directory.disk_thresholds(),
            segments: held.clone().count(),
            segment_bytes: held.map(|segment| segment.allocated_bytes()).sum(),
            mirrors: mirrors.filter(|mirror| mirror.file.directory() == directory.id).count(),
            path: directory.path,
            role: directory.role,
            device: directory.device,
            used_ratio: directory.usage.map(Usage::used_ratio),
            used_bytes: directory.usage.map(Usage::used_bytes),
            available_bytes: directory.usage.map(Usage::available_bytes),
            pressure: directory.pressure,
            offline: directory.offline,
            slow: directory.slow,
            read_errors: activity.read_errors,
            write_errors: activity.write_errors,
            flushes: activity.flushes,
            flush_time_us: micros(activity.flush_time),
            recent_flush_us: activity.recent_flush_time().map(micros),
            recent_error: activity.recent_error,
            damaged: report_damage(&self.engine, directory.id),
        }
    }
}
