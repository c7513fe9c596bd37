//! Tests of parsing.

use proptest::prelude::*;

use super::*;

#[test]
fn retention_parsing() {
    let rows = [
        ("72h", 259_200_000),
        ("3d", 259_200_000),
        ("0.1h", 360_000),
        ("6m", 360_000),
        ("1.5 s", 1500),
        (" 500ms ", 500),
        ("0h", 0),
        ("0ms", 0),
        ("0.5d", 43_200_000),
    ];
    for (text, expected) in rows {
        assert_eq!(parse_duration(text).unwrap().as_millis(), expected, "{text}");
    }
    let bad_units = ["", "720", "0", "h", "1H", "1 hour", "1h30m", "NaNh", "1\u{0661}h"];
    let bad_numbers = ["-1h", "+1h", ".5h", "1.h", "1..5h", "1e3s"];
    let bad_values = ["0.5ms", "0.0001s", "106751991168d", "99999999999999999999999d"];
    let bad = bad_units.into_iter().chain(bad_numbers).chain(bad_values);
    for text in bad {
        let error = parse_duration(text).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Invalid, "{text:?}");
        assert!(error.message().contains(&format!("{text:?}")), "{error}");
    }
}

#[test]
fn size_and_ratio_parsing() {
    let sizes = [
        ("50MB", 50_000_000),
        ("50MiB", 52_428_800),
        ("1.5GiB", 1_610_612_736),
        ("0", 0),
        ("0MiB", 0),
        ("4096", 4096),
        ("1kB", 1000),
        ("1 KB", 1000),
        ("1TiB", 1 << 40),
        ("999B", 999),
        ("9223372036854775807", i64::MAX.unsigned_abs()),
    ];
    for (text, expected) in sizes {
        assert_eq!(parse_size_bytes(text).unwrap(), expected, "{text}");
    }
    let bad = ["", "50M", "1g", "50mb", "50Mb", "1.5", "0.3B", "-1", "9223372036854775808", "8EiB"];
    for text in bad {
        assert_eq!(parse_size_bytes(text).unwrap_err().kind(), ErrorKind::Invalid, "{text:?}");
    }
    let ratios = [("0.75", 0.75), ("75%", 0.75), ("75 %", 0.75), ("1", 1.0), ("0", 0.0)];
    let more = [("100%", 1.0), ("7%", 0.07), ("33.3%", 0.333), ("85.5%", 0.855), ("0.1%", 0.001)];
    for (text, expected) in ratios.into_iter().chain(more) {
        let ratio = parse_ratio(text).unwrap();
        assert!(ratio == expected, "{text}: {ratio}");
        assert!(parse_ratio(&ratio.to_string()).unwrap() == ratio);
    }
    for text in ["", "75", "1.01", "101%", "-0.1", "NaN", "inf", "7e-1", "%", "0,75", "75%%"] {
        assert_eq!(parse_ratio(text).unwrap_err().kind(), ErrorKind::Invalid, "{text:?}");
    }
}

proptest! {
    #[test]
    fn ratios_round_trip(ratio in 0.0001_f64..=1.0) {
        let ratio = (ratio * 1e6).round() / 1e6;
        prop_assert_eq!(parse_ratio(&ratio.to_string()).unwrap(), ratio);
    }

    #[test]
    fn parsing_never_panics(text in "\\PC*") {
        let _ = (parse_size_bytes(&text), parse_duration(&text), parse_ratio(&text));
    }
}
