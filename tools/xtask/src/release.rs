//! `make release`: builds and checks all packages in `target/packages`. Publishes nothing.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::OnceLock;

use anyhow::{Context, Result, ensure};
use xshell::{Cmd, Shell, cmd};

use crate::session::{Session, Step};
use crate::{environment, packages, runners, tools};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The newer versions of Python that install the wheel.
const PYTHON_VERSIONS: [&str; 3] = ["3.12", "3.13", "3.14"];

static OUTPUT: OnceLock<PathBuf> = OnceLock::new();

/// Returns the directory of the packages.
fn output() -> &'static Path {
    OUTPUT.get().expect("a release is running")
}

/// Runs the suites of a release. If all of them pass, lists the packages and their checksums.
pub fn run(
    session: &Session,
    names: &[&str],
    run_suites: impl FnOnce() -> Result<ExitCode>,
) -> Result<ExitCode> {
    // A trial run must not replace the packages of a release.
    let is_complete = names.is_empty() && session.profile == "dist";
    OUTPUT.get_or_init(|| {
        environment::target().join(if is_complete { "packages" } else { "drafts" })
    });
    let sh = Shell::new()?;
    sh.remove_path(output())?;
    sh.change_dir(sh.create_dir(output())?);
    let code = run_suites()?;
    if code == ExitCode::SUCCESS && names.is_empty() {
        sh.write_file("SHA256SUMS", cmd!(sh, "sh -c 'sha256sum -- *'").read()? + "\n")?;
        println!("\nPackages in {}:", output().display());
        cmd!(sh, "sh -c 'du --apparent-size -h -- *'").quiet().run()?;
    }
    Ok(code)
}

/// Returns the output of a command that uses the definitions of `tools/packaging/platforms.sh`.
fn ask_platforms_sh(step: &Step, command: &str) -> Result<String> {
    let script = format!("source tools/packaging/platforms.sh && {command}");
    Ok(cmd!(step.sh, "bash -c {script}").read()?)
}

/// Follows the README on a minimal Debian, as an ordinary user and as root.
pub fn debian(step: &Step) -> Result<()> {
    let mut accounts = step.session.arguments.clone();
    if accounts.is_empty() {
        accounts = vec!["user".to_owned(), "root".to_owned()];
    }
    // Otherwise `make install` has its own default.
    if step.session.profile == "draft" {
        step.sh.set_var("PROFILE", "draft");
    }
    for account in accounts {
        for stage in ["create", "demo", "test", "install", "remove"] {
            let test = cmd!(step.sh, "tests/debian/run.sh {account} {stage}");
            step.check(&format!("{stage} as {account}"), test);
        }
    }
    Ok(())
}

/// Checks that a compatible version only adds to the C ABI and the Rust API of the last release.
pub fn interface(step: &Step) -> Result<()> {
    step.check("only additions", cmd!(step.sh, "tools/packaging/interface.py check"));
    Ok(())
}

/// Builds the binary packages, and installs each in a container with its platform's C library.
pub fn platforms(step: &Step) -> Result<()> {
    let sh = &step.sh;
    let output = output();
    let mut platforms = step.session.arguments.clone();
    if platforms.is_empty() {
        let all = ask_platforms_sh(step, r#"echo "${platforms[*]}""#)?;
        platforms = all.split(' ').map(str::to_owned).collect();
    }
    for list in ["wheel", "test", "release"] {
        tools::pip(step, list)?;
    }
    for platform in &platforms {
        tools::rust_target(step, platform)?;
        if platform.contains("-linux-") {
            step.run(cmd!(sh, "tools/packaging/container.sh {platform}"))?;
        }
    }

    // The host's command writes the manual pages, and exchanges a store with each platform.
    let scratch = sh.create_temp_dir()?;
    let command = scratch.path().join("spanlog");
    let target = environment::target().join("host");
    step.run(cmd!(
        sh,
        "cargo build --locked --profile draft -p spanlog-cli --target-dir {target}"
    ))?;
    sh.copy_file(target.join("draft/spanlog"), &command)?;
    sh.set_var("COMMAND", &command);
    sh.set_var("PROFILE", &step.session.profile);
    step.run(cmd!(sh, "node tools/packaging/npm.mjs pack {output}"))?;
    step.run(cmd!(sh, "node tools/packaging/npm.mjs pack-mqtt {output}"))?;
    for platform in &platforms {
        step.run(cmd!(sh, "tools/packaging/build.sh {output} {platform}"))?;
    }

    // After all builds, so that pip and npm have to choose among the packages.
    for platform in &platforms {
        let deb = platform.ends_with("-gnu").then_some("deb");
        for kind in ["wheel", "npm", "archive"].into_iter().chain(deb) {
            let test = cmd!(sh, "tools/packaging/test-platform.sh {platform} {output} {kind}");
            step.check(&format!("{platform} {kind}"), test);
        }
        check_documents(step, &output.join(format!("spanlog-{VERSION}-{platform}.tar.gz")));
    }
    for tarball in packages::files_with_suffix(step, output, ".tgz")? {
        check_documents(step, &tarball);
    }
    let wheels = packages::files_with_suffix(step, output, ".whl")?;
    step.check("twine check", cmd!(sh, "twine check --strict {wheels...}"));
    Ok(())
}

/// Checks that an archive has the current version, the README, the license and the changelog.
fn check_documents(step: &Step, archive: &Path) {
    let name = archive.file_name().unwrap_or_default().to_string_lossy();
    step.check_with(&format!("documents of {name}"), || {
        ensure!(name.contains(&format!("-{VERSION}")), "{name} is not version {VERSION}");
        let files = cmd!(step.sh, "tar -tzf {archive}").read()?;
        for document in ["/README.md", "/LICENSE", "/CHANGELOG.md"] {
            ensure!(files.lines().any(|file| file.ends_with(document)), "{name} lacks {document}");
        }
        Ok(())
    });
}

/// Packages the crates, and installs the command from them.
pub fn crates(step: &Step) -> Result<()> {
    let sh = &step.sh;
    runners::check_notice(step);
    // Cargo verifies the crates through a registry in the target directory, and unpacks each
    // version only once per registry. In a directory used before, it would compile the old code.
    let target = sh.create_temp_dir()?;
    let target = target.path();
    sh.set_var("CARGO_TARGET_DIR", target);
    let crates = ["spanlog-engine", "spanlog", "spanlog-args", "spanlog-etcd", "spanlog-cli"];
    let mut flags = vec!["--locked"];
    flags.extend(crates.iter().flat_map(|name| ["--package", name]));
    if step.session.profile == "draft" {
        flags.push("--allow-dirty");
    }
    let flags = &flags;
    step.check("cargo publish --dry-run", cmd!(sh, "cargo publish --dry-run {flags...}"));
    step.run(cmd!(sh, "cargo package --no-verify {flags...}"))?;
    let names = crates.map(|name| format!("{name}-{VERSION}"));
    for name in &names {
        let archive = output().join(format!("{name}.crate"));
        sh.copy_file(target.join(format!("package/{name}.crate")), &archive)?;
        check_documents(step, &archive);
    }
    step.check_with("cargo install spanlog-cli", || install_from_crates(step, &names));
    Ok(())
}

/// Installs the command by name, from a local registry with the crates and their dependencies.
fn install_from_crates(step: &Step, names: &[String]) -> Result<()> {
    let sh = &step.sh;
    let home = sh.create_temp_dir()?;
    let home = home.path();
    let registry = home.join("registry");
    step.run(cmd!(sh, "cargo vendor --locked --respect-source-config {registry}"))?;
    for name in names {
        let archive = output().join(format!("{name}.crate"));
        step.run(cmd!(sh, "tar -xzf {archive} -C {registry}"))?;
        let digest = cmd!(sh, "sha256sum {archive}").read()?;
        let checksum = format!(r#"{{"files": {{}}, "package": "{}"}}"#, &digest[..64]);
        sh.write_file(registry.join(name).join(".cargo-checksum.json"), checksum)?;
    }
    let settings = [
        "--config=profile.dev.debug = false".to_owned(),
        "--config=source.crates-io.replace-with = 'packaged'".to_owned(),
        format!("--config=source.packaged.directory = '{}'", registry.display()),
    ];
    step.run(cmd!(
        sh,
        "cargo install --locked --debug --root {home} --target-dir {home}/target {settings...}
         spanlog-cli"
    ))?;
    let version = cmd!(sh, "{home}/bin/spanlog --version").read()?;
    ensure!(version == format!("spanlog {VERSION}"), "unexpected version: {version}");
    Ok(())
}

/// Builds a wheel from the source distribution, and tests it with each version of Python.
pub fn sdist(step: &Step) -> Result<()> {
    let sh = &step.sh;
    for list in ["wheel", "test", "celery", "release"] {
        tools::pip(step, list)?;
    }
    let output = output();
    let scratch = sh.create_temp_dir()?;
    let scratch = scratch.path();
    sh.change_dir("bindings-python");
    step.run(cmd!(sh, "maturin sdist --out {output}"))?;
    let archive = output.join(format!("spanlog-{VERSION}.tar.gz"));
    check_documents(step, &archive);
    step.check("twine check", cmd!(sh, "twine check --strict {archive}"));

    // The files of the archive have a fixed date, so cargo would take an earlier build for current.
    sh.set_var("CARGO_TARGET_DIR", scratch.join("target"));
    sh.set_var("MATURIN_PEP517_ARGS", "--profile draft");
    step.run(cmd!(sh, "pip wheel --no-deps --no-build-isolation -w {scratch} {archive}"))?;
    let wheel = packages::files_with_suffix(step, scratch, ".whl")?.pop().context("no wheel")?;
    let mut interpreters = vec![PathBuf::from("python3")];
    for version in PYTHON_VERSIONS {
        let home = tools::conda(step, &format!("python={version}"))?;
        interpreters.push(home.join("bin/python"));
    }
    for (number, python) in interpreters.iter().enumerate() {
        let home = scratch.join(number.to_string());
        packages::virtual_environment(step, python, &home, &wheel)?;
        let mut tests =
            vec!["tests/test_store.py", "tests/test_buffers.py", "tests/test_errors.py"];
        // It checks the stubs in the wheel with mypy, which only the first interpreter can load.
        if number == 0 {
            tests.push("tests/test_package.py");
        }
        runners::pytest(step, &home.join("bin/python"), &tests)?;
    }
    Ok(())
}

/// Installs and tests the library of `make install SLIM=1`.
pub fn slim(step: &Step) -> Result<()> {
    let prefix = environment::target().join("slim/installed");
    step.run(cmd!(step.sh, "tools/install.sh {prefix}").env("SLIM", "1"))?;
    tools::use_libraries(step)?;
    step.sh.set_var("SPANLOG_PREFIX", prefix);
    runners::parallel_pytest(step, "2", &["tests/c", "-m", "slim"])
}

/// Compiles with the oldest supported Rust, for macOS, and for systems that must be refused.
pub fn compilers(step: &Step) -> Result<()> {
    let sh = &step.sh;
    let shipped = packages::SHIPPED.iter().filter(|package| !package.ends_with("-examples"));
    let shipped: &Vec<_> = &shipped.collect();

    let macos = "aarch64-apple-darwin";
    tools::pip(step, "release")?;
    tools::rust_target(step, macos)?;
    // The build script of ring compiles C even for lints.
    let compiler = ask_platforms_sh(step, &format!("cross_compiler {macos}"))?;
    sh.set_var("CARGO_TARGET_DIR", environment::target().join("compilers"));

    let oldest = concat!(env!("CARGO_PKG_RUST_VERSION"), ".0");
    let cargo = cargo_of_version(step, oldest)?;
    step.check(&format!("Rust {oldest}"), cargo.args(["check", "--locked"]).args(shipped));

    let clippy = cmd!(sh, "cargo clippy --locked --target {macos} {shipped...} -- -D warnings");
    step.check("lints for macOS", clippy.env("CC_aarch64_apple_darwin", compiler));

    for package in ["spanlog", "spanlog-cli", "spanlog-python"] {
        check_refusal(step, package, "x86_64-pc-windows-gnu");
    }
    check_refusal(step, "spanlog", "i686-unknown-linux-gnu");
    Ok(())
}

/// Returns the command `cargo` of a version of Rust, from rustup or else from conda-forge.
fn cargo_of_version<'a>(step: &'a Step, version: &str) -> Result<Cmd<'a>> {
    let sh = &step.sh;
    if step.run(cmd!(sh, "rustup toolchain install --profile minimal {version}")).is_ok() {
        return Ok(cmd!(sh, "rustup run {version} cargo"));
    }
    let programs = tools::conda(step, &format!("rust={version}"))?.join("bin");
    let path = format!("{}:{}", programs.display(), sh.var("PATH")?);
    Ok(cmd!(sh, "{programs}/cargo").env("PATH", path))
}

/// Checks that cargo fails with spanlog's message, and with no error of the compiler.
fn check_refusal(step: &Step, package: &str, target: &str) {
    step.check_with(&format!("{package} refuses {target}"), || {
        tools::rust_target(step, target)?;
        let check = cmd!(step.sh, "cargo check --locked --package {package} --target {target}");
        let output = check.ignore_status().output()?;
        let text = String::from_utf8_lossy(&output.stderr);
        let errors: Vec<&str> = text.lines().filter(|line| line.starts_with("error")).collect();
        let refusals = errors.iter().filter(|line| line.contains("use WSL 2")).count();
        let is_from_compiler =
            |line: &&str| line.starts_with("error[") || line.contains("could not compile");
        ensure!(!output.status.success(), "cargo succeeded");
        ensure!(
            refusals == 1 && !errors.iter().any(is_from_compiler),
            "unexpected errors:\n{text}"
        );
        Ok(())
    });
}
