//! The suites of tests and their tiers.

use std::fs;
use std::hint::black_box;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Mutex;
use std::thread;

use anyhow::{Context, Result};
use xshell::{Shell, cmd};

use crate::runners::{check_notice, nextest, node_test, parallel_pytest, pytest};
use crate::session::{Session, Step, minutes};
use crate::{demo, environment, packages, release, results, site, tools};

/// The command that runs a suite by default.
#[derive(Clone, Copy, PartialEq)]
pub enum Tier {
    Test,
    System,
    Release,
}

struct Suite {
    tier: Tier,
    name: &'static str,
    about: &'static str,
    run: fn(&Step) -> Result<()>,
}

/// Suites start in this order. The long ones come first, so that the cores stay busy until the end.
#[rustfmt::skip]
const SUITES: &[Suite] = &{
    use Tier::{Release, System, Test};
    const fn row(
        tier: Tier, name: &'static str, run: fn(&Step) -> Result<()>, about: &'static str,
    ) -> Suite {
        Suite { tier, name, about, run }
    }
    [
        row(Test, "rust", rust, "the engine, the command and the rules for the source"),
        row(Test, "node", node, "the npm package"),
        row(Test, "python", python, "the wheel"),
        row(Test, "c", c, "the library for C and C++"),
        row(Test, "languages", languages, "the tutorials; all languages exchange a store"),
        row(Test, "source", source, "format, generated files and examples in doc comments"),
        row(System, "rocketmq", rocketmq, "the broker with the official clients and mqadmin"),
        row(System, "long", long, "all seeds of the simulations, and all corrupt bytes"),
        row(System, "interop", interop, "RocketMQ's store and spanlog on the same files"),
        row(System, "chaos", chaos, "groups on etcd in namespaces, with faults of all kinds"),
        // It locks cargo's directory, so the next few suites are ones that do not need that.
        row(System, "lints", lints, "clippy, rustdoc, cargo-deny, ruff, actionlint and the site"),
        row(System, "cluster", cluster, "replication with RocketMQ's masters and slaves"),
        row(System, "mqtt", mqtt, "integrations/aedes, and the tests of aedes"),
        row(System, "mosquitto", mosquitto, "integrations/mosquitto in Debian's Mosquitto 2.1"),
        row(System, "celery", celery, "kombu's integration suite, and Celery around kills"),
        row(System, "kernel", kernel, "faults of ext4, XFS and btrfs; real threads; the soak"),
        row(System, "c-system", c_system, "valgrind, sanitizers, clang, CMake and librdkafka"),
        row(System, "counts", counts, "the instructions of an append, a read, a push and a job"),
        row(System, "fallbacks", fallbacks, "the code for macOS, on Linux"),
        row(System, "monitoring", monitoring, "the live page in Chromium, alert rules, the unit"),
        row(System, "hardening", hardening, "systemd's filter of system calls; volumes in FUSE"),
        row(System, "bundlers", bundlers, "npm's choice of a platform, bundlers, test runners"),
        row(System, "demo", demo::test, "the scripts of `make demo`"),
        row(Release, "debian", release::debian, "make demo, test and install on a minimal Debian"),
        row(Release, "interface", release::interface, "the C ABI and Rust API of the last release"),
        row(Release, "platforms", release::platforms, "all binary packages; takes Rust targets"),
        row(Release, "crates", release::crates, "cargo publish --dry-run and cargo install"),
        row(Release, "sdist", release::sdist, "Python's source distribution and versions"),
        row(Release, "slim", release::slim, "the slim C library"),
        row(Release, "compilers", release::compilers, "the oldest Rust, macOS, Windows, 32 bits"),
    ]
};

/// The suites that repeat their tests if `SPANLOG_ROUNDS` is set.
const RANDOMIZED: &[&str] =
    &["chaos", "rust", "kernel", "interop", "node", "python", "c", "c-system"];

/// The number of suites that run at the same time. One of them often waits for other programs.
const PARALLEL_SUITES: usize = 2;

/// The files of `bindings-node/test` that belong to the suite `bundlers`.
const BUNDLER_TESTS: [&str; 2] = ["hosts.test.js", "platforms.test.js"];

/// The files of `tests/cluster` that belong to the suite `chaos`.
const ETCD_TESTS: [&str; 3] = ["test_chaos.py", "test_etcd.py", "test_history.py"];

/// Returns a line for each suite.
pub fn list() -> String {
    let line = |suite: &Suite| {
        let command = match suite.tier {
            Tier::Test => "test",
            Tier::System => "test-system",
            Tier::Release => "release",
        };
        format!("  {command:<13}{:<11}{}", suite.name, suite.about)
    };
    SUITES.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// Returns the named suites, or all suites of the tier if there are no names.
fn select(tier: Tier, names: &[&str]) -> Result<Vec<&'static Suite>> {
    if names.is_empty() {
        return Ok(SUITES.iter().filter(|suite| suite.tier == tier).collect());
    }
    // `test` also runs system suites by name, but a release has another build.
    let is_available = |suite: &Suite| (suite.tier == Tier::Release) == (tier == Tier::Release);
    let find = |name: &&str| {
        let suite = SUITES.iter().find(|suite| suite.name == *name && is_available(suite));
        suite.with_context(|| format!("this command has no suite `{name}`; see `cargo xtask help`"))
    };
    names.iter().map(find).collect()
}

/// Runs suites and prints a summary.
pub fn run(session: &Session, tier: Tier, names: &[&str]) -> Result<ExitCode> {
    let suites = select(tier, names)?;
    let names: Vec<&str> = suites.iter().map(|suite| suite.name).collect();
    tools::set_up(&names)?;
    println!("suites: {}; logs: {}", names.join(", "), environment::results().display());

    let queue = Mutex::new(suites.into_iter());
    let next = || queue.lock().unwrap().next();
    thread::scope(|scope| {
        // The build does not always use all cores, and downloads mostly wait.
        if names.contains(&"python") {
            scope.spawn(|| session.step("python-tools", python_tools));
        }
        for _ in 0..PARALLEL_SUITES {
            scope.spawn(|| {
                while let Some(suite) = next() {
                    // A failure becomes one of the session's results.
                    let _ = session.step(suite.name, suite.run);
                }
            });
        }
    });
    println!("{:<18} {:>5}", "total", minutes(session.start.elapsed()));

    let mut tests = session.results();
    if environment::is_ci() || tier == Tier::Release {
        results::fail_unexpected_skips(&mut tests);
    }
    Ok(results::summarize(tests))
}

/// Runs suites while four threads compute and write to the disk.
pub fn stress(session: &Session, names: &[&str]) -> Result<ExitCode> {
    let names = if names.is_empty() { RANDOMIZED } else { names };
    tools::set_up(names)?;
    // It limits the time of a failover, so it runs before the machine is busy.
    if names.contains(&"chaos") {
        let _ = session.step("chaos", chaos);
    }
    let directory = Shell::new()?.create_temp_dir()?;
    for number in 0..4 {
        let file = directory.path().join(number.to_string());
        // The thread ends when the directory is removed.
        thread::spawn(move || {
            while fs::write(&file, vec![number; 20 << 20]).is_ok() {
                black_box((0..20_000_000_u64).fold(0, |sum, term| sum ^ black_box(term)));
            }
        });
    }
    run(session, Tier::Test, names)
}

// The suites of `make test`.

fn rust(step: &Step) -> Result<()> {
    nextest(step, "default", &[])
}

fn source(step: &Step) -> Result<()> {
    let sh = &step.sh;
    step.check("format", cmd!(sh, "cargo fmt --all --check"));
    step.check(
        "format of the RocketMQ broker",
        cmd!(sh, "cargo fmt --check --manifest-path integrations/rocketmq/Cargo.toml"),
    );
    let built = packages::build(step)?;
    step.check("generated files", cmd!(sh, "{built}/spanlog-codegen --check"));
    step.check("examples in doc comments", cmd!(sh, "cargo test --locked --workspace --doc"));
    Ok(())
}

fn python_tools(step: &Step) -> Result<()> {
    for list in ["test", "wheel", "celery"] {
        tools::pip(step, list)?;
    }
    Ok(())
}

fn python(step: &Step) -> Result<()> {
    tools::pip(step, "celery")?;
    let python = packages::python(step)?;
    step.sh.set_var("SPANLOG_COMMAND", packages::command(step)?);
    step.sh.change_dir("bindings-python");
    pytest(step, &python, &[])
}

fn node(step: &Step) -> Result<()> {
    let mut files = enter_node_project(step)?;
    files.retain(|file| !BUNDLER_TESTS.iter().any(|name| file.ends_with(name)));
    node_test(step, &["--test-concurrency=2"], &files)
}

/// Changes to the project with the installed package and the tests. Returns the test files.
fn enter_node_project(step: &Step) -> Result<Vec<PathBuf>> {
    step.sh.set_var("SPANLOG_TOOLS", tools::npm(step, "bindings-node")?);
    step.sh.set_var("SPANLOG_COMMAND", packages::command(step)?);
    let home = packages::node(step)?;
    step.session.step("copy-node-tests", |step| {
        let sh = &step.sh;
        cmd!(sh, "cp -r bindings-node/test tests/scenarios {home}").quiet().run()?;
        Ok(cmd!(sh, "cp -r examples/node {home}/examples").quiet().run()?)
    })?;
    step.sh.change_dir(&home);
    packages::files_with_suffix(step, &home.join("test"), ".test.js")
}

fn c(step: &Step) -> Result<()> {
    tools::use_libraries(step)?;
    step.sh.set_var("SPANLOG_PREFIX", packages::c(step)?);
    parallel_pytest(step, "3", &["tests/c", "-m", "not system and not slim"])
}

fn languages(step: &Step) -> Result<()> {
    let sh = &step.sh;
    sh.set_var("BUILD", packages::build(step)?);
    sh.set_var("SPANLOG_PREFIX", packages::c(step)?);
    sh.set_var("SPANLOG_NODE_PROJECT", packages::node(step)?);
    sh.set_var("SPANLOG", packages::command(step)?);
    pytest(step, &packages::python(step)?, &["--quiet", "tests/cross_language", "tests/documents"])
}

// The suites of `make test-system`.

fn lints(step: &Step) -> Result<()> {
    let sh = &step.sh;
    tools::pip(step, "test")?;
    let python = [
        "integrations/mosquitto",
        "tests/c",
        "tests/celery",
        "tests/cluster",
        "tests/cross_language",
        "tests/debian",
        "tests/documents",
        "tests/hardening",
        "tests/monitoring",
        "tools/packaging/interface.py",
    ];
    let ruff = ["--no-cache", "--config", "bindings-python/pyproject.toml"];
    step.check("format of Python tests", cmd!(sh, "ruff format --check {ruff...} {python...}"));
    step.check("lints of Python tests", cmd!(sh, "ruff check {ruff...} {python...}"));
    step.check("dependencies", cmd!(sh, "cargo deny --locked check bans licenses sources"));
    check_notice(step);
    step.check_with("the site and all links", || site::build(step).map(drop));
    step.check_with("the workflow", || {
        let actionlint = tools::conda(step, "actionlint=1.7.12")?;
        step.run(cmd!(sh, "{actionlint}/bin/actionlint .github/workflows/ci.yml"))
    });
    let clippy = cmd!(sh, "cargo clippy --locked --workspace --all-targets");
    step.check("clippy", clippy.args(["--features=spanlog-cli/etcd", "--", "-D", "warnings"]));
    step.check(
        "the crate without default features",
        cmd!(
            sh,
            "cargo test --locked --profile draft --package spanlog
             --no-default-features --test without_replication"
        ),
    );
    let rustdoc = cmd!(sh, "cargo doc --locked --workspace --no-deps");
    step.check("rustdoc", rustdoc.env("RUSTDOCFLAGS", "-D warnings"));
    Ok(())
}

fn long(step: &Step) -> Result<()> {
    nextest(step, "long", &["--filterset=group(long)"])
}

fn interop(step: &Step) -> Result<()> {
    tools::maven(step, "tests/interop", "v49")?;
    tools::maven(step, "tests/interop", "v55")?;
    nextest(step, "interop", &[])
}

fn kernel(step: &Step) -> Result<()> {
    nextest(step, "kernel", &[])
}

fn counts(step: &Step) -> Result<()> {
    nextest(step, "counts", &["--test=smoke"])
}

/// Compiles the core a second time, with the feature `_fallbacks`.
fn fallbacks(step: &Step) -> Result<()> {
    step.sh.set_var("SPANLOG_EXPECT_FALLBACKS", "1");
    // It would optimize the simulations, which these tests do not run.
    step.sh.set_var("RUSTC_WRAPPER", "");
    let arguments = [
        "--features=spanlog/_fallbacks",
        "--test=process",
        // Optimizing the core would take several times as long as these tests.
        "--config=profile.dev.package.spanlog.opt-level=0",
        "--config=profile.dev.package.spanlog-engine.opt-level=0",
    ];
    nextest(step, "fallbacks", &arguments)
}

fn c_system(step: &Step) -> Result<()> {
    tools::use_libraries(step)?;
    step.sh.set_var("SPANLOG_PREFIX", packages::c(step)?);
    step.sh.set_var("BUILD", packages::build(step)?);
    parallel_pytest(step, "2", &["tests/c", "-m", "system"])
}

fn bundlers(step: &Step) -> Result<()> {
    enter_node_project(step)?;
    let files = BUNDLER_TESTS.map(|name| Path::new("test").join(name));
    node_test(step, &["--test-concurrency=2"], &files)
}

fn rocketmq(step: &Step) -> Result<()> {
    step.sh.set_var("SPANLOG_ROCKETMQ", packages::rocketmq_broker(step)?);
    step.sh.set_var("SPANLOG", packages::command(step)?);
    tools::pip_from(step, "rocketmq", "integrations/rocketmq/tests/requirements.txt")?;
    // Its module has the same name as that of the gRPC client.
    let cpp_client = tools::pip_apart(step, "integrations/rocketmq/tests/requirements-cpp.txt")?;
    step.sh.set_var("CPP_CLIENT", cpp_client);
    tools::npm(step, "integrations/rocketmq/tests")?;
    for profile in ["client", "classic-4", "classic-5"] {
        tools::maven(step, "integrations/rocketmq/tests/java", profile)?;
    }
    step.sh.set_var("GO_DRIVER", tools::go(step, "integrations/rocketmq/tests/go")?);
    tools::maven(step, "tests/interop", "v55")?;
    tools::maven(step, "tests/cluster/java", "5.5.0")?;
    step.sh.change_dir("integrations/rocketmq/tests");
    // More processes than cores, because the tests mostly wait.
    parallel_pytest(step, "6", &[])
}

fn chaos(step: &Step) -> Result<()> {
    demo::use_group(step)?;
    step.sh.change_dir("tests/cluster");
    // The long tests run side by side, and the log shows the times that they have measured.
    let options = ["--dist=loadgroup", "-rP"];
    // `make stress` limits the time of a failover, and each group keeps a core busy.
    let is_stress = step.sh.var("SPANLOG_ROUNDS").is_ok();
    parallel_pytest(step, if is_stress { "2" } else { "3" }, &[&options[..], &ETCD_TESTS].concat())
}

fn cluster(step: &Step) -> Result<()> {
    tools::maven(step, "tests/cluster/java", "4.9.7")?;
    tools::maven(step, "tests/cluster/java", "5.5.0")?;
    step.sh.set_var("SPANLOG", packages::command_with_etcd(step)?);
    step.sh.change_dir("tests/cluster");
    parallel_pytest(step, "4", ETCD_TESTS.map(|name| ["--ignore", name]).as_flattened())
}

fn monitoring(step: &Step) -> Result<()> {
    step.sh.set_var("SPANLOG", packages::command(step)?);
    step.sh.set_var("SPANLOG_SCREENSHOTS", environment::results().join("screenshots"));
    step.sh.change_dir("tests/monitoring");
    parallel_pytest(step, "2", &[])
}

fn hardening(step: &Step) -> Result<()> {
    let python = packages::python(step)?;
    step.sh.set_var("SPANLOG_COMMAND", packages::command(step)?);
    step.sh.change_dir("tests/hardening");
    pytest(step, &python, &["--quiet"])
}

fn celery(step: &Step) -> Result<()> {
    tools::pip(step, "celery")?;
    step.sh.set_var("PYTHONPATH", tools::kombu_tests(step)?);
    let python = packages::python(step)?;
    step.sh.change_dir("tests/celery");
    // More processes than cores, because the tests mostly wait.
    pytest(step, &python, &["--quiet", "--numprocesses=4", "--dist=worksteal"])
}

fn mosquitto(step: &Step) -> Result<()> {
    step.sh.set_var("SPANLOG", packages::command(step)?);
    packages::mosquitto_plugin(step)?;
    step.sh.change_dir("integrations/mosquitto/tests");
    parallel_pytest(step, "3", &[])
}

fn mqtt(step: &Step) -> Result<()> {
    let sh = &step.sh;
    sh.set_var("SPANLOG_COMMAND", packages::command(step)?);
    let home = packages::mqtt(step)?;
    step.run(cmd!(sh, "cp -r integrations/aedes/test {home}"))?;
    sh.copy_file("bindings-node/test/limits.js", home.join("test"))?;
    // The tests do not delete their stores.
    let stores = sh.create_temp_dir()?;
    sh.set_var("TMPDIR", stores.path());
    sh.change_dir(&home);

    let options = ["--test-concurrency=3", "--test-timeout=900000"];
    let files = packages::files_with_suffix(step, Path::new("test"), ".test.js")?;
    node_test(step, &[&options[..], &["--expose-gc"]].concat(), &files)?;
    aedes(step, &options)?;
    step.check(
        "TypeScript types",
        cmd!(
            sh,
            "node node_modules/typescript/bin/tsc --noEmit --strict --module node16
             --target es2022 --lib es2022,esnext.disposable --types node test/types.mts"
        ),
    );
    Ok(())
}

/// Runs the tests of aedes with spanlog as their persistence.
fn aedes(step: &Step, options: &[&str]) -> Result<()> {
    const SKIPPED: [(&str, &str); 3] = [
        ("drain-timeout.js", "it depends on the kernel's socket buffers"),
        ("drain-toxiproxy.js", "it needs Docker"),
        ("require.cjs", "it needs Node.js 20.19"),
    ];
    // The test runner can ignore files in node_modules.
    step.run(cmd!(step.sh, "cp -r node_modules/aedes aedes"))?;
    let mut files = packages::files_with_suffix(step, Path::new("aedes/test"), ".js")?;
    files.retain(|file| !file.ends_with("helper.js"));
    for (name, reason) in SKIPPED {
        files.retain(|file| !file.ends_with(name));
        step.skip(name, reason);
    }
    files.push("test/replaced.mjs".into());
    node_test(step, &[options, &["--require=./test/aedes.js"]].concat(), &files)
}
