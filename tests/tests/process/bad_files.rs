//! Every file of a store that has used every feature, with every kind of defect. The table of files
//! states what must happen.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use spanlog::config::OnDamage;
use spanlog::embedding::Task;
use spanlog::internal::disk::{Clock, OsDisk};
use spanlog::repair::{FileKind, IfBad, RepairPlan, StoreCopy, StoreFile, Verification};
use spanlog::{
    CursorOptions, Error, ErrorKind, Message, Options, Queue, QueueOffset, QueueOptions,
    ReadLimits, Result, Store,
};
use spanlog_tests::fault_disk::FaultDisk;
use spanlog_tests::small_store::fixed_clock;
use tempfile::TempDir;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Defect {
    Corrupt,
    Truncated,
    Empty,
    Unreadable,
    Unwritable,
    /// The file and its directory are read-only, as if root had created them.
    Foreign,
    Directory,
    BadSector,
}

use Defect::{BadSector, Corrupt, Directory, Empty, Foreign, Truncated, Unreadable, Unwritable};

fn options() -> Options {
    let index = Options::new().index_slots(Some(16)).index_entries(Some(200));
    index.segment_size(4096).max_body(512).queue_file_size(200).background(false)
}

fn queue_options() -> QueueOptions {
    QueueOptions::new().segment_size(4096).capacity(1 << 16).background(false)
}

/// Creates a store that has used every feature.
fn create_store(root: &Path) -> Result<()> {
    let store = Store::open(root, options())?;
    for topic in ["orders", "other", "deleted"].repeat(12) {
        store.append(&Message::new(topic, 0, b"tea").keys(&["key"]))?;
    }
    store.append(&Message::new("orders", 0, b"later").delay(Duration::from_secs(86_400)))?;
    store.delete_topic("deleted", false)?;
    store.append(&Message::new("brief", 0, b"tea"))?;
    store.set_topic_limits("brief", Some(Duration::ZERO), 0)?;
    store.clean(None)?;
    let without_hold = CursorOptions::new().hold_bytes(0);
    store.cursor("orders", "billing", without_hold)?.close()?;
    store.set_state("color", Some(b"blue"))?;
    let end = store.watermarks()?.appended;
    store.append(&Message::new("truncated", 0, b"tea"))?;
    store.close()?;
    Store::truncate_to(root, &options(), end)?;
    let mut replicated = options().background(true).shared(true);
    replicated.set("peer_listen", "127.0.0.1:0")?;
    replicated.set("peer_allow_plain", "127.0.0.1")?;
    let store = Store::open(root, replicated)?;
    // The parked messages are saved again only if they were loaded.
    store.delayed(None, 1)?;
    store.close()
}

fn create_queue(root: &Path) -> Result<()> {
    let queue = Queue::open(root, queue_options())?;
    queue.reader("sender")?;
    queue.push_many(&[[7; 1000]; 6])?;
    queue.close()
}

/// Returns the paths of all files below `dir`, relative to it.
fn files_below(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap()) {
        let name = PathBuf::from(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            found.extend(files_below(&entry.path()).iter().map(|below| name.join(below)))
        } else {
            found.push(name)
        }
    }
    found.sort();
    found
}

/// An intact store or queue, and a copy of it in which one file is bad.
struct Subject {
    dir: TempDir,
    disk: Arc<FaultDisk>,
}

impl Subject {
    fn new(create: fn(&Path) -> Result<()>) -> Self {
        // Permissions do not apply to root. This changes only the current thread and its children.
        #[cfg(target_os = "linux")]
        // SAFETY: `setfsuid` takes a plain number.
        unsafe {
            libc::setfsuid(65_534)
        };
        // In memory if possible, because the tests flush thousands of times.
        let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir_in("/tmp"));
        let dir = dir.unwrap();
        create(&dir.path().join("intact")).unwrap();
        Self { dir, disk: Arc::new(FaultDisk::new(Arc::new(OsDisk::new()))) }
    }

    fn intact(&self) -> PathBuf {
        self.dir.path().join("intact")
    }

    fn root(&self) -> PathBuf {
        self.dir.path().canonicalize().unwrap().join("copy")
    }

    /// Returns the files with their rows, without those that only repeat another one.
    fn files(&self) -> Vec<(PathBuf, StoreFile)> {
        let is_sample = |(name, file): &(PathBuf, StoreFile)| match file.kind {
            FileKind::ConsumeQueue => name.starts_with("consumequeue/orders"),
            FileKind::Reserve => name.ends_with("reserve-1"),
            _ => true,
        };
        let with_row = |name: PathBuf| {
            let file = StoreFile::of(&self.root().join(&name));
            let file = file.unwrap_or_else(|| panic!("{} is not in the table", name.display()));
            (name, file)
        };
        files_below(&self.intact()).into_iter().map(with_row).filter(is_sample).collect()
    }

    /// Replaces the copy with a new one.
    fn reset(&mut self) {
        self.disk = Arc::new(FaultDisk::new(Arc::new(OsDisk::new())));
        if self.root().exists() {
            fs::remove_dir_all(self.root()).unwrap();
        }
        files_below(&self.intact()).iter().for_each(|name| self.restore(name));
    }

    fn restore(&self, name: &Path) {
        let path = self.root().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::copy(self.intact().join(name), path).unwrap();
    }

    fn spoil(&self, name: &Path, defect: Defect) {
        let path = self.root().join(name);
        let bytes = fs::read(&path).unwrap();
        match defect {
            Corrupt => fs::write(&path, bytes.iter().map(|byte| byte ^ 0x55).collect::<Vec<_>>()),
            Truncated => fs::write(&path, &bytes[..bytes.len() / 3]),
            Empty => fs::write(&path, b""),
            Unreadable => set_mode(&path, 0o000),
            Unwritable => set_mode(&path, 0o444),
            Foreign => set_mode(&path, 0o444).and(set_mode(path.parent().unwrap(), 0o555)),
            Directory => fs::remove_file(&path).and(fs::create_dir_all(path.join("photos"))),
            BadSector => return self.disk.fail_reads(&path),
        }
        .unwrap();
    }

    fn grant_access(&self, name: &Path) {
        let path = self.root().join(name);
        set_mode(path.parent().unwrap(), 0o755).unwrap();
        if path.is_file() {
            set_mode(&path, 0o644).unwrap();
        }
    }

    /// Checks that the error names the file and a remedy, and applies that remedy.
    fn apply_remedy(&mut self, name: &Path, file: StoreFile, error: &Error) {
        let path = self.root().join(name);
        if error.message().contains("chown") {
            assert!(error.path().unwrap().starts_with(path.parent().unwrap()), "{error}");
            return self.grant_access(name);
        }
        let (IfBad::Isolated(remedy) | IfBad::Refused(remedy)) = file.if_bad else {
            panic!("the file was not rebuilt: {error}");
        };
        assert!(error.path() == Some(&path) && error.message().contains(remedy), "{error}");
        fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path)).unwrap();
        self.disk = Arc::new(FaultDisk::new(Arc::new(OsDisk::new())));
        if remedy.starts_with("restore") {
            self.restore(name);
        }
    }

    fn open(&self, options: Options) -> Result<Store> {
        Store::open_on(self.disk.clone(), Arc::new(Clock::system()), self.root(), options)
    }

    fn verify(&self) -> Result<Verification> {
        let mut verification =
            Verification::on(self.disk.clone(), fixed_clock(), self.root(), &options())?;
        verification.run().map(|()| verification)
    }
}

fn set_mode(path: &Path, mode: u32) -> std::io::Result<()> {
    fs::set_permissions(path, Permissions::from_mode(mode))
}

/// The number of items that each feature returns.
type Answers = BTreeMap<&'static str, Result<usize>>;

fn ask(store: &Store) -> Answers {
    let read = |topic| {
        let batch = store.read(topic, 0, QueueOffset::ZERO, ReadLimits::new())?;
        batch.iter().try_fold(0, |count, stored| stored.decode_verified().map(|_| count + 1))
    };
    BTreeMap::from([
        ("orders", read("orders")),
        ("other", read("other")),
        ("deleted", read("deleted")),
        ("keys", store.query("other", "key", &Default::default()).map(|found| found.len())),
        ("cursors", store.cursors().map(|cursors| cursors.len())),
        ("state", store.scan_state("", None, 9).map(|entries| entries.len())),
        ("delayed", store.delayed(None, 10).map(|parked| parked.len())),
    ])
}

/// Opens the store, uses all features and closes it. Returns those that fail or lose something.
fn failures(subject: &Subject, options: Options) -> Answers {
    let expected = [("orders", 12), ("other", 12), ("deleted", 0), ("keys", 12)];
    let store = match subject.open(options) {
        Ok(store) => store,
        Err(error) => return BTreeMap::from([("open", Err(error))]),
    };
    let mut answers = ask(&store);
    if !store.options().read_only {
        let appended = store.append(&Message::new("new", 0, b"tea").keys(&["key"]));
        answers.insert("append", appended.and_then(|_| store.close()).map(|()| 1));
    }
    let expected = |feature| BTreeMap::from(expected).get(feature).copied().unwrap_or(1);
    answers.retain(|feature, answer| answer.as_ref().ok() != Some(&expected(*feature)));
    answers
}

/// Returns the features that may fail if a file is bad.
fn may_fail(file: StoreFile, defect: Defect) -> &'static [&'static str] {
    match (file.kind, defect) {
        // Opening does not read the contents of these files. A repair rebuilds them.
        (FileKind::ConsumeQueue, Corrupt | BadSector) => &["orders", "cursors"],
        (FileKind::KeyIndex, Corrupt | BadSector) => &["keys"],
        (FileKind::Journal, _) => &["cursors", "state"],
        _ => &[],
    }
}

fn check_opening(subject: &mut Subject, name: &Path, file: StoreFile, defect: Defect) {
    let is_reported = !subject.verify().is_ok_and(|verification| verification.is_sound());
    let is_unread = [FileKind::Lock, FileKind::Reserve, FileKind::Saved].contains(&file.kind);
    assert!(is_reported || is_unread || defect != Corrupt, "the corruption is not reported");
    // The root and `.spanlog` belong to the whole store.
    let is_vital =
        defect == Foreign && !name.starts_with("consumequeue") && !name.starts_with("index");
    let is_refused = matches!(file.if_bad, IfBad::Refused(_)) || is_vital;
    let is_contained = |failed: &Answers| {
        is_refused || failed.keys().all(|feature| may_fail(file, defect).contains(feature))
    };
    let failed = failures(subject, options().read_only(true));
    assert!(is_contained(&failed), "read-only: {failed:?}");
    let failed = failures(subject, options());
    assert!(is_contained(&failed), "{failed:?}");
    // A verification only reads, so it cannot know who is going to write.
    assert!(
        failed.is_empty() || is_reported || matches!(defect, Unwritable | Foreign),
        "{failed:?}"
    );
    let named =
        ["open", "cursors", "state"].iter().find_map(|call| failed.get(call)?.as_ref().err());
    match named.filter(|_| file.if_bad != IfBad::Rebuilt || is_vital) {
        Some(error) => subject.apply_remedy(name, file, error),
        None if file.kind == FileKind::Segment => return,
        None => subject.grant_access(name),
    }
    let plan = RepairPlan::of(&subject.verify().unwrap()).unwrap();
    if !plan.is_empty() {
        plan.apply().unwrap();
    }
    let failed = failures(subject, options());
    assert!(failed.values().all(Result::is_ok), "after the remedy: {failed:?}");
    assert!(failed.is_empty() || file.if_bad != IfBad::Rebuilt, "after the remedy: {failed:?}");
}

/// Calls `check` for each file and defect.
fn for_each_case(
    create: fn(&Path) -> Result<()>,
    defects: &[Defect],
    check: fn(&mut Subject, &Path, StoreFile, Defect),
) {
    let mut subject = Subject::new(create);
    for (name, file) in subject.files() {
        for &defect in defects {
            println!("{}: {defect:?}", name.display());
            subject.reset();
            check(&mut subject, &name, file, defect);
            subject.grant_access(&name);
        }
    }
}

#[test]
fn the_table_lists_exactly_the_files_that_exist() {
    let subjects = [create_store, create_queue].map(Subject::new);
    let found = subjects.iter().flat_map(Subject::files).map(|(_, file)| file.kind);
    // These exist only for a time, or on other file systems.
    let others = [FileKind::Abort, FileKind::Socket, FileKind::Destroying, FileKind::Label];
    // So do these, which `bridges.rs` corrupts.
    let others = others.into_iter().chain([FileKind::Ceilings, FileKind::Bridges]);
    // These exist only after a loss, with damage and in a group. The tests of those corrupt them.
    let others = others.chain([FileKind::Losses, FileKind::Damage]);
    let others = others.chain([FileKind::Acknowledged, FileKind::Agent]);
    // These exist only after a backup. `backups.rs` corrupts them.
    let others = others.chain([FileKind::Source, FileKind::LastBackup]);
    // This one needs two file systems. `mirrors.rs` corrupts it.
    let others = others.chain([FileKind::Mirrors]);
    let listed = StoreFile::ALL.iter().chain([&StoreFile::SEGMENT]).map(|file| file.kind);
    assert_eq!(found.chain(others).collect::<BTreeSet<_>>(), listed.collect());
    Store::destroy(subjects[0].intact(), &options()).unwrap();
    assert!(!subjects[0].intact().exists(), "{:?}", files_below(&subjects[0].intact()));
}

#[test]
fn a_copy_has_every_feature_and_can_skip_a_corrupt_file() {
    let subject = Subject::new(create_store);
    let copy = |options: Options| {
        let source = Store::open(subject.intact(), options.clone().read_only(true))?;
        let target = subject.open(options.deliver(false))?;
        let mut copy = StoreCopy::new(&source, &target)?;
        while copy.step()?.is_some() {}
        target.close()
    };
    copy(options()).unwrap();
    fs::write(subject.intact().join(".spanlog/journal"), "corrupt").unwrap();
    assert_eq!(copy(options()).unwrap_err().kind(), ErrorKind::Corrupt);
    copy(options().on_damage(OnDamage::Skip)).unwrap();
    let failed = failures(&subject, options());
    assert!(failed.is_empty(), "{failed:?}");
}

#[test]
fn a_bad_file_is_reported_and_rebuilt_or_isolated_or_has_a_remedy() {
    let defects =
        [Corrupt, Truncated, Empty, Unreadable, Unwritable, Foreign, Directory, BadSector];
    for_each_case(create_store, &defects, |subject, name, file, defect| {
        subject.spoil(name, defect);
        check_opening(subject, name, file, defect);
    });
}

#[test]
fn a_file_that_becomes_bad_stops_neither_appends_nor_cleaning() {
    let defects = [Unreadable, Unwritable, Directory, BadSector];
    for_each_case(create_store, &defects, |subject, name, file, defect| {
        // Failing segments have tests of their own.
        if file.kind == FileKind::Segment {
            return;
        }
        let store = subject.open(options()).unwrap();
        let append = |topic| store.append(&Message::new(topic, 0, &[7; 400]).keys(&["key"]));
        append("orders").and_then(|_| store.wait_keys_indexed()).unwrap();
        subject.spoil(name, defect);
        for topic in ["orders", "other"].repeat(8) {
            append(topic).unwrap();
        }
        store.wait_indexed().and_then(|()| store.run(Task::Checkpoint)).unwrap();
        store.trim(store.watermarks().unwrap().appended).unwrap();
        assert!(store.watermarks().unwrap().start.get() >= 3 * 4096);
        store.close().unwrap();
        if !matches!(file.if_bad, IfBad::Refused(_)) {
            let store = subject.open(options()).unwrap();
            let receipt = store.append(&Message::new("orders", 0, b"tea")).unwrap();
            assert_eq!(receipt.queue_offset.get(), 12 + 1 + 8);
        }
    });
}

#[test]
fn a_bad_file_of_a_record_queue_is_rebuilt_or_has_a_remedy() {
    let defects = [Truncated, Empty, Unreadable, Unwritable, Foreign, Directory, BadSector];
    for_each_case(create_queue, &defects, |subject, name, file, defect| {
        let pop = |subject: &Subject| {
            let clock = Arc::new(Clock::system());
            let queue =
                Queue::open_on(subject.disk.clone(), clock, subject.root(), queue_options())?;
            queue.push(b"tea")?;
            queue.pop_many(6, 1 << 20, Duration::ZERO).map(|batch| batch.len())
        };
        subject.spoil(name, defect);
        match pop(subject) {
            // Like a store, a queue reads most of its records only on demand.
            Err(error) if defect == BadSector && file.kind == FileKind::Segment => {
                assert_eq!(error.path(), Some(&*subject.root().join(name)));
            }
            Err(error) => {
                subject.apply_remedy(name, file, &error);
                assert_eq!(pop(subject).unwrap(), 6);
            }
            Ok(count) => assert!(count == 6 || file.kind == FileKind::Segment, "{count}"),
        }
    });
}
