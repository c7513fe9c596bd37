//! The names of options in errors and warnings. The core separates their words by underscores, but
//! Node.js uses camel case and the command has flags.

/// The words that a name or a relative path of the user can follow.
const BEFORE_NAMES_OF_USER: [&str; 5] = ["topic", "cursor", "reader", "directory", "at"];

/// Replaces each name of an option in `message` for which `spell` returns another spelling. A name
/// of one word can also be an ordinary word, so it has to follow "option", as in "option a or b".
///
/// Quoted values, names of topics, cursors, readers and directories, and everything from the first
/// absolute path onward stay as they are.
pub fn respell_options(message: &str, spell: impl Fn(&str) -> Option<String>) -> String {
    let (text, path) = message.split_at(message.find(" /").unwrap_or(message.len()));
    let mut words = Vec::new();
    let mut is_quoted = false;
    let mut is_listed = false;
    let mut previous = "";
    for word in text.split(' ') {
        let setting = word.trim_matches(['(', ')', '`', ',', ':', ';']);
        let name = setting.split_once('=').map_or(setting, |(name, _)| name);
        let is_from_user = is_quoted || BEFORE_NAMES_OF_USER.contains(&previous);
        let is_name = !is_from_user && (is_listed || name.contains('_'));
        let spelled = if is_name { spell(name) } else { None };
        is_listed = match name {
            "option" | "options" => true,
            "and" | "or" => is_listed,
            _ => is_listed && spelled.is_some(),
        };
        words.push(spelled.map_or(word.to_owned(), |spelled| word.replacen(name, &spelled, 1)));
        is_quoted ^= word.replace("\\\"", "").matches('"').count() % 2 == 1;
        previous = word;
    }
    words.join(" ") + path
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_of_options_are_respelled() {
        let spell = |name: &str| ["max_body", "adopt"].contains(&name).then(|| name.to_uppercase());
        let rows = [
            ("too long (raise max_body)", "too long (raise MAX_BODY)"),
            ("open it with max_body=0", "open it with MAX_BODY=0"),
            ("adopt it (option `adopt`)", "adopt it (option `ADOPT`)"),
            ("option max_body is \"a max_body b\"", "option MAX_BODY is \"a max_body b\""),
            ("options max_body and adopt can adopt", "options MAX_BODY and ADOPT can adopt"),
            ("\"a\\\" max_body\" or max_body", "\"a\\\" max_body\" or MAX_BODY"),
            ("topic max_body is in /a max_body", "topic max_body is in /a max_body"),
        ];
        for (message, expected) in rows {
            assert_eq!(respell_options(message, spell), expected);
        }
    }
}
