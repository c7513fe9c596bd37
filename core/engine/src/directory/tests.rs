//! Tests of finding the directories of a store and the segments in them.

use std::path::Path;
use std::sync::Arc;

use super::root::{put_label, write_registry};
use super::*;
use crate::base::offsets::Position;
use crate::directory::retention::Directory;
use crate::disk::{Disk, MemDisk, OsDisk};
use crate::error::{ErrorKind, Result};
use crate::files::segment::SegmentLocation;
use crate::files::segment::name::segment_name;
use crate::options::{DirectoryOptions, Role};
use crate::record::{Encoding, Message, Stamp, UniqueIds, encode, stamp};

use Contents::{Empty, Length, Record, Zeros};

const ROOT: &str = "/store";
const LEN: u64 = 4096;

fn registry(paths: &[&str]) -> Registry {
    let registered = |(id, path): (usize, &&str)| Directory::new(id as u64, path, Role::ReadWrite);
    let directories = paths.iter().enumerate().map(registered).collect();
    Registry {
        store: 7,
        segment_len: LEN,
        queue_file_len: 400,
        directories,
        lost: Vec::new(),
        doubtful: Vec::new(),
        queue_bridges: Vec::new(),
        bridged: Vec::new(),
        torn: Vec::new(),
        expired: Vec::new(),
        unsealed: Vec::new(),
        min_id: 0,
    }
}

/// Returns a disk with a store's root and the registered directories, with their labels.
fn disk_with(registry: &Registry) -> Arc<MemDisk> {
    let disk = Arc::new(MemDisk::new());
    disk.make_dir(Path::new(ROOT)).unwrap();
    for entry in &registry.directories {
        disk.make_dir(&entry.path).unwrap();
        disk.set_label(&entry.path, Some(&registry.label(entry.id))).unwrap();
    }
    disk
}

fn resolve_paths(
    disk: &dyn Disk,
    paths: &[&str],
    registry: Option<&Registry>,
) -> Result<Vec<Directory>> {
    let wanted: Vec<_> = paths.iter().map(DirectoryOptions::new).collect();
    resolve(disk, Path::new(ROOT), &wanted, registry, true)
}

/// Formats the result: the id and path of each directory, with `!` if it is offline, or the kind
/// and path of the error.
fn summary(outcome: Result<Vec<Directory>>) -> Vec<String> {
    let row = |row: &Directory| {
        format!("{}{} {}", row.id, if row.is_online() { "" } else { "!" }, row.path.display())
    };
    match outcome {
        Ok(rows) => rows.iter().map(row).collect(),
        Err(error) => vec![format!("{} {}", error.kind(), error.path().unwrap().display())],
    }
}

#[track_caller]
fn check(outcome: Result<Vec<Directory>>, expected: &[&str]) {
    assert_eq!(summary(outcome), expected);
}

// Finding the directories.

#[test]
fn new_store_creates_the_given_directories() {
    let disk = disk_with(&registry(&[]));
    check(resolve_paths(disk.as_ref(), &["/a", "b/../c/"], None), &["0 /a", "1 /c"]);
    assert!(disk.stat(Path::new("/a")).unwrap().is_some(), "the directory is created");
    let wanted = [DirectoryOptions::new("/d")];
    let outcome = resolve(disk.as_ref(), Path::new(ROOT), &wanted, None, false);
    check(outcome, &["invalid /d"]);
    disk.write(Path::new("/file"), b"");
    check(resolve_paths(disk.as_ref(), &["/file"], None), &["invalid /file"]);
}

/// Order and spelling of the paths do not matter, and without any, all registered directories are
/// found.
#[test]
fn reopen_with_changed_path_set() {
    let registry = registry(&["/a", "/b"]);
    let disk = disk_with(&registry);
    let rows: [(&[&str], &[&str]); 7] = [
        (&[], &["0 /a", "1 /b"]),
        (&["/a", "/b"], &["0 /a", "1 /b"]),
        (&["/b/", "/x/../a"], &["1 /b", "0 /a"]),
        (&["/b", "/c", "/a"], &["1 /b", "2 /c", "0 /a"]),
        (&["/a"], &["0 /a", "1 /b"]),
        (&["/c"], &["2 /c", "0 /a", "1 /b"]),
        (&["/a", "/b", "/a/."], &["invalid /a"]),
    ];
    for (named, expected) in rows {
        check(resolve_paths(disk.as_ref(), named, Some(&registry)), expected);
    }
}

#[test]
fn label_takes_precedence_over_path() {
    let registry = registry(&["/a", "/b"]);
    let disk = disk_with(&registry);
    disk.set_label(Path::new("/a"), Some(&registry.label(1))).unwrap();
    disk.set_label(Path::new("/b"), Some(&registry.label(0))).unwrap();
    let expected: &[&str] = &["1 /a", "0 /b"];
    check(resolve_paths(disk.as_ref(), &["/a", "/b"], Some(&registry)), expected);
    // The disk is mounted at another path.
    let disk = disk_with(&registry);
    disk.lose(Path::new("/b"));
    disk.make_dir(Path::new("/mnt")).unwrap();
    disk.set_label(Path::new("/mnt"), Some(&registry.label(1))).unwrap();
    check(resolve_paths(disk.as_ref(), &["/a", "/mnt"], Some(&registry)), &["0 /a", "1 /mnt"]);
    check(resolve_paths(disk.as_ref(), &[], Some(&registry)), &["0 /a", "1! /b"]);
}

#[test]
fn directory_of_another_store_is_foreign() {
    let registry = registry(&["/a"]);
    let other = Registry { store: 8, ..registry.clone() };
    let disk = disk_with(&registry);
    disk.make_dir(Path::new("/other")).unwrap();
    disk.set_label(Path::new("/other"), Some(&other.label(0))).unwrap();
    let foreign: &[&str] = &["foreign /other"];
    check(resolve_paths(disk.as_ref(), &["/a", "/other"], Some(&registry)), foreign);
    // Without a registry, any directory with a label is foreign.
    check(resolve_paths(disk.as_ref(), &["/other"], None), foreign);
    disk.set_label(Path::new("/a"), Some(&other.label(0))).unwrap();
    check(resolve_paths(disk.as_ref(), &[], Some(&registry)), &["foreign /a"]);
    disk.set_label(Path::new("/a"), Some("spanlog 1 zz")).unwrap();
    check(resolve_paths(disk.as_ref(), &[], Some(&registry)), &["0! /a"]);
}

/// A change that a test makes to a disk.
type Change = fn(&MemDisk);

/// A missing registered directory may be on a disk that is not mounted.
#[test]
fn missing_registered_directory_is_offline_and_not_created() {
    let registry = registry(&["/a", "/b"]);
    let rows: [(&str, Change); 3] = [
        ("it does not exist", |disk| disk.lose(Path::new("/b"))),
        ("an empty mount point", |disk| disk.set_label(Path::new("/b"), None).unwrap()),
        ("a file", |disk| {
            disk.lose(Path::new("/b"));
            disk.write(Path::new("/b"), b"");
        }),
    ];
    for (what, change) in rows {
        for named in [&[][..], &["/a", "/b"]] {
            let disk = disk_with(&registry);
            change(&disk);
            let before = disk.stat(Path::new("/b")).unwrap();
            let found = resolve_paths(disk.as_ref(), named, Some(&registry)).unwrap();
            assert!(found[1].offline.is_some(), "{what}");
            check(Ok(found), &["0 /a", "1! /b"]);
            assert_eq!(disk.stat(Path::new("/b")).unwrap(), before, "{what}");
        }
    }
}

/// Copying can lose the labels. The segments then identify the directories.
#[test]
fn directories_without_labels_are_identified_by_segments() {
    let registry = registry(&["/a", "/b"]);
    let disk = disk_with(&registry);
    for dir in ["/a", "/b"] {
        disk.set_label(Path::new(dir), None).unwrap();
        disk.write(&Path::new(dir).join(segment_name(Position::ZERO)), &[0; 10]);
    }
    for named in [&[][..], &["/a", "/b"]] {
        let rows = resolve_paths(disk.as_ref(), named, Some(&registry));
        check(rows, &["0 /a", "1 /b"]);
    }
    let seam = Arc::clone(&disk) as Arc<dyn Disk>;
    put_label(&seam, Path::new(ROOT), &registry, 1, Path::new("/b")).unwrap();
    let label = registry.label_outside(1, Path::new(ROOT));
    assert_eq!(disk.label(Path::new("/b")).unwrap(), Some(label));
}

/// Both directories would contain segments for the same positions.
#[test]
fn directory_and_its_copy_are_rejected() {
    let registry = registry(&["/a"]);
    let disk = disk_with(&registry);
    disk.make_dir(Path::new("/copy")).unwrap();
    disk.set_label(Path::new("/copy"), Some(&registry.label(0))).unwrap();
    let resolve = || resolve_paths(disk.as_ref(), &["/a", "/copy"], Some(&registry));
    // Without segments, the label is what a failed addition leaves.
    check(resolve(), &["0 /a", "1 /copy"]);
    disk.write(&Path::new("/copy").join(segment_name(Position::ZERO)), &[0; 10]);
    check(resolve(), &["invalid /copy"]);
}

#[test]
fn nested_directories_are_rejected() {
    let rows: [(&[&str], &[&str]); 5] = [
        (&["/store/log"], &["0 /store/log"]),
        (&["/a", "/a/b"], &["invalid /a/b"]),
        (&["/a/b/c", "/a"], &["invalid /a/b/c"]),
        (&["/ab", "/a"], &["0 /ab", "1 /a"]),
        (&["/"], &["invalid /"]),
    ];
    for (named, expected) in rows {
        check(resolve_paths(disk_with(&registry(&[])).as_ref(), named, None), expected);
    }
    check(resolve_paths(disk_with(&registry(&[])).as_ref(), &[ROOT], None), &["invalid /store"]);
}

/// Runs on the real file system, with several paths for the same directory.
#[test]
fn same_directory_under_two_paths_is_rejected() {
    let folder = tempfile::tempdir().unwrap();
    let base = folder.path().canonicalize().unwrap();
    let disk = OsDisk::new();
    disk.make_dir(&base.join("a/inner")).unwrap();
    disk.make_dir(&base.join("root")).unwrap();
    std::os::unix::fs::symlink(base.join("a"), base.join("link")).unwrap();
    for other in ["a/", "./a", "link", "link/../a", "a/inner/.."] {
        let wanted = ["a", other].map(|path| DirectoryOptions::new(base.join(path)));
        let error = resolve(&disk, &base.join("root"), &wanted, None, true).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Invalid, "{other}");
        assert!(error.message().contains("twice"), "{other}: {error}");
    }
    let wanted = ["a", "link/inner"].map(|path| DirectoryOptions::new(base.join(path)));
    let error = resolve(&disk, &base.join("root"), &wanted, None, true).unwrap_err();
    assert!(error.message().contains("inside another"), "{error}");
}

#[test]
fn registry_is_written_atomically() {
    let disk = Arc::new(MemDisk::new());
    let old = registry(&["/a"]);
    let new = registry(&["/a", "/b"]);
    assert_eq!(read_registry(disk.as_ref(), Path::new(ROOT)).unwrap(), None);
    write_registry(disk.as_ref(), Path::new(ROOT), &old).unwrap();
    write_registry(disk.as_ref(), Path::new(ROOT), &new).unwrap();
    let crashed = disk.crash(&mut || false);
    assert_eq!(read_registry(&crashed, Path::new(ROOT)).unwrap(), Some(new));
    disk.flip(&root::registry_path(Path::new(ROOT)), 20, 1).unwrap();
    let error = read_registry(disk.as_ref(), Path::new(ROOT)).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Corrupt);
}

// Listing the segments.

/// The contents of a segment file.
#[derive(Clone, Copy)]
enum Contents {
    /// An empty file.
    Empty,
    /// A file of full length that contains only zeros.
    Zeros,
    /// One record with this creation time.
    Record(i64),
    /// Zeros, in a file of this length.
    Length(usize),
}

fn file_bytes(contents: Contents, base: u64) -> Vec<u8> {
    let born_ms = match contents {
        Contents::Empty => return Vec::new(),
        Contents::Zeros => return vec![0; LEN as usize],
        Contents::Length(len) => return vec![0; len],
        Contents::Record(born_ms) => Some(born_ms),
    };
    let encoding = Encoding {
        record_checksum: true,
        max_body: 100,
        max_record: LEN,
        store_host: ([127, 0, 0, 1], 10_911).into(),
    };
    let id = UniqueIds::new([127, 0, 0, 1].into(), 1, 1, 0).next(0);
    let mut bytes = Vec::new();
    let message = Message { born_ms, ..Message::new("T", 0, b"body") };
    encode(&message, &encoding, &id, &mut bytes).unwrap();
    stamp(&mut bytes, &Stamp { position: base, queue_offset: 0, store_ms: 7 });
    bytes.resize(LEN as usize, 0);
    bytes
}

/// A segment file: its directory, position and contents.
type Row = (u64, u64, Contents);

fn disk_of(files: &[Row]) -> MemDisk {
    let disk = MemDisk::new();
    for dir in ["/d0", "/d1"] {
        disk.make_dir(Path::new(dir)).unwrap();
    }
    for &(dir, base, contents) in files {
        let path = format!("/d{dir}/{}", segment_name(Position::new(base)));
        disk.write(Path::new(&path), &file_bytes(contents, base));
    }
    disk
}

fn directories() -> [Directory; 2] {
    [(0, "/d0"), (1, "/d1")].map(|(id, path)| Directory::new(id, path, Role::ReadWrite))
}

fn collect(disk: &MemDisk) -> Result<Inventory> {
    let mut found = Inventory::collect(disk, &directories(), None, None, &Default::default())?;
    found.check_files().map(|()| found)
}

/// Returns the inventory of a store with these watermarks.
fn collect_saved(disk: &MemDisk, saved: &SavedWatermarks) -> Inventory {
    let mut found =
        Inventory::collect(disk, &directories(), Some(LEN), Some(saved), &Default::default())
            .unwrap();
    found.check_files().unwrap();
    found
}

/// Returns watermarks with segments that could not be flushed: their directories and bases.
fn failed(segments: &[(u64, u64)]) -> SavedWatermarks {
    let mut saved = SavedWatermarks::default();
    for &(directory, base) in segments {
        assert!(saved.add_failed(directory, Position::new(base), false));
    }
    saved
}

/// The directory and position of every segment, or the kind of the error.
type Segments = Result<Vec<(u64, u64)>, ErrorKind>;

fn inventory(files: &[Row]) -> Segments {
    let disk = disk_of(files);
    let taken = collect(&disk).map_err(|error| {
        assert!(error.path().is_some(), "{error}");
        error.kind()
    })?;
    // After unneeded files were set aside, a second inventory finds the same segments and no such
    // files.
    taken.set_aside(&disk).unwrap();
    let again = collect(&disk).unwrap();
    assert_eq!((&again.segments, again.redundant.len()), (&taken.segments, 0));
    Ok(taken.segments.iter().map(|found| (found.directory, found.base.get())).collect())
}

#[test]
fn zero_length_segments_table() {
    let rows: [(&[Row], Segments); 6] = [
        (&[(0, 0, Empty)], Ok(vec![])),
        (&[(0, 0, Record(1)), (0, LEN, Empty)], Ok(vec![(0, 0)])),
        (&[(0, 0, Record(1)), (0, LEN, Empty), (0, 2 * LEN, Record(1))], Err(ErrorKind::Corrupt)),
        (&[(0, 0, Record(1)), (1, LEN, Empty)], Ok(vec![(0, 0)])),
        (&[(0, 0, Record(1)), (0, LEN, Empty), (1, 2 * LEN, Empty)], Ok(vec![(0, 0)])),
        (&[(0, 0, Record(1)), (1, 0, Empty)], Ok(vec![(0, 0)])),
    ];
    for (number, (files, expected)) in rows.into_iter().enumerate() {
        assert_eq!(inventory(files), expected, "row {number}");
    }
}

/// RocketMQ stops at the empty file and deletes all later segments.
#[test]
fn open_with_duplicate_base_offset() {
    let later = (0, LEN, Record(1));
    let rows: [(Row, Row, Result<u64, ErrorKind>); 6] = [
        ((0, 0, Record(1)), (1, 0, Zeros), Ok(0)),
        ((0, 0, Zeros), (1, 0, Record(1)), Ok(1)),
        ((0, 0, Empty), (1, 0, Record(1)), Ok(1)),
        ((0, 0, Zeros), (1, 0, Zeros), Ok(0)),
        ((0, 0, Record(1)), (1, 0, Record(1)), Ok(0)),
        ((0, 0, Record(1)), (1, 0, Record(2)), Err(ErrorKind::Corrupt)),
    ];
    for (number, (one, other, expected)) in rows.into_iter().enumerate() {
        let expected = expected.map(|directory| vec![(directory, 0), (0, LEN)]);
        assert_eq!(inventory(&[one, other, later]), expected, "row {number}");
    }
    let disk = disk_of(&[(0, 0, Record(1)), (1, 0, Record(2))]);
    let error = collect(&disk).unwrap_err();
    assert!(error.path().unwrap().starts_with("/d0"), "{error}");
    assert!(error.message().contains("/d1/"), "the message contains both paths: {error}");
}

/// Of two files for the same position, the one that was flushed is used, regardless of what the
/// other one contains. If the only file could not be flushed, it is used.
#[test]
fn copy_replaces_the_file_that_could_not_be_flushed() {
    let files = [(0, 0, Record(2)), (1, 0, Record(1)), (1, LEN, Record(1))];
    for (first, second) in [(0, 1), (1, 0)] {
        let disk = disk_of(&files);
        let base = Position::ZERO;
        let later = Position::new(LEN);
        let mut found = collect_saved(&disk, &failed(&[(first, 0), (1, LEN)]));
        let segments: Vec<_> =
            found.segments.iter().map(|file| (file.base, file.directory)).collect();
        assert_eq!(segments, [(base, second), (later, 1)]);
        for (may_change, left) in [(false, 1), (true, 0)] {
            found.remove_failed_segments(&disk, |_| may_change);
            assert_eq!((found.failed_segments.len(), found.segments.len()), (left, 2));
        }
        let kept = collect(&disk).unwrap().segments;
        assert_eq!(kept, found.segments);
    }
}

/// Regression test: the directory of the copy failed, too, and the process ended before there was
/// another copy. The store could then not be opened, because of two different segments for one
/// position.
#[test]
fn last_copy_is_used_if_none_could_be_flushed() {
    let disk = disk_of(&[(0, 0, Record(2)), (1, 0, Record(1))]);
    for (first, last) in [(0, 1), (1, 0)] {
        let found = collect_saved(&disk, &failed(&[(first, 0), (last, 0)]));
        let numbers =
            |files: &[SegmentLocation]| files.iter().map(|file| file.directory).collect::<Vec<_>>();
        assert_eq!(
            (numbers(&found.segments), numbers(&found.failed_segments)),
            (vec![last], vec![first])
        );
    }
}

/// The duplicate is moved to a directory that RocketMQ does not read, and never deleted.
#[test]
fn duplicate_is_set_aside() {
    let disk = disk_of(&[(0, 0, Record(1)), (1, 0, Record(1))]);
    let name = segment_name(Position::ZERO);
    for aside in [name.clone(), format!("{name}.1")] {
        collect(&disk).unwrap().set_aside(&disk).unwrap();
        let kept = Path::new("/d1.aside").join(aside);
        assert_eq!(disk.read(&kept).unwrap(), Some(file_bytes(Record(1), 0)));
        assert_eq!(disk.stat(&Path::new("/d1").join(&name)).unwrap(), None);
        disk.write(&Path::new("/d1").join(&name), &file_bytes(Record(1), 0));
    }
}

#[test]
fn foreign_files_are_ignored_and_kept() {
    let names = [
        "README",
        ".nfs000123",
        "00000000000000000000.tmp",
        "0000000000000000000",
        "000000000000000000000",
        "lost+found/inner",
        "00000000000000008192/directory",
    ];
    let disk = disk_of(&[(0, 0, Record(1))]);
    for name in names {
        disk.write(&Path::new("/d0").join(name), b"kept");
    }
    let inventory = collect(&disk).unwrap();
    assert_eq!(inventory.segments.len(), 1);
    assert_eq!(inventory.ignored.len(), names.len());
    assert!(inventory.redundant.is_empty());
    inventory.set_aside(&disk).unwrap();
    for name in names {
        assert_eq!(disk.read(&Path::new("/d0").join(name)).unwrap().unwrap(), b"kept");
    }
}

#[test]
fn error_contains_the_path_of_the_invalid_file() {
    let valid = [(0, 0, Record(1)), (1, LEN, Record(1)), (0, 2 * LEN, Record(1))];
    for (invalid, contents) in [(0, Length(100)), (1, Length(8192)), (2, Length(4095))] {
        let mut files = valid;
        files[invalid].2 = contents;
        let error = collect(&disk_of(&files)).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Corrupt);
        let name = segment_name(Position::new(files[invalid].1));
        assert!(error.path().unwrap().ends_with(name), "{error}");
        assert_eq!(error.limit(), Some(LEN));
    }
    assert_eq!(inventory(&[(0, 0, Record(1)), (0, 100, Record(1))]), Err(ErrorKind::Corrupt));
}

#[test]
fn gaps_are_reported_and_deleted_segments_are_ignored() {
    let files = [(0, LEN, Record(1)), (1, 2 * LEN, Record(1)), (0, 5 * LEN, Record(1))];
    let inventory = collect(&disk_of(&files)).unwrap();
    assert_eq!(inventory.gaps, [Position::new(3 * LEN)..Position::new(5 * LEN)]);
    let saved = SavedWatermarks { start: Position::new(2 * LEN), ..SavedWatermarks::default() };
    let later = collect_saved(&disk_of(&files), &saved);
    assert_eq!(later.segments[0].base, saved.start);
    assert_eq!(later.deleted.len(), 1);
}

/// Regression test: the first opening panicked because of a single file with the name of a segment,
/// whose length was used for all segments.
#[test]
fn files_too_short_for_a_record_are_invalid() {
    for len in [1, 5, 98] {
        let error = collect(&disk_of(&[(0, 0, Length(len))])).unwrap_err();
        assert_eq!((error.kind(), error.limit()), (ErrorKind::Corrupt, Some(99)), "{len}");
    }
    assert_eq!(inventory(&[(0, 0, Length(99))]), Ok(vec![(0, 0)]));
}

/// Regression test: on file systems without support for unnamed files, every kill of the process
/// left a file with the length of a segment.
#[test]
fn unnamed_files_of_a_killed_process_are_deleted() {
    let disk = disk_of(&[(0, 0, Record(1))]);
    let private = Path::new("/d0").join(PRIVATE_DIR);
    disk.make_dir(&private).unwrap();
    for name in ["unnamed-7-0", "unnamed-7-1", "label"] {
        disk.write(&private.join(name), b"x");
    }
    remove_unnamed_files(&disk, Path::new("/d0")).unwrap();
    remove_unnamed_files(&disk, Path::new("/d1")).unwrap();
    let names: Vec<_> = disk.list(&private).unwrap().into_iter().map(|entry| entry.name).collect();
    assert_eq!(names, ["label"]);
}
