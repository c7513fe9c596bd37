//! Tests of `--apply` and `SPANLOG_ROOT`. `looking.rs` checks that no plan changes a file.

use std::fs;
use std::process::Output;

use crate::run::{Cli, command};

const OFFSETS: &str = r#"{"offsetTable":{"web@billing":{0:1}}}"#;

/// Runs a command line with `SPANLOG_ROOT` set to the store.
fn run_with_variable(cli: &Cli, line: &str) -> Output {
    let line = line.replace('@', &cli.text(""));
    let words: Vec<_> = line.split(' ').collect();
    command(&words).env("SPANLOG_ROOT", cli.path("store")).output().unwrap()
}

/// clap would suggest to pass the flag as the name of the directory.
#[test]
fn the_error_about_a_misplaced_flag_says_where_it_belongs() {
    let cli = Cli::filled(1);
    for line in ["disks drain @/a --apply", "disks --apply remove @/a"] {
        let refusal = run_with_variable(&cli, line);
        let text = String::from_utf8(refusal.stderr).unwrap();
        assert_eq!(refusal.status.code(), Some(2));
        assert!(text.contains("tip: `--apply` goes after a command that prints a plan"), "{text}");
    }
}

#[test]
fn each_plan_names_the_store_and_the_flag() {
    let cli = Cli::filled(2000);
    fs::write(cli.path("offsets"), OFFSETS).unwrap();
    cli.run("disks add @/c").text_with_warnings();
    let root = cli.text("store");
    for line in [
        "disks remove @/c",
        "cursors import @/offsets",
        "cursors reset --topic web --name billing --to start",
        "cursors purge --topic web --name billing",
        "cursors delete --topic web --name billing",
        "parked cancel --topic web key",
        "state delete key",
        "recover",
        "replication truncate --at 131072",
        "clean --before 65536",
        "clean",
        "delete-topic --topic web",
        "destroy",
    ] {
        let text = String::from_utf8(run_with_variable(&cli, line).stdout).unwrap();
        let hint = format!("nothing was changed in {root}; add --apply to carry this out\n");
        assert!(text.ends_with(&hint), "{line}: {text}");
        for (flag, is_applied) in [("", false), ("--apply", true)] {
            let report = cli.run(&format!("{line} {flag} --json")).object_with_warnings();
            assert_eq!(report["root"], root, "{line}");
            assert_eq!(report["applied"], is_applied, "{line}");
        }
    }
    assert!(!cli.path("store").exists());
}

#[test]
fn the_command_line_takes_precedence_over_the_variable() {
    let cli = Cli::new();
    cli.run("append --topic t variable").text();
    cli.run("append --root @/other --segment-size 1MiB --topic t flag").text();
    fs::write(cli.path("conf"), format!("storePathRootDir={}\n", cli.text("other"))).unwrap();
    let read = |flags: &str| run_with_variable(&cli, &format!("read --bodies{flags}")).stdout;
    assert_eq!(read(""), b"variable\n");
    assert_eq!(read(" --root @other"), b"flag\n");
    assert_eq!(read(" --conf @conf"), b"flag\n");
    let empty = command(&["read"]).env("SPANLOG_ROOT", "").output().unwrap();
    assert_eq!(empty.status.code(), Some(2));
}

#[test]
fn queues_and_benchmarks_ignore_the_variable() {
    let cli = Cli::filled(1);
    assert_eq!(run_with_variable(&cli, "queue push tea").status.code(), Some(2));
    let bench = run_with_variable(&cli, "bench --size 1 --count 1 --segment-size 1MiB");
    assert!(bench.status.success(), "{bench:?}");
    assert_eq!(cli.run("read --json").objects().len(), 1);
}
