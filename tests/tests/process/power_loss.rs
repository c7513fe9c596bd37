//! Power failures on real file systems. The device of a mounted file system is copied at random
//! moments while a process appends durably. Each copy is the state after a power failure, and must
//! contain every batch that was acknowledged before.
//!
//! The device is a file on btrfs, which copies it atomically (`cp --reflink`). A copy contains
//! every write that the device had accepted. `simulation.rs` simulates devices that lose or reorder
//! writes since the last flush.

use spanlog::Store;
use spanlog::config::Placement;
use spanlog_tests::appender::{Acknowledged, Appender, Plan, stored_batches};
use spanlog_tests::mounts::{Kind, Mount, mounted};
use spanlog_tests::rounds::rounds;

/// Number of copies of each device.
const COPIES: u64 = 4;

/// Copies the device while a process appends. Returns the batches that were acknowledged before
/// each copy.
fn copy_repeatedly(device: &Mount, plan: &Plan) -> Vec<Acknowledged> {
    let mut appender = Appender::start(env!("CARGO_BIN_EXE_appender"), plan, 0);
    let mut acknowledged = Acknowledged::new();
    let before = (0..rounds(COPIES)).map(|number| {
        for _ in 0..fastrand::u64(1..40) {
            acknowledged.extend(appender.acknowledgement());
        }
        device.copy_device(number).expect("copy failed");
        acknowledged.clone()
    });
    let before = before.collect();
    drop(appender);
    before
}

fn check_power_failure(kind: Kind) {
    let dir = tempfile::tempdir().unwrap();
    let host = Mount::image(&dir.path().join("host"), Kind::Btrfs, 4 << 30);
    let Some(host) = mounted("power failures", host) else { return };
    let mut device = Mount::image(&host.dir().join("device"), kind, 512 << 20).unwrap();
    let plan = Plan { dir: device.dir().join("log"), group: true, placement: Placement::Rocketmq };
    let before = copy_repeatedly(&device, &plan);
    for (number, acknowledged) in (0..).zip(before) {
        device.mount_copy(number).expect("mount failed");
        let store = Store::open(plan.root(), plan.options()).unwrap();
        let (stored, incomplete) = stored_batches(&store);
        let is_acknowledged = |batch: &u64| acknowledged.contains_key(batch);
        assert!(!incomplete.iter().any(is_acknowledged), "{kind:?}, copy {number}: {incomplete:?}");
        for (batch, location) in &acknowledged {
            assert_eq!(stored.get(batch), Some(location), "{kind:?}, copy {number}: batch {batch}");
        }
        store.close().unwrap();
    }
}

#[test]
fn durable_batches_survive_a_power_failure_on_ext4() {
    check_power_failure(Kind::Ext4);
}

#[test]
fn durable_batches_survive_a_power_failure_on_btrfs() {
    check_power_failure(Kind::Btrfs);
}
