//! Parses the documentation of an operation, and translates the names in it.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail, ensure};

/// The documentation of an operation. Its only links are to methods: ``[`Store::flush`]``.
#[derive(Default)]
pub struct Documentation {
    pub paragraphs: Vec<String>,
    /// The descriptions by the names of the arguments.
    pub arguments: BTreeMap<String, String>,
    pub returns: Option<String>,
    /// Without `Closed`, which each language documents in its own way.
    pub errors: Vec<Failure>,
}

/// An item of the section `# Errors`.
pub struct Failure {
    /// Names of `ErrorKind`s. If there are none, `text` refers to other errors.
    pub kinds: Vec<String>,
    pub text: String,
}

const METHOD_LINK: &str = "[`Store::";

/// Parses the lines of a doc comment.
pub fn parse(lines: &[String]) -> Result<Documentation> {
    let mut documentation = Documentation::default();
    let mut heading = String::new();
    for block in blocks(lines) {
        if block == "# Examples" {
            break;
        }
        if block.starts_with("# ") {
            heading = block;
            continue;
        }
        let text = without_link_targets(&block)?;
        match (heading.as_str(), text.strip_prefix("- ")) {
            ("", None) => documentation.paragraphs.push(text),
            ("# Returns", None) => documentation.returns = Some(text),
            ("# Arguments", Some(item)) => {
                let (name, about) = item.split_once(": ").context("an argument has no name")?;
                documentation.arguments.insert(name.replace('`', ""), about.to_owned());
            }
            ("# Errors", Some(item)) => documentation.errors.push(Failure::new(item)),
            _ => bail!("unexpected text in the section {heading:?}: {text}"),
        }
    }
    ensure!(!documentation.errors.is_empty(), "the documentation has no list \"# Errors\"");
    documentation.errors.retain(|failure| failure.kinds != ["Closed"]);
    Ok(documentation)
}

impl Failure {
    fn new(item: &str) -> Self {
        match item.split_once("`: ").filter(|_| item.starts_with('`')) {
            Some((kinds, text)) => {
                let kinds = kinds.split(", ").map(|kind| kind.replace('`', "")).collect();
                Self { kinds, text: text.to_owned() }
            }
            None => Self { kinds: Vec::new(), text: item.to_owned() },
        }
    }
}

/// Returns the paragraphs, headings and items of lists, each as one line.
pub fn blocks(lines: &[String]) -> Vec<String> {
    let mut blocks: Vec<String> = Vec::new();
    let mut is_open = false;
    for line in lines {
        let is_heading = line.starts_with("# ");
        match blocks.last_mut() {
            _ if line.is_empty() => {}
            Some(block) if is_open && !is_heading && !line.starts_with("- ") => {
                *block += &format!(" {line}");
            }
            _ => blocks.push(line.clone()),
        }
        is_open = !line.is_empty() && !is_heading;
    }
    blocks
}

/// Replaces `[text](target)` with its text. Fails for other links, except those to methods.
fn without_link_targets(mut text: &str) -> Result<String> {
    let mut plain = String::new();
    while let Some((before, rest)) = text.split_once('[') {
        let (label, after) = rest.split_once(']').context("a link has no end")?;
        let link = format!("[{label}]");
        if let Some((_, after)) = after.strip_prefix('(').and_then(|rest| rest.split_once(')')) {
            plain += &format!("{before}{label}");
            text = after;
        } else {
            ensure!(link.starts_with(METHOD_LINK), "the link {link} cannot be translated");
            plain += &format!("{before}{link}");
            text = after;
        }
    }
    Ok(plain + text)
}

/// Replaces each link to a method with what `method` returns for its name.
pub fn with_methods(text: &str, method: impl Fn(&str) -> String) -> String {
    let mut parts = text.split(METHOD_LINK);
    let mut translated = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (name, rest) = part.split_once("`]").expect("links were checked");
        translated += &method(name);
        translated += rest;
    }
    translated
}

/// Returns a text that begins with a capital letter.
pub fn capitalized(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().into_iter().flat_map(char::to_uppercase).chain(letters).collect()
}

/// Returns a text that begins with a small letter, to continue a sentence.
pub fn continued(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().into_iter().flat_map(char::to_lowercase).chain(letters).collect()
}
