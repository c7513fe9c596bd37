//! Progress bars and spinners on standard error.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};

const BYTES: &str = "{msg} {wide_bar} {bytes}/{total_bytes} {bytes_per_sec} {eta}";
const COUNT: &str = "{msg} {wide_bar} {human_pos}/{human_len} {eta}";
const BYTES_UNKNOWN: &str = "{spinner} {msg} {bytes} {bytes_per_sec}";
const SPINNER: &str = "{spinner} {msg} {elapsed}";

/// The unit of a progress bar.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// Bytes.
    Bytes,
    /// Items, such as messages.
    Count,
}

fn styled(bar: ProgressBar, template: &str, text: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(template);
    bar.set_style(style.expect("the templates above are valid").progress_chars("=> "));
    bar.set_message(text.to_owned());
    bar.enable_steady_tick(Duration::from_millis(100));
    bar
}

/// Starts a progress bar up to `len`, or a spinner if the length is unknown. Hidden unless `shown`.
pub fn bar(shown: bool, unit: Unit, len: Option<u64>, text: &str) -> ProgressBar {
    if !shown {
        return ProgressBar::hidden();
    }
    match (len, unit) {
        (Some(len), Unit::Bytes) => styled(ProgressBar::new(len), BYTES, text),
        (Some(len), Unit::Count) => styled(ProgressBar::new(len), COUNT, text),
        (None, _) => styled(ProgressBar::new_spinner(), BYTES_UNKNOWN, text),
    }
}

/// Starts a spinner for work without progress information. Hidden unless `shown`.
pub fn spinner(shown: bool, text: &str) -> ProgressBar {
    if shown { styled(ProgressBar::new_spinner(), SPINNER, text) } else { ProgressBar::hidden() }
}
