//! The descriptor with which a client waits for space in a store.

use std::os::fd::BorrowedFd;
use std::sync::{Arc, OnceLock};

use spanlog_engine::directory::SpaceSignal;
use spanlog_engine::disk::EventFd;
use spanlog_engine::error::Result;

use crate::sharing::client::{Client, Handle};
use crate::sharing::cursor::OpenRequest;
use crate::sharing::server::Service;

/// Returns the descriptor of the handle in `cell`, which is opened on first use.
pub fn space_fd<'a>(
    cell: &'a OnceLock<Arc<Handle>>,
    client: &Arc<Client>,
) -> Result<BorrowedFd<'a>> {
    client.check_open()?;
    if let Some(handle) = cell.get() {
        return handle.event_fd();
    }
    let handle = Handle::with_event(client, &OpenRequest::Space)?;
    cell.get_or_init(|| handle).event_fd()
}

/// Returns the owner's side of that handle.
pub fn serve_space(signal: &Arc<SpaceSignal>) -> Arc<dyn Service> {
    Arc::new(SpaceWatch { signal: Arc::clone(signal), event: OnceLock::new() })
}

#[derive(Debug)]
struct SpaceWatch {
    signal: Arc<SpaceSignal>,
    event: OnceLock<Arc<EventFd>>,
}

impl Service for SpaceWatch {
    fn set_event(&self, event: EventFd) -> Result<()> {
        self.event.get_or_init(|| self.signal.subscribe(event));
        Ok(())
    }
}

impl Drop for SpaceWatch {
    fn drop(&mut self) {
        // A closing client raises the event too, but a refused write may have cleared it since.
        if let Some(event) = self.event.get() {
            self.signal.unsubscribe(event);
        }
    }
}
