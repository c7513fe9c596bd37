//! Small real file systems: disks of different sizes that become full, are extended, become
//! read-only, are missing, or cannot reserve blocks. The store returns an error or uses another
//! directory; the process never gets a signal such as SIGBUS. Requires root; skipped otherwise.

use std::fs;
use std::path::Path;
use std::time::Duration;

use spanlog::config::{DirectoryOptions, OnDamage, Placement, Role};
use spanlog::embedding::Task;
use spanlog::read::{KeyQuery, ReadStatus};
use spanlog::{Durability, Error, ErrorKind, Message, Options, QueueOffset, ReadLimits, Store};
use spanlog_tests::mounts::{Kind, Mount, mounted};

const MIB: u64 = 1 << 20;
const TOPIC: &str = "disks";

fn options(dirs: &[&Path]) -> Options {
    let options = Options::new()
        .segment_size(256 * 1024)
        .queue_file_size(20_000)
        .prefault(0)
        .forced_clean(false)
        .checkpoint_bytes(0)
        .background(false);
    dirs.iter().fold(options, |options, dir| options.directory(*dir))
}

fn body(number: u64) -> Vec<u8> {
    let mut body = number.to_be_bytes().to_vec();
    body.resize(1000 + (number % 50) as usize, number as u8);
    body
}

fn try_append(store: &Store, number: u64) -> Result<(), Error> {
    store.append(&Message::new(TOPIC, 0, &body(number))).map(drop)
}

fn append(store: &Store, numbers: std::ops::Range<u64>) {
    numbers.for_each(|number| try_append(store, number).expect("append failed"));
}

/// Appends messages from number `first` and probes the disks regularly, until an append fails.
/// Returns the number of that message and the error.
fn append_until_error(store: &Store, first: u64) -> (u64, Error) {
    for number in first.. {
        if number % 32 == 0 {
            store.run(Task::Probe).unwrap();
        }
        if let Err(error) = try_append(store, number) {
            return (number, error);
        }
    }
    unreachable!("every disk becomes full")
}

/// Asserts that the store contains exactly the `expected` messages.
fn check(store: &Store, expected: std::ops::Range<u64>) {
    store.wait_indexed().unwrap();
    let mut from = QueueOffset::new(expected.start);
    let mut number = expected.start;
    loop {
        let batch = store.read(TOPIC, 0, from, ReadLimits::new()).unwrap();
        if batch.status() != ReadStatus::Found {
            break;
        }
        for stored in &batch {
            assert_eq!(stored.decode_verified().unwrap().stored_body(), body(number));
            number += 1;
        }
        from = batch.next();
    }
    assert_eq!(number, expected.end);
}

fn ratios(store: &Store) -> Vec<f64> {
    let disks = store.disks().unwrap();
    disks.iter().map(|disk| disk.used_ratio.unwrap_or(0.0)).collect()
}

/// Mounts three disks of 4, 8 and 16 MiB, and one for the root.
fn unequal_disks(dir: &Path) -> Result<(Mount, [Mount; 3]), String> {
    let root = Mount::tmpfs(&dir.join("root"), 8 * MIB)?;
    let small = Mount::tmpfs(&dir.join("small"), 4 * MIB)?;
    let middle = Mount::tmpfs(&dir.join("middle"), 8 * MIB)?;
    let large = Mount::tmpfs(&dir.join("large"), 16 * MIB)?;
    Ok((root, [small, middle, large]))
}

/// Checks that appends succeed again once `free_space` was called: after one probe, and after
/// reopening.
fn check_free_space(store: Store, options: Options, next: u64, free_space: impl FnOnce()) {
    assert_eq!(try_append(&store, next).unwrap_err().kind(), ErrorKind::Full);
    let root = store.root().to_owned();
    store.close().unwrap();
    let store = Store::open(&root, options.clone()).unwrap();
    check(&store, 0..next);
    assert_eq!(try_append(&store, next).unwrap_err().kind(), ErrorKind::Full);
    free_space();
    store.run(Task::Probe).unwrap();
    append(&store, next..next + 10);
    store.close().unwrap();
    drop(store);
    let store = Store::open(&root, options).unwrap();
    append(&store, next + 10..next + 20);
    check(&store, 0..next + 20);
}

fn fill_unequal_disks(test: &str, placement: Placement) {
    let dir = tempfile::tempdir().unwrap();
    let Some((root, disks)) = mounted(test, unequal_disks(dir.path())) else { return };
    let dirs: Vec<_> = disks.iter().map(|disk| disk.dir().join("log")).collect();
    let dirs: Vec<_> = dirs.iter().map(|dir| dir.as_path()).collect();
    let options = options(&dirs).placement(placement);
    let store = Store::open(root.dir(), options.clone()).unwrap();
    append(&store, 0..12_000);
    let half = ratios(&store);
    let spread =
        half.iter().cloned().fold(0.0, f64::max) - half.iter().cloned().fold(1.0, f64::min);
    let is_even = placement == Placement::FreeSpace;
    assert!(!is_even || spread < 0.2, "unequal usage: {half:?}");
    let (next, error) = append_until_error(&store, 12_000);
    assert_eq!(error.kind(), ErrorKind::Full, "{error}");
    let full = ratios(&store);
    assert!(full.iter().all(|ratio| *ratio > 0.89), "refused too early: {full:?}, {error}");
    // The message lists every directory, because the error has only one path.
    let text = error.to_string();
    assert!(dirs.iter().all(|dir| text.contains(&*dir.to_string_lossy())), "{text}");
    check(&store, 0..next);
    check_free_space(store, options, next, || disks[2].remount("size=64m").unwrap());
}

/// Regression test: a fast writer filled a disk completely between two probes and passed all
/// thresholds.
#[test]
fn thresholds_hold_between_two_probes() {
    let dir = tempfile::tempdir().unwrap();
    let Some((root, disks)) = mounted("unequal disks", unequal_disks(dir.path())) else { return };
    let logs = disks.each_ref().map(|disk| disk.dir().join("log"));
    let options = options(&logs.each_ref().map(std::path::PathBuf::as_path));
    let store = Store::open(root.dir().join("store"), options).unwrap();
    // No probe runs during the appends.
    let error = (0..).find_map(|number| try_append(&store, number).err()).unwrap();
    assert_eq!(error.kind(), ErrorKind::Full, "{error}");
    store.run(Task::Probe).unwrap();
    for (ratio, mib) in ratios(&store).into_iter().zip([4.0, 8.0, 16.0]) {
        let segment = 0.25 / mib;
        assert!((0.85..0.90 + 2.0 * segment).contains(&ratio), "{ratio} of {mib} MiB");
    }
}

#[test]
fn free_space_placement_fills_unequal_disks_evenly() {
    fill_unequal_disks("unequal disks by free space", Placement::FreeSpace);
}

#[test]
fn rocketmq_placement_fills_every_unequal_disk() {
    fill_unequal_disks("unequal disks in RocketMQ's order", Placement::Rocketmq);
}

/// Fills the disk between two probes. The append that needs more space must return an error.
fn fill_suddenly(test: &str, make: impl FnOnce(&Path) -> Result<Mount, String>) {
    let dir = tempfile::tempdir().unwrap();
    let Some(disk) = mounted(test, make(&dir.path().join("disk"))) else { return };
    let log = disk.dir().join("log");
    let options = options(&[&log]);
    let store = Store::open(dir.path().join("root"), options.clone()).unwrap();
    append(&store, 0..300);
    let ballast = disk.fill();
    let mut next = 300;
    let error = loop {
        match try_append(&store, next) {
            Ok(()) => next += 1,
            Err(error) => break error,
        }
    };
    assert_eq!(error.kind(), ErrorKind::Full, "{error}");
    // The existing messages are readable, and can be flushed.
    store.flush().unwrap();
    check(&store, 0..next);
    check_free_space(store, options, next, || {
        fs::remove_file(ballast).unwrap();
        disk.wait_for_space(MIB);
    });
}

#[test]
fn a_full_tmpfs_is_an_error() {
    fill_suddenly("a full tmpfs", |dir| Mount::tmpfs(dir, 4 * MIB));
}

#[test]
fn a_full_disk_without_reserved_blocks_causes_no_signal() {
    fill_suddenly("a full ext2", |dir| Mount::image(dir, Kind::Ext2, 8 * MIB));
}

/// The watermarks, queues and key index are on the full disk too, where overwriting a block needs
/// space.
#[test]
fn a_store_on_a_full_copy_on_write_disk_can_be_reopened() {
    let dir = tempfile::tempdir().unwrap();
    let mount = Mount::image(&dir.path().join("disk"), Kind::Btrfs, 128 * MIB);
    let Some(disk) = mounted("a store on a full btrfs", mount) else { return };
    let root = disk.dir().join("store");
    let options = options(&[]);
    let append = |store: &Store, number| {
        store.append(&Message::new(TOPIC, 0, &body(number)).keys(&[&number.to_string()]))
    };
    let store = Store::open(&root, options.clone()).unwrap();
    for number in 0..300 {
        append(&store, number).unwrap();
    }
    store.wait_keys_indexed().unwrap();
    store.run(Task::Checkpoint).unwrap();
    let ballast = disk.fill();
    let full = (300..).find_map(|number| append(&store, number).err()).unwrap();
    assert_eq!(full.kind(), ErrorKind::Full, "{full}");
    store.wait_indexed().unwrap();
    let next = store.bounds(TOPIC, 0).unwrap().unwrap().max.get();
    if let Err(error) = store.wait_keys_indexed() {
        assert_eq!(error.kind(), ErrorKind::Full, "{error}");
    }
    store.close().unwrap();

    let store = Store::open(&root, options).unwrap();
    check(&store, 0..next);
    fs::remove_file(ballast).unwrap();
    disk.wait_for_space(MIB);
    store.run(Task::Probe).unwrap();
    append(&store, next).unwrap();
    store.wait_keys_indexed().unwrap();
    check(&store, 0..next + 1);
}

/// Returns the number of system calls with which this thread has written.
fn write_calls() -> u64 {
    let counts = fs::read_to_string("/proc/thread-self/io").unwrap();
    counts.lines().find_map(|line| line.strip_prefix("syscw: ")).unwrap().parse().unwrap()
}

/// XFS can share blocks, so a store to the mapping may find the disk full.
#[test]
fn many_keys_on_xfs_need_few_system_calls_and_survive_a_full_disk() {
    const COUNT: u64 = 50_000;
    let dir = tempfile::tempdir().unwrap();
    let mount = Mount::image(&dir.path().join("disk"), Kind::Xfs, 300 * MIB);
    let Some(disk) = mounted("many keys on XFS", mount) else { return };
    let options = options(&[&dir.path().join("log")]).segment_size(64 * MIB);
    let store = Store::open(disk.dir().join("store"), options).unwrap();
    let append = |numbers: std::ops::Range<u64>| {
        for number in numbers {
            store.append(&Message::new(TOPIC, 0, b"").keys(&[&number.to_string()])).unwrap();
        }
        store.wait_indexed().unwrap();
    };
    append(0..COUNT);
    let before = write_calls();
    store.wait_keys_indexed().unwrap();
    let calls = write_calls() - before;
    assert!(calls < COUNT / 100, "{calls}");
    store.run(Task::Checkpoint).unwrap();

    append(COUNT..2 * COUNT);
    let ballast = disk.fill();
    store.wait_keys_indexed().unwrap_err();
    fs::remove_file(ballast).unwrap();
    disk.wait_for_space(16 * MIB);
    store.wait_keys_indexed().unwrap();
    for number in (0..2 * COUNT).step_by(97) {
        assert_eq!(store.query(TOPIC, &number.to_string(), &KeyQuery::new()).unwrap().len(), 1);
    }
    store.close().unwrap();
}

/// Makes `fallocate` fail with `EINVAL` in this thread, as on some file systems.
fn block_fallocate() {
    let step = |code: u32, jf, k| libc::sock_filter { code: code as u16, jt: 0, jf, k };
    let return_value = libc::BPF_RET | libc::BPF_K;
    let program = [
        // The first word is the number of the system call.
        step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0),
        step(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, 1, libc::SYS_fallocate as u32),
        step(return_value, 0, libc::SECCOMP_RET_ERRNO | libc::EINVAL as u32),
        step(return_value, 0, libc::SECCOMP_RET_ALLOW),
    ];
    let program =
        libc::sock_fprog { len: program.len() as u16, filter: program.as_ptr().cast_mut() };
    // SAFETY: `prctl` takes plain numbers here.
    assert_eq!(unsafe { libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) }, 0);
    let mode = libc::SECCOMP_MODE_FILTER;
    // SAFETY: `program` is valid during the call, and the kernel copies it.
    assert_eq!(unsafe { libc::prctl(libc::PR_SET_SECCOMP, mode, &raw const program) }, 0);
}

/// Regression test: opening failed instead of continuing without reserved blocks.
#[test]
fn fallocate_may_fail_with_einval() {
    let dir = tempfile::tempdir().unwrap();
    let run = || {
        block_fallocate();
        let store = Store::open(dir.path(), options(&[])).unwrap();
        append(&store, 0..600);
        check(&store, 0..600);
        store.close().unwrap();
    };
    std::thread::scope(|scope| scope.spawn(run).join()).unwrap();
}

#[test]
fn lost_and_found_is_ignored_and_kept() {
    let dir = tempfile::tempdir().unwrap();
    let mount = Mount::image(&dir.path().join("disk"), Kind::Ext4, 16 * MIB);
    let Some(disk) = mounted("lost+found", mount) else { return };
    // The segments are in the root directory of the file system.
    let options = options(&[disk.dir()]);
    for round in 0..2 {
        let store = Store::open(dir.path().join("root"), options.clone()).unwrap();
        assert!(store.recovery().ignored.contains(&disk.dir().join("lost+found")));
        append(&store, round * 500..round * 500 + 500);
        check(&store, 0..round * 500 + 500);
        store.close().unwrap();
    }
    Store::destroy(dir.path().join("root"), &Options::new()).unwrap();
    let names: Vec<_> = fs::read_dir(disk.dir()).unwrap().map(|e| e.unwrap().file_name()).collect();
    assert_eq!(names, ["lost+found"]);
}

#[test]
fn a_directory_that_becomes_read_only_is_skipped() {
    let dir = tempfile::tempdir().unwrap();
    let make = |name: &str| Mount::image(&dir.path().join(name), Kind::Ext4, 16 * MIB);
    let mount = make("a").and_then(|a| Ok([a, make("b")?, make("c")?]));
    let Some(disks) = mounted("a read-only disk", mount) else { return };
    let dirs: Vec<_> = disks.iter().map(|disk| disk.dir().join("log")).collect();
    let dirs: Vec<_> = dirs.iter().map(|dir| dir.as_path()).collect();
    let store = Store::open(dir.path().join("root"), options(&dirs)).unwrap();
    append(&store, 0..400);
    store.flush().unwrap();
    let active = store.segments().unwrap().last().unwrap().path.clone();
    let victim = disks.iter().find(|disk| !active.starts_with(disk.dir())).unwrap();
    victim.remount("abort").unwrap();
    append(&store, 400..2400);
    store.flush().unwrap();
    let before: Vec<_> =
        store.segments().unwrap().into_iter().map(|segment| segment.path).collect();
    let used = |disk: &Mount| before.iter().filter(|path| path.starts_with(disk.dir())).count();
    assert!(used(victim) <= 1, "{before:?}");
    assert!(disks.iter().filter(|disk| used(disk) > 2).count() == 2, "{before:?}");
    check(&store, 0..2400);
    store.close().unwrap();
    // Reopen with the disk still read-only and declared as read-only.
    let path = victim.dir().join("log");
    let mut options = options(&dirs.iter().copied().filter(|dir| *dir != path).collect::<Vec<_>>());
    options = options.directory(DirectoryOptions::new(&path).role(Role::ReadOnly)).adopt(true);
    let store = Store::open(dir.path().join("root"), options).unwrap();
    append(&store, 2400..2800);
    check(&store, 0..2800);
}

#[test]
fn the_store_is_poisoned_if_its_only_disk_becomes_read_only() {
    let dir = tempfile::tempdir().unwrap();
    let mount = Mount::image(&dir.path().join("disk"), Kind::Ext4, 16 * MIB);
    let Some(disk) = mounted("a read-only active disk", mount) else { return };
    let log = disk.dir().join("log");
    let store = Store::open(dir.path().join("root"), options(&[&log])).unwrap();
    append(&store, 0..400);
    store.flush().unwrap();
    disk.remount("abort").unwrap();
    let durable = store.append_durable(&Message::new(TOPIC, 0, &body(400))).unwrap_err();
    assert_eq!(durable.kind(), ErrorKind::Io, "{durable}");
    let after = try_append(&store, 401).unwrap_err();
    assert_eq!(after.kind(), ErrorKind::Poisoned, "{after}");
    let batch = store.read(TOPIC, 0, QueueOffset::ZERO, ReadLimits::new());
    assert!(batch.is_ok() && store.close().is_err());
}

/// Reads like a consumer that continues after errors. Returns the numbers of the messages and the
/// errors.
fn read_past_errors(store: &Store) -> (Vec<u64>, Vec<Error>) {
    let mut from = QueueOffset::ZERO;
    let mut numbers = Vec::new();
    let mut errors = Vec::new();
    while errors.len() < 10 {
        match store.read(TOPIC, 0, from, ReadLimits::new()) {
            Err(error) => errors.push(error),
            Ok(batch) if batch.status() == ReadStatus::AtEnd => break,
            Ok(batch) => {
                numbers.extend(batch.iter().map(|stored| stored.queue_offset().get()));
                from = batch.next();
            }
        }
    }
    (numbers, errors)
}

/// Regression test: every read at or before an unreadable range failed: messages after it were
/// never returned, nor those shortly before it.
#[test]
fn messages_around_an_unreadable_range_are_readable() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log");
    let options = options(&[&log]).on_damage(OnDamage::Skip);
    let root = dir.path().join("root");
    let store = Store::open(&root, options.clone()).unwrap();
    append(&store, 0..600);
    store.close().unwrap();
    let store = Store::open(&root, options).unwrap();
    assert_eq!(read_past_errors(&store).0.len(), 600);
    // Mapped pages past the end of a truncated file fail like the pages of a bad disk.
    let second = fs::File::options().write(true).open(log.join(format!("{:020}", 256 * 1024)));
    second.unwrap().set_len(128 * 1024).unwrap();

    let (numbers, errors) = read_past_errors(&store);
    let [error] = &errors[..] else { panic!("expected a single error: {errors:?}") };
    assert_eq!(error.kind(), ErrorKind::Io, "{error}");
    let range = error.range().unwrap();
    assert!((380 * 1024..=384 * 1024).contains(&range.start), "{range:?}");
    assert_eq!(range.end, 512 * 1024);
    let missing: Vec<u64> = (0..600).filter(|number| !numbers.contains(number)).collect();
    let first = missing[0];
    let last = missing[missing.len() - 1];
    assert_eq!(missing, (first..=last).collect::<Vec<_>>(), "expected a single missing range");
    assert!((90..=130).contains(&missing.len()), "expected half a segment: {missing:?}");
    assert_eq!(read_past_errors(&store).0, numbers);
    assert!(read_past_errors(&store).1.is_empty());
}

/// Mounts a disk whose device rejects all further writes: its image is in a full tmpfs.
fn failing_device(dir: &Path) -> Result<(Mount, Mount), String> {
    let medium = Mount::tmpfs(&dir.join("medium"), 12 * MIB)?;
    let disk = Mount::image(&medium.dir().join("disk"), Kind::Ext4, 64 * MIB)?;
    Ok((medium, disk))
}

#[test]
fn the_device_of_the_active_segment_may_fail() {
    let interval = Durability::Async { interval: Duration::from_millis(500), bytes: MIB };
    for (durability, count) in [(interval, 3000), (Durability::Group, 300)] {
        let dir = tempfile::tempdir().unwrap();
        let mount = failing_device(dir.path());
        let Some((medium, disk)) = mounted("a failing device", mount) else { return };
        let log = disk.dir().join("log");
        let other = dir.path().join("other");
        // The kernel writes back up to 2 MiB around a byte that was changed through a mapping.
        let options = options(&[&log, &other]).segment_size(4 * MIB).durability(durability);
        let store = Store::open(dir.path().join("root"), options.clone()).unwrap();
        append(&store, 0..100);
        store.flush().unwrap();
        assert!(store.segments().unwrap()[0].path.starts_with(&log));
        let _ballast = medium.fill();
        append(&store, 100..count - 1);
        store.append_durable(&Message::new(TOPIC, 0, &body(count - 1))).unwrap();
        assert!(store.segments().unwrap()[0].path.starts_with(&other), "the device did not fail");
        let disks = store.disks().unwrap();
        assert!(disks[0].offline.is_some(), "{disks:?}");
        append(&store, count..count + 50);
        store.close().unwrap();
        drop(store);
        // The failed disk is read-only and may still contain the abandoned file. After a kill,
        // recovery examines more of it.
        fs::write(dir.path().join("root/abort"), "1").unwrap();
        let store = Store::open(dir.path().join("root"), options).unwrap();
        assert!(!store.recovery().was_clean);
        check(&store, 0..count + 50);
        append(&store, count + 50..count + 60);
        check(&store, 0..count + 60);
    }
}

#[test]
fn a_store_without_a_checkpoint_can_be_read_on_a_full_tmpfs() {
    let dir = tempfile::tempdir().unwrap();
    let Some(mount) = mounted("full tmpfs", Mount::tmpfs(dir.path(), 16 * MIB)) else { return };
    let writer = Store::open(mount.dir(), options(&[])).unwrap();
    append(&writer, 0..3);
    writer.wait_indexed().unwrap();
    let ballast = mount.fill();
    check(&Store::open(mount.dir(), options(&[]).read_only(true)).unwrap(), 0..3);
    fs::remove_file(ballast).unwrap();
}
