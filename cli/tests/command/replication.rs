//! Tests of `serve`, `promote`, `replication` and `truncate`. `tests/cluster` has those with real
//! brokers.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command};
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::run::{Cli, command};

const HANG_TIMEOUT: Duration = Duration::from_secs(120);

/// `spanlog serve` on the store of a [`Cli`]. It is killed on drop.
struct Server {
    child: Child,
    address: String,
}

impl Server {
    /// Reads only the first report, and closes the pipe. The log is written to the file `log`.
    fn start(cli: &Cli, options: &str) -> Self {
        let line = format!("serve --json --peer-listen 0 --peer-timeout 60s {options}");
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
fn a_follower_copies_the_log_and_is_promoted() {
    let one = Cli::new();
    let two = Cli::new();
    let options = "--segment-size 64KiB --min-followers 1 --replication-timeout 10m";
    let leader = Server::start(&one, options);
    let follower = Server::start(&two, &format!("--peers {}", leader.address));
    one.run("append --shared --topic t first").text();
    wait_until(|| report(&two)["lag_bytes"] == 0);
    assert_eq!(report(&one)["followers"][0]["lag_bytes"], 0);
    let text = one.run("replication").text();
    assert!(text.starts_with("leading 1 follower, epoch 1") && text.contains("spanlog"), "{text}");
    assert_eq!(two.run("append --shared --topic t no --json").error(15)["kind"], "not_leader");

    assert_eq!(two.run("promote --json").error(3)["kind"], "invalid");
    assert_eq!(two.run("promote --force --json").object()["state"], "leading");
    assert_eq!(one.run("append --shared --topic t no").code, 15);
    two.run("append --shared --topic t --delay 1ms second").text();
    wait_until(|| bodies(&two) == ["first", "second"]);
    follower.stop("INT");
    leader.stop("TERM");
    assert_eq!(two.run("recover --json").object()["was_clean"], true);
}

#[test]
fn serve_reopens_the_store_to_adopt_the_segment_length() {
    let one = Cli::new();
    let two = Cli::new();
    // Nothing listens on port 1, so the first node has no leader until it is promoted.
    let first = Server::start(&one, "--segment-size 4096 --peers 127.0.0.1:1");
    let second = Server::start(&two, &format!("--segment-size 64KiB --peers {}", first.address));
    let refused = one.run("promote");
    assert!(refused.code == 7 && !refused.stderr.contains("--allow-offline"), "{refused:?}");
    one.run("promote --force").text();
    one.run("append --shared --topic t tea").text();
    wait_until(|| report(&two)["flushed"] == report(&one)["flushed"]);
    assert_eq!(bodies(&two), ["tea"]);
    assert_eq!(report(&two)["address"], second.address);
}

#[test]
fn an_append_without_a_follower_is_unreplicated() {
    let cli = Cli::new();
    let _leader =
        Server::start(&cli, "--segment-size 64KiB --min-followers 1 --replication-timeout 10ms");
    assert_eq!(cli.run("append --shared --topic t tea --json").error(16)["kind"], "unreplicated");
}

#[test]
fn a_store_that_is_not_open_is_promoted_only_by_force() {
    let cli = Cli::new();
    let leader = three_segments();
    let server = Server::start(&leader, "");
    Server::start(&cli, &format!("--peers {}", server.address)).stop("TERM");
    assert_eq!(cli.run("promote --json").error(3)["kind"], "invalid");
    assert_eq!(report(&cli)["state"], "waiting");
    assert_eq!(cli.run("promote --force --json").object()["state"], "leading");
    cli.run("append --topic t tea").text();
}

#[test]
fn truncate_needs_apply_and_a_record() {
    let cli = three_segments();
    let end = report(&cli)["flushed"].clone();
    let expected = json!({"applied": false, "range": {"start": 4096, "end": end}, "records": 2});
    assert_eq!(cli.run("truncate --at 4096 --json").object(), expected);
    for position in [4097, 1 << 20] {
        assert_eq!(cli.run(&format!("truncate --at {position} --apply")).code, 3);
    }
    assert_eq!(bodies(&cli).len(), 3);
    let text = cli.run("truncate --at 4096 --apply").text_with_warnings();
    assert_eq!(text, format!("removed 2 records from position 4096 to {end}\n"));
    assert_eq!(cli.run("append --topic t tea --json").object()["offset"], 1);
    cli.run("verify").text();
}

#[test]
fn slaves_with_another_log_are_refused_with_a_reason() {
    let cli = three_segments();
    cli.run("trim --before 4096").text();
    let leader = Server::start(&cli, "");
    for (end, reason) in [(100, "ends before"), (1 << 20, "is longer"), (4100, "within a record")] {
        assert_eq!(leader.slave(end).read(&mut [0]).unwrap(), 0);
        wait_until(|| fs::read_to_string(cli.path("log")).unwrap().contains(reason));
    }
    assert_eq!(report(&cli)["followers"], json!([]));
    let mut position = [0; 8];
    leader.slave(0).read_exact(&mut position).unwrap();
    assert_eq!(u64::from_be_bytes(position), 4096);
}
