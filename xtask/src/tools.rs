//! Installs third-party tools and libraries from Debian, PyPI, npm, Maven, Go, conda and rustup.
//!
//! A step fails if it cannot get a tool. It is never skipped, because that would hide its tests.

use std::path::{Path, PathBuf};
use std::sync::Mutex;

use anyhow::{Context, Result, bail};
use xshell::cmd;

use crate::environment;
use crate::session::Step;

/// Held while apt, pip or Maven changes its files. They cannot share them with a second instance.
static INSTALLING: Mutex<()> = Mutex::new(());

/// Something that the system provides.
pub struct Tool {
    name: &'static str,
    /// A shell command that succeeds if the tool is installed.
    probe: &'static str,
    debian_packages: &'static str,
}

const fn tool(name: &'static str, probe: &'static str, debian_packages: &'static str) -> Tool {
    Tool { name, probe, debian_packages }
}

pub const CJSON: Tool = tool("cJSON", "test -e /usr/include/cjson/cJSON.h", "libcjson-dev");
pub const CHROMIUM: Tool = tool("Chromium", "command -v chromium", "chromium fonts-dejavu-core");
pub const CLANG: Tool = tool("clang", "command -v clang++", "clang");
pub const CMAKE: Tool = tool("CMake", "command -v cmake", "cmake");
pub const CONTAINERS: Tool = tool(
    "bubblewrap and qemu",
    "command -v bwrap && command -v qemu-aarch64-static",
    "bubblewrap qemu-user-static",
);
pub const CROSS_GCC: Tool = tool(
    "gcc for ARM and x86-64",
    "command -v aarch64-linux-gnu-gcc && command -v x86_64-linux-gnu-gcc",
    "gcc-aarch64-linux-gnu libc6-dev-arm64-cross gcc-x86-64-linux-gnu libc6-dev-amd64-cross",
);
pub const CURL: Tool = tool("curl", "command -v curl", "curl");
pub const FILE_SYSTEMS: Tool = tool(
    "mkfs for ext4 and btrfs",
    "command -v mkfs.ext4 && command -v mkfs.btrfs && command -v losetup",
    "e2fsprogs btrfs-progs mount",
);
pub const GIT: Tool = tool("Git", "command -v git", "git");
pub const GO: Tool = tool("Go", "command -v go", "golang-go");
pub const IP: Tool = tool("ip", "command -v ip", "iproute2");
pub const JAVA: Tool = tool(
    "Maven and a JDK of Java 17 or later",
    "command -v mvn && javac --release 17 -version",
    "maven default-jdk-headless",
);
pub const MOSQUITTO: Tool =
    tool("the clients of mosquitto", "command -v mosquitto_pub", "mosquitto-clients");
pub const LIBCRYPTO: Tool = tool("libcrypto", "test -e /usr/include/openssl/sha.h", "libssl-dev");
pub const NODE: Tool = tool(
    "npm and Node.js 20.17 or later",
    r#"command -v npm && printf '%s\n' v20.17 "$(node --version)" | sort -CV"#,
    "nodejs npm",
);
pub const OPENSSL: Tool = tool("OpenSSL", "command -v openssl", "openssl");
pub const PKG_CONFIG: Tool = tool("pkg-config", "command -v pkg-config", "pkg-config");
pub const PROTOC: Tool = tool(
    "protoc",
    "command -v protoc && test -e /usr/include/google/protobuf/duration.proto",
    "protobuf-compiler libprotobuf-dev",
);
pub const PYTHON: Tool = tool(
    "Python 3.11 or later with venv",
    "python3 -c 'import ensurepip, sys, venv; sys.exit(sys.version_info < (3, 11))'",
    "python3 python3-venv",
);
pub const RDKAFKA: Tool =
    tool("librdkafka", "test -e /usr/include/librdkafka/rdkafka_mock.h", "librdkafka-dev");
pub const REDIS: Tool = tool("Redis", "command -v redis-check-rdb", "redis-tools");
pub const STRACE: Tool = tool("strace", "command -v strace", "strace");
pub const SYSTEMD: Tool = tool("systemd-analyze", "command -v systemd-analyze", "systemd");
pub const UWSGI: Tool =
    tool("uWSGI for Python", "command -v uwsgi_python3", "uwsgi-core uwsgi-plugin-python3");
pub const VALGRIND: Tool = tool("valgrind", "command -v valgrind", "valgrind");
pub const XFS: Tool = tool("mkfs for XFS", "command -v mkfs.xfs", "xfsprogs");

/// Installs the missing tools with apt-get. Fails if one is still missing afterwards.
pub fn system(step: &Step, tools: &[Tool]) -> Result<()> {
    let missing = || -> Vec<&Tool> { tools.iter().filter(|tool| !tool.exists(step)).collect() };
    if missing().is_empty() {
        return Ok(());
    }
    let _installing = INSTALLING.lock().unwrap();
    let packages: Vec<&str> =
        missing().iter().flat_map(|tool| tool.debian_packages.split(' ')).collect();
    let installed = apt_get_install(step, &packages);
    let names: Vec<&str> = missing().iter().map(|tool| tool.name).collect();
    match installed {
        _ if names.is_empty() => Ok(()),
        Ok(()) => bail!("needs {}; the system's packages are not enough", names.join(", ")),
        Err(_) => {
            bail!("needs {}; run as root: apt-get install {}", names.join(", "), packages.join(" "))
        }
    }
}

impl Tool {
    fn exists(&self, step: &Step) -> bool {
        let probe = self.probe;
        cmd!(step.sh, "sh -c {probe}").quiet().ignore_stdout().ignore_stderr().run().is_ok()
    }
}

pub fn is_root(step: &Step) -> Result<bool> {
    Ok(cmd!(step.sh, "id -u").read()? == "0")
}

fn apt_get_install(step: &Step, packages: &[&str]) -> Result<()> {
    if packages.is_empty() {
        return Ok(());
    }
    println!("installing {}", packages.join(" "));
    let sudo: &[&str] = if is_root(step)? { &[] } else { &["sudo", "-n"] };
    step.run(cmd!(step.sh, "env {sudo...} apt-get update"))?;
    step.run(cmd!(
        step.sh,
        "env {sudo...} env DEBIAN_FRONTEND=noninteractive
         apt-get install --yes --no-install-recommends {packages...}"
    ))
}

/// Puts promtool on the step's `PATH`. Debian 12 has it only in the package of the server.
pub fn promtool(step: &Step) -> Result<()> {
    unpack(step, "promtool", "apt-get download promtool || apt-get download prometheus")
}

/// Puts etcd and etcdctl on the step's `PATH`.
pub fn etcd(step: &Step) -> Result<()> {
    unpack(step, "etcd", "apt-get download etcd-server")?;
    unpack(step, "etcdctl", "apt-get download etcd-client")
}

/// Puts a program on the step's `PATH`, unless it is there. Installing its Debian package, which
/// the shell command `download` fetches, would start a service, so the package is only unpacked.
fn unpack(step: &Step, program: &str, download: &str) -> Result<()> {
    let sh = &step.sh;
    let probe = format!("command -v {program}");
    if cmd!(sh, "sh -c {probe}").quiet().read().is_ok() {
        return Ok(());
    }
    let home = environment::target().join(program);
    let directory = home.join("usr/bin");
    let _installing = INSTALLING.lock().unwrap();
    if !directory.join(program).exists() {
        let sudo: &[&str] = if is_root(step)? { &[] } else { &["sudo", "-n"] };
        step.run(cmd!(sh, "env {sudo...} apt-get update"))
            .with_context(|| format!("needs {program} on the PATH"))?;
        let _directory = sh.push_dir(sh.create_dir(&home)?);
        step.run(cmd!(sh, "sh -c {download}"))?;
        step.run(cmd!(sh, "sh -c 'dpkg-deb --extract *.deb . && rm *.deb'"))?;
    }
    sh.set_var("PATH", format!("{}:{}", directory.display(), sh.var("PATH")?));
    Ok(())
}

/// Installs the packages of `xtask/requirements/LIST.txt` in [`environment::python_tools`].
pub fn pip(step: &Step, list: &str) -> Result<()> {
    pip_from(step, list, &format!("xtask/requirements/{list}.txt"))
}

/// Installs the packages that `file` lists, unless it is unchanged.
pub fn pip_from(step: &Step, name: &str, file: &str) -> Result<()> {
    step.session.step(&format!("pip-{name}"), |step| {
        let sh = &step.sh;
        let home = environment::python_tools();
        let installed = home.join(format!("{name}.txt"));
        let wanted = sh.read_file(file)?;
        if sh.read_file(&installed).is_ok_and(|text| text == wanted) {
            return Ok(());
        }
        system(step, &[PYTHON])?;
        let _installing = INSTALLING.lock().unwrap();
        if !home.join("bin/pip").exists() {
            step.run(cmd!(sh, "python3 -m venv {home}"))?;
        }
        step.run(cmd!(sh, "{home}/bin/pip install --requirement {file}"))?;
        Ok(sh.write_file(installed, wanted)?)
    })
}

/// Returns a directory with the package `t`, the tests of the pinned kombu. Its wheel lacks them.
pub fn kombu_tests(step: &Step) -> Result<PathBuf> {
    let sh = &step.sh;
    let list = sh.read_file("xtask/requirements/celery.txt")?;
    let pinned = list.lines().find(|line| line.starts_with("kombu==")).context("no kombu")?;
    let name = pinned.replace("==", "-");
    let home = environment::target().join(format!("{name}-tests"));
    if !home.join("t/integration/common.py").exists() {
        step.run(cmd!(sh, "pip download --no-deps --no-binary=kombu --dest {home} {pinned}"))?;
        step.run(cmd!(
            sh,
            "tar -xzf {home}/{name}.tar.gz --strip-components=1 -C {home} {name}/t"
        ))?;
    }
    Ok(home)
}

/// Installs the locked npm packages of a directory, and returns their `node_modules`.
pub fn npm(step: &Step, directory: &str) -> Result<PathBuf> {
    let directory_path = environment::root().join(directory);
    let modules = directory_path.join("node_modules");
    step.session.step(&format!("npm-{}", label(directory)), |step| {
        let sh = &step.sh;
        system(step, &[NODE])?;
        sh.change_dir(&directory_path);
        let installed = modules.join(".installed-lock.json");
        let wanted = sh.read_file("package-lock.json")?;
        if sh.read_file(&installed).is_ok_and(|text| text == wanted) {
            return Ok(());
        }
        step.run(cmd!(sh, "npm ci --no-audit --no-fund --ignore-scripts"))?;
        Ok(sh.write_file(installed, wanted)?)
    })?;
    Ok(modules)
}

/// Returns a short name for a directory of the repository: its first part that is neither
/// `brokers` nor `tests`.
fn label(directory: &str) -> &str {
    let mut parts = directory.split('/');
    parts.find(|part| !["brokers", "tests"].contains(part)).unwrap_or(directory)
}

/// Compiles a profile of the Maven project in a directory, and writes its class path.
pub fn maven(step: &Step, directory: &str, profile: &str) -> Result<()> {
    step.session.step(&format!("mvn-{}-{profile}", label(directory)), |step| {
        system(step, &[JAVA])?;
        let _installing = INSTALLING.lock().unwrap();
        step.run(cmd!(
            step.sh,
            "mvn --batch-mode --file {directory}/pom.xml -P{profile}
             compile dependency:build-classpath"
        ))
    })
}

/// Builds the Go program in a directory, and returns its path.
pub fn go(step: &Step, directory: &str) -> Result<PathBuf> {
    let name = format!("go-{}", label(directory));
    let program = environment::target().join(&name);
    step.session.step(&name, |step| {
        system(step, &[GO])?;
        step.sh.change_dir(directory);
        step.run(cmd!(step.sh, "go build -buildvcs=false -o {program} ."))
    })?;
    Ok(program)
}

/// Installs a package of conda-forge, such as `python=3.14`, and returns its prefix.
pub fn conda(step: &Step, package: &str) -> Result<PathBuf> {
    let home = environment::target().join("conda").join(package.replace('=', "-"));
    if !home.join("bin").exists() {
        step.run(cmd!(step.sh, "micromamba create -y -p {home} -c conda-forge {package}"))
            .with_context(|| format!("needs micromamba on the PATH, to install {package}"))?;
    }
    Ok(home)
}

/// Installs Rust's standard library for a target, unless it exists.
pub fn rust_target(step: &Step, target: &str) -> Result<()> {
    let _installing = INSTALLING.lock().unwrap();
    let library = cmd!(step.sh, "rustc --print target-libdir --target {target}").read()?;
    if Path::new(&library).exists() {
        return Ok(());
    }
    step.run(cmd!(step.sh, "rustup target add {target}"))
}
