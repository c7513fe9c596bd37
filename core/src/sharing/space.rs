//! The descriptor with which a client waits for space in a store or queue.

use std::os::fd::BorrowedFd;
use std::sync::{Arc, OnceLock};

use serde::Serialize;
use spanlog_engine::directory::SpaceSignal;
use spanlog_engine::disk::EventFd;
use spanlog_engine::error::Result;

use crate::sharing::{Client, Handle, Service};

/// Returns the descriptor of the handle in `cell`, which `request` opens on first use.
pub fn space_fd<'a>(
    cell: &'a OnceLock<Arc<Handle>>,
    client: &Arc<Client>,
    request: &impl Serialize,
) -> Result<BorrowedFd<'a>> {
    client.check_open()?;
    let open = || Handle::with_event(client, request).map(|handle| cell.get_or_init(|| handle));
    cell.get().map_or_else(open, Ok)?.event_fd()
}

/// Returns the owner's side of that handle.
pub fn serve_space(signal: &Arc<SpaceSignal>) -> Arc<dyn Service> {
    Arc::new(SpaceWatch(Arc::clone(signal), OnceLock::new()))
}

#[derive(Debug)]
struct SpaceWatch(Arc<SpaceSignal>, OnceLock<Arc<EventFd>>);

impl Service for SpaceWatch {
    fn set_event(&self, event: EventFd) -> Result<()> {
        self.1.get_or_init(|| self.0.subscribe(event));
        Ok(())
    }
}

impl Drop for SpaceWatch {
    fn drop(&mut self) {
        // A closing client raises the event too, but a refused write may have cleared it since.
        self.1.get().inspect(|event| self.0.unsubscribe(event));
    }
}
