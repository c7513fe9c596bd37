//! Repair: turns the findings of a verification into a plan and applies it.
//!
//! Repair has no recovery logic of its own. It replaces segment files that have a wrong length or
//! bad sectors, overwrites corrupt ranges with records that recovery reads like any other, and then
//! opens and closes the store: recovery truncates the tail and rebuilds derived files. All bytes
//! that are removed or overwritten are saved first.

use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use spanlog_engine::base::offsets::Position;
use spanlog_engine::directory::{
    check_ownership, claim_links, is_given, lock_directories, set_aside, split_lists,
};
use spanlog_engine::disk::{Clock, EntryKind, Lock};
use spanlog_engine::engine::losses::announce_fillers;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::files::segment::is_mirror;
use spanlog_engine::files::{JOURNAL, LAST_BACKUP, LOCK, REPLICATION, discard, private_dir};
use spanlog_engine::log::{Remembered, can_fill, fill, resize, save_bytes, save_file};
use spanlog_engine::options::OnDamage;
use spanlog_engine::recovery::{
    Survey, can_finish_move, can_heal, can_renew, finish_move, heal_in_place, remove_mirrors_of,
    renew,
};

use crate::cursor::decode_value;
use crate::finding::{Finding, FindingKind};
use crate::handle::Store;
use crate::journal::{CURSORS, read_remaining_bytes, repair_file};
use crate::options::Options;
use crate::verify::verification::Verification;

/// One action of a repair.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RepairAction {
    /// Replaces a segment file of the wrong length with a copy of the correct length, and sets the
    /// old file aside. A second verification then checks its records.
    Resize {
        /// The file.
        path: PathBuf,
        /// The correct length in bytes.
        len_bytes: u64,
    },
    /// Sets aside a file that is not a segment of the log.
    SetAside {
        /// The file.
        path: PathBuf,
    },
    /// Removes a file that cannot be used, so that the store rebuilds it.
    Discard {
        /// The file.
        path: PathBuf,
    },
    /// Abandons segments that no directory of the store contains: their messages are lost, their
    /// positions and queue offsets are not assigned again, and the log continues after them.
    Abandon {
        /// The range, in positions of the log.
        range: Range<Position>,
    },
    /// Overwrites corrupt records with those of a mirror or a parity. A second verification then
    /// finds what that lacks.
    Heal {
        /// The file in which the range begins.
        path: PathBuf,
        /// The range, in positions of the log.
        range: Range<Position>,
    },
    /// Saves corrupt bytes and overwrites them with padding that readers skip.
    Pad {
        /// The file in which the range begins.
        path: PathBuf,
        /// The range, in positions of the log.
        range: Range<Position>,
    },
    /// Replaces a segment file that has bad sectors with a copy of its readable bytes, and sets the
    /// old file aside. A second verification then finds the records that lack bytes.
    Renew {
        /// The file.
        path: PathBuf,
        /// The range of its segment, in positions of the log.
        range: Range<Position>,
    },
    /// Completes the move of a segment whose new file has bad sectors, and sets the old file aside.
    /// A second repair then renews it.
    FinishMove {
        /// The new file.
        path: PathBuf,
        /// The range of its segment, in positions of the log.
        range: Range<Position>,
    },
    /// Saves the bytes that a crash left after the end of the log, and truncates the log there.
    TruncateTail {
        /// The file in which the range begins.
        path: PathBuf,
        /// The range, in positions of the log.
        range: Range<Position>,
    },
    /// Rebuilds the consume queues from the log.
    RebuildQueues,
    /// Rebuilds the key index from the log.
    RebuildKeys,
    /// Saves the file with the cursors and the state, and rewrites its valid part. The changes that
    /// the log has are applied again. A queue whose progress is lost starts at its first message.
    RepairJournal {
        /// The file.
        path: PathBuf,
    },
    /// Rewrites the registry. The options name the directories.
    RewriteRegistry,
    /// Rewrites watermarks, offset table and checkpoint.
    RewriteWatermarks,
}

impl RepairAction {
    /// Returns the name that the command prints in JSON.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Resize { .. } => "resize",
            Self::SetAside { .. } => "set_aside",
            Self::Discard { .. } => "discard",
            Self::Abandon { .. } => "abandon",
            Self::Heal { .. } => "heal",
            Self::Pad { .. } => "pad",
            Self::Renew { .. } => "renew",
            Self::FinishMove { .. } => "finish_move",
            Self::TruncateTail { .. } => "truncate_tail",
            Self::RebuildQueues => "rebuild_queues",
            Self::RebuildKeys => "rebuild_keys",
            Self::RepairJournal { .. } => "repair_journal",
            Self::RewriteRegistry => "rewrite_registry",
            Self::RewriteWatermarks => "rewrite_watermarks",
        }
    }

    /// Returns the affected file and the affected range of the log, where there are any.
    #[must_use]
    pub fn location(&self) -> (Option<&Path>, Option<Range<Position>>) {
        match self {
            Self::Resize { path, .. }
            | Self::SetAside { path }
            | Self::Discard { path }
            | Self::RepairJournal { path } => (Some(path), None),
            Self::Heal { path, range }
            | Self::Pad { path, range }
            | Self::Renew { path, range }
            | Self::FinishMove { path, range }
            | Self::TruncateTail { path, range } => (Some(path), Some(range.clone())),
            Self::Abandon { range } => (None, Some(range.clone())),
            _ => (None, None),
        }
    }
}

impl fmt::Display for RepairAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = |range: &Range<Position>| range.end - range.start;
        match self {
            Self::Resize { path, len_bytes } => {
                let path = path.display();
                write!(f, "set {path} aside and replace it with a copy of {len_bytes} bytes")
            }
            Self::SetAside { path } => write!(f, "set {} aside", path.display()),
            Self::Discard { path } => write!(f, "remove and rebuild {}", path.display()),
            Self::Abandon { range: Range { start, end } } => {
                write!(f, "abandon the missing segments from position {start} to {end}")
            }
            Self::Heal { path, range } => {
                let count = bytes(range);
                let at = range.start;
                write!(f, "heal {count} bytes at position {at} from a mirror: {}", path.display())
            }
            Self::Pad { path, range } => {
                let count = bytes(range);
                let at = range.start;
                write!(
                    f,
                    "save {count} bytes at position {at} and overwrite them with padding: {}",
                    path.display()
                )
            }
            Self::Renew { path, .. } => {
                let path = path.display();
                write!(f, "set {path} aside and replace it with a copy without its bad sectors")
            }
            Self::FinishMove { path, .. } => {
                write!(f, "complete the move to {}, and set the old file aside", path.display())
            }
            Self::TruncateTail { path, range } => {
                let count = bytes(range);
                let at = range.start;
                write!(
                    f,
                    "save {count} bytes after position {at} and truncate the log there: {}",
                    path.display()
                )
            }
            Self::RebuildQueues => f.write_str("rebuild the queues from the log"),
            Self::RebuildKeys => f.write_str("rebuild the key index from the log"),
            Self::RepairJournal { path } => {
                let path = path.display();
                write!(f, "save the journal and rewrite its valid part: {path}")
            }
            Self::RewriteRegistry => f.write_str("rewrite the registry"),
            Self::RewriteWatermarks => {
                f.write_str("rewrite watermarks, offset table and checkpoint")
            }
        }
    }
}

/// What the actions of a plan have done so far.
#[derive(Debug, Default)]
struct Done {
    /// The files with the original bytes.
    saved: Vec<PathBuf>,
    needs_verification: bool,
}

/// The actions that repair a store, derived from a verification. Nothing is changed before
/// [`RepairPlan::apply`].
#[derive(Debug)]
pub struct RepairPlan {
    survey: Arc<Survey>,
    options: Options,
    clock: Arc<Clock>,
    /// The store time of the last record in milliseconds.
    last_ms: i64,
    actions: Vec<RepairAction>,
    unrepairable: Vec<Finding>,
}

impl RepairPlan {
    /// The number of plans that a repair can need, each from a new verification. A segment passes
    /// through these stages in order, and each one reveals what the next has to do:
    ///
    /// 1. [`RepairAction::FinishMove`] leaves it one file.
    /// 2. [`RepairAction::Resize`] or [`RepairAction::Renew`] makes all of that file readable.
    /// 3. [`RepairAction::Heal`] takes the corrupt records from a mirror or a parity.
    /// 4. [`RepairAction::Pad`] gives up the rest.
    pub const MAX_ROUNDS: usize = 4;

    /// Creates a plan from a completed verification. The plan is empty while a directory or a part
    /// of the log is missing, unless the options allow offline directories.
    ///
    /// # Errors
    /// `Invalid` if the verification is not complete.
    pub fn of(verification: &Verification) -> Result<Self> {
        let (survey, last_ms) = verification
            .outcome()
            .ok_or_else(|| Error::new(ErrorKind::Invalid, "the verification is not complete"))?;
        survey.check_process()?;
        let mut plan = Self {
            survey: Arc::clone(survey),
            options: verification.options.clone(),
            clock: Arc::clone(&verification.clock),
            last_ms,
            actions: Vec::new(),
            unrepairable: Vec::new(),
        };
        for finding in verification.findings() {
            plan.add(finding);
        }
        let has_missing = plan
            .unrepairable
            .iter()
            .any(|found| found.kind == FindingKind::Missing && found.is_damage);
        if has_missing {
            // Missing directories may become available again, and all other actions depend on them.
            plan.actions.clear();
        }
        plan.postpone_padding();
        plan.actions.sort_by_key(order);
        plan.actions.dedup();
        Ok(plan)
    }

    /// Gives no record up while a later round may still need a mirror, which that would remove.
    fn postpone_padding(&mut self) {
        use RepairAction::{FinishMove, Heal, Pad, Renew, Resize};
        let heals = |action: &RepairAction| matches!(action, Heal { .. });
        let reveals = |action: &RepairAction| {
            matches!(action, Resize { .. } | Renew { .. } | FinishMove { .. })
        };
        if self.actions.iter().any(heals) {
            // The other findings may follow from those records.
            self.actions.retain(heals);
        } else if self.actions.iter().any(reveals) && !self.survey.snapshot.mirrors().is_empty() {
            self.actions.retain(|action| !matches!(action, Pad { .. }));
        }
    }

    /// Adds the action for a finding.
    fn add(&mut self, finding: &Finding) {
        let survey = Arc::clone(&self.survey);
        let path = finding.path.clone();
        let range = finding.range.clone().unwrap_or_default();
        let action = match finding.kind {
            FindingKind::Leftover | FindingKind::Lost => return,
            _ if !finding.is_repairable => return self.unrepairable.push(finding.clone()),
            FindingKind::Missing if survey.is_lost(&range) => return,
            FindingKind::Missing if survey.is_complete() && !range.is_empty() => {
                RepairAction::Abandon { range }
            }
            FindingKind::Record if can_heal(&survey, range.start) => {
                RepairAction::Heal { path, range }
            }
            FindingKind::Record if self.can_pad(&range) => RepairAction::Pad { path, range },
            FindingKind::Unreadable => match survey.snapshot.find(range.start) {
                Some(segment) if can_renew(&survey, segment) => {
                    RepairAction::Renew { path, range: segment.base()..segment.end() }
                }
                Some(segment) if can_finish_move(&survey, segment) => {
                    RepairAction::FinishMove { path, range: segment.base()..segment.end() }
                }
                _ => return self.unrepairable.push(finding.clone()),
            },
            FindingKind::TornTail => RepairAction::TruncateTail { path, range },
            FindingKind::Segment => match fault_action(finding, &survey) {
                Some(action) => action,
                None => return self.unrepairable.push(finding.clone()),
            },
            FindingKind::IndexEntry | FindingKind::QueueFile | FindingKind::OffsetTable => {
                RepairAction::RebuildQueues
            }
            FindingKind::Key | FindingKind::KeyFile => RepairAction::RebuildKeys,
            FindingKind::Journal => RepairAction::RepairJournal { path },
            FindingKind::File => RepairAction::Discard { path },
            FindingKind::Registry => RepairAction::RewriteRegistry,
            FindingKind::Watermarks | FindingKind::Checkpoint => RepairAction::RewriteWatermarks,
            _ => return self.unrepairable.push(finding.clone()),
        };
        let changes_log = matches!(action, RepairAction::Pad { .. } | RepairAction::Resize { .. });
        self.actions.push(action);
        if changes_log {
            self.actions.push(RepairAction::RebuildQueues);
        }
    }

    fn can_pad(&self, range: &Range<Position>) -> bool {
        let mut parts = self.survey.snapshot.files_in(range).into_iter();
        parts.all(|(segment, part)| can_fill(&segment, &part))
    }

    /// Returns the planned actions in order.
    #[must_use]
    pub fn actions(&self) -> &[RepairAction] {
        &self.actions
    }

    /// Returns the findings that a repair cannot correct. For example, an offline directory must be
    /// mounted again, and a failing device must be replaced.
    #[must_use]
    pub fn unrepairable(&self) -> &[Finding] {
        &self.unrepairable
    }

    /// Returns true if there is nothing to do.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.actions.is_empty()
    }

    /// Applies the plan, then opens and closes the store, which recovers it. Returns the files that
    /// contain the original bytes of everything that was given up.
    ///
    /// After a [`RepairAction::Resize`], [`RepairAction::Renew`], [`RepairAction::Heal`] or
    /// [`RepairAction::FinishMove`] the store is not opened: run another verification, which checks
    /// the new bytes.
    ///
    /// # Errors
    /// `Invalid` if records would be removed from the middle of a replicated log.
    ///
    /// `Locked` while the store is open elsewhere, or any error of opening, closing and writing the
    /// store. Run another verification before you try again; saved files are kept.
    pub fn apply(self) -> Result<Vec<PathBuf>> {
        self.survey.check_process()?;
        self.check_not_replicated()?;
        self.check_groups_are_complete()?;
        assert!(self.actions.is_sorted_by_key(order), "files are repaired before the log");
        let mut done = Done::default();
        {
            let _locks = self.lock()?;
            remove_mirrors_of(&self.survey, &self.padded_ranges())?;
            for action in &self.actions {
                self.apply_one(action, &mut done)?;
            }
        }
        let Done { mut saved, needs_verification } = done;
        if needs_verification {
            // The records of the new file are not known yet.
            return Ok(saved);
        }
        let rewrites = self.actions.contains(&RepairAction::RewriteRegistry);
        let options = Options {
            adopt: self.survey.options.adopt || rewrites,
            on_damage: OnDamage::Refuse,
            deliver: false,
            ..self.options.clone().exclusive().read_only(false).create(false).background(false)
        };
        let open = |options| {
            let disk = Arc::clone(&self.survey.disk);
            let clock = Arc::clone(&self.clock);
            Store::open_on(disk, clock, &self.survey.root, options)
        };
        if self.actions.iter().any(|action| matches!(action, RepairAction::Abandon { .. })) {
            let store = open(options.clone().allow_offline(true))?;
            store.local()?.abandon_missing()?;
            store.close()?;
        }
        let store = open(options)?;
        if self.actions.iter().any(|action| matches!(action, RepairAction::RepairJournal { .. })) {
            store.local()?.journal.give_up_lost_changes()?;
        }
        saved.extend(store.recovery().salvaged_path.clone());
        store.close()?;
        Ok(saved)
    }

    fn padded_ranges(&self) -> Vec<Range<Position>> {
        let mut ranges = Vec::new();
        for action in &self.actions {
            if let RepairAction::Pad { range, .. } = action {
                ranges.push(range.clone());
            }
        }
        ranges
    }

    /// Refuses to remove records from the middle of a replicated log: the node would still count as
    /// having them, and could be promoted.
    fn check_not_replicated(&self) -> Result<()> {
        let path = private_dir(&self.survey.root).join(REPLICATION);
        let removes_records = self.actions.iter().any(|action| {
            use RepairAction::{Abandon, Pad, Renew};
            matches!(action, Pad { .. } | Renew { .. } | Abandon { .. })
        });
        if removes_records && self.survey.disk.stat(&path)?.is_some() {
            let text = "cannot repair the log of a replicated store: start the node, which \
                        fetches corrupt records, or remove this file if no other node has the log";
            return Err(Error::new(ErrorKind::Invalid, text).at(&path));
        }
        Ok(())
    }

    /// Refuses to change a segment from which another one is computed.
    fn check_groups_are_complete(&self) -> Result<()> {
        let snapshot = &self.survey.snapshot;
        for action in &self.actions {
            let (RepairAction::Pad { range, .. } | RepairAction::Renew { range, .. }) = action
            else {
                continue;
            };
            for mirror in snapshot.mirrors_in(range) {
                if mirror.is_computed() && snapshot.depends_on(mirror) {
                    let text = "a segment of this group has no file: rebuild it first, with \
                                `spanlog disks rebalance --apply`";
                    return Err(Error::new(ErrorKind::Invalid, text).at(mirror.file.path()));
                }
            }
        }
        Ok(())
    }

    /// Locks the store and its directories, so that neither this store nor another root that uses
    /// them can be open.
    fn lock(&self) -> Result<Vec<Lock>> {
        let Survey { disk, root, options, snapshot, .. } = &*self.survey;
        claim_links(disk.as_ref(), root, options.adopt)?;
        let segments = snapshot.segments().iter().filter(|segment| !is_mirror(segment));
        let dirs = segments.filter_map(|segment| segment.path().parent());
        let mut dirs: Vec<_> = dirs.map(Path::to_owned).collect();
        if self.actions.iter().any(|action| matches!(action, RepairAction::FinishMove { .. })) {
            let directories = self.survey.directories.registry().directories;
            dirs.extend(directories.into_iter().map(|directory| directory.path));
        }
        dirs.sort();
        dirs.dedup();
        if !options.adopt {
            let disk = disk.as_ref();
            let given = split_lists(disk, &options.directories, None)?;
            for dir in &dirs {
                check_ownership(disk, root, dir, is_given(disk, &given, dir))?;
            }
        }
        let root_lock = disk.lock(&root.join(LOCK))?;
        let mut locks = lock_directories(disk.as_ref(), &dirs)?;
        // It is released last.
        locks.push(root_lock);
        Ok(locks)
    }

    fn apply_one(&self, action: &RepairAction, done: &mut Done) -> Result<()> {
        let Done { saved, needs_verification } = done;
        let disk = self.survey.disk.as_ref();
        match action {
            RepairAction::Resize { path, len_bytes } => {
                saved.push(resize(disk, path, *len_bytes)?);
                *needs_verification = true;
            }
            RepairAction::Renew { range, .. } => {
                let segment = self.survey.snapshot.find(range.start).expect("it was planned");
                let old = renew(&self.survey, segment, range.start)?;
                *needs_verification |= old.is_some();
                saved.extend(old);
            }
            RepairAction::FinishMove { range, .. } => {
                let segment = self.survey.snapshot.find(range.start).expect("it was planned");
                saved.extend(finish_move(&self.survey, segment)?);
                *needs_verification = true;
            }
            RepairAction::SetAside { path } => saved.push(set_aside(disk, path)?),
            // Without this file, the store would pass for a snapshot from before its backups.
            RepairAction::Discard { path }
                if *path == private_dir(&self.survey.root).join(LAST_BACKUP) =>
            {
                if matches!(disk.stat(path), Ok(Some(found)) if found.kind == EntryKind::Directory)
                {
                    discard(disk, path)?;
                }
                disk.replace(path, &Remembered::partial().encode())?;
            }
            RepairAction::Discard { path } => discard(disk, path)?,
            RepairAction::TruncateTail { range, .. } => saved.push(self.save(range)?),
            RepairAction::Heal { range, .. } => {
                heal_in_place(&self.survey, range)?;
                *needs_verification = true;
            }
            RepairAction::Pad { range, .. } => {
                saved.push(self.save(range)?);
                // After a crash, no entry may point to the fillers.
                self.survey.invalidate_offset_table()?;
                announce_fillers(disk, &self.survey.root, range.clone())?;
                for (segment, part) in self.survey.snapshot.files_in(range) {
                    fill(disk, &segment, part, self.last_ms)?;
                }
            }
            RepairAction::RebuildQueues => self.survey.invalidate_offset_table()?,
            RepairAction::RebuildKeys => self.remove_catalogue()?,
            RepairAction::RepairJournal { path } => saved.extend(self.repair_journal(path)?),
            RepairAction::Abandon { range } => self.survey.abandon_start_of_backup(range)?,
            RepairAction::RewriteRegistry | RepairAction::RewriteWatermarks => {}
        }
        Ok(())
    }

    fn save(&self, range: &Range<Position>) -> Result<PathBuf> {
        let survey = &self.survey;
        save_bytes(survey.disk.as_ref(), &survey.snapshot, range.clone(), &survey.saved_dir())
    }

    /// Removes the catalogue, so that the next open rebuilds the key index.
    fn remove_catalogue(&self) -> Result<()> {
        let disk = self.survey.disk.as_ref();
        let path = self.survey.catalogue_path();
        if disk.stat(&path)?.is_none() {
            return Ok(());
        }
        disk.remove(&path)?;
        disk.sync_dir(path.parent().expect("the catalogue is in a directory"))
    }

    fn repair_journal(&self, path: &Path) -> Result<Option<PathBuf>> {
        let disk = self.survey.disk.as_ref();
        let Some(bytes) = read_remaining_bytes(disk, path)? else { return Ok(None) };
        let dir = self.survey.saved_dir();
        let saved = save_file(disk, &self.survey.snapshot, JOURNAL, &bytes, &dir)?;
        let is_valid = |key: &str, value: &[u8]| {
            key < CURSORS || decode_value(&mut Default::default(), key, value).is_some()
        };
        repair_file(disk, path, &bytes, is_valid)?;
        Ok(Some(saved))
    }
}

/// Returns the sort key of an action: files come first, then the log, then everything derived from
/// it.
fn order(action: &RepairAction) -> (u8, u64) {
    match action {
        RepairAction::Resize { .. } | RepairAction::SetAside { .. } => (0, 0),
        RepairAction::Discard { .. } => (0, 1),
        RepairAction::Heal { range, .. } | RepairAction::Pad { range, .. } => {
            (1, range.start.get())
        }
        RepairAction::TruncateTail { range, .. } => (2, range.start.get()),
        RepairAction::Renew { range, .. } => (3, range.start.get()),
        RepairAction::Abandon { range } => (4, range.start.get()),
        RepairAction::RebuildQueues => (5, 0),
        RepairAction::RebuildKeys => (6, 0),
        RepairAction::RepairJournal { .. } => (7, 0),
        RepairAction::RewriteRegistry => (8, 0),
        RepairAction::RewriteWatermarks => (9, 0),
        // The other actions use the temporary name.
        RepairAction::FinishMove { range, .. } => (10, range.start.get()),
    }
}

/// Returns the action that makes an invalid segment file usable or removes it from the log.
fn fault_action(finding: &Finding, survey: &Survey) -> Option<RepairAction> {
    let fault = survey.inventory.faults.iter().find(|fault| fault.found.path == finding.path)?;
    let path = finding.path.clone();
    match (fault.expected_len, fault.is_duplicate) {
        (_, true) => None,
        (Some(len_bytes), _) => Some(RepairAction::Resize { path, len_bytes }),
        (None, _) => Some(RepairAction::SetAside { path }),
    }
}
