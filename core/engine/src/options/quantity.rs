//! Parses durations, sizes and ratios. Durations need a unit, and ambiguous units of size are
//! rejected.

use std::time::Duration;

use crate::error::{Error, ErrorKind, Result};

/// The largest duration and size: 2^63 - 1.
const LARGEST: u128 = i64::MAX as u128;

/// The maximum number of digits: more than any valid value needs, and products still fit into 128
/// bits.
const MAX_DIGITS: usize = 20;

/// Units of time in milliseconds.
const DURATIONS: [(&str, u64); 5] =
    [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1000), ("ms", 1)];

/// Units of size in bytes: decimal (kB, MB) and binary (KiB, MiB), as defined in IEC 80000-13.
const SIZES: [(&str, u64); 11] = [
    ("TiB", 1 << 40),
    ("TB", 1_000_000_000_000),
    ("GiB", 1 << 30),
    ("GB", 1_000_000_000),
    ("MiB", 1 << 20),
    ("MB", 1_000_000),
    ("KiB", 1 << 10),
    ("kB", 1000),
    ("KB", 1000),
    ("B", 1),
    ("", 1),
];

/// Parses a duration. The text is a number, with or without a fraction, and one of the units `ms`,
/// `s`, `m`, `h` and `d`.
///
/// # Errors
/// [`ErrorKind::Invalid`] if the unit is missing (also for 0), or if the value is negative, not a
/// whole number of milliseconds, or more than 2^63 - 1 of them.
///
/// ```
/// use spanlog::quantity::parse_duration;
/// assert_eq!(parse_duration("0.1h")?.as_secs(), 360);
/// assert!(parse_duration("720").is_err());
/// # Ok::<(), spanlog::Error>(())
/// ```
pub fn parse_duration(text: &str) -> Result<Duration> {
    let expected = "a number and a unit: ms, s, m, h or d, for example 72h";
    let ms = scaled(text, &DURATIONS).ok_or_else(|| invalid("duration", text, expected))?;
    Ok(Duration::from_millis(ms))
}

/// Parses a size and returns it in bytes. The text is a number, with or without a fraction, and one
/// of the units `B`, `kB`, `MB`, `GB`, `TB` (powers of 1000) and `KiB`, `MiB`, `GiB`, `TiB` (powers
/// of 1024). A number without a unit is in bytes.
///
/// # Errors
/// [`ErrorKind::Invalid`] for ambiguous units such as `50M` and `1g`, and if the value is negative,
/// not a whole number of bytes, or larger than 2^63 - 1.
///
/// ```
/// use spanlog::quantity::parse_size_bytes;
/// assert_eq!(parse_size_bytes("50MB")?, 50_000_000);
/// assert_eq!(parse_size_bytes("50MiB")?, 52_428_800);
/// assert!(parse_size_bytes("50M").is_err());
/// # Ok::<(), spanlog::Error>(())
/// ```
pub fn parse_size_bytes(text: &str) -> Result<u64> {
    let expected =
        "a number and a unit: B, kB, MB, GB, TB or KiB, MiB, GiB, TiB, for example 50MiB";
    scaled(text, &SIZES).ok_or_else(|| invalid("size", text, expected))
}

/// Parses a ratio from 0 to 1, given as a number (`0.75`) or a percentage (`75%`). An `f64` that
/// Rust has formatted is parsed to the same value.
///
/// # Errors
/// [`ErrorKind::Invalid`] for any other text or value, including `75` without a percent sign.
///
/// ```
/// use spanlog::quantity::parse_ratio;
/// assert_eq!(parse_ratio("0.75")?, parse_ratio("75%")?);
/// assert!(parse_ratio("75").is_err());
/// # Ok::<(), spanlog::Error>(())
/// ```
pub fn parse_ratio(text: &str) -> Result<f64> {
    ratio(text)
        .filter(|ratio| (0.0..=1.0).contains(ratio))
        .ok_or_else(|| invalid("ratio", text, "a number from 0 to 1, or a percentage such as 75%"))
}

/// Formats the whole milliseconds of a duration, with the largest possible unit. More than 2^63 - 1
/// are reduced to that.
///
/// ```
/// use std::time::Duration;
/// assert_eq!(spanlog::quantity::format_duration(Duration::from_secs(90)), "90s");
/// ```
#[must_use]
pub fn format_duration(duration: Duration) -> String {
    let ms = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    with_unit(ms, &DURATIONS, "ms")
}

/// Formats a size in bytes exactly, with the largest possible unit. A size above 2^63 - 1 is
/// reduced to that.
///
/// ```
/// assert_eq!(spanlog::quantity::format_size_bytes(3 << 20), "3MiB");
/// ```
#[must_use]
pub fn format_size_bytes(bytes: u64) -> String {
    with_unit(bytes, &SIZES, "B")
}

fn with_unit(value: u64, units: &[(&str, u64)], smallest: &str) -> String {
    let value = value.min(i64::MAX.unsigned_abs());
    match units.iter().find(|&&(_, unit)| value > 0 && value.is_multiple_of(unit)) {
        Some((name, unit)) => format!("{}{name}", value / unit),
        None => format!("0{smallest}"),
    }
}

/// Returns the error for a text that does not match `expected`.
fn invalid(what: &str, text: &str, expected: &str) -> Error {
    Error::new(ErrorKind::Invalid, format!("{what} is {text:?}: it must be {expected}"))
}

/// Splits a text into its number and its unit, without the white space around them.
fn split(text: &str) -> (&str, &str) {
    let text = text.trim();
    let end = text.find(|c: char| c != '.' && !c.is_ascii_digit()).unwrap_or(text.len());
    (&text[..end], text[end..].trim_start())
}

/// Parses digits with an optional fraction, without sign or exponent. Returns the digits as one
/// number, and how many of them belong to the fraction.
fn decimal(number: &str) -> Option<(u128, u32)> {
    let (whole, fraction) = match number.split_once('.') {
        Some((whole, fraction)) if !fraction.is_empty() => (whole, fraction),
        Some(_) => return None,
        None => (number, ""),
    };
    if whole.is_empty() || whole.len() + fraction.len() > MAX_DIGITS {
        return None;
    }
    let mut digits = 0;
    for digit in whole.chars().chain(fraction.chars()) {
        digits = 10 * digits + u128::from(digit.to_digit(10)?);
    }
    Some((digits, fraction.len().try_into().ok()?))
}

/// Parses a number with one of `units` and returns their product. Returns `None` if it is not a
/// whole number or is too large.
fn scaled(text: &str, units: &[(&str, u64)]) -> Option<u64> {
    let (number, name) = split(text);
    let (digits, scale) = decimal(number)?;
    let &(_, unit) = units.iter().find(|&&(unit, _)| unit == name)?;
    let product = digits.checked_mul(u128::from(unit))?;
    let divisor = 10_u128.checked_pow(scale)?;
    let whole = product / divisor;
    if product % divisor == 0 && whole <= LARGEST { whole.try_into().ok() } else { None }
}

/// Parses a number or percentage. The result is correctly rounded, so `75%` equals `0.75`.
fn ratio(text: &str) -> Option<f64> {
    let (number, unit) = split(text);
    let (digits, scale) = decimal(number)?;
    let scale = match unit {
        "" => scale,
        "%" => scale + 2,
        _ => return None,
    };
    format!("{digits}e-{scale}").parse().ok()
}

#[cfg(test)]
#[path = "quantity_tests.rs"]
mod tests;
