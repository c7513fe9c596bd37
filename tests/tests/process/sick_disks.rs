//! Real file systems that are frozen, unmounted or read-only under a store. The tests require root,
//! and are skipped otherwise. `kernel/disk_faults.rs` has more faults and file systems.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use spanlog::embedding::Task;
use spanlog::report::DirectoryReport;
use spanlog::{Durability, Options, Store};
use spanlog_tests::mounts::{Kind, Mount, mounted};
use spanlog_tests::small_store::{append, bare_options, check};

const MIB: u64 = 1 << 20;

/// Returns options with three directories. `sick` gets the first segment.
fn options(top: &Path, sick: &Path) -> Options {
    let options = bare_options().segment_size(16 << 10).queue_file_size(20_000);
    options.directory(sick).directory(top.join("b")).directory(top.join("c"))
}

fn active(store: &Store) -> PathBuf {
    store.segments().unwrap().last().unwrap().path.parent().unwrap().to_owned()
}

/// Probes until the report of the first directory meets a condition, and returns it.
fn wait_for(store: &Store, condition: impl Fn(&DirectoryReport) -> bool) -> DirectoryReport {
    loop {
        store.run(Task::Probe).unwrap();
        let report = store.disks().unwrap().remove(0);
        if condition(&report) {
            return report;
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Appends from message `first` until the active segment is elsewhere. Returns the next number.
fn append_past(store: &Store, dir: &Path, first: u32) -> u32 {
    let mut end = first;
    while end == first || active(store) == dir {
        append(store, end..end + 1);
        end += 1;
    }
    end
}

/// The file can no longer be read, but its pages are still cached. This needs a mapping, and so
/// reserved blocks.
#[test]
fn on_linux_the_active_segment_leaves_a_dead_disk() {
    for durability in [Durability::default(), Durability::Group] {
        let top = tempfile::tempdir().unwrap();
        let mount = Mount::image(&top.path().join("a"), Kind::Ext4, 32 * MIB);
        let Some(mut mount) = mounted("a dead disk", mount) else { return };
        let sick = mount.dir().join("log");
        let root = top.path().join("root");
        let store = Store::open(&root, options(top.path(), &sick).durability(durability)).unwrap();
        append(&store, 0..30);
        store.flush().unwrap();
        append(&store, 30..35);
        assert_eq!(active(&store), sick);
        mount.shut_down().unwrap();
        append(&store, 35..40);
        store.flush().unwrap();
        assert_ne!(active(&store), sick);
        append(&store, 40..300);
        mount.unmount();
        store.remove_directory(&sick).unwrap();
        assert!(store.losses().unwrap().is_empty());
        store.close().unwrap();
        check(&Store::open(&root, bare_options()).unwrap(), 0..300);
    }
}

#[test]
fn a_frozen_disk_can_be_drained_while_no_append_waits_for_it() {
    let top = tempfile::tempdir().unwrap();
    let mount = Mount::image(&top.path().join("a"), Kind::Ext4, 32 * MIB);
    let Some(mount) = mounted("draining a frozen disk", mount) else { return };
    let sick = mount.dir().join("log");
    let store = Store::open(top.path().join("root"), options(top.path(), &sick)).unwrap();
    let mut end = append_past(&store, &sick, 0);
    while active(&store) != sick {
        append(&store, end..end + 1);
        end += 1;
    }
    store.flush().unwrap();
    let frozen = mount.freeze();
    wait_for(&store, |report| report.segments == 1);
    store.drain(&sick).unwrap();
    store.remove_directory(&sick).unwrap();
    append(&store, end..600);
    check(&store, 0..600);
    store.close().unwrap();
    drop(frozen);
}

#[test]
fn nothing_is_written_below_the_mount_point_of_an_unmounted_disk() {
    let top = tempfile::tempdir().unwrap();
    let device = Mount::tmpfs(&top.path().join("device"), 8 * MIB);
    let Some(device) = mounted("an unmounted disk", device) else { return };
    let sick = top.path().join("a");
    let root = top.path().join("root");
    let mount = device.bind(&sick).unwrap();
    let store = Store::open(&root, options(top.path(), &sick)).unwrap();
    append(&store, 0..5);
    drop(mount);
    append(&store, 5..600);
    store.flush().unwrap();
    assert!(!wait_for(&store, |report| report.offline.is_some()).is_readable);
    assert_eq!(fs::read_dir(&sick).unwrap().count(), 0);

    let _mount = device.bind(&sick).unwrap();
    wait_for(&store, |report| report.takes_segments);
    store.close().unwrap();
    check(&Store::open(&root, bare_options()).unwrap(), 0..600);
}

#[test]
fn a_killed_store_restarts_with_its_end_on_a_read_only_disk() {
    let top = tempfile::tempdir().unwrap();
    let mount = Mount::tmpfs(&top.path().join("a"), 8 * MIB);
    let Some(mount) = mounted("a read-only disk", mount) else { return };
    let root = top.path().join("root");
    append(&Store::open(&root, options(top.path(), mount.dir())).unwrap(), 0..5);
    fs::write(root.join("abort"), "1").unwrap();
    mount.remount("ro").unwrap();

    let store = Store::open(&root, bare_options()).unwrap();
    assert!(wait_for(&store, |report| report.offline.is_some()).is_readable);
    append(&store, 5..600);
    check(&store, 0..600);
    assert!(store.trim(store.watermarks().unwrap().appended).unwrap().get() > 0);
    mount.remount("rw").unwrap();
    wait_for(&store, |report| report.takes_segments);
    assert_eq!(fs::read_dir(mount.dir()).unwrap().count(), 0);
}
