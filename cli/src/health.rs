//! Judges the health of a store. The exit code of `spanlog disks`, `/healthz`, the alerts and the
//! page all come from here, so they never disagree.

use std::path::{Path, PathBuf};

use indicatif::HumanBytes;
use serde::{Serialize, Serializer};
use spanlog::ErrorKind;
use spanlog::config::Role;
use spanlog::report::{DirectoryReport, Loss, Pressure, Protection, Replication, ReplicationState};
use spanlog_args::failure::{Cause, Failure};

use crate::output::counted;
use crate::status::{Reports, Status};
use crate::totals::{Totals, deletes_when_full, root_limit, when_full};
use crate::{losses, redundancy};

/// How long a forced deletion is reported. A full store frees space at once, so a look would rarely
/// find it without any.
const FULL_WARNING_MS: i64 = 3_600_000;

/// The kinds of problems, the most serious first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The store cannot be opened.
    Unreadable,
    /// A flush failed, and the store must be reopened.
    Poisoned,
    /// A directory or the root is missing, hangs or fails.
    Offline,
    /// Messages or changes of the journal are missing, and the operator has not abandoned them.
    Loss,
    /// Appends are refused.
    Refused,
    /// The owner or a disk does not answer.
    Unresponsive,
    /// A disk that is online has failed a read or a write within the last minute.
    Failing,
    /// Records or index entries are corrupt, or their sectors cannot be read.
    Damaged,
    /// Messages were abandoned. The operator knows, so this and the rest are only warnings.
    Abandoned,
    /// Messages are on one disk, although the store has redundancy.
    Degraded,
    /// Segments are deleted before they expire, or that frees no space.
    Full,
    /// The disk of the root is above `clean`, and will be full before those of the log.
    RootFilling,
    /// A disk is much slower than the others.
    Slow,
    /// Segments should move, but cannot.
    MoveBlocked,
    /// The store neither leads nor follows, or lacks followers or its coordinator.
    Replication,
    /// A consume queue cannot be written.
    Index,
    /// A report failed.
    Incomplete,
    /// A directory is being taken out of use, and the next step is the operator's.
    Draining,
}

impl Kind {
    /// Each kind with its name in JSON and metrics.
    pub const NAMES: [(Self, &str); 18] = [
        (Self::Unreadable, "unreadable"),
        (Self::Poisoned, "poisoned"),
        (Self::Offline, "offline"),
        (Self::Loss, "loss"),
        (Self::Refused, "refused"),
        (Self::Unresponsive, "unresponsive"),
        (Self::Failing, "failing"),
        (Self::Damaged, "damaged"),
        (Self::Abandoned, "abandoned"),
        (Self::Degraded, "degraded"),
        (Self::Full, "full"),
        (Self::RootFilling, "root_filling"),
        (Self::Slow, "slow"),
        (Self::MoveBlocked, "move_blocked"),
        (Self::Replication, "replication"),
        (Self::Index, "index"),
        (Self::Incomplete, "incomplete"),
        (Self::Draining, "draining"),
    ];

    /// Returns the name in JSON and metrics.
    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize].1
    }

    /// Returns the kind of error whose exit code reports the problem, or `None` for a warning.
    pub fn error_kind(self) -> Option<ErrorKind> {
        match self {
            Self::Unreadable | Self::Failing => Some(ErrorKind::Io),
            Self::Damaged => Some(ErrorKind::Corrupt),
            Self::Poisoned => Some(ErrorKind::Poisoned),
            Self::Offline | Self::Loss => Some(ErrorKind::Offline),
            Self::Refused => Some(ErrorKind::Full),
            Self::Unresponsive => Some(ErrorKind::Unresponsive),
            _ => None,
        }
    }
}

impl Serialize for Kind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

/// Something that needs the operator.
#[derive(Clone, Debug, Serialize)]
pub struct Problem {
    /// What is wrong.
    pub kind: Kind,
    /// True if it makes the store unhealthy, false for a warning.
    pub is_error: bool,
    /// A few words that stay the same while the problem lasts.
    pub title: String,
    /// The details; can be empty.
    pub detail: String,
    /// The ways out.
    pub remedies: Vec<Remedy>,
}

/// A way out of a problem.
#[derive(Clone, Debug, Serialize)]
pub struct Remedy {
    /// When it applies, or what it does.
    pub text: &'static str,
    /// The command line, if there is one.
    pub command: Option<String>,
}

impl Problem {
    /// Returns title and details in one line.
    pub fn line(&self) -> String {
        if self.detail.is_empty() {
            return self.title.clone();
        }
        format!("{}: {}", self.title, self.detail)
    }
}

/// The problems of a store.
#[derive(Clone, Debug)]
pub struct Health {
    root: PathBuf,
    /// The most serious one comes first.
    pub problems: Vec<Problem>,
}

impl Health {
    /// Judges a store.
    pub fn of(status: &Status) -> Self {
        let mut health = Self { root: status.root.clone(), problems: Vec::new() };
        match &status.reports {
            Ok(reports) => {
                for directory in &reports.inspection.directories {
                    health.check_directory(directory, reports);
                    health.check_disk(directory);
                }
                health.check_losses(reports);
                health.check_redundancy(reports);
                health.check_indexes(reports);
                health.check_appends(reports, status.time_ms);
                health.check_root(&reports.inspection.root_disk);
                health.check_root_space(reports);
                health.check_features(reports);
                if let Some(error) = &reports.failure {
                    health.add_failure(Kind::Incomplete, "a report is incomplete", error);
                }
            }
            Err(error) => health.add_failure(Kind::Unreadable, "the store cannot be read", error),
        }
        health.problems.sort_by_key(|problem| problem.kind);
        health
    }

    /// Returns the kind of the most serious error, or `None` if the store is healthy.
    pub fn error_kind(&self) -> Option<ErrorKind> {
        self.problems.first()?.kind.error_kind()
    }

    /// Returns true if there are at most warnings.
    pub fn is_healthy(&self) -> bool {
        self.error_kind().is_none()
    }

    /// Returns the verdict in a few words.
    pub fn summary(&self) -> String {
        let errors = self.problems.iter().filter(|problem| problem.is_error).count();
        match (errors, self.problems.len()) {
            (0, 0) => "healthy".into(),
            (0, warnings) => format!("healthy, {}", counted(warnings as u64, "warning")),
            (errors, _) => format!("unhealthy, {}", counted(errors as u64, "problem")),
        }
    }

    fn add(&mut self, kind: Kind, title: impl Into<String>, detail: impl Into<String>) {
        self.problems.push(Problem {
            kind,
            is_error: kind.error_kind().is_some(),
            title: title.into(),
            detail: detail.into(),
            remedies: Vec::new(),
        });
    }

    /// Adds a remedy to the last problem. `arguments` are those of `spanlog`, or empty.
    fn advise(&mut self, text: &'static str, arguments: &str) {
        let command = (!arguments.is_empty()).then(|| command_line(arguments, &self.root));
        let problem = self.problems.last_mut().expect("a remedy follows its problem");
        problem.remedies.push(Remedy { text, command });
    }

    fn add_failure(&mut self, kind: Kind, title: &str, failure: &Failure) {
        let detail = failure.to_string();
        if failure.cause == Cause::Store(ErrorKind::Unresponsive) {
            self.add(Kind::Unresponsive, "the store does not answer", detail);
            self.advise("check that its program runs, and the kernel's log for disk errors", "");
            return;
        }
        self.add(kind, title, detail);
        if failure.cause == Cause::Store(ErrorKind::Corrupt) {
            self.advise("list the damage", "verify");
        }
    }

    fn check_directory(&mut self, directory: &DirectoryReport, reports: &Reports) {
        let name = directory.path.display();
        let path = quoted(&directory.path);
        if let Some(why) = &directory.offline {
            self.add(Kind::Offline, format!("{name} is offline"), why);
            self.advise("repair or mount the disk, and the store uses it again", "");
            let remove = format!("disks remove {path}");
            if directory.is_readable && directory.segments > 0 {
                self.advise(
                    "it can still be read; move its segments",
                    &format!("disks drain {path}"),
                );
                self.advise("then take it out of the store", &remove);
            } else if directory.still_needed.is_some() {
                self.advise("keep it: it may have the only file of an offline segment", "");
            } else if reports.inspection.redundancy.protection != Protection::Unprotected {
                self.advise(
                    "if it is gone for good, replace it",
                    &format!("disks replace {path} NEW"),
                );
            } else {
                let replace = format!("disks replace {path} NEW --backup BACKUP");
                self.advise("if it is gone for good, replace it", &replace);
                self.advise("without a backup, see what is lost", &remove);
            }
        } else if directory.role == Role::Draining
            && directory.segments == 0
            && let Some(reason) = &directory.still_needed
        {
            self.add(Kind::Draining, format!("{name} is draining"), reason.clone());
        } else if directory.role == Role::Draining && directory.segments + directory.mirrors == 0 {
            self.add(Kind::Draining, format!("{name} is drained"), "");
            self.advise("take it out of the store", &format!("disks remove {path} --apply"));
        } else if directory.role == Role::Draining && !reports.is_from_owner {
            let left = counted((directory.segments + directory.mirrors) as u64, "segment");
            self.add(Kind::Draining, format!("{name} is draining"), format!("{left} left"));
            self.advise("move them now", &format!("disks drain {path}"));
        }
    }

    /// Reports a disk that still works, but not well.
    fn check_disk(&mut self, directory: &DirectoryReport) {
        if directory.offline.is_some() {
            return;
        }
        let name = directory.path.display();
        let drain = format!("disks drain {}", quoted(&directory.path));
        if let Some(error) = &directory.recent_error {
            self.add(Kind::Failing, format!("the disk of {name} has errors"), error);
            self.advise("list the damage", "verify");
            self.advise("move its segments, and replace it", &drain);
        }
        if let Some(first) = directory.damaged.first() {
            let ranges = counted(directory.damaged.len() as u64, "range");
            let detail = format!("{ranges}, the first at {}: {}", first.range.start, first.reason);
            self.add(Kind::Damaged, format!("{name} has damaged records"), detail);
            self.advise("look for more", "scrub");
            self.advise("heal them from a backup", "disks restore BACKUP");
            self.advise("if its disk has bad sectors, move the other records", &drain);
            self.advise("then, to give the damaged ones up, stop the program", "repair");
        }
        if let Some(why) = &directory.slow {
            self.add(Kind::Slow, format!("{name} is slow"), why);
            self.advise("the store avoids it, and uses it again once it is fast", "");
            self.advise("if no other program keeps it busy, replace it", &drain);
        }
    }

    fn check_redundancy(&mut self, reports: &Reports) {
        let report = &reports.inspection.redundancy;
        if !matches!(report.protection, Protection::Degraded | Protection::Rebuilding) {
            return;
        }
        self.add(Kind::Degraded, "some messages have no second copy", redundancy::progress(report));
        if !reports.is_from_owner {
            self.advise(
                "if no program has the store open, copy them now",
                "disks rebalance --apply",
            );
        } else if report.protection == Protection::Degraded {
            self.advise("if the other disks lack space, add one", "disks add DIR");
        }
    }

    fn check_indexes(&mut self, reports: &Reports) {
        if let Some(why) = &reports.inspection.scrub.index_damage {
            self.add(Kind::Damaged, "an index is damaged", why);
            self.advise("if the store does not repair it, stop the program", "repair");
        }
    }

    fn check_losses(&mut self, reports: &Reports) {
        let inspection = &reports.inspection;
        // The messages of a disk that only refuses writes are not missing.
        let is_readable = |loss: &Loss| {
            let has_it = |row: &DirectoryReport| loss.directory.as_ref() == Some(&row.path);
            inspection
                .directories
                .iter()
                .any(|row| row.is_readable && row.offline.is_some() && has_it(row))
        };
        let (offline, lost): (Vec<_>, Vec<_>) =
            inspection.losses.iter().partition(|loss| loss.is_offline);
        if let Some(detail) = losses::summary(offline.into_iter().filter(|loss| !is_readable(loss)))
        {
            self.add(Kind::Loss, "messages are missing", detail);
            // Otherwise the remedies of the offline directory apply.
            if inspection.directories.iter().all(|directory| directory.offline.is_none()) {
                self.advise("get them back from a backup", "disks restore BACKUP");
                self.advise(
                    "put the files of their segments back, or see how to go without",
                    "repair",
                );
            }
        }
        if let Some(detail) = losses::summary(lost) {
            self.add(Kind::Abandoned, "messages were lost", detail);
            self.advise("get them back from a backup", "disks restore BACKUP");
        }
    }

    fn check_appends(&mut self, reports: &Reports, now_ms: i64) {
        let inspection = &reports.inspection;
        if let Some(why) = &inspection.poisoned {
            self.add(Kind::Poisoned, "the store is poisoned", why);
            self.advise_on_poison(&inspection.directories);
        }
        if let Some(why) = &inspection.journal_damage
            && inspection.root_disk.offline.is_none()
        {
            self.add(Kind::Loss, "the journal is damaged", why);
            self.advise("stop the program, and keep what is left", "repair");
        }
        if let Some(why) = &inspection.unfreed {
            self.add(Kind::Full, "deleting segments frees no space", why);
            self.advise("release the deleted files; deleting then resumes by itself", "");
        }
        let last_forced = reports.deleted.iter().rfind(|segment| segment.is_forced);
        let was_full = last_forced.is_some_and(|segment| segment.at_ms > now_ms - FULL_WARNING_MS);
        if let Some(why) = refusal(reports) {
            self.add(Kind::Refused, "appends are refused", why);
            // Otherwise the remedies of the offline directory apply.
            if reports.metrics.as_ref().is_none_or(|metrics| metrics.is_full) {
                self.advise_on_space(reports);
            }
        } else if was_full {
            let detail = "it has deleted segments before they expired within the last hour";
            self.add(Kind::Full, "the store was full", detail);
            self.advise_on_space(reports);
        } else if Totals::of(reports).headroom_bytes == Some(0) && deletes_when_full(reports) {
            self.add(Kind::Full, "the store is full", "segments are deleted before they expire");
            self.advise_on_space(reports);
        }
    }

    fn check_root(&mut self, root: &DirectoryReport) {
        if let Some(why) = &root.offline {
            self.add(Kind::Offline, "the root is offline", why);
            self.advise("repair or mount its disk, and then restart the program", "");
        } else if let Some(error) = &root.recent_error {
            self.add(Kind::Failing, "the disk of the root has errors", error);
            self.advise("make a backup while the store can be read", "copy BACKUP");
            self.advise("then stop the program, and move the root to another disk", "");
        }
    }

    fn check_root_space(&mut self, reports: &Reports) {
        let root = &reports.inspection.root_disk;
        let Some(ratio) = root.used_ratio else { return };
        if !is_root_filling(reports) {
            return;
        }
        let detail = format!(
            "{:.1} % is used, with {} of indexes; when it is full, {}",
            100.0 * ratio,
            HumanBytes(reports.inspection.index_bytes),
            when_full(reports)
        );
        self.add(Kind::RootFilling, "the disk of the root is filling up", detail);
        self.advise("free space there, or move the root to a larger disk", "");
        self.advise("keep messages for a shorter time", "config --retention DURATION");
    }

    /// A restart may fail while a directory is missing, so the order of the steps matters.
    fn advise_on_poison(&mut self, directories: &[DirectoryReport]) {
        let offline: Vec<_> = directories.iter().filter(|row| row.offline.is_some()).collect();
        if offline.is_empty() {
            return self.advise("remove the cause if it still exists, and restart the program", "");
        }
        for directory in offline {
            let abandon = format!("disks remove {} --apply", quoted(&directory.path));
            self.advise("first repair the disk or, if it is gone for good, give it up", &abandon);
        }
        self.advise("then restart the program", "");
    }

    fn advise_on_space(&mut self, reports: &Reports) {
        // Another disk for segments would not help: see `check_root_space`.
        if is_root_filling(reports) {
            return self.advise("see what keeps the oldest segments", "clean");
        }
        if reports.inspection.capacity_bytes.is_some() {
            self.advise("change the capacity", "config --capacity SIZE");
        }
        self.advise("add a disk", "disks add DIR");
        self.advise("see what keeps the oldest segments", "clean");
        self.advise("keep messages for a shorter time", "config --retention DURATION");
    }

    fn check_features(&mut self, reports: &Reports) {
        let queues = &reports.inspection.queues;
        if let Some(why) = queues.iter().find_map(|queue| queue.failure.as_ref()) {
            self.add(Kind::Index, "consume queues cannot be written", why);
            self.advise("make room on the disk of the root directory, or repair it", "");
        }
        if let Some(why) = reports.moves().and_then(|moves| moves.blocked.as_ref()) {
            self.add(Kind::MoveBlocked, "segments cannot be moved", why);
            self.advise("if the other disks lack space, add one", "disks add DIR");
        }
        let replication = live_replication(reports);
        if replication.is_some_and(|report| report.lacks_coordinator) {
            let detail = "etcd does not answer, or `spanlog serve --etcd` does not run";
            self.add(Kind::Replication, "no failover is possible", detail);
        }
        if let Some(Replication { state, problem: Some(problem), .. }) = replication {
            self.add(
                Kind::Replication,
                format!("replication has a problem while {state}"),
                problem,
            );
            self.advise("show the details", "replication");
        }
    }
}

fn is_root_filling(reports: &Reports) -> bool {
    reports.inspection.root_disk.pressure >= Pressure::Clean && root_limit(reports).is_some()
}

/// Returns the reason why appends are refused, if they are.
pub fn refusal(reports: &Reports) -> Option<&str> {
    let is_full = reports.metrics.as_ref().is_some_and(|metrics| metrics.is_full);
    let no_space = is_full.then_some("no directory has space for a new segment");
    let leader = live_replication(reports).filter(|one| one.state == ReplicationState::Leading);
    let no_followers = leader.filter(|one| !only_heals(one)).and_then(|one| one.problem.as_deref());
    reports.inspection.refused.as_deref().or(no_space).or(no_followers)
}

/// Returns true if a leader or a follower is being healed, and appends have enough followers.
fn only_heals(leader: &Replication) -> bool {
    let followers = &leader.followers;
    let is_healing = leader.missing_bytes > 0
        || followers.iter().any(|one| one.is_connected && !one.is_complete);
    let in_sync = followers.iter().filter(|one| one.is_in_sync);
    is_healing
        && in_sync.clone().all(|one| one.is_connected)
        && in_sync.count() >= leader.min_followers as usize
}

/// Returns the report of the store's owner. The files only have the saved role.
fn live_replication(reports: &Reports) -> Option<&Replication> {
    reports.replication.as_ref().filter(|_| reports.is_from_owner)
}

/// Says in a few words what happens to an append.
pub fn appends_text(reports: &Reports) -> &'static str {
    let inspection = &reports.inspection;
    let active = inspection.segments.last().and_then(|last| last.path.parent());
    let is_stuck = |row: &DirectoryReport| row.offline.is_some() && active == Some(&row.path);
    if inspection.poisoned.is_some() {
        "REFUSED: the store is poisoned"
    } else if refusal(reports).is_some() {
        "REFUSED"
    } else if inspection.directories.iter().any(is_stuck) {
        "MAY WAIT OR FAIL: the active segment is in an offline directory"
    } else {
        "accepted"
    }
}

/// Returns a command line for the store at `root`.
pub fn command_line(arguments: &str, root: &Path) -> String {
    format!("spanlog {arguments} --root {}", quoted(root))
}

/// Returns a path as one word of a shell, because operators paste the commands.
pub fn quoted(path: &Path) -> String {
    let text = path.to_string_lossy();
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-+:@".contains(c);
    if text.chars().all(is_plain) {
        return text.into_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_in_the_order_of_the_kinds() {
        for (at, (kind, _)) in Kind::NAMES.into_iter().enumerate() {
            assert_eq!(kind as usize, at);
        }
        let are_warnings = Kind::NAMES.map(|(kind, _)| kind.error_kind().is_none());
        assert!(are_warnings.is_sorted(), "the first problem decides about the health");
    }

    #[test]
    fn healing_explains_a_problem_only_while_appends_have_their_followers() {
        let only_heals = |is_connected: bool, is_in_sync: bool, is_complete: bool| {
            let follower = serde_json::json!({
                "address": "", "incarnation": 1, "position": 0, "is_rocketmq": false, "lag_ms": 0,
                "is_connected": is_connected, "is_in_sync": is_in_sync, "is_caught_up": true,
                "is_complete": is_complete,
            });
            let mut leader = Replication::default();
            leader.min_followers = 1;
            leader.followers = vec![serde_json::from_value(follower).unwrap()];
            only_heals(&leader)
        };
        assert!(only_heals(true, true, false));
        assert!(!only_heals(true, true, true));
        assert!(!only_heals(true, false, false));
        assert!(!only_heals(false, true, false));
    }

    #[test]
    fn a_pasted_path_runs_no_command() {
        assert_eq!(quoted(Path::new("/mnt/disk-1")), "/mnt/disk-1");
        assert_eq!(quoted(Path::new("/a b/$(x)'s")), r"'/a b/$(x)'\''s'");
    }
}
