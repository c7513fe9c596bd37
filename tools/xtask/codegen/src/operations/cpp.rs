//! The methods of the C++ class `Store`, which call the C functions.

use super::documentation::{continued, with_methods};
use super::layout::aligned;
use super::table::{Argument, Language, Operation, Table};
use super::types::Response;
use crate::generated::wrapped;

/// Returns the methods.
pub fn methods(table: &Table) -> String {
    table.of(Language::C).map(method).collect()
}

fn method(operation: &Operation) -> String {
    let name = &operation.name;
    let parameters: Vec<_> = operation.arguments.iter().map(parameter).collect();
    let signature = |result| aligned(&format!("    {result} {name}("), &parameters, ") {");
    let code = match operation.response {
        Response::Nothing => signature("void") + &call(operation, "call([&](auto error)", None),
        Response::Value(value) => {
            let kind = if value.c == "bool" { "bool".into() } else { format!("std::{}", value.c) };
            let out = operation.result_name();
            let call = call(operation, "call([&](auto error)", Some(&format!("&{out}")));
            format!("{}        {kind} {out}{{}};\n{call}        return {out};\n", signature(&kind))
        }
        _ => {
            let lambda = "return detail::report([&](auto report, auto error)";
            signature("std::string") + &call(operation, lambda, Some("report"))
        }
    };
    format!("{}{code}    }}\n", comment(operation))
}

fn parameter(argument: &Argument) -> String {
    let kind = argument.kind.cpp.kind;
    let space = if kind.ends_with(['&', '*']) { "" } else { " " };
    let default = match &argument.default {
        Some(_) if kind.starts_with("std::optional") => " = std::nullopt".to_owned(),
        Some(default) => format!(" = {}", default.cpp),
        None => String::new(),
    };
    format!("{kind}{space}{}{default}", argument.name)
}

/// Returns the statement that calls the C function in a lambda expression.
fn call(operation: &Operation, lambda: &str, out: Option<&str>) -> String {
    let mut arguments = vec!["store_.get()".to_owned()];
    for argument in &operation.arguments {
        arguments.push(argument.kind.cpp.converted(&argument.name));
    }
    arguments.extend(out.map(str::to_owned));
    arguments.push("error".to_owned());
    let head = format!("            return spanlog_store_{}(", operation.name);
    format!("        {lambda} {{\n{}        }});\n", aligned(&head, &arguments, ");"))
}

/// Returns the first paragraph. The C function has the details.
fn comment(operation: &Operation) -> String {
    let documentation = &operation.documentation;
    let summary = with_methods(&documentation.paragraphs[0], |name| format!("{name}()"));
    let result = match (&operation.response, &documentation.returns) {
        (Response::Nothing, _) => String::new(),
        (Response::Value(_), _) if summary.starts_with("Returns") => String::new(),
        (Response::Value(_), Some(returns)) => {
            format!(" Returns {}", continued(returns))
        }
        _ => " The result is JSON text.".to_owned(),
    };
    let text = format!("{summary}{result} See spanlog_store_{}().", operation.name);
    wrapped(&text, "    /// ", "    /// ", "")
}
