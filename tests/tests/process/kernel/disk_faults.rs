//! One table: ext4, XFS and btrfs, each full, read-only, frozen, shut down and with a bad sector.
//!
//! The store has a directory on the sick disk, and its root and another directory on a healthy one.
//! Each cell checks the guarantees 1, 7, 8, 9, 10 and 16, with asynchronous and group durability.
//! It runs the background tasks itself, so that no result depends on when they run. On a busy
//! machine, a store can take the disk offline for being slow, so the cells wait for each state that
//! they need. Requires root; skipped otherwise.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use spanlog::config::{DirectoryOptions, Role};
use spanlog::embedding::Task;
use spanlog::repair::{Finding, FindingKind, Verification};
use spanlog::report::{DirectoryReport, SegmentReport};
use spanlog::{Durability, Error, ErrorKind, Options, Position, Store};
use spanlog_tests::mounts::{Kind, Mount, mounted};
use spanlog_tests::small_store::{
    Survivors, TOPIC, append, bare_options, body, check, survivors, try_append,
};
use spanlog_tests::stranger::lock_in_every_way;
use tempfile::TempDir;

const MIB: u64 = 1 << 20;
const SEGMENT_BYTES: u64 = 32 << 10;

/// More messages than two segments hold.
const MANY: u32 = 400;

const PATIENCE: Duration = Duration::from_secs(120);

macro_rules! table {
    ($($name:ident: $kind:ident),*) => {$(
        mod $name {
            use super::*;

            #[test]
            fn full() {
                run(Kind::$kind, Cell::new, check_full);
            }

            #[test]
            fn read_only() {
                run(Kind::$kind, Cell::new, check_read_only);
            }

            #[test]
            fn frozen() {
                run(Kind::$kind, Cell::new, check_frozen);
            }

            #[test]
            fn shut_down() {
                run(Kind::$kind, Cell::new, check_shut_down);
            }

            #[test]
            fn dead_root() {
                run(Kind::$kind, Cell::new, check_dead_root);
            }

            #[test]
            fn frozen_root() {
                run(Kind::$kind, Cell::new, check_frozen_root);
            }

            #[test]
            fn bad_sector() {
                run(Kind::$kind, Cell::on_medium, check_bad_sector);
            }

            #[test]
            fn bad_sectors_in_a_queue() {
                run(Kind::$kind, Cell::on_medium, check_bad_sectors_in_a_queue);
            }
        }
    )*};
}

table!(ext4: Ext4, xfs: Xfs, btrfs: Btrfs);

fn run(kind: Kind, new: fn(Kind, Durability) -> Result<Cell, String>, check_fault: fn(&Cell)) {
    let Some(()) = mounted("a sick disk", unshare_mounts()) else { return };
    for durability in [Durability::default(), Durability::Group] {
        println!("durability: {durability:?}");
        let Some(cell) = mounted("a sick disk", new(kind, durability)) else { return };
        check_fault(&cell);
    }
}

/// Gives this thread its own mounts. A namespace of another test could otherwise keep a file
/// system alive that was unmounted here. They also end with the process, even after a signal.
pub fn unshare_mounts() -> Result<(), String> {
    // SAFETY: the call takes only flags.
    if unsafe { libc::unshare(libc::CLONE_NEWNS) } != 0 {
        return Err(format!("unshare: {}", io::Error::last_os_error()));
    }
    let flags = libc::MS_REC | libc::MS_PRIVATE;
    let none = std::ptr::null();
    // SAFETY: the path is a C string, and a change of propagation ignores the other pointers.
    if unsafe { libc::mount(none, c"/".as_ptr(), none, flags, none.cast()) } != 0 {
        return Err(format!("mount: {}", io::Error::last_os_error()));
    }
    Ok(())
}

/// The disks of one test. The fields are dropped in this order.
struct Cell {
    durability: Durability,
    disk: Mount,
    /// The file system that has the image of `disk`, if that can get a bad sector.
    medium: Option<Mount>,
    top: TempDir,
    /// The number of messages whose appends have succeeded.
    appended: AtomicU32,
    /// The number of messages that the test has deleted.
    trimmed: AtomicU32,
}

impl Cell {
    fn new(kind: Kind, durability: Durability) -> Result<Self, String> {
        let top = tempfile::tempdir().unwrap();
        let disk = Mount::image(&top.path().join("sick"), kind, smallest_bytes(kind))?;
        let medium = None;
        Ok(Self { durability, disk, medium, top, appended: 0.into(), trimmed: 0.into() })
    }

    fn on_medium(kind: Kind, durability: Durability) -> Result<Self, String> {
        let top = tempfile::tempdir().unwrap();
        let medium = Mount::image(&top.path().join("medium"), Kind::Btrfs, 256 * MIB)?;
        let disk = Mount::uncached_image(&medium.dir().join("sick"), kind, smallest_bytes(kind))?;
        let medium = Some(medium);
        Ok(Self { durability, disk, medium, top, appended: 0.into(), trimmed: 0.into() })
    }

    fn root(&self) -> PathBuf {
        self.top.path().join("root")
    }

    fn sick(&self) -> PathBuf {
        self.disk.dir().join("log")
    }

    fn healthy(&self) -> PathBuf {
        self.top.path().join("healthy")
    }

    fn options(&self) -> Options {
        let options = bare_options().segment_size(SEGMENT_BYTES).queue_file_size(20_000);
        let options = options.durability(self.durability).forced_clean(false).move_rate(0);
        options.directory(self.sick()).directory(self.healthy())
    }

    fn open(&self) -> Store {
        Store::open(self.root(), self.options()).unwrap()
    }

    fn appended(&self) -> u32 {
        self.appended.load(Ordering::Relaxed)
    }

    fn try_append(&self, store: &Store, count: u32) -> Result<(), Error> {
        for _ in 0..count {
            try_append(store, self.appended())?;
            self.appended.fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
    }

    #[track_caller]
    fn append(&self, store: &Store, count: u32) {
        self.try_append(store, count).unwrap();
    }

    /// Appends until a new segment in `dir` has a few durable messages.
    fn append_into(&self, store: &Store, dir: &Path) {
        let before = store.watermarks().unwrap().appended;
        wait_until("the directory gets no segment", || {
            store.run(Task::Probe).unwrap();
            self.append(store, 10);
            store.flush().unwrap();
            let last = store.segments().unwrap().pop().unwrap();
            let is_online = store.disks().unwrap()[0].offline.is_none();
            last.base >= before && last.path.starts_with(dir) && is_online
        });
    }

    /// Appends until the sick disk has another finished segment, and the healthy one the active
    /// segment. Returns the finished one, and the number of a message in it.
    fn finish_segment(&self, store: &Store) -> (SegmentReport, u32) {
        let mut finished = None;
        wait_until("no segment stays on the disk", || {
            self.append_into(store, &self.sick());
            let base = store.segments().unwrap().pop().unwrap().base;
            let number = self.appended() - 1;
            self.append_into(store, &self.healthy());
            let segment = store.segments().unwrap().into_iter().find(|row| row.base == base);
            let segment = segment.unwrap();
            let has_stayed = segment.path.starts_with(self.sick());
            finished = Some((segment, number));
            has_stayed
        });
        finished.unwrap()
    }

    /// Probes until the report of the sick directory meets a condition.
    fn wait_for(&self, store: &Store, condition: fn(&DirectoryReport) -> bool) {
        wait_until("the report of the directory does not change", || {
            store.run(Task::Probe).unwrap();
            condition(&store.disks().unwrap()[0])
        });
    }

    /// Asserts that the store has exactly the messages whose appends have succeeded.
    fn check(&self, store: &Store) {
        self.wait_for(store, |report| report.is_readable);
        check(store, self.trimmed.load(Ordering::Relaxed)..self.appended());
    }

    /// Checks a store whose fault has ended: it uses the disk again, and has lost nothing.
    fn check_recovered(&self, store: Store) {
        self.wait_for(&store, |report| report.takes_segments);
        self.append_into(&store, &self.sick());
        self.check(&store);
        store.close().unwrap();
        drop(store);
        self.disk.mount_again();
        assert_eq!(self.damage(), []);
        self.check(&self.open());
    }

    /// Returns the damage that a verification finds.
    fn damage(&self) -> Vec<Finding> {
        let mut verification = Verification::new(self.root(), &Options::new()).unwrap();
        verification.run().unwrap();
        verification.findings().iter().filter(|finding| finding.is_damage).cloned().collect()
    }
}

fn smallest_bytes(kind: Kind) -> u64 {
    match kind {
        Kind::Ext2 | Kind::Ext4 => 32 * MIB,
        Kind::Btrfs => 128 * MIB,
        Kind::Xfs | Kind::XfsWithoutReflinks => 300 * MIB,
    }
}

#[track_caller]
pub(super) fn wait_until(failure: &str, mut condition: impl FnMut() -> bool) {
    let began = Instant::now();
    while !condition() {
        assert!(began.elapsed() < PATIENCE, "{failure}");
        thread::sleep(Duration::from_millis(10));
    }
}

fn active(store: &Store) -> PathBuf {
    store.segments().unwrap().pop().unwrap().path
}

/// Another program fills the disk of the active segment between two probes.
fn check_full(cell: &Cell) {
    let store = cell.open();
    cell.append_into(&store, &cell.healthy());
    cell.append_into(&store, &cell.sick());
    let ballast = cell.disk.fill();
    cell.append(&store, MANY);
    store.flush().unwrap();
    cell.check(&store);

    // Without the other directory, appends are refused, also after a restart.
    store.set_role(cell.healthy(), Role::Draining).unwrap();
    let error = cell.try_append(&store, MANY).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Full, "{error}");
    store.flush().unwrap();
    cell.check(&store);
    store.close().unwrap();
    drop(store);
    let store = Store::open(cell.root(), Options::new().background(false)).unwrap();
    cell.check(&store);
    let error = cell.try_append(&store, 1).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Full, "{error}");

    fs::remove_file(ballast).unwrap();
    cell.disk.wait_for_space(16 * MIB);
    cell.check_recovered(store);
}

/// The kernel refuses to remount a file system with files that are open for writing. So this
/// happens once before the store has a segment there, and once after a kill.
fn check_read_only(cell: &Cell) {
    let store = cell.open();
    store.drain(cell.sick()).unwrap();
    store.set_role(cell.sick(), Role::ReadWrite).unwrap();
    cell.disk.remount("ro").unwrap();
    cell.append(&store, MANY);
    cell.wait_for(&store, |report| report.offline.is_some() && report.is_readable);
    cell.disk.remount("rw").unwrap();
    cell.wait_for(&store, |report| report.takes_segments);
    cell.append_into(&store, &cell.sick());
    store.close().unwrap();
    drop(store);

    fs::write(cell.root().join("abort"), "1").unwrap();
    cell.disk.remount("ro").unwrap();
    let store = cell.open();
    assert!(!store.recovery().was_clean);
    cell.wait_for(&store, |report| report.offline.is_some() && report.is_readable);
    cell.append(&store, MANY);
    store.flush().unwrap();
    cell.check(&store);
    cell.disk.remount("rw").unwrap();
    cell.check_recovered(store);
}

/// The disk freezes with the active segment, and then with only finished ones.
fn check_frozen(cell: &Cell) {
    let store = cell.open();
    cell.append_into(&store, &cell.sick());
    let frozen = cell.disk.freeze();
    cell.append(&store, 3);
    assert!(active(&store).starts_with(cell.healthy()));
    drop(frozen);
    cell.finish_segment(&store);
    store.close().unwrap();

    let store = cell.open();
    let frozen = cell.disk.freeze();
    cell.append(&store, MANY);
    store.flush().unwrap();
    assert!(active(&store).starts_with(cell.healthy()));
    cell.wait_for(&store, |report| report.offline.is_some() && report.is_readable);
    store.metrics().unwrap();
    store.set_role(cell.healthy(), Role::ReadWrite).unwrap();
    cell.check(&store);
    drop(frozen);
    cell.check_recovered(store);
    check_maintenance_while_frozen(cell);
}

/// Neither a change of directories nor a deletion nor `close` waits for a frozen disk.
fn check_maintenance_while_frozen(cell: &Cell) {
    let store = cell.open();
    cell.append_into(&store, &cell.healthy());
    let frozen = cell.disk.freeze();
    store.add_directory(&DirectoryOptions::new(cell.top.path().join("added"))).unwrap();
    store.trim(Position::new(2 * SEGMENT_BYTES)).unwrap();
    cell.append(&store, MANY);
    store.close().unwrap();
    drop(frozen);
}

#[test]
fn a_lock_on_a_frozen_disk_does_not_hold_up_an_opening() {
    run(Kind::Ext4, Cell::new, |cell| {
        let store = cell.open();
        cell.finish_segment(&store);
        store.close().unwrap();
        let stranger = fs::File::open(cell.sick()).unwrap();
        lock_in_every_way(&stranger);
        let frozen = cell.disk.freeze();
        let store = cell.open();
        drop(frozen);
        cell.check(&store);
    });
}

/// The disk dies with a finished segment, and with the active one, whose end is not flushed yet.
fn check_shut_down(cell: &Cell) {
    let store = cell.open();
    cell.finish_segment(&store);
    cell.append_into(&store, &cell.sick());
    if cell.durability != Durability::Group {
        cell.append(&store, 5);
    }
    store.wait_indexed().unwrap();
    let Some(()) = mounted("a dead disk", cell.disk.shut_down()) else { return };
    cell.append(&store, MANY);
    store.flush().unwrap();
    cell.wait_for(&store, |report| report.offline.is_some() && report.write_errors > 0);
    check_reads(cell, &store, &cell.sick());
    store.close().unwrap();
    drop(store);

    cell.disk.mount_again();
    cell.check_recovered(cell.open());
}

/// No call of the program has to fail first.
fn check_dead_root(cell: &Cell) {
    let options = bare_options().durability(cell.durability).directory(cell.healthy());
    let store = Store::open(cell.disk.dir().join("root"), options).unwrap();
    cell.append(&store, 5);
    store.set_state("vote", Some(b"1")).unwrap();
    store.flush().unwrap();
    assert_eq!(store.inspect().unwrap().root_disk.offline, None);
    let Some(()) = mounted("a dead disk", cell.disk.shut_down()) else { return };
    let inspection = store.inspect().unwrap();
    assert!(inspection.root_disk.offline.is_some(), "{inspection:?}");
    assert_eq!(inspection.directories[0].recent_error, None);
    let outcome = store.set_state("vote", Some(b"2")).and_then(|()| store.flush());
    check_names(&outcome.unwrap_err(), cell.disk.dir());
}

/// Operators freeze a file system in order to copy it.
#[test]
fn a_reader_backs_up_a_frozen_root() {
    run(Kind::Ext4, Cell::new, |cell| {
        let root = cell.disk.dir().join("root");
        let store = Store::open(&root, bare_options()).unwrap();
        cell.append(&store, 5);
        store.close().unwrap();
        let frozen = cell.disk.freeze();
        let reader = Store::open(&root, bare_options().read_only(true)).unwrap();
        let report = reader.backup(cell.top.path().join("backup")).unwrap();
        reader.close().unwrap();
        drop(reader);
        drop(frozen);
        assert_eq!(report.records, 5);
    });
}

/// Its damage cannot be noted there.
#[test]
fn a_damaged_store_on_a_frozen_root_is_verified() {
    run(Kind::Ext4, Cell::new, |cell| {
        let root = cell.disk.dir().join("root");
        let store = Store::open(&root, bare_options()).unwrap();
        cell.append(&store, 5);
        let path = store.segments().unwrap().remove(0).path;
        store.close().unwrap();
        let file = std::fs::OpenOptions::new().write(true).open(path).unwrap();
        std::os::unix::fs::FileExt::write_all_at(&file, b"wrong", 100).unwrap();
        drop(file);
        let frozen = cell.disk.freeze();
        let mut verification = spanlog::repair::Verification::new(&root, &bare_options()).unwrap();
        verification.run().unwrap();
        verification.note_damage();
        assert!(!verification.is_sound());
        drop(frozen);
    });
}

fn check_frozen_root(cell: &Cell) {
    let options = bare_options().durability(cell.durability).directory(cell.healthy());
    let store = Store::open(cell.disk.dir().join("root"), options).unwrap();
    // So many are written through the mapping.
    let count: u32 = if cell.durability == Durability::Group { 1 } else { 3000 };
    for number in 0..count {
        store.set_state("vote", Some(&number.to_be_bytes())).unwrap();
    }
    let frozen = cell.disk.freeze();
    assert_eq!(store.set_state("vote", Some(b"1")).unwrap_err().kind(), ErrorKind::Offline);
    cell.append(&store, MANY);
    assert_eq!(store.flush().unwrap_err().kind(), ErrorKind::Offline);
    drop(frozen);
    store.close().unwrap();
    let store = Store::open(cell.disk.dir().join("root"), bare_options()).unwrap();
    assert_eq!(store.state("vote").unwrap().unwrap(), (count - 1).to_be_bytes());
}

/// One block of a finished segment cannot be read, and is not cached.
fn check_bad_sector(cell: &Cell) {
    let store = cell.open();
    // An opening reads the beginning of the first segment, so the bad sector is in a later one.
    cell.append_into(&store, &cell.healthy());
    let (segment, victim) = cell.finish_segment(&store);
    store.close().unwrap();
    drop(store);
    let text = body(victim);
    let (unique, _) = text.split_at("message 12345678".len());
    cell.disk.spoil_sector(cell.medium.as_ref().unwrap(), unique.as_bytes());

    let store = cell.open();
    cell.append(&store, MANY);
    store.flush().unwrap();
    cell.wait_for(&store, |report| report.takes_segments);
    let found = check_reads(cell, &store, &segment.path);
    assert!(!found.numbers.contains(&victim));
    let disks = store.disks().unwrap();
    assert!(disks[0].read_errors > 0 && disks[1].read_errors == 0, "{disks:?}");
    assert!(found.errors.iter().all(|error| error.offset().is_some()), "{:?}", found.errors);
    let damage = cell.damage();
    let [finding] = &damage[..] else { panic!("expected one finding: {damage:?}") };
    assert_eq!((finding.kind, &finding.path), (FindingKind::Unreadable, &segment.path));
    let offset = found.errors[0].offset().unwrap();
    assert!((finding.offset..finding.offset + finding.len_bytes).contains(&offset), "{finding}");

    assert!(!disks[0].damaged.is_empty() && disks[1].damaged.is_empty(), "{disks:?}");
    store.drain(cell.sick()).unwrap();
    let moved = survivors(&store);
    assert!(moved.errors.iter().all(|error| error.kind() == ErrorKind::Corrupt));
    assert!(found.numbers.iter().all(|number| moved.numbers.binary_search(number).is_ok()));
    let disks = store.disks().unwrap();
    assert!(disks[0].damaged.is_empty() && disks[1].damaged.len() == 1, "{disks:?}");
    store.set_role(cell.sick(), Role::ReadWrite).unwrap();

    // The fault ends with the deletion of the segment.
    store.trim(segment.base + SEGMENT_BYTES).unwrap();
    cell.wait_for(&store, |report| report.takes_segments);
    let first = survivors(&store).numbers[0];
    assert!((victim..victim + MANY / 2).contains(&first), "the first message is {first}");
    cell.trimmed.store(first, Ordering::Relaxed);
    cell.check_recovered(store);
}

/// Checks that each message is either read or has an error that names a file in `path`.
fn check_reads(cell: &Cell, store: &Store, path: &Path) -> Survivors {
    let found = survivors(store);
    for error in &found.errors {
        check_names(error, path);
    }
    let answers = found.numbers.len() + found.errors.len();
    assert!(answers >= cell.appended() as usize, "{answers} answers: {:?}", found.errors);
    found
}

/// Checks that an error blames the disk, and names a file in `path`.
#[track_caller]
fn check_names(error: &Error, path: &Path) {
    assert!(matches!(error.kind(), ErrorKind::Io | ErrorKind::Offline), "{error}");
    assert!(error.path().is_some_and(|named| named.starts_with(path)), "{error}");
}

/// The file has five pages, and ends within the last one.
fn check_bad_sectors_in_a_queue(cell: &Cell) {
    let root = cell.disk.dir().join("root");
    let options = bare_options().segment_size(MIB).queue_file_size(20_000).key_index(false);
    let open = || Store::open(&root, options.clone().directory(cell.healthy())).unwrap();
    let store = open();
    append(&store, 0..3300);
    store.close().unwrap();
    drop(store);
    let path = root.join(format!("consumequeue/{TOPIC}/0/{:020}", 0));
    let before = fs::read(&path).unwrap();
    for page in [0, 2, 4] {
        cell.disk.spoil_sector(cell.medium.as_ref().unwrap(), &before[page * 4096..][..100]);
    }
    assert!(fs::read(&path).is_err());
    let store = open();
    assert_eq!(store.scrub().unwrap().index_damage, None);
    check(&store, 0..3300);
    store.close().unwrap();
    drop(store);
    cell.disk.mount_again();
    assert!(fs::read(&path).unwrap() == before);
}
