//! Faults of a whole disk, which last until they are ended or the queue is reopened.

use std::path::Path;

use spanlog::ErrorKind;
use spanlog::internal::disk::Disk;

use super::{Checked, QueueWorld, ROOT, UNLIMITED_BYTES, ensure};
use crate::fault_disk::Conditions;
use crate::scheduler::Delay;
use crate::simulation::{describe, open_all, random_sector};

#[derive(Clone, Copy, Debug)]
enum LastingFault {
    Full,
    FilledByOthers,
    Failing,
    ShutDown,
    BadSector,
    Frozen,
    Slow,
    Unmounted,
    ReadOnly,
}

impl LastingFault {
    const ALL: [Self; 9] = [
        Self::Full,
        Self::FilledByOthers,
        Self::Failing,
        Self::ShutDown,
        Self::BadSector,
        Self::Frozen,
        Self::Slow,
        Self::Unmounted,
        Self::ReadOnly,
    ];
}

impl QueueWorld {
    /// Starts a fault on a random disk, which may be that of the root.
    pub(super) fn begin_lasting_fault(&mut self) -> Checked {
        let fault = LastingFault::ALL[self.rng.usize(..LastingFault::ALL.len())];
        let mount = self.mounts[self.rng.usize(..self.mounts.len())].clone();
        self.note(format!("fault {fault:?}, {}", mount.display()));
        self.faulted |= !matches!(fault, LastingFault::Slow);
        match fault {
            LastingFault::Full => {
                let used = self.mem.space(&mount).map_err(|error| error.to_string())?.used;
                self.mem.set_capacity(&mount, used + 4096 * self.rng.u64(..8));
                if self.rng.u32(..3) == 0 {
                    self.open_files.extend(open_all(&self.mem, &mount));
                }
            }
            LastingFault::FilledByOthers => {
                self.conditions.filled = Some((mount, [80, 87, 95][self.rng.usize(..3)]));
            }
            LastingFault::Failing => self.conditions.failing.push(mount),
            LastingFault::ShutDown => {
                self.conditions.failing.push(mount.clone());
                self.conditions.shut_down.push(mount);
                self.conditions.is_evicted |= self.rng.bool();
            }
            LastingFault::BadSector => {
                self.conditions.bad_sector = random_sector(&mut self.rng, &self.mem, &mount);
            }
            LastingFault::Frozen => self.scheduler.set_delay(Some(Delay::Frozen(mount))),
            LastingFault::Slow => self.scheduler.set_delay(Some(Delay::Slow(mount, 600))),
            LastingFault::Unmounted => self.conditions.unmounted = Some(mount),
            LastingFault::ReadOnly => self.mem.set_read_only(&mount, true),
        }
        self.disk.set_conditions(self.conditions.clone());
        Ok(())
    }

    /// Ends all faults, also the planned ones.
    pub(super) fn end_faults(&mut self) {
        self.disk.heal();
        self.scheduler.set_delay(None);
        self.open_files.clear();
        self.conditions = Conditions::default();
        self.disk.set_conditions(Conditions::default());
        for mount in &self.mounts {
            self.mem.set_capacity(mount, UNLIMITED_BYTES);
            self.mem.set_read_only(mount, false);
        }
    }

    /// Ends all faults, and checks that the next push succeeds without any help, unless the queue
    /// is at its capacity or asks to be reopened.
    pub(super) fn check_resumes(&mut self) -> Checked {
        self.note_faults();
        self.end_faults();
        let body = vec![self.rng.u8(..); 100];
        let outcome = self.queue().push(&body);
        self.note(format!("the faults end, push: {}", describe(&outcome)));
        if let Err(error) = &outcome {
            // The error asks for that if held batches use all mappings.
            if error.kind() == ErrorKind::Full && error.path().is_none() && !self.held.is_empty() {
                self.release()?;
                return self.check_resumes();
            }
            let has_capacity = error.path() != Some(Path::new(ROOT)) || error.limit().is_none();
            let is_at_capacity = error.kind() == ErrorKind::Full && !has_capacity;
            let is_poisoned = error.kind() == ErrorKind::Poisoned;
            ensure!(is_at_capacity || is_poisoned, "the queue does not resume: {error}");
        }
        self.record_push(vec![body], outcome)
    }
}
