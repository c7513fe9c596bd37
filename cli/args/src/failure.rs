//! Errors of the command and their exit codes.

use std::error::Error as _;
use std::fmt;
use std::io::{self, Write};
use std::ops::Range;
use std::path::Path;
use std::process::ExitCode;

use anstyle::{AnsiColor, Style};
use serde_json::json;
use spanlog::{Error, ErrorKind};

use crate::escape::{json_text, visible};
use crate::spelling::with_flags;

/// The result of an operation of the command.
pub type Outcome<T> = Result<T, Failure>;

/// Why a command failed or stopped early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The store returned an error of this kind.
    Store(ErrorKind),
    /// The command line is invalid.
    Usage,
    /// An operation outside the store failed.
    Other,
    /// The store is damaged, and the command has already reported how.
    Damaged,
    /// The store has a problem of this kind, and the command has already reported it.
    Unhealthy(ErrorKind),
    /// SIGINT or SIGTERM was received.
    Interrupted,
    /// The reader of standard output closed the pipe. This is not an error.
    OutputClosed,
    /// The reader closed the pipe before a command that changes the store had finished.
    OutputClosedEarly,
}

/// Exit codes by error kind, as listed in `spanlog --help`. Scripts rely on them: never renumber.
pub const STORE_CODES: [(ErrorKind, u8); 15] = [
    (ErrorKind::Invalid, 3),
    (ErrorKind::TooLarge, 4),
    (ErrorKind::Full, 5),
    (ErrorKind::Gone, 6),
    (ErrorKind::Offline, 7),
    (ErrorKind::Foreign, 8),
    (ErrorKind::Locked, 9),
    (ErrorKind::Version, 10),
    (ErrorKind::Corrupt, 11),
    (ErrorKind::Io, 12),
    (ErrorKind::Poisoned, 13),
    (ErrorKind::Closed, 14),
    (ErrorKind::NotLeader, 15),
    (ErrorKind::Unreplicated, 16),
    (ErrorKind::Unresponsive, 17),
];

impl Cause {
    /// Returns the exit code.
    pub fn code(self) -> u8 {
        match self {
            Self::Store(kind) | Self::Unhealthy(kind) => {
                STORE_CODES.iter().find(|row| row.0 == kind).map_or(1, |&(_, code)| code)
            }
            Self::Usage => 2,
            Self::Other | Self::Damaged | Self::OutputClosedEarly => 1,
            Self::Interrupted => 130,
            Self::OutputClosed => 0,
        }
    }

    /// Returns the value of `kind` in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Store(kind) | Self::Unhealthy(kind) => kind.name(),
            Self::Usage => "usage",
            Self::Other => "other",
            Self::Damaged => "damaged",
            Self::Interrupted => "interrupted",
            Self::OutputClosed | Self::OutputClosedEarly => "output_closed",
        }
    }

    fn is_quiet(self) -> bool {
        matches!(
            self,
            Self::Damaged | Self::Unhealthy(_) | Self::OutputClosed | Self::OutputClosedEarly
        )
    }

    /// Returns a hint on how to resolve the error, for a store or for a record queue.
    fn hint(self, is_queue: bool) -> Option<&'static str> {
        let Self::Store(kind) = self else { return None };
        match (kind, is_queue) {
            (ErrorKind::Full, false) => {
                Some("`spanlog disks` shows disk usage, `spanlog clean` what can be deleted")
            }
            (ErrorKind::Corrupt, false) => Some(
                "`spanlog verify` lists the damage, `spanlog read --skip-damaged` reads all \
                 intact messages, `spanlog disks restore BACKUP` heals records, and \
                 `spanlog repair` repairs the store without them",
            ),
            (ErrorKind::Offline, false) => Some(
                "`spanlog disks` shows what is missing. If it is a directory, --allow-offline \
                 reads up to the missing messages, `spanlog disks replace` restores them from a \
                 backup, and `spanlog disks remove DIR --apply` gives it up, \
                 after which reads skip them",
            ),
            (ErrorKind::NotLeader, false) => {
                Some("`spanlog replication` shows the leader; run the command there")
            }
            (ErrorKind::Unreplicated, false) => Some(
                "the message may or may not be stored: repeat the append with the same --id; \
                 `spanlog replication` shows the followers",
            ),
            (ErrorKind::Locked, false) => Some(
                "most commands work beside a program that shares the store: stop the program once \
                 and run `spanlog config --shared`, or give it the option shared",
            ),
            (ErrorKind::Locked, true) => Some(
                "only `spanlog queue stat`, `verify` and `peek` without --wait work while a \
                 program has the queue open",
            ),
            (ErrorKind::Corrupt, true) => {
                Some("`spanlog queue pop --skip-damaged` continues past corrupt records")
            }
            (ErrorKind::Offline, true) => Some(
                "offline records return with their disk; `spanlog queue pop --skip-offline` gives \
                 them up for good",
            ),
            _ => None,
        }
    }
}

/// An error with its location.
#[derive(Clone, Debug)]
pub struct Failure {
    /// Determines the exit code.
    pub cause: Cause,
    /// What the command was doing, as a prefix of the message. It can have names of the user.
    context: Box<str>,
    message: String,
    path: Option<Box<Path>>,
    offset: Option<u64>,
    limit: Option<u64>,
    range: Option<Box<Range<u64>>>,
    /// The topic whose quota is the cause.
    topic: Option<Box<str>>,
    has_hint: bool,
}

impl Failure {
    /// Returns the file that the failure is about.
    pub fn path(&self) -> Option<&Path> {
        self.path.as_deref()
    }

    fn new(cause: Cause, message: impl Into<String>) -> Self {
        let message = message.into();
        Self {
            cause,
            context: Box::default(),
            message,
            path: None,
            offset: None,
            limit: None,
            range: None,
            topic: None,
            has_hint: true,
        }
    }

    /// Creates an error for an invalid command line.
    pub fn usage(message: impl Into<String>) -> Self {
        Self::new(Cause::Usage, message)
    }

    /// Creates an error for a failed operation on a file outside the store.
    pub fn file(operation: &str, path: &Path, error: &io::Error) -> Self {
        let failure = Self::new(Cause::Other, format!("cannot {operation}: {error}"));
        Self { path: Some(path.into()), ..failure }
    }

    /// Creates an error for a failed operation outside the store.
    pub fn other(operation: &str, error: &io::Error) -> Self {
        Self::new(Cause::Other, format!("cannot {operation}: {error}"))
    }

    /// Creates the error for a damaged store. It is not printed: the damage is already reported.
    pub fn damaged() -> Self {
        Self::new(Cause::Damaged, "the store is damaged")
    }

    /// Creates the error for an unhealthy store. It is not printed: the problems already are.
    pub fn unhealthy(kind: ErrorKind) -> Self {
        Self::new(Cause::Unhealthy(kind), "the store is unhealthy")
    }

    /// Creates an error for a command stopped by a signal. `done` describes its progress.
    pub fn interrupted(done: impl Into<String>) -> Self {
        Self::new(Cause::Interrupted, done)
    }

    /// Creates an error for a failed write to standard output.
    pub fn output(error: &io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Self::new(Cause::OutputClosed, "the output was closed"),
            _ => Self::other("write the output", error),
        }
    }

    /// Turns a closed output into a failure. For commands that change a store: their work was not
    /// finished.
    pub fn with_unfinished_work(mut self) -> Self {
        if self.cause == Cause::OutputClosed {
            self.cause = Cause::OutputClosedEarly;
        }
        self
    }

    /// Omits the hint, for a command in which the kinds of errors have other causes.
    pub fn without_hint(self) -> Self {
        Self { has_hint: false, ..self }
    }

    /// Prefixes the message with the context `what`.
    pub fn during(mut self, what: impl fmt::Display) -> Self {
        self.context = format!("{what}: {}", self.context).into();
        self
    }

    /// Prints the error and returns the exit code. `is_queue` selects hints for record queues.
    pub fn report(&self, json: bool, is_queue: bool) -> ExitCode {
        if !self.cause.is_quiet() {
            let text = if json { json_text(&self.to_json()) } else { self.to_text(is_queue) };
            // If standard error is closed, only the exit code reports the failure.
            let _ = writeln!(anstream::stderr(), "{text}");
        }
        ExitCode::from(self.cause.code())
    }

    /// Returns the error as a JSON object.
    pub fn to_json(&self) -> serde_json::Value {
        let range =
            self.range.as_ref().map(|range| json!({"start": range.start, "end": range.end}));
        let mut object = json!({"error": {
            "kind": self.cause.name(),
            "message": format!("{}{}", self.context, self.message),
            "path": self.path.as_ref().map(|path| path.to_string_lossy()),
            "offset": self.offset,
            "limit": self.limit,
            "range": range,
        }});
        if let Some(topic) = &self.topic {
            object["error"]["topic"] = json!(topic);
        }
        object
    }

    fn to_text(&self, is_queue: bool) -> String {
        let red = Style::new().bold().fg_color(Some(AnsiColor::Red.into()));
        let spelled = Self { message: with_flags(&self.message), ..self.clone() };
        let mut text = format!("{red}error:{red:#} {}", visible(&spelled.to_string()));
        let hint = match self.topic {
            Some(_) => {
                Some("`spanlog topics list` shows quotas, `spanlog topics config` sets them")
            }
            None => self.cause.hint(is_queue),
        };
        if let Some(hint) = hint.filter(|_| self.has_hint) {
            text += &format!("\n  hint: {hint}");
        }
        text
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Cause::Store(kind) = self.cause {
            write!(f, "{kind}: ")?;
        }
        write!(f, "{}{}", self.context, self.message)?;
        if let Some(path) = &self.path {
            write!(f, ": {}", path.display())?;
        }
        let numbers = [("offset", self.offset), ("limit", self.limit)];
        for (name, number) in numbers {
            if let Some(number) = number {
                write!(f, " ({name} {number})")?;
            }
        }
        match &self.range {
            Some(range) => write!(f, " (range {}..{})", range.start, range.end),
            None => Ok(()),
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let message = match error.source() {
            Some(source) => format!("{}: {source}", error.message()),
            None => error.message().to_owned(),
        };
        Self {
            cause: Cause::Store(error.kind()),
            context: Box::default(),
            message,
            path: error.path().map(Box::from),
            offset: error.offset(),
            limit: error.limit(),
            topic: error.topic().map(Box::from),
            range: error.range().map(Box::new),
            has_hint: !error.awaits_backfill(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_codes_are_unique() {
        let mut codes: Vec<u8> = STORE_CODES.iter().map(|row| row.1).collect();
        codes.extend([Cause::Usage.code(), Cause::Other.code(), Cause::Interrupted.code(), 0]);
        let count = codes.len();
        codes.sort_unstable();
        codes.dedup();
        assert_eq!(codes.len(), count);
    }

    #[test]
    fn store_error_keeps_path_offset_limit_and_range() {
        let error = Error::new(ErrorKind::Corrupt, "the record is corrupt")
            .at(Path::new("/d/0"))
            .with_offset(7)
            .with_limit(9)
            .with_range(7..8);
        let failure = Failure::from(error).during("line 3");
        let json = failure.to_json();
        assert_eq!(json["error"]["kind"], "corrupt");
        assert_eq!(json["error"]["message"], "line 3: the record is corrupt");
        assert_eq!(json["error"]["path"], "/d/0");
        assert_eq!(json["error"]["offset"], 7);
        assert_eq!(json["error"]["range"]["end"], 8);
        let text = "corrupt: line 3: the record is corrupt: /d/0 (offset 7) (limit 9) (range 7..8)";
        assert_eq!(failure.to_string(), text);
    }

    #[test]
    fn closed_pipe_prints_no_error() {
        let pipe = Failure::output(&io::Error::from(io::ErrorKind::BrokenPipe));
        assert!(pipe.cause.is_quiet() && pipe.cause.code() == 0);
        assert_eq!(pipe.with_unfinished_work().cause.code(), 1);
        let full = Failure::output(&io::Error::from(io::ErrorKind::StorageFull));
        assert_eq!(full.cause, Cause::Other);
    }
}
