//! The imports and exports of the classes of reports in the Python package. The lists have no
//! comments that mark them as generated, because the linter would move those.

use anyhow::{Context, Result};

use super::layout::one_per_line;
use crate::read;

const PACKAGE: &str = "bindings-python/python/spanlog/__init__.py";
const STUBS: &str = "bindings-python/python/spanlog/_spanlog.pyi";
const REPORTS: &str = "bindings-python/python/spanlog/reports.py";

const IMPORT: &str = "from .reports import (\n";
const EXPORT: &str = "__all__ = [\n";

/// Returns the names and the texts of the files. Requires: their other lines are up to date.
pub fn files() -> Result<Vec<(&'static str, String)>> {
    let reports = read(REPORTS)?;
    let class = |line: &str| Some(line.strip_prefix("class ")?.strip_suffix(':')?.to_owned());
    let literal = |line: &str| Some(line.strip_suffix(" = Literal[")?.to_owned());
    let classes: Vec<_> = reports.lines().filter_map(class).collect();
    let mut types: Vec<_> = reports.lines().filter_map(literal).chain(classes.clone()).collect();

    let stubs = with_list(&read(STUBS)?, IMPORT, &[])?;
    types.retain(|name| stubs.split(|c: char| !c.is_alphanumeric()).any(|word| word == name));
    let stubs = with_imports(&stubs, types)?;

    let package = with_imports(&read(PACKAGE)?, classes)?;
    let package = with_list(&package, EXPORT, &exports(&package))?;
    Ok(vec![(STUBS, stubs), (PACKAGE, package)])
}

/// Returns all names that the package imports, as sorted strings.
fn exports(package: &str) -> Vec<String> {
    let lines = package.lines().skip_while(|line| !line.starts_with("from . import "));
    let lines = lines.take_while(|line| !line.is_empty());
    let lists = lines.map(|line| line.split_once(" import ").map_or(line, |(_, names)| names));
    let names = lists.flat_map(|list| list.split([' ', ',', '(', ')']));
    let mut names: Vec<_> = names.filter(|name| !name.is_empty()).collect();
    names.sort_unstable();
    names.iter().map(|name| format!("\"{name}\"")).collect()
}

fn with_imports(text: &str, mut names: Vec<String>) -> Result<String> {
    names.sort_by_key(|name| name.to_lowercase());
    with_list(text, IMPORT, &names)
}

/// Replaces the items of the list that begins with the line `head`.
fn with_list(text: &str, head: &str, items: &[String]) -> Result<String> {
    let (before, rest) = text.split_once(head).with_context(|| format!("cannot find {head}"))?;
    let end = rest.find([')', ']']).context("a list has no end")?;
    Ok(format!("{before}{head}{}{}", one_per_line(items, "    "), &rest[end..]))
}
