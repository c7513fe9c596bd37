//! Lets one thread of a process of root access files as another user, as file servers do.
//!
//! The kernel then checks each access, so no link or race can lead to a file that this user could
//! not reach. See setfsuid(2).
#![allow(unsafe_code)]

use std::fs;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use rustix::process::{
    DumpableBehavior, Signal, dumpable_behavior, getgroups, parent_process_death_signal,
    set_dumpable_behavior, set_parent_process_death_signal,
};

use super::calls::is_root;
use super::fork::{process_number, without_forks};

/// The group that has no rights, by convention.
const NO_GROUP: u32 = 65_534;

/// An invalid id. Setting it only returns the current one.
const NO_ID: u32 = u32::MAX;

/// The mask of the signals 33 and 34, with which glibc and musl apply `setuid` to each thread.
const SET_ID_SIGNALS: u64 = 0b11 << 32;

/// The process to which [`THREADS`] refers. A forked child has none of them.
static PROCESS: AtomicU32 = AtomicU32::new(0);

/// The number of threads that have assumed other credentials. Changed within `without_forks`.
static THREADS: AtomicU32 = AtomicU32::new(0);

/// Whether the process could dump core before the first of them did so.
static WAS_DUMPABLE: AtomicBool = AtomicBool::new(false);

/// The user and the groups against which the kernel checks the permissions of files.
#[derive(Debug)]
pub struct Credentials {
    user: u32,
    group: u32,
    groups: Vec<u32>,
}

/// Restores the credentials of the thread when it is dropped, and the two settings of the host that
/// the kernel resets whenever credentials change.
struct Restore {
    credentials: Credentials,
    death_signal: Option<Signal>,
}

/// Makes the host wait if it gives up its privileges. Otherwise [`Restore`] would bring some of
/// them back. It contains the former signal mask.
struct DeferredChanges(u64);

impl DeferredChanges {
    fn begin() -> Self {
        Self(change_signal_mask(libc::SIG_BLOCK, SET_ID_SIGNALS))
    }
}

impl Drop for DeferredChanges {
    fn drop(&mut self) {
        change_signal_mask(libc::SIG_SETMASK, self.0);
    }
}

/// Returns the former mask. The function of the C library would ignore its own signals.
fn change_signal_mask(how: libc::c_int, mask: u64) -> u64 {
    let mut former = 0_u64;
    let len = size_of::<u64>();
    // SAFETY: both masks have the given length, and outlive the call.
    unsafe { libc::syscall(libc::SYS_rt_sigprocmask, how, &raw const mask, &raw mut former, len) };
    former
}

impl Credentials {
    /// Returns the credentials with which `user` would log in. An unknown user, such as that of a
    /// container, gets only `group`, unless that is the group of root.
    ///
    /// The functions of the C library are not used, because they would load modules into the host,
    /// which fails in a static program.
    pub fn of(user: u32, group: u32) -> Self {
        let users = fs::read_to_string("/etc/passwd").unwrap_or_default();
        let groups = fs::read_to_string("/etc/group").unwrap_or_default();
        let Some((name, group)) = find_user(&users, user) else {
            let group = if group == 0 { NO_GROUP } else { group };
            return Self { user, group, groups: Vec::new() };
        };
        Self { user, group, groups: find_groups(&groups, name) }
    }

    /// Runs `call` with these credentials. Other threads are not affected.
    pub fn assume<T>(&self, call: impl FnOnce() -> T) -> io::Result<T> {
        let _unchanged = DeferredChanges::begin();
        if !is_root() {
            return Ok(call());
        }
        let _restore = Restore::save()?;
        self.set()?;
        Ok(call())
    }

    fn set(&self) -> io::Result<()> {
        // SAFETY: the call reads the given number of groups. Unlike the function of the C library,
        // it changes only this thread.
        let status =
            unsafe { libc::syscall(libc::SYS_setgroups, self.groups.len(), self.groups.as_ptr()) };
        swap_ids(self.user, self.group);
        // The calls that set the ids report no errors.
        if status != 0 || swap_ids(NO_ID, NO_ID) != (self.user, self.group) {
            return Err(io::Error::other("this process may not change its user"));
        }
        Ok(())
    }
}

impl Restore {
    fn save() -> io::Result<Self> {
        let groups = getgroups()?.into_iter().map(|group| group.as_raw()).collect();
        let (user, group) = swap_ids(NO_ID, NO_ID);
        let death_signal = parent_process_death_signal()?;
        let process = process_number();
        without_forks(|| {
            if PROCESS.swap(process, Ordering::Relaxed) != process {
                THREADS.store(0, Ordering::Relaxed);
            }
            let is_first = THREADS.fetch_add(1, Ordering::Relaxed) == 0;
            if is_first {
                let is_dumpable = dumpable_behavior() == Ok(DumpableBehavior::Dumpable);
                WAS_DUMPABLE.store(is_dumpable, Ordering::Relaxed);
            }
        });
        Ok(Self { credentials: Credentials { user, group, groups }, death_signal })
    }
}

impl Drop for Restore {
    fn drop(&mut self) {
        // If this fails, so did the change.
        let _ = self.credentials.set();
        // Neither setting can be refused, because it had this value before.
        let _ = set_parent_process_death_signal(self.death_signal);
        without_forks(|| {
            THREADS.fetch_sub(1, Ordering::Relaxed);
            if WAS_DUMPABLE.load(Ordering::Relaxed) {
                let _ = set_dumpable_behavior(DumpableBehavior::Dumpable);
            }
        });
    }
}

/// Sets the user and the group with which this thread accesses files, and returns the former ones.
fn swap_ids(user: u32, group: u32) -> (u32, u32) {
    // SAFETY: the call takes a plain number.
    let group = unsafe { libc::setfsgid(group) };
    // SAFETY: the call takes a plain number.
    let user = unsafe { libc::setfsuid(user) };
    (user.cast_unsigned(), group.cast_unsigned())
}

/// Returns the name and the primary group of `user`. See passwd(5).
fn find_user(users: &str, user: u32) -> Option<(&str, u32)> {
    for line in users.lines() {
        let fields: Vec<_> = line.split(':').collect();
        if let [name, _, id, group, ..] = fields[..]
            && id.parse() == Ok(user)
        {
            return Some((name, group.parse().ok()?));
        }
    }
    None
}

/// Returns the groups that have the member `name`. See group(5).
fn find_groups(groups: &str, name: &str) -> Vec<u32> {
    let mut found = Vec::new();
    for line in groups.lines() {
        let fields: Vec<_> = line.split(':').collect();
        if let [_, _, id, members] = fields[..]
            && members.split(',').any(|member| member == name)
            && let Ok(id) = id.parse()
        {
            found.push(id);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_gets_only_the_groups_that_name_it() {
        let users = "broken\nshopper:x:70:71::/:/bin/sh\nshop:x:7:8::/:/bin/sh\n";
        assert_eq!(find_user(users, 7), Some(("shop", 8)));
        assert_eq!(find_user(users, 8), None);
        let groups = "disks:x:20:ann,shop\nshop:x:21:\nbuyers:x:22:shopper\n";
        assert_eq!(find_groups(groups, "shop"), [20]);
    }
}
