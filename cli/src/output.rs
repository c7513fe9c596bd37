//! Standard output: either human-readable text or one JSON object per line.

use std::fmt::Display;
use std::io::{self, BufWriter, IsTerminal, Stdout, Write};

use anstream::{AutoStream, ColorChoice};
use anstyle::Style;
use indicatif::{HumanCount, ProgressBar};
use serde::Serialize;
use spanlog_args::escape::{visible, write_json};
use spanlog_args::failure::{Failure, Outcome};

use crate::progress;

/// Returns `count` and the noun in singular or plural, as in "2 records".
pub fn counted(count: u64, noun: &str) -> String {
    let ending = if count == 1 { "" } else { "s" };
    format!("{} {noun}{ending}", HumanCount(count))
}

/// Buffered standard output. Call [`Output::flush`] for output that must appear immediately.
#[derive(Debug)]
pub struct Output {
    json: bool,
    has_color: bool,
    stream: BufWriter<Stdout>,
}

impl Output {
    /// Creates the output. Colors are used on a terminal unless `no_color` or the environment
    /// variable `NO_COLOR` is set.
    pub fn new(json: bool, no_color: bool) -> Self {
        if no_color {
            ColorChoice::Never.write_global();
        }
        let has_color = !json && AutoStream::choice(&io::stdout()) != ColorChoice::Never;
        Self { json, has_color, stream: BufWriter::with_capacity(1 << 16, io::stdout()) }
    }

    /// Returns true if the output is JSON.
    pub fn is_json(&self) -> bool {
        self.json
    }

    /// Writes one JSON object and a newline.
    pub fn object(&mut self, object: &impl Serialize) -> Outcome<()> {
        write_json(&mut self.stream, object)
            .and_then(|()| self.stream.write_all(b"\n"))
            .map_err(|error| Failure::output(&error))
    }

    /// Writes one line of text. Control characters are escaped, except for a leading newline, which
    /// produces an empty line.
    pub fn line(&mut self, text: impl Display) -> Outcome<()> {
        let text = text.to_string();
        match text.strip_prefix('\n') {
            Some(text) => self.styled_line(format_args!("\n{}", visible(text))),
            None => self.styled_line(visible(&text)),
        }
    }

    /// Writes one line without escaping. Requires: text from a store is already escaped.
    pub fn styled_line(&mut self, text: impl Display) -> Outcome<()> {
        writeln!(self.stream, "{text}").map_err(|error| Failure::output(&error))
    }

    /// Writes raw bytes.
    pub fn bytes(&mut self, bytes: &[u8]) -> Outcome<()> {
        self.stream.write_all(bytes).map_err(|error| Failure::output(&error))
    }

    /// Flushes the buffer.
    pub fn flush(&mut self) -> Outcome<()> {
        self.stream.flush().map_err(|error| Failure::output(&error))
    }

    /// Returns the text with control characters escaped, and styled if colors are enabled.
    pub fn paint(&self, style: Style, text: impl Display) -> String {
        let text = visible(&text.to_string());
        if self.has_color { format!("{style}{text}{style:#}") } else { text }
    }

    /// Writes a section heading. A leading newline produces an empty line.
    pub fn heading(&mut self, text: &str) -> Outcome<()> {
        let (gap, text) = text.strip_prefix('\n').map_or(("", text), |text| ("\n", text));
        let painted = self.paint(Style::new().bold(), text);
        self.styled_line(format_args!("{gap}{painted}"))
    }

    /// Returns true if progress bars are shown: standard error is a terminal and the output is
    /// text.
    pub fn shows_progress(&self) -> bool {
        !self.json && io::stderr().is_terminal()
    }

    /// Starts a spinner for work of unknown length. It is hidden if progress is not shown.
    pub fn spinner(&self, text: &str) -> ProgressBar {
        progress::spinner(self.shows_progress(), text)
    }
}

#[cfg(test)]
mod tests {
    use super::counted;

    #[test]
    fn counted_uses_singular_for_one() {
        let texts = [0, 1, 2, 1_000_000].map(|count| counted(count, "record"));
        assert_eq!(texts, ["0 records", "1 record", "2 records", "1,000,000 records"]);
    }
}
