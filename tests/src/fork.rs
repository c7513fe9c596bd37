//! Runs code in a forked process.

/// After this time, SIGALRM ends a child that hangs.
const SECONDS: u32 = 300;

/// Runs `work` in a child process. Returns true if it succeeded.
pub fn succeeds_in_child(work: impl FnOnce() -> bool) -> bool {
    // SAFETY: the child runs `work` and exits. At worst it waits for a lock until the alarm.
    let child = unsafe { libc::fork() };
    if child == 0 {
        // SAFETY: `alarm` takes a plain number and cannot fail.
        unsafe { libc::alarm(SECONDS) };
        let code = i32::from(!work());
        // SAFETY: `_exit` does not run the destructors of the parent's values.
        unsafe { libc::_exit(code) };
    }
    let mut status = -1;
    // SAFETY: `status` is valid for writes during the call.
    let waited = unsafe { libc::waitpid(child, &raw mut status, 0) };
    waited == child && status == 0
}
