//! Changes the saved options of a cursor. A program gives the same values at each start, and must
//! not undo what an operator has set in between (decision 93).

use spanlog_engine::base::bytes::array;
use spanlog_engine::directory::MAX_GIVEN_VALUES;

use crate::cursor::options::CursorOptions;
use crate::cursor::settings::Settings;
use crate::cursor::state::CursorState;

/// The length of an encoded option with its value.
const VALUE_BYTES: usize = 9;

/// The call that gives options.
#[derive(Clone, Copy, Debug)]
pub enum Origin {
    /// [`Store::cursor`](crate::Store::cursor)
    Opening,
    /// [`Store::configure_cursor`](crate::Store::configure_cursor)
    Configuration,
}

/// An option that is saved with a cursor, and its number in the journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SavedOption {
    HoldAge = 0,
    HoldBytes = 1,
    Visibility = 2,
    MaxPending = 3,
    MaxAttempts = 4,
    ByPriority = 5,
    Ordered = 6,
}

impl SavedOption {
    const ALL: [Self; 7] = [
        Self::HoldAge,
        Self::HoldBytes,
        Self::Visibility,
        Self::MaxPending,
        Self::MaxAttempts,
        Self::ByPriority,
        Self::Ordered,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::HoldAge => "hold_age",
            Self::HoldBytes => "hold_bytes",
            Self::Visibility => "visibility",
            Self::MaxPending => "max_pending",
            Self::MaxAttempts => "max_attempts",
            Self::ByPriority => "by_priority",
            Self::Ordered => "ordered",
        }
    }

    fn bit(self) -> u8 {
        1 << self as u8
    }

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

/// The origin of the saved options of a cursor.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// One bit for each option whose saved value comes from [`Origin::Configuration`].
    configured: u8,
    /// The distinct values that openings have given, oldest first.
    given: Vec<(SavedOption, u64)>,
}

impl History {
    /// Returns the settings of a handle without those that an operator has replaced.
    #[inline]
    pub fn without_overruled(&self, own: Settings) -> Settings {
        if self.configured == 0 {
            return own;
        }
        Settings {
            visibility_ms: self.unless_configured(SavedOption::Visibility, own.visibility_ms),
            max_pending: self.unless_configured(SavedOption::MaxPending, own.max_pending),
            max_attempts: self.unless_configured(SavedOption::MaxAttempts, own.max_attempts),
            by_priority: self.unless_configured(SavedOption::ByPriority, own.by_priority),
            ordered: self.unless_configured(SavedOption::Ordered, own.ordered),
        }
    }

    fn unless_configured<T>(&self, option: SavedOption, value: Option<T>) -> Option<T> {
        if self.configured & option.bit() == 0 { value } else { None }
    }

    fn overrules(&self, option: SavedOption, value: u64) -> bool {
        self.configured & option.bit() != 0 && self.given.contains(&(option, value))
    }

    fn remember(&mut self, option: SavedOption, value: u64) {
        if self.given.contains(&(option, value)) {
            return;
        }
        let is_same = |given: &(SavedOption, u64)| given.0 == option;
        if self.given.iter().copied().filter(is_same).count() >= MAX_GIVEN_VALUES {
            let oldest = self.given.iter().position(is_same).expect("it was counted");
            self.given.remove(oldest);
        }
        self.given.push((option, value));
    }

    /// Appends the bytes that follow the settings (`FORMAT.md`, section 8).
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.configured);
        for &(option, value) in &self.given {
            out.push(option as u8);
            out.extend(value.to_be_bytes());
        }
    }

    /// Returns `None` if the bytes are invalid.
    pub fn decode(from: &[u8]) -> Option<Self> {
        let Some((&configured, values)) = from.split_first() else { return Some(Self::default()) };
        let mut given = Vec::new();
        for bytes in values.chunks(VALUE_BYTES) {
            let option = *SavedOption::ALL.get(usize::from(bytes[0]))?;
            given.push((option, u64::from_be_bytes(array(bytes, 1)?)));
        }
        Some(Self { configured, given })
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
                state.history.configured |= option.bit();
                option.set(state, value);
            }
            Origin::Opening if value == option.saved_in(state) => {
                state.history.remember(option, value);
            }
            Origin::Opening if state.history.overrules(option, value) => {
                ignored.push(option.name())
            }
            Origin::Opening => {
                state.history.configured &= !option.bit();
                state.history.remember(option, value);
                option.set(state, value);
            }
        }
    }
    ignored
}
