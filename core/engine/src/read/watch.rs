//! Waiting for new messages, with a timeout or with a file descriptor.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::base::waiting::Waiter;
use crate::disk::{Deadline, EventFd};
use crate::engine::Engine;
use crate::engine::background::{rearm_waiter, set_event};
use crate::error::Result;
use crate::index::condition::WaitCondition;
use crate::read::ReadOnlyView;
use crate::read::read_only::POLL_INTERVAL;

/// Waits for a [`WaitCondition`]. It uses no thread of its own.
pub struct Watcher {
    engine: Arc<Engine>,
    waiter: Arc<Waiter<WaitCondition>>,
    /// Polls the writer. Only in a store opened read-only.
    view: Option<Arc<ReadOnlyView>>,
}

impl fmt::Debug for Watcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.waiter.fmt(f)
    }
}

impl Watcher {
    /// Starts to watch. In a store opened read-only, `view` polls the writer during a wait.
    pub fn new(
        engine: &Arc<Engine>,
        condition: WaitCondition,
        view: Option<&Arc<ReadOnlyView>>,
    ) -> Self {
        let waiter = engine.register_waiter(condition);
        Self { engine: Arc::clone(engine), waiter, view: view.cloned() }
    }

    /// Returns true once the condition is met, or false if `timeout` has elapsed.
    pub fn wait(&self, timeout: Duration) -> Result<bool> {
        let Some(view) = &self.view else { return self.wait_once(timeout) };
        let deadline = Deadline::after(timeout);
        loop {
            view.refresh()?;
            let left = deadline.remaining();
            if self.wait_once(left.min(POLL_INTERVAL))? {
                return Ok(true);
            }
            if left <= POLL_INTERVAL {
                return Ok(false);
            }
        }
    }

    fn wait_once(&self, timeout: Duration) -> Result<bool> {
        let is_notified = self.waiter.wait(timeout);
        if is_notified {
            self.engine.check_open()?;
        }
        Ok(is_notified)
    }

    /// Signals `event` from now on.
    pub fn signal(&self, event: &Arc<EventFd>) -> Result<()> {
        if let Some(view) = &self.view {
            view.start_polling()?;
        }
        set_event(&self.engine, self.waiter.condition(), event);
        self.engine.notifiers.index.notify();
        Ok(())
    }

    /// Waits from now on for anything newer than what exists.
    pub fn clear(&self) {
        rearm_waiter(&self.engine, &self.waiter);
        // Wake the index step: it sleeps while no caller waits.
        self.engine.notifiers.index.notify();
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.engine.waiting.unregister(&self.waiter);
    }
}
