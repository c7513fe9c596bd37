//! Handling of SIGINT and SIGTERM. The first signal sets a flag, so that a command can stop between
//! two messages and close its store. The second one ends the process immediately.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;
use spanlog_args::failure::{Failure, Outcome};

/// A flag that is set by SIGINT and SIGTERM. Clones share the flag.
#[derive(Clone, Debug)]
pub struct Interrupt(Arc<AtomicBool>);

impl Interrupt {
    /// Installs the signal handlers.
    pub fn listen() -> Outcome<Self> {
        let is_set = Arc::new(AtomicBool::new(false));
        for signal in [SIGINT, SIGTERM] {
            // The order matters: the first signal must find the flag unset, and only set it.
            flag::register_conditional_shutdown(signal, 128 + signal, Arc::clone(&is_set))
                .and_then(|_| flag::register(signal, Arc::clone(&is_set)))
                .map_err(|error| Failure::other("listen for signals", &error))?;
        }
        Ok(Self(is_set))
    }

    /// Returns true once a signal has been received.
    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }
}
