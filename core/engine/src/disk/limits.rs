//! The sizes at which a store changes its methods.

/// The sizes at which a store changes its methods. A simulation lowers them, so that small stores
/// run the code for large ones. All processes that use the same files must agree on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Minimum length of a half of the journal in bytes, a multiple of 4096.
    pub journal_half_bytes: usize,
    /// A store with more queues opens their files on first use, and writes them less often.
    pub few_queues: usize,
    /// If more queues have changed, the whole file system is flushed instead of their files.
    pub flushed_queues: usize,
    /// If a topic has more queues, it lists those that have grown for waiters and cursors.
    pub unlisted_queues: usize,
    /// If more queues have only expired messages, they lose their files.
    pub expired_queues: usize,
    /// If more queues of deleted topics have no record left, their offsets are forgotten.
    pub deleted_queues: usize,
    /// Number of ids that a store with a key index keeps in memory.
    pub recent_ids: usize,
    /// Number of records whose metadata waits for the index step.
    pub pending_records: usize,
    /// Bytes of other records that wait for it in memory, if the store has several disks.
    pub pending_bytes: usize,
    /// Bytes of the log that one step of a move, a backup, a restore or a verification reads.
    pub step_bytes: u64,
    /// Bytes of the log after which it gets a checkpoint, from which a new root continues.
    pub replay_bytes: u64,
    /// The rebuild of a queue writes its entries after a segment if it has found more than these.
    pub rebuilt_entries: usize,
    /// The throttle counts each byte this many times.
    pub throttle_weight: u64,
    /// Each append seems this many bytes longer when the log judges whether its stream is fast.
    pub extra_write_bytes: u64,
    /// Fitting the files of the queues to a capacity counts each of their bytes this many times.
    pub queue_weight: u64,
    /// A sector that has failed all examinations for so long is not expected to recover.
    pub sector_recovery_ms: i64,
}

impl Limits {
    /// The limits for real disks.
    pub const DEFAULT: Self = Self {
        // Flushing it takes as long as some thousand small changes.
        journal_half_bytes: 1 << 20,
        // Their files can be opened or written in a few milliseconds.
        few_queues: 256,
        flushed_queues: 64,
        // Visiting all of them is cheaper than the list.
        unlisted_queues: 16,
        // They take 400 KB, and a queue that is used again has to fill a new file up to its offset.
        expired_queues: 32,
        // They take about 2 MB of memory, and 400 KB of the disk. A small capacity lowers it.
        deleted_queues: 1024,
        // They take about 40 MB.
        recent_ids: 250_000,
        // They take 8 MiB with their hashes.
        pending_records: 1 << 17,
        pending_bytes: 64 << 20,
        step_bytes: 8 << 20,
        // A disk reads them in about a second.
        replay_bytes: 256 << 20,
        rebuilt_entries: 8192,
        throttle_weight: 1,
        extra_write_bytes: 0,
        queue_weight: 1,
        sector_recovery_ms: 3_600_000,
    };
}
