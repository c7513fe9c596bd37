//! Replaces `credentials.rs` on macOS, where a thread cannot access files as another user. Root
//! therefore cannot use the stores of other users there.

use std::io;

#[derive(Debug)]
pub struct Credentials;

impl Credentials {
    pub fn of(_user: u32, _group: u32) -> Self {
        Self
    }

    pub fn assume<T>(&self, _call: impl FnOnce() -> T) -> io::Result<T> {
        Err(io::Error::other("a thread cannot change its user on this system"))
    }
}
