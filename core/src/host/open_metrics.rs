//! Formats reports as OpenMetrics text. All functions are pure.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{
    DescriptorEncoder, EncodeCounterValue, EncodeGaugeValue, NoLabelSet, text,
};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;
use spanlog_engine::base::counters::FLUSH_LIMITS_US;
use spanlog_engine::maintenance::mover::MoveReport;
use spanlog_engine::maintenance::redundancy::{Protection, RedundancyReport};

use crate::cursor::{JobState, Lag};
use crate::host::report::{DirectoryReport, Metrics, TopicReport, Watermarks};
use crate::queue::QueueStat;
use crate::replication::{Replication, ReplicationState};

impl Metrics {
    /// Returns the metrics as OpenMetrics 1.0 text, which Prometheus can scrape. It omits the
    /// counters of the open store unless they are [those of the writer](Metrics::is_writer).
    #[must_use]
    pub fn metrics_text(&self) -> String {
        Report::Store(Box::new(self.clone())).into_text()
    }
}

impl QueueStat {
    /// Returns the statistics as OpenMetrics 1.0 text, which Prometheus can scrape.
    #[must_use]
    pub fn metrics_text(&self) -> String {
        Report::Queue(Box::new(self.clone())).into_text()
    }
}

/// Keeps the traits of prometheus-client out of the public API.
#[derive(Debug)]
enum Report {
    Store(Box<Metrics>),
    Queue(Box<QueueStat>),
}

impl Report {
    fn into_text(self) -> String {
        let mut registry = Registry::with_prefix("spanlog");
        registry.register_collector(Box::new(self));
        let mut output = String::new();
        text::encode(&mut output, &registry).expect("writing to a string does not fail");
        output
    }
}

impl Collector for Report {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let out = &mut Output(encoder);
        match self {
            Self::Store(metrics) => {
                write_log(out, metrics)?;
                if metrics.is_writer {
                    write_counters(out, metrics)?;
                    write_flushes(out, metrics)?;
                    write_disk_health(out, metrics)?;
                    write_moves(out, &metrics.moves)?;
                    metrics.replication.iter().try_for_each(|one| write_replication(out, one))?;
                }
                write_scrub(out, metrics)?;
                write_redundancy(out, &metrics.redundancy)?;
                write_lags(out, metrics)?;
                write_jobs(out, metrics)?;
                write_topics(out, &metrics.topics)?;
                write_disks(out, metrics)
            }
            Self::Queue(stat) => write_queue(out, stat),
        }
    }
}

fn write_log(out: &mut Output<'_>, metrics: &Metrics) -> fmt::Result {
    let Watermarks { start, flushed, indexed, appended } = metrics.watermarks;
    out.counter("appended_messages", "Messages ever appended.", metrics.appended_messages)?;
    out.counter("appended_bytes", "Bytes ever appended, with padding.", metrics.appended_bytes)?;
    out.gauge("log_bytes", "Length of the log.", appended.since(start))?;
    out.gauge("lost_messages", "Messages lost with their disks.", metrics.lost_messages)?;
    out.gauge("lost_bytes", "Bytes lost with their disks.", metrics.lost_bytes)?;
    out.gauge("offline_messages", "Messages in offline directories.", metrics.offline_messages)?;
    out.gauge("offline_bytes", "Bytes in offline directories.", metrics.offline_bytes)?;
    out.gauge("store_bytes", "Space that the files of the store take.", metrics.store_bytes)?;
    let files = metrics
        .files
        .kinds()
        .map(|(kind, value)| Sample { labels: vec![("kind", kind.to_owned())], value });
    out.gauges("file_bytes", "Space that the files take, by kind.", files.into())?;
    if let Some(capacity) = metrics.capacity_bytes {
        out.gauge("capacity_bytes", "Maximum space for the files of the store.", capacity)?;
    }
    if let Some(age_ms) = metrics.backup_age_ms {
        out.gauge("backup_age_seconds", "Age of the last complete backup.", age_ms / 1000)?;
    }
    out.gauge("unflushed_bytes", "Bytes that are not durable.", appended.since(flushed))?;
    out.gauge("unindexed_bytes", "Bytes that are not indexed.", appended.since(indexed))
}

fn write_counters(out: &mut Output<'_>, metrics: &Metrics) -> fmt::Result {
    out.gauge("full", "1 if the store is too full for appends.", metrics.is_full.into())?;
    out.gauge("poisoned", "1 if the store must be reopened.", metrics.is_poisoned.into())?;
    out.counter("refused_appends", "Appends that found no space.", metrics.refused_appends)?;
    out.counter("quota_refusals", "Appends above the quota of a topic.", metrics.quota_refusals)?;
    out.counter("read_messages", "Messages read or looked up.", metrics.read_messages)?;
    out.counter("read_bytes", "Bytes read or looked up.", metrics.read_bytes)?;
    out.counter("delivered_messages", "Deliveries by cursors.", metrics.delivered_messages)?;
    out.counter("delivered_bytes", "Bytes delivered by cursors.", metrics.delivered_bytes)?;
    out.counter("redelivered_messages", "Repeated deliveries.", metrics.redelivered_messages)?;
    out.counter("expired_messages", "Jobs whose time to live ended.", metrics.expired_messages)?;
    out.counter("dead_letters", "Messages moved to dead-letter topics.", metrics.dead_letters)
}

fn write_flushes(out: &mut Output<'_>, metrics: &Metrics) -> fmt::Result {
    let mut buckets = Vec::new();
    let mut total = 0_u64;
    for (&limit_us, &count) in FLUSH_LIMITS_US.iter().zip(&metrics.flush_buckets) {
        let limit = if limit_us == u64::MAX { f64::INFINITY } else { limit_us as f64 / 1e6 };
        // The encoder adds up the counts, which must not overflow.
        let count = count.min(u64::MAX - total);
        buckets.push((limit, count));
        total += count;
    }
    let seconds = metrics.flush_time_us as f64 / 1e6;
    out.0
        .encode_descriptor("flush_seconds", "Duration of flushes.", None, MetricType::Histogram)?
        .encode_histogram::<NoLabelSet>(seconds, total, &buckets, None)
}

fn write_moves(out: &mut Output<'_>, moves: &MoveReport) -> fmt::Result {
    out.counter("moved_bytes", "Bytes moved between directories.", moves.moved_bytes)?;
    out.gauge("move_remaining_bytes", "Bytes that wait to be moved.", moves.remaining_bytes)?;
    out.gauge("move_blocked", "1 if segments cannot be moved.", moves.blocked.is_some().into())
}

fn write_redundancy(out: &mut Output<'_>, report: &RedundancyReport) -> fmt::Result {
    let states = Protection::ALL.map(|state| Sample {
        labels: vec![("state", state.to_string())],
        value: u64::from(state == report.protection),
    });
    out.gauges("protection", "1 for the state of the redundancy.", states.into())?;
    if let Some(time_ms) = report.remaining_ms {
        out.gauge("rebuild_remaining_seconds", "Time until all is on two disks.", time_ms / 1000)?;
    }
    out.gauge("rebuild_remaining_bytes", "Bytes that lack a second copy.", report.remaining_bytes)
}

fn write_scrub(out: &mut Output<'_>, metrics: &Metrics) -> fmt::Result {
    let scrub = &metrics.scrub;
    if let Some(age_ms) = scrub.age_ms {
        out.gauge("scrub_age_seconds", "Time since the last complete scrub.", age_ms / 1000)?;
    }
    if let Some(interval_ms) = scrub.interval_ms {
        out.gauge("scrub_interval_seconds", "The option scrub_interval.", interval_ms / 1000)?;
    }
    if metrics.is_writer {
        out.counter("index_repairs", "Repairs of corrupt indexes.", scrub.index_repairs)?;
    }
    out.gauge("scrub_remaining_bytes", "Bytes that wait to be scrubbed.", scrub.remaining_bytes)?;
    out.gauge("scrub_skipped_bytes", "Bytes that the last scrub has skipped.", scrub.skipped_bytes)
}

fn write_replication(out: &mut Output<'_>, report: &Replication) -> fmt::Result {
    use ReplicationState::{Diverged, Following, Leading, Waiting};
    let states = [Leading, Following, Waiting, Diverged].map(|state| Sample {
        labels: vec![("state", state.to_string())],
        value: u64::from(state == report.state),
    });
    out.gauges("replication_state", "1 for the state of the node.", states.into())?;
    out.gauge("replication_epoch", "The latest epoch that the node knows.", report.epoch)?;
    let connected = || report.followers.iter().filter(|follower| follower.is_connected);
    let lags = connected().map(|follower| report.flushed.since(follower.position));
    let lag = lags.chain(report.leader_end.map(|end| end.since(report.flushed))).max();
    let help = "Bytes that the node lacks, or at a leader its slowest follower.";
    out.gauge("replication_lag_bytes", help, lag.unwrap_or(0))?;
    let in_sync = connected().filter(|follower| follower.is_in_sync).count();
    let counts = [(true, in_sync), (false, report.followers.len() - in_sync)];
    let counts = counts.map(|(is_in_sync, count)| Sample {
        labels: vec![("in_sync", is_in_sync.to_string())],
        value: count as u64,
    });
    out.gauges("replication_followers", "Followers that are connected or awaited.", counts.into())?;
    out.gauge("replication_min_followers", "The option min_followers.", report.min_followers.into())
}

fn write_lags(out: &mut Output<'_>, metrics: &Metrics) -> fmt::Result {
    let age = |lag: Lag| lag.age_ms.unwrap_or(0) as f64 / 1e3;
    let messages = per_cursor(metrics, |lag| lag.messages);
    let bytes = per_cursor(metrics, |lag| lag.bytes);
    out.gauges("lag_messages", "Unacknowledged messages.", messages)?;
    out.gauges("lag_bytes", "Length of unacknowledged messages.", bytes)?;
    out.gauges("lag_seconds", "Age of the oldest unacknowledged message.", per_cursor(metrics, age))
}

fn write_jobs(out: &mut Output<'_>, metrics: &Metrics) -> fmt::Result {
    let samples = metrics.cursors.iter().flat_map(|cursor| {
        JobState::ALL.map(|state| Sample {
            labels: vec![
                ("topic", cursor.topic.clone()),
                ("cursor", cursor.name.clone()),
                ("state", state.to_string()),
            ],
            value: cursor.counts.of(state),
        })
    });
    out.gauges("jobs", "Jobs that are ready, running, delayed or dead.", samples.collect())
}

fn per_cursor<T>(metrics: &Metrics, value: fn(Lag) -> T) -> Vec<Sample<T>> {
    let samples = metrics.cursors.iter().map(|cursor| Sample {
        labels: vec![("topic", cursor.topic.clone()), ("cursor", cursor.name.clone())],
        value: value(cursor.lag),
    });
    samples.collect()
}

fn write_topics(out: &mut Output<'_>, topics: &[TopicReport]) -> fmt::Result {
    let mut write = |name, help, value: fn(&TopicReport) -> Option<u64>| {
        let samples = topics.iter().filter_map(|topic| {
            Some(Sample { labels: vec![("topic", topic.topic.clone())], value: value(topic)? })
        });
        out.gauges(name, help, samples.collect())
    };
    write("topic_bytes", "Length of the messages of a large topic.", |one| Some(one.bytes))?;
    write("topic_held_bytes", "The part that cursors hold.", |one| Some(one.held_bytes))?;
    write("topic_parked_bytes", "The part that is delayed or prepared.", |one| {
        Some(one.parked_bytes)
    })?;
    write("topic_counted_bytes", "The part that counts against its quota.", |one| {
        one.quota_bytes.and(Some(one.counted_bytes))
    })?;
    write("topic_quota_bytes", "The quota of the topic.", |one| one.quota_bytes)
}

fn write_disks(out: &mut Output<'_>, metrics: &Metrics) -> fmt::Result {
    let used = per_directory(metrics, |directory| directory.used_bytes);
    let available = per_directory(metrics, |directory| directory.available_bytes);
    let segments = per_directory(metrics, |directory| Some(directory.segment_bytes));
    let online = per_directory(metrics, |directory| Some(directory.offline.is_none().into()));
    out.gauges("disk_used_bytes", "Used space of the disk.", used)?;
    out.gauges("disk_available_bytes", "Free space of the disk.", available)?;
    let root = &metrics.root_disk;
    if let Some((used, available)) = root.used_bytes.zip(root.available_bytes) {
        out.gauge("root_disk_used_bytes", "Used space of the disk of the root.", used)?;
        out.gauge("root_disk_available_bytes", "Free space of the disk of the root.", available)?;
    }
    out.gauges("directory_bytes", "Space that the segments take.", segments)?;
    out.gauges("directory_online", "1 if the directory is online.", online)
}

fn write_disk_health(out: &mut Output<'_>, metrics: &Metrics) -> fmt::Result {
    let reads = per_disk(metrics, |disk| disk.read_errors);
    let writes = per_disk(metrics, |disk| disk.write_errors);
    let flushes = per_disk(metrics, |disk| disk.flushes);
    let seconds = per_disk(metrics, |disk| disk.flush_time_us as f64 / 1e6);
    let slow = per_directory(metrics, |directory| Some(directory.slow.is_some().into()));
    out.counters("disk_read_errors", "Reads that the disk has failed.", reads)?;
    out.counters("disk_write_errors", "Writes and flushes that the disk has failed.", writes)?;
    out.counters("disk_flushes", "Flushes of files on the disk.", flushes)?;
    out.counters("disk_flush_seconds", "Total duration of these flushes.", seconds)?;
    out.gauges("directory_slow", "1 if its disk is much slower than the others.", slow)?;
    let damaged = per_directory(metrics, |directory| {
        Some(directory.damaged.iter().map(|one| one.range.end.since(one.range.start)).sum())
    });
    out.gauges("directory_damaged_bytes", "Records that are corrupt or unreadable.", damaged)?;
    out.gauge("root_online", "1 if the root is online.", metrics.root_disk.offline.is_none().into())
}

/// Returns a sample for each directory, and one for the root.
fn per_disk<T>(metrics: &Metrics, value: fn(&DirectoryReport) -> T) -> Vec<Sample<T>> {
    let disks = metrics.directories.iter().chain([&metrics.root_disk]);
    disks.map(|disk| directory_sample(disk, value(disk))).collect()
}

fn directory_sample<T>(directory: &DirectoryReport, value: T) -> Sample<T> {
    Sample { labels: vec![("directory", directory.path.to_string_lossy().into_owned())], value }
}

/// Omits the directories for which `value` returns `None`.
fn per_directory(
    metrics: &Metrics,
    value: fn(&DirectoryReport) -> Option<u64>,
) -> Vec<Sample<u64>> {
    let directories = metrics.directories.iter();
    directories.filter_map(|one| Some(directory_sample(one, value(one)?))).collect()
}

fn write_queue(out: &mut Output<'_>, stat: &QueueStat) -> fmt::Result {
    let unflushed = stat.end.since(stat.flushed);
    let capacity = stat.capacity_segments.saturating_mul(stat.segment_size);
    let lags = stat.readers.iter().map(|reader| Sample {
        labels: vec![("reader", reader.name.clone())],
        value: reader.records,
    });
    out.counter("queue_pushed_records", "Records ever pushed.", stat.pushed)?;
    out.counter("queue_pushed_bytes", "Bytes ever pushed, with headers.", stat.end.get())?;
    out.counter("queue_dropped_records", "Records dropped by a full queue.", stat.dropped)?;
    out.gauge("queue_records", "Records kept.", stat.records)?;
    out.gauge("queue_bytes", "Length of the records kept.", stat.bytes)?;
    out.gauge("queue_unflushed_bytes", "Bytes that are not durable.", unflushed)?;
    out.gauge("queue_capacity_bytes", "Maximum length of the segment files.", capacity)?;
    out.gauges("queue_lag_records", "Unacknowledged records.", lags.collect())
}

/// One value of a metric, and the names and values of its labels.
struct Sample<T> {
    labels: Vec<(&'static str, String)>,
    value: T,
}

/// Writes a whole metric with each call.
struct Output<'a>(DescriptorEncoder<'a>);

impl Output<'_> {
    fn counter(&mut self, name: &str, help: &str, value: u64) -> fmt::Result {
        let mut metric = self.0.encode_descriptor(name, help, None, MetricType::Counter)?;
        metric.encode_counter::<NoLabelSet, _, u64>(&value, None)
    }

    fn counters<T: EncodeCounterValue>(
        &mut self,
        name: &str,
        help: &str,
        samples: Vec<Sample<T>>,
    ) -> fmt::Result {
        let mut metric = self.0.encode_descriptor(name, help, None, MetricType::Counter)?;
        for sample in samples {
            let mut series = metric.encode_family(&sample.labels)?;
            series.encode_counter::<NoLabelSet, _, u64>(&sample.value, None)?;
        }
        Ok(())
    }

    fn gauge(&mut self, name: &str, help: &str, value: u64) -> fmt::Result {
        self.0.encode_descriptor(name, help, None, MetricType::Gauge)?.encode_gauge(&value)
    }

    fn gauges<T: EncodeGaugeValue>(
        &mut self,
        name: &str,
        help: &str,
        samples: Vec<Sample<T>>,
    ) -> fmt::Result {
        let mut metric = self.0.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for sample in samples {
            metric.encode_family(&sample.labels)?.encode_gauge(&sample.value)?;
        }
        Ok(())
    }
}
