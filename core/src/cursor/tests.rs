//! Tests of progress tracking and of its encoding.

use std::ops::Range;

use spanlog_engine::base::offsets::QueueOffset;
use spanlog_engine::error::ErrorKind;

use super::history::SavedOption;
use super::pages::{
    Part, check_pages, decode_head, decode_page, decode_samples, encode_changes, set_saved,
};
use super::progress::{Progress, Stage};
use super::state::{decode_settings, encode_settings};
use super::*;

/// The member that messages are delivered to.
const MEMBER: u32 = 7;

fn deliver(progress: &mut Progress, offsets: Range<u64>, due_ms: i64) {
    for offset in offsets {
        progress.deliver(offset, 1, Stage::Running(MEMBER), due_ms);
    }
}

fn lease(offset: u64) -> Lease {
    Lease { cursor: 0, delivery: 1, queue: 0, offset: QueueOffset::new(offset) }
}

fn reject(progress: &mut Progress, offset: u64, due_ms: i64) {
    progress.give_back(lease(offset), Stage::Rejected, due_ms, None).unwrap();
}

fn pending(progress: &Progress) -> Vec<u64> {
    progress.pending().keys().copied().collect()
}

/// Returns the messages that are due, with the number of their deliveries.
fn due(progress: &Progress, now_ms: i64) -> Vec<(u64, u32)> {
    progress.due(now_ms).map(|(offset, pending)| (offset, pending.attempts)).collect()
}

/// The key of the samples in [`Saved`].
const SAMPLES: Option<u64> = Some(u64::MAX);

/// The values of a queue in the journal: its head as `None`, and its pages by number.
type Saved = std::collections::BTreeMap<Option<u64>, Vec<u8>>;

/// Saves the changes, and returns the number of bytes written.
fn save(progress: &mut Progress, saved: &mut Saved) -> usize {
    let mut bytes = 0;
    encode_changes(progress, |part, encode| {
        let value = encode.map(|encode| {
            let mut value = Vec::new();
            encode(&mut value);
            value
        });
        let key = match part {
            Part::Page(page) => Some(page),
            Part::Samples => SAMPLES,
            _ => None,
        };
        bytes += 1 + value.as_ref().map_or(0, Vec::len);
        match value {
            Some(value) => saved.insert(key, value),
            None => saved.remove(&key),
        };
    });
    set_saved(progress);
    bytes
}

fn load(saved: &Saved) -> Progress {
    let mut progress = Progress::default();
    for (key, value) in saved {
        match *key {
            None => progress = decode_head(value).unwrap(),
            SAMPLES => decode_samples(&mut progress, value).unwrap(),
            Some(page) => decode_page(&mut progress, page, value).unwrap(),
        }
    }
    check_pages(&mut progress);
    progress
}

#[test]
fn floor_advances_only_over_acknowledged_offsets() {
    let mut progress = Progress::new(10);
    deliver(&mut progress, 10..15, 100);
    for (offset, floor) in [(12, 10), (11, 10), (10, 13), (10, 13), (14, 13), (13, 15)] {
        progress.acknowledge(lease(offset)).unwrap();
        assert_eq!(progress.floor(), floor, "after {offset}");
    }
    assert_eq!((progress.next(), pending(&progress)), (15, vec![]));
    assert_eq!(progress.acknowledge(lease(15)).unwrap_err().kind(), ErrorKind::LeaseLost);
}

#[test]
fn unacknowledged_messages_are_redelivered_when_due() {
    let mut progress = Progress::new(0);
    deliver(&mut progress, 0..4, 100);
    progress.acknowledge(lease(1)).unwrap();
    assert_eq!((due(&progress, 99), progress.next_due_ms()), (vec![], Some(100)));
    assert_eq!(progress.counts(99), JobCounts { ready: 0, running: 3, delayed: 0, dead: 0 });
    assert_eq!(due(&progress, 100), [(0, 1), (2, 1), (3, 1)]);
    deliver(&mut progress, 0..1, 200);
    reject(&mut progress, 2, 150);
    assert_eq!(due(&progress, 100), [(3, 1)]);
    assert_eq!(progress.counts(100), JobCounts { ready: 1, running: 1, delayed: 1, dead: 0 });
    assert_eq!(due(&progress, 200), [(3, 1), (2, 1), (0, 2)]);
    assert_eq!(progress.counts(200), JobCounts { ready: 3, running: 0, delayed: 0, dead: 0 });
    progress.skip(0..4);
    assert_eq!((progress.next_due_ms(), progress.counts(200)), (None, JobCounts::default()));
}

#[test]
fn only_the_messages_of_a_member_that_ends_become_due() {
    let mut progress = Progress::new(0);
    deliver(&mut progress, 0..2, 100);
    progress.deliver(2, 1, Stage::Running(MEMBER + 1), 100);
    reject(&mut progress, 1, 100);
    progress.abandon(MEMBER..=MEMBER);
    assert_eq!(due(&progress, 0), [(0, 1)]);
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
        progress.acknowledge_below(MEMBER, 12);
        progress.acknowledge(lease(13)).unwrap();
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
    progress.acknowledge(lease(18)).unwrap();
    progress.truncate(18);
    deliver(&mut progress, 18..19, 500);
    assert_eq!(pending(&progress), [12, 14, 15, 16, 17, 18]);
}

#[test]
fn saved_pages_always_have_the_state_in_memory() {
    let mut seed = 1_u64;
    let mut below = |end: u64| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed >> 33) % end
    };
    let mut progress = Progress::new(1 << 50);
    let mut saved = Saved::new();
    for _ in 0..1000 {
        let next = progress.next();
        let offset = next - below(100);
        let due_ms = below(9).cast_signed();
        // There are more kinds of reasons than samples.
        let text = char::from(b'a' + below(12) as u8).to_string().repeat(below(20) as usize);
        let reason = (below(4) > 0).then(|| format!("{text}{}\u{e9}{text}", below(20)));
        match below(22) {
            20.. => drop(progress.set_dead(lease(offset), 60_000, reason)),
            0..3 => deliver(&mut progress, next..next + below(70), 100),
            3..10 => drop(progress.acknowledge(lease(offset))),
            10..16 => drop(progress.give_back(lease(offset), Stage::Rejected, due_ms, reason)),
            16 | 17 => progress.skip(0..offset),
            18 => drop(progress.truncate(offset)),
            _ => progress.seek(offset),
        }
        save(&mut progress, &mut saved);
        let state = |progress: &Progress| -> Vec<_> {
            let row = |(&at, &pending)| (at, pending, progress.reason(at));
            progress.pending().iter().map(row).collect()
        };
        let mut expected = progress.clone();
        expected.abandon(MEMBER..=MEMBER);
        let found = load(&saved);
        assert_eq!((found.next(), state(&found)), (expected.next(), state(&expected)));
    }
    let state = CursorState { hold_age_ms: Some(5), fixed_queues: true, ..CursorState::default() };
    assert_eq!(decode_settings(&encode_settings(&state)), Some(state));
}

/// Regression: each call saved all pending messages, and a queue stopped at 65,536 of them.
#[test]
fn job_writes_as_many_bytes_beside_waiting_retries_as_without() {
    let bytes_per_job = |waiting: u64| {
        let mut progress = Progress::new((1 << 20) - waiting);
        let mut saved = Saved::new();
        for offset in progress.next()..1 << 20 {
            deliver(&mut progress, offset..offset + 1, 100);
            reject(&mut progress, offset, offset.cast_signed());
        }
        save(&mut progress, &mut saved);
        let mut bytes = 0;
        for offset in (1 << 20..).take(1000) {
            deliver(&mut progress, offset..offset + 1, 100);
            bytes += save(&mut progress, &mut saved);
            progress.acknowledge(lease(offset)).unwrap();
            bytes += save(&mut progress, &mut saved);
        }
        assert_eq!(load(&saved).pending().len() as u64, waiting);
        bytes / 1000
    };
    assert!(bytes_per_job(70_000) <= bytes_per_job(0) + 8, "only the number of pages is added");
}

#[test]
fn queue_starts_again_if_its_head_or_a_page_is_missing() {
    for missing in [None, Some(1)] {
        let mut progress = Progress::new(0);
        let mut saved = Saved::new();
        deliver(&mut progress, 0..100, 100);
        save(&mut progress, &mut saved);
        saved.remove(&missing).unwrap();
        let mut found = load(&saved);
        save(&mut found, &mut saved);
        assert_eq!((found.floor(), found.next(), saved.len()), (0, 0, 1));
    }
}

#[test]
fn bytes_of_the_settings_are_stable() {
    let mut state = CursorState {
        hold_age_ms: Some(2),
        hold_bytes: Some(3),
        fixed_queues: true,
        dead_from: 9,
        ..CursorState::default()
    };
    state.settings.visibility_ms = Some(4);
    state.settings.max_pending = Some(5);
    state.settings.max_attempts = Some(6);
    state.settings.ordered = Some(true);
    state.history.mark_configured(SavedOption::MaxPending);
    for option in SavedOption::ALL {
        state.history.remember(option, 7);
    }
    let bytes = encode_settings(&state);
    assert_eq!(bytes[..13], [1, 2, 1, 3, 1, 4, 1, 5, 1, 6, 0, 1, 1]);
    assert_eq!(bytes[13..], [8, 7, 0, 7, 1, 7, 2, 7, 3, 7, 4, 7, 5, 7, 6, 7, 1, 9]);
    assert_eq!(decode_settings(&bytes), Some(state));
    for at in [5, 7, 9] {
        let mut zeroed = bytes.clone();
        zeroed[at] = 0;
        assert_eq!(decode_settings(&zeroed), None, "byte {at}");
    }
}

#[test]
fn invalid_encodings_are_rejected() {
    let mut progress = Progress::new(5);
    let mut saved = Saved::new();
    deliver(&mut progress, 5..9, 100);
    save(&mut progress, &mut saved);
    let bytes = &saved[&None];
    assert_eq!(bytes, &[9, 0, 5, 4, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0]);
    for len in 0..bytes.len() {
        assert_eq!(decode_head(&bytes[..len]).is_some(), len == 1 || len == 2, "{len} bytes");
    }
    // A message past the next offset, too many messages, and numbers above 64 bits.
    let huge = [0xFF; 9];
    let past_next = [&[8][..], &bytes[1..]].concat();
    let too_many = [&huge[..], &[1, 0, 0], &huge, &[1], &bytes[4..]].concat();
    let rows = [past_next, too_many, vec![0xFF; 20]];
    rows.iter().for_each(|bytes| assert_eq!(decode_head(bytes), None, "{bytes:?}"));
    // A run that leaves its page, and a page past the last offset.
    let run = [&[30][..], &bytes[3..]].concat();
    assert_eq!(decode_page(&mut progress, 0, &run), None);
    assert_eq!(decode_page(&mut progress, u64::MAX, &[]), None);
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
