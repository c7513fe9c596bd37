//! Opens and closes the record queue that the command line selects.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Args;
use spanlog::{Queue, QueueOptions};
use spanlog_args::directory::{self, NewPaths};
use spanlog_args::failure::{Failure, Outcome};
use spanlog_args::options::{Flags, OptionArgs, Usual};

/// The options that select a record queue.
#[derive(Args, Debug)]
#[command(next_help_heading = "Queue")]
pub struct QueueArgs<F: Flags = Usual> {
    /// Root directory of the queue. Holds the metadata, and the segments unless --directory
    /// is given. SPANLOG_ROOT does not apply, because it names a store
    #[arg(long, value_name = "DIR")]
    pub root: PathBuf,
    #[command(flatten)]
    pub options: QueueOptionArgs<F>,
}

/// The options for opening a record queue.
#[derive(Args, Debug)]
#[command(next_help_heading = "Queue options")]
pub struct QueueOptionArgs<F: Flags> {
    /// Directory for segment files; repeat the option for each directory. SETTING is a role
    /// (read-write, draining, read-only) or a threshold (force:85%, refuse:2GiB of free space).
    /// An existing queue keeps what it has saved, except with `spanlog queue config`
    #[arg(long = "directory", value_name = "DIR[=SETTING,...]",
        value_parser = directory::parser())]
    pub paths: Vec<OsString>,
    #[command(flatten)]
    pub given: OptionArgs<QueueOptions, F>,
}

impl<F: Flags> QueueOptionArgs<F> {
    /// Returns the options that are given.
    pub fn options(&self) -> Outcome<QueueOptions> {
        let mut options = QueueOptions::new();
        self.given.apply(&mut options)?;
        options.directories = directory::options(&self.paths, options.thresholds)?;
        Ok(options)
    }
}

impl<F: Flags> QueueArgs<F> {
    /// Opens the queue. Creates it if it does not exist.
    pub fn open(&self) -> Outcome<Queue> {
        let options = self.options.options()?;
        let new_paths = NewPaths::find(&self.root, &options.directories);
        let queue = Queue::open(&self.root, options)?;
        new_paths.warn("queue", "spanlog queue init");
        Ok(queue)
    }

    /// Opens the queue read-only. Works while another process has it open.
    pub fn open_read_only(&self) -> Outcome<Queue> {
        Ok(Queue::open(&self.root, self.options.options()?.read_only(true))?)
    }

    /// Opens an existing queue without background threads: they would preallocate segments that are
    /// not needed.
    pub fn open_existing(&self) -> Outcome<Queue> {
        let options = self.options.options()?.create(false).background(false);
        Ok(Queue::open(&self.root, options)?)
    }

    /// Returns the saved options, or the defaults. Opening reports if they cannot be read.
    pub fn saved(&self) -> QueueOptions {
        QueueOptions::saved(&self.root).ok().flatten().unwrap_or_default()
    }
}

/// Closes the queue, also after a failure. Returns the first error.
pub fn close_after(queue: &Queue, outcome: Outcome<()>) -> Outcome<()> {
    let closed = queue.close().map_err(Failure::from);
    outcome.map_err(Failure::with_unfinished_work).and(closed)
}
