//! A process that runs out of file descriptors for a while, as servers under load do.

use std::fs::File;
use std::path::Path;

use rusty_fork::rusty_fork_test;
use spanlog::{Error, ErrorKind};
use spanlog_tests::shortage::{Shortage, check_all, check_openings, limit};

/// Enough descriptors for the whole test.
const MAX_DESCRIPTORS: u64 = 100;

/// Takes every free descriptor.
#[derive(Default)]
struct Descriptors(Vec<File>);

impl Shortage for Descriptors {
    fn begin(&mut self) {
        self.0.extend(std::iter::from_fn(|| File::open("/dev/null").ok()));
    }

    fn end(&mut self) {
        self.0.clear();
    }

    fn may_cause(&self, error: &Error) -> bool {
        error.kind() == ErrorKind::Io && error.raw_os_error() == Some(libc::EMFILE)
    }
}

rusty_fork_test! {
    #[test]
    fn a_descriptor_shortage_loses_no_message() {
        let set_limit = |free: Option<u64>| {
            limit(libc::RLIMIT_NOFILE, Some(descriptor_limit(free.unwrap_or(MAX_DESCRIPTORS))))
        };
        set_limit(None);
        check_all(&mut Descriptors::default());
        check_openings(tempfile::tempdir().unwrap().path(), &Descriptors::default(), &set_limit);
    }
}

/// Returns the lowest number with `free` unused descriptors below it. The limit applies to the
/// numbers of descriptors, and this process may have inherited any.
fn descriptor_limit(free: u64) -> u64 {
    let is_free = |number: &u64| !Path::new(&format!("/proc/self/fd/{number}")).exists();
    (0..).filter(is_free).nth(free as usize).unwrap()
}
