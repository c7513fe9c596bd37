//! RocketMQ continues a store with parities and mirrors, of which it knows nothing. Requires root;
//! skipped otherwise.

use std::collections::BTreeSet;
use std::fs;

use serde_json::json;
use spanlog::config::{Placement, Redundancy};
use spanlog::report::Protection;
use spanlog::{Position, Store};
use spanlog_tests::mounts::{Mount, mounted};
use spanlog_tests::oracle::{End, Oracle, Version};

use crate::contents::{bodies, count, read_contents, sha256};
use crate::repaired::verification;
use crate::world::{World, write};

/// Two are destroyed, and the others still suffice for groups.
const DISKS: usize = 6;

/// RocketMQ appends so many messages that each disk gets one of its segments.
const PUTS: usize = 60;

fn protection(store: &Store) -> Protection {
    store.inspect().unwrap().redundancy.protection
}

/// Builds what is missing, and checks that the store has both parities and mirrors.
#[track_caller]
fn protect(world: &World, store: &Store) {
    store.rebalance().unwrap();
    assert_eq!(protection(store), Protection::Protected);
    let mut kinds = BTreeSet::new();
    for dir in &world.paths {
        for entry in fs::read_dir(dir.with_extension("mirror")).unwrap() {
            let path = entry.unwrap().path();
            kinds.extend(path.extension().map(|kind| kind.to_str().unwrap().to_owned()));
        }
    }
    assert!(kinds.contains("parity"), "{kinds:?}");
    assert!(kinds.contains("mirror") || kinds.contains("part"), "{kinds:?}");
}

/// Closes the store, destroys the disk that has `position`, and rebuilds it on the others. Checks
/// that no message has changed, and returns the reopened store.
fn destroy_disk(world: &mut World, disks: &mut [Mount], store: Store, position: Position) -> Store {
    let before = read_contents(&store);
    let segments = store.segments().unwrap();
    let path = &segments.iter().rfind(|segment| segment.base <= position).unwrap().path;
    let dir = path.parent().unwrap();
    store.close().unwrap();
    drop(store);
    disks.iter_mut().find(|disk| dir.starts_with(disk.dir())).unwrap().unmount();

    let store = world.open(Placement::Rocketmq);
    store.remove_directory(dir).unwrap();
    world.paths.retain(|other| other != dir);
    protect(world, &store);
    assert_eq!(store.losses().unwrap(), []);
    assert_eq!(read_contents(&store)["queues"], before["queues"]);
    store
}

#[test]
fn a_store_with_parity_survives_a_dead_disk_before_and_after_rocketmq_has_appended() {
    let Some(oracle) = Oracle::find() else { return };
    let mut world = World::new();
    let mount = |number| Mount::tmpfs(&world.root.with_file_name(format!("d{number}")), 64 << 20);
    let disks: Result<Vec<_>, _> = (0..DISKS).map(mount).collect();
    let Some(mut disks) = mounted("six disks", disks) else { return };
    // A mount point would have its mirrors in a subdirectory, which RocketMQ 4.9 refuses.
    world.paths = disks.iter().map(|disk| disk.dir().join("log")).collect();
    let options = world.options(Placement::Rocketmq).redundancy(Redundancy::Parity).move_rate(0);
    let store = Store::open(&world.root, options).unwrap();
    write(&store, 0..120);
    store.flush().unwrap();
    protect(&world, &store);

    // The first segment has only its parity, so RocketMQ gets a file that was computed.
    let store = destroy_disk(&mut world, &mut disks, store, Position::ZERO);
    store.hand_over().unwrap();
    let answer = read_contents(&store);
    assert!(count(&answer) > 300);
    let broker_start = store.watermarks().unwrap().appended;
    store.close().unwrap();

    // Each version runs once. The older one is the stricter about files that it does not know.
    world.check_read(&oracle, Version::V49, &answer);
    let texts: Vec<_> = (0..PUTS).map(|number| format!("{number} {}", "y".repeat(400))).collect();
    let put = |text: &String| json!({"put": {"topic": "Broker", "queueId": 0, "body": text}});
    let script = json!({"ops": texts.iter().map(put).collect::<Vec<_>>()});
    let written = oracle.write(Version::V55, &world.layout(), &script, End::Shutdown);
    let results = written["results"].as_array().unwrap();
    assert!(results.iter().all(|result| result["status"] == "PUT_OK"), "{results:?}");

    let store = world.open(Placement::Rocketmq);
    assert_ne!(protection(&store), Protection::Protected);
    protect(&world, &store);
    // RocketMQ has continued this segment, so its old mirror would yield too few messages.
    let store = destroy_disk(&mut world, &mut disks, store, broker_start);
    let found = read_contents(&store);
    let hashes: Vec<_> = texts.iter().map(|text| sha256(text.as_bytes())).collect();
    assert_eq!(bodies(&found, "Broker", 0), hashes);
    assert_eq!(count(&found), count(&answer) + PUTS);
    store.close().unwrap();
    let verification = verification(&world);
    assert!(verification.is_sound(), "{:?}", verification.findings());
}
