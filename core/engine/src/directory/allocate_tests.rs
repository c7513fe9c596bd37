//! Tests of the choice of directories for new segments, and of preallocated segments.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::*;
use crate::directory::Directories;
use crate::disk::{Disk, MemDisk};
use crate::files::segment::Budget;
use crate::options::Options;

const LEN: u64 = 4096;

struct Fixture {
    disk: Arc<MemDisk>,
    directories: Directories,
}

fn dir(directory: u64) -> PathBuf {
    format!("/d{directory}").into()
}

impl Fixture {
    /// Returns directories on disks of their own, all of which can take segments.
    fn new(placement: Placement, count: u64) -> Self {
        let disk = Arc::new(MemDisk::new());
        let mut options = Options::new().placement(placement).segment_size(LEN);
        for directory in 0..count {
            disk.set_capacity(&dir(directory), 1 << 20);
            options = options.directory(dir(directory));
        }
        let shared = Arc::clone(&disk) as Arc<dyn Disk>;
        let found = Directories::find(
            &shared,
            &Arc::new(crate::disk::Clock::manual(0)),
            &Budget::new(8),
            Path::new("/"),
            &options,
            None,
        );
        let fixture = Self { disk, directories: found.unwrap() };
        fixture.allow(&(0..count).collect::<Vec<_>>());
        fixture
    }

    /// Sets which directories can take segments, until the next probe.
    fn allow(&self, directories: &[u64]) {
        let mut state = self.directories.drives.state.lock();
        state
            .all()
            .for_each(|directory| directory.takes_segments = directories.contains(&directory.id));
    }

    fn fill(&self, directory: u64) {
        self.disk.set_capacity(&dir(directory), 0);
    }

    /// Creates a segment and returns its directory.
    fn next(&self, number: u64) -> Result<u64> {
        let segment = self.directories.allocator().create_segment(Position::new(number * LEN));
        segment.map(|segment| segment.directory())
    }

    /// Returns the paths of all files and the number of bytes in use.
    fn files(&self) -> (Vec<PathBuf>, u64) {
        let mut names = Vec::new();
        let mut used = 0;
        for path in (0..3).map(dir) {
            let listed = self.disk.list(&path).unwrap().into_iter();
            names.extend(listed.map(|entry| path.join(entry.name)));
            used += self.disk.space(&path).unwrap().used;
        }
        names.sort();
        (names, used)
    }
}

fn kind<T>(outcome: Result<T>) -> Option<ErrorKind> {
    outcome.err().map(|error| error.kind())
}

#[test]
fn segments_rotate_over_directories() {
    let fixture = Fixture::new(Placement::Rocketmq, 3);
    let order: Vec<_> = (0..7).map(|number| fixture.next(number).unwrap()).collect();
    assert_eq!(order, [0, 1, 2, 0, 1, 2, 0]);
    assert_eq!(fixture.files().0.len(), 7);
}

#[test]
fn full_directory_is_skipped() {
    for placement in Placement::ALL {
        let fixture = Fixture::new(placement, 3);
        fixture.fill(1);
        let used: Vec<_> = (0..9).map(|number| fixture.next(number).unwrap()).collect();
        assert!(used.contains(&0) && used.contains(&2) && !used.contains(&1), "{used:?}");
    }
}

#[test]
fn error_names_all_full_directories() {
    let fixture = Fixture::new(Placement::Rocketmq, 3);
    (0..3).for_each(|directory| fixture.fill(directory));
    let error = fixture.directories.allocator().create_segment(Position::ZERO).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Full);
    for directory in ["/d0", "/d1", "/d2"] {
        assert!(error.message().contains(directory), "{error}");
    }
    assert_eq!(fixture.files(), (vec![], 0));
    fixture.allow(&[]);
    assert_eq!(kind(fixture.next(0)), Some(ErrorKind::Full));
    fixture.disk.set_capacity(Path::new("/d2"), 1 << 20);
    fixture.allow(&[0, 1, 2]);
    assert_eq!(fixture.next(0).unwrap(), 2, "the directory has space again");
}

/// If the directory of the preallocated segment can no longer take it, another file is created, and
/// the preallocated one disappears.
#[test]
fn preallocated_segment_in_excluded_directory_is_discarded() {
    for placement in Placement::ALL {
        let fixture = Fixture::new(placement, 3);
        assert!(fixture.directories.preallocate(Position::ZERO).unwrap());
        assert!(
            !fixture.directories.preallocate(Position::ZERO).unwrap(),
            "it was already preallocated"
        );
        assert_eq!(fixture.files(), (vec![], LEN), "preallocated without a name");
        let first = Fixture::new(placement, 3).next(0).unwrap();
        let others: Vec<_> = (0..3).filter(|&directory| directory != first).collect();
        fixture.allow(&others);
        let chosen = fixture.next(0).unwrap();
        assert!(others.contains(&chosen), "{placement}");
        let (names, used) = fixture.files();
        assert_eq!(names, [dir(chosen).join(segment_name(Position::ZERO))]);
        assert_eq!(used, LEN);
    }
}

#[test]
fn preallocated_segment_needs_no_free_space() {
    let fixture = Fixture::new(Placement::Rocketmq, 1);
    fixture.directories.preallocate(Position::ZERO).unwrap();
    fixture.disk.set_capacity(Path::new("/d0"), LEN);
    assert_eq!(fixture.next(0).unwrap(), 0);
    assert_eq!(kind(fixture.next(1)), Some(ErrorKind::Full));
}

#[test]
fn preallocated_segment_of_another_base_is_discarded() {
    let fixture = Fixture::new(Placement::Rocketmq, 3);
    fixture.directories.preallocate(Position::new(LEN)).unwrap();
    assert_eq!(fixture.next(0).unwrap(), 0);
    assert_eq!(fixture.files().1, LEN, "the preallocated file was discarded");
    fixture.directories.preallocate(Position::new(LEN)).unwrap();
    fixture.directories.allocator().discard_preallocated();
    assert_eq!(fixture.files().1, LEN);
}

#[test]
fn new_segment_survives_crash_after_sync() {
    for (synced, kept) in [(false, 0), (true, 1)] {
        let fixture = Fixture::new(Placement::Rocketmq, 3);
        let segment = fixture.directories.allocator().create_segment(Position::ZERO).unwrap();
        segment.file().unwrap().write_at(0, b"bytes").unwrap();
        if synced {
            segment.sync().unwrap();
        }
        let crashed = fixture.disk.crash(&mut || false);
        assert_eq!(crashed.list(Path::new("/d0")).unwrap().len(), kept);
        let bytes = crashed.read(segment.path()).unwrap();
        assert_eq!(bytes.is_some_and(|bytes| bytes.starts_with(b"bytes")), synced);
    }
}
