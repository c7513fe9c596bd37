//! Stores from untrusted sources. Any file may be a link, a FIFO, a directory or extremely long. No
//! call may block or fill the disk, and nothing outside of the store may change.

use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use spanlog::repair::{RepairPlan, Verification};
use spanlog::{CursorOptions, ErrorKind, Message, Options, Store};

const SECRET: &[u8] = b"my only copy";

/// A store of these tests needs less disk space than this.
const MAX_ALLOCATED_BYTES: u64 = 32 << 20;

fn options() -> Options {
    Options::new().segment_size(1 << 16).queue_file_size(2000).background(false)
}

/// Appends, queries, consumes and closes, until an operation fails.
fn use_store(root: &Path) -> spanlog::Result<()> {
    let store = Store::open(root, options())?;
    store.append(&Message::new("orders", 0, b"tea").keys(&["key"]))?;
    store.wait_indexed()?;
    store.query("orders", "key", &Default::default())?;
    store.cursor("orders", "billing", CursorOptions::new())?.close()?;
    store.close()
}

/// Returns everything below a directory with the content of files, without following links.
fn contents(dir: &Path) -> Vec<(PathBuf, Option<Vec<u8>>)> {
    let mut found = Vec::new();
    let mut dirs = vec![dir.to_owned()];
    while let Some(next) = dirs.pop() {
        for entry in fs::read_dir(next).unwrap() {
            let path = entry.unwrap().path();
            let kind = fs::symlink_metadata(&path).unwrap().file_type();
            let bytes = kind.is_file().then(|| fs::read(&path).unwrap());
            found.push((path.strip_prefix(dir).unwrap().to_owned(), bytes));
            if kind.is_dir() {
                dirs.push(path);
            }
        }
    }
    found.sort();
    found
}

/// Returns the disk space of everything at or below `path`, without following links.
fn allocated_bytes(path: &Path) -> u64 {
    let metadata = fs::symlink_metadata(path).unwrap();
    let mut bytes = metadata.blocks() * 512;
    if metadata.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            bytes += allocated_bytes(&entry.unwrap().path());
        }
    }
    bytes
}

fn copy(from: &Path, to: &Path) {
    let _ = fs::remove_dir_all(to);
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

/// Creates something unexpected at the path of a file.
type Trap = fn(&Path, outside: &Path);

const TRAPS: [(&str, Trap); 6] = [
    ("link", |path, outside| symlink(outside.join("secret"), path).unwrap()),
    ("dangling link", |path, outside| symlink(outside.join("new"), path).unwrap()),
    ("FIFO", |path, _| assert!(Command::new("mkfifo").arg(path).status().unwrap().success())),
    ("directory", |path, _| fs::create_dir(path).unwrap()),
    // First, so that a store that allocates such files fails before it takes the whole disk.
    ("long file", |path, _| File::create(path).unwrap().set_len(2 * MAX_ALLOCATED_BYTES).unwrap()),
    ("endless file", |path, _| File::create(path).unwrap().set_len(1 << 40).unwrap()),
];

/// Opens, verifies and destroys the store, and checks that nothing outside of it changed.
fn check(untrusted: &Path, outside: &Path, context: &str) {
    let before = contents(outside);
    let outcome = use_store(untrusted);
    let allocated = allocated_bytes(untrusted);
    assert!(allocated < MAX_ALLOCATED_BYTES, "{context}: the store takes {allocated} bytes");
    if let Ok(mut verification) = Verification::new(untrusted, &options()) {
        let _ = verification.run();
    }
    let destroyed = Store::destroy(untrusted, &options());
    assert!(contents(outside) == before, "{context}: {outcome:?}, {destroyed:?}");
}

#[test]
fn files_of_a_store_cannot_affect_files_outside_of_it() {
    let dir = tempfile::tempdir().unwrap();
    let [original, untrusted, outside] =
        ["made", "sent", "outside"].map(|name| dir.path().join(name));
    use_store(&original).unwrap();
    fs::create_dir(&outside).unwrap();
    fs::write(outside.join("secret"), SECRET).unwrap();
    let files = contents(&original).into_iter().filter(|(_, bytes)| bytes.is_some());
    for (file, _) in files {
        let name = file.file_name().unwrap().to_str().unwrap();
        let temporary_file = file.with_file_name(format!(".{name}.new"));
        for (kind, trap) in TRAPS {
            for location in [&file, &temporary_file] {
                copy(&original, &untrusted);
                let _ = fs::remove_file(untrusted.join(location));
                trap(&untrusted.join(location), &outside);
                check(&untrusted, &outside, &format!("{kind} at {}", location.display()));
            }
        }
    }
}

/// Regression test: a link at the path of a topic's or queue's directory led into another store.
#[test]
fn links_at_internal_directories_are_not_followed() {
    let dir = tempfile::tempdir().unwrap();
    let [original, untrusted, other] = ["made", "sent", "other"].map(|name| dir.path().join(name));
    use_store(&original).unwrap();
    use_store(&other).unwrap();
    for location in ["consumequeue/orders", "consumequeue/orders/0"] {
        for is_closed in [true, false] {
            copy(&original, &untrusted);
            fs::remove_dir_all(untrusted.join(location)).unwrap();
            symlink(other.join(location), untrusted.join(location)).unwrap();
            if !is_closed {
                fs::write(untrusted.join("abort"), "1").unwrap();
            }
            check(&untrusted, &other, location);
        }
    }
}

/// Administrators may move a store's directories to other disks and link them.
#[test]
fn links_to_top_level_directories_are_followed() {
    let dir = tempfile::tempdir().unwrap();
    let [root, link, disk] = ["root", "link", "disk"].map(|name| dir.path().join(name));
    use_store(&root).unwrap();
    for location in ["commitlog", "consumequeue", "index", ".spanlog"] {
        fs::create_dir_all(&disk).unwrap();
        fs::rename(root.join(location), disk.join(location)).unwrap();
        symlink(disk.join(location), root.join(location)).unwrap();
        use_store(&root).unwrap_or_else(|error| panic!("{location}: {error}"));
    }
    symlink(&root, &link).unwrap();
    use_store(&link).unwrap();
    let mut verification = Verification::new(&link, &options()).unwrap();
    verification.run().unwrap();
    assert!(verification.is_sound(), "{:?}", verification.findings());
    assert_eq!(verification.report().records, 7, "six messages, and the new cursor");
}

/// `destroy` deletes only the store's own files, even if its directories contain others.
#[test]
fn destroy_keeps_unrelated_files() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("root");
    use_store(&root).unwrap();
    let dirs = contents(&root).into_iter().filter(|(_, bytes)| bytes.is_none());
    let dirs: Vec<_> = dirs.map(|(path, _)| path).chain([PathBuf::new()]).collect();
    let mut expected = Vec::new();
    for path in &dirs {
        fs::create_dir(root.join(path).join("family")).unwrap();
        for name in ["family/photo.jpg", "letter.txt"] {
            fs::write(root.join(path).join(name), SECRET).unwrap();
            expected.push((path.join(name), Some(SECRET.to_vec())));
        }
    }
    Store::destroy(&root, &options()).unwrap();
    expected.sort();
    let remaining: Vec<_> =
        contents(&root).into_iter().filter(|(_, bytes)| bytes.is_some()).collect();
    assert_eq!(remaining, expected);
}

/// Regression test: the registry of a crafted store had the id and the directory of another one,
/// and destroying it deleted the segments there.
#[test]
fn a_registry_cannot_claim_the_directory_of_another_store() {
    // The second root contains the other store.
    for name in ["sent", "above"] {
        let dir = tempfile::tempdir().unwrap();
        let untrusted = dir.path().join(name);
        let other = dir.path().join("above/other");
        use_store(&other).unwrap();
        let registry = fs::read_to_string(other.join(".spanlog/store")).unwrap();
        let (lines, _) = registry.split_once("checksum").unwrap();
        let lines = lines.replace(" commitlog", &format!(" {}/commitlog", other.display()));
        let mut crc = flate2::Crc::new();
        crc.update(lines.as_bytes());
        let registry = format!("{lines}checksum {:08x}\n", crc.sum() & 0x7FFF_FFFF);
        fs::create_dir_all(untrusted.join(".spanlog")).unwrap();
        fs::write(untrusted.join(".spanlog/store"), registry).unwrap();
        assert_eq!(use_store(&untrusted).unwrap_err().kind(), ErrorKind::Foreign);
        check(&untrusted, &other, name);
    }
}

#[test]
fn a_link_cannot_claim_the_directory_of_another_store_or_program() {
    let dir = tempfile::tempdir().unwrap();
    let [original, untrusted, outside] =
        ["made", "sent", "outside"].map(|name| dir.path().join(name));
    use_store(&original).unwrap();
    fs::create_dir_all(outside.join("disks/first/log")).unwrap();
    fs::write(outside.join(format!("disks/first/log/{:020}", 0)), SECRET).unwrap();
    // The other store has the same id, and its key index is on another disk.
    copy(&original, &outside.join("other"));
    fs::rename(outside.join("other/index"), outside.join("index")).unwrap();
    symlink(outside.join("index"), outside.join("other/index")).unwrap();
    use_store(&outside.join("other")).unwrap();
    for (name, target) in [
        ("commitlog", "other/commitlog"),
        ("consumequeue", "other/consumequeue"),
        ("consumequeue", "disks"),
        ("index", "index"),
        (".spanlog", "other/.spanlog"),
        (".spanlog/saved", "disks/first/log"),
        (".spanlog/consumequeue", "other/consumequeue"),
    ] {
        copy(&original, &untrusted);
        let _ = fs::remove_dir_all(untrusted.join(name));
        symlink(outside.join(target), untrusted.join(name)).unwrap();
        check(&untrusted, &outside, &format!("{name} -> {target}"));
    }
    // Neither this store nor the log has a label or a registry, like those of RocketMQ.
    fs::remove_dir_all(&untrusted).unwrap();
    fs::create_dir(&untrusted).unwrap();
    symlink(outside.join("disks/first/log"), untrusted.join("commitlog")).unwrap();
    assert_eq!(use_store(&untrusted).unwrap_err().kind(), ErrorKind::Foreign);
    check(&untrusted, &outside, "only a link");

    let queue = untrusted.with_file_name("queue");
    fs::create_dir(&queue).unwrap();
    symlink(outside.join("disks/first/log"), queue.join("segments")).unwrap();
    let error = spanlog::Queue::open(&queue, spanlog::QueueOptions::new()).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Foreign);
}

/// Until the original is opened at its new place, the label of its directory names neither root.
#[test]
fn destroying_a_copy_spares_the_directory_of_a_store_that_was_moved() {
    let dir = tempfile::tempdir().unwrap();
    let [old, new, copied, log] = ["old", "new", "copy", "log"].map(|name| dir.path().join(name));
    Store::open(&old, options().directory(&log)).unwrap().close().unwrap();
    copy(&old, &copied);
    fs::rename(&old, &new).unwrap();
    assert_eq!(Store::destroy(&copied, &options()).unwrap_err().kind(), ErrorKind::Foreign);
    use_store(&new).unwrap();
    // A list without any of its directories suggests a mistyped root.
    let error = Store::destroy(&new, &options().directory(&old)).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Invalid);
}

#[test]
fn a_repair_replaces_anything_at_the_list_of_backups() {
    let circle: Trap = |path, _| symlink(path, path).unwrap();
    for (kind, trap) in TRAPS.into_iter().chain([("loop", circle)]) {
        let dir = tempfile::tempdir().unwrap();
        let [root, outside] = ["store", "outside"].map(|name| dir.path().join(name));
        use_store(&root).unwrap();
        fs::create_dir(&outside).unwrap();
        fs::write(outside.join("secret"), SECRET).unwrap();
        let before = contents(&outside);
        let path = root.join(".spanlog/backed-up");
        trap(&path, &outside);
        let verify = || {
            let mut verification = Verification::new(&root, &options()).unwrap();
            verification.run().unwrap();
            verification
        };
        RepairPlan::of(&verify()).unwrap().apply().unwrap();
        assert!(fs::symlink_metadata(&path).unwrap().is_file(), "{kind}");
        assert!(verify().findings().is_empty(), "{kind}");
        assert!(contents(&outside) == before, "{kind}");
    }
}
