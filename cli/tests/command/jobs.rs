//! Tests for the jobs of `spanlog cursors`.

use std::time::Duration;

use serde_json::json;
use spanlog::{CursorOptions, Message, Options, ReadLimits, Store};

use crate::run::Cli;

const CURSOR: &str = "--topic mail --name workers";

#[test]
fn jobs_are_managed_while_a_shared_store_is_in_use() {
    let cli = Cli::new();
    let options = Options::new().shared(true).segment_size(1 << 16);
    let store = Store::open(cli.path("store"), options).unwrap();
    let patient = CursorOptions::new().visibility(Duration::from_secs(3600));
    let cursor = store.cursor("mail", "workers", patient).unwrap();
    for body in ["dies", "runs", "waits"] {
        store.append(&Message::new("mail", 0, body.as_bytes())).unwrap();
    }
    let two = ReadLimits::new().max_messages(2);
    let delivery = cursor.poll(two, Duration::ZERO).unwrap();
    let job = delivery.iter().next().unwrap();
    cursor.dead_letter(job.lease(), Some("no such user")).unwrap();

    let counts = json!({"ready": 1, "running": 1, "delayed": 0, "dead": 1});
    assert_eq!(cli.run("cursors list --json").object()["counts"], counts);
    let line = r#"spanlog_jobs{topic="mail",cursor="workers",state="running"} 1"#;
    assert!(cli.run("inspect metrics").text().contains(line));
    let running = cli.run(&format!("cursors jobs {CURSOR} --state running --json")).object();
    assert_eq!(running["text"], "runs");
    assert!(
        cli.run(&format!("cursors jobs {CURSOR} --state dead")).text().contains("no such user")
    );
    assert!(cli.run(&format!("cursors purge {CURSOR}")).text().starts_with("would purge 1 ready"));
    assert_eq!(
        cli.run(&format!("cursors purge --apply {CURSOR}")).text().trim(),
        "purged 1 ready job"
    );
    cli.run(&format!("cursors purge --apply {CURSOR} --state running --json")).error(3);
    assert_eq!(cli.run(&format!("cursors redrive {CURSOR} --json")).object()["redriven"], 1);
    assert_eq!(cli.run(&format!("cursors jobs {CURSOR} --json")).object()["text"], "dies");

    cli.run("delete-topic --apply --topic mail --json").error(9);
    cli.run("delete-topic --apply --topic mail --force").text();
    cursor.close().unwrap();
    store.close().unwrap();
    assert!(cli.run("cursors list --json").objects().is_empty());
    cli.run(&format!("cursors redrive {CURSOR} --json")).error(3);
}

#[test]
fn a_list_says_that_its_default_limit_has_ended_it() {
    let cli = Cli::new();
    let store = Store::open(cli.path("store"), Options::new().segment_size(1 << 20)).unwrap();
    store.cursor("mails", "mailer", CursorOptions::new()).unwrap();
    store.append_many(&vec![Message::new("mails", 0, b"tea"); 300]).unwrap();
    store.close().unwrap();
    let list = "cursors jobs --topic mails --name mailer --json";
    assert!(cli.run(list).stderr.contains("--count"));
    assert_eq!(cli.run(&format!("{list} --count 300")).objects().len(), 300);
}
