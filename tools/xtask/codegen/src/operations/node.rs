//! The methods of the Node.js class `Store`, their declarations, and their native functions.

use anyhow::Result;

use super::documentation::{Failure, capitalized, with_methods};
use super::layout::{first_fitting, one_per_line, paragraphs, rust_file, sentences};
use super::table::{Argument, Language, Operation, Table};
use super::types::Response;
use crate::generated::{camel, snake, with_camel_names, wrapped};

const IMPORTS: &str = "
use std::time::Duration;

use serde_json::{Value, json};
use spanlog::{Position, QueueOffset, Result, Store};

use crate::arguments::{Arguments, Field};
";

/// Returns the Rust file with the functions that the methods call.
pub fn native_functions(table: &Table) -> Result<String> {
    let mut names = String::new();
    let mut functions = String::new();
    for operation in table.of(Language::Node) {
        names += &format!("(\"{}\", {}),\n", camel(&operation.name), operation.name);
        functions += &native_function(operation);
    }
    let code = format!(
        "type Operation = fn(&Store, &Arguments) -> Result<Value>;\n\n\
         /// The operations by the names of their methods.\n\
         pub const OPERATIONS: &[(&str, Operation)] = &[\n{names}];\n{functions}"
    );
    rust_file("The functions for the table of operations.", IMPORTS, &code)
}

fn native_function(operation: &Operation) -> String {
    let mut conversions = String::new();
    for argument in &operation.arguments {
        let name = name(argument);
        let field = argument.kind.node_field;
        let value = match argument.default_value() {
            Some(default) => {
                format!("get(\"{name}\").map_or(Ok({}), Field::{field})", default.rust)
            }
            None if argument.kind.rust.starts_with("Option<") => {
                format!("get(\"{name}\").map(Field::{field}).transpose()")
            }
            None => format!("required(\"{name}\")?.{field}()"),
        };
        conversions += &format!("let {} = args.{value}?;\n", argument.name);
    }
    format!(
        "\nfn {}(store: &Store, {}: &Arguments) -> Result<Value> {{
            {conversions}Ok(json!({}?{}))
        }}\n",
        operation.name,
        if conversions.is_empty() { "_" } else { "args" },
        operation.call(),
        // JSON would round a large number.
        if is_bigint(operation) { ".get().to_string()" } else { "" },
    )
}

fn is_bigint(operation: &Operation) -> bool {
    matches!(operation.response, Response::Value(value) if value.is_bigint())
}

fn name(argument: &Argument) -> String {
    camel(&argument.name_with_unit())
}

/// Returns the arguments that are parameters, and those that are fields of `options`: Python's
/// keywords, and durations, so that a call shows their unit.
fn parameters_and_options(operation: &Operation) -> (Vec<&Argument>, Vec<&Argument>) {
    operation.arguments.iter().partition(|given| !given.is_named && given.kind.unit.is_empty())
}

/// Returns the methods in JavaScript.
pub fn methods(table: &Table) -> String {
    table.of(Language::Node).map(method).collect::<String>() + "\n"
}

fn method(operation: &Operation) -> String {
    let method = camel(&operation.name);
    let (parameters, options) = parameters_and_options(operation);
    let mut parameters: Vec<_> = parameters.into_iter().map(name).collect();
    let mut body = String::new();
    if !options.is_empty() {
        parameters.push("options".to_owned());
        let names: Vec<_> = options.into_iter().map(name).collect();
        let target = format!("    const {{ {} }} =", names.join(", "));
        let checked = format!("checkOptions('{method}', options, fields('{}'));", names.join(" "));
        body = first_fitting([" ", "\n      "].map(|space| format!("{target}{space}{checked}\n")));
    }
    let fields: Vec<_> = operation.arguments.iter().map(field).collect();
    let statement = |arguments: String| statement(operation, &format!("'{method}'{arguments}"));
    if fields.is_empty() {
        body += &statement(String::new());
    } else {
        body += &first_fitting([
            statement(format!(", {{ {} }}", fields.join(", "))),
            statement(format!(", {{\n{}    }}", one_per_line(&fields, "      "))),
        ]);
    }
    let keyword = if operation.markers.blocking { "async " } else { "" };
    format!("\n  {keyword}{method}({}) {{\n{body}  }}\n", parameters.join(", "))
}

/// Returns the field with which an argument is passed to the native function.
fn field(argument: &Argument) -> String {
    let name = name(argument);
    let value = argument.kind.node.converted(&name);
    if value == name {
        return name;
    }
    if argument.default.is_some() {
        // The native function applies the default.
        return format!("{name}: {name} === undefined ? null : {value}");
    }
    format!("{name}: {value}")
}

/// Returns the statement that calls the native function.
fn statement(operation: &Operation, arguments: &str) -> String {
    let call = if operation.markers.blocking {
        format!("await this.#callAsync({arguments})")
    } else {
        format!("this.#call({arguments})")
    };
    match operation.response {
        Response::Nothing => format!("    {call};\n"),
        _ if is_bigint(operation) => format!("    return BigInt({call});\n"),
        _ => format!("    return {};\n", call.trim_start_matches("await ")),
    }
}

/// Returns the declarations of the methods in TypeScript.
pub fn declarations(table: &Table) -> String {
    table.of(Language::Node).map(|operation| comment(operation) + &signature(operation)).collect()
}

fn signature(operation: &Operation) -> String {
    let declared = |argument: &Argument| {
        let mark = if argument.default.is_some() { "?" } else { "" };
        format!("{}{mark}: {}", name(argument), argument.kind.node.kind)
    };
    let (parameters, options) = parameters_and_options(operation);
    let mut parameters: Vec<_> = parameters.into_iter().map(declared).collect();
    if !options.is_empty() {
        let mark = if options.iter().all(|field| field.default.is_some()) { "?" } else { "" };
        let fields: Vec<_> = options.into_iter().map(declared).collect();
        parameters.push(format!("options{mark}: {{ {} }}", fields.join("; ")));
    }
    let mut result = match &operation.response {
        Response::Nothing => "void".to_owned(),
        Response::Value(value) => value.node.to_owned(),
        Response::Json(json) => json.node(),
    };
    if operation.markers.blocking {
        result = format!("Promise<{result}>");
    }
    let method = camel(&operation.name);
    first_fitting([
        format!("  {method}({}): {result};\n", parameters.join(", ")),
        format!("  {method}(\n{}  ): {result};\n", one_per_line(&parameters, "    ")),
    ])
}

fn comment(operation: &Operation) -> String {
    const PREFIX: &str = "   * ";
    let documentation = &operation.documentation;
    let translated = |text: &String| {
        let link = |name: &str| format!("{{@link\0Store.{}}}", camel(name));
        with_camel_names(&with_methods(&operation.with_units(text), link))
    };
    let (parameters, options) = parameters_and_options(operation);
    let mut tags: Vec<_> = parameters.iter().map(|argument| parameter("", argument)).collect();
    tags.extend(options.iter().map(|argument| parameter("options.", argument)));
    tags.extend(documentation.returns.iter().map(|text| format!("@returns {text}")));
    tags.extend(documentation.errors.iter().map(failure));

    let mut text = paragraphs(documentation.paragraphs.iter().map(translated), PREFIX);
    if !tags.is_empty() {
        text += "   *\n";
        text.extend(tags.iter().map(|tag| wrapped(&translated(tag), PREFIX, PREFIX, "")));
    }
    // NUL has kept each link on one line.
    let text = text.replace('\0', " ");
    let block = format!("  /**\n{text}   */\n");
    match text.trim_end().strip_prefix(PREFIX).filter(|line| !line.contains('\n')) {
        Some(line) => first_fitting([format!("  /** {line} */\n"), block]),
        None => block,
    }
}

fn parameter(object: &str, argument: &Argument) -> String {
    let default = argument.default_value().map(|default| format!("Default: {}.", default.c));
    let text = sentences(&[&capitalized(&argument.about), &default.unwrap_or_default()]);
    format!("@param {object}{} {text}", name(argument))
}

fn failure(failure: &Failure) -> String {
    let code = |kind: &String| format!("`SPANLOG_{}`", snake(kind).to_uppercase());
    let codes: Vec<_> = failure.kinds.iter().map(code).collect();
    match codes.as_slice() {
        [] => format!("@throws {}", failure.text),
        [code] => format!("@throws {code} if {}", failure.text),
        [codes @ .., last] => format!("@throws {} or {last} if {}", codes.join(", "), failure.text),
    }
}
