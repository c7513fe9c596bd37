//! Tests that the advice in hints and error messages works. Each test causes an error and then
//! follows the advice.

use std::fs;
use std::process::Command;

use crate::run::Cli;

/// Runs a command that fails, and checks that its hint contains these parts.
#[track_caller]
fn hint(cli: &Cli, line: &str, code: i32, parts: &[&str]) {
    let ran = cli.run(line);
    assert_eq!(ran.code, code, "{ran:?}");
    let hint = ran.stderr.lines().last().unwrap_or_default().trim();
    assert!(hint.starts_with("hint: "), "{ran:?}");
    for part in parts {
        assert!(hint.contains(part), "{part}: {hint}");
    }
}

fn overwrite(cli: &Cli, name: &str) {
    let path = cli.path(name);
    let mut bytes = fs::read(&path).unwrap();
    bytes[300..700].fill(b'X');
    fs::write(&path, bytes).unwrap();
}

/// Regression test: `read --skip-damaged`, which the hint recommends, failed with the same hint.
#[test]
fn hints_for_corrupt_store_work() {
    let cli = Cli::filled(2000);
    overwrite(&cli, "a/00000000000000000000");
    let parts = ["spanlog verify", "spanlog read --skip-damaged", "spanlog repair"];
    hint(&cli, "read --topic web", 11, &parts);
    // Without the offset table, opening the store scans the whole log.
    fs::remove_file(cli.path("store/.spanlog/queues")).unwrap();
    hint(&cli, "read --topic web", 11, &parts);

    assert_eq!(cli.run("verify").code, 1);
    let read = cli.run("read --skip-damaged --json");
    let left = String::from_utf8(read.stdout).unwrap().lines().count();
    assert!((1990..2000).contains(&left), "{left} messages are left");
    assert_eq!(cli.run("repair --apply").code, 0);
    let read = cli.run("read --json");
    assert_eq!(read.text_with_warnings().lines().count(), left);
    assert!(read.stderr.contains("skipping the lost messages"), "{}", read.stderr);
    assert_eq!(cli.run("append --topic web another").code, 0);
}

#[test]
fn hints_for_missing_directory_work() {
    let cli = Cli::filled(2000);
    fs::rename(cli.path("b"), cli.path("lost")).unwrap();
    let remove = "spanlog disks remove DIR --apply";
    // Without this file, a broker may have continued the log in the missing directory.
    fs::remove_file(cli.path("store/checkpoint")).unwrap();
    hint(&cli, "read --topic web", 7, &["--allow-offline reads", remove]);
    hint(&cli, "append --topic web --allow-offline more", 7, &[remove]);

    let summary = cli.run("read --skip-damaged --summary --allow-offline --json");
    assert!(!summary.stdout.is_empty(), "{summary:?}");
    assert_eq!(cli.run("disks remove @/b --apply").code, 0);
    assert_eq!(cli.run("append --topic web more").code, 0);
    cli.run("verify").text();
}

#[test]
fn hint_for_corrupt_record_queue_works() {
    let cli = Cli::new();
    let lines: String = (0..2000).map(|n| format!("line {n}\n")).collect();
    let queue = "--root @/q --json";
    let line = format!("queue push {queue} --segment-size 64KiB --lines");
    assert_eq!(cli.run_with(&line, lines.as_bytes()).code, 0);
    overwrite(&cli, "q/segments/00000000000000000000");
    hint(&cli, "queue pop --root @/q --count 2000", 11, &["spanlog queue pop --skip-damaged"]);
    assert_eq!(cli.run("queue pop --root @/q --skip-damaged --count 100").code, 0);
}

/// Runs a command that fails, and checks that its error message contains `part`.
#[track_caller]
fn advice(cli: &Cli, line: &str, code: i32, part: &str) {
    let error = cli.run(&format!("{line} --json")).error(code);
    assert!(error["message"].as_str().unwrap().contains(part), "{error}");
}

#[test]
fn segment_directory_as_root_suggests_the_store() {
    let cli = Cli::filled(100);
    let root = cli.text("store");
    advice(&cli, "read --root @/a", 3, &format!("did you mean the store {root}?"));
    assert_eq!(cli.run(&format!("read --root {root} --json")).objects().len(), 100);
}

#[test]
fn incomplete_path_options_are_completed() {
    let cli = Cli::filled(100);
    assert_eq!(cli.run("read --directory @/b --json").objects().len(), 100);
    assert_eq!(cli.run("read --directory @/a --directory @/b --json").objects().len(), 100);
    assert_eq!(cli.run("read --json").objects().len(), 100);
}

#[test]
fn copied_root_can_adopt_directories() {
    let cli = Cli::filled(100);
    let mut copy = Command::new("cp");
    copy.arg("-a").args([cli.path("store"), cli.path("copy")]);
    assert!(copy.status().unwrap().success());
    advice(&cli, "append --root @/copy --topic web more", 8, "with the option `adopt`");
    assert_eq!(cli.run("append --root @/copy --topic web --adopt more").code, 0);
}

#[test]
fn read_only_role_for_active_segment_is_explained() {
    let cli = Cli::filled(100);
    let line = "append --adopt --directory @/a=read-only --directory @/b=read-only --topic web x";
    advice(&cli, line, 3, "the option adopt, or open it read-only");
    assert_eq!(cli.run("read --json").objects().len(), 100);
    assert_eq!(
        cli.run("append --directory @/a=read-write --directory @/b --topic web more").code,
        0
    );
}

#[test]
fn interrupted_destroy_can_be_finished() {
    let cli = Cli::filled(100);
    fs::write(cli.path("store/.spanlog/destroying"), "").unwrap();
    advice(&cli, "append --topic web more", 3, "destroy it again to finish");
    assert_eq!(cli.run("destroy --apply").code, 0);
    assert_eq!(cli.run("append --topic web more").code, 0);
}
