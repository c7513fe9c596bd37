//! Waits for a call of a store that takes long, with a progress bar.

use std::thread;
use std::time::Duration;

use spanlog::Store;
use spanlog_args::failure::{Failure, Outcome};

use crate::interrupt::Interrupt;
use crate::output::Output;
use crate::progress::{Unit, bar};

/// How often the progress of work in a store is updated.
const UPDATE_INTERVAL: Duration = Duration::from_millis(50);

/// Calls `work` and shows its progress: `measure` returns the bytes that are done, and their total.
/// Closes the store at a signal.
pub fn run<T: Send>(
    store: &Store,
    text: &str,
    output: &Output,
    measure: impl Fn() -> spanlog::Result<(u64, u64)>,
    work: impl FnOnce(&Store) -> spanlog::Result<T> + Send,
) -> Outcome<T> {
    let interrupt = Interrupt::listen()?;
    let bar = bar(output.shows_progress(), Unit::Bytes, Some(0), text);
    let outcome = thread::scope(|scope| {
        let worker = scope.spawn(|| work(store));
        while !worker.is_finished() && !interrupt.is_set() {
            // An error ends the work too, which reports it.
            if let Some(Ok((done, total))) = output.shows_progress().then(&measure) {
                bar.set_length(total);
                bar.set_position(done);
            }
            thread::sleep(UPDATE_INTERVAL);
        }
        if !worker.is_finished() {
            store.close()?;
            return Err(Failure::interrupted(format!("stopped {text}; run it again to finish")));
        }
        Ok(worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?)
    });
    bar.finish_and_clear();
    outcome
}
