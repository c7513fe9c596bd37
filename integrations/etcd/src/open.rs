//! Opens the store of a node, and gives up the end of its log, or all of it, if that fails.

use std::path::{self, Path};
use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};

use spanlog::internal::disk::OsDisk;
use spanlog::{Error, ErrorKind, Options, Result, Store};

use crate::args::EtcdArgs;
use crate::election::has_whole_log;
use crate::keys::{Group, SEGMENT_SIZE, View};
use crate::memory;
use crate::session::Session;

/// Number of leases for which a damaged store is kept, because a disk may be mounted late.
const GRACE_LEASES: u32 = 5;

/// With its default timeouts, etcd grants no shorter lease.
const MIN_LEASE: Duration = Duration::from_secs(2);

const POLL: Duration = Duration::from_millis(20);

/// What etcd has shown about the log of a damaged store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    /// etcd is down, or the other nodes may lack acknowledged messages.
    Unknown,
    /// Other nodes have all acknowledged messages.
    Replaceable,
    /// The log is not known to be a copy of that of the group.
    Unrelated,
}

/// What a store that does not open has to give up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Loss {
    End,
    WholeLog,
}

impl EtcdArgs {
    /// Opens the store of a node, and updates `options` to those that it was opened with: it is
    /// shared, `min_followers` is 1 unless given, and a new store gets the segment size of its
    /// group. Waits for etcd if necessary, and returns `None` once `is_canceled` returns true.
    ///
    /// A store that has lost segments or a disk opens without them. If the end of its log may be
    /// among them, this first waits until another node is known to have all acknowledged messages.
    /// After other damage, it waits likewise, and then discards its log.
    ///
    /// # Errors
    /// `Invalid` for wrong options, and those of [`Store::open`].
    pub fn open(
        &self,
        root: &Path,
        options: &mut Options,
        is_canceled: &dyn Fn() -> bool,
    ) -> Result<Option<Store>> {
        let group = self.group(options)?.to_owned();
        *options = complete(options.clone())?;
        let disk = Arc::new(OsDisk::for_store(root)?);
        let name = self.advertise.clone().or(options.peer_listen.map(|at| at.to_string()));
        let mut verdict = Verdict::Unknown;
        let mut loss = Loss::End;
        while !is_canceled() {
            let error = match self.try_open(root, options, is_canceled) {
                Err(error) if is_damage(&error) => error,
                Err(error) if error.kind() == ErrorKind::Full => {
                    log::warn!("waiting for room: {error}");
                    sleep(self.lease);
                    // The other nodes may have ended meanwhile.
                    verdict = Verdict::Unknown;
                    continue;
                }
                outcome => return outcome,
            };
            if verdict == Verdict::Replaceable && loss == Loss::End {
                log::warn!("giving up the end of the log, to copy it from the group: {error}");
                verdict = Verdict::Unknown;
                match Store::give_up_end(disk.clone(), root, options) {
                    Err(error) if is_damage(&error) => loss = Loss::WholeLog,
                    Err(error) if matches!(error.kind(), ErrorKind::Locked | ErrorKind::Full) => {
                        log::warn!("cannot give up the end of the log yet: {error}");
                    }
                    outcome => outcome?,
                }
                continue;
            }
            if error.kind() != ErrorKind::Offline {
                loss = Loss::WholeLog;
            }
            if verdict == Verdict::Replaceable {
                log::warn!("discarding the log, to copy it from the group: {error}");
                *options = match Store::discard_log(disk.as_ref(), root, options) {
                    // Another process of this node is opening the store. Opening waits for it, and
                    // shows whether the damage is still there.
                    Err(error) if error.kind() == ErrorKind::Locked => {
                        log::warn!("cannot discard the log yet: {error}");
                        verdict = Verdict::Unknown;
                        continue;
                    }
                    outcome => outcome?,
                };
                return self.try_open(root, options, is_canceled);
            }
            let saved = Store::saved_group(disk.as_ref(), root).unwrap_or_default();
            // Segment directories may have outlived the disk of the root, and the id with it.
            let may_have_new_root =
                error.kind() == ErrorKind::Foreign && verdict == Verdict::Unknown;
            if saved.is_none() && !may_have_new_root {
                return Err(error);
            }
            let is_copy_of = |group: &Group| match saved {
                Some((id, epoch)) => id == group.group_id && epoch >= group.forced_epoch,
                None => {
                    let is_known = name.as_ref().is_some_and(|name| group.known.contains(name));
                    is_known && group.forced_epoch == 0
                }
            };
            log::warn!("the store is damaged; waiting for another node with the log: {error}");
            let session = Session::start(self, Some(&group))?;
            let known = memory::load(disk.as_ref(), root).and_then(|memory| memory.group);
            let judge = |view: &View| judge(view, known.as_ref(), &is_copy_of);
            verdict = self.watch_for_copy(&session, &judge, is_canceled);
        }
        Ok(None)
    }

    fn try_open(
        &self,
        root: &Path,
        options: &mut Options,
        is_canceled: &dyn Fn() -> bool,
    ) -> Result<Option<Store>> {
        // This also finds mistakes in the options for etcd before the store is changed.
        let session = Session::start(self, Some(self.group(options)?))?;
        if options.segment_size == 0 && Options::saved(root)?.is_none() {
            let Some(size) = segment_size(&session, is_canceled) else { return Ok(None) };
            options.segment_size = size;
        }
        #[cfg_attr(not(feature = "client"), expect(clippy::drop_non_drop))]
        drop(session);
        Store::open(root, options.clone()).map(Some)
    }

    /// Waits at least for the grace period. The log is replaceable once other nodes have had all
    /// acknowledged messages for two leases. The key of a node that has ended lasts less long.
    fn watch_for_copy(
        &self,
        session: &Session,
        judge: &dyn Fn(&View) -> Verdict,
        is_canceled: &dyn Fn() -> bool,
    ) -> Verdict {
        let lease = self.lease.max(MIN_LEASE);
        let start = Instant::now();
        let mut last_without = start;
        let mut last_commit = start;
        while !is_canceled() {
            session.keep_lease();
            let mut verdict = session.view().map_or(Verdict::Unknown, |view| judge(&view));
            // An etcd whose disk hangs still answers, but lets no key expire.
            if verdict == Verdict::Replaceable && last_commit.elapsed() > lease / 4 {
                if session.can_commit() {
                    last_commit = Instant::now();
                    // The write may have waited for such a disk, so the view is outdated.
                    sleep(POLL);
                    continue;
                }
                verdict = Verdict::Unknown;
            }
            if verdict != Verdict::Replaceable {
                last_without = Instant::now();
            }
            let is_doubtful =
                verdict == Verdict::Replaceable && last_without.elapsed() <= lease * 2;
            if start.elapsed() >= lease * GRACE_LEASES && !is_doubtful {
                return verdict;
            }
            sleep(POLL);
        }
        Verdict::Unknown
    }
}

/// Returns what one view shows. It may still have the keys of nodes that have ended, or an
/// older state than the node has `known`.
fn judge(view: &View, known: Option<&Group>, is_copy_of: &dyn Fn(&Group) -> bool) -> Verdict {
    match view.group.as_ref().filter(|group| is_copy_of(group)) {
        Some(group) if known.is_some_and(|known| known.supersedes(group)) => Verdict::Unknown,
        Some(group) if has_whole_log(view, group) => Verdict::Replaceable,
        Some(_) => Verdict::Unknown,
        None => Verdict::Unrelated,
    }
}

/// Returns the options with those that a node of a group implies.
fn complete(mut options: Options) -> Result<Options> {
    if options.min_followers == 0 && options.given.of("min_followers") != Some(true) {
        options = options.min_followers(1);
    }
    // The owner of the store may have another working directory.
    let files = [&mut options.peer_cert, &mut options.peer_key, &mut options.peer_ca];
    for file in files.into_iter().flatten() {
        *file = path::absolute(&*file).map_err(|error| Error::io("resolve", file, error))?;
    }
    options.validate()?;
    Ok(options.shared(true))
}

/// Returns true if opening may have failed because files of the store are missing or corrupt.
/// Without its registry, a store takes its own directories for those of another one.
fn is_damage(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::Offline | ErrorKind::Foreign)
}

/// Returns the segment size of the group, or 0 if this store is the first and may select it.
fn segment_size(session: &Session, is_canceled: &dyn Fn() -> bool) -> Option<u64> {
    while !is_canceled() {
        let lease = session.keep_lease();
        match session.view().map(|view| view.segment_size) {
            Some(Some(size @ 1..)) => return Some(size),
            // The others wait until the agent has written the size, or the lease has ended.
            Some(None) if lease != 0 && session.swap(SEGMENT_SIZE, 0, &0, lease) => return Some(0),
            _ => sleep(POLL),
        }
    }
    None
}
