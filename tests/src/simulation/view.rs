//! The contents of a store, as one handle reads them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use spanlog::read::{Bounds, ReadStatus};
use spanlog::{ErrorKind, ReadLimits, Store, Stored};

use super::Guarantee::{Answers, Offsets, Parked, Survival};
use super::guarantees::{Checked, Stop, ensure};
use super::model::{DEAD_LETTERS, HostState, Model, Place, REDRIVEN, STATE_KEYS, State};

/// Small, because some seeds allow only a few mappings.
pub const LIMITS: ReadLimits = ReadLimits::new().max_messages(7);

/// The contents of a store.
#[derive(Clone, Debug, Default)]
pub struct View {
    /// Start of the log.
    pub start: u64,
    /// End of the log.
    pub end: u64,
    /// The state of each message of the model.
    pub messages: Vec<State>,
    /// The earlier places of those that are stored twice, or both stored and parked.
    pub twins: Vec<(usize, Place)>,
    /// The positions of those that are parked.
    pub parked: BTreeMap<usize, u64>,
    /// Those that have expired with their topic. They count as stored while the log has them.
    pub hidden: BTreeSet<usize>,
    /// The bounds of each queue of the model.
    pub bounds: Vec<Bounds>,
    /// The messages that have a copy among the dead letters.
    pub dead_letters: BTreeSet<usize>,
    /// The numbers and positions of the copies that sent dead letters back.
    pub redriven: Vec<(usize, u64)>,
    /// The state of the host.
    pub state: HostState,
}

impl View {
    /// Reads the whole store. Checks that each message was sent, is intact and exists once.
    pub fn of(store: &Store, model: &Model) -> Checked<Self> {
        let watermarks = store.watermarks()?;
        let is_ordered = watermarks.start.max(watermarks.flushed) <= watermarks.appended
            && watermarks.indexed <= watermarks.appended;
        ensure!(Answers, is_ordered, "watermarks out of order: {watermarks:?}");
        let mut view = Self {
            start: watermarks.start.get(),
            end: watermarks.appended.get(),
            messages: vec![State::Absent; model.messages.len()],
            ..Self::default()
        };
        for (index, &(topic, queue)) in model.queues.iter().enumerate() {
            let bounds = visit(store, topic, queue, |stored| view.add(model, index, &stored))?;
            view.bounds.push(bounds);
        }
        visit(store, DEAD_LETTERS, 0, |stored| {
            view.dead_letters.insert(model.identify(&stored.decode_verified()?)?);
            Ok(())
        })?;
        view.add_parked(store, model)?;
        view.add_hidden(model);
        view.state = read_state(store)?;
        Ok(view)
    }

    fn add_hidden(&mut self, model: &Model) {
        for (number, sent) in model.messages.iter().enumerate() {
            // Nothing shows whether such a message is only hidden.
            let may_be_destroyed = sent.has_met_loss && sent.allowed.contains(&State::Absent);
            if sent.may_be_hidden
                && !may_be_destroyed
                && self.messages[number] == State::Absent
                && let Some(place) = sent.place(self.start)
                && place.end <= self.end
                && place.offset < self.bounds[sent.queue].min.get()
            {
                self.messages[number] = State::Stored(place);
                self.hidden.insert(number);
            }
        }
    }

    fn add(&mut self, model: &Model, queue: usize, stored: &Stored<'_>) -> Checked {
        let record = stored.decode_verified()?;
        let number = model.identify(&record)?;
        let is_own = model.messages[number].queue == queue;
        ensure!(Survival, is_own, "message {number} is in {:?}", model.queues[queue]);
        let offset = stored.queue_offset().get();
        ensure!(
            Offsets,
            record.queue_offset().get() == offset,
            "message {number} is read at {offset}"
        );
        let position = stored.position().get();
        if record.property(REDRIVEN).is_some() {
            self.redriven.push((number, position));
            return Ok(());
        }
        let end = position + u64::from(record.size());
        let place = Place { offset, position, end, store_ms: record.store_ms() };
        self.set(model, number, State::Stored(place))
    }

    fn add_parked(&mut self, store: &Store, model: &Model) -> Checked {
        let delayed = store.delayed(None, usize::MAX)?;
        for parked in delayed.iter().chain(&store.transactions(Duration::ZERO, usize::MAX)?) {
            let number = parked.id.parse().unwrap_or(usize::MAX);
            ensure!(Parked, number < self.messages.len(), "{parked:?} was never sent");
            self.set(model, number, State::Parked)?;
            self.parked.insert(number, parked.position.get());
        }
        let mut pairs = model.messages.iter().zip(&self.messages);
        if pairs.any(|(sent, seen)| sent.allowed.contains(&State::Parked) && *seen == State::Absent)
        {
            // The lists omit damaged messages, but a view must be complete or fail.
            for topic in ["rmq_sys_wheel_timer", "RMQ_SYS_TRANS_HALF_TOPIC"] {
                if let Err(Stop::Failed(error)) =
                    visit(store, topic, 0, |stored| Ok(stored.decode().map(drop)?))
                    && matches!(error.kind(), ErrorKind::Io | ErrorKind::Corrupt)
                {
                    return Err(error.into());
                }
            }
        }
        Ok(())
    }

    fn set(&mut self, model: &Model, number: usize, state: State) -> Checked {
        let message = &model.messages[number];
        let other = std::mem::replace(&mut self.messages[number], state);
        if other != State::Absent
            && let Some(name) = message.twin_fault
        {
            return Err(Stop::KnownFault(name));
        }
        let is_once = other == State::Absent || message.is_abandoned;
        ensure!(message.guarantee(), is_once, "message {number} is {other:?} and {state:?}");
        if let State::Stored(place) = other {
            self.twins.push((number, place));
        }
        Ok(())
    }
}

/// Calls `each` for all messages of a queue, and returns its bounds.
pub fn visit(
    store: &Store,
    topic: &str,
    queue: u32,
    mut each: impl FnMut(Stored<'_>) -> Checked,
) -> Checked<Bounds> {
    let bounds = store.bounds(topic, queue)?.unwrap_or_default();
    let mut from = bounds.min;
    while from < bounds.max {
        let batch = store.read(topic, queue, from, LIMITS)?;
        let status = batch.status();
        let moves =
            matches!(status, ReadStatus::Found | ReadStatus::Removed) && batch.next() > from;
        ensure!(Answers, moves, "{topic}/{queue} at {from} of {bounds:?}: {status:?}");
        batch.iter().try_for_each(&mut each)?;
        from = batch.next();
    }
    Ok(bounds)
}

/// Returns the values of [`STATE_KEYS`].
pub fn read_state(store: &Store) -> Checked<HostState> {
    let mut state = HostState::new();
    for entry in store.scan_state("", None, usize::MAX)? {
        let key = STATE_KEYS.into_iter().find(|key| *key == entry.key);
        state.extend(key.map(|key| (key, entry.value)));
    }
    Ok(state)
}
