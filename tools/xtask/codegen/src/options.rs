//! Generates the descriptions and types of options in all languages from the tables in the core.

use spanlog::config::{OptionInfo, OptionKind, OptionScope};
use spanlog::quantity::parse_duration;
use spanlog::{Options, QueueOptions};

use crate::generated::{camel, with_camel_names, wrapped};

/// Returns the description with default and range, whose values `value` formats.
fn described(option: &OptionInfo, value: impl Fn(&str) -> String) -> String {
    let range = |[low, high]: [&str; 2]| format!("; range: {} to {}", value(low), value(high));
    let range = option.range.map(range);
    let default = value(option.default);
    let saved = if option.scope.is_saved() { "as saved, or " } else { "" };
    format!("{} Default: {saved}{default}{}.", option.text, range.unwrap_or_default())
}

/// Returns the value of an option as a literal in Python.
fn python_value(option: &OptionInfo, value: &str) -> String {
    match (option.kind, value) {
        (OptionKind::Flag, "true") => "True".into(),
        (OptionKind::Flag, _) => "False".into(),
        (OptionKind::Number, number) if number != "auto" => number.into(),
        (OptionKind::Duration, _) => match parse_duration(value) {
            Ok(duration) => duration.as_secs_f64().to_string(),
            Err(_) => "math.inf".into(),
        },
        _ => format!("\"{value}\""),
    }
}

fn python_documentation(list: &[OptionInfo]) -> String {
    let row = |option: &OptionInfo| {
        let mut text = described(option, |value| python_value(option, value));
        if matches!(option.kind, OptionKind::Duration) {
            text = text.replace(" Default:", " In seconds. Default:");
            text = text.replace("`unlimited`", "math.inf");
        }
        wrapped(&format!("{}: {text}", option.name), "///     ", "///         ", "")
    };
    list.iter().map(row).collect()
}

fn python_signature(list: &[OptionInfo], indent: &str) -> String {
    let names: Vec<_> = list.iter().map(|option| format!("{}=None", option.name)).collect();
    let text = format!("text_signature = \"(root, *, directories=None, {})\"", names.join(", "));
    let text = wrapped(&text, indent, &format!("{indent}    "), " \\");
    text.trim_end_matches(" \\\n").to_owned() + "\n"
}

fn python_types(list: &[OptionInfo], indent: &str) -> String {
    let row = |option: &OptionInfo| {
        let kind = match option.kind {
            OptionKind::Flag => "bool".into(),
            OptionKind::Number if option.default == "auto" => "int | Literal[\"auto\"]".into(),
            OptionKind::Number => "int".into(),
            OptionKind::Size => "int | str".into(),
            OptionKind::Text(_) if option.name == "peer_listen" => "int | str".into(),
            OptionKind::Text(form) if form.starts_with("a path") => "_Path".into(),
            OptionKind::Choice(names) if !names.iter().any(|name| name.contains('=')) => {
                format!("Literal[\"{}\"]", names.join("\", \""))
            }
            OptionKind::Thresholds => "Thresholds | str".into(),
            OptionKind::Duration => "_Duration | str".into(),
            OptionKind::Choice(_) | OptionKind::Text(_) => "str".to_owned(),
        };
        format!("{indent}{}: {kind} | None = None,\n", option.name)
    };
    list.iter().map(row).collect()
}

/// Returns the type of a value with this name, after a separator.
fn typescript_name(name: &str) -> String {
    let pattern = name
        .replace("DURATION", "${Duration}")
        .replace("SIZE", "${Size}")
        .replace("NUMBER", "${number}");
    if pattern == name { format!(" | '{name}'") } else { format!(" | `{pattern}`") }
}

fn typescript(list: &[OptionInfo]) -> String {
    let row = |option: &OptionInfo| {
        let kind = match option.kind {
            OptionKind::Flag => "boolean".into(),
            OptionKind::Number if option.default == "auto" => "number | 'auto'".into(),
            OptionKind::Number => "number".into(),
            OptionKind::Size => "number | Size".into(),
            OptionKind::Duration if option.range.is_none() => "Duration | 'unlimited'".into(),
            OptionKind::Duration => "Duration".into(),
            OptionKind::Choice(names) => names.iter().map(|name| typescript_name(name)).collect(),
            OptionKind::Thresholds => "Thresholds | string".into(),
            OptionKind::Text(_) if option.name == "peer_listen" => "number | string".into(),
            OptionKind::Text(_) => "string".to_owned(),
        };
        let text = described(option, |value| format!("`{value}`"));
        let text = wrapped(&with_camel_names(&text), "   * ", "   * ", "");
        let kind = kind.trim_start_matches(" | ");
        format!("  /**\n{text}   */\n  {}?: {kind};\n", camel(option.name))
    };
    list.iter().map(row).collect()
}

fn javascript_fields(list: &[OptionInfo]) -> String {
    let names: Vec<_> = list.iter().map(|option| format!("'{}',", camel(option.name))).collect();
    wrapped(&names.join(" "), "  ", "  ", "")
}

fn markdown(list: &[OptionInfo]) -> String {
    let row = |option: &OptionInfo| {
        let range = option.range.map(|[low, high]| format!("`{low}` to `{high}`"));
        let range = match (option.kind, range) {
            (_, Some(range)) => range,
            (OptionKind::Flag, _) => "`true`, `false`".into(),
            (OptionKind::Choice(names), _) => format!("`{}`", names.join("`, `")),
            _ => String::new(),
        };
        let saved = match option.scope {
            OptionScope::Live => "yes",
            OptionScope::Reopen => "yes, for the next opening",
            OptionScope::Creation => "at creation",
            OptionScope::Opening => "no",
        };
        let OptionInfo { name, default, text, .. } = option;
        format!("| `{name}` | `{default}` | {range} | {saved} | {text} |\n")
    };
    let rows: String = list.iter().map(row).collect();
    format!(
        "\n| option | default | values | saved | description |\n|---|---|---|---|---|\n{rows}\n"
    )
}

/// Returns the generated lines for a comment such as `Generated from Options::LIST (markdown):`.
pub fn generate(comment: &str) -> Option<String> {
    if !comment.contains("::LIST (") {
        return None;
    }
    let indent = &comment[..comment.len() - comment.trim_start().len()];
    let is_queue = comment.contains("QueueOptions::LIST");
    let list = if is_queue { QueueOptions::LIST } else { Options::LIST };
    let form = comment.split(['(', ')']).nth(1).expect("a form in parentheses");
    Some(match form {
        "markdown" => markdown(list),
        "documentation" => python_documentation(list),
        "signature" => python_signature(list, indent),
        "types" => python_types(list, indent),
        "interface" => typescript(list),
        "fields" => javascript_fields(list),
        _ => panic!("unknown form {form}"),
    })
}

#[test]
fn outdated_lines_are_replaced() {
    let text = "a\n  // Generated from Options::LIST (types):\noutdated\n\
        \x20 // End of the generated lines.\nb\n";
    let (updated, parts) = crate::generated::updated(text, generate);
    assert_eq!(parts, 1);
    assert!(updated.starts_with("a\n  // Generated") && updated.ends_with("lines.\nb\n"));
    assert!(updated.contains("\n  segment_size: int | str | None = None,\n"));
    assert!(!updated.contains("outdated"));
}
