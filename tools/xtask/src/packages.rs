//! Builds spanlog and installs its packages in the target directory, as users would get them.
//!
//! All packages of a session come from one `cargo build`. Cargo chooses the features of
//! dependencies for each invocation, so a second one could compile the core again.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use xshell::cmd;

use crate::environment;
use crate::session::{Session, Step};
use crate::tools;

/// Builds all libraries, programs and tests.
pub const WORKSPACE: &[&str] = &["--workspace", "--lib", "--bins", "--tests"];

/// Builds all libraries and programs.
pub const WITH_TOOLS: &[&str] = &["--workspace"];

/// Builds what users get.
pub const SHIPPED: &[&str] = &[
    "--package=spanlog-cli",
    "--package=spanlog-examples",
    "--package=spanlog-ffi",
    "--package=spanlog-node",
    "--package=spanlog-python",
];

/// Runs the session's build, and returns the directory with its programs and libraries.
pub fn build(step: &Step) -> Result<PathBuf> {
    build_part(step.session, "build", &[])
}

/// Runs the part of the session's build that `targets` selects, with the same features.
pub fn build_part(session: &Session, name: &str, targets: &[&str]) -> Result<PathBuf> {
    let Session { profile, build, .. } = session;
    session.step(name, |step| {
        println!("compiling spanlog with the profile {profile}; this takes minutes the first time");
        step.run(cmd!(step.sh, "cargo build --locked --profile {profile} {build...} {targets...}"))
    })?;
    Ok(environment::target().join(profile_directory(profile)))
}

/// Returns the name of the directory that cargo uses for a profile.
pub fn profile_directory(profile: &str) -> &str {
    if profile == "dev" { "debug" } else { profile }
}

/// Runs a step that fills an empty directory from the build directory. Returns the former.
fn install(
    step: &Step,
    name: &str,
    work: impl FnOnce(&Step, &Path, &Path) -> Result<()>,
) -> Result<PathBuf> {
    let built = build(step)?;
    let home = built.join("installed").join(name);
    step.session.step(&format!("install-{name}"), |step| {
        step.sh.remove_path(&home)?;
        step.sh.create_dir(&home)?;
        work(step, &built, &home)
    })?;
    Ok(home)
}

/// Returns the path of the `spanlog` command.
pub fn command(step: &Step) -> Result<PathBuf> {
    // A copy, because other cargo commands may replace the file while tests run it.
    let home = install(step, "command", |step, built, home| {
        Ok(step.sh.copy_file(built.join("spanlog"), home)?)
    })?;
    Ok(home.join("spanlog"))
}

/// Returns the path of a `spanlog` command with the client of etcd. If the session builds the whole
/// workspace, this reuses its core: `tests/Cargo.toml` enables what the client would change in it.
pub fn command_with_etcd(step: &Step) -> Result<PathBuf> {
    let Session { profile, build: packages, .. } = step.session;
    let built = build(step)?;
    let home = built.join("installed/etcd");
    let selection =
        if packages.contains(&"--workspace") { "--workspace" } else { "--package=spanlog-cli" };
    // First, because this build replaces that file.
    command(step)?;
    step.session.step("build-etcd", |step| {
        let build = cmd!(step.sh, "cargo build --locked --profile {profile} {selection}");
        step.run(build.args(["--bin=spanlog", "--features=spanlog-cli/etcd"]))?;
        Ok(step.sh.copy_file(built.join("spanlog"), step.sh.create_dir(&home)?)?)
    })?;
    Ok(home.join("spanlog"))
}

/// Installs the library for C and C++, and returns its prefix.
pub fn c(step: &Step) -> Result<PathBuf> {
    install(step, "c", |step, built, prefix| {
        step.run(cmd!(step.sh, "tools/packaging/install.sh {prefix}").env("BUILD", built))
    })
}

/// Builds the plugin for Mosquitto, and sets the variables with which its tests find both.
pub fn mosquitto_plugin(step: &Step) -> Result<()> {
    let sh = &step.sh;
    tools::use_libraries(step)?;
    tools::pip_from(step, "mosquitto", "integrations/mosquitto/tests/requirements.txt")?;
    let home = environment::target().join("mosquitto");
    step.run(cmd!(sh, "integrations/mosquitto/unpack-mosquitto.sh {home}"))?;
    let prefix = c(step)?;
    let flags = format!("CPPFLAGS=-Werror -isystem {}/include", home.display());
    let make = cmd!(sh, "make --always-make -C integrations/mosquitto OUT={prefix} {flags}");
    step.run(make.env("PKG_CONFIG_PATH", prefix.join("lib/pkgconfig")))?;
    sh.set_var("MOSQUITTO_HOME", home);
    sh.set_var("MOSQUITTO_PLUGIN", prefix.join("mosquitto_spanlog.so"));
    Ok(())
}

/// Installs the wheel in a new virtual environment, and returns the path of its interpreter.
pub fn python(step: &Step) -> Result<PathBuf> {
    tools::pip(step, "wheel")?;
    let home = install(step, "python", |step, built, home| {
        let wheel = pack_wheel(step, &shared_library(built, "_spanlog"), home)?;
        virtual_environment(step, Path::new("python3"), home, &wheel)
    })?;
    Ok(home.join("bin/python"))
}

/// Creates a wheel with maturin's metadata. `maturin build` would compile the core again; the
/// suites of a release test its wheels.
fn pack_wheel(step: &Step, library: &Path, destination: &Path) -> Result<PathBuf> {
    let sh = &step.sh;
    let stage = sh.create_temp_dir()?;
    let stage = stage.path();
    let _in_package = sh.push_dir("bindings-python");
    step.run(cmd!(sh, "cp -r python/spanlog {stage}"))?;
    copy_stripped(step, library, &stage.join("spanlog/_spanlog.abi3.so"))?;
    step.run(cmd!(sh, "maturin pep517 write-dist-info --metadata-directory {stage}"))?;
    step.run(cmd!(sh, "wheel pack {stage} --dest-dir {destination}"))?;
    files_with_suffix(step, destination, ".whl")?.pop().context("no wheel was created")
}

/// Creates a virtual environment with a package of spanlog. It can also import the tools.
pub fn virtual_environment(step: &Step, python: &Path, home: &Path, package: &Path) -> Result<()> {
    let sh = &step.sh;
    step.run(cmd!(sh, "{python} -m venv --without-pip {home}"))?;
    let site_packages = |home: &Path| {
        let program = "import site; print(site.getsitepackages()[0])";
        cmd!(sh, "{home}/bin/python -c {program}").read()
    };
    let tools = site_packages(&environment::python_tools())?;
    sh.write_file(Path::new(&site_packages(home)?).join("tools.pth"), tools)?;
    step.run(cmd!(sh, "{home}/bin/python -m pip install --no-deps --no-build-isolation {package}"))
}

/// Installs the npm packages for this machine in a new project, and returns its directory.
pub fn node(step: &Step) -> Result<PathBuf> {
    install(step, "node", install_node)
}

/// Installs spanlog and aedes-persistence-spanlog in a new project, and returns its directory. All
/// other packages have the versions of the lock file.
pub fn mqtt(step: &Step) -> Result<PathBuf> {
    let modules = tools::npm(step, "integrations/aedes")?;
    install(step, "mqtt", |step, built, home| {
        let sh = &step.sh;
        install_node(step, built, home)?;
        step.run(cmd!(sh, "node tools/packaging/npm.mjs pack-mqtt {home}"))?;
        step.run(cmd!(sh, "cp -RP {modules}/. {home}/node_modules"))?;
        // Not with npm, which would ask the public registry for spanlog.
        let version = env!("CARGO_PKG_VERSION");
        let unpacked = sh.create_dir(home.join("node_modules/aedes-persistence-spanlog"))?;
        step.run(cmd!(
            sh,
            "tar -xzf {home}/aedes-persistence-spanlog-{version}.tgz
             --strip-components=1 -C {unpacked}"
        ))
    })
}

fn install_node(step: &Step, built: &Path, home: &Path) -> Result<()> {
    pack_node(step, built, home)?;
    step.run(cmd!(step.sh, "node tools/packaging/npm.mjs install {home} {home}"))
}

fn pack_node(step: &Step, built: &Path, destination: &Path) -> Result<()> {
    let sh = &step.sh;
    let host = cmd!(sh, "rustc --print host-tuple").read()?;
    let stage = sh.create_temp_dir()?;
    let library = stage.path().join("library");
    copy_stripped(step, &shared_library(built, "spanlog_node"), &library)?;
    step.run(cmd!(sh, "node tools/packaging/npm.mjs pack {destination}"))?;
    step.run(cmd!(sh, "node tools/packaging/npm.mjs pack {destination} {host} {library}"))
}

/// `cargo xtask pack`: creates the tarballs that a user installs from a checkout.
pub fn pack_for_user(session: &Session, with_mqtt: bool, directory: &str) -> Result<()> {
    let destination = std::path::absolute(directory)?;
    tools::set_up(&["pack"])?;
    session.step("pack", |step| {
        pack_node(step, &build(step)?, &destination)?;
        if with_mqtt {
            step.run(cmd!(step.sh, "node tools/packaging/npm.mjs pack-mqtt {destination}"))?;
        }
        for tarball in files_with_suffix(step, &destination, ".tgz")? {
            println!("{}", tarball.display());
        }
        Ok(())
    })
}

/// Builds the broker for RocketMQ clients, which has a workspace of its own. Returns its path.
pub fn rocketmq_broker(step: &Step) -> Result<PathBuf> {
    let target = environment::target().join("rocketmq");
    let profile = &step.session.profile;
    step.session.step("build-rocketmq", |step| {
        let build = cmd!(
            step.sh,
            "cargo rustc --locked --manifest-path integrations/rocketmq/Cargo.toml
             --target-dir {target} --profile {profile} -- -D warnings"
        );
        // Lints during the build, because `cargo clippy` would compile all dependencies again.
        step.run(build.env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver"))
    })?;
    Ok(target.join(profile_directory(profile)).join("spanlog-rocketmq"))
}

/// Copies a library without its debug information and local symbols, which are most of its size.
fn copy_stripped(step: &Step, library: &Path, copy: &Path) -> Result<()> {
    step.run(cmd!(step.sh, "strip -S -x -o {copy} {library}"))
}

fn shared_library(built: &Path, name: &str) -> PathBuf {
    built.join(format!("lib{name}{}", std::env::consts::DLL_SUFFIX))
}

/// Returns the files of a directory whose names end with `suffix`, sorted.
pub fn files_with_suffix(step: &Step, directory: &Path, suffix: &str) -> Result<Vec<PathBuf>> {
    let mut files = step.sh.read_dir(directory)?;
    files.retain(|file| file.to_string_lossy().ends_with(suffix));
    Ok(files)
}
