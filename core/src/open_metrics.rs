//! Formats reports as OpenMetrics text. All functions are pure.

use std::fmt::Display;

use spanlog_engine::base::counters::FLUSH_LIMITS_US;

use crate::cursor::{CursorReport, Lag};
use crate::queue::{QueueStat, ReaderStat};
use crate::store::{DirectoryReport, Metrics, Watermarks};

/// The last line of the text.
const END: &str = "# EOF\n";

impl Metrics {
    /// Returns the metrics as OpenMetrics 1.0 text, which Prometheus can scrape. It omits the
    /// counters of the open store unless they are [those of the writer](Metrics::is_writer).
    #[must_use]
    pub fn metrics_text(&self) -> String {
        let counters = if self.is_writer { self.counters() } else { String::new() };
        self.log() + &counters + &self.lags() + &self.disks() + END
    }

    fn log(&self) -> String {
        let Watermarks { start, flushed, indexed, appended } = self.watermarks;
        [
            counter("appended_messages", "Messages ever appended.", self.appended_messages),
            counter("appended_bytes", "Bytes ever appended, with padding.", self.appended_bytes),
            gauge("log_bytes", "Length of the log.", appended.since(start)),
            gauge("unflushed_bytes", "Bytes that are not durable.", appended.since(flushed)),
            gauge("unindexed_bytes", "Bytes that are not indexed.", appended.since(indexed)),
        ]
        .concat()
    }

    fn counters(&self) -> String {
        [
            gauge("full", "1 if the disks are too full for appends.", self.is_full.into()),
            gauge("poisoned", "1 if the store must be reopened.", self.is_poisoned.into()),
            counter("refused_appends", "Appends that found no space.", self.refused_appends),
            counter("read_messages", "Messages read or looked up.", self.read_messages),
            counter("read_bytes", "Bytes read or looked up.", self.read_bytes),
            counter("delivered_messages", "Deliveries by cursors.", self.delivered_messages),
            counter("delivered_bytes", "Bytes delivered by cursors.", self.delivered_bytes),
            counter("redelivered_messages", "Repeated deliveries.", self.redelivered_messages),
            counter("dead_letters", "Messages moved to dead-letter topics.", self.dead_letters),
            family("flush_seconds", "histogram", "Duration of flushes.", self.flush_samples()),
        ]
        .concat()
    }

    fn flush_samples(&self) -> Vec<(String, f64)> {
        let (mut samples, mut total) = (Vec::new(), 0.0);
        for (&limit_us, &count) in FLUSH_LIMITS_US.iter().zip(&self.flush_buckets) {
            let limit = match limit_us {
                u64::MAX => "+Inf".to_owned(),
                _ => format!("{:?}", limit_us as f64 / 1e6),
            };
            total += count as f64;
            samples.push((format!("_bucket{}", labels(&[("le", &limit)])), total));
        }
        samples.push(("_count".to_owned(), total));
        samples.push(("_sum".to_owned(), self.flush_time_us as f64 / 1e6));
        samples
    }

    fn lags(&self) -> String {
        let each = |name, help, value: fn(Lag) -> f64| {
            let sample = |own: &CursorReport| {
                (labels(&[("topic", &own.topic), ("cursor", &own.name)]), value(own.lag))
            };
            family(name, "gauge", help, self.cursors.iter().map(sample))
        };
        let age = |lag: Lag| lag.age_ms.unwrap_or(0) as f64 / 1e3;
        each("lag_messages", "Unacknowledged messages.", |lag| lag.messages as f64)
            + &each("lag_bytes", "Length of unacknowledged messages.", |lag| lag.bytes as f64)
            + &each("lag_seconds", "Age of the oldest unacknowledged message.", age)
    }

    fn disks(&self) -> String {
        let each = |name, help, value: fn(&DirectoryReport) -> Option<u64>| {
            let sample = |own: &DirectoryReport| {
                Some((labels(&[("directory", &own.path.to_string_lossy())]), value(own)?))
            };
            family(name, "gauge", help, self.directories.iter().filter_map(sample))
        };
        let online = |own: &DirectoryReport| Some(own.offline.is_none().into());
        each("disk_used_bytes", "Used space of the disk.", |own| own.used_bytes)
            + &each("disk_available_bytes", "Free space of the disk.", |own| own.available_bytes)
            + &each("directory_bytes", "Length of the segments.", |own| Some(own.segment_bytes))
            + &each("directory_online", "1 if the directory is online.", online)
    }
}

impl QueueStat {
    /// Returns the statistics as OpenMetrics 1.0 text, which Prometheus can scrape.
    #[must_use]
    pub fn metrics_text(&self) -> String {
        let lag = |own: &ReaderStat| (labels(&[("reader", &own.name)]), own.records);
        let (lags, unflushed) = (self.readers.iter().map(lag), self.end.since(self.flushed));
        let capacity = self.capacity_segments.saturating_mul(self.segment_size);
        [
            counter("queue_pushed_records", "Records ever pushed.", self.pushed),
            counter("queue_pushed_bytes", "Bytes ever pushed, with headers.", self.end.get()),
            counter("queue_dropped_records", "Records dropped by a full queue.", self.dropped),
            gauge("queue_records", "Records kept.", self.records),
            gauge("queue_bytes", "Length of the records kept.", self.bytes),
            gauge("queue_unflushed_bytes", "Bytes that are not durable.", unflushed),
            gauge("queue_capacity_bytes", "Maximum length of the segment files.", capacity),
            family("queue_lag_records", "gauge", "Uncommitted records.", lags),
            END.to_owned(),
        ]
        .concat()
    }
}

fn counter(name: &str, help: &str, value: u64) -> String {
    family(name, "counter", help, [("_total".to_owned(), value)])
}

fn gauge(name: &str, help: &str, value: u64) -> String {
    family(name, "gauge", help, [(String::new(), value)])
}

/// Returns the lines of a metric. Each sample has the text that follows the name, and a value.
fn family(
    name: &str,
    kind: &str,
    help: &str,
    samples: impl IntoIterator<Item = (String, impl Display)>,
) -> String {
    let mut text = format!("# TYPE spanlog_{name} {kind}\n# HELP spanlog_{name} {help}\n");
    text.extend(samples.into_iter().map(|(rest, value)| format!("spanlog_{name}{rest} {value}\n")));
    text
}

fn labels(pairs: &[(&str, &str)]) -> String {
    let escape = |text: &str| text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
    let pairs = pairs.iter().map(|(name, value)| format!("{name}=\"{}\"", escape(value)));
    format!("{{{}}}", pairs.collect::<Vec<_>>().join(","))
}
