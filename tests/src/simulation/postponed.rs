//! Known violations that wait for a larger change of the engine.
//!
//! A check that meets exactly one of these cases counts it and continues, and each run prints the
//! counts. The change that fixes one also removes its entry, and with it the exception.

use super::listed;

listed! {
    /// A known violation.
    Postponed {
        /// A job that was taken or rejected while the clock was ahead can stay invisible until that
        /// time comes. Needs leases that do not depend on the clock.
        ClockStepDelaysJob,
    }
}
