//! Tests of `metrics`, `trim` and `delete-topic`.

use crate::run::{Cli, run_with};

#[test]
fn metrics_omit_the_counters_of_the_writer() {
    let cli = Cli::filled(10);
    let text = cli.run("metrics").text();
    assert!(text.contains("\nspanlog_appended_messages_total 10\n"), "{text}");
    assert!(text.ends_with("# EOF\n") && !text.contains("flush_seconds"), "{text}");
    assert_eq!(cli.run("metrics --json").object()["appended_messages"], 10);
}

#[test]
fn trim_deletes_whole_segments() {
    let cli = Cli::new();
    for _ in 0..3 {
        cli.run(&format!("append --segment-size 4096 --topic t {}", "x".repeat(3000))).text();
    }
    assert_eq!(cli.run("trim --before 5000 --json").object()["start"], 4096);
    assert_eq!(cli.run("trim --before 0").text(), "the log starts at 4096\n");
    assert_eq!(cli.run("read --json").objects().len(), 2);
}

#[test]
fn a_deleted_topic_is_not_read() {
    let cli = Cli::new();
    cli.run("append --topic old one").text();
    cli.run("append --topic kept two").text();
    assert_eq!(cli.run("delete-topic --topic old").text(), "deleted topic old\n");
    assert_eq!(cli.run("read --json").object()["topic"], "kept");
    cli.run("verify").text();
}

#[test]
fn dump_shows_the_state() {
    let cli = Cli::filled(1);
    let store = spanlog::Store::open(cli.path("store"), spanlog::Options::new()).unwrap();
    store.set_state("raft/vote", Some(&[0x12, 0x34])).unwrap();
    let text = run_with(&["dump", &cli.text("store/.spanlog/journal")], b"").text();
    assert!(text.contains("raft/vote") && text.contains("1234"), "{text}");
}
