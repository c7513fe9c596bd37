//! `cargo xtask`: builds, tests, demonstrates, benchmarks and packages spanlog.
//!
//! A command is a [`Session`] that consists of steps ([`session`]). [`suites`] lists the steps that
//! run tests, and [`results`] judges them. A step asks for what it needs: third-party tools from
//! [`tools`], and spanlog itself from [`packages`].

mod bench;
mod demo;
mod environment;
mod isolation;
mod packages;
mod release;
mod results;
mod runners;
mod session;
mod site;
mod suites;
mod tools;

use std::process::{Command, ExitCode};

use anyhow::{Context, Result, bail};
use xshell::cmd;

use crate::session::Session;
use crate::suites::Tier;

const USAGE: &str = "\
usage: cargo xtask COMMAND [--profile CARGO_PROFILE] [NAME...] [-- ARGUMENT...]

  test [SUITE...]       the engine, the command and the packages, or only the named suites
  test-system           long simulations, lints, RocketMQ, clusters, brokers, sanitizers, bundlers
  release [SUITE...]    builds and checks the packages of all platforms, in target/packages
  stress [SUITE...]     repeats randomized and concurrent tests while the machine is busy
  simulate [--first SEED] [--seeds N | --minutes M]
                        runs the simulations with new seeds on all cores; one seed prints its trace
  gen [--check]         updates the generated files: header, types, options and reports
  docs                  builds the documents into a site in target/site, and checks their links
  demo [replication]    shows spanlog at work
  bench [NAME...]       measures and updates the documents; NAME is a prefix, and those
                        after --except are left out; or rocketmq, mosquitto, mqtt, celery
  pack node|mqtt DIR    creates the npm packages for this machine in DIR
  exec -- COMMAND...    runs a command in the environment of the tests

--profile applies to the command and the packages; Rust tests always use dev.
`simulate --profile dev` compiles faster, and runs slower.
The arguments after -- are passed to the runner of a suite, or to a benchmark:
  cargo xtask test python -- -k cursors

Suites:";

/// The command line.
#[derive(Debug, Default, PartialEq)]
struct Invocation {
    command: String,
    profile: Option<String>,
    names: Vec<String>,
    arguments: Vec<String>,
}

impl Invocation {
    fn parse(mut words: impl Iterator<Item = String>) -> Result<Self> {
        let mut invocation = Self { command: words.next().unwrap_or_default(), ..Self::default() };
        while let Some(word) = words.next() {
            match word.as_str() {
                "--" => invocation.arguments.extend(&mut words),
                "--profile" => {
                    invocation.profile = Some(words.next().context("--profile needs a value")?);
                }
                "--help" | "-h" => invocation.command = "help".to_owned(),
                _ => invocation.names.push(word),
            }
        }
        Ok(invocation)
    }

    /// Returns a session whose cargo build has the given arguments.
    fn session(&self, default_profile: &str, build: &[&'static str]) -> Session {
        let profile = self.profile.as_deref().unwrap_or(default_profile);
        Session::new(profile, build, &self.arguments)
    }
}

fn main() -> ExitCode {
    match Invocation::parse(std::env::args().skip(1)).and_then(|invocation| run(&invocation)) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(invocation: &Invocation) -> Result<ExitCode> {
    let names: Vec<&str> = invocation.names.iter().map(String::as_str).collect();
    let testing = || invocation.session("dev", packages::WORKSPACE);
    match invocation.command.as_str() {
        "demo" => isolation::isolate("INPUT NO_COLOR TERM")?,
        // They measure and build with the user's settings.
        "bench" | "pack" => {}
        _ => isolation::isolate("")?,
    }
    environment::prepare()?;
    match (invocation.command.as_str(), names.as_slice()) {
        ("test", _) => return suites::run(&testing(), Tier::Test, &names),
        ("test-system", _) => return suites::run(&testing(), Tier::System, &names),
        ("release", _) => {
            let session = invocation.session("dist", &[]);
            return release::run(&session, &names, || suites::run(&session, Tier::Release, &names));
        }
        ("stress", _) => {
            return suites::stress(&invocation.session("release", packages::WITH_TOOLS), &names);
        }
        ("simulate", _) => {
            return simulate(&invocation.session("simulation", packages::WITH_TOOLS), &names);
        }
        ("gen", [] | ["--check"]) => generate(&testing(), &names)?,
        ("docs", []) => testing().step("docs", |step| {
            tools::set_up(&["docs"])?;
            println!("{}", site::build(step)?.join("index.html").display());
            Ok(())
        })?,
        ("demo", []) => demo::store(&invocation.session("draft", packages::SHIPPED))?,
        ("demo", ["replication"]) => {
            demo::replication(&invocation.session("draft", packages::SHIPPED))?;
        }
        ("bench", _) => bench::run(&invocation.session("release", bench::BUILD), &names)?,
        ("pack", [package @ ("node" | "mqtt"), directory]) => {
            let session = invocation.session("release", &["--package=spanlog-node"]);
            packages::pack_for_user(&session, *package == "mqtt", directory)?;
        }
        ("exec", []) => {
            let (program, arguments) =
                invocation.arguments.split_first().context("exec needs a command after --")?;
            let status = Command::new(program).args(arguments).status();
            if !status.with_context(|| format!("cannot start {program}"))?.success() {
                return Ok(ExitCode::FAILURE);
            }
        }
        ("" | "help" | "--help" | "-h", _) => println!("{USAGE}\n{}", suites::list()),
        (command, _) => bail!("cannot run `{command} {}`; see `cargo xtask help`", names.join(" ")),
    }
    Ok(ExitCode::SUCCESS)
}

fn simulate(session: &Session, arguments: &[&str]) -> Result<ExitCode> {
    let program = packages::build_part(session, "build", &["--bin=simulate"])?.join("simulate");
    let status = Command::new(program).args(arguments).status().context("cannot simulate")?;
    Ok(if status.success() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Does not build the bindings, which may not compile until their generated parts are updated.
fn generate(session: &Session, flags: &[&str]) -> Result<()> {
    if flags.is_empty() {
        bench::generate()?;
    }
    session.step("gen", |step| {
        step.run_in_terminal(cmd!(
            step.sh,
            "cargo build --locked --workspace --bin spanlog-codegen"
        ))?;
        let program = environment::target().join("debug/spanlog-codegen");
        step.run_in_terminal(cmd!(step.sh, "{program} {flags...}"))
    })
}

#[test]
fn arguments_after_the_separator_are_not_interpreted() {
    let words = "test c --profile release node -- --profile -k".split(' ').map(String::from);
    let invocation = Invocation::parse(words).unwrap();
    assert_eq!(invocation.command, "test");
    assert_eq!(invocation.profile.as_deref(), Some("release"));
    assert_eq!(invocation.names, ["c", "node"]);
    assert_eq!(invocation.arguments, ["--profile", "-k"]);
}
