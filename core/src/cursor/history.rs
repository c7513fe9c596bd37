//! The values that openings have given a cursor, and the options that an operator has set.

use serde::{Deserialize, Serialize};
use spanlog_engine::directory::MAX_GIVEN_VALUES;

use crate::cursor::settings::Settings;

/// An option that is saved with a cursor, and its number in the journal. serde counts the
/// variants, so their order must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SavedOption {
    HoldAge = 0,
    HoldBytes = 1,
    Visibility = 2,
    MaxPending = 3,
    MaxAttempts = 4,
    ByPriority = 5,
    Ordered = 6,
}

impl SavedOption {
    pub const ALL: [Self; 7] = [
        Self::HoldAge,
        Self::HoldBytes,
        Self::Visibility,
        Self::MaxPending,
        Self::MaxAttempts,
        Self::ByPriority,
        Self::Ordered,
    ];

    pub fn name(self) -> &'static str {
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
}

/// The origin of the saved options of a cursor.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// One bit for each option whose saved value an operator has set.
    configured: u8,
    /// The distinct values that openings have given, oldest first.
    given: Vec<(SavedOption, u64)>,
}

impl History {
    /// Returns the settings of a handle without those that an operator has replaced.
    #[inline]
    pub fn without_overruled(&self, given: Settings) -> Settings {
        if self.configured == 0 {
            return given;
        }
        Settings {
            visibility_ms: self.unless_configured(SavedOption::Visibility, given.visibility_ms),
            max_pending: self.unless_configured(SavedOption::MaxPending, given.max_pending),
            max_attempts: self.unless_configured(SavedOption::MaxAttempts, given.max_attempts),
            by_priority: self.unless_configured(SavedOption::ByPriority, given.by_priority),
            ordered: self.unless_configured(SavedOption::Ordered, given.ordered),
        }
    }

    fn unless_configured<T>(&self, option: SavedOption, value: Option<T>) -> Option<T> {
        if self.configured & option.bit() == 0 { value } else { None }
    }

    pub fn mark_configured(&mut self, option: SavedOption) {
        self.configured |= option.bit();
    }

    pub fn clear_configured(&mut self, option: SavedOption) {
        self.configured &= !option.bit();
    }

    /// Returns true if an opening has given this value, and an operator has set the option since.
    pub fn overrules(&self, option: SavedOption, value: u64) -> bool {
        self.configured & option.bit() != 0 && self.given.contains(&(option, value))
    }

    /// Adds a value that an opening gives, in place of the oldest one if there are too many.
    pub fn remember(&mut self, option: SavedOption, value: u64) {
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
}
