//! Tests for following new messages and for `spanlog cursors`.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command};

use serde_json::Value;

use crate::run::{Cli, command, run_with};

fn start(cli: &Cli, line: &str) -> (Child, impl Iterator<Item = String>) {
    let mut child = command(&cli.words(line)).spawn().unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    (child, lines.map(Result::unwrap))
}

fn queues_and_bodies(lines: impl Iterator<Item = String>) -> Vec<(u64, String)> {
    let parsed = lines.map(|line| serde_json::from_str::<Value>(&line).unwrap());
    parsed
        .map(|message| {
            (message["queue"].as_u64().unwrap(), message["body"].as_str().unwrap().to_owned())
        })
        .collect()
}

fn append(cli: &Cli, words: &str) {
    cli.run(&format!("append --topic web {words}")).text();
}

#[test]
fn read_prints_last_messages_and_follows_writer() {
    let cli = Cli::filled(500);
    let last = cli.run("read -n 3 --bodies").text();
    assert_eq!(last.lines().count(), 3);
    assert!(last.lines().last().unwrap().ends_with("line 499"), "{last}");
    assert_eq!(cli.run("read -n 0").text(), "");
    assert_eq!(cli.run("read -n 9999 --json").objects().len(), 500);
    let (mut child, mut lines) = start(&cli, "read -f -n 2 --topic web --json");
    let first = queues_and_bodies(lines.by_ref().take(2));
    assert!(first[1].1.ends_with("line 499"), "{first:?}");
    append(&cli, "--queue 1 fresh");
    append(&cli, "--queue 77 of-a-new-queue");
    let new = queues_and_bodies(lines.by_ref().take(2));
    assert_eq!(new, [(1, "fresh".to_owned()), (77, "of-a-new-queue".to_owned())]);
    let stop = format!("kill -INT {}", child.id());
    assert!(Command::new("sh").args(["-c", &stop]).status().unwrap().success());
    assert_eq!(lines.next(), None);
    assert_eq!(child.wait().unwrap().code(), Some(130));
}

/// The last messages with a tag can be far from the end of the log, and all in one queue.
#[test]
fn read_finds_last_messages_with_tag() {
    let cli = Cli::new();
    let append = |words: &str| cli.run(&format!("append --segment-size 64KiB {words}")).text();
    append("--topic web --tags paid --queue 1 p0");
    append("--topic web --tags paid --queue 0 p1");
    let many: String = (0..900).map(|number| format!("other {number}\n")).collect();
    let words = "append --topic web --queue 0 --tags open --lines";
    cli.run_with(words, many.as_bytes()).text();
    append("--topic web --tags paid --queue 1 p2");
    append("--topic web --tags shipped --queue 0 s0");
    let tail = |words: &str| cli.run(&format!("read --bodies {words}")).text();
    assert_eq!(tail("-n 2 --tags paid"), "p1\np2\n");
    assert_eq!(tail("-n 9 --tags paid"), "p0\np1\np2\n");
    let both = cli.run_with("read --bodies -n 2 --tags paid||shipped", b"").text();
    assert_eq!(both, "p2\ns0\n");
    assert_eq!(tail("-n 3 --tags unknown"), "");
    assert_eq!(tail("-n 0 --tags paid"), "");
}

#[test]
fn read_filters_by_property_condition() {
    let cli = Cli::new();
    for (price, region) in [("9", "eu"), ("12", "eu"), ("30.5", "us"), ("none", "eu")] {
        let words = format!("append --segment-size 64KiB --topic web --property price={price}");
        cli.run(&format!("{words} --property region={region} {price}")).text();
    }
    let read = |condition: &str| {
        let mut words = cli.words("read --bodies --where");
        words.insert(3, condition.to_owned());
        run_with(&words, b"")
    };
    assert_eq!(read("price > 10.0").text(), "12\n30.5\n");
    assert_eq!(read("price > 10 AND region = 'eu'").text(), "12\n");
    assert_eq!(read("region IS NULL OR weight > 3").text(), "");
    let refused = read("price >");
    assert_eq!((refused.code, &*refused.stdout), (2, &b""[..]));
    assert!(refused.stderr.contains("condition: "), "{}", refused.stderr);
}

#[test]
fn read_follows_future_topic_up_to_count() {
    let cli = Cli::filled(10);
    cli.run("read --topic later --json").error(3);
    let (mut child, lines) = start(&cli, "read --follow --topic later --count 3 --json");
    for number in 0..4 {
        cli.run(&format!("append --topic later --queue {} m{number}", number % 2)).text();
    }
    let bodies: Vec<_> = queues_and_bodies(lines).into_iter().map(|message| message.1).collect();
    assert_eq!(bodies, ["m0", "m1", "m2"]);
    assert_eq!(child.wait().unwrap().code(), Some(0));
}

#[test]
fn cursors_import_list_reset_copy_and_export() {
    let cli = Cli::filled(30);
    assert_eq!(cli.run("cursors list --json").text(), "");
    let text = r#"{"offsetTable":{"web@billing":{0:5,1:3},"web@audit":{2:1}}}"#;
    let imported = cli.run_with("cursors import --apply --json", text.as_bytes()).object();
    assert_eq!(imported["cursors"], 2);
    let rows = cli.run("cursors lag --topic web --name billing --json").objects();
    assert_eq!(rows.len(), 1);
    assert_eq!(rows[0]["lag"]["messages"], 5 + 7 + 10);
    assert_eq!(rows[0]["queues"][1]["acknowledged"], 3);
    let table = cli.run("cursors list").text();
    assert_eq!(table.lines().count(), 3, "{table}");
    assert!(cli.run("cursors lag").text().contains("billing"));
    cli.run("cursors copy --topic web --name billing copy").text();
    cli.run("cursors reset --apply --topic web --name billing --to end").text();
    cli.run("cursors reset --apply --topic web --name audit --queue 2 --offset 7").text();
    cli.run("cursors delete --apply --topic web --name copy").text();
    let exported = cli.run("cursors export").text();
    assert!(exported.contains("\"web@billing\":{0:10,1:10,2:10"), "{exported}");
    assert!(exported.contains("\"web@audit\":{0:0,1:0,2:7"), "{exported}");
    let back = cli.run_with("cursors import --apply --json", exported.as_bytes()).object();
    assert_eq!(back["cursors"], 2);
    let missing = cli.run("cursors delete --apply --topic web --name copy --json").error(3);
    assert_eq!(missing["kind"], "invalid");
    for place in ["--to 7", "--offset 7", "--queue 2 --to end", "--since 7 --to end", ""] {
        cli.run(&format!("cursors reset --topic web --name audit {place} --json")).error(2);
    }
    for (time, lag) in [("2999-01-01T00:00:00Z", false), ("0", true)] {
        cli.run(&format!("cursors reset --topic web --name audit --since {time} --apply")).text();
        let audit = cli.run("cursors list --name audit --json").object();
        assert_eq!(audit["lag"]["messages"] != 0, lag, "{time}");
    }
    let malformed = cli.run_with("cursors import --apply --json", b"{\"offsetTable\":3}").error(3);
    assert_eq!(malformed["offset"], 15);
    let past_end =
        cli.run("cursors reset --apply --topic web --name audit --queue 2 --offset 70 --json");
    assert_eq!(past_end.error(3)["limit"], 10);
}
