//! `make bench`: builds the benchmarks and their peers, runs them, and updates the documents.
//!
//! `BENCH_DIR` is a directory on the disk to measure. `BENCH_QUICK=1` selects tiny sizes, which
//! only check that the benchmarks run; the documents are then written to `target/bench/quick`.

mod charts;
mod figures;
mod pages;

use std::env;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Result, ensure};
use xshell::{Cmd, Shell, cmd};

use crate::session::{Session, Step, minutes};
use crate::{environment, packages, tools};
use figures::Figure;

/// The build is the same for all benchmarks, so that a run of a few compiles nothing again.
pub const BUILD: &[&str] = &[
    "--package=spanlog-benches",
    "--package=spanlog-cli",
    "--package=spanlog-ffi",
    "--package=spanlog-node",
    "--package=spanlog-python",
];

type Comparison = fn(&Step) -> Result<()>;

/// The comparisons of brokers. They run only by name, and print tables of their own.
const BROKERS: [(&str, Comparison); 4] =
    [("rocketmq", rocketmq), ("mosquitto", mosquitto), ("mqtt", mqtt), ("celery", celery)];

/// A benchmark that runs for longer is ended.
const TIMEOUT: &str = "5m";

/// Returns the benchmarks whose names begin with one of `words`, or all if there are none. The
/// words after `--except` exclude benchmarks.
fn select(all: &[String], words: &[&str]) -> Result<Vec<String>> {
    let mut parts = words.splitn(2, |word| *word == "--except");
    let included = parts.next().unwrap_or_default();
    let excluded = parts.next().unwrap_or_default();
    let matches = |name: &str, words: &[&str]| words.iter().any(|word| name.starts_with(word));
    for word in included.iter().chain(excluded) {
        let is_known = all.iter().any(|name| name.starts_with(word));
        ensure!(is_known, "unknown benchmark {word}, expected one of: {}", all.join(", "));
    }
    let mut names = all.to_vec();
    names.retain(|name| included.is_empty() || matches(name, included));
    names.retain(|name| !matches(name, excluded));
    Ok(names)
}

/// Runs the selected benchmarks. Each one that succeeds updates the documents at once.
pub fn run(session: &Session, words: &[&str]) -> Result<()> {
    let broker = |word: &&str| BROKERS.iter().find(|(name, _)| name == word);
    if !words.is_empty() && words.iter().all(|word| broker(word).is_some()) {
        tools::set_up(&["bench-brokers"])?;
        return words.iter().filter_map(broker).try_for_each(|(name, run)| session.step(name, run));
    }
    let names = select(&pages::benchmarks()?, words)?;
    tools::set_up(&["bench"])?;
    let is_quick = env::var("BENCH_QUICK").is_ok_and(|text| text == "1");
    let home = environment::target().join("bench");
    let output = if is_quick { home.join("quick") } else { environment::root().to_owned() };
    let sh = Shell::new()?;
    let data = sh.create_dir(env::var_os("BENCH_DIR").map_or(home, PathBuf::from))?;
    let mut figures = pages::saved_figures()?;
    let origin = origin(&sh, &data, &figures)?;
    packages::build_part(session, "build", &[])?;

    let mut failed = Vec::new();
    for name in &names {
        let outcome = session.step(&format!("bench-{name}"), |step| {
            let printed = measure(step, name, &data.join(format!("spanlog-{name}")))?;
            let parse = |line| Figure::parse(&format!("{name}\t{line}\t{origin}"));
            let measured = printed.lines().map(parse).collect::<Result<_>>()?;
            figures::replace(&mut figures, name, measured);
            write_documents(&output, &figures)
        });
        if outcome.is_err() {
            failed.push(name.as_str());
        }
    }
    println!("{:<18} {:>5}  see {}", "total", minutes(session.start.elapsed()), output.display());
    ensure!(failed.is_empty(), "these benchmarks kept their old results: {}", failed.join(" "));
    Ok(())
}

/// Updates the documents from the committed results.
pub fn generate() -> Result<()> {
    write_documents(environment::root(), &pages::saved_figures()?)
}

fn write_documents(root: &Path, figures: &[Figure]) -> Result<()> {
    let sh = Shell::new()?;
    for (path, text) in pages::generate(figures)? {
        sh.write_file(root.join(path), text)?;
    }
    Ok(())
}

/// Returns the commit, the date and the machine, separated by tabs.
fn origin(sh: &Shell, data: &Path, figures: &[Figure]) -> Result<String> {
    sh.change_dir(environment::root());
    let mut commit = cmd!(sh, "git rev-parse --short=8 HEAD").read()?;
    let outputs = pages::generate(figures)?.map(|(path, _)| format!(":!{path}"));
    if !cmd!(sh, "git status --porcelain -- {outputs...}").read()?.is_empty() {
        commit += " with changes";
    }
    let date = cmd!(sh, "date +%F").read()?;
    let processors = sh.read_file("/proc/cpuinfo")?;
    let model =
        processors.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    let model = model.map_or(env::consts::ARCH, |(_, model)| model).replace("(R)", "");
    let cores = std::thread::available_parallelism()?;
    let release = cmd!(sh, "uname -r").read()?;
    let linux = release.split('-').next().unwrap_or_default();
    let file_system = cmd!(sh, "df --output=fstype {data}").read()?;
    let file_system = file_system.lines().last().unwrap_or_default();
    Ok(format!("{commit}\t{date}\t{cores} cores of {model}, Linux {linux}, {file_system}"))
}

/// Runs a benchmark with its data in `data`, and returns its output.
fn measure(step: &Step, name: &str, data: &Path) -> Result<String> {
    let command = command(step, name, data)?;
    step.sh.remove_path(data)?;
    println!("measuring {name}");
    let start = Instant::now();
    let printed = command.read();
    let removed = step.sh.remove_path(data);
    let printed = printed?;
    println!("{printed}\n{name:<18} {:>5}\n", minutes(start.elapsed()));
    removed?;
    Ok(printed)
}

/// Installs what a benchmark needs, and returns its command.
fn command<'a>(step: &'a Step, name: &str, data: &Path) -> Result<Cmd<'a>> {
    let sh = &step.sh;
    match name {
        "wear" => {
            let python = packages::python(step)?;
            return Ok(cmd!(sh, "{python} bindings-python/benches/wear.py {data}"));
        }
        "python" => {
            tools::pip(step, "bench")?;
            sh.set_var("BENCH_PYTHON", packages::python(step)?);
        }
        "node" => {
            tools::npm(step, "bindings-node")?;
            sh.set_var("BENCH_NODE", packages::node(step)?);
        }
        "replication" => sh.set_var("BENCH_CLASSPATH", java_peers(step)?),
        _ if name.starts_with("peers_") => {
            sh.set_var("BENCH_CLASSPATH", java_peers(step)?);
            sh.set_var("BENCH_PEERS", native_peers(step)?);
        }
        _ => {}
    }
    let built = packages::build(step)?;
    Ok(cmd!(sh, "timeout --foreground {TIMEOUT} {built}/spanlog-benches {name} {data}"))
}

/// Compiles `tools/benches/peers/Peers.java`, and returns its class path.
fn java_peers(step: &Step) -> Result<String> {
    let classes = "tools/benches/peers/target/classes";
    let libraries = || step.sh.read_file("tools/benches/peers/target/classpath.txt");
    step.session.step("build-java-peers", |step| {
        step.run(cmd!(
            step.sh,
            "mvn --batch-mode --file tools/benches/peers/pom.xml
             -Dmdep.outputFile=target/classpath.txt
             org.apache.maven.plugins:maven-dependency-plugin:3.6.1:build-classpath"
        ))?;
        let libraries = libraries()?;
        step.run(cmd!(
            step.sh,
            "javac -proc:none -d {classes} -cp {libraries} tools/benches/peers/Peers.java"
        ))
    })?;
    Ok(format!("{classes}:{}", libraries()?))
}

/// Builds the worker for the native peers, which has a workspace of its own. Returns its path.
fn native_peers(step: &Step) -> Result<PathBuf> {
    let profile = &step.session.profile;
    let target = environment::target().join("peers");
    step.session.step("build-native-peers", |step| {
        step.run(cmd!(
            step.sh,
            "cargo build --locked --profile {profile} --manifest-path tools/benches/peers/Cargo.toml
             --target-dir {target}"
        ))
    })?;
    Ok(target.join(packages::profile_directory(profile)).join("spanlog-peers"))
}

fn celery(step: &Step) -> Result<()> {
    tools::pip(step, "bench")?;
    tools::pip(step, "celery")?;
    let python = packages::python(step)?;
    step.run_in_terminal(cmd!(step.sh, "{python} bindings-python/benches/brokers.py"))?;
    step.run_in_terminal(cmd!(step.sh, "{python} bindings-python/benches/results.py"))
}

fn rocketmq(step: &Step) -> Result<()> {
    for profile in ["client", "classic-5", "broker"] {
        tools::maven(step, "integrations/rocketmq/tests/java", profile)?;
    }
    let arguments = &step.session.arguments;
    let benchmark = cmd!(step.sh, "python3 integrations/rocketmq/bench/bench.py {arguments...}")
        .env("SPANLOG_ROCKETMQ", packages::rocketmq_broker(step)?)
        .env("PYTHONPATH", environment::root().join("integrations/rocketmq/tests"));
    step.run_in_terminal(benchmark)
}

fn mosquitto(step: &Step) -> Result<()> {
    packages::mosquitto_plugin(step)?;
    let benchmark = cmd!(step.sh, "python3 integrations/mosquitto/bench.py");
    step.run_in_terminal(benchmark.env("PYTHONPATH", "integrations/mosquitto/tests"))
}

fn mqtt(step: &Step) -> Result<()> {
    let sh = &step.sh;
    let home = packages::mqtt(step)?;
    step.run(cmd!(sh, "cp -r integrations/aedes/bench integrations/aedes/test {home}"))?;
    let data = sh.create_dir(sh.var_os("BENCH_DIR").unwrap_or(home.clone().into()))?;
    step.run_in_terminal(cmd!(sh, "node {home}/bench/bench.js").env("TMPDIR", data))
}

#[test]
fn words_select_benchmarks_by_prefix() {
    let all = ["peers_a", "peers_b", "jobs", "wear"].map(String::from);
    assert_eq!(select(&all, &[]).unwrap(), all);
    assert_eq!(select(&all, &["jobs", "peers"]).unwrap(), all[..3]);
    assert_eq!(select(&all, &["--except", "wear"]).unwrap(), all[..3]);
    assert!(select(&all, &["job_"]).is_err());
}
