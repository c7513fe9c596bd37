//! A process that reaches its thread limit (`ulimit -u`): opening fails if no background thread can
//! be started.

use std::{fs, process};

use rusty_fork::rusty_fork_test;
use spanlog::{Error, ErrorKind};
use spanlog_tests::shortage::{Shortage, check_openings, limit};

struct Threads;

impl Shortage for Threads {
    fn begin(&mut self) {}

    fn end(&mut self) {}

    fn may_cause(&self, error: &Error) -> bool {
        error.kind() == ErrorKind::Io && error.raw_os_error() == Some(libc::EAGAIN)
    }
}

/// Switches to an unused user ID, because the limit counts all threads of a user. The access rights
/// to files stay the same. Returns false if that is not allowed.
fn become_another_user() -> bool {
    // Other processes may run this test at the same time, so each uses its own user ID.
    let user = 20_000 + process::id() % 40_000;
    // SAFETY: `setresuid` takes plain numbers, and no other test runs in this process.
    let is_changed = unsafe { libc::setresuid(user, user, 0) } == 0;
    // SAFETY: `setfsuid` takes a plain number. New threads inherit it.
    unsafe { libc::setfsuid(0) };
    is_changed
}

rusty_fork_test! {
    #[test]
    fn a_failed_open_leaves_no_thread_running() {
        let home = tempfile::tempdir().unwrap();
        if !become_another_user() {
            println!("skipped: only root can become a user without other processes");
            return;
        }
        check_openings(home.path(), &Threads, &|free| {
            let in_use = fs::read_dir("/proc/self/task").unwrap().count() as u64;
            limit(libc::RLIMIT_NPROC, free.map(|free| in_use + free));
        });
        // SAFETY: `setresuid` takes plain numbers.
        assert_eq!(unsafe { libc::setresuid(0, 0, 0) }, 0, "cannot switch back to root");
    }
}
