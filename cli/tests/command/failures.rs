//! Tests for exit codes and error messages, as text and in JSON.

use std::fs;
use std::process::Command;

use serde_json::json;

use crate::run::{Cli, SmallDisk, command, run_with};

#[test]
fn usage_errors_create_no_store() {
    let none: [&str; 0] = [];
    assert_eq!(run_with(&none, b"").code, 2);
    let rows = [
        "append --topic t",
        "append --topic t --queues 0 x",
        "append --topic t --queue 1 --queues 2 x",
        "append --topic t --tag-column 0 --lines",
        "append --topic t --tag-column 1 x",
        "append --topic t --batch 2 x",
        "append --topic t --body-file a x",
        "append --topic t --property novalue x",
        "append --topic t --segment-size 50M x",
        "append --topic t --retention 72h x",
        "init --retention 72",
        "init --thresholds clean:75",
        "init --delete-hours 24",
        "init --placement best",
        "append --topic t --directory @/a=drainig x",
        "append --topic t --root @/r --conf @/c x",
        "read --queue 1",
        "read --bodies --json",
        "frobnicate",
    ];
    let cli = Cli::new();
    for row in rows {
        let mut words = cli.words(row);
        words.push("--json".into());
        let error = run_with(&words, b"").error(2);
        assert_eq!(error["kind"], "usage", "{row}");
    }
    assert!(!fs::exists(cli.path("store")).unwrap(), "a usage error created a store");
    let unnamed = run_with(&["read", "--json"], b"").error(2);
    assert!(unnamed["message"].as_str().unwrap().contains("--root"));
    assert_eq!(run_with(&["--help"], b"").code, 0);
    assert_eq!(run_with(&["append", "--help"], b"").code, 0);
}

#[test]
fn invalid_and_too_large_errors_have_details() {
    let cli = Cli::new();
    let error = cli.run("read --json").error(3);
    let expected = json!({
        "kind": "invalid", "message": "no store found", "path": cli.text("store"),
        "offset": null, "limit": null, "range": null,
    });
    assert_eq!(error, expected);
    let text = cli.run("read");
    assert_eq!((text.code, text.stdout.len()), (3, 0));
    assert!(text.stderr.starts_with("error: invalid: no store found: "), "{text:?}");
    for topic in ["a/b", "..", "a\u{e9}"] {
        let line = format!("append --topic {topic} x --segment-size 64KiB --json");
        assert_eq!(cli.run(&line).error(3)["kind"], "invalid");
    }
    cli.run("config --thresholds clean:0.01 --json").error(3);
    cli.run("config --max-body 10B").text();
    let large = cli.run_with("append --topic t --body-file - --json", b"12345678901");
    let error = large.error(4);
    assert_eq!((&error["kind"], &error["limit"]), (&json!("too_large"), &json!(10)));
    assert!(error["message"].as_str().unwrap().contains("11 bytes, the limit is 10"), "{error}");
    fs::write(cli.path("big"), [0; 100]).unwrap();
    let error = cli.run("append --topic t --body-file @/big --json").error(4);
    assert_eq!(error["offset"], 100);
    cli.run("config --max-body 4B").text();
    let lines = cli.run_with("append --topic t --lines --json", b"1234\n12345\n1\n");
    assert!(lines.error(4)["message"].as_str().unwrap().contains("line 2 of standard input"));
    assert_eq!(cli.run("read --topic t --json").objects().len(), 1);
    assert_eq!(cli.run("read --topic nope --json").error(3)["kind"], "invalid");
    assert_eq!(cli.run("read --topic t --queue 9 --json").error(3)["kind"], "invalid");
}

#[test]
fn missing_input_file_creates_no_store() {
    let cli = Cli::new();
    let error = cli.run("append --topic t --lines @/nope --json").error(1);
    assert_eq!((&error["kind"], &error["path"]), (&json!("other"), &json!(cli.text("nope"))));
    cli.run("append --topic t --body-file @/nope --json").error(1);
    cli.run("append --topic t --lines @/ --json").error(1);
    cli.run("inspect --conf @/nope --json").error(1);
    assert!(!fs::exists(cli.path("store")).unwrap());
}

/// Regression test: opening an empty directory created a `lock` file and reported a misleading
/// error.
#[test]
fn empty_directory_is_not_a_store() {
    let cli = Cli::new();
    fs::create_dir(cli.path("store")).unwrap();
    for row in ["inspect", "read", "disks", "clean", "recover", "destroy --apply"] {
        let error = cli.run(&format!("{row} --json")).error(3);
        assert_eq!(error["message"], "no store found", "{row}");
        assert_eq!(fs::read_dir(cli.path("store")).unwrap().count(), 0, "{row}");
    }
}

/// Regression test: an unsupported tag operator and a different segment size were silently ignored.
#[test]
fn misunderstood_options_cause_warnings() {
    let cli = Cli::new();
    cli.run("append --topic t --tags a --segment-size 64KiB x").text();
    cli.run("append --topic t --tags a --segment-size 64KiB x").text();
    let larger = cli.run("append --topic t --segment-size 1MiB x");
    assert_eq!(larger.code, 0);
    assert!(
        larger.stderr.contains("1.00 MiB is ignored: the segments of this store have 64.00 KiB")
    );
    let mut words = cli.words("read --topic t");
    words.extend(["--tags".into(), "a && b".into()]);
    let read = run_with(&words, b"");
    assert_eq!((read.code, read.stdout.len()), (0, 0));
    assert!(read.stderr.contains("\"a && b\" is treated as a single tag"), "{read:?}");
}

/// Regression test: the error named the default root `~/store` without an explanation.
#[test]
fn default_root_of_broker_conf_is_explained() {
    let cli = Cli::new();
    fs::write(cli.path("broker.conf"), "deleteWhen=04\n").unwrap();
    let mut read = command(&cli.words("read --conf @/broker.conf"));
    read.env("HOME", cli.path(""));
    let output = read.output().unwrap();
    let text = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(3));
    assert!(text.contains("storePathRootDir is not set, using RocketMQ's default"), "{text}");
    cli.run("append --topic t --segment-size 64KiB x").text();
    let output = read.output().unwrap();
    assert_eq!((output.status.code(), output.stderr.len()), (Some(0), 0), "{output:?}");
}

/// Without a signal handler, the operating system kills a process that exceeds the limit (SIGXFSZ).
#[test]
fn file_size_limit_is_a_full_error() {
    let cli = Cli::new();
    let mut words = vec!["-c", "ulimit -f 200; exec \"$@\"", "sh", env!("CARGO_BIN_EXE_spanlog")];
    let line = cli.words("append --topic t --segment-size 1MiB x --json");
    words.extend(line.iter().map(String::as_str));
    let output = Command::new("sh").args(words).output().unwrap();
    assert_eq!(output.status.code(), Some(5), "{output:?}");
    // It follows the warning that the store is new.
    let last = str::from_utf8(&output.stderr).unwrap().lines().last().unwrap();
    let error: serde_json::Value = serde_json::from_str(last).unwrap();
    let error = &error["error"];
    assert!(error["message"].as_str().unwrap().contains("ulimit -f"), "{error}");
    assert_eq!(error["limit"], 102_400);
}

#[test]
fn few_file_descriptors_are_sufficient() {
    let cli = Cli::new();
    let lines: String = (0..3000).map(|n| format!("line {n} of many\n")).collect();
    fs::write(cli.path("lines"), lines).unwrap();
    let run_limited = |line: &str| {
        let binary = env!("CARGO_BIN_EXE_spanlog");
        let lines = cli.path("lines");
        // The command inherits the file descriptors that the calling shell left open.
        let command = "ulimit -n $((36 + $(ls /proc/self/fd | wc -l))); exec \"$@\" <\"$0\"";
        let mut words = vec!["-c", command, lines.to_str().unwrap(), binary];
        let line = cli.words(line);
        words.extend(line.iter().map(String::as_str));
        let output = Command::new("sh").args(words).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        serde_json::from_slice::<serde_json::Value>(&output.stdout).unwrap()
    };
    let line = "append --topic web --lines --queues 200 --segment-size 4KiB --json --summary";
    assert_eq!(run_limited(line)["appended"], 3000);
    assert!(fs::read_dir(cli.path("store/commitlog")).unwrap().count() > 64);
    assert_eq!(run_limited("read --topic web --skip-damaged --summary --json")["messages"], 3000);
    run_limited("append --topic web --durable --json one-more");
    assert_eq!(run_limited("read --topic web --skip-damaged --summary --json")["messages"], 3001);
}

#[test]
fn missing_directory_is_offline() {
    let cli = Cli::filled(2000);
    fs::rename(cli.path("b"), cli.path("elsewhere")).unwrap();
    // Without this file, a broker may have continued the log in the missing directory.
    fs::remove_file(cli.path("store/checkpoint")).unwrap();
    let error = cli.run("inspect --json").error(7);
    assert_eq!((&error["kind"], &error["path"]), (&json!("offline"), &json!(cli.text("b"))));
    let text = cli.run("inspect");
    assert!(text.stderr.contains("--allow-offline"), "{text:?}");
    let found = cli.run("inspect --allow-offline --json").object();
    assert!(!found["offline"].as_array().unwrap().is_empty(), "{found}");
    let read = cli.run("read --allow-offline --skip-damaged --summary --json");
    assert_eq!(read.error(7)["kind"], "offline");
    let summary = String::from_utf8(read.stdout).unwrap();
    assert!(summary.contains("\"damaged\":0"), "{summary}");
    fs::rename(cli.path("elsewhere"), cli.path("b")).unwrap();
    assert_eq!(cli.run("read --json").objects().len(), 2000);
}

#[test]
fn directory_of_another_store_is_foreign() {
    let cli = Cli::filled(10);
    let line = "append --root @/other --directory @/b --topic t x --json";
    let error = cli.run(line).error(8);
    assert_eq!((&error["kind"], &error["path"]), (&json!("foreign"), &json!(cli.text("b"))));
}

#[test]
fn read_can_continue_after_corrupt_message() {
    let cli = Cli::filled(300);
    let message = cli.run("read --count 100 --json").objects().remove(99);
    let segment = cli.run("inspect --json").object()["segments"][0]["path"].clone();
    let segment = segment.as_str().unwrap();
    let position = message["position"].as_u64().unwrap() as usize;
    let mut bytes = fs::read(segment).unwrap();
    let at = bytes[position..].windows(4).position(|w| w == b"line").unwrap();
    bytes[position + at] ^= 1;
    fs::write(segment, bytes).unwrap();
    let stopped = cli.run("read --bodies");
    assert_eq!((stopped.code, String::from_utf8_lossy(&stopped.stdout).lines().count()), (11, 99));
    let read = cli.run("read --skip-damaged --summary --json");
    let error = read.error(11);
    assert_eq!((&error["kind"], &error["path"]), (&json!("corrupt"), &json!(segment)));
    assert_eq!(error["offset"], message["position"]);
    let summary: serde_json::Value = serde_json::from_slice(&read.stdout).unwrap();
    assert_eq!((&summary["messages"], &summary["damaged"]), (&json!(299), &json!(1)));
    let text = cli.run("read --skip-damaged --summary");
    assert_eq!(text.code, 11);
    assert!(text.stderr.contains("error: corrupt: 1 message cannot be read"), "{text:?}");
}

#[test]
fn full_disk_refuses_appends_but_not_reads() {
    let cli = Cli::new();
    fs::create_dir(cli.path("small")).unwrap();
    let Some(_disk) = SmallDisk::mount(&cli.path("small"), "1m") else {
        println!("skipped: no permission to mount a file system");
        return;
    };
    let input = "0123456789".repeat(10) + "\n";
    let init = "init --root @/small/s --directory @/small/d --segment-size 64KiB \
        --queue-file-size 2000B --forced-clean=false --shared=false";
    cli.run(init).text();
    let line = "append --root @/small/s --topic t --lines --json";
    let full = cli.run_with(line, input.repeat(10_000).as_bytes());
    let error = full.error(5);
    let acks = String::from_utf8(full.stdout).unwrap().lines().count();
    let read =
        cli.run("read --root @/small/s --skip-damaged --summary --json").object_with_warnings();
    let disks = cli.run("inspect --root @/small/s --json").object_with_warnings();
    assert_eq!(error["kind"], "full");
    assert!(acks > 1000, "{acks}");
    assert_eq!(read["messages"], acks);
    assert!(disks["directories"][0]["used_ratio"].as_f64().unwrap() > 0.8, "{disks}");
}

#[test]
fn conf_option_reads_broker_configuration() {
    let cli = Cli::new();
    let conf = format!(
        "brokerName=a\nstorePathRootDir={0}/s\nstorePathCommitLog={0}/d0, {0}/d1 ,{0}/d2\n\
         readOnlyCommitLogStorePaths={0}/old\nmappedFileSizeCommitLog=65536\n\
         mappedFileSizeConsumeQueue=2000\ndiskMaxUsedSpaceRatio=70\nbrokerIP1=10.0.0.9\n",
        cli.text("")
    );
    fs::write(cli.path("broker.conf"), &conf).unwrap();
    let missing = cli.run("append --conf @/broker.conf --topic t x --json").error(3);
    assert!(missing["path"].as_str().unwrap().ends_with("/old"), "{missing}");
    fs::create_dir(cli.path("old")).unwrap();
    let input = "x\n".repeat(3000);
    cli.run_with("append --conf @/broker.conf --topic t --lines", input.as_bytes()).text();
    let found = cli.run("inspect --conf @/broker.conf --json").object();
    let rows = found["directories"].as_array().unwrap();
    let name =
        |path: &serde_json::Value| path.as_str().unwrap().rsplit('/').next().map(str::to_owned);
    let names: Vec<_> = rows.iter().filter_map(|row| name(&row["path"])).collect();
    assert_eq!(names, ["d0", "d1", "d2", "old"]);
    assert_eq!((&rows[3]["role"], &rows[3]["segments"]), (&json!("retiring"), &json!(0)));
    assert!(rows[..3].iter().all(|row| row["segments"].as_u64() > Some(0)), "{rows:?}");
    assert_eq!(rows[0]["thresholds"]["clean"], 0.7);
    assert_eq!(found["segment_size"], 65_536);
    let odd = "diskSpaceWarningLevelRatio=0.9\nbrokerRole=SYNC_MASTER\ntimerWheelEnable=true\n";
    fs::write(cli.path("broker.conf"), conf + odd).unwrap();
    let output = command(&cli.words("inspect --conf @/broker.conf")).output().unwrap();
    let warnings = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success() && !warnings.contains("timerWheelEnable"), "{warnings}");
    assert!(warnings.contains("line 9: diskSpaceWarningLevelRatio is"), "{warnings}");
    assert!(warnings.contains("line 10: ignoring brokerRole=SYNC_MASTER"), "{warnings}");
    fs::write(cli.path("broker.conf"), "storePathRootDir=\n").unwrap();
    let error = cli.run("inspect --conf @/broker.conf --json").error(3);
    let text = "line 1: storePathRootDir is \"\": it must be a path";
    assert_eq!(error["message"], text);
    assert_eq!(error["path"], cli.text("broker.conf"));
}
