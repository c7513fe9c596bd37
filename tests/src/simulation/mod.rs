//! The simulation of a store: one machine with in-memory disks, a manual clock and a few processes.
//!
//! A seed selects the options, a subset of all [operations](Operation) and a subset of all
//! [faults](Fault). Each step runs one operation, possibly during a fault. Then another process
//! reads the whole store, and the [guarantees](Guarantee) are checked against a model. At the end
//! the faults stop, and the store must make progress again.
//!
//! | file | contents |
//! |---|---|
//! | `run.rs` | the choices of a seed, and its steps |
//! | `summary.rs` | many seeds on all processors |
//! | `world.rs` | the machine: disks, clock and processes |
//! | `operations.rs`, `jobs.rs`, `state.rs` | what programs do |
//! | `administration.rs`, `maintenance.rs` | what operators do |
//! | `topics.rs`, `deletion.rs` | the retention and the quota of topics, and deleting them |
//! | `faults.rs`, `damage.rs` | what happens to a running store, and to the files of a closed one |
//! | `loss.rs` | abandoning a disk while the store runs, and restoring its messages |
//! | `redundancy.rs` | destroying any one disk of a store that says that it is protected |
//! | `scrub.rs` | what a scrub finds |
//! | `view.rs`, `model.rs` | what a store contains, and what it may contain |
//! | `overlap.rs` | operations in the middle of another one |
//! | `guarantees.rs`, `liveness.rs`, `health.rs`, `space.rs` | the checks |
//! | `coverage.rs` | how often each operation met each fault |

mod active_disk;
mod administration;
mod coverage;
mod damage;
mod deletion;
mod faults;
mod guarantees;
mod healing;
mod health;
mod ids;
mod jobs;
mod liveness;
mod loss;
mod maintenance;
mod mishaps;
mod missing;
mod model;
mod moved;
mod moves;
mod operations;
mod overlap;
mod policy;
mod redundancy;
mod run;
mod scrub;
mod space;
mod state;
mod summary;
mod topics;
mod view;
mod world;

pub use coverage::Coverage;
pub use faults::{Fault, open_all, random_call_failure, random_sector};
pub use guarantees::Guarantee;
pub use health::alarm;
pub use maintenance::verify;
pub use operations::Operation;
pub use run::{Run, Violation, simulate};
pub use summary::Summary;
pub use world::{TRACE, describe};

/// Declares an enum without fields, and the list `ALL` of its variants.
macro_rules! listed {
    ($(#[$meta:meta])* $name:ident { $($(#[$doc:meta])* $variant:ident $(= $value:expr)?,)* }) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $name {
            $($(#[$doc])* $variant $(= $value)?,)*
        }

        impl $name {
            /// All variants, in order.
            pub const ALL: &[Self] = &[$(Self::$variant),*];
        }
    };
}
use listed;
