//! Changes the saved options of a cursor. A program gives the same values at each start, and must
//! not undo what an operator has set in between (`docs/design/directories.md`).

use crate::cursor::history::SavedOption;
use crate::cursor::options::CursorOptions;
use crate::cursor::state::CursorState;

/// The call that gives options.
#[derive(Clone, Copy, Debug)]
pub enum Origin {
    /// [`Store::cursor`](crate::Store::cursor)
    Opening,
    /// [`Store::configure_cursor`](crate::Store::configure_cursor)
    Configuration,
}

impl SavedOption {
    fn given_in(self, options: &CursorOptions) -> Option<u64> {
        let settings = options.settings();
        match self {
            Self::HoldAge => options.hold_age_ms(),
            Self::HoldBytes => options.hold_bytes,
            Self::Visibility => settings.visibility_ms,
            Self::MaxPending => settings.max_pending.map(|most| most as u64),
            Self::MaxAttempts => settings.max_attempts.map(u64::from),
            Self::ByPriority => settings.by_priority.map(u64::from),
            Self::Ordered => settings.ordered.map(u64::from),
        }
    }

    fn saved_in(self, state: &CursorState) -> u64 {
        let settings = state.settings;
        match self {
            Self::HoldAge => state.hold_age_ms.unwrap_or(u64::MAX),
            Self::HoldBytes => state.hold_bytes.unwrap_or(u64::MAX),
            Self::Visibility => settings.visibility_ms(),
            Self::MaxPending => settings.max_pending() as u64,
            Self::MaxAttempts => settings.max_attempts().unwrap_or(u32::MAX).into(),
            Self::ByPriority => settings.by_priority().into(),
            Self::Ordered => settings.ordered().into(),
        }
    }

    /// Requires: `value` is a result of [`SavedOption::given_in`].
    fn set(self, state: &mut CursorState, value: u64) {
        let limit = (value < u64::MAX).then_some(value);
        match self {
            Self::HoldAge => state.hold_age_ms = limit,
            Self::HoldBytes => state.hold_bytes = limit,
            Self::Visibility => state.settings.visibility_ms = Some(value),
            Self::MaxPending => state.settings.max_pending = Some(value as usize),
            Self::MaxAttempts => state.settings.max_attempts = Some(value as u32),
            Self::ByPriority => state.settings.by_priority = Some(value != 0),
            Self::Ordered => state.settings.ordered = Some(value != 0),
        }
    }
}

/// Gives `state` the saved options that `options` have. Returns the names of those that are
/// ignored, because an operator has changed them since an opening gave the same value.
pub fn apply_options(
    state: &mut CursorState,
    options: &CursorOptions,
    origin: Origin,
) -> Vec<&'static str> {
    let mut ignored = Vec::new();
    for option in SavedOption::ALL {
        let Some(value) = option.given_in(options) else { continue };
        match origin {
            Origin::Configuration => {
                state.history.mark_configured(option);
                option.set(state, value);
            }
            Origin::Opening if value == option.saved_in(state) => {
                state.history.remember(option, value);
            }
            Origin::Opening if state.history.overrules(option, value) => {
                ignored.push(option.name())
            }
            Origin::Opening => {
                state.history.clear_configured(option);
                state.history.remember(option, value);
                option.set(state, value);
            }
        }
    }
    ignored
}
