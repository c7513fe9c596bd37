//! A child process can open its own store after `fork`, whatever its parent has open.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use spanlog::internal::disk::Clock;
use spanlog_tests::fork::succeeds_in_child;

/// Regression test: the engine's locks kept all waiting threads in a global table. Forty of sixty
/// children waited forever for threads that exist only in the parent.
#[test]
fn a_forked_child_can_open_its_own_store() {
    let dir = tempfile::tempdir().unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_forker"))
        .arg(dir.path())
        .arg("30")
        .output()
        .expect("cannot start the forker");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "30\n", "{output:?}");
    assert!(output.status.success(), "{output:?}");
}

/// Regression test: the cleaner of the parent held the C library's lock of the time zone during the
/// fork, so the cleaner of the child waited for it forever.
#[test]
fn a_forked_child_can_read_the_local_time() {
    let clock = Clock::system();
    let is_done = AtomicBool::new(false);
    let hour = clock.local_hour(0);
    let read = || clock.local_hour(0) == hour;
    thread::scope(|scope| {
        scope.spawn(|| {
            while read() && !is_done.load(Ordering::Relaxed) {
                std::hint::spin_loop();
            }
        });
        let children = (0..100).take_while(|_| succeeds_in_child(read)).count();
        is_done.store(true, Ordering::Relaxed);
        assert_eq!(children, 100);
    });
}
