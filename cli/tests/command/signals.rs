//! Tests for commands that are interrupted or killed, or whose output pipe is closed.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, Command, Stdio};
use std::thread;

use serde_json::Value;

use crate::run::{Cli, command};

/// Starts an append and writes numbered lines to its standard input until it exits.
fn feed(cli: &Cli, more: &str) -> Child {
    let directories = "--directory @/a --directory @/b --directory @/c";
    cli.run(&format!("init {directories} --segment-size 1MiB --shared=false")).text_with_warnings();
    let line = format!("append --topic t --lines --json {more}");
    let mut child = command(&cli.words(&line)).stdin(Stdio::piped()).spawn().unwrap();
    let mut stdin = child.stdin.take().unwrap();
    thread::spawn(move || (0_u64..).try_for_each(|n| writeln!(stdin, "line {n}")).is_err());
    child
}

/// Reads `acks` acknowledgements and sends the signal. Returns the positions of all acknowledged
/// messages by queue and offset.
fn stop(child: &mut Child, acks: usize, signal: &str) -> BTreeMap<(u64, u64), u64> {
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut seen: Vec<String> = lines.by_ref().take(acks).map(Result::unwrap).collect();
    let kill = format!("kill -{signal} {}", child.id());
    assert!(Command::new("sh").args(["-c", &kill]).status().unwrap().success());
    seen.extend(lines.map_while(Result::ok));
    let parsed = seen.iter().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let number = |value: &Value| value.as_u64().unwrap();
    let row =
        |ack: Value| ((number(&ack["queue"]), number(&ack["offset"])), number(&ack["position"]));
    parsed.map(row).collect()
}

fn check_acknowledged(cli: &Cli, acks: &BTreeMap<(u64, u64), u64>) {
    let mut found = BTreeMap::new();
    for message in cli.run("read --skip-damaged --json").objects() {
        let number = |name: &str| message[name].as_u64().unwrap();
        found.insert((number("queue"), number("offset")), number("position"));
    }
    for (key, position) in acks {
        assert_eq!(found.get(key), Some(position), "{key:?} was acknowledged");
    }
}

#[test]
fn killed_append_keeps_acknowledged_messages() {
    for (acks, more) in [(1, ""), (500, "--queues 3"), (5000, "--batch 16")] {
        let cli = Cli::new();
        let mut child = feed(&cli, more);
        let acks = stop(&mut child, acks, "KILL");
        child.wait().unwrap();
        let report = cli.run("recover --json").object();
        assert_eq!(report["was_clean"], false);
        check_acknowledged(&cli, &acks);
        // Recovery may warn about a partially written message.
        cli.run("recover --apply").text_with_warnings();
        check_acknowledged(&cli, &acks);
        assert_eq!(cli.run("recover --apply --json").object()["was_clean"], true);
    }
}

#[test]
fn interrupted_append_closes_store() {
    for signal in ["INT", "TERM"] {
        let cli = Cli::new();
        let mut child = feed(&cli, "--queues 2");
        let acks = stop(&mut child, 1000, signal);
        let mut stderr = String::new();
        child.stderr.take().unwrap().read_to_string(&mut stderr).unwrap();
        assert_eq!(child.wait().unwrap().code(), Some(130), "{stderr}");
        let error: Value = serde_json::from_str(&stderr).unwrap();
        assert_eq!(error["error"]["kind"], "interrupted");
        assert_eq!(cli.run("recover --apply --json").object()["was_clean"], true);
        check_acknowledged(&cli, &acks);
        assert_eq!(cli.run("read --json").objects().len(), acks.len());
    }
}

#[test]
fn append_waiting_for_input_can_be_interrupted() {
    let cli = Cli::new();
    let words = cli.words("append --topic t --lines --receipts");
    let mut child = command(&words).stdin(Stdio::piped()).spawn().unwrap();
    let mut stdin = child.stdin.take().unwrap();
    stdin.write_all(b"one\n").unwrap();
    stop(&mut child, 1, "INT");
    assert_eq!(child.wait().unwrap().code(), Some(130));
    drop(stdin);
    assert_eq!(cli.run("read --json").objects().len(), 1);
}

/// Reads one line of output and closes the pipe. Returns the exit code and the standard error.
fn first_line(mut child: Child) -> (Option<i32>, String) {
    let mut reader = BufReader::new(child.stdout.take().unwrap());
    let mut line = String::new();
    reader.read_line(&mut line).unwrap();
    assert!(!line.is_empty());
    drop(reader);
    let mut stderr = String::new();
    child.stderr.take().unwrap().read_to_string(&mut stderr).unwrap();
    (child.wait().unwrap().code(), stderr)
}

#[test]
fn read_ends_quietly_if_pipe_is_closed() {
    let cli = Cli::filled(5000);
    for line in ["read", "read --json", "read --bodies"] {
        let child = command(&cli.words(line)).spawn().unwrap();
        assert_eq!(first_line(child), (Some(0), String::new()), "{line}");
    }
}

#[test]
fn append_stops_quietly_if_pipe_is_closed() {
    let cli = Cli::new();
    let child = feed(&cli, "");
    assert_eq!(first_line(child), (Some(1), String::new()));
    assert_eq!(cli.run("recover --apply --json").object()["was_clean"], true);
}

/// Regression test: SIGXFSZ killed the command if the size of files was limited.
#[test]
fn read_reports_file_size_limit() {
    let cli = Cli::filled(100);
    let mut limited = Command::new("sh");
    limited.args(["-c", "ulimit -f 1; exec \"$@\" >\"$0\"", &cli.text("output")]);
    limited.arg(env!("CARGO_BIN_EXE_spanlog"));
    let output = limited.args(cli.words("read --json")).output().unwrap();
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code().is_some() && text.contains("(os error 27)"), "{output:?}");
}
