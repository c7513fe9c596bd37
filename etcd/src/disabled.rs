//! Replaces `session.rs` in a build without the feature `client`.

use serde::Serialize;
use spanlog::Result;

use crate::args::{EtcdArgs, invalid};
use crate::keys::{Group, View};

pub enum Session {}

impl Session {
    pub fn start(_: &EtcdArgs, _: Option<&str>) -> Result<Self> {
        Err(invalid("this build has no client for etcd: build it with `--features etcd`"))
    }

    pub fn view(&self) -> Option<View> {
        match *self {}
    }

    pub fn groups(&self) -> Vec<(String, Group)> {
        match *self {}
    }

    pub fn keep_lease(&self) -> i64 {
        match *self {}
    }

    pub fn revoke(&self) {}

    pub fn put(&self, _: &str, _: &impl Serialize, _: i64) {}

    pub fn swap(&self, _: &str, _: i64, _: &impl Serialize, _: i64) -> bool {
        match *self {}
    }
}
