//! Faults of a whole disk, which last until they are ended or the queue is reopened.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use spanlog::internal::disk::{Clock, Disk, MemDisk};
use spanlog::report::QueueStat;
use spanlog::{ErrorKind, Position, Queue};

use super::{Checked, QueueWorld, ROOT, UNLIMITED_BYTES, ensure};
use crate::fault_disk::{Conditions, FaultDisk};
use crate::scheduler::Delay;
use crate::simulation::{describe, open_all, random_sector};

/// Length of the header of a record.
const HEAD_BYTES: u64 = 24;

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

    /// Takes a disk from a `copy` of the closed queue, before its opening or after it. Checks that
    /// it continues after the `expected` records, and has all of them when the disk is back.
    pub(super) fn check_lost_disk(&self, copy: MemDisk, expected: &QueueStat) -> Checked {
        if self.dirs.len() == 1 {
            return Ok(());
        }
        // A clone, so that the rest of the run does not depend on this check.
        let mut rng = self.rng.clone();
        let dir = &self.dirs[rng.usize(..self.dirs.len())];
        let options = self.options.clone().capacity(64 * self.options.segment_size).max_maps(64);
        let clock = Arc::new(Clock::manual(self.clock.now_ms()));
        let open = |disk: Arc<dyn Disk>| Queue::open_on(disk, clock.clone(), ROOT, options.clone());
        let mut unflushed = unflushed_ranges(&copy);
        let was_flushed = expected.flushed == expected.end && unflushed.is_empty();
        unflushed.push(expected.flushed.get()..expected.end.get());
        let mem = Arc::new(copy);
        let disk = Arc::new(FaultDisk::new(mem.clone()));
        let unmounted = rng.bool().then(|| dir.clone());
        disk.set_conditions(Conditions { unmounted: unmounted.clone(), ..Conditions::default() });
        let queue = match open(disk.clone()) {
            // Another disk has failed before, and still has the old file of a segment.
            Err(error) if error.message().contains("a newer copy") && unmounted.is_some() => {
                return Ok(());
            }
            opened => opened.map_err(|error| format!("open a copy: {error}"))?,
        };
        let push = |len| queue.push(&vec![7; len]).and_then(|end| queue.flush().map(|()| end));
        let end = push(1).map_err(|error| format!("push to a copy: {error}"))?;
        ensure!(end > expected.end, "without {dir:?}, the position {end} is used again");
        disk.kill_disk(dir);
        for _ in 0..4 {
            push(rng.usize(..6000)).map_err(|error| format!("push without {dir:?}: {error}"))?;
        }
        if unmounted.is_some() && rng.bool() {
            disk.heal();
            disk.set_conditions(Conditions::default());
            clock.advance(60_000);
            queue.run().map_err(|error| format!("run with {dir:?} again: {error}"))?;
            self.check_returned(&queue, expected.records + 5)?;
        }
        // Records that a kill has left unflushed can only be flushed once their disk is back.
        let mut crashed = Arc::new(mem.crash(&mut || rng.bool()));
        if !was_flushed && !unflushed_ranges(&mem).is_empty() {
            let torn = open(crashed).map_err(|error| format!("open a torn copy: {error}"))?;
            let report = torn.verify().map_err(|error| format!("verify a torn copy: {error}"))?;
            let mut ranges = report.findings.iter().map(|finding| finding.range.clone().unwrap());
            let is_whole = report.range.end == queue.stat().unwrap().end
                && ranges.all(|range| is_within(&unflushed, range));
            ensure!(is_whole, "without {dir:?}, durable records were lost: {report:?}");
            crashed = Arc::new(mem.kill());
        }
        let whole = open(crashed).map_err(|error| format!("open with {dir:?} again: {error}"))?;
        self.check_returned(&whole, expected.records + 5)
    }

    fn check_returned(&self, queue: &Queue, expected: u64) -> Checked {
        let found = queue.stat().unwrap().records;
        ensure!(found == expected, "without a disk, {expected} records became {found}");
        self.verify(queue).map_err(|what| format!("after the return of a disk: {what}"))
    }

    /// Returns true if all of `part` was unflushed when its disk became unreadable.
    pub(super) fn was_left_unflushed(&self, part: Range<Position>) -> bool {
        is_within(&unflushed_ranges(&self.mem), part)
    }

    /// Returns the number of records in such a part. The model lacks the ends of some of them.
    pub(super) fn records_in(&self, part: Range<Position>) -> u64 {
        let bridges = bridges(&self.mem);
        let bridge = bridges.iter().find(|one| one.unflushed.contains(&part.start.get())).unwrap();
        let len = self.options.segment_size;
        let mut end = bridge.unflushed.start;
        let mut count = 0;
        for entry in &self.entries[bridge.first_unflushed..] {
            if len - end % len < HEAD_BYTES {
                end = end.next_multiple_of(len);
            }
            end += HEAD_BYTES + (entry.body.len() as u64).next_multiple_of(8);
            count += u64::from(part.start.get() < end && end <= part.end.get());
        }
        count
    }

    /// Returns the number of segments from `first` on that are within bridges.
    pub(super) fn bridged_segments(&self, first: u64) -> u64 {
        let number = |position: u64| position.div_ceil(self.options.segment_size).max(first);
        bridges(&self.mem).iter().map(|one| number(one.unused.end) - number(one.unused.start)).sum()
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

/// A bridge in the registry.
struct Bridge {
    /// Where records may be that are not durable, and the number of the first one.
    unflushed: Range<u64>,
    first_unflushed: usize,
    unused: Range<u64>,
}

fn bridges(mem: &MemDisk) -> Vec<Bridge> {
    let registry = mem.read(&Path::new(ROOT).join(".spanlog/store")).unwrap().unwrap();
    let mut bridges = Vec::new();
    for line in String::from_utf8(registry).unwrap().lines() {
        let words: Vec<_> = line.split(' ').collect();
        if let ["queue_bridge", state, durable, number, from, _, to, _] = words[..] {
            let end = if state == "open" { to } else { from };
            bridges.push(Bridge {
                unflushed: durable.parse().unwrap()..end.parse().unwrap(),
                first_unflushed: number.parse().unwrap(),
                unused: from.parse().unwrap()..to.parse().unwrap(),
            });
        }
    }
    bridges
}

fn unflushed_ranges(mem: &MemDisk) -> Vec<Range<u64>> {
    let ranges = bridges(mem).into_iter().map(|bridge| bridge.unflushed);
    ranges.filter(|range| !range.is_empty()).collect()
}

fn is_within(ranges: &[Range<u64>], part: Range<Position>) -> bool {
    ranges.iter().any(|range| range.contains(&part.start.get()) && part.end.get() <= range.end)
}
