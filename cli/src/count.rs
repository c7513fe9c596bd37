//! The option `--count` of the commands that list messages.

use clap::{Args, value_parser};

/// The maximum length of a list.
#[derive(Args, Clone, Copy, Debug)]
pub struct Count<const DEFAULT: u32> {
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..),
        help = format!("List at most N messages [default: {DEFAULT}]"))]
    count: Option<u32>,
}

impl<const DEFAULT: u32> Count<DEFAULT> {
    /// Returns the limit.
    pub fn get(self) -> usize {
        self.count.unwrap_or(DEFAULT) as usize
    }

    /// Warns if a list has reached a limit that the user has not given.
    pub fn warn_if_reached(self, len: usize) {
        if self.count.is_none() && len >= self.get() {
            log::warn!("the list ends after {DEFAULT} messages: --count shows more");
        }
    }
}
