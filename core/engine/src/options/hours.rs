//! The hours of the day during which expired segments are deleted.

use std::fmt;
use std::str::FromStr;

use crate::error::{Error, ErrorKind, Result};

/// A set of hours of the day, from 0 to 23, in local time (RocketMQ's `deleteWhen`). Default: 4.
///
/// Each hour is an interval: with hour 4, every cleaning round from 04:00:00 to 04:59:59 deletes
/// the segments that have expired by then. When daylight saving time starts or ends, an hour that
/// is skipped has no cleaning that day, and an hour that occurs twice has it twice. Neither does
/// harm.
///
/// The text format is RocketMQ's: hours separated by `;`. An empty set is written as `never`.
///
/// ```
/// use spanlog::config::DeleteHours;
/// let hours: DeleteHours = "4;16".parse()?;
/// assert!(hours.contains(16) && !hours.contains(5));
/// assert_eq!(hours.to_string(), "04;16");
/// # Ok::<(), spanlog::Error>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct DeleteHours {
    /// Bit `h` is set if hour `h` is in the set.
    bits: u32,
}

impl DeleteHours {
    /// The empty set: expired segments are only deleted when disks fill up or on request.
    pub const NEVER: Self = Self { bits: 0 };

    /// Returns true if the set contains `hour`. Returns false for hours above 23.
    #[must_use]
    pub fn contains(self, hour: u32) -> bool {
        hour < 24 && self.bits & (1 << hour) != 0
    }

    /// Returns the hours in ascending order.
    pub fn hours(self) -> impl Iterator<Item = u32> {
        (0..24).filter(move |&hour| self.contains(hour))
    }
}

impl Default for DeleteHours {
    fn default() -> Self {
        Self { bits: 1 << 4 }
    }
}

impl fmt::Display for DeleteHours {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Self::NEVER {
            return f.write_str("never");
        }
        for (i, hour) in self.hours().enumerate() {
            let separator = if i == 0 { "" } else { ";" };
            write!(f, "{separator}{hour:02}")?;
        }
        Ok(())
    }
}

impl FromStr for DeleteHours {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        if text.trim() == "never" {
            return Ok(Self::NEVER);
        }
        let mut set = Self::NEVER;
        for part in text.split(';') {
            let Some(hour) = parse_hour(part.trim()) else {
                let message = format!(
                    "option delete_hours is {text:?}: it must be never, or hours from 0 to 23: 4;16"
                );
                return Err(Error::new(ErrorKind::Invalid, message));
            };
            set.bits |= 1 << hour;
        }
        Ok(set)
    }
}

/// Parses an hour of one or two digits; `+4` and `004` are invalid.
fn parse_hour(text: &str) -> Option<u32> {
    let digits = matches!(text.len(), 1 | 2) && text.bytes().all(|byte| byte.is_ascii_digit());
    if digits { text.parse().ok().filter(|&hour| hour < 24) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hours(text: &str) -> Vec<u32> {
        text.parse::<DeleteHours>().unwrap().hours().collect()
    }

    #[test]
    fn delete_when_table() {
        let rows: [(&str, &[u32], &str); 7] = [
            ("04", &[4], "04"),
            ("4", &[4], "04"),
            ("04;16", &[4, 16], "04;16"),
            (" 16 ; 4 ", &[4, 16], "04;16"),
            ("0;23", &[0, 23], "00;23"),
            ("4;04", &[4], "04"),
            ("never", &[], "never"),
        ];
        for (text, expected, shown) in rows {
            assert_eq!(hours(text), expected, "{text}");
            let set = text.parse::<DeleteHours>().unwrap();
            assert_eq!(set.to_string(), shown);
            assert_eq!(shown.parse::<DeleteHours>().unwrap(), set);
        }
    }

    /// In RocketMQ, these values throw an exception in the cleaning timer. Here they fail at open.
    #[test]
    fn bad_delete_when_rejected_at_open() {
        let rows = [
            "", " ", "24", "-1", "+4", "04:30", "04,16", "four", "4;", ";4", "4;;16", "004", "4.0",
        ];
        for text in rows {
            let error = text.parse::<DeleteHours>().unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Invalid, "{text:?}");
            assert!(error.message().contains("delete_hours"), "{error}");
        }
    }

    #[test]
    fn an_hour_lasts_from_minute_0_to_59() {
        let set = DeleteHours::default();
        let rows = [("03:59:59", false), ("04:00:00", true), ("04:59:59", true), ("05:00", false)];
        for (time, inside) in rows {
            let hour = time[..2].parse().unwrap();
            assert_eq!(set.contains(hour), inside, "{time}");
        }
        assert!((24..70).all(|hour| !set.contains(hour)));
    }
}
