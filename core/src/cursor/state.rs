//! The state of a cursor, and the encoding of its settings. `FORMAT.md`, section 8, describes the
//! bytes.

use spanlog_engine::base::bytes::{array, put};

use crate::cursor::history::History;
use crate::cursor::progress::Progress;
use crate::cursor::progress_map::ProgressMap;
use crate::cursor::settings::Settings;
use crate::cursor::time::CursorTime;

const SETTINGS_BYTES: usize = 17;

const HAS_AGE: u8 = 1;
const HAS_BYTES: u8 = 2;
const FIXED_QUEUES: u8 = 4;
const HAS_DEAD_FROM: u8 = 8;

/// The state of a cursor.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CursorState {
    /// See [`CursorOptions::hold_age`](field@crate::CursorOptions::hold_age).
    pub hold_age_ms: Option<u64>,
    /// See [`CursorOptions::hold_bytes`](crate::CursorOptions::hold_bytes).
    pub hold_bytes: Option<u64>,
    /// The other saved options.
    pub settings: Settings,
    /// The origin of the saved options.
    pub history: History,
    /// True if the cursor has a fixed list of queues. False if it also covers queues created later.
    pub fixed_queues: bool,
    /// Progress by queue id.
    pub queues: ProgressMap,
    /// The offset of the dead-letter topic before which its letters were sent back or purged.
    pub dead_from: u64,
    /// True while dead letters are sent back. Not saved.
    pub is_redriving: bool,
    /// True if its topic was deleted, and no handle was opened since. Not saved.
    pub is_deleted: bool,
    /// Id of the queue that was served last. Not saved.
    pub served: Option<u32>,
    /// The time in which messages become due.
    pub time: CursorTime,
    /// True if an ordered handle was opened. Not saved.
    pub is_ordered: bool,
}

impl CursorState {
    /// Returns true if the cursor keeps unacknowledged messages from being deleted.
    #[must_use]
    pub fn holds(&self) -> bool {
        self.hold_age_ms != Some(0) && self.hold_bytes != Some(0)
    }

    /// Returns a copy without the progress.
    #[must_use]
    pub fn without_queues(&self) -> Self {
        Self { queues: ProgressMap::default(), history: self.history.clone(), ..*self }
    }

    /// Returns the settings with the selection of queues of `given`. If that is a fixed list, the
    /// result has the queues that are missing here. A cursor that covered all queues reads them
    /// from their start.
    #[must_use]
    pub fn with_missing_queues(&self, given: Self) -> Self {
        let mut queues = given.queues;
        queues.retain(|queue, _| given.fixed_queues && !self.queues.contains_key(queue));
        if !self.fixed_queues {
            queues.values_mut().for_each(|progress| progress.seek(0));
        }
        Self { fixed_queues: given.fixed_queues, queues, ..self.without_queues() }
    }

    /// Describes the saved options.
    pub fn describe_options(&self) -> String {
        let limit = |limit: Option<u64>| limit.map_or("none".to_owned(), |limit| limit.to_string());
        let settings = self.settings;
        format!(
            "hold_age_ms {}, hold_bytes {}, visibility_ms {}, max_pending {}, max_attempts {}, \
             by_priority {}, ordered {}",
            limit(self.hold_age_ms),
            limit(self.hold_bytes),
            settings.visibility_ms(),
            settings.max_pending(),
            limit(settings.max_attempts().map(u64::from)),
            settings.by_priority(),
            settings.ordered(),
        )
    }

    /// Returns the settings, and the position in each queue without its pending messages.
    #[must_use]
    pub fn floors(&self) -> Self {
        let floor =
            |(&queue, progress): (&u32, &Progress)| (queue, Progress::new(progress.floor()));
        Self { queues: self.queues.iter().map(floor).collect(), ..self.without_queues() }
    }
}

/// Encodes the settings.
#[must_use]
pub fn encode_settings(state: &CursorState) -> Vec<u8> {
    let age = state.hold_age_ms;
    let bytes = state.hold_bytes;
    let mut out = vec![0; SETTINGS_BYTES];
    out[0] = if age.is_some() { HAS_AGE } else { 0 }
        | if bytes.is_some() { HAS_BYTES } else { 0 }
        | if state.fixed_queues { FIXED_QUEUES } else { 0 };
    put(&mut out, 1, &age.unwrap_or(0).to_be_bytes());
    put(&mut out, 9, &bytes.unwrap_or(0).to_be_bytes());
    if state.dead_from > 0 {
        out[0] |= HAS_DEAD_FROM;
        out.extend(state.dead_from.to_be_bytes());
    }
    if state.settings != Settings::default() || state.history != History::default() {
        out.extend(state.settings.encode());
        state.history.encode(&mut out);
    }
    out
}

/// Decodes the settings. Returns a state without queues.
#[must_use]
pub fn decode_settings(from: &[u8]) -> Option<CursorState> {
    let flags = *from.first()?;
    let number = |at| array(from, at).map(u64::from_be_bytes);
    let age = number(1)?;
    let bytes = number(9)?;
    let has_dead_from = flags & HAS_DEAD_FROM != 0;
    let dead_from = if has_dead_from { number(SETTINGS_BYTES)? } else { 0 };
    let len = SETTINGS_BYTES + if has_dead_from { 8 } else { 0 };
    Some(CursorState {
        hold_age_ms: (flags & HAS_AGE != 0).then_some(age),
        hold_bytes: (flags & HAS_BYTES != 0).then_some(bytes),
        settings: Settings::decode(&from[len..])?,
        history: History::decode(from.get(len + Settings::BYTES..).unwrap_or_default())?,
        dead_from,
        fixed_queues: flags & FIXED_QUEUES != 0,
        ..CursorState::default()
    })
}
