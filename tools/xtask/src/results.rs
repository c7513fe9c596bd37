//! The results of tests, and the verdict on a run.

use std::cmp::Reverse;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use roxmltree::{Document, Node};

/// The tests that may be skipped in continuous integration.
const EXPECTED_SKIPS: &str = include_str!("../../../tests/expected-skips.txt");

/// A Rust test cannot skip itself. It prints a line with this prefix and returns.
const SKIP_PREFIX: &str = "skipped: ";

const SLOWEST_COUNT: usize = 5;

/// The summary repeats this much of each failure, because a service may keep only the end of a log.
pub const REASON_LINES: usize = 20;

#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    Passed,
    /// Contains what the runner says about it, which may be nothing.
    Failed(String),
    /// Contains the reason.
    Skipped(String),
}

#[derive(Clone, Debug)]
pub struct TestResult {
    pub name: String,
    pub outcome: Outcome,
    pub duration: Duration,
}

impl TestResult {
    pub fn has_failed(&self) -> bool {
        matches!(self.outcome, Outcome::Failed(_))
    }
}

/// Parses the JUnit XML of cargo-nextest, pytest or Node.js.
pub fn from_junit(xml: &str) -> Result<Vec<TestResult>> {
    // Node.js copies the output of tests without escaping it, and XML forbids these characters.
    let xml = xml.replace(|c: char| c.is_control() && !c.is_whitespace(), "");
    let document = Document::parse(&xml)?;
    let cases = document.descendants().filter(|node| node.has_tag_name("testcase"));
    Ok(cases.map(from_test_case).collect())
}

fn from_test_case(case: Node) -> TestResult {
    let name = case.attribute("name").unwrap_or_default();
    let name = match case.attribute("classname") {
        // Node.js gives all tests this class.
        None | Some("test") => name.to_owned(),
        Some(class) => format!("{class} {name}"),
    };
    let seconds = case.attribute("time").and_then(|time| time.parse().ok());
    let duration = Duration::from_secs_f64(seconds.unwrap_or_default());
    TestResult { name, outcome: outcome(case), duration }
}

fn outcome(case: Node) -> Outcome {
    let child = |name: &str| case.children().find(|node| node.has_tag_name(name));
    if let Some(failure) = child("failure").or_else(|| child("error")) {
        return Outcome::Failed(failure.text().unwrap_or_default().to_owned());
    }
    if let Some(skipped) = child("skipped") {
        return Outcome::Skipped(skipped.attribute("message").unwrap_or_default().to_owned());
    }
    let lines = case.children().filter_map(|node| node.text()).flat_map(str::lines);
    // With a single thread, the output continues the line "test NAME ... ".
    let mut lines = lines.map(|line| line.split_once(" ... ").map_or(line, |(_, output)| output));
    match lines.find_map(|line| line.strip_prefix(SKIP_PREFIX)) {
        Some(reason) => Outcome::Skipped(reason.to_owned()),
        None => Outcome::Passed,
    }
}

/// Returns "N passed, N failed, N skipped".
pub fn totals(tests: &[TestResult]) -> String {
    let passed = tests.iter().filter(|test| test.outcome == Outcome::Passed).count();
    let failed = tests.iter().filter(|test| test.has_failed()).count();
    format!("{passed} passed, {failed} failed, {} skipped", tests.len() - passed - failed)
}

fn is_expected_skip(test: &TestResult) -> bool {
    EXPECTED_SKIPS.lines().any(|line| line == test.name)
}

/// Turns the skips that are not in `tests/expected-skips.txt` into failures.
pub fn fail_unexpected_skips(tests: &mut [TestResult]) {
    for test in tests {
        if let Outcome::Skipped(reason) = &test.outcome
            && !is_expected_skip(test)
        {
            let text = format!("skipped ({reason}), but not in tests/expected-skips.txt");
            test.outcome = Outcome::Failed(text);
        }
    }
}

/// Prints the slowest, failed and unexpectedly skipped tests, and the totals as the last line.
pub fn summarize(mut tests: Vec<TestResult>) -> ExitCode {
    tests.sort_by_key(|test| Reverse(test.duration));
    println!("\nslowest tests:");
    for test in tests.iter().take(SLOWEST_COUNT) {
        println!("{:7.1} s  {}", test.duration.as_secs_f64(), test.name);
    }
    println!();
    tests.sort_by(|a, b| a.name.cmp(&b.name));
    let mut code = ExitCode::SUCCESS;
    for test in &tests {
        match &test.outcome {
            Outcome::Failed(reason) => {
                println!("FAILED: {}", test.name);
                for line in reason.lines().take(REASON_LINES) {
                    println!("    {line:.200}");
                }
                code = ExitCode::FAILURE;
            }
            Outcome::Skipped(reason) if !is_expected_skip(test) => {
                println!("{SKIP_PREFIX}{}: {reason}", test.name);
            }
            Outcome::Skipped(_) | Outcome::Passed => {}
        }
    }
    println!("{}", totals(&tests));
    code
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_forms_of_failures_and_skips_are_recognized() {
        let xml = "<testsuites><testsuite>
            <testcase classname='a' name='b' time='1.5'><system-out>not skipped: </system-out>
            </testcase>
            <testcase name='c'><failure>\u{1b}[31mlate</failure></testcase>
            <testcase name='d'><error/></testcase>
            <testcase name='e'><skipped message='no Docker'/></testcase>
            <testcase name='f'><system-out>one\nskipped: no root\n</system-out></testcase>
            <testcase name='g'><system-out>test g ... skipped: no root</system-out></testcase>
            </testsuite></testsuites>";
        let tests = from_junit(xml).unwrap();
        assert_eq!(tests[0].name, "a b");
        assert_eq!(tests[0].duration, Duration::from_millis(1500));
        assert_eq!(tests[1].outcome, Outcome::Failed("[31mlate".to_owned()));
        assert_eq!(tests[3].outcome, Outcome::Skipped("no Docker".to_owned()));
        assert_eq!(tests[4].outcome, Outcome::Skipped("no root".to_owned()));
        assert_eq!(totals(&tests), "1 passed, 2 failed, 3 skipped");
    }

    #[test]
    fn only_a_listed_skip_is_tolerated() {
        let listed = EXPECTED_SKIPS.lines().last().unwrap();
        let mut tests = [listed, "interop: v49_reads_what_it_wrote"].map(|name| TestResult {
            name: name.to_owned(),
            outcome: Outcome::Skipped("java is not installed".to_owned()),
            duration: Duration::ZERO,
        });
        fail_unexpected_skips(&mut tests);
        assert_eq!(summarize(tests[..1].to_vec()), ExitCode::SUCCESS);
        assert_eq!(summarize(tests.to_vec()), ExitCode::FAILURE);
    }
}
