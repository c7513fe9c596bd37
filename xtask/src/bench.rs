//! `make bench`: builds the benchmarks and what they compare spanlog with, and runs them.
//!
//! They read `BENCH_DIR`, a directory on the disk to measure, and `BENCH_QUICK=1`, which selects
//! tiny sizes to check that they run.

use anyhow::Result;
use xshell::cmd;

use crate::session::{Session, Step};
use crate::{environment, packages, tools};

/// The benchmarks that one program runs.
struct Group {
    /// A name selects the group if it begins with this prefix.
    prefix: &'static str,
    /// Whether the group runs if no name is given.
    is_default: bool,
    /// The packages of the workspace that it needs.
    build: &'static [&'static str],
    run: fn(&Step, &[&str]) -> Result<()>,
}

const ENGINE: &[&str] = &["--package=spanlog-benches", "--package=spanlog-ffi"];
const PYTHON: &[&str] = &["--package=spanlog-python"];
const NODE: &[&str] = &["--package=spanlog-node"];

/// The first group has all names that no other group has.
const GROUPS: [Group; 9] = [
    Group { prefix: "", is_default: true, build: ENGINE, run: engine },
    Group { prefix: "replication", is_default: true, build: ENGINE, run: replication },
    Group { prefix: "python_", is_default: true, build: PYTHON, run: python },
    Group { prefix: "wear_", is_default: true, build: PYTHON, run: wear },
    Group { prefix: "node_", is_default: true, build: NODE, run: node },
    Group { prefix: "peers", is_default: false, build: &[], run: peers },
    Group { prefix: "rocketmq", is_default: false, build: &[], run: rocketmq },
    Group { prefix: "mqtt", is_default: false, build: NODE, run: mqtt },
    Group { prefix: "celery", is_default: false, build: PYTHON, run: celery },
];

/// Returns the groups to run, each with its part of the names.
fn select<'a>(names: &[&'a str]) -> Vec<(&'static Group, Vec<&'a str>)> {
    let prefix_of =
        |name: &str| GROUPS.iter().map(|group| group.prefix).rfind(|start| name.starts_with(start));
    let mut selected = Vec::new();
    for group in &GROUPS {
        let mut part = names.to_vec();
        part.retain(|name| prefix_of(name) == Some(group.prefix));
        if !part.is_empty() || (names.is_empty() && group.is_default) {
            selected.push((group, part));
        }
    }
    selected
}

/// Returns the arguments of the cargo build for the named benchmarks.
pub fn build(names: &[&str]) -> Vec<&'static str> {
    select(names).iter().flat_map(|(group, _)| group.build).copied().collect()
}

/// Runs the named benchmarks, or the default ones.
pub fn run(session: &Session, names: &[&str]) -> Result<()> {
    session.step("bench", |step| {
        for (group, names) in select(names) {
            (group.run)(step, &names)?;
        }
        Ok(())
    })
}

fn engine(step: &Step, names: &[&str]) -> Result<()> {
    let built = packages::build(step)?;
    step.run_in_terminal(cmd!(step.sh, "{built}/spanlog-benches {names...}"))
}

fn replication(step: &Step, _: &[&str]) -> Result<()> {
    let built = packages::build(step)?;
    let benchmark = cmd!(step.sh, "{built}/spanlog-benches replication")
        .env("BENCH_CLASSPATH", java_peers(step)?)
        .env("BENCH_JSON", environment::target().join("bench-replication.json"));
    step.run_in_terminal(benchmark)
}

/// Downloads the libraries of `benches/peers/Peers.java`, and returns their class path.
fn java_peers(step: &Step) -> Result<String> {
    tools::system(step, &[tools::JAVA])?;
    step.run(cmd!(
        step.sh,
        "mvn --batch-mode --file benches/peers/pom.xml -Dmdep.outputFile=target/classpath.txt
         org.apache.maven.plugins:maven-dependency-plugin:3.6.1:build-classpath"
    ))?;
    Ok(step.sh.read_file("benches/peers/target/classpath.txt")?)
}

fn python(step: &Step, names: &[&str]) -> Result<()> {
    tools::pip(step, "bench")?;
    let python = packages::python(step)?;
    step.run_in_terminal(cmd!(step.sh, "{python} bindings-python/benches/bench.py {names...}"))
}

fn wear(step: &Step, names: &[&str]) -> Result<()> {
    let python = packages::python(step)?;
    step.run_in_terminal(cmd!(step.sh, "{python} bindings-python/benches/wear.py {names...}"))
}

fn celery(step: &Step, _: &[&str]) -> Result<()> {
    tools::system(step, &[tools::REDIS])?;
    tools::pip(step, "bench")?;
    tools::pip(step, "celery")?;
    let python = packages::python(step)?;
    step.run_in_terminal(cmd!(step.sh, "{python} bindings-python/benches/brokers.py"))
}

fn node(step: &Step, names: &[&str]) -> Result<()> {
    tools::npm(step, "bindings-node")?;
    let home = packages::node(step)?;
    step.run_in_terminal(cmd!(step.sh, "node bindings-node/bench/bench.js {home} {names...}"))
}

/// Updates the tables in README.md and docs/performance.md, and the chart.
fn peers(step: &Step, _: &[&str]) -> Result<()> {
    java_peers(step)?;
    let profile = &step.session.profile;
    let target = environment::target().join("peers");
    step.run(cmd!(
        step.sh,
        "cargo build --locked --profile {profile} --manifest-path benches/peers/Cargo.toml
         --target-dir {target}"
    ))?;
    let built = target.join(packages::profile_directory(profile));
    step.run_in_terminal(cmd!(step.sh, "{built}/spanlog-peers"))
}

fn rocketmq(step: &Step, _: &[&str]) -> Result<()> {
    tools::maven(step, "brokers/rocketmq/tests/java", "client")?;
    tools::maven(step, "brokers/rocketmq/tests/java", "broker")?;
    let arguments = &step.session.arguments;
    let benchmark = cmd!(step.sh, "python3 brokers/rocketmq/bench/bench.py {arguments...}")
        .env("SPANLOG_ROCKETMQ", packages::rocketmq_broker(step)?)
        .env("PYTHONPATH", environment::root().join("brokers/rocketmq/tests"));
    step.run_in_terminal(benchmark)
}

fn mqtt(step: &Step, _: &[&str]) -> Result<()> {
    let sh = &step.sh;
    let home = packages::mqtt(step)?;
    step.run(cmd!(sh, "cp -r brokers/mqtt/bench brokers/mqtt/test {home}"))?;
    let data = sh.create_dir(sh.var_os("BENCH_DIR").unwrap_or(home.clone().into()))?;
    step.run_in_terminal(cmd!(sh, "node {home}/bench/bench.js").env("TMPDIR", data))
}

#[test]
fn names_select_their_groups() {
    let selected = select(&["node_read_1k", "append_1k", "peers", "job"]);
    let selected: Vec<_> = selected.iter().map(|(group, part)| (group.prefix, &part[..])).collect();
    let expected: [(&str, &[&str]); 3] =
        [("", &["append_1k", "job"]), ("node_", &["node_read_1k"]), ("peers", &["peers"])];
    assert_eq!(selected, expected);
    assert_eq!(select(&[]).len(), 5);
}
