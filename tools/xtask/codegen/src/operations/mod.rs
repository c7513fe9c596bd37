//! Generates the functions of all languages from the table of operations in the core.
//!
//! `table.rs` and `documentation.rs` parse the rows, and `types.rs` translates their types. Each
//! other file writes one language.

mod c;
mod cpp;
mod documentation;
mod layout;
mod markdown;
mod node;
mod python;
mod python_names;
mod scenarios;
mod table;
mod types;

use anyhow::Result;

pub use c::FILE as C_FILE;
pub use python_names::files as python_names;
pub use table::{Language, Table};

/// Returns the names and the texts of the files that are generated completely.
pub fn files(table: &Table) -> Result<Vec<(&'static str, String)>> {
    Ok(vec![
        (C_FILE, c::functions(table)?),
        ("bindings-python/src/operations.rs", python::methods(table)?),
        ("bindings-node/src/operations.rs", node::native_functions(table)?),
        ("tests/tests/process/scenarios/operations.rs", scenarios::rust_steps(table)?),
        ("tests/scenarios/table/operations.json", scenarios::signatures(table)),
    ])
}

/// Returns the generated lines for a comment such as `Generated from the operations (C++):`.
pub fn generate(comment: &str, table: &Table) -> Option<String> {
    let (_, form) = comment.split_once("the operations (")?;
    let (form, _) = form.split_once(')')?;
    Some(match form {
        "C++" => cpp::methods(table),
        "stubs" => python::stubs(table),
        "methods" => node::methods(table),
        "declarations" => node::declarations(table),
        "markdown" => markdown::rows(table),
        "steps" => scenarios::c_steps(table),
        _ => return None,
    })
}
