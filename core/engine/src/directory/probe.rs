//! Measures the disks, and refuses appends while they are full.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use crate::directory::Directories;
use crate::error::{Error, ErrorKind, Result};
use crate::options::millis;
use crate::retention::{Directory, Pressure, Usage, evaluate, probe_delay_ms};

impl Directories {
    /// Measures all disks and applies the disk policy. Returns the delay in milliseconds before the
    /// next probe.
    pub fn probe(&self) -> u64 {
        let _probing = self.probing.lock();
        let preallocated = self.preallocated.lock().as_ref().map(|segment| segment.directory());
        let before = self.all();
        let holder = before.iter().find(|own| Some(own.id) == preallocated);
        let usages: BTreeMap<_, _> =
            before.iter().map(|own| (own.id, self.measure(own, holder))).collect();
        let mut state = self.state.lock();
        for own in state.all() {
            let measured = own.usage_override.or_else(|| usages.get(&own.id).copied().flatten());
            own.usage = measured.filter(|_| own.is_online());
        }
        let measured: Vec<_> = state.all().map(|own| own.clone()).collect();
        let evaluation = evaluate(&measured, &self.options);
        for (at, own) in state.all().enumerate() {
            own.takes_segments = evaluation.writable.contains(&at);
            set_pressure(own, evaluation.pressures[at]);
        }
        let is_refused = evaluation.refused.is_some();
        match (self.refuses_appends.swap(is_refused, Ordering::AcqRel), evaluation.refused) {
            (false, Some(refusal)) => log::warn!("{}", refusal.message()),
            (true, None) => log::info!("appends are accepted again"),
            _ => {}
        }
        probe_delay_ms(&measured, millis(self.options.probe_interval))
    }

    /// Returns the usage of a directory's disk, if it is known. `holder` is the directory of the
    /// preallocated segment, which is discarded when space is short and so counts as free space.
    fn measure(&self, own: &Directory, holder: Option<&Directory>) -> Option<Usage> {
        if !own.is_online() || own.usage_override.is_some() {
            return None;
        }
        match self.disk.space(&own.path) {
            Ok(space) => {
                let usage = Usage::new(space.used, space.available);
                let is_holder = holder.is_some_and(|holder| holder.device == own.device);
                usage.map(|usage| if is_holder { usage.freed(self.segment_len()) } else { usage })
            }
            Err(error) => {
                log::debug!("cannot measure the disk usage: {error}");
                None
            }
        }
    }

    /// Fails while the disk policy refuses appends.
    ///
    /// # Errors
    /// `Full`, with the disk usage of each directory.
    pub fn check_accepting(&self) -> Result<()> {
        if !self.refuses_appends.load(Ordering::Acquire) {
            return Ok(());
        }
        evaluate(&self.all(), &self.options).refused.map_or(Ok(()), Err)
    }

    /// Fails while the option `refuse_reads` is in effect. Requires: the read is for a caller, and
    /// is not the store's own work.
    ///
    /// # Errors
    /// `Full`, with the disk usage of each directory.
    pub fn check_readable(&self) -> Result<()> {
        if !self.options.refuse_reads {
            return Ok(());
        }
        if self.options.read_only {
            // It has no background step that measures the disks.
            self.probe();
        }
        // Appends are also refused if no directory is writable.
        let is_full = |_: &Error| self.all().iter().any(|own| own.pressure == Pressure::Refuse);
        self.check_accepting().err().filter(is_full).map_or(Ok(()), |refusal| {
            let text = format!("reads are refused (option refuse_reads): {}", refusal.message());
            Err(Error::new(ErrorKind::Full, text))
        })
    }

    /// Returns true if the directory `id` is on the disk of the root.
    #[must_use]
    pub(crate) fn shares_root(&self, id: u64) -> bool {
        let state = self.state.lock();
        state.registry.find(id).is_some_and(|own| own.shares_disk(&state.root))
    }
}

fn set_pressure(own: &mut Directory, pressure: Pressure) {
    if own.pressure != pressure {
        log::info!("{}: disk pressure {} -> {pressure}", own.path.display(), own.pressure);
        own.pressure = pressure;
    }
}
