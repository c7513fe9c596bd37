//! The methods of the Python class `Store`, with their docstrings and stubs.

use std::collections::BTreeSet;

use anyhow::Result;

use super::documentation::{Failure, capitalized, with_methods};
use super::layout::{binding, first_fitting, one_per_line, paragraphs, rust_file, sentences};
use super::table::{Argument, Language, Operation, Table};
use super::types::{Json, Response};
use crate::generated::wrapped;

const IMPORTS: &str = "
use std::path::PathBuf;

use pyo3::prelude::*;
use spanlog::{Position, QueueOffset};

use crate::options::parse_choice;
use crate::reports;
use crate::store::Store;
use crate::time::duration;
";

/// Returns the Rust file with the compiled methods.
pub fn methods(table: &Table) -> Result<String> {
    let methods: Vec<_> = table.of(Language::Python).map(method).collect();
    let arguments = table.of(Language::Python).flat_map(|operation| &operation.arguments);
    let names: BTreeSet<_> = arguments.map(|argument| &*argument.name).collect();
    let names = wrapped(&Vec::from_iter(names).join(" "), "        ", "        ", "");
    let code = format!(
        "mod arguments {{\n    crate::arguments::arguments! {{\n{names}    }}\n}}\n\n\
         #[pymethods]\nimpl Store {{\n{}}}\n",
        methods.join("\n")
    );
    rust_file("The methods of `Store` for the table of operations.", IMPORTS, &code)
}

fn method(operation: &Operation) -> String {
    let mut parameters = String::new();
    let mut conversions = String::new();
    for Argument { name, kind, .. } in &operation.arguments {
        let attribute = format!("#[pyo3(from_py_with = arguments::{name})]");
        parameters += &format!("{attribute} {name}: {}, ", kind.python.kind);
        conversions += &binding(name, &kind.python.converted(name));
    }
    let is_brief = operation.markers.brief;
    let call = if is_brief {
        format!("self.handle.call_briefly(|store| {})", operation.call())
    } else {
        format!("self.detached(py, |store| {})", operation.call())
    };
    let (head, result, body) = match operation.response {
        Response::Nothing if is_brief => ("(&self,", "()", call),
        Response::Nothing => ("(&self, py: Python<'_>,", "()", call),
        _ => {
            let body = format!("reports::report(py, &{call}?)");
            ("<'py>(&self, py: Python<'py>,", "Bound<'py, PyAny>", body)
        }
    };
    format!(
        "{}{}fn {}{head} {parameters}) -> PyResult<{result}> {{\n{conversions}{body}\n}}\n",
        docstring(operation),
        signature(operation),
        operation.name,
    )
}

/// Returns the attribute that defines defaults and keywords, if there are any.
fn signature(operation: &Operation) -> String {
    if operation.arguments.iter().all(|argument| argument.default.is_none()) {
        return String::new();
    }
    let parameters = parameters(operation, |Argument { name, default, .. }| match default {
        // These are Rust expressions, of the types that Python passes.
        Some(default) if default.rust.parse::<bool>().is_ok() => format!("{name}={}", default.rust),
        Some(default) => format!("{name}={}", default.python),
        None => name.clone(),
    });
    let text = format!("#[pyo3(signature = ({}))]", parameters.join(", "));
    wrapped(&text, "    ", "        ", "")
}

/// Returns a parameter for each argument, and `*` before the keywords.
fn parameters(operation: &Operation, parameter: impl Fn(&Argument) -> String) -> Vec<String> {
    let mut parameters: Vec<_> = operation.arguments.iter().map(parameter).collect();
    if let Some(at) = operation.arguments.iter().position(|argument| argument.is_named) {
        parameters.insert(at, "*".to_owned());
    }
    parameters
}

fn docstring(operation: &Operation) -> String {
    let documentation = &operation.documentation;
    let mut comment =
        paragraphs(documentation.paragraphs.iter().map(|text| translated(text)), "    /// ");
    let closed = "ClosedError: The store was closed.".to_owned();
    let sections: [(_, Vec<_>); 3] = [
        ("Args", operation.arguments.iter().map(argument).collect()),
        ("Returns", result(operation).into_iter().collect()),
        ("Raises", documentation.errors.iter().map(failure).chain([closed]).collect()),
    ];
    for (title, items) in sections.iter().filter(|(_, items)| !items.is_empty()) {
        comment += &format!("    ///\n    /// {title}:\n");
        for item in items {
            comment += &wrapped(&translated(item), "    ///     ", "    ///         ", "");
        }
    }
    comment
}

fn translated(text: &str) -> String {
    with_methods(text, str::to_owned).replace("`true`", "True").replace("`false`", "False")
}

fn argument(argument: &Argument) -> String {
    let about = capitalized(&argument.about);
    let default = argument.default.as_ref().map(|default| format!("Default: {}.", default.python));
    let text = sentences(&[&about, argument.kind.python.note, &default.unwrap_or_default()]);
    format!("{}: {text}", argument.name)
}

fn result(operation: &Operation) -> Option<String> {
    let kind = match &operation.response {
        Response::Nothing => return None,
        Response::Value(_) => String::new(),
        Response::Json(Json::List(element)) => format!("A list of {}.", element.stub()),
        Response::Json(json) => format!("{}.", json.stub()),
    };
    Some(sentences(&[&kind, operation.documentation.returns.as_deref().unwrap_or_default()]))
}

fn failure(failure: &Failure) -> String {
    let class = |kind: &String| format!("{}Error", if kind == "Io" { "Storage" } else { kind });
    let classes: Vec<_> = failure.kinds.iter().map(class).collect();
    let classes = if classes.is_empty() { "SpanlogError".into() } else { classes.join(", ") };
    format!("{classes}: {}", capitalized(&failure.text))
}

/// Returns the stubs of the methods.
pub fn stubs(table: &Table) -> String {
    table.of(Language::Python).map(stub).collect()
}

/// Returns a stub in the layout that `ruff format` selects.
fn stub(operation: &Operation) -> String {
    let mut parameters = parameters(operation, |Argument { name, kind, default, .. }| {
        let default = default.as_ref().map(|default| format!(" = {}", default.python));
        format!("{name}: {}{}", kind.stub, default.unwrap_or_default())
    });
    parameters.insert(0, "self".to_owned());
    let result = match &operation.response {
        Response::Nothing => "None".to_owned(),
        Response::Value(value) => value.stub.to_owned(),
        Response::Json(json) => json.stub(),
    };
    let head = format!("    def {}(", operation.name);
    let tail = format!(") -> {result}: ...\n");
    first_fitting([
        format!("{head}{}{tail}", parameters.join(", ")),
        format!("{head}\n        {}\n    {tail}", parameters.join(", ")),
        format!("{head}\n{}    {tail}", one_per_line(&parameters, "        ")),
    ])
}
