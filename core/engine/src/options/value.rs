//! The types that options can have, and how their values are parsed.

use std::net::SocketAddr;
use std::time::Duration;

use super::{
    Compression, DeleteHours, Durability, OnDamage, Placement, Quantifier, Redundancy, Thresholds,
};
use crate::options::quantity::{
    format_duration, format_size_bytes, parse_duration, parse_size_bytes,
};

/// The type of an option's values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OptionKind {
    /// `true` or `false`.
    Flag,
    /// A whole number.
    Number,
    /// A size, as in [`parse_size_bytes`].
    Size,
    /// A duration, as in [`parse_duration`], or `unlimited` if the option has no range.
    Duration,
    /// One of these names. In a name such as `block=DURATION`, the word in capitals stands for a
    /// value: DURATION, SIZE or NUMBER.
    Choice(&'static [&'static str]),
    /// Disk usage thresholds, as in `clean:75%,force:85%,refuse:10GiB`, where a size is free
    /// space. Those that are not given keep their value.
    Thresholds,
    /// Text of this form.
    Text(&'static str),
}

/// The value of an option, as other languages and JSON show it.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(untagged)]
pub enum OptionValue {
    /// True or false.
    Flag(bool),
    /// A whole number without a unit.
    Number(u64),
    /// Any other value.
    Text(String),
}

impl OptionKind {
    /// Returns the value that a text of this kind stands for.
    #[must_use]
    pub fn value(self, text: String) -> OptionValue {
        match (self, text.parse()) {
            (Self::Flag, _) => OptionValue::Flag(text == "true"),
            (Self::Number, Ok(number)) => OptionValue::Number(number),
            _ => OptionValue::Text(text),
        }
    }
}

/// A type that an option of the structure `Table` can have.
///
/// No method uses `Table`. It exists because of the orphan rule: another crate may implement the
/// trait for a type such as `Option<PathBuf>` only if it names a type of its own too.
pub trait Value<Table>: Sized {
    /// Description of the type.
    const KIND: OptionKind;

    /// Parses a value. Returns `None` if it is invalid.
    fn parse(text: &str) -> Option<Self>;

    /// Returns the text that is parsed to this value.
    fn text(&self) -> String;

    /// Changes the value. Returns `None` if the text is invalid.
    fn update(&mut self, text: &str) -> Option<()> {
        *self = Self::parse(text)?;
        Some(())
    }
}

/// Implements [`Value`] for several types. Each row is `TYPE: KIND, PARSE, FORMAT;`.
///
/// The rows follow `for TABLE;`, or `for all;` if every table may use the types.
#[macro_export]
macro_rules! values {
    (for all; $($type:ty: $kind:expr, $parse:expr, $format:expr;)*) => {$(
        impl<Table> $crate::options::value::Value<Table> for $type {
            const KIND: $crate::options::OptionKind = $kind;

            fn parse(text: &str) -> Option<Self> {
                $parse(text)
            }

            fn text(&self) -> String {
                $format(self)
            }
        }
    )*};
    (for $table:ty; $($type:ty: $kind:expr, $parse:expr, $format:expr;)*) => {$(
        impl $crate::options::value::Value<$table> for $type {
            const KIND: $crate::options::OptionKind = $kind;

            fn parse(text: &str) -> Option<Self> {
                $parse(text)
            }

            fn text(&self) -> String {
                $format(self)
            }
        }
    )*};
}

/// Parses a value with [`FromStr`](std::str::FromStr).
pub fn parsed<T: std::str::FromStr>(text: &str) -> Option<T> {
    text.parse().ok()
}

fn number_or_auto(text: &str) -> Option<Option<u32>> {
    if text == "auto" { Some(None) } else { parsed(text).map(Some) }
}

fn size(text: &str) -> Option<u64> {
    parse_size_bytes(text).ok()
}

/// Parses a duration with a unit.
pub fn duration(text: &str) -> Option<Duration> {
    parse_duration(text).ok()
}

fn duration_or_unlimited(text: &str) -> Option<Duration> {
    if text == "unlimited" { Some(Duration::MAX) } else { duration(text) }
}

/// Formats a duration in whole milliseconds.
pub fn duration_text(duration: &Duration) -> String {
    match i64::try_from(duration.as_millis()) {
        Ok(_) => format_duration(*duration),
        Err(_) => "unlimited".into(),
    }
}

/// The maximum number of RocketMQ's delay levels.
pub(super) const MAX_DELAY_LEVELS: usize = 64;

fn delay_levels(text: &str) -> Option<Vec<Duration>> {
    let levels: Vec<_> = text.split_whitespace().map(duration).collect::<Option<_>>()?;
    if levels.is_empty() || levels.len() > MAX_DELAY_LEVELS {
        return None;
    }
    Some(levels)
}

fn delay_levels_text(levels: &[Duration]) -> String {
    levels.iter().map(duration_text).collect::<Vec<_>>().join(" ")
}

values! {
    for all;
    bool: OptionKind::Flag, parsed, Self::to_string;
    u32: OptionKind::Number, parsed, Self::to_string;
    usize: OptionKind::Number, parsed, Self::to_string;
    Option<u32>: OptionKind::Number, number_or_auto,
        |number: &Self| number.map_or("auto".into(), |number| number.to_string());
    u64: OptionKind::Size, size, |bytes: &Self| format_size_bytes(*bytes);
    Duration: OptionKind::Duration, duration_or_unlimited, duration_text;
    Vec<Duration>: OptionKind::Text("1 to 64 durations separated by spaces"), delay_levels,
        delay_levels_text;
    Placement: OptionKind::Choice(Self::NAMES), parsed, Self::to_string;
    Redundancy: OptionKind::Choice(Self::NAMES), parsed, Self::to_string;
    Compression: OptionKind::Choice(Self::NAMES), parsed, Self::to_string;
    Quantifier: OptionKind::Choice(Self::NAMES), parsed, Self::to_string;
    OnDamage: OptionKind::Choice(Self::NAMES), parsed, Self::to_string;
    Durability: OptionKind::Choice(&["group", "async", "async=DURATION,SIZE"]), Self::from_text,
        Self::to_string;
    DeleteHours: OptionKind::Text("hours from 0 to 23 separated by ';', or never"), parsed,
        Self::to_string;
    SocketAddr: OptionKind::Text("an IP address and a port"), parsed, Self::to_string;
}

impl<Table> Value<Table> for Thresholds {
    const KIND: OptionKind = OptionKind::Thresholds;

    fn parse(text: &str) -> Option<Self> {
        let mut thresholds = Self::default();
        thresholds.change(text)?;
        Some(thresholds)
    }

    fn text(&self) -> String {
        self.to_string()
    }

    fn update(&mut self, text: &str) -> Option<()> {
        self.change(text)
    }
}
