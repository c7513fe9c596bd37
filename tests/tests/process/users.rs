//! The rules of SECURITY.md for the users of one machine. Requires root; skipped otherwise.

use std::collections::BTreeSet;
use std::ffi::CString;
use std::fs::{self, File, Permissions};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, lchown, symlink};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;
use std::{ptr, thread};

use spanlog::config::DirectoryOptions;
use spanlog::embedding::Task;
use spanlog::internal::disk::{Disk, OsDisk};
use spanlog::repair::Verification;
use spanlog::{ErrorKind, Message, Options, Queue, QueueOptions, Store};
use spanlog_tests::fork::succeeds_in_child;
use spanlog_tests::known_faults::known_fault;
use spanlog_tests::mounts::{Mount, mounted};
use spanlog_tests::stranger::{lock_in_every_way, unlock};
use tempfile::TempDir;

use crate::shared::wait_until;

const ROOT: u32 = 0;
const SERVICE: u32 = 61_011;
const STRANGER: u32 = 61_012;

/// The primary group of all these users.
const STAFF: u32 = 61_010;

/// A file system with the directory `home` of the service, which all users can read.
struct Machine {
    mount: Mount,
    _dir: TempDir,
}

impl Machine {
    fn new() -> Option<Self> {
        // Other users may not be able to reach $TMPDIR.
        let dir = tempfile::tempdir_in("/tmp").unwrap();
        let mount = mounted("users", Mount::tmpfs(dir.path(), 256 << 20))?;
        set_mode(dir.path(), 0o755);
        let machine = Self { mount, _dir: dir };
        machine.create_dir("home", SERVICE, STAFF, 0o755);
        Some(machine)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.mount.dir().join(name)
    }

    fn create_dir(&self, name: &str, user: u32, group: u32, mode: u32) -> PathBuf {
        let dir = self.path(name);
        fs::create_dir(&dir).unwrap();
        chown(&dir, Some(user), Some(group)).unwrap();
        set_mode(&dir, mode);
        dir
    }
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

/// Runs `work` in a process of `user`.
#[track_caller]
fn run_as(user: u32, umask: libc::mode_t, work: impl FnOnce()) {
    let group = if user == ROOT { 0 } else { STAFF };
    assert!(succeeds_in_child(|| {
        // SAFETY: the call reads one number.
        assert_eq!(unsafe { libc::setgroups(1, &raw const group) }, 0);
        // SAFETY: the call takes a plain number.
        assert_eq!(unsafe { libc::setgid(group) }, 0);
        // SAFETY: the call takes a plain number.
        assert_eq!(unsafe { libc::setuid(user) }, 0);
        // SAFETY: the call takes a plain number.
        unsafe { libc::umask(umask) };
        work();
        true
    }));
}

fn options() -> Options {
    Options::new().segment_size(1 << 16).queue_file_size(2000).shared(true)
}

fn open(root: &Path) -> Store {
    Store::open(root, options()).unwrap()
}

/// Creates segments, a consume queue and entries of the key index.
fn fill(store: &Store, topic: &str) {
    for _ in 0..3 {
        store.append(&Message::new(topic, 0, &[7; 40_000]).keys(&["key"])).unwrap();
    }
}

/// Returns everything below `dir`.
fn below(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(below(&path));
        }
        found.push(path);
    }
    found
}

/// Returns the users, groups and modes that occur below `dir`.
fn permissions(dir: &Path) -> BTreeSet<(u32, u32, u32)> {
    let all = below(dir).into_iter().map(|path| path.metadata().unwrap());
    all.map(|found| (found.uid(), found.gid(), found.mode() & 0o7777)).collect()
}

#[test]
fn other_users_can_neither_read_nor_lock_any_part_of_a_new_store() {
    let Some(machine) = Machine::new() else { return };
    let root = machine.create_dir("home/store", SERVICE, STAFF, 0o755);
    let disk = machine.create_dir("home/disk", SERVICE, STAFF, 0o777);
    run_as(SERVICE, 0, || {
        let options = options().directory(&disk).directory(machine.path("home/new"));
        fill(&Store::open(&root, options).unwrap(), "orders");
        let options = QueueOptions::new().segment_size(1 << 16);
        Queue::open(machine.path("home/queue"), options).unwrap().push(b"tea").unwrap();
    });
    let paths = below(&machine.path("home"));
    run_as(STRANGER, 0, || {
        for path in &paths {
            assert!(File::open(path).is_err(), "{path:?}");
            assert!(File::create(path.join("new")).is_err(), "{path:?}");
        }
    });
}

#[test]
fn a_directory_with_other_files_keeps_its_mode() {
    let Some(machine) = Machine::new() else { return };
    let disk = machine.create_dir("disk", ROOT, 0, 0o755);
    fs::write(disk.join("letter.txt"), "").unwrap();
    Store::open(machine.path("store"), options().directory(&disk)).unwrap();
    assert_eq!(disk.metadata().unwrap().mode() & 0o777, 0o755);
}

#[test]
fn a_user_who_can_list_a_directory_with_other_files_cannot_lock_the_store_out() {
    let Some(machine) = Machine::new() else { return };
    let root = machine.path("store");
    let disk = machine.create_dir("disk", ROOT, 0, 0o755);
    fs::write(disk.join("letter.txt"), "").unwrap();
    let lock_again = || OsDisk::new().lock(&disk).unwrap_err().kind();
    let store = Store::open(&root, options().directory(&disk)).unwrap();
    assert_eq!(lock_again(), ErrorKind::Locked);
    drop(store);
    run_as(STRANGER, 0, || assert!(File::open(disk.join(".spanlog/lock")).is_err()));

    machine.mount.remount("ro").unwrap();
    OsDisk::new().lock(&disk).expect("a read-only disk must not stop its store");
    machine.mount.remount("rw").unwrap();

    let listing = File::open(&disk).unwrap();
    lock_in_every_way(&listing);
    let store = open(&root);
    unlock(&listing);
    assert_eq!(lock_again(), ErrorKind::Locked);
    store.close().unwrap();
    Store::destroy(&root, &Options::new()).unwrap();
    assert_eq!(below(&disk), [disk.join("letter.txt")]);
}

/// The disk can become writable again, and two copies of a root would then both write to it.
#[test]
fn the_lock_file_of_a_directory_also_excludes_those_who_cannot_write_to_it() {
    let Some(machine) = Machine::new() else { return };
    let disk = machine.create_dir("disk", ROOT, 0, 0o755);
    fs::write(disk.join("letter.txt"), "").unwrap();
    drop(Store::open(machine.path("store"), options().directory(&disk)).unwrap());
    let elsewhere = tempfile::tempdir().unwrap();
    let view = machine.mount.bind(elsewhere.path()).unwrap();
    view.remount("bind,ro").unwrap();
    let read_only = view.dir().join("disk");
    let refusal = |dir: &Path| OsDisk::new().lock(dir).unwrap_err().kind();

    let first = OsDisk::new().lock(&read_only).unwrap();
    assert_eq!(refusal(&disk), ErrorKind::Locked);
    assert_eq!(refusal(&read_only), ErrorKind::Locked);
    drop(first);

    // A store that found the directory locked by another user has only the lock file.
    let listing = File::open(&disk).unwrap();
    lock_in_every_way(&listing);
    let _first = OsDisk::new().lock(&disk).unwrap();
    unlock(&listing);
    assert_eq!(refusal(&read_only), ErrorKind::Locked);
}

#[test]
fn a_user_who_locks_a_directory_before_it_has_a_store_does_not_keep_the_store_out() {
    let Some(machine) = Machine::new() else { return };
    let root = machine.create_dir("store", SERVICE, STAFF, 0o755);
    let inside = machine.create_dir("store/log", SERVICE, STAFF, 0o755);
    let outside = machine.create_dir("disk", SERVICE, STAFF, 0o755);
    let granted = machine.create_dir("granted", ROOT, 0, 0o755);
    let disks = [&inside, &outside, &granted];
    let listings = disks.map(|disk| File::open(disk).unwrap());
    listings.iter().for_each(lock_in_every_way);
    let store = Store::open(&root, options().directory(&inside).directory(&outside)).unwrap();
    // As `sudo spanlog disks add` does.
    OsDisk::for_store(&root).unwrap().grant_dir(&granted).unwrap();
    store.add_directory(&granted.clone().into()).unwrap();
    fill(&store, "orders");
    store.close().unwrap();

    let _store = open(&root);
    drop(listings);
    for disk in disks {
        assert_eq!(OsDisk::new().lock(disk).unwrap_err().kind(), ErrorKind::Locked);
        run_as(STRANGER, 0, || assert!(File::open(disk).is_err()));
    }
}

/// A closed store with a directory that another user had opened before it became private.
struct Watched {
    listing: File,
    disk: PathBuf,
    root: TempDir,
    machine: Machine,
}

impl Watched {
    fn new() -> Option<Self> {
        let machine = Machine::new()?;
        let root = tempfile::tempdir().unwrap();
        let disk = machine.create_dir("disk", ROOT, 0, 0o755);
        let listing = File::open(&disk).unwrap();
        let options = options().directory(&disk).directory(root.path().join("log"));
        fill(&Store::open(root.path(), options).unwrap(), "orders");
        Some(Self { listing, disk, root, machine })
    }

    /// Gives the root another lock file, as a copy at the same path would have. Returns the file
    /// system of a root with the old one.
    fn replace_root(&self) -> OsDisk {
        let old = self.root.path().join("old");
        fs::create_dir(&old).unwrap();
        fs::rename(self.root.path().join("lock"), old.join("lock")).unwrap();
        OsDisk::for_store(old).unwrap()
    }
}

#[test]
fn a_user_who_has_opened_a_directory_early_cannot_lock_the_store_out() {
    let Some(watched) = Watched::new() else { return };
    lock_in_every_way(&watched.listing);
    fill(&open(watched.root.path()), "orders");
    assert!(below(&watched.disk).iter().all(|path| path.is_file()), "for RocketMQ 4.9");
    watched.machine.mount.remount("ro").unwrap();
    fill(&open(watched.root.path()), "orders");
}

#[test]
fn a_user_who_may_list_the_segments_cannot_lock_the_store_out() {
    let Some(machine) = Machine::new() else { return };
    let root = machine.path("store");
    let disk = machine.path("disk");
    fill(&Store::open(&root, options().directory(&disk)).unwrap(), "orders");
    set_mode(&disk, 0o755);
    let listing = File::open(&disk).unwrap();
    lock_in_every_way(&listing);
    fill(&open(&root), "orders");
}

#[test]
fn a_store_that_has_ignored_the_lock_of_another_user_still_excludes_a_copy_of_its_root() {
    let Some(watched) = Watched::new() else { return };
    let original = watched.replace_root();
    let open_copy = || Store::open(watched.root.path(), options().shared(false));
    lock_in_every_way(&watched.listing);
    let lock = original.lock(&watched.disk).unwrap();
    assert_eq!(open_copy().unwrap_err().kind(), ErrorKind::Locked);
    unlock(&watched.listing);
    for _ in 0..2 {
        assert_eq!(open_copy().unwrap_err().kind(), ErrorKind::Locked);
    }
    let error = Store::destroy(watched.root.path(), &Options::new()).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Locked);
    drop(lock);
    let _copy = open_copy().unwrap();
    assert_eq!(original.lock(&watched.disk).unwrap_err().kind(), ErrorKind::Locked);
}

#[test]
fn only_one_root_writes_to_a_disk_that_was_read_only_when_both_locked_it() {
    let Some(watched) = Watched::new() else { return };
    let original = watched.replace_root();
    watched.machine.mount.remount("ro").unwrap();
    let options = options().shared(false).background(false).test_clock(true);
    let copy = Store::open(watched.root.path(), options).unwrap();
    let lock = original.lock(&watched.disk).unwrap();
    watched.machine.mount.remount("rw").unwrap();
    let is_online_later = || {
        copy.advance_clock(Duration::from_secs(3600)).unwrap();
        copy.run(Task::Probe).unwrap();
        copy.inspect().unwrap().directories[0].offline.is_none()
    };
    assert!(!is_online_later());
    drop(lock);
    wait_until(is_online_later);
    assert_eq!(original.lock(&watched.disk).unwrap_err().kind(), ErrorKind::Locked);
}

#[test]
fn an_flock_does_not_keep_a_new_root_out() {
    let Some(watched) = Watched::new() else { return };
    let original = watched.replace_root();
    watched.listing.lock().unwrap();
    let store = Store::open(watched.root.path(), options().shared(false)).unwrap();
    fill(&store, "orders");
    assert_eq!(original.lock(&watched.disk).unwrap_err().kind(), ErrorKind::Locked);
}

#[test]
fn a_lock_file_lets_a_new_root_ignore_every_lock_of_another_user() {
    let Some(watched) = Watched::new() else { return };
    let original = watched.replace_root();
    lock_in_every_way(&watched.listing);
    fs::write(watched.machine.create_dir("disk/.spanlog", ROOT, 0, 0o700).join("lock"), "")
        .unwrap();
    let store = Store::open(watched.root.path(), options().shared(false)).unwrap();
    fill(&store, "orders");
    assert_eq!(original.lock(&watched.disk).unwrap_err().kind(), ErrorKind::Locked);
}

#[test]
fn a_store_does_not_pass_for_the_successor_of_its_root() {
    let Some(watched) = Watched::new() else { return };
    let old = OsDisk::for_store(watched.root.path()).unwrap();
    let _lock = old.lock(&watched.root.path().join("lock")).unwrap();
    watched.replace_root();
    let _successor = open(watched.root.path());
    assert_eq!(old.lock(&watched.disk).unwrap_err().kind(), ErrorKind::Locked);
}

#[test]
fn a_user_who_has_opened_a_directory_early_cannot_lock_a_new_root_out() {
    let Some(watched) = Watched::new() else { return };
    watched.replace_root();
    lock_in_every_way(&watched.listing);
    let outcome = Store::open(watched.root.path(), options().shared(false));
    known_fault("stranger-locks-out-a-new-root", outcome.is_ok());
    assert_eq!(outcome.unwrap_err().kind(), ErrorKind::Locked);
}

#[test]
fn a_lock_on_a_read_only_disk_does_not_refuse_an_opening() {
    let Some(machine) = Machine::new() else { return };
    let root = tempfile::tempdir().unwrap();
    let disk = machine.create_dir("disk", ROOT, 0, 0o755);
    // So the directory gets a lock file.
    let listing = File::open(&disk).unwrap();
    lock_in_every_way(&listing);
    let options = options().shared(false).directory(&disk).directory(root.path().join("log"));
    fill(&Store::open(root.path(), options.clone()).unwrap(), "orders");
    machine.mount.remount("ro").unwrap();
    let _store = Store::open(root.path(), options).unwrap();
    for mode in ["ro", "rw"] {
        machine.mount.remount(mode).unwrap();
        assert_eq!(OsDisk::new().lock(&disk).unwrap_err().kind(), ErrorKind::Locked);
    }
}

#[test]
fn only_one_root_has_a_disk_that_was_too_full_for_its_name() {
    let Some(watched) = Watched::new() else { return };
    let original = watched.replace_root();
    // On this file system, attributes take the room of inodes.
    watched.machine.mount.remount("nr_inodes=64").unwrap();
    let filler = File::create(watched.machine.path("filler")).unwrap();
    for number in 0.. {
        let name = CString::new(format!("user.{number}")).unwrap();
        // SAFETY: the name outlives the call, and the value is empty.
        if unsafe { libc::fsetxattr(filler.as_raw_fd(), name.as_ptr(), ptr::null(), 0, 0) } != 0 {
            break;
        }
    }
    let _copy =
        Store::open(watched.root.path(), options().shared(false).background(false)).unwrap();
    assert_eq!(original.lock(&watched.disk).unwrap_err().kind(), ErrorKind::Locked);
    watched.machine.mount.remount("nr_inodes=128").unwrap();
    assert_eq!(original.lock(&watched.disk).unwrap_err().kind(), ErrorKind::Locked);
}

#[test]
fn roots_that_race_with_another_user_never_both_have_a_directory() {
    let Some(watched) = Watched::new() else { return };
    let original = watched.replace_root();
    fs::write(watched.root.path().join("lock"), "").unwrap();
    let copy = OsDisk::for_store(watched.root.path()).unwrap();
    let owners = AtomicU32::new(0);
    let race = |root: &OsDisk| {
        let locks = std::iter::repeat_with(|| root.lock(&watched.disk)).flatten();
        let locks = locks.filter(|_| root.confirm_lock(&watched.disk).is_ok());
        for _lock in locks.take(500) {
            assert_eq!(owners.fetch_add(1, Ordering::SeqCst), 0);
            thread::yield_now();
            owners.fetch_sub(1, Ordering::SeqCst);
        }
    };
    thread::scope(|scope| {
        let threads = [scope.spawn(|| race(&original)), scope.spawn(|| race(&copy))];
        while !threads.iter().all(|thread| thread.is_finished()) {
            lock_in_every_way(&watched.listing);
            thread::yield_now();
            unlock(&watched.listing);
            thread::yield_now();
        }
    });
}

#[test]
fn a_denied_directory_leaves_no_store_behind() {
    let Some(machine) = Machine::new() else { return };
    let denied = machine.create_dir("disk", ROOT, 0, 0o755);
    let home = machine.create_dir("service", SERVICE, STAFF, 0o755);
    run_as(SERVICE, 0, || {
        for dir in [denied.clone(), denied.join("log")] {
            let options = options().directory(home.join("first")).directory(dir);
            let error = Store::open(home.join("store"), options).unwrap_err();
            assert_eq!(error.raw_os_error(), Some(libc::EACCES), "{error}");
        }
    });
    assert!(below(&home).is_empty() && below(&denied).is_empty());
}

#[test]
fn root_does_not_give_away_the_empty_directory_of_another_store() {
    let Some(machine) = Machine::new() else { return };
    let disk = machine.path("disk");
    drop(Store::open(machine.path("first"), options().directory(&disk)).unwrap());
    assert!(below(&disk).is_empty());
    let other = machine.create_dir("other", SERVICE, STAFF, 0o700);
    OsDisk::for_store(&other).unwrap().grant_dir(&disk).unwrap();
    assert_eq!(disk.metadata().unwrap().uid(), ROOT);
}

#[test]
fn two_new_stores_cannot_both_lock_an_empty_directory() {
    let Some(machine) = Machine::new() else { return };
    let lock = |root, dir: &Path| OsDisk::for_store(machine.path(root)).unwrap().lock(dir);
    let owned = machine.create_dir("owned", SERVICE, STAFF, 0o755);
    let not_owned = machine.create_dir("not-owned", ROOT, STAFF, 0o775);
    let public = machine.create_dir("public", ROOT, 0, 0o1777);
    run_as(SERVICE, 0, || {
        for dir in [&owned, &not_owned, &public] {
            let _first = lock("home/first", dir).unwrap();
            assert_eq!(lock("home/second", dir).unwrap_err().kind(), ErrorKind::Locked);
        }
    });
    for dir in [&owned, &public] {
        assert!(below(dir).is_empty(), "RocketMQ 4.9 accepts no lock file");
    }
}

#[test]
fn empty_directories_that_were_made_for_a_store_do_not_make_it_public() {
    let Some(machine) = Machine::new() else { return };
    for name in ["store", "store/commitlog", "store/consumequeue"] {
        machine.create_dir(name, ROOT, 0, 0o755);
    }
    fill(&open(&machine.path("store")), "orders");
    assert_eq!(permissions(&machine.path("store/commitlog")), [(ROOT, 0, 0o600)].into());
}

#[test]
fn new_files_get_the_mode_of_the_store_whatever_the_umask_is() {
    for (dir_mode, umask) in [(0o700, 0), (0o750, 0), (0o755, 0o077), (0o2770, 0o077)] {
        let Some(machine) = Machine::new() else { return };
        let root = machine.path("home/store");
        let file_mode = dir_mode & 0o666;
        run_as(SERVICE, 0o022, || fill(&open(&root), "orders"));
        for path in below(&machine.path("home")) {
            set_mode(&path, if path.is_dir() { dir_mode } else { file_mode });
        }
        run_as(ROOT, umask, || {
            let store = open(&root);
            fill(&store, "another");
            store.add_directory(&DirectoryOptions::new(machine.path("home/disk"))).unwrap();
            store.drain(root.join("commitlog")).unwrap();
            let socket = root.join(".spanlog/socket").metadata().unwrap();
            assert_eq!((socket.uid(), socket.mode() & 0o777), (SERVICE, file_mode));
        });
        let expected = [dir_mode, file_mode].map(|mode| (SERVICE, STAFF, mode));
        assert_eq!(permissions(&machine.path("home")), expected.into(), "{dir_mode:o}");
    }
}

#[test]
fn the_rights_of_the_group_of_a_store_do_not_pass_to_another_group() {
    let Some(machine) = Machine::new() else { return };
    let root = machine.create_dir("home/store", SERVICE, STAFF + 9, 0o2750);
    let options = options().directory(machine.path("home/disk"));
    run_as(SERVICE, 0o022, || fill(&Store::open(&root, options).unwrap(), "orders"));
    assert_eq!(permissions(&machine.path("home/disk")), [(SERVICE, STAFF, 0o600)].into());
}

#[test]
fn a_client_cannot_make_an_owner_of_root_write_elsewhere() {
    let Some(machine) = Machine::new() else { return };
    // After `chown USER`, the store is still in the group of root.
    let root = machine.create_dir("store", SERVICE, 0, 0o700);
    let protected = machine.create_dir("protected", ROOT, 0, 0o775);
    run_as(ROOT, 0o022, || {
        let _owner = open(&root);
        run_as(SERVICE, 0o022, || {
            let client = open(&root);
            for dir in [protected.clone(), protected.join("new")] {
                let error = client.add_directory(&DirectoryOptions::new(dir)).unwrap_err();
                assert!(error.message().contains("root acts as user"), "{error}");
            }
            let error = client.join_group(&Options::new()).unwrap_err();
            assert!(error.message().contains("rights of another user"), "{error}");
            client.add_directory(&DirectoryOptions::new(machine.path("home/disk"))).unwrap();
        });
    });
    assert!(below(&protected).is_empty());
}

#[test]
fn a_member_of_the_group_cannot_make_the_owner_use_its_other_directories() {
    let Some(machine) = Machine::new() else { return };
    let shared = machine.create_dir("shared", ROOT, STAFF, 0o2770);
    let protected = machine.create_dir("protected", ROOT, 0, 0o700);
    run_as(ROOT, 0o002, || {
        let _owner = open(&shared.join("store"));
        run_as(STRANGER, 0o022, || {
            let client = open(&shared.join("store"));
            fill(&client, "orders");
            for outcome in [
                client.add_directory(&DirectoryOptions::new(&protected)),
                client.configure(&Options::new().directory(&protected)).map(drop),
                client.restore(&protected).map(drop),
            ] {
                let error = outcome.unwrap_err();
                assert!(error.message().contains("rights of another user"), "{error}");
            }
        });
    });
}

#[test]
fn links_in_the_store_of_a_user_do_not_lead_root_elsewhere() {
    for name in ["commitlog", "consumequeue", "index", ".spanlog", ".spanlog/saved"] {
        let Some(machine) = Machine::new() else { return };
        let root = machine.path("home/store");
        let protected = machine.create_dir("protected", ROOT, 0, 0o755);
        run_as(SERVICE, 0o022, || fill(&open(&root), "orders"));
        // The user can also do this after all checks of the opening.
        let store = open(&root);
        let _ = fs::rename(root.join(name), machine.path("home/old"));
        symlink(&protected, root.join(name)).unwrap();
        lchown(root.join(name), Some(SERVICE), None).unwrap();
        let _ = store.append(&Message::new("another", 0, &[7; 40_000]).keys(&["key"]));
        drop(store);
        drop(Store::open(&root, options().adopt(true)));
        assert_eq!(below(&protected), [] as [PathBuf; 0], "{name}");
    }
}

#[test]
fn root_does_not_follow_the_link_of_a_user_to_the_store_of_another() {
    let Some(machine) = Machine::new() else { return };
    let victim = machine.path("store");
    fill(&open(&victim), "orders");
    run_as(SERVICE, 0o022, || {
        symlink("../store", machine.path("home/store")).unwrap();
        symlink("..", machine.path("home/parent")).unwrap();
    });
    for name in ["home/store", "home/parent/store"] {
        let error = Store::destroy(machine.path(name), &Options::new()).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Io, "{error}");
    }
    assert_eq!(open(&victim).segments().unwrap().len(), 3);
}

/// This is how the host sees the volume of a container.
#[test]
fn root_can_use_a_store_that_its_owner_cannot_reach() {
    let Some(machine) = Machine::new() else { return };
    machine.create_dir("volumes", ROOT, 0, 0o700);
    let volume = machine.create_dir("volumes/data", SERVICE, STAFF, 0o755);
    let root = volume.join("store");
    fill(&open(&root), "orders");
    fill(&open(&root), "another");
    assert_eq!(permissions(&volume), [(SERVICE, STAFF, 0o600), (SERVICE, STAFF, 0o700)].into());
    Store::destroy(&root, &Options::new()).unwrap();
    assert!(!root.join("commitlog").exists());
}

#[test]
fn acting_for_the_owner_leaves_the_host_as_it_was() {
    let Some(machine) = Machine::new() else { return };
    let identity = || {
        let status = fs::read_to_string("/proc/thread-self/status").unwrap();
        let names = ["Uid", "Gid", "Groups", "CapEff"];
        status
            .lines()
            .filter(|line| names.iter().any(|name| line.starts_with(name)))
            .collect::<String>()
    };
    run_as(ROOT, 0o022, || {
        let before = identity();
        // SAFETY: the request takes a plain number.
        unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL as libc::c_ulong) };
        fill(&open(&machine.path("home/store")), "orders");
        assert_eq!(identity(), before);
        let mut signal = 0;
        // SAFETY: the request writes one number.
        unsafe { libc::prctl(libc::PR_GET_PDEATHSIG, &raw mut signal) };
        assert_eq!(signal, libc::SIGKILL);
        // SAFETY: the request has no arguments.
        assert_eq!(unsafe { libc::prctl(libc::PR_GET_DUMPABLE) }, 1, "core dumps stay enabled");
    });
}

/// Regression test: a thread put back the groups of root after the host had given them up.
#[test]
fn a_host_that_gives_up_its_groups_during_a_call_stays_without_them() {
    let Some(machine) = Machine::new() else { return };
    let home = machine.path("home");
    let disk = OsDisk::for_store(&home).unwrap();
    for _ in 0..20 {
        run_as(ROOT, 0o022, || {
            let calls = AtomicU32::new(0);
            let is_done = AtomicBool::new(false);
            thread::scope(|scope| {
                scope.spawn(|| {
                    while !is_done.load(Ordering::SeqCst) {
                        disk.list(&home).unwrap();
                        calls.fetch_add(1, Ordering::SeqCst);
                    }
                    // SAFETY: with a length of 0, the call only counts.
                    assert_eq!(unsafe { libc::getgroups(0, std::ptr::null_mut()) }, 0);
                });
                wait_until(|| calls.load(Ordering::SeqCst) > 0);
                // SAFETY: with a length of 0, the call reads nothing.
                unsafe { libc::setgroups(0, std::ptr::null()) };
                is_done.store(true, Ordering::SeqCst);
            });
        });
    }
}

#[test]
fn users_of_a_default_acl_can_share_a_store() {
    let Some(machine) = Machine::new() else { return };
    let shared = machine.create_dir("shared", ROOT, 0, 0o755);
    // The version, and the entries of the owner, a user, the group, the mask and others. Each has
    // a tag and permissions in one word, and an id.
    let acl: [u32; 11] = [2, 0x7_0001, 0, 0x7_0002, SERVICE, 0x4, 0, 0x7_0010, 0, 0x20, 0];
    let path = CString::new(shared.to_str().unwrap()).unwrap();
    let name = c"system.posix_acl_default";
    // SAFETY: both texts end with a zero, and the value has the given length.
    let status = unsafe {
        libc::setxattr(path.as_ptr(), name.as_ptr(), acl.as_ptr().cast(), size_of_val(&acl), 0)
    };
    assert_eq!(status, 0);
    for user in [ROOT, SERVICE] {
        run_as(user, 0o077, || fill(&open(&shared.join("store")), "orders"));
    }
    let modes: BTreeSet<_> = permissions(&shared).into_iter().map(|(.., mode)| mode).collect();
    assert_eq!(modes, [0o660, 0o770].into());
}

#[test]
fn a_store_of_rocketmq_keeps_its_mode() {
    let Some(machine) = Machine::new() else { return };
    for name in ["home/store", "home/store/commitlog", "home/store/consumequeue"] {
        machine.create_dir(name, SERVICE, STAFF, 0o775);
    }
    run_as(SERVICE, 0o002, || fs::write(machine.path("home/store/checkpoint"), [0; 4096]).unwrap());
    run_as(STRANGER, 0o077, || fill(&open(&machine.path("home/store")), "orders"));
    assert_eq!(
        permissions(&machine.path("home/store/commitlog")),
        [(STRANGER, STAFF, 0o664)].into()
    );
}

#[test]
fn a_directory_that_the_owner_cannot_reach_is_an_error_and_not_damage() {
    let Some(machine) = Machine::new() else { return };
    let root = machine.path("home/store");
    let disk = machine.create_dir("disk", ROOT, 0, 0o755);
    let log = machine.create_dir("disk/log", SERVICE, STAFF, 0o700);
    fill(&Store::open(&root, options().directory(&log)).unwrap(), "orders");
    set_mode(&disk, 0o700);
    let error = Verification::new(&root, &Options::new()).unwrap_err();
    assert_eq!((error.kind(), error.path()), (ErrorKind::Io, Some(&*log)));
}
