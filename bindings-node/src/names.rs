//! The names of options. The core separates their words by underscores, and JavaScript uses camel
//! case.

use spanlog::config::OptionChange;
use spanlog::{Options, QueueOptions};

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

/// Spells the options in a message of the core as JavaScript accepts them. What comes from the user
/// stays as it is: quoted values, names of topics and cursors, and all from the first path on.
pub fn respell_options(message: &str) -> String {
    let (text, path) = message.split_at(message.find(" /").unwrap_or(message.len()));
    let mut words = Vec::new();
    let mut is_quoted = false;
    let mut previous = "";
    for word in text.split(' ') {
        let name = word.trim_matches(['(', ')', '`', ',', ':', ';']);
        let is_from_user = is_quoted || ["topic", "cursor", "reader"].contains(&previous);
        words.push(match javascript_name(name) {
            Some(spelled) if !is_from_user => word.replace(name, &spelled),
            _ => word.to_owned(),
        });
        is_quoted ^= word.matches('"').count() % 2 == 1;
        previous = word;
    }
    words.join(" ") + path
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
