//! Generates a C program that calls every function of the header with invalid arguments.

use std::collections::BTreeSet;
use std::fmt::Write as _;

/// A function of the header.
pub struct Function {
    pub name: String,
    pub returns: String,
    pub parameters: Vec<Parameter>,
}

pub struct Parameter {
    pub kind: String,
    pub name: String,
}

fn without_comments(text: &str) -> String {
    let mut code = String::new();
    let mut rest = text;
    while let Some((before, comment)) = rest.split_once("/*") {
        code += before;
        rest = comment.split_once("*/").map_or("", |(_, after)| after);
    }
    code + rest
}

fn with_single_spaces(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Parses a type followed by a name.
fn parameter(text: &str) -> Option<Parameter> {
    let text = with_single_spaces(text);
    let at = text.rfind([' ', '*'])? + 1;
    let (kind, name) = text.split_at(at);
    Some(Parameter { kind: kind.trim().to_owned(), name: name.to_owned() })
}

/// Returns the functions of a header in order.
pub fn functions(header: &str) -> Vec<Function> {
    let (_, code) = header.split_once("extern \"C\" {").expect("declarations of C functions");
    let code = without_comments(code);
    let mut found = Vec::new();
    for declaration in code.split("SPANLOG_API").skip(1) {
        let declaration = declaration.split(';').next().expect("a declaration");
        let (head, tail) = declaration.split_once('(').expect("parameters");
        let head = parameter(&head.replace("SPANLOG_MUST_USE", "")).expect("a name");
        let tail = tail.trim_end().trim_end_matches(')');
        let parameters = tail.split(',').filter_map(parameter).collect();
        found.push(Function { name: head.name, returns: head.kind, parameters });
    }
    assert!(found.len() > 30, "only {} functions found", found.len());
    found
}

/// The types of handles.
const HANDLES: [&str; 11] = [
    "store",
    "batch",
    "report",
    "error",
    "watch",
    "verification",
    "cursor",
    "delivery",
    "queue",
    "reader",
    "records",
];

/// Returns the type of handle that a function takes as its first argument.
fn handle(function: &Function) -> Option<&'static str> {
    let kind = function.parameters.first()?.kind.replace("const ", "");
    HANDLES.into_iter().find(|handle| kind == format!("spanlog_{handle} *"))
}

/// Returns true if the function frees a handle. Then it accepts NULL.
fn frees_handle(function: &Function) -> bool {
    function.name.ends_with("_free") || function.name.ends_with("_close")
}

/// Returns an argument of the right type. Adds the variable that it needs to `variables`.
fn valid(parameter: &Parameter, variables: &mut BTreeSet<String>) -> String {
    let kind = parameter.kind.replace("const ", "").replace(" const", "");
    match kind.trim_end_matches([' ', '*']) {
        "spanlog_error" => "&error".into(),
        "char" if kind.matches('*').count() == 2 => "(const char *const[]){NULL}".into(),
        "char" => "\"t\"".into(),
        "void" => "buffer".into(),
        base if kind.ends_with('*') => {
            let variable = format!("{}_{}", base, kind.matches('*').count());
            variables.insert(variable.clone());
            format!("&{variable}")
        }
        _ => "1".into(),
    }
}

/// Returns NULL or 0, or the variable for the error object.
fn null(parameter: &Parameter) -> &'static str {
    match (parameter.kind.as_str(), parameter.kind.ends_with('*')) {
        ("spanlog_error **", _) => "&error",
        (_, true) => "NULL",
        _ => "0",
    }
}

/// Calls a function and checks its status.
fn call(function: &Function, arguments: &[String], expected: &str) -> String {
    let call = format!("{}({})", function.name, arguments.join(", "));
    match function.returns.as_str() {
        "void" => format!("    {call};\n"),
        "spanlog_status" if function.parameters.iter().any(|p| p.kind == "spanlog_error **") => {
            format!("    check(\"{}\", {call}, {expected});\n", function.name)
        }
        _ => format!("    (void){call};\n"),
    }
}

/// Calls a function with `first` as its handle, and either valid arguments or NULL and 0 for the
/// rest.
fn call_with(
    function: &Function,
    first: Option<&str>,
    is_valid: bool,
    expected: &str,
    variables: &mut BTreeSet<String>,
) -> String {
    let rest = function.parameters.iter().skip(usize::from(first.is_some()));
    let arguments =
        rest.map(
            |parameter| {
                if is_valid { valid(parameter, variables) } else { null(parameter).to_owned() }
            },
        );
    let first = first.map(str::to_owned);
    call(function, &first.into_iter().chain(arguments).collect::<Vec<_>>(), expected)
}

/// Returns the program.
pub fn program(header: &str) -> String {
    let mut variables = BTreeSet::new();
    let mut null = String::new();
    let mut freed = String::new();
    let mut wrong = String::new();
    let mut valid = String::new();
    for function in functions(header) {
        let frees = frees_handle(&function);
        let status = if frees { "SPANLOG_STATUS_OK" } else { "ANY_ERROR" };
        null += &call_with(&function, None, false, status, &mut variables);
        let Some(handle) = handle(&function) else { continue };
        let argument = format!("freed.{handle}");
        let status = "SPANLOG_STATUS_CLOSED";
        freed += &call_with(&function, Some(&argument), true, status, &mut variables);
        let other = if handle == "store" { "batch" } else { "store" };
        let argument = format!("(void *)handles.{other}");
        let status = "SPANLOG_STATUS_INVALID";
        wrong += &call_with(&function, Some(&argument), true, status, &mut variables);
        if !frees {
            let argument = format!("handles.{handle}");
            valid += &call_with(&function, Some(&argument), false, "ANY_STATUS", &mut variables);
        }
    }
    let mut declared = String::new();
    for variable in &variables {
        let (kind, stars) = variable.rsplit_once('_').expect("a type and its number of stars");
        let is_sized = header.contains(&format!("SPANLOG_SIZED({kind})"));
        match (stars, is_sized) {
            ("1", true) => {
                writeln!(declared, "static {kind} {variable} = {}_INIT;", kind.to_uppercase())
            }
            ("1", false) => writeln!(declared, "static {kind} {variable};"),
            (_, _) => writeln!(declared, "static {kind} *{variable};"),
        }
        .expect("writing to a string succeeds");
    }
    include_str!("every_call.c.in")
        .replace("@variables@", &declared)
        .replace("@null@", &null)
        .replace("@freed@", &freed)
        .replace("@wrong@", &wrong)
        .replace("@valid@", &valid)
}
