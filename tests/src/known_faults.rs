//! The faults that are known and not fixed, as `tests/known-faults.md` lists them, and the limits
//! in `docs/reference/limits.md`, which no change of spanlog can remove.

const FAULTS: &str = include_str!("../known-faults.md");
const LIMITS: &str = include_str!("../../docs/reference/limits.md");

/// Returns the name of each entry of both lists.
#[must_use]
pub fn names() -> Vec<&'static str> {
    [names_in(FAULTS), names_in(LIMITS)].concat()
}

/// Returns the text in backticks with which each entry begins.
fn names_in(list: &'static str) -> Vec<&'static str> {
    let mut names = Vec::new();
    for entry in list.lines().filter_map(|line| line.strip_prefix("- ")) {
        let named = entry.strip_prefix('`').and_then(|rest| rest.split_once("`: "));
        let (name, _) = named.unwrap_or_else(|| panic!("an entry has no name: {entry}"));
        names.push(name);
    }
    names
}

/// Stands for `assert!(is_right)` where the fault `name` makes that fail. All other assertions of
/// the test remain, so an entry excuses only one symptom.
///
/// # Panics
/// If the fault is not listed, or no longer occurs.
#[track_caller]
pub fn known_fault(name: &str, is_right: bool) {
    assert!(names_in(FAULTS).contains(&name), "tests/known-faults.md does not list `{name}`");
    assert!(!is_right, "`{name}` is fixed: assert that, and remove it from tests/known-faults.md");
}

/// Like [`known_fault`], for a limit.
///
/// # Panics
/// If the limit is not listed, or no longer applies.
#[track_caller]
pub fn known_limit(name: &str, is_right: bool) {
    assert!(names_in(LIMITS).contains(&name), "docs/reference/limits.md does not list `{name}`");
    assert!(!is_right, "`{name}` is gone: assert that, and remove it from the limits");
}
