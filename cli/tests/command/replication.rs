//! Tests of `serve`, `promote`, `replication` and `truncate`. `tests/cluster` has those with etcd
//! and with real brokers.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command};
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::run::{Cli, command};

const HANG_TIMEOUT: Duration = Duration::from_secs(120);

const LISTEN: &str = "--peer-listen 0 --peer-allow-plain 127.0.0.1";

/// `spanlog serve` on the store of a [`Cli`]. It is killed on drop.
struct Server {
    child: Child,
    address: String,
}

impl Server {
    /// Reads only the first report, and closes the pipe. The log is written to the file `log`.
    fn start(cli: &Cli, options: &str) -> Self {
        let line = format!("serve --json {LISTEN} --peer-timeout 60s {options}");
        let log = File::create(cli.path("log")).unwrap();
        let mut child = command(&cli.words(&line)).stderr(log).spawn().unwrap();
        let first = BufReader::new(child.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        let first: Value = serde_json::from_str(&first).unwrap();
        Self { child, address: first["address"].as_str().unwrap().to_owned() }
    }

    fn stop(mut self, signal: &str) {
        let kill = format!("kill -{signal} {}", self.child.id());
        assert!(Command::new("sh").args(["-c", &kill]).status().unwrap().success());
        assert_eq!(self.child.wait().unwrap().code(), Some(0));
    }

    /// Connects as a RocketMQ slave whose log ends at `end`.
    fn slave(&self, end: u64) -> TcpStream {
        let mut stream = TcpStream::connect(&self.address).unwrap();
        stream.set_read_timeout(Some(HANG_TIMEOUT)).unwrap();
        stream.write_all(&end.to_be_bytes()).unwrap();
        stream
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.child.kill().and_then(|()| self.child.wait()));
    }
}

#[track_caller]
fn wait_until(mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < HANG_TIMEOUT);
        sleep(Duration::from_millis(20));
    }
}

fn report(cli: &Cli) -> Value {
    cli.run("replication --json").object_with_warnings()
}

fn bodies(cli: &Cli) -> Vec<Value> {
    cli.run("read --topic t --json").objects().iter().map(|line| line["body"].clone()).collect()
}

/// Returns a store with three segments of 4096 bytes, each with one record.
fn three_segments() -> Cli {
    let cli = Cli::new();
    for _ in 0..3 {
        cli.run(&format!("append --segment-size 4096 --topic t {}", "x".repeat(3000))).text();
    }
    cli
}

#[test]
fn a_standby_copies_the_log_and_is_promoted() {
    let one = Cli::new();
    let two = Cli::new();
    let options = "--segment-size 64KiB --min-followers 1 --replication-timeout 10m";
    let leader = Server::start(&one, options);
    let follower =
        Server::start(&two, &format!("--segment-size 64KiB --leader {}", leader.address));
    one.run("append --shared --topic t first").text();
    wait_until(|| bodies(&two) == ["first"]);
    assert_eq!(report(&one)["followers"][0]["lag_bytes"], 0);
    let text = one.run("replication").text();
    assert!(text.starts_with("leading 1 follower") && text.contains(" in sync"), "{text}");
    let refused = two.run("append --shared --topic t no");
    assert!(refused.code == 15 && refused.stderr.contains(&leader.address), "{refused:?}");

    assert_eq!(two.run("replication promote --json").error(3)["kind"], "invalid");
    leader.stop("TERM");
    assert_eq!(two.run("replication promote --force --apply --json").object()["state"], "leading");
    two.run("append --shared --topic t --delay 1ms second").text();
    wait_until(|| bodies(&two) == ["first", "second"]);
    follower.stop("INT");
    assert_eq!(two.run("recover --apply --json").object()["was_clean"], true);
}

#[test]
fn wrong_options_for_a_group_create_no_store() {
    let cli = Cli::new();
    let etcd = "--etcd http://127.0.0.1:1";
    for (options, reason) in [
        (format!("{LISTEN} --group g"), "need each other"),
        (format!("{LISTEN} {etcd}"), "need each other"),
        (format!("{etcd} --group g"), "needs --group and --peer-listen"),
        (format!("{LISTEN} {etcd} --group g --lease 1500ms"), "whole seconds"),
        (format!("{etcd} --group g --peer-listen 0.0.0.0:7000"), "use --advertise"),
    ] {
        let refused = cli.run(&format!("serve {options}"));
        assert!(refused.code != 0 && refused.stderr.contains(reason), "{refused:?}");
    }
    assert_ne!(cli.run("replication").code, 0);
}

#[test]
fn an_append_without_a_follower_is_refused() {
    let cli = Cli::new();
    let _leader =
        Server::start(&cli, "--segment-size 64KiB --min-followers 1 --replication-timeout 10ms");
    assert_eq!(cli.run("append --shared --topic t tea --json").error(7)["kind"], "offline");
}

#[test]
fn a_store_that_is_not_open_is_promoted_only_by_force() {
    let cli = Cli::new();
    let leader = three_segments();
    let server = Server::start(&leader, "");
    Server::start(&cli, &format!("--segment-size 4096 --leader {}", server.address)).stop("TERM");
    assert_eq!(cli.run("replication promote --json").error(3)["kind"], "invalid");
    assert_eq!(cli.run("replication promote --apply").code, 2);
    assert_eq!(cli.run("replication promote --force --json").object()["applied"], false);
    assert_eq!(report(&cli)["state"], "waiting");
    assert_eq!(cli.run("replication promote --force --apply --json").object()["state"], "leading");
    cli.run("append --topic t tea").text();
}

/// Returns a stopped follower with three segments, which has lost its note of what was
/// acknowledged, as in a power failure. Also returns the end of its log.
fn follower_after_a_power_failure() -> (Cli, Value) {
    let cli = Cli::new();
    let leader = Cli::new();
    let server = Server::start(&leader, "--segment-size 4096");
    let follower = Server::start(&cli, &format!("--segment-size 4096 --leader {}", server.address));
    let acknowledged = cli.path("store/.spanlog/acknowledged");
    let early = fs::read(&acknowledged).unwrap();
    for _ in 0..3 {
        leader.run(&format!("append --shared --topic t {}", "x".repeat(3000))).text();
    }
    wait_until(|| bodies(&cli).len() == 3);
    follower.stop("TERM");
    let end = report(&cli)["flushed"].clone();
    fs::write(acknowledged, early).unwrap();
    fs::remove_file(cli.path("store/.spanlog/queues")).unwrap();
    (cli, end)
}

/// Operators choose a node, and what to remove from it, by these figures.
#[test]
fn plans_include_the_records_that_a_stopped_node_hides() {
    let (cli, end) = follower_after_a_power_failure();
    let promotion = cli.run("replication promote --force").text_with_warnings();
    assert!(promotion.contains(&format!("from position {end};")), "{promotion}");
    let truncation = cli.run("replication truncate --at 0").text_with_warnings();
    let is_complete = truncation.contains(&format!("from position 0 to {end}\n"));
    assert!(is_complete && truncation.contains("more than"), "{truncation}");
}

#[test]
fn a_stopped_node_reports_a_missing_segment_among_the_records_that_it_hides() {
    let (cli, _) = follower_after_a_power_failure();
    assert_eq!(report(&cli)["can_lead"], true);
    for base in [8192, 12288] {
        let segment = cli.path(&format!("store/commitlog/{base:020}"));
        // The segment after the last may have been prepared.
        drop(fs::remove_file(segment));
    }
    assert_eq!(report(&cli)["can_lead"], false);
    let text = cli.run("replication").text_with_warnings();
    assert!(text.contains("corrupt or missing at position 8192"), "{text}");
}

#[test]
fn truncate_needs_apply_and_a_record() {
    let cli = three_segments();
    let end = report(&cli)["flushed"].clone();
    let expected = json!({
        "range": {"start": 4096, "end": end}, "records": 2,
        "root": cli.text("store"), "applied": false,
    });
    assert_eq!(cli.run("replication truncate --at 4096 --json").object(), expected);
    for position in [4097, 1 << 20] {
        assert_eq!(cli.run(&format!("replication truncate --at {position} --apply")).code, 3);
    }
    assert_eq!(bodies(&cli).len(), 3);
    let text = cli.run("replication truncate --at 4096 --apply").text_with_warnings();
    assert_eq!(text, format!("removed 2 records from position 4096 to {end}\n"));
    assert_eq!(cli.run("append --topic t tea --json").object()["offset"], 1);
    cli.run("verify").text();
}

#[test]
fn slaves_with_another_log_are_refused_with_a_reason() {
    let cli = three_segments();
    cli.run("clean --apply --before 4096").text();
    for (end, reason) in [(100, "ends before"), (1 << 20, "is longer"), (4100, "within a record")] {
        // A server limits the rate of these warnings.
        let leader = Server::start(&cli, "");
        assert_eq!(leader.slave(end).read(&mut [0]).unwrap(), 0);
        wait_until(|| fs::read_to_string(cli.path("log")).unwrap().contains(reason));
        leader.stop("TERM");
    }
    let leader = Server::start(&cli, "");
    assert_eq!(report(&cli)["followers"], json!([]));
    let mut position = [0; 8];
    leader.slave(0).read_exact(&mut position).unwrap();
    assert_eq!(u64::from_be_bytes(position), 4096);
}

#[test]
fn forced_promotion_of_a_leader_warns_of_no_loss() {
    let cli = Cli::filled(3);
    for line in ["replication promote --force", "replication promote --force --apply"] {
        let text = cli.run(line).text();
        assert!(text.starts_with("the store already leads"), "{text}");
    }
}
