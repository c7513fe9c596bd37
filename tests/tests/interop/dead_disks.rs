//! RocketMQ reads stores that have continued without their root, or without their active disk.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use spanlog::Store;
use spanlog::config::Placement;
use spanlog::embedding::Task;
use spanlog::internal::Limits;
use spanlog::internal::disk::{Clock, OsDisk};
use spanlog_tests::fault_disk::FaultDisk;
use spanlog_tests::oracle::{Oracle, Version};

use crate::contents::{check_same, comparable, count, read_contents};
use crate::repaired::without_gap_entries;
use crate::world::{World, write};

/// The tag code in the index entry of an offset that never had a message.
const UNUSED_TAG: i64 = ((i32::MAX as i64) << 32) + 1;

fn open(world: &World, adopt: bool) -> (Arc<FaultDisk>, Store) {
    let disk = Arc::new(FaultDisk::new(Arc::new(OsDisk::default())));
    disk.set_limits(Limits { replay_bytes: 4096, ..Limits::DEFAULT });
    let options = world.options(Placement::Rocketmq).adopt(adopt);
    let store = Store::open_on(disk.clone(), Arc::new(Clock::system()), &world.root, options);
    (disk, store.unwrap())
}

fn active_directory(store: &Store) -> PathBuf {
    store.segments().unwrap().pop().unwrap().path.parent().unwrap().to_owned()
}

fn check_rocketmq_reads(oracle: &Oracle, world: &World, store: &Store) {
    store.hand_over().unwrap();
    let answer = read_contents(store);
    assert!(count(&answer) > 100);
    store.close().unwrap();
    world.check_no_folders();
    for version in Version::ALL {
        let mut found = oracle.read(version, &world.layout());
        for queue in found["queues"].as_array_mut().unwrap() {
            // The answer to a read that meets only fillers. Consumers continue after them.
            let misses = queue["misses"].as_array_mut().unwrap();
            misses.retain(|miss| miss["status"] != "MESSAGE_WAS_REMOVING");
            queue["units"].as_array_mut().unwrap().retain(|unit| unit[2] != UNUSED_TAG);
        }
        check_same(&without_gap_entries(comparable(found)), &answer);
    }
}

#[test]
fn rocketmq_reads_a_log_with_a_checkpoint_through_a_new_root() {
    let Some(oracle) = Oracle::find() else { return };
    let world = World::new();
    let (_, store) = open(&world, false);
    write(&store, 0..40);
    store.run(Task::Checkpoint).unwrap();
    store.close().unwrap();
    fs::remove_dir_all(&world.root).unwrap();

    let (_, store) = open(&world, true);
    assert!(!store.recovery().rebuilt_queues);
    write(&store, 40..45);
    check_rocketmq_reads(&oracle, &world, &store);
}

#[test]
fn rocketmq_reads_queues_that_have_skipped_offsets_after_a_crash() {
    let Some(oracle) = Oracle::find() else { return };
    let world = World::new();
    let (disk, store) = open(&world, false);
    write(&store, 0..40);
    store.run(Task::Checkpoint).unwrap();
    write(&store, 40..42);
    let dir = active_directory(&store);
    disk.fail_from(1);
    drop(store);

    let away = dir.with_extension("away");
    fs::rename(&dir, &away).unwrap();
    write(&open(&world, false).1, 42..50);
    fs::rename(&away, &dir).unwrap();
    check_rocketmq_reads(&oracle, &world, &open(&world, false).1);
}

#[test]
fn rocketmq_reads_a_segment_whose_first_records_are_lost() {
    let Some(oracle) = Oracle::find() else { return };
    let mut world = World::new();
    let (_, store) = open(&world, false);
    write(&store, 0..2);
    let dir = active_directory(&store);
    store.close().unwrap();
    fs::remove_dir_all(&dir).unwrap();

    let (_, store) = open(&world, false);
    write(&store, 2..45);
    store.remove_directory(&dir).unwrap();
    world.paths.retain(|path| *path != dir);
    check_rocketmq_reads(&oracle, &world, &store);
}
