//! Durations and points in time. Python has seconds, and the core has whole milliseconds.

use std::time::Duration;

use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;

/// A point in time, in milliseconds since 1970.
#[derive(Clone, Copy)]
pub struct Time(pub i64);

/// A time before which nothing may happen, in milliseconds since 1970.
#[derive(Clone, Copy)]
pub struct DueTime(pub i64);

/// Converts milliseconds to seconds.
pub fn to_seconds(ms: i64) -> f64 {
    ms as f64 / 1000.0
}

/// Rounds down to milliseconds, and is the exact inverse of [`to_seconds`].
pub fn floor_ms(seconds: f64) -> i64 {
    let nearest = (seconds * 1000.0).round() as i64;
    if to_seconds(nearest) > seconds { nearest.saturating_sub(1) } else { nearest }
}

/// Converts the argument `name` to milliseconds. It rounds up, so that only 0 becomes 0. A duration
/// that is too long for the core becomes `u64::MAX`, which means no limit.
pub fn milliseconds(name: &str, seconds: f64) -> PyResult<u64> {
    if seconds.is_nan() || seconds < 0.0 {
        return Err(PyValueError::new_err(format!("{name} is {seconds}: it must be 0 or more")));
    }
    Ok(match floor_ms(-seconds) {
        i64::MIN => u64::MAX,
        ms => ms.unsigned_abs(),
    })
}

/// Like [`milliseconds`]. `Duration::MAX` means no limit.
pub fn duration(name: &str, seconds: f64) -> PyResult<Duration> {
    Ok(match milliseconds(name, seconds)? {
        u64::MAX => Duration::MAX,
        ms => Duration::from_millis(ms),
    })
}
