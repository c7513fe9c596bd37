//! One look at a store, for `spanlog disks`, `spanlog map` and `spanlog serve --http`.

use std::path::{self, PathBuf};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::Args;
use spanlog::{CleanPlan, Error, ErrorKind, Inspection, Metrics, Observer, Options, Replication};

use crate::failure::{Failure, Outcome};
use crate::logger;
use crate::opening::Target;

/// The limit on the time of a look.
#[derive(Args, Clone, Copy, Debug)]
pub struct TimeoutArgs {
    /// Report the store as unresponsive if its disks or its owner do not answer within this time
    #[arg(long, value_name = "DURATION", default_value = "20s", value_parser = humantime::parse_duration)]
    pub timeout: Duration,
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
    /// Role and followers.
    pub replication: Option<Replication>,
    /// True if the reports come from the owner of a shared store instead of the files.
    pub is_from_owner: bool,
    /// The first error of a call to the owner, or of an omitted report.
    pub failure: Option<Failure>,
}

impl Reports {
    fn collect(target: &Target, timeout: Duration) -> Outcome<Self> {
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
            replication: observer.replication().map_err(&mut note).ok(),
            is_from_owner,
            failure,
        })
    }

    /// Returns the policy in force, as names and texts.
    pub fn policy_rows(&self) -> Vec<(&'static str, String)> {
        let policy = &self.policy;
        let retention = policy.get("retention").unwrap_or_default();
        vec![("retention", format!("{retention}, deleting at hours {}", policy.delete_hours))]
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
        let receiver = self.overdue.take().map_or_else(|| self.start(), Ok)?;
        match receiver.recv_timeout(self.timeout) {
            Ok(reports) => reports,
            Err(RecvTimeoutError::Timeout) => {
                self.overdue = Some(receiver);
                let limit = humantime::format_duration(self.timeout);
                let text = format!("no answer within {limit}: a disk hangs or is very slow");
                Err(Error::new(ErrorKind::Unresponsive, text).into())
            }
            Err(RecvTimeoutError::Disconnected) => {
                Err(Error::new(ErrorKind::Io, "the thread that reads the store has panicked")
                    .into())
            }
        }
    }

    fn start(&self) -> Outcome<Receiver<Outcome<Reports>>> {
        let (sender, receiver) = mpsc::channel();
        let target = self.target.clone();
        let timeout = self.timeout;
        let look = move || {
            // Each look would repeat the warnings of opening. The health report has their content.
            logger::quiet_this_thread();
            drop(sender.send(Reports::collect(&target, timeout)));
        };
        let started = thread::Builder::new().name("look".into()).spawn(look);
        started.map_err(|error| Failure::other("start a thread", &error))?;
        Ok(receiver)
    }
}
