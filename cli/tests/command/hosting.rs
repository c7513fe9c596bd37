//! Tests of `inspect metrics`, `clean --before`, `delete-topic`, `topics` and `state`.

use crate::run::{Cli, run_with};

#[test]
fn metrics_omit_the_counters_of_the_writer() {
    let cli = Cli::filled(10);
    let text = cli.run("inspect metrics").text();
    assert!(text.contains("\nspanlog_appended_messages_total 10\n"), "{text}");
    assert!(text.ends_with("# EOF\n") && !text.contains("flush_seconds"), "{text}");
    assert_eq!(cli.run("inspect metrics --json").object()["appended_messages"], 10);
}

#[test]
fn clean_before_a_position_deletes_whole_segments() {
    let cli = Cli::new();
    for _ in 0..3 {
        cli.run(&format!("append --segment-size 4096 --topic t {}", "x".repeat(3000))).text();
    }
    assert_eq!(cli.run("clean --before 5000 --json").object()["deleted"], 1);
    assert_eq!(cli.run("clean --apply --before 5000 --json").object()["start"], 4096);
    assert_eq!(
        cli.run("clean --apply --before 0").text(),
        "0 segments deleted (0 B); the log starts at 4096\n"
    );
    assert_eq!(cli.run("read --json").objects().len(), 2);
}

#[test]
fn a_deleted_topic_is_not_read() {
    let cli = Cli::new();
    cli.run("append --topic old one").text();
    cli.run("append --topic kept two").text();
    assert!(cli.run("delete-topic --apply --topic old").text().starts_with("deleted topic old "));
    assert_eq!(cli.run("read --json").object()["topic"], "kept");
    cli.run("verify").text();
}

#[test]
fn deleting_a_topic_reports_a_wrong_name_and_delayed_messages() {
    let cli = Cli::new();
    cli.run("append --topic later --delay 1d one").text();
    assert_eq!(cli.run("delete-topic --apply --topic latter --json").error(3)["kind"], "invalid");
    let plan = cli.run("delete-topic --topic later").text();
    assert!(plan.contains("1 delayed message will create it again"), "{plan}");
    assert_eq!(cli.run("delete-topic --apply --force --topic later --json").object()["delayed"], 1);
    assert_eq!(cli.run("delete-topic --topic later").code, 3);
}

#[test]
fn entries_of_the_state_are_set_listed_and_deleted() {
    let cli = Cli::filled(1);
    cli.run("state set lock/a one").text();
    cli.run("state set --ttl 1d lock/ab two").text();
    assert_eq!(cli.run("state get lock/a").text(), "one");
    assert!(cli.run("state list").text().starts_with("lock/a  one\nlock/ab (expires 2"));
    cli.run("state delete --apply lock/a").text();
    assert_eq!(cli.run("state get --json lock/a").error(3)["kind"], "invalid");
    let entry = cli.run("state list --json lock/").object();
    assert!(entry["value"] == "two" && entry["expires_ms"].is_i64(), "{entry}");
}

#[test]
fn dump_shows_the_state() {
    let cli = Cli::filled(1);
    let store = spanlog::Store::open(cli.path("store"), spanlog::Options::new()).unwrap();
    store.set_state("raft/vote", Some(&[0x12, 0x34])).unwrap();
    let text = run_with(&["dump", &cli.text("store/.spanlog/journal")], b"").text();
    assert!(text.contains("raft/vote") && text.contains("1234"), "{text}");
}

#[test]
fn the_limits_of_a_topic_are_changed_one_at_a_time() {
    let cli = Cli::new();
    cli.run("append --topic debug one").text();
    cli.run("topics config --topic debug --quota 200B").text();
    let report = cli.run("topics config --topic debug --retention 1h --json").object();
    assert!(report["quota_bytes"] == 200 && report["retention_ms"] == 3_600_000, "{report}");
    let error = cli.run("append --topic debug two --json").error(5);
    assert!(error["topic"] == "debug" && error["limit"] == 200, "{error}");
    cli.run("append --topic other two").text();
    let list = cli.run("topics list").text();
    assert!(list.contains("% of 200 B") && list.contains("other"), "{list}");
    cli.run("topics config --topic debug --quota unlimited --retention 0s").text();
    cli.run("append --topic debug two").text();
    cli.run("clean --apply").text();
    assert_eq!(cli.run("read --json").object()["topic"], "other");
}
