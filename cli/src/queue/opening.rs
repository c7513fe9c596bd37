//! Opens and closes the record queue that the command line selects.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Args;
use spanlog::{Queue, QueueOptions};

use crate::directory;
use crate::failure::{Failure, Outcome};
use crate::options::OptionArgs;

/// The options that select a record queue.
#[derive(Args, Debug)]
#[command(next_help_heading = "Queue")]
pub struct QueueArgs {
    /// Root directory of the queue. Holds the metadata, and the segments unless --directory
    /// is given
    #[arg(long, value_name = "DIR")]
    pub root: PathBuf,
    #[command(flatten)]
    pub options: QueueOptionArgs,
}

/// The options for opening a record queue.
#[derive(Args, Debug)]
#[command(next_help_heading = "Queue options")]
pub struct QueueOptionArgs {
    /// Directory for segment files; repeat the option for each directory. SETTING is a role
    /// (read-write, draining, read-only) or a threshold (force:85%, refuse:90%, floor:10GiB). The
    /// queue remembers directories and roles
    #[arg(long = "directory", value_name = "DIR[=SETTING,...]",
        value_parser = directory::parser())]
    pub paths: Vec<OsString>,
    #[command(flatten)]
    pub given: OptionArgs<QueueOptions>,
}

impl QueueOptionArgs {
    /// Returns the options, with defaults for those that are not given.
    pub fn options(&self) -> Outcome<QueueOptions> {
        let mut options = QueueOptions::new();
        self.given.apply(&mut options)?;
        options.directories = directory::options(&self.paths, options.thresholds)?;
        Ok(options)
    }
}

impl QueueArgs {
    /// Opens the queue. Creates it if it does not exist.
    pub fn open(&self) -> Outcome<Queue> {
        Ok(Queue::open(&self.root, self.options.options()?)?)
    }

    /// Opens the queue read-only. Works while another process has it open.
    pub fn open_read_only(&self) -> Outcome<Queue> {
        Ok(Queue::open(&self.root, self.options.options()?.read_only(true))?)
    }

    /// Opens an existing queue. Unless a capacity is given, it is unlimited, because opening fails
    /// if the queue is larger than its capacity. Background threads are disabled: they would
    /// preallocate segments that are not needed.
    pub fn open_existing(&self) -> Outcome<Queue> {
        let mut options = self.options.options()?.create(false);
        options.background = options.shared;
        if !self.options.given.has("capacity") {
            options.capacity = 0;
        }
        Ok(Queue::open(&self.root, options)?)
    }
}

/// Closes the queue, also after a failure. Returns the first error.
pub fn close_after(queue: &Queue, outcome: Outcome<()>) -> Outcome<()> {
    let closed = queue.close().map_err(Failure::from);
    outcome.map_err(Failure::with_unfinished_work).and(closed)
}
