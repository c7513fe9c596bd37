//! Checks that each known fault and each limit has a test that shows it.

use spanlog_tests::known_faults::names;

use crate::source::texts;

/// Returns those of `names` that no test mentions. The simulation does not count: no fixed seed
/// is certain to reach a fault.
fn without_test<'a>(names: &[&'a str]) -> Vec<&'a str> {
    let files = texts(&["tests/tests/engine", "tests/tests/process"]);
    let is_used = |name: &str| files.iter().any(|(_, text)| text.contains(&format!("\"{name}\"")));
    names.iter().copied().filter(|name| !is_used(name)).collect()
}

#[test]
fn each_known_fault_has_a_test() {
    assert_eq!(without_test(&names()), [""; 0]);
}

#[test]
fn a_known_fault_without_a_test_is_detected() {
    assert_eq!(without_test(&["no-test-shows-this"]), ["no-test-shows-this"]);
}
