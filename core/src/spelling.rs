//! The names of options in errors and warnings. The core separates their words by underscores, but
//! Node.js uses camel case and the command has flags.

/// Replaces each name of an option in `message` for which `spell` returns another spelling. A name
/// of one word has to follow "option", because it can also be an ordinary word.
///
/// What comes from the user stays as it is: quoted values, names of topics and cursors, and all
/// from the first path on.
pub fn respell_options(message: &str, spell: impl Fn(&str) -> Option<String>) -> String {
    let (text, path) = message.split_at(message.find(" /").unwrap_or(message.len()));
    let mut words = Vec::new();
    let mut is_quoted = false;
    let mut previous = "";
    for word in text.split(' ') {
        let setting = word.trim_matches(['(', ')', '`', ',', ':', ';']);
        let name = setting.split_once('=').map_or(setting, |(name, _)| name);
        let is_from_user = is_quoted || ["topic", "cursor", "reader"].contains(&previous);
        let is_name = name.contains('_') || ["option", "options"].contains(&previous);
        words.push(match spell(name) {
            Some(spelled) if is_name && !is_from_user => word.replacen(name, &spelled, 1),
            _ => word.to_owned(),
        });
        is_quoted ^= word.matches('"').count() % 2 == 1;
        previous = word.trim_start_matches('(');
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
            ("topic max_body is in /a max_body", "topic max_body is in /a max_body"),
        ];
        for (message, expected) in rows {
            assert_eq!(respell_options(message, spell), expected);
        }
    }
}
