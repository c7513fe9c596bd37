//! Values of options and arguments. Options for opening stores and queues are strings, which the
//! core parses.

use std::ffi::c_char;
use std::net::SocketAddr;
use std::time::Duration;

use spanlog_core::Result;
use spanlog_core::config::Role;
use spanlog_core::jobs::JobState;

use crate::input::{In, invalid};

/// A boolean option. The description of the option states its default.
#[derive(Clone, Copy)]
#[allow(dead_code, reason = "C code passes the values as numbers")]
#[repr(i32)]
pub enum spanlog_switch {
    /// The option's default.
    Default = 0,
    /// True.
    On = 1,
    /// False.
    Off = 2,
}

/// How a directory is used.
#[derive(Clone, Copy)]
#[allow(dead_code, reason = "C code passes the values as numbers")]
#[repr(i32)]
pub enum spanlog_role {
    /// Receives new segments.
    ReadWrite = 1,
    /// Receives no new segments, and the store moves its segments to the other directories. Once
    /// empty, the directory can be removed from the store.
    Draining = 2,
    /// Its content is never changed; for file systems that are mounted read-only. Its segments
    /// are never deleted, and neither are any later ones, so use SPANLOG_ROLE_DRAINING if the
    /// directory is writable. Only a follower passes over them, once its leader has deleted them.
    ReadOnly = 3,
    /// For large, slow disks: receives the segments of read-write directories after `cold_after`,
    /// or earlier if their disk is above `clean`. Receives new segments only if those cannot.
    Cold = 4,
    /// Receives no new segments, and keeps those that it has until retention deletes them, like a
    /// path in RocketMQ's `readOnlyCommitLogStorePaths`.
    Retiring = 5,
}

/// The state of a job that a cursor has not finished.
#[derive(Clone, Copy)]
#[repr(i32)]
pub enum spanlog_job_state {
    /// Waits for a worker. It is new, or it came back.
    Ready = 1,
    /// A worker has it, and its lease has not expired.
    Running = 2,
    /// Waits for a retry, or for the delay with which it was appended.
    Delayed = 3,
    /// A dead letter that was neither sent back nor purged.
    Dead = 4,
}

/// SPANLOG_ZERO: selects the number 0 in options where 0 selects another default.
pub const ZERO: u64 = u64::MAX;

pub const ROLES: [(i32, Role); 5] = [
    (spanlog_role::ReadWrite as i32, Role::ReadWrite),
    (spanlog_role::Draining as i32, Role::Draining),
    (spanlog_role::ReadOnly as i32, Role::ReadOnly),
    (spanlog_role::Cold as i32, Role::Cold),
    (spanlog_role::Retiring as i32, Role::Retiring),
];

pub const JOB_STATES: [(i32, JobState); 4] = [
    (spanlog_job_state::Ready as i32, JobState::Ready),
    (spanlog_job_state::Running as i32, JobState::Running),
    (spanlog_job_state::Delayed as i32, JobState::Delayed),
    (spanlog_job_state::Dead as i32, JobState::Dead),
];

pub const SWITCHES: [(i32, bool); 2] =
    [(spanlog_switch::On as i32, true), (spanlog_switch::Off as i32, false)];

/// Returns the given number, or the default for 0.
pub fn number(given: u64, default: u64) -> u64 {
    match given {
        0 => default,
        ZERO => 0,
        given => given,
    }
}

/// Like [`number`], for a field of the type `usize`.
pub fn count(given: u64, default: usize) -> usize {
    usize::try_from(number(given, default as u64)).unwrap_or(usize::MAX)
}

/// Converts a number of milliseconds that must not be negative.
pub fn duration(ms: i64, name: &str) -> Result<Duration> {
    let wrong = |_| invalid(format!("{name} is {ms}: it must not be negative"));
    u64::try_from(ms).map(Duration::from_millis).map_err(wrong)
}

/// Parses an address. Returns `None` for NULL.
pub fn host(given: In<'_, c_char>, name: &str) -> Result<Option<SocketAddr>> {
    let Some(text) = given.text_or_none(name)? else { return Ok(None) };
    let wrong = |_| invalid(format!("{name} is {text:?}: it must be an IP address and a port"));
    text.parse().map(Some).map_err(wrong)
}
