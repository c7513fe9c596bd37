//! The names of options. The core separates their words by underscores, and JavaScript uses camel
//! case.

use spanlog::config::OptionChange;
use spanlog::{Options, QueueOptions, internal};

/// The other names that messages of the core mention, with their spelling in JavaScript.
const OTHER_NAMES: [(&str, &str); 10] = [
    ("by_priority", "byPriority"),
    ("escape_topic", "escapeTopic"),
    ("hold_age", "holdAgeMs"),
    ("hold_age_ms", "holdAgeMs"),
    ("hold_bytes", "holdBytes"),
    ("max_attempts", "maxAttempts"),
    ("max_messages", "maxMessages"),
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

/// Spells the options in a message of the core as JavaScript accepts them.
pub fn respell_options(message: &str) -> String {
    internal::respell_options(message, javascript_name)
}

/// Returns the changes of options with their names in JavaScript.
pub fn respell_changes(mut changes: Vec<OptionChange>) -> Vec<OptionChange> {
    for change in &mut changes {
        change.name = respell_options(&change.name);
    }
    changes
}

/// Returns `None` if no option has this name.
fn javascript_name(name: &str) -> Option<String> {
    if Options::LIST.iter().chain(QueueOptions::LIST).any(|option| option.name == name) {
        return Some(camel(name));
    }
    let (_, spelled) = OTHER_NAMES.iter().find(|(known, _)| *known == name)?;
    Some((*spelled).to_owned())
}
