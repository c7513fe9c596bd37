//! The value of `--directory`: a segment directory with an optional role and thresholds.

use std::ffi::OsString;

use clap::builder::{OsStringValueParser, TypedValueParser};
use spanlog::Result;
use spanlog::config::{DirectoryOptions, Thresholds};

/// Returns a parser that accepts valid directories.
pub fn parser() -> impl TypedValueParser<Value = OsString> {
    let is_valid = |text: &OsString| DirectoryOptions::parse(text, Thresholds::default());
    OsStringValueParser::new().try_map(move |text| is_valid(&text).map(|_| text))
}

/// Returns the options of directories. Missing thresholds are those of the store.
pub fn options(texts: &[OsString], store: Thresholds) -> Result<Vec<DirectoryOptions>> {
    texts.iter().map(|text| DirectoryOptions::parse(text, store)).collect()
}
