//! One look at a store, for `spanlog disks`, `spanlog inspect map` and `spanlog serve --http`.

use std::io;
use std::path::{self, PathBuf};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::Args;
use humantime::{format_duration, parse_duration};
use indicatif::HumanBytes;
use spanlog::config::Role;
use spanlog::report::{
    CleanPlan, CursorReport, DeletedSegment, Inspection, Metrics, MoveReport, Observer,
    Replication, TopicReport,
};
use spanlog::{Error, ErrorKind, Options};
use spanlog_args::failure::{Cause, Failure, Outcome};
use spanlog_args::logger;
use spanlog_args::store::{StoreArgs, Target};

/// The limit on the time of a look.
#[derive(Args, Clone, Copy, Debug)]
pub struct TimeoutArgs {
    /// Report the store as unresponsive if its disks or its owner do not answer within this time
    #[arg(long, value_name = "DURATION", default_value = "20s", value_parser = parse_duration)]
    pub timeout: Duration,
}

impl TimeoutArgs {
    /// Returns the selected store. That reads its saved options, so the disk of its root can hang.
    pub fn target(self, store: &StoreArgs) -> Outcome<Target> {
        let store = store.clone();
        receive(&start(move || store.target())?, self.timeout)?
    }
}

/// The state of a store at one time.
#[derive(Debug)]
pub struct Status {
    /// Root directory of the store.
    pub root: PathBuf,
    /// When the look ended, in milliseconds since 1970.
    pub time_ms: i64,
    /// The reports, or the reason why there are none.
    pub reports: Outcome<Reports>,
}

/// The reports on a store. One that fails is omitted, because a sick store needs the others most.
#[derive(Debug)]
pub struct Reports {
    /// Directories, segments and queues.
    pub inspection: Inspection,
    /// The options in force.
    pub policy: Options,
    /// Counters and cursors.
    pub metrics: Option<Metrics>,
    /// What retention does next.
    pub plan: Option<CleanPlan>,
    /// The latest segments that the owner has deleted.
    pub deleted: Vec<DeletedSegment>,
    /// Role and followers.
    pub replication: Option<Replication>,
    /// True if the reports come from the owner of a shared store instead of the files.
    pub is_from_owner: bool,
    /// The first error of a call to the owner, or of an omitted report.
    pub failure: Option<Failure>,
}

impl Reports {
    fn collect(target: &Target, timeout: Duration) -> Outcome<Self> {
        // Each look would repeat the warnings of opening. The health report has their content.
        logger::quiet_this_thread();
        // If the owner is silent, enough time remains to read the files.
        let owner_timeout =
            (timeout / 4).clamp(Duration::from_millis(100), Duration::from_secs(600));
        let options = target.options.clone().allow_offline(true).owner_timeout(owner_timeout);
        let mut observer = Observer::new(&target.root, options.clone().shared(true));
        let mut failure = None;
        let inspection = match observer.inspect() {
            Err(error) if !observer.has_read_files() => {
                failure = Some(Failure::from(error));
                observer = Observer::new(&target.root, options.shared(false));
                observer.inspect()?
            }
            outcome => outcome?,
        };
        let is_from_owner = !observer.has_read_files();
        let mut note = |error: Error| {
            failure.get_or_insert(error.into());
        };
        Ok(Self {
            inspection,
            policy: target.policy(),
            metrics: observer.metrics().map_err(&mut note).ok(),
            plan: observer.plan_clean().map_err(&mut note).ok(),
            deleted: observer.deleted_segments().map_err(&mut note).unwrap_or_default(),
            replication: observer.replication().map_err(&mut note).ok(),
            is_from_owner,
            failure,
        })
    }

    /// Returns the cursors, if they could be read.
    pub fn cursors(&self) -> &[CursorReport] {
        self.metrics.as_ref().map_or(&[], |metrics| &metrics.cursors)
    }

    /// Returns the largest topics and those near their quotas, if they could be measured.
    pub fn topics(&self) -> &[TopicReport] {
        self.metrics.as_ref().map_or(&[], |metrics| &metrics.topics)
    }

    /// Returns the moves between directories. Only the owner knows them.
    pub fn moves(&self) -> Option<&MoveReport> {
        self.metrics.as_ref().filter(|metrics| metrics.is_writer).map(|metrics| &metrics.moves)
    }

    /// Returns the policy in force, as names and texts.
    pub fn policy_rows(&self) -> Vec<(&'static str, String)> {
        let option = |name| self.policy.get(name).unwrap_or_default();
        let retention = if self.policy.retention == Duration::MAX {
            "unlimited; nothing expires".to_owned()
        } else {
            format!("{}, deleting at hours {}", option("retention"), option("delete_hours"))
        };
        let move_rate = match self.policy.move_rate {
            0 => "unlimited".to_owned(),
            bytes => format!("{}/s", HumanBytes(bytes)),
        };
        let mut rows = vec![
            ("retention", retention),
            ("durability", option("durability")),
            ("placement", option("placement")),
            ("move rate", move_rate),
        ];
        if self.inspection.directories.iter().any(|row| row.role == Role::Cold) {
            rows.push(("cold after", option("cold_after")));
        }
        rows
    }

    /// Returns true if a full store deletes segments before they expire, instead of refusing.
    pub fn deletes_early(&self) -> bool {
        self.policy.forced_clean && self.policy.retention != Duration::MAX
    }

    /// Says who has the store open, as far as that is known.
    pub fn source(&self) -> &'static str {
        if self.is_from_owner {
            "running, as reported by its owner"
        } else if self.inspection.was_clean {
            "closed"
        } else {
            "open without the option shared, or not closed cleanly; as its files show it"
        }
    }
}

/// Looks at a store, and answers in time even if a system call hangs.
#[derive(Debug)]
pub struct Watchdog {
    target: Target,
    timeout: Duration,
    /// The result of a look that took too long. No other look starts until it has ended, so a disk
    /// that hangs for days costs one thread.
    overdue: Option<Receiver<Outcome<Reports>>>,
}

impl Watchdog {
    /// Creates a watchdog. This does not access the store yet.
    pub fn new(target: Target, args: TimeoutArgs) -> Self {
        Self { target, timeout: args.timeout, overdue: None }
    }

    /// Returns the current state of the store.
    pub fn look(&mut self) -> Status {
        let reports = self.reports();
        let root = &self.target.root;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Status {
            root: path::absolute(root).unwrap_or_else(|_| root.clone()),
            time_ms: i64::try_from(now.as_millis()).unwrap_or(i64::MAX),
            reports,
        }
    }

    fn reports(&mut self) -> Outcome<Reports> {
        let target = self.target.clone();
        let timeout = self.timeout;
        let look = || start(move || Reports::collect(&target, timeout));
        let receiver = self.overdue.take().map_or_else(look, Ok)?;
        let answer = receive(&receiver, timeout);
        if answer.as_ref().is_err_and(|failure| failure.cause != Cause::Other) {
            self.overdue = Some(receiver);
        }
        answer?
    }
}

/// Runs `work` in a thread that may never end.
fn start<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Outcome<Receiver<T>> {
    let (sender, receiver) = mpsc::channel();
    let started =
        thread::Builder::new().name("look".into()).spawn(move || drop(sender.send(work())));
    started.map_err(|error| Failure::other("start a thread", &error))?;
    Ok(receiver)
}

/// Waits for the result of [`start`]. The cause is `Other` if there will be none.
fn receive<T>(receiver: &Receiver<T>, timeout: Duration) -> Outcome<T> {
    receiver.recv_timeout(timeout).map_err(|error| match error {
        RecvTimeoutError::Timeout => {
            let limit = format_duration(timeout);
            let text = format!("no answer within {limit}: a disk hangs or is very slow");
            Error::new(ErrorKind::Unresponsive, text).into()
        }
        RecvTimeoutError::Disconnected => {
            Failure::other("read the store", &io::Error::other(error))
        }
    })
}
