//! A machine for direct tests of disk faults. The root and each directory have their own disk.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use fastrand::Rng;
use spanlog::embedding::Task;
use spanlog::internal::Limits;
use spanlog::internal::disk::{Clock, MemDisk};
use spanlog::{Options, Queue, QueueOptions, Store};

use crate::fault_disk::{Conditions, FaultDisk};
use crate::scheduler::Scheduler;
use crate::small_store::{ROOT, fixed_clock};

/// The mount points of the disks for segments.
pub const DIRS: [&str; 3] = ["/d0", "/d1", "/d2"];

/// In-memory disks and a manual clock.
#[derive(Debug)]
pub struct Machine {
    /// The disks without faults.
    pub mem: Arc<MemDisk>,
    /// The disks as stores and queues see them.
    pub disk: Arc<FaultDisk>,
    /// Their clock.
    pub clock: Arc<Clock>,
}

impl Default for Machine {
    fn default() -> Self {
        Self::with_limits(Limits::DEFAULT)
    }
}

impl Machine {
    /// Creates empty disks, whose stores have these limits.
    #[must_use]
    pub fn with_limits(limits: Limits) -> Self {
        let mem = Arc::new(MemDisk::with_limits(limits));
        for mount in DIRS.into_iter().chain([ROOT]) {
            mem.set_capacity(Path::new(mount), 1 << 30);
        }
        let disk = Arc::new(FaultDisk::new(mem.clone()));
        Self { mem, disk, clock: fixed_clock() }
    }

    /// Creates empty disks, whose stores write even a few messages through their mappings.
    #[must_use]
    pub fn with_fast_streams() -> Self {
        Self::with_limits(Limits { extra_write_bytes: 1 << 30, ..Limits::DEFAULT })
    }

    /// Opens the store at [`ROOT`].
    #[must_use]
    pub fn open(&self, options: Options) -> Store {
        Store::open_on(self.disk.clone(), Arc::clone(&self.clock), ROOT, options).unwrap()
    }

    /// Opens the record queue at [`ROOT`].
    #[must_use]
    pub fn open_queue(&self, options: QueueOptions) -> Queue {
        Queue::open_on(self.disk.clone(), Arc::clone(&self.clock), ROOT, options).unwrap()
    }

    /// Lets a scheduler run the calls of the stores and queues that are opened afterwards.
    #[must_use]
    pub fn schedule(&self) -> Arc<Scheduler> {
        let scheduler = Scheduler::new(&self.clock, Rng::with_seed(0));
        self.disk.set_scheduler(&scheduler);
        scheduler
    }

    /// Unmounts one disk, or none.
    pub fn set_unmounted(&self, dir: Option<&Path>) {
        let unmounted = dir.map(Path::to_owned);
        self.disk.set_conditions(Conditions { unmounted, ..Conditions::default() });
    }

    /// Shuts a file system down, and evicts its pages from the cache.
    pub fn shut_down(&self, mount: &Path) {
        self.shut_down_all(&[mount.to_owned()]);
    }

    /// Likewise for several. All others work afterwards.
    pub fn shut_down_all(&self, mounts: &[PathBuf]) {
        let failing = mounts.to_vec();
        let shut_down = failing.clone();
        let conditions =
            Conditions { failing, shut_down, is_evicted: true, ..Conditions::default() };
        self.disk.set_conditions(conditions);
    }

    /// Ends the lasting faults and the planned ones.
    pub fn end_faults(&self) {
        self.disk.heal();
        self.disk.set_conditions(Conditions::default());
    }

    /// Lets time pass, and then lets the store probe its disks.
    pub fn probe_after(&self, store: &Store, time_ms: i64) {
        self.clock.advance(time_ms);
        store.run(Task::Probe).unwrap();
    }
}
