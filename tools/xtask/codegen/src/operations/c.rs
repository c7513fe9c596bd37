//! The functions of the C interface. The header is then generated from them.

use anyhow::Result;

use super::documentation::{Failure, continued, with_methods};
use super::layout::{binding, paragraphs, rust_file, sentences};
use super::table::{Argument, Language, Operation, Table};
use super::types::{Json, Response};
use crate::generated::{snake, wrapped};

/// The generated file.
pub const FILE: &str = "ffi/src/operations.rs";

const IMPORTS: &str = "
use std::ffi::c_char;
use std::time::Duration;

use spanlog_core::{Position, QueueOffset};

use crate::error::spanlog_error;
use crate::guard::call;
use crate::input::{In, optional_duration, optional_u32, required_choice};
use crate::options::{JOB_STATES, ROLES};
use crate::output::Out;
use crate::report::{spanlog_report, write};
use crate::status::spanlog_status;
use crate::store::{spanlog_store, store};
";

/// Returns the text of [`FILE`].
pub fn functions(table: &Table) -> Result<String> {
    let functions: Vec<_> = table.of(Language::C).map(function).collect();
    rust_file("The functions for the table of operations.", IMPORTS, &functions.join("\n"))
}

fn function(operation: &Operation) -> String {
    let mut parameters = String::new();
    let mut conversions = String::new();
    for argument in &operation.arguments {
        let name = argument.name_with_unit();
        parameters += &format!("{name}: {}, ", argument.kind.c.kind);
        conversions += &binding(&argument.name, &argument.kind.c.converted(&name));
    }
    let out = result_name(operation);
    let call = call(operation);
    let (result, body) = match operation.response {
        Response::Nothing => (String::new(), conversions + &call),
        Response::Value(value) => {
            let get = if value.is_bigint() { ".get()" } else { "" };
            let body = format!("{conversions}{out}.write({call}?{get});\nOk(())");
            (format!("{out}: Out<'_, {}>, ", value.ffi), body)
        }
        _ => {
            let check = format!("let {out} = {out}.required(\"{out}\")?;\n");
            let body = format!("{check}{conversions}write({out}, &{call}?)");
            (format!("{out}: Out<'_, *mut spanlog_report>, "), body)
        }
    };
    format!(
        "{}{}#[unsafe(no_mangle)]
        pub extern \"C\" fn spanlog_store_{}(
            store: *mut spanlog_store, {parameters}{result}error: Out<'_, *mut spanlog_error>,
        ) -> spanlog_status {{
            call(error, || {{
                let open = self::store(store)?;
                {body}
            }})
        }}\n",
        comment(operation),
        if operation.markers.must_use { "#[must_use]\n" } else { "" },
        operation.name,
    )
}

/// Returns the call of the core. A panic poisons the handle if the operation changes the store, as
/// those do that block or have no result.
fn call(operation: &Operation) -> String {
    if operation.markers.blocking || matches!(operation.response, Response::Nothing) {
        format!("open.change(|store| {})", operation.call())
    } else {
        operation.call().replacen("store", "open.store()", 1)
    }
}

fn result_name(operation: &Operation) -> &str {
    match &operation.response {
        Response::Json(Json::List(element)) if matches!(**element, Json::Text) => {
            operation.result_name()
        }
        Response::Json(_) => "report",
        _ => operation.result_name(),
    }
}

fn comment(operation: &Operation) -> String {
    let documentation = &operation.documentation;
    let texts = documentation.paragraphs.iter().map(|text| translated(text, operation));
    let mut comment = paragraphs(texts, "/// ");
    let arguments = operation.arguments.iter().map(argument).chain(result(operation));
    let errors = documentation.errors.iter().map(failure);
    let lists: [(_, Vec<_>); 2] =
        [("Arguments", arguments.collect()), ("Errors", errors.collect())];
    for (title, items) in lists.iter().filter(|(_, items)| !items.is_empty()) {
        comment += &format!("///\n/// {title}:\n");
        for item in items {
            comment += &wrapped(&translated(item, operation), "/// - ", "///   ", "");
        }
    }
    comment
}

fn argument(argument: &Argument) -> String {
    format!("`{}`: {}", argument.name, sentences(&[&argument.about, argument.kind.c.note]))
}

fn result(operation: &Operation) -> Option<String> {
    let returns = operation.documentation.returns.as_deref();
    let about = continued(returns.unwrap_or("the result."));
    let note = match &operation.response {
        Response::Nothing => return None,
        Response::Value(_) => "Can be NULL.".to_owned(),
        Response::Json(json) => format!("Its JSON text is {}.", json.description()),
    };
    Some(format!("`{}`: receives {about} {note}", result_name(operation)))
}

fn failure(failure: &Failure) -> String {
    if failure.kinds.is_empty() {
        return failure.text.clone();
    }
    let status = |kind: &String| format!("SPANLOG_STATUS_{}", snake(kind).to_uppercase());
    let statuses: Vec<_> = failure.kinds.iter().map(status).collect();
    format!("{}: {}", statuses.join(", "), failure.text)
}

fn translated(text: &str, operation: &Operation) -> String {
    with_methods(&operation.with_units(text), |name| format!("spanlog_store_{name}()"))
}
