//! The state of a cursor, and the encoding of its settings. `FORMAT.md`, section 8, describes the
//! bytes.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::cursor::history::History;
use crate::cursor::moved::Moved;
use crate::cursor::progress_map::ProgressMap;
use crate::cursor::settings::Settings;
use crate::cursor::time::CursorTime;

/// The state of a cursor. Its *settings* are the fields that serde does not skip, in this order.
/// The progress and the time are saved under keys of their own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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
    #[serde(skip)]
    pub queues: ProgressMap,
    /// The offset of the dead-letter topic before which its letters were sent back or purged.
    pub dead_from: u64,
    /// The later offsets that were sent back while an earlier letter could not be read, in order.
    #[serde(skip)]
    pub sent_letters: Vec<Range<u64>>,
    /// The dead letters that were moved out of their segments.
    #[serde(skip)]
    pub moved_letters: Moved,
    /// When a poll tries to write the letters of dead jobs, if there may be any. Not saved.
    #[serde(skip)]
    pub letters_due_ms: Option<i64>,
    /// True if the last attempt has failed after it appended a letter, so that each further one may
    /// add a duplicate. Not saved.
    #[serde(skip)]
    pub has_unconfirmed_letter: bool,
    /// True while dead letters are sent back. Not saved.
    #[serde(skip)]
    pub is_redriving: bool,
    /// True if its topic was deleted, and no handle was opened since. Not saved.
    #[serde(skip)]
    pub is_deleted: bool,
    /// Id of the queue that was served last. Not saved.
    #[serde(skip)]
    pub served: Option<u32>,
    /// The time in which messages become due.
    #[serde(skip)]
    pub time: CursorTime,
    /// True if an ordered handle was opened. Not saved.
    #[serde(skip)]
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
        Self {
            queues: ProgressMap::default(),
            moved_letters: Moved::default(),
            history: self.history.clone(),
            sent_letters: self.sent_letters.clone(),
            ..*self
        }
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

    /// Returns the first range of `sent_letters` that ends after `offset`.
    pub fn sent_after(&self, offset: u64) -> Option<Range<u64>> {
        let at = self.sent_letters.partition_point(|sent| sent.end <= offset);
        self.sent_letters.get(at).cloned()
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
}

/// Encodes the settings. They need no envelope, because the journal has checksums and a version.
#[must_use]
pub fn encode_settings(state: &CursorState) -> Vec<u8> {
    let encoded = if state.sent_letters.is_empty() {
        postcard::to_allocvec(state)
    } else {
        postcard::to_allocvec(&(state, &state.sent_letters))
    };
    encoded.expect("postcard supports all saved types")
}

/// Decodes the settings. Returns a state without queues.
#[must_use]
pub fn decode_settings(from: &[u8]) -> Option<CursorState> {
    let (mut state, rest) = postcard::take_from_bytes::<CursorState>(from).ok()?;
    if !rest.is_empty() {
        let (sent, rest) = postcard::take_from_bytes::<Vec<Range<u64>>>(rest).ok()?;
        let is_ordered = sent.iter().flat_map(|sent| [sent.start, sent.end]).is_sorted();
        if !rest.is_empty() || !is_ordered || sent.last()?.end > i64::MAX.unsigned_abs() {
            return None;
        }
        state.sent_letters = sent;
    }
    state.settings.is_valid().then_some(state)
}
