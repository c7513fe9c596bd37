//! Writes log messages to standard error: as text, or with `--json` as one object per line.

use std::cell::Cell;
use std::io::Write;

use anstyle::{AnsiColor, Style};
use log::{Level, LevelFilter, Log, Metadata, Record};
use serde_json::json;

use crate::escape::{json_text, visible};
use crate::spelling::{VERBATIM, with_flags};

#[derive(Debug)]
struct StderrLog {
    json: bool,
}

thread_local! {
    static IS_QUIET: Cell<bool> = const { Cell::new(false) };
}

/// Hides the messages of the calling thread, unless debug messages are written.
pub fn quiet_this_thread() {
    IS_QUIET.set(log::max_level() < LevelFilter::Debug);
}

/// Installs the logger. Warnings are always written; each `-v` adds a level. Call once.
pub fn start(verbose: u8, json: bool) {
    let level = match verbose {
        0 => LevelFilter::Warn,
        1 => LevelFilter::Info,
        2 => LevelFilter::Debug,
        _ => LevelFilter::Trace,
    };
    if log::set_boxed_logger(Box::new(StderrLog { json })).is_ok() {
        log::set_max_level(level);
    }
}

fn style(level: Level) -> Style {
    match level {
        Level::Error => Style::new().bold().fg_color(Some(AnsiColor::Red.into())),
        Level::Warn => Style::new().bold().fg_color(Some(AnsiColor::Yellow.into())),
        _ => Style::new().dimmed(),
    }
}

impl Log for StderrLog {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.level() <= log::max_level() && !IS_QUIET.get()
    }

    fn log(&self, record: &Record<'_>) {
        if !self.enabled(record.metadata()) {
            return;
        }
        let level = match record.level() {
            Level::Warn => "warning".to_owned(),
            other => other.as_str().to_ascii_lowercase(),
        };
        let text = if self.json {
            json_text(&json!({"log": {"level": level, "message": record.args().to_string()}}))
        } else {
            let style = style(record.level());
            let mut message = record.args().to_string();
            if record.target() != VERBATIM {
                message = with_flags(&message);
            }
            format!("{style}{level}:{style:#} {}", visible(&message))
        };
        // Standard error may be closed.
        let _ = writeln!(anstream::stderr(), "{text}");
    }

    fn flush(&self) {}
}
