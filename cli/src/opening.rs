//! Opens the store that the command line has selected.

use indicatif::HumanBytes;
use spanlog::{ErrorKind, Store};
use spanlog_args::directory::NewPaths;
use spanlog_args::failure::{Cause, Failure, Outcome};
use spanlog_args::store::Target;

use crate::output::Output;

/// The ways in which commands open a store.
pub trait Open {
    /// Like [`Open::open_for_change`], but the store may deliver parked messages on request, and
    /// move them out of the segments that it deletes.
    fn open_for_delivery(self, output: &Output) -> Outcome<Store>;

    /// Opens an existing store for one change. It has no background threads, so it deletes and
    /// delivers nothing by itself. If a program shares the store, joins that program instead.
    fn open_for_change(self, output: &Output) -> Outcome<Store>;

    /// Like [`Open::open`], for a command whose purpose is not to create a store.
    fn open_or_create(self, output: &Output) -> Outcome<Store>;

    /// Opens the store. Creates it if it does not exist.
    fn open(self, output: &Output) -> Outcome<Store>;

    /// Opens an existing store.
    fn open_existing(self, output: &Output) -> Outcome<Store>;

    /// Opens the store read-only. Works while another process writes it, and on read-only media.
    fn open_read_only(self, output: &Output) -> Outcome<Store>;
}

impl Open for Target {
    fn open_for_delivery(self, output: &Output) -> Outcome<Store> {
        Self { options: self.options.deliver(true), ..self }.open_for_change(output)
    }

    fn open_for_change(self, output: &Output) -> Outcome<Store> {
        let options = self.options.clone().exclusive().background(false);
        match (Self { options, ..self.clone() }).open_existing(output) {
            Err(failure)
                if failure.cause == Cause::Store(ErrorKind::Locked) && self.is_shared() =>
            {
                self.open_existing(output)
            }
            outcome => outcome,
        }
    }

    fn open_or_create(self, output: &Output) -> Outcome<Store> {
        let new_paths = NewPaths::find(&self.root, &self.options.directories);
        let store = self.open(output)?;
        new_paths.warn("store", "spanlog init");
        Ok(store)
    }

    fn open(self, output: &Output) -> Outcome<Store> {
        if self.options.shared && !self.options.background && !self.options.read_only {
            return Err(Failure::usage(
                "this command needs exclusive access: stop the other processes and omit --shared",
            ));
        }
        let spinner = output.spinner("opening the store");
        let requested = self.options.segment_size;
        let store = Store::open(self.root, self.options);
        spinner.finish_and_clear();
        let store = store?;
        let len = store.options().segment_size;
        if self.has_segment_size && requested != 0 && len != requested {
            let requested = HumanBytes(requested);
            let len = HumanBytes(len);
            log::warn!(
                "--segment-size {requested} is ignored: the segments of this store have {len}"
            );
        }
        Ok(store)
    }

    fn open_existing(self, output: &Output) -> Outcome<Store> {
        Self { options: self.options.create(false), ..self }.open(output)
    }

    fn open_read_only(self, output: &Output) -> Outcome<Store> {
        Self { options: self.options.read_only(true), ..self }.open(output)
    }
}
