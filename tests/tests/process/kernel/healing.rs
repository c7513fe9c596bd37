//! Twelve real file systems get bad sectors and flipped bits below their caches, under load.

use std::collections::{BTreeSet, HashSet};
use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::{Duration, Instant};

use fastrand::Rng;
use spanlog::embedding::{Assignment, NodeRole};
use spanlog::report::{Replication, ReplicationState};
use spanlog::{Message, Options, QueueOffset, ReadLimits, Store};
use spanlog_tests::mounts::{Kind, Mount, mounted};
use spanlog_tests::rounds::seeds;

const HANG_TIMEOUT: Duration = Duration::from_secs(300);
const SECTOR_BYTES: u64 = 4096;
const SEGMENT_BYTES: u64 = 256 << 10;

/// The part of the log that gets damaged: two segments on each disk.
const OLD_BYTES: u64 = 24 * SEGMENT_BYTES;

/// It puts a bad sector where the examination of a later one begins.
const FIRST_SEED: u64 = 1_913_860_133_981_173_099;

/// Random bytes, so that each sector can be found by its content.
fn body(number: u64) -> Vec<u8> {
    let mut rng = Rng::with_seed(number);
    let mut body = vec![0; rng.usize(100..6000)];
    rng.fill(&mut body);
    body
}

fn mount_all(top: &Path) -> Result<(Vec<Mount>, Mount), String> {
    let medium = Mount::image(&top.join("medium"), Kind::Btrfs, 512 << 20)?;
    let mut disks = Vec::new();
    for number in 0..12 {
        let dir = medium.dir().join(format!("d{number}"));
        disks.push(Mount::uncached_image(&dir, Kind::Ext4, 24 << 20)?);
    }
    Ok((disks, medium))
}

/// Damages 100 random sectors, half of them in one bit. Returns the positions that are affected.
fn damage(store: &Store, disks: &[Mount], medium: &Mount) -> Vec<Range<u64>> {
    let seed = seeds(1).next_back().unwrap();
    println!("seed {seed}");
    let mut rng = Rng::with_seed(seed.wrapping_add(FIRST_SEED));
    let segments = store.segments().unwrap();
    let mut sectors: Vec<_> = (0..OLD_BYTES).step_by(SECTOR_BYTES as usize).collect();
    rng.shuffle(&mut sectors);
    let mut hits = Vec::new();
    let mut bad = HashSet::new();
    for &start in &sectors[..100] {
        let path = &segments[(start / SEGMENT_BYTES) as usize].path;
        let mut content = [0; SECTOR_BYTES as usize];
        File::open(path).unwrap().read_exact_at(&mut content, start % SEGMENT_BYTES).unwrap();
        // The last sectors of a segment may have too little to be told from others.
        let is_unique = content[1000..1100] != [0; 100];
        if bad.len() < 50 && is_unique {
            bad.insert(content);
            hits.push(start..start + SECTOR_BYTES);
        } else {
            let position = start + rng.u64(..SECTOR_BYTES);
            let disk = disks.iter().find(|disk| path.starts_with(disk.dir())).unwrap();
            disk.flip_on_device(path, position % SEGMENT_BYTES, 1 << rng.u8(..8));
            hits.push(position..position + 1);
        }
    }
    medium.spoil_blocks(|block| bad.contains(block));
    for hit in hits.iter().filter(|hit| hit.end - hit.start == SECTOR_BYTES) {
        let path = &segments[(hit.start / SEGMENT_BYTES) as usize].path;
        assert!(is_unreadable(path, hit.start % SEGMENT_BYTES), "{hit:?} was not damaged");
    }
    hits
}

/// Asks the device for the sector at offset `at` of a file.
fn is_unreadable(path: &Path, at: u64) -> bool {
    #[repr(align(4096))]
    struct Sector([u8; SECTOR_BYTES as usize]);
    let mut sector = Sector([0; SECTOR_BYTES as usize]);
    let file = File::options().read(true).custom_flags(libc::O_DIRECT).open(path).unwrap();
    let outcome = file.read_exact_at(&mut sector.0, at);
    outcome.is_err_and(|error| error.raw_os_error() == Some(libc::EIO))
}

/// Returns the numbers of the `records` that overlap any of the `ranges`.
fn touched(records: &[Range<u64>], ranges: &[Range<u64>]) -> BTreeSet<usize> {
    let is_touched = |record: &Range<u64>| {
        ranges.iter().any(|range| range.start < record.end && record.start < range.end)
    };
    (0..records.len()).filter(|&number| is_touched(&records[number])).collect()
}

fn scrub(store: &Store) -> Vec<Range<u64>> {
    assert_eq!(store.scrub().unwrap().skipped_bytes, 0);
    let damaged = store.disks().unwrap().into_iter().flat_map(|disk| disk.damaged);
    damaged.map(|one| one.range.start.get()..one.range.end.get()).collect()
}

fn options_with(disks: &[Mount]) -> Options {
    let mut options = Options::new().segment_size(SEGMENT_BYTES);
    for disk in disks {
        options = options.directory(disk.dir().join("log"));
    }
    options
}

/// Appends the messages that get damaged, and returns their positions.
fn fill(store: &Store) -> Vec<Range<u64>> {
    let mut records = Vec::new();
    while store.watermarks().unwrap().appended.get() <= OLD_BYTES {
        let receipt = store.append(&Message::new("old", 0, &body(records.len() as u64))).unwrap();
        records.push(receipt.position.get()..receipt.end.get());
    }
    store.flush().unwrap();
    records
}

/// Runs `work` beside appends that must not fail, and returns their number.
fn under_load(store: &Store, work: impl FnOnce()) -> u64 {
    thread::scope(|scope| {
        let (running, ended) = channel::<()>();
        let load = scope.spawn(move || {
            let mut count = 0;
            while ended.recv_timeout(Duration::from_millis(5)) == Err(RecvTimeoutError::Timeout) {
                store.append_durable(&Message::new("new", 0, &[7; 2000])).unwrap();
                count += 1;
            }
            count
        });
        work();
        drop(running);
        load.join().unwrap()
    })
}

/// Reads the messages of a closed store from its devices.
fn check(root: &Path, disks: &[Mount], options: Options, old: usize, new: u64) {
    disks.iter().for_each(Mount::mount_again);
    let store = Store::open(root, options).unwrap();
    assert_eq!(store.bounds("new", 0).unwrap().unwrap().max.get(), new);
    for number in 0..old as u64 {
        let one = ReadLimits::new().max_messages(1);
        let batch = store.read("old", 0, QueueOffset::new(number), one).unwrap();
        assert!(batch.get(0).unwrap().decode_verified().unwrap().stored_body() == body(number));
    }
}

#[test]
fn one_scrub_finds_a_hundred_faults_on_twelve_disks_and_a_backup_heals_them() {
    let top = tempfile::tempdir().unwrap();
    let Some(mounts) = mounted("healing", mount_all(top.path())) else { return };
    let (disks, medium) = &mounts;
    let store = Store::open(top.path().join("root"), options_with(disks)).unwrap();
    let records = fill(&store);
    let backup = top.path().join("backup");
    store.backup(&backup).unwrap();
    let appended = under_load(&store, || {
        let hits = damage(&store, disks, medium);
        assert_eq!(touched(&records, &scrub(&store)), touched(&records, &hits));
        store.restore(&backup).unwrap();
        assert_eq!(scrub(&store), []);
    });
    store.close().unwrap();
    fs::remove_dir_all(backup).unwrap();
    check(store.root(), disks, options_with(disks), records.len(), appended);
}

fn open_member(root: &Path, mut options: Options) -> Store {
    options.set("group", "orders").unwrap();
    options.set("min_followers", "1").unwrap();
    options.set("peer_listen", "127.0.0.1:0").unwrap();
    options.set("peer_allow_plain", "127.0.0.0/8").unwrap();
    Store::open(root, options.replication_timeout(HANG_TIMEOUT).peer_timeout(HANG_TIMEOUT)).unwrap()
}

fn assign(store: &Store, role: NodeRole, peer: &Store) {
    let incarnation = store.replication().unwrap().incarnation;
    let peers = vec![peer.replication().unwrap().address.unwrap()];
    store.assign(&Assignment { incarnation, group_id: 7, epoch: 1, role, peers }).unwrap();
}

fn wait_for(store: &Store, condition: impl Fn(&Replication) -> bool) {
    let start = Instant::now();
    while !condition(&store.replication().unwrap()) {
        assert!(start.elapsed() < HANG_TIMEOUT, "{:?}", store.replication());
        thread::sleep(Duration::from_millis(10));
    }
}

#[test]
fn a_leader_heals_a_hundred_faults_on_twelve_disks_from_its_follower() {
    let top = tempfile::tempdir().unwrap();
    let Some(mounts) = mounted("healing", mount_all(top.path())) else { return };
    let (disks, medium) = &mounts;
    let leader = open_member(&top.path().join("leader"), options_with(disks));
    let follower = open_member(&top.path().join("follower"), options_with(&[]));
    let in_sync = vec![follower.replication().unwrap().incarnation];
    assign(&leader, NodeRole::Leader { in_sync }, &follower);
    let address = leader.replication().unwrap().address.unwrap();
    assign(&follower, NodeRole::Follower { address, name: "leader".into() }, &leader);
    wait_for(&leader, |report| report.state == ReplicationState::Leading);
    let records = fill(&leader);
    let appended = under_load(&leader, || {
        damage(&leader, disks, medium);
        scrub(&leader);
        wait_for(&leader, |report| report.missing_bytes == 0);
        assert_eq!(scrub(&leader), []);
    });
    leader.close().unwrap();
    follower.close().unwrap();
    check(leader.root(), disks, Options::new().read_only(true), records.len(), appended);
}
