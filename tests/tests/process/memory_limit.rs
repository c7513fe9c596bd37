//! A process that reaches its address space limit for a while (`ulimit -v`), so that files cannot
//! be mapped.

use std::fs;
use std::hint::black_box;

use rusty_fork::rusty_fork_test;
use spanlog::{Error, ErrorKind};
use spanlog_tests::shortage::{Shortage, check_all, limit};

const HEAP_BYTES: usize = 128 << 20;

/// Takes all address space, except for what the allocator already has.
#[derive(Default)]
struct AddressSpace {
    rounds: u32,
}

impl Shortage for AddressSpace {
    fn begin(&mut self) {
        // SAFETY: `mallinfo` has no preconditions.
        let free = unsafe { libc::mallinfo() }.fordblks as usize;
        assert!(free > HEAP_BYTES / 2, "the heap has only {free} free bytes");
        let statm = fs::read_to_string("/proc/self/statm").unwrap();
        let pages: u64 = statm.split(' ').next().unwrap().parse().unwrap();
        // At the current size, a mapping can still take the place of an evicted one.
        self.rounds += 1;
        let bytes = if self.rounds.is_multiple_of(4) { 0 } else { pages * 4096 };
        limit(libc::RLIMIT_AS, Some(bytes));
    }

    fn end(&mut self) {
        limit(libc::RLIMIT_AS, None);
    }

    fn may_cause(&self, error: &Error) -> bool {
        error.kind() == ErrorKind::Io && error.raw_os_error() == Some(libc::ENOMEM)
    }
}

/// Runs before `main`. Later, the thread of the test has an arena of its own, and what it reserves
/// is not available to the threads of the engine.
#[used]
#[unsafe(link_section = ".init_array")]
static PREPARE_PROCESS: extern "C" fn() = prepare_process;

/// Removes both reasons for which Rust aborts a process without address space.
extern "C" fn prepare_process() {
    reserve_heap();
    disable_signal_stacks();
}

/// Makes all threads allocate from one heap that is large enough for the whole test.
fn reserve_heap() {
    let settings =
        [(libc::M_ARENA_MAX, 1), (libc::M_MMAP_MAX, 0), (libc::M_TRIM_THRESHOLD, i32::MAX)];
    for (name, value) in settings {
        // SAFETY: `mallopt` takes plain numbers.
        assert_eq!(unsafe { libc::mallopt(name, value) }, 1);
    }
    drop(black_box(Vec::<u8>::with_capacity(HEAP_BYTES)));
}

/// A thread maps a signal stack when it starts, which may be during the shortage. Rust omits the
/// stack if neither signal has its default action. An invalid access still ends the process.
fn disable_signal_stacks() {
    for signal in [libc::SIGSEGV, libc::SIGBUS] {
        // SAFETY: `SIG_IGN` installs no handler.
        assert_ne!(unsafe { libc::signal(signal, libc::SIG_IGN) }, libc::SIG_ERR);
    }
}

rusty_fork_test! {
    #[test]
    fn an_address_space_shortage_loses_no_message() {
        check_all(&mut AddressSpace::default());
    }
}
