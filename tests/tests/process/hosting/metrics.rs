//! Metrics and their text.

use std::time::Duration;

use spanlog::{CursorOptions, ReadLimits};
use spanlog_tests::small_store::TOPIC;

use super::filled;

#[test]
fn deliveries_dead_letters_and_flushes_are_counted() {
    let (_, store) = filled(1);
    let len = store.watermarks().unwrap().appended.get();
    let twice = CursorOptions::new().max_attempts(2);
    let cursor = store.cursor(TOPIC, "workers", twice).unwrap();
    for _ in 0..3 {
        assert_eq!(store.metrics().unwrap().read_messages, 0, "measuring the lag is not a read");
        for job in cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap().iter() {
            cursor.nack(job.lease(), Duration::ZERO, None).unwrap();
        }
    }
    store.flush().unwrap();
    let found = store.metrics().unwrap();
    assert_eq!((found.delivered_messages, found.delivered_bytes), (2, 2 * len));
    assert_eq!((found.redelivered_messages, found.dead_letters, found.flushes), (1, 1, 2));
}

#[test]
fn the_text_has_cumulative_buckets_and_escaped_labels() {
    let (_, store) = filled(5);
    let _cursor = store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap();
    let flush_buckets = vec![1, 2, 0, 0, 0, 0, 1];
    let flush_time_us = 11_500_000;
    let mut metrics = store.metrics().unwrap();
    metrics.flush_buckets = flush_buckets;
    metrics.flush_time_us = flush_time_us;
    metrics.cursors[0].name = "a\"b\\c\nd".to_owned();
    let text = metrics.metrics_text();
    for line in [
        "# TYPE spanlog_appended_messages counter",
        "spanlog_appended_messages_total 5",
        r#"spanlog_flush_seconds_bucket{le="0.0001"} 1"#,
        r#"spanlog_flush_seconds_bucket{le="1.0"} 3"#,
        r#"spanlog_flush_seconds_bucket{le="+Inf"} 4"#,
        "spanlog_flush_seconds_count 4",
        "spanlog_flush_seconds_sum 11.5",
        r#"spanlog_lag_messages{topic="orders",cursor="a\"b\\c\nd"} 5"#,
        r#"spanlog_directory_online{directory="/d1"} 1"#,
    ] {
        assert!(text.lines().any(|own| own == line), "{line} is not in {text}");
    }
}
