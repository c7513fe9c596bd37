//! A store with the option `redundancy` loses nothing while each of twelve real file systems is
//! destroyed and replaced in turn. Requires root; skipped otherwise.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::{self, Scope};
use std::time::Duration;

use spanlog::config::{DirectoryOptions, Redundancy};
use spanlog::internal::disk::OsDisk;
use spanlog::read::KeyQuery;
use spanlog::report::Protection;
use spanlog::{Cursor, CursorOptions, Message, Options, QueueOffset, ReadLimits, Store};
use spanlog_tests::fault_disk::FaultDisk;
use spanlog_tests::mounts::{Kind, Mount, mounted};
use spanlog_tests::small_store::fixed_clock;

use super::disk_faults::{unshare_mounts, wait_until};
use super::dying_disks::{append_round, body, twelve_disks};

/// The members of a group on twelve disks.
const MEMBERS: u64 = 10;

/// A log with fewer segments gets smaller groups.
const MIN_SEGMENTS: usize = 40;

/// Under load, one in so many messages comes with a key of the state.
const MESSAGES_PER_STATE_KEY: u64 = 50;

/// Returns the options of a new store on `disks`.
fn options_with(disks: &[Mount], redundancy: Redundancy, segment_bytes: u64) -> Options {
    let options = Options::new().segment_size(segment_bytes).redundancy(redundancy).move_rate(0);
    disks.iter().map(|disk| disk.dir().join("log")).fold(options, Options::directory)
}

fn is_protected(store: &Store) -> bool {
    store.inspect().unwrap().redundancy.protection == Protection::Protected
}

/// Returns the positions of the groups that have a parity on `disks`.
fn groups(disks: &[Mount]) -> Vec<Range<u64>> {
    let mut groups = Vec::new();
    for disk in disks {
        for entry in fs::read_dir(disk.dir().join("log.mirror")).unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            let group = name.strip_suffix(".parity").and_then(|stem| stem.split_once('-'));
            if let Some((start, end)) = group {
                groups.push(start.parse().unwrap()..end.parse().unwrap());
            }
        }
    }
    groups
}

/// Calls `append` until the log is long enough for the largest groups, and builds their parities.
/// Requires: no background threads, which would form smaller groups earlier.
fn fill_groups(store: &Store, disks: &[Mount], mut append: impl FnMut()) {
    while store.segments().unwrap().len() <= MIN_SEGMENTS {
        append();
    }
    store.flush().unwrap();
    store.rebalance().unwrap();
    let group_bytes = MEMBERS * store.segments().unwrap()[0].len_bytes;
    let groups = groups(disks);
    assert!(groups.iter().any(|group| group.end - group.start == group_bytes), "{groups:?}");
}

/// Returns the number of segments that the store computes from parities. The path of such a segment
/// is below that of its parity.
fn count_computed(store: &Store) -> usize {
    let is_parity = |path: &Path| path.extension().is_some_and(|kind| kind == "parity");
    let segments = store.segments().unwrap();
    segments.iter().filter(|segment| is_parity(segment.path.parent().unwrap())).count()
}

/// Returns the number of segments that the store reads from mirrors or parities.
fn count_stand_ins(store: &Store) -> usize {
    let is_stand_in = |path: &Path| path.ancestors().any(|folder| folder.ends_with("log.mirror"));
    store.segments().unwrap().iter().filter(|segment| is_stand_in(&segment.path)).count()
}

/// Shuts down one of the disks that are left after `turn` replacements, and takes it from `disks`.
/// It is the active one, unless that is new.
fn destroy_disk(store: &Store, disks: &mut Vec<Mount>, turn: usize) -> Mount {
    let active = store.segments().unwrap().pop().unwrap().path;
    let old = &disks[..disks.len() - turn];
    let at = old.iter().position(|disk| active.starts_with(disk.dir())).unwrap_or(0);
    let dead = disks.remove(at);
    dead.shut_down().unwrap();
    dead
}

/// Gives the store an empty disk instead of the `dead` one, and returns it.
fn replace_disk(store: &Store, dead: &Mount, turn: usize) -> Mount {
    let dir = dead.dir().with_file_name(format!("new{turn}"));
    let new = Mount::image(&dir, Kind::Ext4, 100 << 20).unwrap();
    store.add_directory(&DirectoryOptions::new(new.dir().join("log"))).unwrap();
    store.remove_directory(dead.dir().join("log")).unwrap();
    new
}

/// Returns a cursor that skips no job, and repeats none however slow the machine is.
fn ordered_cursor(store: &Store) -> Cursor {
    let options = CursorOptions::new().ordered(true).visibility(Duration::MAX);
    store.cursor("t", "workers", options).unwrap()
}

/// Finishes the jobs that are ready, and checks that they are those from `next` on.
fn finish_ready_jobs(cursor: &Cursor, next: &mut u64) {
    loop {
        let delivery = cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap();
        if delivery.is_empty() {
            return;
        }
        for job in delivery.iter() {
            assert_eq!(*job.decode_verified().unwrap().body().unwrap(), body(*next));
            cursor.ack(job.lease()).unwrap();
            *next += 1;
        }
    }
}

fn check_messages(store: &Store, numbers: Range<u64>) {
    let mut next = numbers.start;
    while next < numbers.end {
        let batch = store.read("t", 0, QueueOffset::new(next), ReadLimits::new()).unwrap();
        assert!(!batch.is_empty(), "message {next} is missing: {:?}", batch.status());
        for stored in &batch {
            assert_eq!(*stored.decode_verified().unwrap().body().unwrap(), body(next));
            next += 1;
        }
    }
}

/// Every other disk dies together with the program.
fn replace_every_disk(redundancy: Redundancy, segment_bytes: u64) {
    let top = tempfile::tempdir().unwrap();
    let Some(mut disks) = mounted("twelve disks", twelve_disks(top.path())) else { return };
    let root = top.path().join("root");
    Store::open(&root, options_with(&disks, redundancy, segment_bytes)).unwrap().close().unwrap();
    let open = || {
        let disk = Arc::new(FaultDisk::new(Arc::new(OsDisk::default())));
        let options = Options::new().background(false);
        (Store::open_on(disk.clone(), fixed_clock(), &root, options).unwrap(), disk)
    };
    let (mut store, mut calls) = open();
    let has_parity = redundancy == Redundancy::Parity;
    let mut appended = 0;
    let mut finished = 0;
    let mut computed = 0;
    if has_parity {
        fill_groups(&store, &disks, || append_round(&store, &mut appended));
    }
    for turn in 0..disks.len() {
        append_round(&store, &mut appended);
        store.set_state("appended", Some(&appended.to_be_bytes())).unwrap();
        store.flush().unwrap();
        assert!(is_protected(&store), "{:?}", store.inspect().unwrap().redundancy);
        let dead = destroy_disk(&store, &mut disks, turn);
        if turn % 2 == 1 {
            calls.fail_from(1);
            drop(store);
            (store, calls) = open();
        }
        assert_eq!(store.state("appended").unwrap().unwrap(), appended.to_be_bytes());
        append_round(&store, &mut appended);
        let cursor = ordered_cursor(&store);
        finish_ready_jobs(&cursor, &mut finished);
        assert_eq!(finished, appended);
        cursor.close().unwrap();

        disks.push(replace_disk(&store, &dead, turn));
        // Their disk was removed, so only their parities can give these segments a file again.
        computed += count_computed(&store);
        store.rebalance().unwrap();
        assert_eq!(count_computed(&store), 0);
        assert_eq!(store.losses().unwrap(), []);
    }
    assert_eq!(computed > 0, has_parity);
    assert_eq!(groups(&disks).is_empty(), !has_parity);
    check_messages(&store, 0..appended);
    store.close().unwrap();
}

#[test]
fn with_mirrors_every_disk_is_destroyed_and_replaced_in_turn() {
    replace_every_disk(Redundancy::Mirror, 1 << 20);
}

#[test]
fn with_parity_every_disk_is_destroyed_and_replaced_in_turn() {
    replace_every_disk(Redundancy::Parity, 128 << 10);
}

/// Appends the message with this number and its key, after its key of the state if it has one.
fn append_with_keys(store: &Store, number: u64, is_durable: bool) {
    let key = number.to_string();
    if number.is_multiple_of(MESSAGES_PER_STATE_KEY) {
        store.set_state(&key, Some(&number.to_be_bytes())).unwrap();
    }
    let body = body(number);
    let keys = [key.as_str()];
    let message = Message::new("t", 0, &body).keys(&keys);
    let receipt = if is_durable { store.append_durable(&message) } else { store.append(&message) };
    assert_eq!(receipt.unwrap().queue_offset.get(), number);
}

/// Checks the keys of [`append_with_keys`].
fn check_keys(store: &Store, number: u64) {
    let key = number.to_string();
    let batch = store.query("t", &key, &KeyQuery::new()).unwrap();
    assert_eq!(batch.iter().count(), 1, "key {key}");
    assert_eq!(*batch.get(0).unwrap().decode_verified().unwrap().body().unwrap(), body(number));
    if number.is_multiple_of(MESSAGES_PER_STATE_KEY) {
        assert_eq!(store.state(&key).unwrap().unwrap(), number.to_be_bytes());
    }
}

/// Lets a new thread call `act` repeatedly until the result is dropped, as it is by a panic.
fn repeat<'scope>(
    scope: &'scope Scope<'scope, '_>,
    mut act: impl FnMut() + Send + 'scope,
) -> Sender<()> {
    let (running, ended) = channel();
    scope.spawn(move || {
        while ended.recv_timeout(Duration::from_millis(2)) == Err(RecvTimeoutError::Timeout) {
            act();
        }
    });
    running
}

/// The progress of the thread that appends.
struct Writer {
    /// The number of durable messages.
    appended: AtomicU64,
    /// It pauses at this number, so that the length of the log does not depend on the machine.
    limit: AtomicU64,
}

impl Writer {
    fn appended(&self) -> u64 {
        self.appended.load(Ordering::SeqCst)
    }

    fn append(&self, store: &Store) {
        let number = self.appended();
        if number < self.limit.load(Ordering::SeqCst) {
            append_with_keys(store, number, true);
            self.appended.store(number + 1, Ordering::SeqCst);
        }
    }

    /// Waits for more than a segment of appends. They continue during what the caller does next.
    fn advance(&self) {
        let start = self.appended();
        self.limit.store(start + 300, Ordering::SeqCst);
        wait_until("appends have stopped", || self.appended() >= start + 50);
    }
}

/// Only the store's own threads rebuild the disks. No call may fail.
fn replace_every_disk_under_load(redundancy: Redundancy) {
    let top = tempfile::tempdir().unwrap();
    let Some(mut disks) = mounted("twelve disks", twelve_disks(top.path())) else { return };
    let root = top.path().join("root");
    // No file of the key index gets full. Whether it moves would depend on how full the disk of
    // the temporary directory is.
    let options = options_with(&disks, redundancy, 16 << 10);
    let options = options.index_slots(Some(10_000)).index_entries(Some(100_000));
    let store = Store::open(&root, options.background(false)).unwrap();
    let has_parity = redundancy == Redundancy::Parity;
    let mut filled = 0;
    let mut append = || {
        append_with_keys(&store, filled, false);
        filled += 1;
    };
    if has_parity {
        fill_groups(&store, &disks, append);
    } else {
        append();
    }
    store.close().unwrap();

    let options = Options::new().background(true).probe_interval(Duration::from_millis(100));
    let store = Store::open(&root, options).unwrap();
    let cursor = ordered_cursor(&store);
    let writer = Writer { appended: AtomicU64::new(filled), limit: AtomicU64::new(filled) };
    let read = || {
        let number = fastrand::u64(..writer.appended());
        check_messages(&store, number..number + 1);
        check_keys(&store, number);
    };
    let mut finished = 0;
    let mut stand_ins = 0;
    let mut computed = 0;
    thread::scope(|scope| {
        let _running = [
            repeat(scope, || writer.append(&store)),
            repeat(scope, read),
            repeat(scope, || finish_ready_jobs(&cursor, &mut finished)),
        ];
        for turn in 0..disks.len() {
            writer.advance();
            wait_until("the store stays unprotected", || is_protected(&store));
            assert_eq!(store.losses().unwrap(), []);
            let dead = destroy_disk(&store, &mut disks, turn);
            writer.advance();
            wait_until("the dead disk is not noticed", || {
                store.disks().unwrap().iter().any(|disk| disk.offline.is_some())
            });
            wait_until("messages stay offline", || store.losses().unwrap().is_empty());
            // The rebuild begins with the replacement, and could end before a later count.
            stand_ins += count_stand_ins(&store);
            computed += count_computed(&store);
            disks.push(replace_disk(&store, &dead, turn));
        }
        wait_until("the store stays unprotected", || is_protected(&store));
    });
    assert!(stand_ins > 0, "no second copy was used");
    assert_eq!(computed > 0, has_parity);
    wait_until("jobs are missing", || {
        finish_ready_jobs(&cursor, &mut finished);
        finished == writer.appended()
    });
    cursor.close().unwrap();
    store.close().unwrap();

    // No cache may hide what the new disks lack.
    disks.iter().for_each(Mount::mount_again);
    let store = Store::open(&root, Options::new().background(false)).unwrap();
    assert_eq!(store.losses().unwrap(), []);
    assert_eq!(count_stand_ins(&store), 0);
    check_messages(&store, 0..finished);
    (0..finished).for_each(|number| check_keys(&store, number));
    let counts = store.job_counts("t", "workers").unwrap();
    assert_eq!((counts.ready, counts.running), (0, 0));
    store.close().unwrap();
}

#[test]
fn with_mirrors_every_disk_is_destroyed_and_replaced_under_load() {
    replace_every_disk_under_load(Redundancy::Mirror);
}

#[test]
fn with_parity_every_disk_is_destroyed_and_replaced_under_load() {
    replace_every_disk_under_load(Redundancy::Parity);
}

#[test]
fn partitions_and_subvolumes_of_one_disk_do_not_mirror_each_other() {
    let top = tempfile::tempdir().unwrap();
    let mount = || {
        unshare_mounts()?;
        let partitions = Mount::partitions(&top.path().join("split"), 64 << 20)?;
        Ok((partitions, Mount::image(&top.path().join("btrfs"), Kind::Btrfs, 256 << 20)?))
    };
    let Some((partitions, btrfs)) = mounted("partitions", mount()) else { return };
    let disks = [
        partitions.each_ref().map(|one| one.dir().join("log")),
        ["a", "b"].map(|name| btrfs.subvolume(name).unwrap().join("log")),
    ];
    let options = Options::new().segment_size(1 << 20).redundancy(Redundancy::Mirror);
    for (number, dirs) in disks.iter().enumerate() {
        let dirs = dirs.iter().map(|dir| dir.with_file_name("alone"));
        let options = dirs.fold(options.clone(), Options::directory);
        let error = Store::open(top.path().join(format!("root{number}")), options).unwrap_err();
        assert!(error.to_string().contains("two disks"), "{error}");
    }
    let options = disks.as_flattened().iter().fold(options, Options::directory);
    let store = Store::open(top.path().join("root"), options).unwrap();
    let mut appended = 0;
    for _ in 0..8 {
        append_round(&store, &mut appended);
    }
    store.flush().unwrap();
    for segment in store.segments().unwrap() {
        let other = &disks[usize::from(!segment.path.starts_with(btrfs.dir()))];
        let has_mirror = |dir: &PathBuf| {
            let path = dir.with_extension("mirror").join(segment.path.file_name().unwrap());
            ["mirror", "part"].iter().any(|kind| path.with_extension(kind).exists())
        };
        assert!(other.iter().any(has_mirror), "{segment:?}");
    }
}
