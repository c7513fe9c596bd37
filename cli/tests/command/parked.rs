//! Tests for delayed messages and transactions.

use std::sync::Arc;
use std::time::Duration;

use spanlog::internal::disk::{Clock, OsDisk};
use spanlog::{Message, Options, Store};

use crate::run::Cli;

/// Creates a store with an overdue message and the open transactions `a` and `b`.
fn filled() -> Cli {
    let cli = Cli::new();
    let root = cli.path("store");
    let disk = Arc::new(OsDisk::new());
    let clock = Arc::new(Clock::manual(1_700_000_000_000));
    let store = Store::open_on(disk, clock, root, Options::new().segment_size(1 << 16)).unwrap();
    store.append(&Message::new("t", 0, b"overdue").delay(Duration::from_millis(1))).unwrap();
    for id in ["a", "b"] {
        store
            .prepare(&Message::new("t", 0, id.as_bytes()).properties(&[("UNIQ_KEY", id)]))
            .unwrap();
    }
    cli
}

#[test]
fn messages_are_only_delivered_on_request() {
    let cli = filled();
    let copy = format!("copy {}", cli.text("copy"));
    let append = "append --topic t --keys k --delay 2d later";
    for line in [
        append,
        "recover --apply",
        "clean --apply",
        "repair --apply",
        &copy,
        &copy,
        "rocketmq hand-over",
    ] {
        cli.run(line).text();
        assert_eq!(cli.run("parked delayed --json").objects().len(), 2, "{line}");
    }
    cli.run("parked deliver").text();
    assert_eq!(cli.run("read --topic t --json").object()["body"], "overdue");
    assert_eq!(cli.run("parked cancel --topic t k --json").object()["canceled"], 1);
    assert_eq!(cli.run("parked cancel --apply --topic t k").text().trim(), "canceled 1 message");
    assert!(cli.run("parked delayed --json").objects().is_empty());
}

#[test]
fn transactions_are_listed_and_decided() {
    let cli = filled();
    cli.run("parked rollback a").text();
    cli.run("parked rollback --apply a").text();
    assert!(cli.run("parked transactions --min-age 1d").text().contains("2023-11-14"));
    cli.run("parked commit b").text();
    assert_eq!(cli.run("parked commit a --json").error(3)["kind"], "invalid");
    assert_eq!(cli.run("read --topic t --json").object()["body"], "b");
}

#[test]
fn commands_work_as_clients_of_a_shared_store() {
    let cli = Cli::filled(1);
    let _owner = Store::open(cli.path("store"), Options::new().shared(true)).unwrap();
    let receipt = cli.run("append --shared --json --topic t --keys k --delay 2d later").object();
    assert_eq!(receipt["topic"], "rmq_sys_wheel_timer");
    assert_eq!(
        cli.run("parked cancel --apply --shared --json --topic t k").object()["canceled"],
        1
    );
    assert_eq!(cli.run("inspect metrics --shared --json").object()["is_writer"], true);
    cli.run("recover --apply --shared --json").error(2);
}

#[test]
fn clean_moves_parked_messages_without_delivering_them() {
    for line in ["clean --min-age 0s --apply --json", "clean --apply --before 131072 --json"] {
        let cli = filled();
        let lines = "0123456789".repeat(1000) + "\n";
        cli.run_with("append --topic other --lines", lines.repeat(15).as_bytes()).text();
        assert!(cli.run("clean --min-age 0s").text().contains("hint: "));
        assert!(cli.run("clean --min-age 0s --json").text().contains(r#""may_delete_more":true"#));
        assert_eq!(cli.run(line).object()["start"], 131_072, "{line}");
        assert_eq!(cli.run("parked delayed --json").objects().len(), 1, "{line}");
    }
}
