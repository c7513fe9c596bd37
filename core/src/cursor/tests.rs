//! Tests of progress tracking and of its encoding.

use spanlog_engine::error::ErrorKind;

use super::state::{decode_progress, decode_settings, encode_progress, encode_settings};
use super::*;

/// The member that messages are delivered to.
const MEMBER: u32 = 7;

fn deliver(progress: &mut Progress, offsets: std::ops::Range<u64>, due_ms: i64) {
    for offset in offsets {
        progress.deliver(offset, Some(MEMBER), due_ms);
    }
}

fn pending(progress: &Progress) -> Vec<u64> {
    progress.pending().keys().copied().collect()
}

/// Returns the messages that are due, with the number of their deliveries.
fn due(progress: &Progress, now_ms: i64) -> Vec<(u64, u32)> {
    progress.due(now_ms, 9).collect()
}

#[test]
fn floor_advances_only_over_acknowledged_offsets() {
    let mut progress = Progress::new(10);
    deliver(&mut progress, 10..15, 100);
    for (offset, floor) in [(12, 10), (11, 10), (10, 13), (10, 13), (14, 13), (13, 15)] {
        progress.acknowledge(offset).unwrap();
        assert_eq!(progress.floor(), floor, "after {offset}");
    }
    assert_eq!((progress.next(), pending(&progress)), (15, vec![]));
}

#[test]
fn undelivered_messages_cannot_be_acknowledged_or_returned() {
    let mut progress = Progress::new(10);
    deliver(&mut progress, 10..12, 100);
    let outcomes =
        [progress.acknowledge(12), progress.acknowledge_below(13), progress.postpone(12, None, 5)];
    for outcome in outcomes {
        let error = outcome.unwrap_err();
        assert_eq!((error.kind(), error.limit()), (ErrorKind::Invalid, Some(12)));
    }
    progress.acknowledge_below(12).unwrap();
    progress.acknowledge_below(12).unwrap();
    progress.acknowledge(3).unwrap();
    assert_eq!(progress.floor(), 12);
    assert_eq!(progress.postpone(11, None, 5).unwrap_err().kind(), ErrorKind::Invalid);
}

#[test]
fn unacknowledged_messages_are_redelivered_when_due() {
    let mut progress = Progress::new(0);
    deliver(&mut progress, 0..4, 100);
    progress.acknowledge(1).unwrap();
    assert_eq!((due(&progress, 99), progress.next_due_ms()), (vec![], Some(100)));
    assert_eq!(due(&progress, 100), [(0, 1), (2, 1), (3, 1)]);
    assert_eq!(progress.deliver(0, Some(MEMBER), 200), 2);
    progress.postpone(2, None, 150).unwrap();
    assert_eq!(due(&progress, 100), [(3, 1)]);
    assert_eq!(due(&progress, 200), [(3, 1), (2, 1), (0, 2)]);
    progress.acknowledge_below(4).unwrap();
    assert_eq!((progress.next_due_ms(), due(&progress, i64::MAX)), (None, vec![]));
}

#[test]
fn only_the_messages_of_a_released_member_become_due() {
    let mut progress = Progress::new(0);
    deliver(&mut progress, 0..2, 100);
    progress.deliver(2, Some(MEMBER + 1), 100);
    progress.postpone(1, None, 100).unwrap();
    progress.release(|member| member == MEMBER);
    assert_eq!(due(&progress, 0), [(0, 1)]);
}

/// Regression test: if the clock was a year ahead at the time of delivery, redelivery took a year.
#[test]
fn clock_set_back_does_not_delay_redelivery() {
    let mut state = CursorState::default();
    state.update_time(1_000_000);
    deliver(state.queues.entry(0).or_default(), 0..1, 1_000_100);
    state.update_time(900_000);
    assert_eq!(state.queues[&0].next_due_ms(), Some(900_100));
    state.update_time(900_050);
    assert_eq!(state.queues[&0].next_due_ms(), Some(900_100));
}

#[test]
fn missing_offsets_are_skipped() {
    let mut progress = Progress::new(0);
    progress.skip(0..1 << 40);
    assert_eq!(progress.floor(), 1 << 40);
    let mut progress = Progress::new(0);
    deliver(&mut progress, 0..1, 5);
    deliver(&mut progress, 1 << 40..(1 << 40) + 2, 5);
    progress.skip(1 << 40..(1 << 40) + 1);
    assert_eq!((pending(&progress), progress.floor()), (vec![0, (1 << 40) + 1], 0));
}

#[test]
fn retention_and_power_loss_adjust_progress() {
    let sample = || {
        let mut progress = Progress::new(10);
        deliver(&mut progress, 10..20, 100);
        progress.acknowledge_below(12).unwrap();
        progress.acknowledge(12 + 1).unwrap();
        progress
    };
    let rows = [(12, None, 12), (13, Some(12..13), 14), (15, Some(12..15), 15)];
    for (min, lost, floor) in rows {
        let mut progress = sample();
        assert_eq!((progress.skip_deleted(min), progress.floor()), (lost, floor), "{min}");
    }
    let mut progress = sample();
    assert_eq!(
        (progress.skip_deleted(50), progress.next(), pending(&progress)),
        (Some(12..50), 50, vec![])
    );
    for (max, is_truncated, floor, next) in
        [(20, false, 12, 20), (14, true, 12, 14), (3, true, 3, 3)]
    {
        let mut progress = sample();
        assert_eq!(progress.truncate(max), is_truncated, "{max}");
        assert_eq!((progress.floor(), progress.next()), (floor, next), "{max}");
    }
    // Other messages get the truncated offsets. Old acknowledgements must not count for them.
    let mut progress = sample();
    progress.acknowledge(18).unwrap();
    progress.truncate(18);
    progress.deliver(18, Some(MEMBER), 500);
    assert_eq!(pending(&progress), [12, 14, 15, 16, 17, 18]);
}

#[test]
fn encoding_preserves_attempts_and_delays() {
    let mut progress = Progress::new(1 << 50);
    let first = 1 << 50;
    deliver(&mut progress, first..first + 300, 100);
    deliver(&mut progress, first + 5..first + 8, 100);
    progress.acknowledge(first + 6).unwrap();
    progress.postpone(first + 200, None, 1_700_000_000_000).unwrap();
    let found = decode_progress(&encode_progress(&progress)).unwrap();
    let attempts = |progress: &Progress| -> Vec<_> {
        progress.pending().iter().map(|(&offset, one)| (offset, one.attempts)).collect()
    };
    assert_eq!((found.next(), attempts(&found)), (progress.next(), attempts(&progress)));
    assert!(!found.is_changed);
    // The messages that were being processed are due at once.
    assert_eq!(found.due(0, 500).count(), 298);
    assert_eq!(found.pending()[&(first + 200)].due_ms, 1_700_000_000_000);
    let state = CursorState { hold_age_ms: Some(5), fixed_queues: true, ..CursorState::default() };
    assert_eq!(decode_settings(&encode_settings(&state)), Some(state));
}

#[test]
fn invalid_encodings_are_rejected() {
    let mut progress = Progress::new(5);
    deliver(&mut progress, 5..9, 100);
    let bytes = encode_progress(&progress);
    assert_eq!(bytes, [9, 5, 4, 1, 0]);
    for len in 0..bytes.len() {
        assert_eq!(decode_progress(&bytes[..len]).is_some(), len == 1, "{len} bytes");
    }
    // A message past the next offset, too many messages, and numbers above 64 bits.
    let huge = [0xFF; 9];
    let rows =
        [vec![8, 5, 4, 1, 0], [&huge[..], &[1, 0], &huge, &[1, 1, 0]].concat(), vec![0xFF; 20]];
    rows.iter().for_each(|bytes| assert_eq!(decode_progress(bytes), None, "{bytes:?}"));
    assert_eq!(decode_settings(&[0; 9]), None);
}

#[test]
fn cursor_names_are_checked() {
    let long = "n".repeat(250);
    for name in ["billing", "%RETRY%g", "two words", "..", long.as_str()] {
        assert!(check_name(name).is_ok(), "{name}");
    }
    let longer = "n".repeat(251);
    for name in ["", "a/b", "a\0b", longer.as_str()] {
        assert_eq!(check_name(name).unwrap_err().kind(), ErrorKind::Invalid, "{name:?}");
    }
}
