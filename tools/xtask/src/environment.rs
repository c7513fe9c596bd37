//! The directories and the environment variables of all steps.

use std::env;
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use anyhow::Result;

/// Returns the root directory of the repository.
pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("this is tools/xtask")
}

/// Returns the directory for all build output.
pub fn target() -> &'static Path {
    static TARGET: LazyLock<PathBuf> = LazyLock::new(|| match env::var_os("CARGO_TARGET_DIR") {
        Some(path) => std::path::absolute(path).expect("invalid CARGO_TARGET_DIR"),
        None => root().join("target"),
    });
    &TARGET
}

/// Returns the directory with the log and the results of each step.
pub fn results() -> PathBuf {
    target().join("results")
}

/// Returns the virtual environment with the tools from PyPI. Its programs are on the `PATH`.
pub fn python_tools() -> PathBuf {
    target().join("python-tools")
}

/// Returns the directory with what `tools/setup.sh` has provided without root.
pub fn unpacked() -> PathBuf {
    target().join("unpacked")
}

/// Returns true in continuous integration.
pub fn is_ci() -> bool {
    env::var_os("CI").is_some_and(|value| !value.is_empty() && value != "false")
}

/// Sets the variables that all commands inherit. Requires: no other thread is running.
pub fn prepare() -> Result<()> {
    fs::create_dir_all(results())?;
    let mut path = vec![python_tools().join("bin"), unpacked().join("bin")];
    path.extend(env::split_paths(&env::var_os("PATH").unwrap_or_default()));
    path.extend(["/usr/sbin", "/sbin"].map(PathBuf::from));
    set("PATH", env::join_paths(path)?);
    set("CARGO_TARGET_DIR", target());
    set("TMPDIR", temporary_directory()?);
    if env::var_os("RUSTC_WRAPPER").is_none() {
        set("RUSTC_WRAPPER", root().join("tools/rustc-wrapper.sh"));
    }
    set("PIP_DISABLE_PIP_VERSION_CHECK", "1");
    set("PIP_ROOT_USER_ACTION", "ignore");
    set("PIP_USER", "0");
    set("PYTHONDONTWRITEBYTECODE", "1");
    // Otherwise a log would not show the progress of pytest.
    set("PYTHONUNBUFFERED", "1");

    // `cargo run` describes this package in these variables. The build script of ring depends on
    // them, so cargo would rebuild ring, and therefore the core, after every direct use of cargo.
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            remove(&name);
        }
    }
    // `cargo run` also adds target/debug, whose libspanlog.so would replace the installed one.
    if let Some(paths) = env::var_os("LD_LIBRARY_PATH") {
        let others = env::split_paths(&paths).filter(|path| !path.starts_with(target()));
        set("LD_LIBRARY_PATH", env::join_paths(others)?);
    }
    Ok(())
}

fn set(name: &str, value: impl AsRef<OsStr>) {
    // SAFETY: only `prepare` calls this, before other threads exist.
    unsafe { env::set_var(name, value) };
}

fn remove(name: &OsStr) {
    // SAFETY: only `prepare` calls this, before other threads exist.
    unsafe { env::remove_var(name) };
}

/// Returns a directory on a disk with free space. On a nearly full disk, the stores of the tests
/// would delete segments early and refuse messages.
fn temporary_directory() -> Result<PathBuf> {
    let in_target = target().join("tmp");
    fs::create_dir_all(&in_target)?;
    let candidates = [env::temp_dir(), in_target, PathBuf::from("/dev/shm")];
    Ok(candidates.into_iter().find(|path| has_space(path)).unwrap_or_else(|| {
        eprintln!("warning: set TMPDIR to a disk that is less than 60 % full and has 4 GiB free");
        env::temp_dir()
    }))
}

fn has_space(directory: &Path) -> bool {
    let Ok(output) = Command::new("df").arg("-Pk").arg(directory).output() else { return false };
    let table = String::from_utf8_lossy(&output.stdout);
    let row = table.lines().nth(1).unwrap_or_default();
    let kib: Vec<u64> = row.split_whitespace().filter_map(|word| word.parse().ok()).collect();
    let [_total, used, free, ..] = kib[..] else { return false };
    used * 100 < (used + free) * 60 && free > 4 << 20
}
