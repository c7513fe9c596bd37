//! The compiled Python module `spanlog._spanlog`: converts between Python objects and the Rust
//! core.
//!
//! The package around it is in `python/spanlog`: the exceptions, the report classes and the type
//! stubs.
//!
//! Calls that wait or process many messages release the interpreter lock. Messages own the memory
//! that their buffers point to.
#![deny(unsafe_code)]

mod administration;
mod appending;
mod arguments;
mod batch;
mod calls;
mod consumers;
mod cursors;
mod directories;
mod errors;
mod handle;
mod hosting;
mod jobs;
mod logging;
mod message;
mod new_message;
mod operations;
mod options;
mod parked;
mod policy;
mod queue;
mod queue_reader;
mod reading;
mod receipt;
mod reports;
mod state;
mod store;
mod time;
mod verification;
mod watch;

use pyo3::prelude::*;

/// The compiled module. The package `spanlog` re-exports its contents.
// The objects are safe to share between threads. But there are no tests without the interpreter
// lock, so free-threaded interpreters are asked to enable it.
#[pymodule(gil_used = true)]
mod _spanlog {
    use super::{Bound, PyModule, PyResult};

    #[pymodule_export]
    use super::batch::{Batch, Messages};
    #[pymodule_export]
    use super::cursors::Cursor;
    #[pymodule_export]
    use super::hosting::{escape_topic, unescape_topic};
    #[pymodule_export]
    use super::message::{Message, QueueRecord};
    #[pymodule_export]
    use super::new_message::NewMessage;
    #[pymodule_export]
    use super::queue::Queue;
    #[pymodule_export]
    use super::queue_reader::QueueReader;
    #[pymodule_export]
    use super::receipt::Receipt;
    #[pymodule_export]
    use super::store::{Store, destroy};
    #[pymodule_export]
    use super::verification::verify;
    #[pymodule_export]
    use super::watch::Watch;

    #[pymodule_init]
    fn init(module: &Bound<'_, PyModule>) -> PyResult<()> {
        super::init(module)
    }
}

fn init(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add("__version__", env!("CARGO_PKG_VERSION"))?;
    logging::start(module.py())
}
