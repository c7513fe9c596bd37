//! Gives the tests and the demo the same environment, however the driver was started.
//!
//! The driver changes its own process, so that every command of every step inherits the result.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::{env, io, mem, ptr};

use anyhow::{Context, Result};

/// The variables that are inherited, in upper or lower case. `*` stands for any prefix or suffix.
const INHERITED: [&str; 4] = [
    // The machine and the user. Under sudo, Git accepts the checkout because of SUDO_UID.
    "PATH HOME USER LOGNAME TMPDIR CI SUDO_UID SUDO_ASKPASS XDG_* LD_LIBRARY_PATH",
    // The settings of the tests.
    "SPANLOG_ROUNDS SPANLOG_SEED SPANLOG_INHERIT HANG_TIMEOUT",
    // Compilers, and the programs that select their versions.
    "CARGO* RUSTUP_* RUSTC* RUSTFLAGS SCCACHE_* CC CXX AR CFLAGS CXXFLAGS LDFLAGS CPATH
     C_INCLUDE_PATH LIBRARY_PATH PROTOC* SDKROOT JAVA_HOME GO* PYENV_* ASDF_* MISE_* VOLTA_* NIX_*",
    // Access to the registries of packages.
    "*_PROXY SSL_CERT_* *_CA_BUNDLE NODE_EXTRA_CA_CERTS GIT_SSL_* SSH_AUTH_SOCK APT_CONFIG PIP_*
     NPM_* MAVEN_* JAVA_TOOL_OPTIONS CONDA* MAMBA*",
];

const FIXED: [(&str, &str); 3] = [("LANG", "C.UTF-8"), ("TZ", "UTC"), ("RUST_BACKTRACE", "1")];

/// Resets all that a process inherits, except for the variables in [`INHERITED`], in `variables`
/// and in `SPANLOG_INHERIT`. Requires: no other thread is running.
pub fn isolate(variables: &str) -> Result<()> {
    reset_variables(variables);
    reset_signals().context("cannot reset the signals")?;
    reset_limits().context("cannot reset the resource limits")?;
    reset_descriptors().context("cannot reset the descriptors")?;
    // SAFETY: the call has no preconditions.
    unsafe { libc::umask(0o022) };
    Ok(())
}

fn reset_variables(variables: &str) {
    let chosen = env::var("SPANLOG_INHERIT").unwrap_or_default();
    let patterns = format!("{} {variables} {chosen}", INHERITED.join(" ")).to_uppercase();
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy().to_uppercase();
        if !patterns.split_whitespace().any(|pattern| matches(pattern, &text)) {
            // SAFETY: no other thread is running.
            unsafe { env::remove_var(name) };
        }
    }
    for (name, value) in FIXED {
        // SAFETY: no other thread is running.
        unsafe { env::set_var(name, value) };
    }
}

fn matches(pattern: &str, name: &str) -> bool {
    match pattern.split_once('*') {
        Some((prefix, suffix)) => name.starts_with(prefix) && name.ends_with(suffix),
        None => name == pattern,
    }
}

fn reset_signals() -> io::Result<()> {
    const LAST_SIGNAL: i32 = 64;
    // Rust ignores SIGPIPE, and restores it in each child.
    for signal in (1..=LAST_SIGNAL).filter(|signal| *signal != libc::SIGPIPE) {
        // SAFETY: no handler is installed. The call fails for signals that cannot be ignored.
        let previous = unsafe { libc::signal(signal, libc::SIG_DFL) };
        if signal == libc::SIGHUP && previous == libc::SIG_IGN {
            // `nohup make test` must still survive its terminal.
            // SAFETY: the call has no preconditions.
            unsafe { libc::setsid() };
        }
    }
    // SAFETY: a set of zeros is valid and empty.
    check(unsafe { libc::sigprocmask(libc::SIG_SETMASK, &mem::zeroed(), ptr::null_mut()) })
}

/// Sets the soft limits, as far as the hard limits allow.
fn reset_limits() -> io::Result<()> {
    const UNLIMITED: libc::rlim_t = libc::RLIM_INFINITY;
    // The resource, its flag of `ulimit`, its limit, and the least that causes no warning.
    let rows = [
        (libc::RLIMIT_AS, 'v', UNLIMITED, UNLIMITED),
        (libc::RLIMIT_CORE, 'c', 0, 0),
        (libc::RLIMIT_CPU, 't', UNLIMITED, UNLIMITED),
        (libc::RLIMIT_DATA, 'd', UNLIMITED, UNLIMITED),
        (libc::RLIMIT_FSIZE, 'f', UNLIMITED, UNLIMITED),
        (libc::RLIMIT_MEMLOCK, 'l', 8 << 20, 0),
        (libc::RLIMIT_NOFILE, 'n', 16384, 4096),
        (libc::RLIMIT_NPROC, 'u', UNLIMITED, 4096),
        (libc::RLIMIT_STACK, 's', 8 << 20, 8 << 20),
    ];
    for (resource, flag, wanted, least) in rows {
        let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
        // SAFETY: the pointer is valid for writes.
        check(unsafe { libc::getrlimit(resource, &raw mut limit) })?;
        if limit.rlim_max < least {
            eprintln!("warning: tests may fail because of the hard limit `ulimit -H{flag}`");
        }
        limit.rlim_cur = wanted.min(limit.rlim_max);
        // SAFETY: the pointer is valid for reads.
        check(unsafe { libc::setrlimit(resource, &raw const limit) })?;
    }
    Ok(())
}

/// Empties the standard input, and withholds all but the standard streams from child processes.
fn reset_descriptors() -> io::Result<()> {
    let empty = File::open("/dev/null")?;
    // SAFETY: both descriptors are open, and nothing has read from the standard input.
    check(unsafe { libc::dup2(empty.as_raw_fd(), libc::STDIN_FILENO) })?;
    for entry in fs::read_dir("/dev/fd")? {
        if let Ok(descriptor @ 3..) = entry?.file_name().to_string_lossy().parse() {
            // SAFETY: the descriptor stays open in this process.
            check(unsafe { libc::fcntl(descriptor, libc::F_SETFD, libc::FD_CLOEXEC) })?;
        }
    }
    Ok(())
}

fn check(code: i32) -> io::Result<()> {
    if code < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}
