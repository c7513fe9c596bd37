//! Watches of a shared store. For each watch of a client, the owner has one of the engine.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use spanlog_engine::disk::EventFd;
use spanlog_engine::error::Result;
use spanlog_engine::read::Watcher;

use crate::encoding::{decode, encode};
use crate::sharing::server::Service;
use crate::sharing::wire::WaitTime;

/// What a client of a shared store asks of its watch.
#[derive(Serialize, Deserialize)]
pub enum WatchRequest {
    Wait(WaitTime),
    Clear,
}

impl Service for Watcher {
    fn call(&self, request: &[u8]) -> Result<Vec<u8>> {
        match decode(request)? {
            WatchRequest::Wait(timeout) => encode(&self.wait(timeout.granted())?),
            WatchRequest::Clear => encode(&self.clear()),
        }
    }

    fn set_event(&self, event: EventFd) -> Result<()> {
        self.signal(&Arc::new(event))
    }
}
