//! Updates the lines of files that are generated from definitions in the core. They are between the
//! comments `Generated from ... (FORM):` and `End of the generated lines.`

const BEGIN: &str = "Generated from ";
const END: &str = "End of the generated lines.";

/// Maximum length of a line.
const COLUMNS: usize = 100;

/// Returns the words in lines that start with `prefix`. The first line starts with `first`.
pub fn wrapped(text: &str, first: &str, prefix: &str, end: &str) -> String {
    let mut lines = vec![first.to_owned()];
    for word in text.split(' ') {
        let last = lines.last_mut().expect("there is a first line");
        let is_empty = last.is_empty() || last.ends_with(' ');
        if last.len() + 1 + word.len() + end.len() > COLUMNS && !is_empty {
            lines.push(format!("{prefix}{word}"));
        } else {
            *last += if is_empty { "" } else { " " };
            *last += word;
        }
    }
    lines.iter().map(|line| format!("{line}{end}\n")).collect()
}

/// Converts a name to camel case.
pub fn camel(name: &str) -> String {
    let mut words = name.split('_');
    let first = words.next().unwrap_or_default().to_owned();
    words.fold(first, |text, word| text + &word[..1].to_uppercase() + &word[1..])
}

/// Converts the names in backquotes to camel case.
pub fn with_camel_names(text: &str) -> String {
    let parts = text.split('`').enumerate();
    let parts = parts.map(|(at, part)| if at % 2 == 1 { camel(part) } else { part.to_owned() });
    parts.collect::<Vec<_>>().join("`")
}

/// Returns a text with new generated lines, and the number of parts that contain them. `generate`
/// returns the lines for a comment, or `None` if they are generated from something else.
pub fn updated(text: &str, generate: impl Fn(&str) -> Option<String>) -> (String, usize) {
    let (mut updated, mut parts, mut is_generated) = (String::new(), 0, false);
    for line in text.lines() {
        is_generated &= !line.contains(END);
        if is_generated {
            continue;
        }
        updated += &format!("{line}\n");
        if let Some(lines) = Some(line).filter(|line| line.contains(BEGIN)).and_then(&generate) {
            updated += &lines;
            (is_generated, parts) = (true, parts + 1);
        }
    }
    (updated, parts)
}
