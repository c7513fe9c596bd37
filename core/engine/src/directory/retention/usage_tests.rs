//! Tests of usage, the validation of thresholds, and pressure.

use super::*;
use crate::error::{Error, ErrorKind};

/// Returns the usage of a disk of 10,000 bytes, `bytes` of which are used.
fn used(bytes: u64) -> Option<Usage> {
    Usage::new(bytes, 10_000 - bytes)
}

/// Includes values that only broken file systems report.
#[test]
fn usage_arithmetic_edge_rows() {
    let tib = 1 << 40;
    let rows = [
        (0, 0, None),
        (0, 1, Some(0.0)),
        (1, 0, Some(1.0)),
        (90, 10, Some(0.9)),
        (9001, 999, Some(0.9001)),
        (7680 * tib, 2560 * tib, Some(0.75)),
        (u64::MAX, u64::MAX, Some(0.5)),
        (u64::MAX, 0, Some(1.0)),
        (0, u64::MAX, Some(0.0)),
    ];
    for (used, available, expected) in rows {
        let ratio = Usage::new(used, available).map(Usage::used_ratio);
        assert_eq!(ratio, expected, "{used} used, {available} available");
        assert!(ratio.is_none_or(|ratio| (0.0..=1.0).contains(&ratio)));
    }
}

#[test]
fn freed_bytes_move_from_used_to_available() {
    let usage = Usage::new(900, 100).unwrap();
    let rows = [(0, 900, 100), (300, 600, 400), (900, 0, 1000), (5000, 0, 1000)];
    for (bytes, used, available) in rows {
        let freed = usage.freed(bytes);
        assert_eq!((freed.used_bytes(), freed.available_bytes()), (used, available));
    }
    assert_eq!(Usage::new(5, u64::MAX).unwrap().freed(5).available_bytes(), u64::MAX);
}

#[test]
fn thresholds_in_any_order_include_the_lower_levels() {
    let rows = [
        (0.95, 0.85, 0.90, [Pressure::None, Pressure::None, Pressure::Force]),
        (0.75, 0.30, 0.90, [Pressure::Force; 3]),
        (0.75, 0.85, 0.45, [Pressure::None, Pressure::Refuse, Pressure::Refuse]),
    ];
    for (clean, force, refuse, expected) in rows {
        let thresholds = Thresholds { clean, force, refuse, ..Thresholds::default() };
        let at = |used| pressure(Pressure::None, Usage::new(used, 100 - used), &thresholds);
        assert_eq!([40, 80, 88].map(at), expected, "{thresholds}");
    }
}

#[test]
fn threshold_validation_table() {
    let rows = [
        (0.75, 0.85, 0.90, None),
        (0.85, 0.85, 0.85, None),
        (1.0, 1.0, 1.0, None),
        (0.10, 0.30, 0.35, None),
        (0.10, 0.35, 0.35, None),
        (0.95, 0.85, 0.90, None),
        (0.75, 0.30, 0.90, None),
        (0.75, 0.85, 0.35, None),
        (0.0, 0.85, 0.90, Some("option clean is 0: it must be from 0.1 to 1")),
        (1.01, 0.85, 0.90, Some("option clean is 1.01: it must be from 0.1 to 1")),
        (0.75, 1.01, 0.90, Some("option force is 1.01: it must be from 0.3 to 1")),
        (0.10, 0.29, 0.90, Some("option force is 0.29: it must be from 0.3 to 1")),
        (0.75, 0.85, 1.01, Some("option refuse is 1.01: it must be from 0.35 to 1")),
        (0.75, 0.85, 90.0, Some("option refuse is 90: it must be from 0.35 to 1")),
        (-0.75, 0.85, 0.90, Some("option clean is -0.75: it must be from 0.1 to 1")),
        (f64::NAN, 0.85, 0.90, Some("option clean is NaN: it must be from 0.1 to 1")),
        (0.75, f64::NAN, 0.90, Some("option force is NaN: it must be from 0.3 to 1")),
        (0.75, 0.85, f64::INFINITY, Some("option refuse is inf: it must be from 0.35 to 1")),
    ];
    for (clean, force, refuse, expected) in rows {
        let outcome = Thresholds { clean, force, refuse, ..Thresholds::default() }.validate();
        let message = outcome.as_ref().err().map(Error::message);
        assert_eq!(message, expected, "{clean} {force} {refuse}");
        assert!(outcome.is_ok() || outcome.unwrap_err().kind() == ErrorKind::Invalid);
    }
    for hysteresis in [-0.01, 0.051, f64::NAN] {
        let error = Thresholds { hysteresis, ..Thresholds::default() }.validate().unwrap_err();
        assert!(error.message().contains("hysteresis"), "{error}");
    }
}

#[test]
fn usage_equal_to_a_threshold_is_not_above_it() {
    use Pressure::{Clean, Force, None, Refuse};
    let thresholds = Thresholds::default();
    let rows = [
        (None, 7500, None),
        (None, 7501, Clean),
        (None, 8500, Clean),
        (None, 8501, Force),
        (None, 9000, Force),
        (None, 9001, Refuse),
        (None, 10_000, Refuse),
        // Falling usage: a threshold ends one percentage point below its value.
        (Refuse, 9000, Refuse),
        (Refuse, 8901, Refuse),
        (Refuse, 8900, Force),
        (Refuse, 8401, Force),
        (Refuse, 8400, Clean),
        (Force, 8400, Clean),
        (Force, 8901, Force),
        (Clean, 7401, Clean),
        (Clean, 7400, None),
        (Refuse, 0, None),
        // Rising usage, starting at a lower level.
        (Clean, 8450, Clean),
        (Force, 9001, Refuse),
    ];
    for (previous, bytes, expected) in rows {
        let found = pressure(previous, used(bytes), &thresholds);
        assert_eq!(found, expected, "{previous} then {bytes} of 10000");
        let again = pressure(found, used(bytes), &thresholds);
        assert_eq!(again, found, "a repeated probe changes nothing");
    }
}

/// A threshold ends exactly one percentage point below its value, even if the value has no exact
/// binary representation.
#[test]
fn rounding_does_not_shift_thresholds() {
    for percent in 35..=90 {
        let ratio = percent as f64 / 100.0;
        let thresholds =
            Thresholds { clean: 0.10, force: 0.30, refuse: ratio, ..Thresholds::default() };
        let found = |bytes| pressure(Pressure::Refuse, used(bytes), &thresholds);
        assert_eq!(found(percent * 100 - 100), Pressure::Force, "{percent}");
        assert_eq!(found(percent * 100 - 99), Pressure::Refuse, "{percent}");
    }
}

#[test]
fn unknown_usage_triggers_nothing() {
    let thresholds = Thresholds { force_free_bytes: u64::MAX, ..Thresholds::default() };
    for previous in [Pressure::None, Pressure::Clean, Pressure::Force, Pressure::Refuse] {
        assert_eq!(pressure(previous, None, &thresholds), Pressure::None);
    }
}

#[test]
fn no_flapping() {
    let thresholds = Thresholds::default();
    let without = Thresholds { hysteresis: 0.0, ..thresholds };
    let count = |thresholds: &Thresholds| {
        let mut state = Pressure::Force;
        let mut changes = 0;
        for probe in 0..100 {
            let next = pressure(state, used(if probe % 2 == 0 { 9010 } else { 8990 }), thresholds);
            changes += u32::from(next != state);
            state = next;
        }
        changes
    };
    assert_eq!(count(&thresholds), 1);
    assert_eq!(count(&without), 100);
}

/// Covers every previous pressure with many usages.
#[test]
fn pressure_does_not_latch() {
    let thresholds = Thresholds { force_free_bytes: 300, ..Thresholds::default() };
    for previous in [Pressure::None, Pressure::Clean, Pressure::Force, Pressure::Refuse] {
        for bytes in (0..=10_000).step_by(50) {
            let found = pressure(previous, used(bytes), &thresholds);
            assert!(found >= pressure(Pressure::None, used(bytes), &thresholds));
            assert_eq!(pressure(found, used(0), &thresholds), Pressure::None);
            assert!(bytes > 7400 || found == Pressure::None, "{previous} then {bytes}");
        }
    }
}

#[test]
fn a_threshold_can_be_free_bytes() {
    use Pressure::{Clean, Force, Refuse};
    let thresholds =
        Thresholds { force_free_bytes: 500, refuse_free_bytes: 100, ..Thresholds::default() };
    let rows = [
        (Clean, 9500, Clean),
        (Clean, 9501, Force),
        (Force, 9900, Force),
        (Force, 9901, Refuse),
        // The hysteresis is a tenth of the free bytes.
        (Refuse, 9891, Refuse),
        (Refuse, 9890, Force),
        (Force, 9451, Force),
        (Force, 9450, Clean),
    ];
    for (previous, bytes, expected) in rows {
        let found = pressure(previous, used(bytes), &thresholds);
        assert_eq!(found, expected, "{previous} then {bytes}");
    }
    let unreachable = Thresholds { force_free_bytes: u64::MAX, ..Thresholds::default() };
    assert_eq!(pressure(Pressure::None, used(0), &unreachable), Force);
}
