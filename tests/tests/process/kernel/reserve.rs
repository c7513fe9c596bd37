//! The blocks of a released reserve must be free at once, which depends on the file system.

use std::time::Duration;

use spanlog::{Message, Options, Store};
use spanlog_tests::mounts::{Kind, Mount, mounted};

const MIB: u64 = 1 << 20;

/// Closes a store whose root is on another disk, with `count` delayed messages and about
/// `rest_bytes` left in its active segment. Checks that they can move once that disk is full.
/// Returns true if the closed store had a reserve.
fn check_move_on_a_full_disk(mount: &Mount, count: usize, rest_bytes: u64) -> bool {
    let root = tempfile::tempdir().unwrap();
    let log = mount.dir().join("log");
    let options = Options::new().directory(&log).segment_size(4 * MIB).background(false);
    let store = Store::open(root.path(), options.clone()).unwrap();
    let message = Message::new("jobs", 0, &[7; 10_000]);
    let delayed = message.clone().delay(Duration::from_secs(3600));
    for _ in 0..count {
        store.append(&delayed).unwrap();
    }
    while store.append(&message).unwrap().end.get() < 16 * MIB - rest_bytes {}
    store.close().unwrap();
    let has_reserve = log.join(".spanlog").exists();

    let _ballast = mount.fill();
    let store = Store::open(root.path(), options).unwrap();
    let deleted = store.clean(Some(Duration::ZERO)).unwrap();
    assert!(deleted.len() >= 3, "{count} messages, {rest_bytes} bytes: {deleted:?}");
    assert_eq!(store.delayed(None, usize::MAX).unwrap().len(), count);
    has_reserve
}

fn check_file_system(kind: Kind) {
    for (count, rest_bytes, fits) in [(100, 20_000, false), (200, MIB, false), (10, MIB, true)] {
        let dir = tempfile::tempdir().unwrap();
        let mount = Mount::image(&dir.path().join("disk"), kind, 300 * MIB);
        let Some(mount) = mounted("reserve without the root", mount) else { return };
        let has_reserve = check_move_on_a_full_disk(&mount, count, rest_bytes);
        // RocketMQ 4.9 refuses it, so it must not be there without need.
        assert_eq!(has_reserve, !fits || kind == Kind::Btrfs);
    }
}

#[test]
fn delayed_messages_move_on_a_full_ext4() {
    check_file_system(Kind::Ext4);
}

#[test]
fn delayed_messages_move_on_a_full_xfs() {
    check_file_system(Kind::Xfs);
}

#[test]
fn delayed_messages_move_on_a_full_btrfs() {
    check_file_system(Kind::Btrfs);
}
