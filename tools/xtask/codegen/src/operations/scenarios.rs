//! What the runners of `tests/scenarios` need in order to call an operation by its name.

use anyhow::Result;

use super::layout::{first_fitting, rust_file};
use super::table::{Argument, Language, Operation, Table};
use super::types::{Json, Response};

const IMPORTS: &str = "
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use spanlog::{Position, QueueOffset, Result, Store};

use super::values::{number, text};
";

/// Returns the field of a step's result that has the result of the operation. A report needs none.
fn result_field(operation: &Operation) -> Option<&str> {
    let is_object =
        matches!(operation.response, Response::Nothing | Response::Json(Json::Report(_)));
    (!is_object).then(|| operation.result_name())
}

/// Returns the signatures as JSON, for the tests of Python and Node.js.
pub fn signatures(table: &Table) -> String {
    let argument = |argument: &Argument| {
        format!(
            "\n    {{\"name\": \"{}\", \"field\": \"{}\", \"type\": \"{}\", \"default\": {}, \
             \"named\": {}}}",
            argument.name,
            argument.name_with_unit(),
            argument.kind.rust,
            argument.default.is_some(),
            argument.is_named,
        )
    };
    let signature = |operation: &Operation| {
        let result = result_field(operation).map_or("null".into(), |name| format!("\"{name}\""));
        let arguments: Vec<_> = operation.arguments.iter().map(argument).collect();
        let arguments = arguments.join(",");
        format!("  \"{}\": {{\"result\": {result}, \"arguments\": [{arguments}]}}", operation.name)
    };
    let signatures: Vec<_> = table.operations.iter().map(signature).collect();
    format!("{{\n{}\n}}\n", signatures.join(",\n"))
}

/// Returns the Rust file with a function for each operation.
pub fn rust_steps(table: &Table) -> Result<String> {
    let mut names = String::new();
    let mut functions = String::new();
    for operation in &table.operations {
        names += &format!("(\"{0}\", {0}),\n", operation.name);
        functions += &rust_step(operation);
    }
    let code = format!(
        "/// Performs a step. Paths are relative to a folder.\n\
         type Operation = fn(&Store, &Value, &Path) -> Result<Value>;\n\n\
         /// The operations by their names.\n\
         pub const OPERATIONS: &[(&str, Operation)] = &[\n{names}];\n{functions}"
    );
    rust_file("The steps for the table of operations.", IMPORTS, &code)
}

fn rust_step(operation: &Operation) -> String {
    let mut conversions = String::new();
    for argument in &operation.arguments {
        let field = argument.name_with_unit();
        let mut value = argument.kind.rust_step.replace('$', &field);
        if let Some(default) = argument.default_value() {
            let default = &default.rust;
            value = format!("if step[\"{field}\"].is_null() {{ {default} }} else {{ {value} }}");
        }
        conversions += &format!("let {} = {value};\n", argument.name);
    }
    let call = operation.call();
    let result = match result_field(operation) {
        Some(field) => format!("{{ \"{field}\": response }}"),
        None => "response".to_owned(),
    };
    format!(
        "\nfn {}(store: &Store, {}: &Value, {}: &Path) -> Result<Value> {{
            {conversions}{call}.map(|response| json!({result}))
        }}\n",
        operation.name,
        if conversions.is_empty() { "_" } else { "step" },
        if conversions.contains("folder.") { "folder" } else { "_" },
    )
}

/// Returns a statement in C for each operation.
pub fn c_steps(table: &Table) -> String {
    table.of(Language::C).map(c_step).collect()
}

fn c_step(operation: &Operation) -> String {
    let mut arguments = vec!["store".to_owned()];
    for argument in &operation.arguments {
        let field = argument.name_with_unit();
        let value = argument.kind.c_step.replace('$', &field);
        arguments.push(match argument.default_value() {
            Some(default) => format!("field(step, \"{field}\") ? {value} : {}", default.c),
            None => value,
        });
    }
    let field = operation.result_name();
    let report = "spanlog_report *out = NULL".to_owned();
    let out = match operation.response {
        Response::Nothing => None,
        Response::Value(value) => {
            let put = if value.c == "bool" { "cJSON_AddBoolToObject" } else { "put_number" };
            Some((format!("{} out = 0", value.c), put))
        }
        Response::Json(Json::Report(_)) => Some((report, "put_named_report")),
        Response::Json(_) => Some((report, "put_json")),
    };
    arguments.extend(out.iter().map(|_| "&out".to_owned()));
    arguments.push("error".to_owned());
    let name = &operation.name;
    let call = |target: &str| {
        let head = format!("        {target} spanlog_store_{name}(");
        let space = "\n            ";
        first_fitting([
            format!("{head}{});\n", arguments.join(", ")),
            format!("{head}{space}{});\n", arguments.join(&format!(",{space}"))),
        ])
    };
    let body = match out {
        None => call("return"),
        Some((variable, put)) => [
            format!("        {variable};\n"),
            call("status ="),
            format!("        if (status >= 0) {put}(result, \"{field}\", out);\n"),
            "        return status;\n".to_owned(),
        ]
        .concat(),
    };
    format!("    if (IS(\"{name}\")) {{\n{body}    }}\n")
}
