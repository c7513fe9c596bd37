//! The faults that are known and not fixed, as `tests/known-faults.md` lists them.

const LIST: &str = include_str!("../known-faults.md");

/// Returns the name of each entry: the text in backticks with which it begins.
///
/// # Panics
/// If an entry has no name.
#[must_use]
pub fn names() -> Vec<&'static str> {
    let mut names = Vec::new();
    for entry in LIST.lines().filter_map(|line| line.strip_prefix("- ")) {
        let named = entry.strip_prefix('`').and_then(|rest| rest.split_once("`: "));
        let (name, _) = named.unwrap_or_else(|| panic!("a known fault has no name: {entry}"));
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
    assert!(names().contains(&name), "tests/known-faults.md does not list `{name}`");
    assert!(!is_right, "`{name}` is fixed: assert that, and remove it from tests/known-faults.md");
}
