//! Flags that take a limit, or the word `unlimited`.

/// The value of a limit that does not limit.
pub const UNLIMITED: &str = "unlimited";

/// Parses a limit. Returns `unlimited` for that word.
pub fn limit<T, E>(text: &str, parse: fn(&str) -> Result<T, E>, unlimited: T) -> Result<T, E> {
    if text == UNLIMITED { Ok(unlimited) } else { parse(text) }
}
