//! Checks that the documents and the simulation have the same guarantees.

use spanlog_tests::simulation::Guarantee;

use crate::source::{read, texts};

const DOCUMENT: &str = "docs/reference/guarantees.md";

/// Returns the numbers of the list of guarantees.
fn promised(document: &str) -> Vec<u32> {
    let items = document.lines().filter(|line| line.starts_with(|c| c != ' '));
    let items = items.filter_map(|line| line.split_once(" **"));
    items.map(|(marker, _)| marker.trim_end_matches('.').parse().unwrap_or(0)).collect()
}

/// Returns the guarantees that lack a row of checks, or whose row names an unknown function.
fn unchecked(document: &str) -> Vec<Guarantee> {
    let code: String = texts(&["tests/src/simulation"]).into_iter().map(|(_, text)| text).collect();
    let exists = |name: &str| code.contains(&format!("fn {}(", name.trim().trim_matches('`')));
    let is_checked = |guarantee: Guarantee| {
        let start = format!("| {} | `{guarantee:?}` |", guarantee as u32);
        let rest = document.lines().find_map(|line| line.strip_prefix(&start));
        rest.and_then(|rest| rest.split_once('|')).is_some_and(|row| row.0.split(',').all(exists))
    };
    Guarantee::ALL.iter().copied().filter(|&guarantee| !is_checked(guarantee)).collect()
}

#[test]
fn each_guarantee_has_a_number_and_a_check() {
    let numbers: Vec<_> = Guarantee::ALL.iter().map(|&guarantee| guarantee as u32).collect();
    assert_eq!(promised(&read(DOCUMENT)), numbers);
    assert_eq!(unchecked(&read(DOCUMENT)), []);
}

#[test]
fn a_guarantee_without_a_number_or_a_check_is_detected() {
    assert_eq!(promised("# Guarantees\n1. **Fast.**\n   And **safe**.\n- **New.**"), [1, 0]);
    assert_eq!(unchecked(&read(DOCUMENT).replace("`check_held`", "`none`")), [Guarantee::Held]);
}
