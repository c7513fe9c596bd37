//! Missing, duplicate, foreign and outdated files, and disks that fail or become full at any step.
//! Intact messages stay readable, errors have the right kind and path, and no lock is left behind.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use spanlog::embedding::Task;
use spanlog::internal::SavedWatermarks;
use spanlog::internal::disk::{Disk, MemDisk};
use spanlog::internal::slots::Slots;
use spanlog::{CursorOptions, Error, ErrorKind, Position, QueueOffset, ReadLimits, Store};
use spanlog_tests::fault_disk::{Failure, Fault, FaultDisk, Operation};
use spanlog_tests::small_store::{
    NOW_MS, ROOT, TOPIC, append, bare_options, body, check, files, open, open_at, options,
    try_append,
};

const MESSAGES: u32 = 45;
const TEN_YEARS_MS: i64 = 10 * 365 * 24 * 3600 * 1000;

/// Returns the path of a file in the store's `.spanlog` folder.
fn metadata_file(name: &str) -> PathBuf {
    Path::new(ROOT).join(".spanlog").join(name)
}

/// Creates a store with messages `0..MESSAGES` in four segments. It is closed cleanly, or killed
/// after everything was flushed and indexed.
fn create_store(clean: bool) -> Arc<MemDisk> {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    append(&store, 0..MESSAGES);
    store.wait_indexed().unwrap();
    drop(store.cursor("billing", TOPIC, CursorOptions::new()).unwrap());
    store.run(Task::Checkpoint).unwrap();
    if clean {
        store.close().unwrap();
    }
    Arc::new(disk.kill())
}

/// Returns the path of segment `number`.
fn segment(disk: &MemDisk, number: u64) -> PathBuf {
    let name = format!("{:020}", number * 4096);
    let paths = ["/d0", "/d1", "/d2"].map(|dir| Path::new(dir).join(&name));
    let found = paths.into_iter().find(|path| disk.stat(path).unwrap().is_some());
    found.expect("the segment exists")
}

fn reopen(disk: &Arc<MemDisk>) -> Result<Store, Error> {
    open(disk, bare_options())
}

fn open_error(disk: &Arc<MemDisk>) -> Error {
    reopen(disk).expect_err("open succeeded")
}

#[test]
fn files_with_unknown_names_are_ignored_and_kept() {
    let disk = create_store(true);
    let names =
        ["README", ".nfs000123", "00000000000000000000.tmp", "0000000000000004096", "lost+found/x"];
    for name in names {
        disk.write(&Path::new("/d1").join(name), b"not ours");
    }
    disk.write(&Path::new(ROOT).join("consumequeue").join(TOPIC).join("x").join("y"), b"?");
    let store = reopen(&disk).unwrap();
    assert_eq!(store.recovery().ignored.len(), names.len());
    append(&store, MESSAGES..2 * MESSAGES);
    check(&store, 0..2 * MESSAGES);
    store.close().unwrap();
    for name in names {
        let found = disk.read(&Path::new("/d1").join(name)).unwrap();
        assert_eq!(found.as_deref(), Some(b"not ours".as_slice()), "{name}");
    }
}

#[test]
fn empty_segment_files_are_accepted_only_at_the_end() {
    for clean in [true, false] {
        // Empty files after the last segment, in one or two directories, are not an error.
        for extra in [&["/d0"][..], &["/d1"], &["/d2"], &["/d1", "/d2"]] {
            let disk = create_store(clean);
            let last = reopen(&disk.kill().into()).unwrap().segments().unwrap().len() as u64;
            for (at, dir) in extra.iter().enumerate() {
                let name = format!("{:020}", (last + at as u64) * 4096);
                disk.write(&Path::new(dir).join(name), b"");
            }
            let store = reopen(&disk).unwrap_or_else(|error| panic!("{extra:?}: {error}"));
            append(&store, MESSAGES..2 * MESSAGES);
            check(&store, 0..2 * MESSAGES);
        }
        // An empty file between other segments is corrupt.
        let disk = create_store(clean);
        let path = segment(&disk, 1);
        disk.truncate(&path, 0).unwrap();
        let error = open_error(&disk);
        assert_eq!((error.kind(), error.path()), (ErrorKind::Corrupt, Some(path.as_path())));
    }
    // A new store with only an empty file.
    let disk = Arc::new(MemDisk::new());
    disk.write(Path::new("/d0/00000000000000000000"), b"");
    let store = open(&disk, options()).unwrap();
    append(&store, 0..3);
    check(&store, 0..3);
}

#[test]
fn segments_with_wrong_length_or_name_are_corrupt() {
    for (len, limit) in [(4095, 4096), (4097, 4096), (8192, 4096), (1, 4096)] {
        let disk = create_store(true);
        let path = segment(&disk, 1);
        disk.truncate(&path, len).unwrap();
        let error = open_error(&disk);
        assert_eq!((error.kind(), error.path()), (ErrorKind::Corrupt, Some(path.as_path())));
        assert_eq!((error.offset(), error.limit()), (Some(len as u64), Some(limit)));
    }
    let disk = create_store(true);
    let path = Path::new("/d0/00000000000000001000");
    disk.write(path, &[1; 4096]);
    let error = open_error(&disk);
    assert_eq!((error.kind(), error.path()), (ErrorKind::Corrupt, Some(path)));
}

#[test]
fn a_missing_segment_is_refused_or_reported_as_offline() {
    let disk = create_store(true);
    disk.lose(&segment(&disk, 1));
    let error = open_error(&disk);
    assert_eq!((error.kind(), error.range()), (ErrorKind::Offline, Some(4096..8192)));
    let store = open(&disk, bare_options().allow_offline(true)).unwrap();
    assert_eq!(store.recovery().offline, vec![Position::new(4096)..Position::new(8192)]);
    let mut offline = 0;
    for number in 0..MESSAGES {
        let offset = QueueOffset::new(u64::from(number / 3));
        let limits = ReadLimits::new().max_messages(1);
        match store.read(TOPIC, number % 3, offset, limits) {
            Ok(batch) => {
                let create_store = batch.iter().next().unwrap();
                assert_eq!(
                    create_store.decode_verified().unwrap().stored_body(),
                    body(number).as_bytes()
                );
            }
            Err(error) => {
                assert_eq!((error.kind(), error.range()), (ErrorKind::Offline, Some(4096..8192)));
                offline += 1;
            }
        }
    }
    assert!((5..25).contains(&offline), "{offline} messages are offline");
}

#[test]
fn duplicate_segments_are_resolved_by_their_content() {
    let duplicate_path = |disk: &MemDisk, path: &Path| {
        let name = path.file_name().unwrap();
        let dirs = ["/d0", "/d1", "/d2"].map(Path::new);
        let dir = dirs.into_iter().find(|dir| !path.starts_with(dir)).unwrap();
        assert!(disk.stat(&dir.join(name)).unwrap().is_none());
        dir.join(name)
    };
    for number in 0..3 {
        for kind in ["none", "zeros", "same"] {
            let disk = create_store(number == 1);
            let path = segment(&disk, number);
            let bytes = disk.read(&path).unwrap().unwrap();
            let duplicate = duplicate_path(&disk, &path);
            match kind {
                "none" => disk.write(&duplicate, b""),
                "zeros" => disk.write(&duplicate, &[0; 4096]),
                _ => disk.write(&duplicate, &bytes),
            }
            let store = reopen(&disk).unwrap_or_else(|error| panic!("{number} {kind}: {error}"));
            let names =
                store.segments().unwrap().into_iter().filter(|s| s.base.get() == number * 4096);
            assert_eq!(names.count(), 1);
            check(&store, 0..MESSAGES);
        }
        let disk = create_store(true);
        let path = segment(&disk, number);
        let duplicate = duplicate_path(&disk, &path);
        let mut bytes = disk.read(&path).unwrap().unwrap();
        bytes[300] ^= 1;
        disk.write(&duplicate, &bytes);
        check(&reopen(&Arc::new(disk.kill())).unwrap(), 0..MESSAGES);
        let other = Arc::new(MemDisk::new());
        append(&open(&other, options()).unwrap(), 1..MESSAGES);
        let foreign = other.read(&segment(&other, number)).unwrap();
        disk.write(&duplicate, foreign.as_ref().unwrap());
        check(&reopen(&disk).unwrap(), 0..MESSAGES);
        let aside = duplicate.parent().unwrap().with_extension("aside");
        assert_eq!(disk.read(&aside.join(path.file_name().unwrap())).unwrap(), foreign);
    }
}

#[test]
fn corrupt_metadata_files_lose_no_message() {
    let [marks, queues, journal] = ["marks", "queues", "journal"].map(metadata_file);
    let names = [marks, queues, journal, Path::new(ROOT).join("checkpoint")];
    let registry = metadata_file("store");
    for clean in [true, false] {
        for path in names.iter().chain([&registry]) {
            let original = create_store(clean).read(path).unwrap().unwrap();
            let garbage: Vec<u8> = (0..original.len()).map(|at| (at * 37 + 11) as u8).collect();
            let variants = [
                Vec::new(),
                vec![0; original.len()],
                vec![0xFF; original.len()],
                original[..original.len() / 2].to_vec(),
                [&original[..], b"more"].concat(),
                garbage,
            ];
            for (at, bytes) in variants.iter().enumerate() {
                let disk = create_store(clean);
                disk.write(path, bytes);
                match reopen(&disk) {
                    Ok(store) => check(&store, 0..MESSAGES),
                    Err(error) => {
                        assert_eq!(path, &registry, "variant {at}: {error}");
                        assert_eq!(error.kind(), ErrorKind::Corrupt, "variant {at}: {error}");
                        assert_eq!(error.path(), Some(registry.as_path()), "variant {at}");
                    }
                }
            }
        }
        for path in &names {
            let disk = create_store(clean);
            disk.lose(path);
            check(&reopen(&disk).unwrap(), 0..MESSAGES);
        }
    }
}

#[test]
fn metadata_of_a_later_version_or_time() {
    let disk = create_store(true);
    disk.write(&metadata_file("store"), b"spanlog 4\nwhatever\n");
    let error = open_error(&disk);
    assert_eq!(
        (error.kind(), error.path()),
        (ErrorKind::Version, Some(metadata_file("store").as_path()))
    );

    // A checkpoint of RocketMQ with impossible times and positions.
    for clean in [true, false] {
        let disk = create_store(clean);
        disk.write(&Path::new(ROOT).join("checkpoint"), &[0x7F; 4096]);
        check(&reopen(&disk).unwrap(), 0..MESSAGES);
    }

    // The watermarks claim that more was flushed than the log contains: a part of it is missing.
    let disk = create_store(false);
    let (mut slots, payload) =
        Slots::open_or_create(disk.as_ref(), &metadata_file("marks")).unwrap();
    let mut saved = SavedWatermarks::decode(&payload.unwrap()).unwrap();
    saved.flushed = Position::new(1_000_000);
    slots.write(&saved.encode()).unwrap();
    let error = open_error(&disk);
    assert!([ErrorKind::Corrupt, ErrorKind::Offline].contains(&error.kind()), "{error}");
    let end = error.range().expect("the error has the missing range").start;
    assert_eq!(end, reopen(&create_store(false)).unwrap().watermarks().unwrap().appended.get());
}

#[test]
fn the_clock_may_jump_by_ten_years() {
    let disk = create_store(true);
    for (at, jump) in [-TEN_YEARS_MS, TEN_YEARS_MS, 0].into_iter().enumerate() {
        let from = MESSAGES + 6 * at as u32;
        let store = open_at(&disk, bare_options(), NOW_MS + jump).unwrap();
        check(&store, 0..from);
        append(&store, from..from + 6);
        for task in [Task::Flush, Task::Index, Task::Checkpoint, Task::Probe] {
            store.run(task).unwrap();
        }
        check(&store, 0..from + 6);
        store.close().unwrap();
    }
}

#[test]
fn any_allocation_may_fail_on_a_full_disk() {
    let takes_space = Operation::ALL.into_iter().filter(|operation| operation.takes_space());
    for operation in takes_space {
        for sparse in [false, true] {
            for nth in 1..12 {
                fail_allocation(operation, nth, sparse);
            }
        }
    }
}

/// Fails one allocation. Acknowledged messages must survive, and later appends must succeed.
fn fail_allocation(operation: Operation, nth: u64, sparse: bool) {
    let context = format!("{operation:?} {nth} {sparse}");
    let mem = Arc::new(MemDisk::new());
    let faults = Arc::new(FaultDisk::new(Arc::clone(&mem) as Arc<dyn Disk>));
    faults.set_sparse(sparse);
    faults.fail_nth(operation, nth, Failure::Full);
    let mut next = 0;
    let mut store = open(&faults, options()).or_else(|error| {
        assert_eq!(error.kind(), ErrorKind::Full, "{context}: {error}");
        open(&faults, options())
    });
    for _ in 0..70 {
        let store = store.as_mut().unwrap_or_else(|error| panic!("{context}: {error}"));
        match try_append(store, next) {
            Ok(_) => next += 1,
            Err(error) => assert_eq!(error.kind(), ErrorKind::Full, "{context}: {error}"),
        }
        for task in [Task::Flush, Task::Index, Task::Checkpoint, Task::Probe, Task::Prepare] {
            if let Err(error) = store.run(task) {
                assert_eq!(error.kind(), ErrorKind::Full, "{context}: {error}");
            }
        }
    }
    assert!(next >= 69, "{context}: {next} messages");
    check(store.as_ref().unwrap(), 0..next);
    drop(store);
    faults.heal();
    check(&open(&faults, bare_options()).unwrap(), 0..next);
}

#[test]
fn a_failed_open_releases_its_locks() {
    for clean in [true, false] {
        let original = create_store(clean);
        for (failure, persistent) in
            [(Failure::Io, false), (Failure::Full, false), (Failure::Io, true)]
        {
            for nth in 1.. {
                let faults = Arc::new(FaultDisk::new(Arc::new(original.kill())));
                faults.fail(Fault { operation: None, nth, failure, persistent });
                let outcome = open(&faults, bare_options());
                let fault_occurred = !faults.fired().is_empty();
                faults.heal();
                drop(outcome);
                let store = open(&faults, bare_options());
                let store = store.unwrap_or_else(|error| panic!("{clean} step {nth}: {error}"));
                check(&store, 0..MESSAGES);
                append(&store, MESSAGES..MESSAGES + 3);
                if !fault_occurred {
                    break;
                }
            }
        }
    }
}

#[test]
fn a_second_open_fails_and_changes_nothing() {
    let mem = create_store(true);
    let faults = Arc::new(FaultDisk::new(Arc::clone(&mem) as Arc<dyn Disk>));
    let store = reopen(&mem).unwrap();
    let before = files(mem.as_ref(), Path::new("/"));
    assert_eq!(open(&faults, bare_options()).unwrap_err().kind(), ErrorKind::Locked);
    assert_eq!(faults.changes(), faults.count(Operation::Lock));
    assert_eq!(files(mem.as_ref(), Path::new("/")), before);
    append(&store, MESSAGES..MESSAGES + 3);
    check(&store, 0..MESSAGES + 3);
}

/// Regression test: when its segment directories were given, an empty root got a lock file, and the
/// error was about those directories.
#[test]
fn opening_an_empty_directory_without_create_changes_nothing() {
    let disk = Arc::new(MemDisk::new());
    disk.make_dir(Path::new(ROOT)).unwrap();
    for options in [options(), bare_options()] {
        let error = open(&disk, options.create(false)).unwrap_err();
        assert_eq!((error.kind(), error.path()), (ErrorKind::Invalid, Some(Path::new(ROOT))));
        assert!(disk.list(Path::new(ROOT)).unwrap().is_empty());
    }
}
