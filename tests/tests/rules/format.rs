//! Checks the constants in `FORMAT.md`.

use crate::source::read;

/// Returns the value of a constant in `FORMAT.md`.
fn documented(format: &str, name: &str) -> Option<String> {
    let row = format.lines().find(|line| line.starts_with(&format!("| {name} | ")))?;
    Some(row.split('|').nth(2)?.trim().to_owned())
}

/// Returns the constants whose value in the code differs from `FORMAT.md`.
fn wrong_constants(format: &str) -> Vec<String> {
    use spanlog::internal::{FRAME_ALIGN_BYTES, FRAME_HEAD_BYTES, record as r};
    let magic = |value: i32| format!("{value:08X}");
    let code = [
        ("MAGIC_V1", magic(r::MAGIC_V1)),
        ("MAGIC_V2", magic(r::MAGIC_V2)),
        ("MAGIC_PADDING", magic(r::MAGIC_PADDING)),
        ("PADDING_BYTES", r::PADDING_BYTES.to_string()),
        ("MIN_RECORD_BYTES", r::MIN_RECORD_BYTES.to_string()),
        ("MAX_TOPIC_BYTES", r::MAX_TOPIC_BYTES.to_string()),
        ("MAX_PROPERTIES_BYTES", r::MAX_PROPERTIES_BYTES.to_string()),
        ("SLOTS_BYTES", spanlog::internal::slots::Slots::LEN.to_string()),
        ("FRAME_HEAD_BYTES", FRAME_HEAD_BYTES.to_string()),
        ("FRAME_ALIGN_BYTES", FRAME_ALIGN_BYTES.to_string()),
        ("MAX_READERS", spanlog::config::MAX_READERS.to_string()),
        ("MAX_READER_NAME_BYTES", spanlog::config::MAX_READER_NAME_BYTES.to_string()),
    ];
    let differs = |(name, value): &(&str, String)| documented(format, name).as_ref() != Some(value);
    code.into_iter().filter(differs).map(|(name, value)| format!("{name} is {value}")).collect()
}

#[test]
fn constants_match_the_format_document() {
    assert_eq!(wrong_constants(&read("FORMAT.md")), [""; 0]);
}

#[test]
fn wrong_constants_in_the_format_document_are_detected() {
    let wrong = read("FORMAT.md").replace("| PADDING_BYTES | 8 |", "| PADDING_BYTES | 9 |");
    assert_eq!(wrong_constants(&wrong), ["PADDING_BYTES is 8"]);
    let missing = read("FORMAT.md").replace("| MAGIC_V2 |", "| MAGIC |");
    assert_eq!(wrong_constants(&missing), ["MAGIC_V2 is DAA320AB"]);
}
