//! Known violations that wait for a larger change of the engine.
//!
//! A check that meets exactly one of these cases counts it and continues, and each run prints the
//! counts. The change that fixes one also removes its entry, and with it the exception.

use super::listed;

listed! {
    /// A known violation.
    Postponed {
        /// A power failure loses a job's message that was not durable, but keeps it as a delayed or
        /// prepared one. The job is delivered again although its acknowledgement was committed.
        /// Needs one order of events for the log and the cursors.
        CommittedJobReturns,
        /// A job that was taken or rejected while the clock was ahead can stay invisible until that
        /// time comes. Needs leases that do not depend on the clock.
        ClockStepDelaysJob,
        /// An update of a backup does not learn that a parked message was ended or moved, if
        /// retention has deleted that record from the source. Needs one order of events too.
        BackupRevivesPendingMessage,
    }
}
