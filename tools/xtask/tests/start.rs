//! What happens before the first step: `tools/setup.sh`, and the reset of the environment.

use std::collections::BTreeSet;

use xshell::{Shell, TempDir, cmd};

const XTASK: &str = env!("CARGO_BIN_EXE_xtask");
const SETUP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../setup.sh");

#[test]
#[cfg(target_os = "linux")]
fn commands_do_not_notice_how_the_driver_was_started() {
    let sh = Shell::new().unwrap();
    let hostile = r#"umask 077; ulimit -S -n 99 -f 9999 -s 999 -t 999 -v 9999999
        exec env --ignore-signal --block-signal TZ=XYZ-13 LC_ALL=POSIX LANG=tr_TR NO_COLOR=1 \
            PYTHONOPTIMIZE=1 NODE_OPTIONS=-x SPANLOG_ROOT=/ MAKEFLAGS=n "$@" </dev/zero 7<&0"#;
    let probes: [&[&str]; 5] = [
        &["grep", "-E", "^(SigIgn|SigBlk|Umask)", "/proc/self/status"],
        &["cat", "/proc/self/limits"],
        &["ls", "/proc/self/fd"],
        &["readlink", "/proc/self/fd/0"],
        &["sh", "-c", "env | sort"],
    ];
    for probe in probes {
        let expected = cmd!(sh, "{XTASK} exec -- {probe...}").read().unwrap();
        let found = cmd!(sh, "bash -ec {hostile} bash {XTASK} exec -- {probe...}").read().unwrap();
        // Only the first difference, because the settings of registries can contain passwords.
        assert_eq!(found.lines().zip(expected.lines()).find(|(a, b)| a != b), None, "{probe:?}");
        assert_eq!(found.len(), expected.len(), "{probe:?}");
    }
}

#[test]
fn settings_of_tests_and_registries_are_inherited() {
    let sh = Shell::new().unwrap();
    sh.set_var("SPANLOG_INHERIT", "CHOSEN");
    for name in ["SPANLOG_SEED", "https_proxy", "npm_config_registry", "PIP_INDEX_URL", "CHOSEN"] {
        assert_eq!(cmd!(sh, "{XTASK} exec -- printenv {name}").env(name, "7").read().unwrap(), "7");
    }
}

/// Otherwise `make` would compile the driver, and then ask for a password again.
#[test]
fn a_tier_needs_the_tools_of_all_its_suites() {
    let sh = Shell::new().unwrap();
    let help = cmd!(sh, "{XTASK} help").read().unwrap();
    let (_, rows) = help.split_once("Suites:\n").unwrap();
    for tier in ["test", "test-system", "release"] {
        let mut suites = BTreeSet::new();
        for row in rows.lines() {
            let mut words = row.split_whitespace();
            if words.next() == Some(tier) {
                suites.extend(words.next());
            }
        }
        let expected = cmd!(sh, "{SETUP} --list {suites...}").read().unwrap();
        assert_eq!(cmd!(sh, "{SETUP} --list {tier}").read().unwrap(), expected, "{tier}");
    }
}

/// An ordinary user without a network, whose sudo fails. The suite `debian` has a real one.
struct Machine {
    sh: Shell,
    home: TempDir,
}

impl Machine {
    fn new() -> Self {
        let sh = Shell::new().unwrap();
        let home = sh.create_temp_dir().unwrap();
        let machine = Self { sh, home };
        machine.add(&["id"], "echo 1000");
        machine.add(&["apt-get", "curl"], "exit 1");
        machine.add(&["sudo"], "echo PASSWORD >&2; exit 1");
        machine.add(&["cargo", "rustc", "rustfmt", "rustup"], "echo 1.100.0");
        machine.add(&["node", "npm"], "echo v18.19.0");
        machine
    }

    fn add(&self, programs: &[&str], script: &str) {
        for program in programs {
            let path = self.home.path().join(program);
            // In a child process: a file cannot be run while a fork of this one has it open.
            let write = cmd!(self.sh, "sh -c 'cat >\"$0\" && chmod +x \"$0\"' {path}");
            write.stdin(format!("#!/bin/sh\n{script}\n")).run().unwrap();
        }
    }

    /// Returns the messages of a failure.
    fn set_up(&self, goal: &str) -> Result<(), String> {
        let home = self.home.path();
        let command = cmd!(
            self.sh,
            "env -i HOME={home} CARGO_TARGET_DIR={home} PATH={home}:/usr/bin:/bin {SETUP} {goal}"
        );
        let output = command.ignore_status().output().unwrap();
        let messages = String::from_utf8(output.stderr).unwrap();
        if output.status.success() { Ok(()) } else { Err(messages) }
    }
}

#[test]
fn the_node_of_debian_is_accepted_and_its_rust_is_not() {
    let machine = Machine::new();
    assert_eq!(machine.set_up("node"), Ok(()));
    machine.add(&["rustc"], "echo rustc 1.63.0");
    let messages = machine.set_up("node").unwrap_err();
    assert!(messages.contains("installing rustup"), "{messages}");
}

#[test]
fn all_missing_packages_take_one_password_or_one_command() {
    let machine = Machine::new();
    machine.add(&["cc", "node", "python3", "uwsgi_python3"], "exit 1");
    let messages = machine.set_up("test").unwrap_err();
    assert_eq!(messages.matches("PASSWORD").count(), 1, "{messages}");
    let advice = messages.lines().last().unwrap();
    for word in ["apt-get", "build-essential", "libcjson-dev", "npm", "python3-venv", "uwsgi-core"]
    {
        assert!(advice.contains(word), "{messages}");
    }
}
