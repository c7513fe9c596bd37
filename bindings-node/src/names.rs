//! The names of options. The core separates their words by underscores, and JavaScript uses camel
//! case.

use spanlog::{Options, QueueOptions};

/// The options of cursors that messages of the core mention, with their names in JavaScript.
const CURSOR_OPTIONS: [(&str, &str); 8] = [
    ("by_priority", "byPriority"),
    ("hold_age", "holdAgeMs"),
    ("hold_age_ms", "holdAgeMs"),
    ("hold_bytes", "holdBytes"),
    ("max_attempts", "maxAttempts"),
    ("max_pending", "maxPending"),
    ("visibility", "visibilityMs"),
    ("visibility_ms", "visibilityMs"),
];

/// Converts a name from camel case.
pub fn snake(name: &str) -> String {
    let letter = |c: char| {
        if c.is_ascii_uppercase() { format!("_{}", c.to_ascii_lowercase()) } else { c.to_string() }
    };
    name.chars().map(letter).collect()
}

/// Converts a name to camel case.
pub fn camel(name: &str) -> String {
    let capitalized = |word: &str| word[..1].to_uppercase() + &word[1..];
    let mut words = name.split('_');
    words.next().unwrap_or_default().to_owned() + &words.map(capitalized).collect::<String>()
}

/// Spells the options in a message of the core as JavaScript accepts them. Paths and quoted values
/// stay as they are.
pub fn respell_options(message: &str) -> String {
    let respell = |word: &str| {
        let name = word.trim_matches(['(', ')', '`', ',', ':', ';']);
        javascript_name(name).map_or(word.to_owned(), |spelled| word.replace(name, &spelled))
    };
    message.split(' ').map(respell).collect::<Vec<_>>().join(" ")
}

/// Returns `None` if no option has this name.
fn javascript_name(name: &str) -> Option<String> {
    if Options::LIST.iter().chain(QueueOptions::LIST).any(|option| option.name == name) {
        return Some(camel(name));
    }
    let (_, spelled) = CURSOR_OPTIONS.iter().find(|(known, _)| *known == name)?;
    Some((*spelled).to_owned())
}
