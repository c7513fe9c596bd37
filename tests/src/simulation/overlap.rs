//! Runs other operations in the middle of a backup, a verification or a restore.
//!
//! The long operation gets a thread, which stops before some of its calls of the disk. It does not
//! run at the same time as the others, so a seed still repeats.

use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::sync::mpsc::channel;
use std::thread;

use super::Operation;
use super::guarantees::Checked;
use super::run::run_and_check;
use super::world::World;
use crate::scheduler::before_each_call;

/// The most operations that interrupt one other.
const MAX_INTERRUPTIONS: u32 = 6;

/// What happens in the middle of a long operation.
pub type Other<'a> = &'a mut dyn FnMut(&mut World) -> Checked;

/// Runs `work`, and `other`, if given, before some of its calls for files below `dir`. Requires:
/// `work` holds no lock of the store's owner during these calls.
pub fn interrupting<T: Send>(
    world: &mut World,
    dir: &Path,
    other: Option<Other<'_>>,
    work: impl FnOnce() -> T + Send,
) -> Checked<T> {
    let Some(other) = other else { return Ok(work()) };
    let mut rng = world.rng.fork();
    let period = 1 << rng.u32(2..8);
    let dir = PathBuf::from(dir);
    let (stop, stopped) = channel();
    let (resume, resumed) = channel();
    let mut count = 0;
    let interrupt = move |path: &Path| {
        if count < MAX_INTERRUPTIONS && path.starts_with(&dir) && rng.u32(..period) == 0 {
            count += 1;
            stop.send(path.to_owned()).expect("the main thread waits for this one");
            // After a panic of the main thread, this one runs to its end.
            resumed.recv().unwrap_or_else(|_| count = MAX_INTERRUPTIONS);
        }
    };
    thread::scope(move |scope| {
        let worker = scope.spawn(move || before_each_call(interrupt, work));
        let mut checked = Ok(());
        for path in stopped {
            if checked.is_ok() {
                world.note(format!("  before a call for {}:", path.display()));
                checked = other(world);
            }
            resume.send(()).expect("the thread waits");
        }
        let outcome = worker.join().unwrap_or_else(|panic| resume_unwind(panic));
        checked.map(|()| outcome)
    })
}

/// Runs a random operation of the seed that leaves the store open, and checks the store.
pub fn any_operation(world: &mut World) -> Checked {
    let operations = world.operations.iter().copied();
    let operations: Vec<_> = operations.filter(|operation| operation.may_overlap()).collect();
    let operation = world.rng.choice(operations).unwrap_or(Operation::Append);
    world.is_overlapping = true;
    let outcome = run_and_check(world, operation);
    world.is_overlapping = false;
    outcome
}
