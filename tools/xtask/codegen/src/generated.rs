//! Updates the lines of files that are generated from definitions in the core. They are between the
//! comments `Generated from ... (FORM):` and `End of the generated lines.`

use syn::Attribute;

const BEGIN: &str = "Generated from ";
const END: &str = "End of the generated lines.";

/// Maximum length of a line.
pub const COLUMNS: usize = 100;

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

/// Converts the name of a type or a variant to snake case.
pub fn snake(name: &str) -> String {
    let mut text = String::new();
    for letter in name.chars() {
        if letter.is_uppercase() && !text.is_empty() {
            text.push('_');
        }
        text.extend(letter.to_lowercase());
    }
    text
}

/// Returns the lines of a doc comment, without indentation.
pub fn doc_lines(attributes: &[Attribute]) -> Vec<String> {
    let lines = attributes.iter().filter_map(|attribute| match &attribute.meta {
        syn::Meta::NameValue(pair) if pair.path.is_ident("doc") => match &pair.value {
            syn::Expr::Lit(syn::ExprLit { lit: syn::Lit::Str(text), .. }) => Some(text.value()),
            _ => None,
        },
        _ => None,
    });
    lines.map(|line| line.trim().to_owned()).collect()
}

/// Converts the names in backquotes to camel case, except constants.
pub fn with_camel_names(text: &str) -> String {
    let convert = |(at, part): (usize, &str)| {
        let is_name = at % 2 == 1 && part != part.to_uppercase();
        if is_name { camel(part) } else { part.to_owned() }
    };
    text.split('`').enumerate().map(convert).collect::<Vec<_>>().join("`")
}

/// Returns a text with new generated lines, and the number of parts that contain them. `generate`
/// returns the lines for a comment, or `None` if they are generated from something else.
pub fn updated(text: &str, generate: impl Fn(&str) -> Option<String>) -> (String, usize) {
    let mut updated = String::new();
    let mut parts = 0;
    let mut is_generated = false;
    for line in text.lines() {
        is_generated &= !line.contains(END);
        if is_generated {
            continue;
        }
        updated += &format!("{line}\n");
        if let Some(lines) = Some(line).filter(|line| line.contains(BEGIN)).and_then(&generate) {
            updated += &lines;
            is_generated = true;
            parts += 1;
        }
    }
    (updated, parts)
}
