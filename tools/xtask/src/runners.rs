//! Starts the programs that run tests.

use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::{process, thread};

use anyhow::Result;
use xshell::cmd;

use crate::session::Step;
use crate::{environment, packages, tools};

/// Runs the Rust tests that a profile of `.config/nextest.toml` selects.
pub fn nextest(step: &Step, profile: &str, cargo_arguments: &[&str]) -> Result<()> {
    // The build comes first, so that it runs while another suite downloads its tools.
    packages::build(step)?;
    tools::pip(step, "test")?;
    // The suite `fallbacks` replaces the programs that the tests start.
    static RUNNING: Mutex<()> = Mutex::new(());
    let _running = RUNNING.lock().unwrap();
    // More threads than cores, because most of the slow tests wait for other programs.
    let threads = (3 * thread::available_parallelism()?.get()).to_string();
    let arguments = &step.session.arguments;
    let runner = cmd!(
        step.sh,
        "cargo nextest run --locked --workspace --profile {profile} --test-threads {threads}
         {cargo_arguments...} {arguments...}"
    );
    // cargo-nextest ignores CARGO_TARGET_DIR for its reports.
    let report = environment::root().join(format!("target/nextest/{profile}/junit.xml"));
    step.run_tests(runner, &report)
}

/// Runs pytest with an interpreter, in the step's current directory.
pub fn pytest(step: &Step, python: &Path, selection: &[&str]) -> Result<()> {
    tools::pip(step, "test")?;
    let report = step.report();
    let arguments = &step.session.arguments;
    // Runs that share the default directory fail if they tidy it at the same time.
    let name = report.file_stem().expect("the report is named after its step").display();
    let files = Path::new(&step.sh.var("TMPDIR")?).join(format!("pytest-{}-{name}", process::id()));
    let runner = cmd!(
        step.sh,
        "{python} -m pytest --tb=short --junitxml={report} --basetemp={files}
         {selection...} {arguments...}"
    );
    step.run_tests(runner, &report)?;
    // Like pytest, leave behind what a test has made impossible to remove.
    let _ = step.sh.remove_path(files);
    Ok(())
}

/// Runs pytest in several processes, for tests that do not import spanlog.
pub fn parallel_pytest(step: &Step, processes: &str, selection: &[&str]) -> Result<()> {
    let python = environment::python_tools().join("bin/python");
    let parallel = ["--quiet", "--numprocesses", processes, "--dist=worksteal"];
    pytest(step, &python, &[&parallel, selection].concat())
}

/// Runs Node's test runner in the step's current directory.
pub fn node_test(step: &Step, options: &[&str], files: &[PathBuf]) -> Result<()> {
    let report = step.report();
    let arguments = &step.session.arguments;
    let runner = cmd!(
        step.sh,
        "node --test --test-reporter=spec --test-reporter-destination=stdout
         --test-reporter=junit --test-reporter-destination={report}
         {options...} {arguments...} {files...}"
    );
    step.run_tests(runner, &report)
}

/// Checks that `NOTICE` has the licenses of the current dependencies.
pub fn check_notice(step: &Step) {
    step.check("NOTICE", cmd!(step.sh, "sh -c 'tools/packaging/notice.py | diff NOTICE -'"));
}
