//! Files that are deleted, renamed or replaced under a writer, and disks at the wrong mount points.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use spanlog::config::Role;
use spanlog::embedding::Task;
use spanlog::{Durability, ErrorKind, Message, Options, Queue, QueueOptions, Store};
use spanlog_tests::small_store::{append, bare_options, check, try_append};

/// The ways in which a path stops leading to an open file.
const MISHAPS: [fn(&Path); 3] = [delete, rename, replace];

fn delete(path: &Path) {
    fs::remove_file(path).unwrap();
}

fn rename(path: &Path) {
    fs::rename(path, path.with_file_name("renamed")).unwrap();
}

/// Puts a copy in the place of a file, as rsync does.
fn replace(path: &Path) {
    let copy = path.with_file_name("copy");
    fs::copy(path, &copy).unwrap();
    fs::rename(copy, path).unwrap();
}

fn with_directories(top: &Path, names: &[&str]) -> Options {
    names.iter().map(|name| top.join(name)).fold(bare_options(), Options::directory)
}

#[test]
fn a_flush_fails_if_the_only_directory_has_lost_the_active_segment() {
    for mishap in MISHAPS {
        for durability in [Durability::default(), Durability::Group] {
            let top = tempfile::tempdir().unwrap();
            let store = Store::open(top.path(), bare_options().durability(durability)).unwrap();
            append(&store, 0..3);
            let path = store.segments().unwrap().remove(0).path;
            mishap(&path);
            let error = try_append(&store, 3).and_then(|_| store.flush()).unwrap_err();
            assert_eq!((error.kind(), error.path()), (ErrorKind::Io, Some(&*path)));
            assert!(store.inspect().unwrap().poisoned.is_some());
        }
    }
}

#[test]
fn another_directory_takes_an_active_segment_that_has_lost_its_name() {
    for mishap in MISHAPS {
        let top = tempfile::tempdir().unwrap();
        let root = top.path().join("root");
        let store = Store::open(&root, with_directories(top.path(), &["a", "b"])).unwrap();
        append(&store, 0..3);
        mishap(&store.segments().unwrap()[0].path);
        append(&store, 3..6);
        store.close().unwrap();
        check(&Store::open(&root, bare_options()).unwrap(), 0..6);
    }
}

#[test]
fn a_journal_that_has_lost_its_name_is_written_again() {
    for mishap in MISHAPS {
        for finish in [Store::flush, Store::close] {
            let top = tempfile::tempdir().unwrap();
            let store = Store::open(top.path(), bare_options()).unwrap();
            store.set_state("vote", Some(b"1")).unwrap();
            mishap(&top.path().join(".spanlog/journal"));
            store.set_state("vote", Some(b"2")).unwrap();
            finish(&store).unwrap();
            let reader = Store::open(top.path(), bare_options().read_only(true)).unwrap();
            assert_eq!(reader.state("vote").unwrap().unwrap(), b"2");
        }
    }
}

#[test]
fn a_deleted_root_makes_no_state_durable_and_leaves_its_successor_alone() {
    let top = tempfile::tempdir().unwrap();
    let root = top.path().join("root");
    let store = Store::open(&root, with_directories(top.path(), &["a"])).unwrap();
    store.set_state("vote", Some(b"old")).unwrap();
    fs::remove_dir_all(&root).unwrap();
    assert_eq!(store.flush().unwrap_err().kind(), ErrorKind::Offline);
    assert!(store.inspect().unwrap().root_disk.offline.is_some());

    Store::open(&root, bare_options()).unwrap().set_state("vote", Some(b"new")).unwrap();
    assert_eq!(store.flush().unwrap_err().kind(), ErrorKind::Offline);
    // This would need a new file.
    let error = store.set_state("vote", Some(b"older")).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Offline);
    assert_eq!(store.close().unwrap_err().kind(), ErrorKind::Offline);
    let successor = Store::open(&root, bare_options()).unwrap();
    assert_eq!(successor.state("vote").unwrap().unwrap(), b"new");
}

/// Returns everything at and below `path`, with the bytes of the files.
fn contents(path: &Path) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let mut found = BTreeMap::new();
    if path.exists() {
        found.insert(path.to_owned(), fs::read(path).ok());
    }
    for entry in fs::read_dir(path).into_iter().flatten() {
        found.extend(contents(&entry.unwrap().path()));
    }
    found
}

fn delete_root(root: &Path) {
    fs::remove_dir_all(root).unwrap();
}

fn replace_with_new_store(root: &Path) {
    delete_root(root);
    append(&Store::open(root, bare_options()).unwrap(), 0..3);
}

/// The successor has the id of the store.
fn replace_with_copy(root: &Path) {
    let copy = root.with_file_name("copy");
    assert!(Command::new("cp").arg("-a").arg(root).arg(&copy).status().unwrap().success());
    delete_root(root);
    fs::rename(copy, root).unwrap();
}

const ROOT_MISHAPS: [fn(&Path); 3] = [delete_root, replace_with_new_store, replace_with_copy];

#[test]
fn a_store_without_its_root_changes_nothing_at_that_path() {
    for mishap in ROOT_MISHAPS {
        for names in [&[][..], &["a", "b"]] {
            let top = tempfile::tempdir().unwrap();
            let root = top.path().join("root");
            let store = Store::open(&root, with_directories(top.path(), names)).unwrap();
            append(&store, 0..3);
            fs::create_dir(root.join("config")).unwrap();
            store.replace_broker_file(Path::new("config/topics.json"), b"{ }").unwrap();
            mishap(&root);
            let before = contents(&root);
            store.configure(&Options::new().retention(Duration::from_secs(3600))).unwrap_err();
            store.add_directory(&top.path().join("added").into()).unwrap_err();
            store.replace_broker_file(Path::new("config/topics.json"), b"{}").unwrap_err();
            drop(store.append(&Message::new("new", 0, b"").keys(&["key"])));
            for number in 3..200 {
                drop(try_append(&store, number));
            }
            for task in Task::ALL {
                drop(store.run(task));
            }
            assert!(store.inspect().unwrap().root_disk.offline.is_some());
            drop(store.delete_topic("new", false));
            store.close().unwrap_err();
            assert!(contents(&root) == before);
        }
    }
}

#[test]
fn a_record_queue_without_its_root_changes_nothing_at_that_path() {
    for mishap in ROOT_MISHAPS {
        let top = tempfile::tempdir().unwrap();
        let root = top.path().join("root");
        let options = QueueOptions::new().segment_size(4096).background(false);
        let queue = Queue::open(&root, options).unwrap();
        queue.push(&[1; 3000]).unwrap();
        mishap(&root);
        let before = contents(&root);
        queue.configure(&QueueOptions::new().capacity(1 << 20)).unwrap_err();
        drop(queue.push(&[2; 3000]));
        queue.close().unwrap_err();
        assert!(contents(&root) == before);
    }
}

#[test]
fn a_record_queue_refuses_pushes_once_a_file_has_lost_its_name() {
    for mishap in MISHAPS {
        for name in ["segments/00000000000000000000", ".spanlog/queue"] {
            let top = tempfile::tempdir().unwrap();
            let options = QueueOptions::new().segment_size(4096).background(false);
            let queue = Queue::open(top.path(), options).unwrap();
            queue.push(b"first").unwrap();
            mishap(&top.path().join(name));
            let error = queue.flush().unwrap_err();
            assert!(error.path().unwrap().ends_with(name), "{error}");
            queue.push(b"second").unwrap_err();
        }
    }
}

/// Such a file stays mapped while it has no descriptor.
#[test]
fn a_record_queue_notices_that_a_preallocated_segment_was_replaced() {
    let top = tempfile::tempdir().unwrap();
    let queue = Queue::open(top.path(), QueueOptions::new().segment_size(4096).background(false));
    let queue = queue.unwrap();
    queue.push(&[1; 3000]).unwrap();
    queue.run().unwrap();
    replace(&top.path().join("segments/00000000000000004096"));
    queue.push(&[2; 3000]).unwrap();
    assert_eq!(queue.flush().unwrap_err().kind(), ErrorKind::Io);
}

/// Creates a store whose directory `c` is drained, and then mounts `a` at `b`, `b` at `c`, and `c`
/// at `a`. Returns the options that have created it.
fn with_rotated_disks(top: &Path) -> Options {
    let options = with_directories(top, &["a", "b", "c"]);
    let store = Store::open(top.join("root"), options.clone().move_rate(0)).unwrap();
    append(&store, 0..100);
    store.drain(top.join("c")).unwrap();
    store.close().unwrap();
    for (from, to) in [("c", "away"), ("b", "c"), ("a", "b"), ("away", "a")] {
        fs::rename(top.join(from), top.join(to)).unwrap();
    }
    options
}

#[test]
fn a_role_stays_with_its_disk_at_another_mount_point() {
    for gives_directories in [false, true] {
        let top = tempfile::tempdir().unwrap();
        let first = with_rotated_disks(top.path());
        let options = if gives_directories { first } else { bare_options() };
        let store = Store::open(top.path().join("root"), options).unwrap();
        append(&store, 100..200);
        check(&store, 0..200);
        let drained = store.disks().unwrap().remove(2);
        assert!(drained.path.ends_with("a"), "{drained:?}");
        assert_eq!((drained.role, drained.segments), (Role::Draining, 0));
    }
}

/// If a disk is missing at boot, the later ones get the device names of their predecessors.
#[test]
fn the_missing_disk_is_offline_and_not_the_one_at_its_mount_point() {
    let top = tempfile::tempdir().unwrap();
    with_rotated_disks(top.path());
    fs::remove_dir_all(top.path().join("a")).unwrap();
    let store = Store::open(top.path().join("root"), bare_options().allow_offline(true)).unwrap();
    check(&store, 0..100);
    for disk in store.disks().unwrap() {
        assert_eq!(disk.offline.is_some(), disk.role == Role::Draining, "{disk:?}");
    }
}

#[test]
fn a_store_is_destroyed_at_other_mount_points() {
    let top = tempfile::tempdir().unwrap();
    with_rotated_disks(top.path());
    Store::destroy(top.path().join("root"), &Options::new()).unwrap();
    assert!(!top.path().join("b/00000000000000000000").exists());
}
