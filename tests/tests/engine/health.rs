//! The errors and the speed of each disk, and the health of the root.

use std::path::Path;

use spanlog::config::{DirectoryOptions, Role};
use spanlog::{Message, Store};
use spanlog_tests::fault_disk::{Conditions, Failure, Operation};
use spanlog_tests::machine::{DIRS, Machine};
use spanlog_tests::scheduler::Delay;
use spanlog_tests::simulation::alarm;
use spanlog_tests::small_store::{
    ROOT, TOPIC, append, bare_options, check, options, survivors, try_append,
};

fn has_alarm(store: &Store) -> bool {
    alarm(&store.inspect().unwrap()).is_some()
}

fn slow_ones(store: &Store) -> Vec<bool> {
    store.disks().unwrap().iter().map(|disk| disk.slow.is_some()).collect()
}

fn append_durably(store: &Store, count: usize) {
    for _ in 0..count {
        store.append_durable(&Message::new(TOPIC, 0, b"paid")).unwrap();
    }
}

/// Returns a store that has found the disk of its first segment to be slow.
fn with_slow_disk() -> (Machine, Store) {
    let machine = Machine::default();
    let store = machine.open(options());
    machine.disk.set_latency(&machine.clock, &["/d0"], 500);
    append_durably(&store, 2);
    assert_eq!(slow_ones(&store), [false; 3], "two flushes prove nothing");
    append_durably(&store, 1);
    machine.probe_after(&store, 0);
    assert_eq!(slow_ones(&store), [true, false, false]);
    (machine, store)
}

#[test]
fn a_root_is_offline_while_its_disk_fails_or_is_read_only() {
    let machine = Machine::default();
    let store = machine.open(options());
    append(&store, 0..3);
    let is_offline = || store.metrics().unwrap().metrics_text().contains("spanlog_root_online 0");
    machine.shut_down(Path::new(ROOT));
    assert!(store.inspect().unwrap().root_disk.offline.is_some() && is_offline());
    machine.end_faults();
    assert!(!is_offline());
    machine.mem.set_read_only(Path::new(ROOT), true);
    assert!(is_offline());
    machine.mem.set_read_only(Path::new(ROOT), false);
    machine.probe_after(&store, 60_000);
    assert!(!has_alarm(&store));
}

#[test]
fn a_root_is_offline_while_its_disk_is_frozen() {
    let machine = Machine::default();
    let scheduler = machine.schedule();
    let store = machine.open(options());
    scheduler.set_delay(Some(Delay::Frozen(ROOT.into())));
    machine.clock.advance(1000);
    for _ in 0..3 {
        assert!(store.inspect().unwrap().root_disk.offline.is_some());
    }
    assert_eq!(scheduler.waited_ms(), 1000, "only the first report waits");
    scheduler.set_delay(None);
    assert!(!has_alarm(&store));
}

#[test]
fn a_bad_sector_counts_for_its_disk_and_raises_an_alarm() {
    let machine = Machine::default();
    let store = machine.open(options());
    append(&store, 0..60);
    store.flush().unwrap();
    store.wait_indexed().unwrap();
    let bad_sector = Some((store.segments().unwrap().remove(1).path, 0));
    machine.disk.set_conditions(Conditions { bad_sector, ..Conditions::default() });
    assert!(!survivors(&store).errors.is_empty());
    assert!(has_alarm(&store));
    machine.end_faults();
    machine.probe_after(&store, 60_000);
    assert!(!has_alarm(&store));
    let disks = store.disks().unwrap();
    let counts: Vec<_> =
        disks.iter().map(|disk| (disk.read_errors > 0, disk.write_errors)).collect();
    assert_eq!(counts, [(false, 0), (true, 0), (false, 0)]);
}

#[test]
fn the_root_has_its_own_counts() {
    let machine = Machine::default();
    let store = machine.open(options());
    store.set_state("vote", Some(b"1")).unwrap();
    store.flush().unwrap();
    machine.disk.set_latency(&machine.clock, &[ROOT], 7);
    store.set_state("vote", Some(b"2")).unwrap();
    store.flush().unwrap();
    store.set_state("vote", Some(b"3")).unwrap();
    machine.disk.fail_nth(Operation::Sync, 1, Failure::Io);
    store.flush().unwrap_err();
    assert!(has_alarm(&store));
    let text = store.metrics().unwrap().metrics_text();
    for (name, dir, value) in [
        ("write_errors", ROOT, "1"),
        ("write_errors", "/d0", "0"),
        ("flush_seconds", ROOT, "0.007"),
    ] {
        let line = format!("spanlog_disk_{name}_total{{directory=\"{dir}\"}} {value}\n");
        assert!(text.contains(&line), "{line}{text}");
    }
}

#[test]
fn a_lack_of_space_or_descriptors_is_no_error_of_a_disk() {
    for failure in [Failure::Full, Failure::Descriptor] {
        let machine = Machine::default();
        let store = machine.open(options());
        machine.disk.fail_nth(Operation::Create, 1, failure);
        drop(try_append(&store, 0));
        assert_eq!(machine.disk.fired(), [Operation::Create]);
        assert!(!has_alarm(&store), "{failure:?}");
    }
}

/// Without reserved blocks, as on XFS and btrfs, a write fails before any flush does.
#[test]
fn a_failed_write_moves_the_segment() {
    let machine = Machine::default();
    machine.disk.set_sparse(true);
    let store = machine.open(options());
    append(&store, 0..3);
    let failing = vec!["/d0".into()];
    let shut_down = failing.clone();
    machine.disk.set_conditions(Conditions { failing, shut_down, ..Conditions::default() });
    append(&store, 3..60);
    check(&store, 0..60);
    let dead = store.disks().unwrap().remove(0);
    assert!(dead.offline.is_some() && dead.write_errors > 0, "{dead:?}");
}

/// That is how btrfs reacts to errors of its device.
#[test]
fn a_write_to_a_file_system_that_has_become_read_only_moves_the_segment() {
    let machine = Machine::default();
    machine.disk.set_sparse(true);
    let store = machine.open(options());
    append(&store, 0..3);
    machine.mem.set_read_only(Path::new("/d0"), true);
    append(&store, 3..60);
    check(&store, 0..60);
}

#[test]
fn a_slow_disk_gets_no_segments_until_it_recovers() {
    let (machine, store) = with_slow_disk();
    assert!(!has_alarm(&store));
    append_durably(&store, 1);
    assert!(!store.segments().unwrap().pop().unwrap().path.starts_with("/d0"));
    machine.probe_after(&store, 30_000);
    append(&store, 0..200);
    store.flush().unwrap();
    store.drain("/d2").unwrap();
    let slow = store.disks().unwrap().remove(0);
    assert_eq!((slow.segments, slow.recent_flush_us), (1, Some(500_000)));

    machine.disk.set_latency(&machine.clock, &[], 0);
    machine.probe_after(&store, 30_000);
    assert_eq!(slow_ones(&store), [false; 3]);
    append(&store, 200..300);
    assert!(store.disks().unwrap()[0].segments > 1);
}

#[test]
fn a_slow_disk_is_better_than_none() {
    let (machine, store) = with_slow_disk();
    for dir in ["/d1", "/d2"] {
        machine.mem.set_capacity(Path::new(dir), 1);
    }
    machine.probe_after(&store, 0);
    append(&store, 0..100);
    assert!(store.disks().unwrap()[0].segments > 1);
}

/// Only the disk of the active segment has flushes that show how slow all of them have become.
#[test]
fn disks_that_are_equally_slow_are_neither_named_nor_tested_while_idle() {
    let machine = Machine::default();
    let store = machine.open(options());
    append_durably(&store, 100);
    machine.disk.set_latency(&machine.clock, &DIRS, 500);
    for _ in 0..100 {
        append_durably(&store, 1);
        assert_eq!(slow_ones(&store), [false; 3]);
    }
    let flushes = machine.disk.count(Operation::Sync);
    machine.probe_after(&store, 3_600_000);
    assert_eq!(machine.disk.count(Operation::Sync), flushes);
}

#[test]
fn a_disk_is_only_compared_with_those_of_its_role() {
    let machine = Machine::default();
    let cold = DirectoryOptions::new("/d1").role(Role::Cold);
    let store = machine.open(bare_options().directory("/d0").directory(cold));
    machine.disk.set_latency(&machine.clock, &["/d0"], 500);
    append_durably(&store, 10);
    assert_eq!(slow_ones(&store), [false; 2]);
}

#[test]
fn a_disk_that_was_only_busy_is_not_called_slow() {
    let machine = Machine::default();
    let store = machine.open(options());
    machine.disk.set_latency(&machine.clock, &["/d0"], 500);
    for _ in 0..3 {
        store.append_durable(&Message::new(TOPIC, 0, b"paid")).unwrap();
    }
    machine.disk.set_latency(&machine.clock, &[], 0);
    machine.probe_after(&store, 0);
    assert!(store.disks().unwrap()[0].slow.is_none());
}
