//! Names of index files: the creation time in 17 digits, `yyyyMMddHHmmssSSS`.
//!
//! RocketMQ uses local time, spanlog uses UTC. Files are ordered by name, so a new name is always
//! greater than the previous ones.

/// Number of digits in a name.
const NAME_DIGITS: usize = 17;

const DAY_MS: u64 = 86_400_000;

/// The last millisecond of the year 9999.
const LAST_MS: i64 = 253_402_300_799_999;

/// Returns the number of a file that is created at `now_ms`, in milliseconds since 1970. It is
/// greater than `before`.
pub(super) fn index_number(now_ms: i64, before: Option<u64>) -> u64 {
    let now = digits_of(now_ms.clamp(0, LAST_MS) as u64);
    match before {
        Some(before) => now.max(before + 1),
        None => now,
    }
}

/// Returns a time as in RFC 3339, for people.
pub(crate) fn utc_text(time_ms: i64) -> String {
    let digits = index_name(index_number(time_ms, None));
    let date = [&digits[..4], &digits[4..6], &digits[6..8]].join("-");
    let time = [&digits[8..10], &digits[10..12], &digits[12..14]].join(":");
    format!("{date}T{time}.{}Z", &digits[14..])
}

/// Returns the name of the file with this number.
#[must_use]
pub fn index_name(number: u64) -> String {
    format!("{number:0NAME_DIGITS$}")
}

/// Returns the number in a name, or `None` if it is not the name of an index file.
#[must_use]
pub(crate) fn parse_index_name(name: &str) -> Option<u64> {
    let is_valid = name.len() == NAME_DIGITS && name.bytes().all(|byte| byte.is_ascii_digit());
    if is_valid { name.parse().ok() } else { None }
}

/// Returns the date and time as one decimal number. Years start in March, so that the leap day
/// comes last (Hinnant's `civil_from_days`).
fn digits_of(ms: u64) -> u64 {
    let days = ms / DAY_MS + 719_468;
    let era = days / 146_097;
    let day = days % 146_097;
    let year = (day - day / 1_460 + day / 36_524 - day / 146_096) / 365;
    let day_of_year = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day_of_year + 2) / 153;
    let day_of_month = day_of_year - (153 * month + 2) / 5 + 1;
    let month = if month < 10 { month + 3 } else { month - 9 };
    let year = era * 400 + year + u64::from(month <= 2);
    let seconds = ms % DAY_MS / 1000;
    let millis = ms % 1000;
    let hour = seconds / 3600;
    let minute = seconds / 60 % 60;
    let second = seconds % 60;
    let date = (year * 100 + month) * 100 + day_of_month;
    (((date * 100 + hour) * 100 + minute) * 100 + second) * 1000 + millis
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_encode_utc_time() {
        let rows = [
            (0, "19700101000000000"),
            (951_782_400_000, "20000229000000000"),
            (1_700_000_000_123, "20231114221320123"),
            (1_709_251_199_999, "20240229235959999"),
            (i64::MIN, "19700101000000000"),
            (i64::MAX, "99991231235959999"),
        ];
        for (ms, name) in rows {
            assert_eq!(index_name(index_number(ms, None)), name);
            assert_eq!(parse_index_name(name), Some(index_number(ms, None)));
        }
    }

    /// Neither a clock that steps back nor another time zone may change the order of the files.
    #[test]
    fn names_always_increase() {
        let before = 20_231_114_221_320_123;
        assert_eq!(index_number(0, Some(before)), before + 1);
        assert_eq!(index_number(1_700_000_000_123, Some(before)), before + 1);
        assert_eq!(index_number(1_700_000_000_124, Some(before)), before + 1);
    }

    #[test]
    fn parse_rejects_other_names() {
        for name in ["", "2023111422132012", "202311142213201234", "2023111422132012x"] {
            assert_eq!(parse_index_name(name), None, "{name}");
        }
    }
}
