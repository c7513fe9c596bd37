//! Tests that several users can use the same store.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Output};

use crate::run::{Cli, SmallDisk, command, entries_below};

const GROUP: u32 = 61_000;
const USERS: [u32; 2] = [61_001, 61_002];

/// Runs the copy of the command in `dir` as the given user, with a umask that lets the group write.
fn run(dir: &Path, user: u32, arguments: &[&str]) -> Output {
    let mut command = Command::new("sh");
    command.args(["-c", "umask 002; exec ./spanlog \"$@\"", "sh"]).args(arguments);
    command.args(["--root", "shared/store"]).current_dir(dir).uid(user).gid(GROUP);
    command.output().unwrap()
}

/// Regression test: files had mode 0644 whatever the umask was, so other users could not open the
/// store.
#[test]
fn users_of_a_group_can_share_a_store() {
    // With a strict umask, $TMPDIR is not accessible to other users. The tmpfs is mounted because
    // /tmp may be full.
    let dir = tempfile::tempdir_in("/tmp").unwrap();
    let Some(_disk) = SmallDisk::mount(dir.path(), "256m") else {
        println!("skipped: no permission to mount a file system");
        return;
    };
    let shared = dir.path().join("shared");
    fs::create_dir(&shared).unwrap();
    chown(&shared, None, Some(GROUP)).unwrap();
    fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).unwrap();
    fs::set_permissions(&shared, Permissions::from_mode(0o2775)).unwrap();
    // The build directory may not be accessible to other users.
    let command = dir.path().join("spanlog");
    fs::copy(env!("CARGO_BIN_EXE_spanlog"), &command).unwrap();
    fs::set_permissions(&command, Permissions::from_mode(0o755)).unwrap();
    let append = "append --segment-size 64KiB --topic orders --keys k tea";
    let append: Vec<_> = append.split(' ').collect();
    for user in USERS.into_iter().cycle().take(4) {
        let output = run(dir.path(), user, &append);
        assert!(output.status.success(), "{user}: {output:?}");
    }
    let read = run(dir.path(), USERS[0], &["read", "--topic", "orders", "--json"]);
    assert_eq!(String::from_utf8(read.stdout).unwrap().lines().count(), 4);
    for (path, found) in entries_below(&shared) {
        let (expected, kind) = if found.is_dir() { (0o2770, "dir") } else { (0o660, "file") };
        assert_eq!((found.mode() & 0o7777, found.gid()), (expected, GROUP), "{kind} {path:?}");
    }
}

/// Regression test: after root had appended to a new topic, the service could not open its store.
#[test]
fn files_that_root_creates_belong_to_the_owner_of_the_store() {
    let cli = Cli::new();
    let roots = ["store", "queue"].map(|name| cli.path(name));
    roots.iter().for_each(|root| fs::create_dir(root).unwrap());
    if roots.iter().any(|root| chown(root, Some(USERS[0]), Some(GROUP)).is_err()) {
        println!("skipped: no permission to change the owner of a directory");
        return;
    }
    cli.run("append --segment-size 64KiB --topic orders --keys k tea").text();
    cli.run("queue push --root @/queue --segment-size 4KiB tea").text();
    let entries = roots.iter().flat_map(|root| entries_below(root));
    let owners: BTreeSet<_> = entries.map(|(_, found)| (found.uid(), found.gid())).collect();
    assert_eq!(owners, BTreeSet::from([(USERS[0], GROUP)]));
}

/// A new disk belongs to root, so the owner of the store could not create a directory there.
#[test]
fn root_gives_new_directories_and_backups_to_the_owner_of_the_store() {
    let dir = tempfile::tempdir_in("/tmp").unwrap();
    let Some(_disk) = SmallDisk::mount(dir.path(), "256m") else {
        println!("skipped: no permission to mount a file system");
        return;
    };
    fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).unwrap();
    fs::create_dir(dir.path().join("store")).unwrap();
    chown(dir.path().join("store"), Some(USERS[0]), Some(GROUP)).unwrap();
    fs::create_dir(dir.path().join("second")).unwrap();
    let sudo = |line: &str| {
        let mut command = command(&line.split(' ').collect::<Vec<_>>());
        command.env("SPANLOG_ROOT", "store").current_dir(&dir).output().unwrap()
    };
    for line in [
        "init --segment-size 64KiB --directory first",
        "append --topic orders tea",
        "disks add second",
        "config --directory fourth",
        "disks drain first",
        "copy backup --copy-directory third",
    ] {
        let output = sudo(line);
        assert!(output.status.success(), "{line}: {output:?}");
    }
    for (path, found) in entries_below(dir.path()) {
        assert_eq!((found.uid(), found.mode() & 0o066), (USERS[0], 0), "{path:?}");
    }

    // Nobody else gets the messages, and the owner gets no others.
    fs::create_dir(dir.path().join("planted")).unwrap();
    chown(dir.path().join("planted"), Some(USERS[1]), None).unwrap();
    assert!(!sudo("copy planted").status.success());
    assert!(sudo("append --root secret --segment-size 64KiB --topic cards 4111").status.success());
    let link = format!("store/{:020}-0.records", 0);
    symlink(format!("../secret/commitlog/{:020}", 0), dir.path().join(&link)).unwrap();
    for name in ["dump --kind segment", "import"] {
        let output = sudo(&format!("{name} {link}"));
        assert!(String::from_utf8_lossy(&output.stderr).contains("root acts as"), "{output:?}");
    }
}
