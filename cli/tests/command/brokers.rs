//! Tests of `hand-over` and `groups`. `tests/cluster` has those with running brokers.

use std::fs;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use spanlog::jobs::JobState;
use spanlog::{CursorOptions, Message, Options, Store};

use crate::run::Cli;

fn config(cli: &Cli, name: &str) -> Value {
    serde_json::from_slice(&fs::read(cli.path("store/config").join(name)).unwrap()).unwrap()
}

fn import(cli: &Cli, table: &Value) {
    cli.run_with("cursors import --apply", json!({ "offsetTable": table }).to_string().as_bytes())
        .text();
}

/// Returns the message with which `hand-over` fails.
#[track_caller]
fn refusal(cli: &Cli, arguments: &str, code: i32) -> String {
    cli.run(&format!("rocketmq hand-over --json {arguments}")).error(code)["message"].to_string()
}

/// Unpacks the store of a real broker, and writes `broker.conf`.
fn of_broker(version: &str) -> Cli {
    let cli = Cli::new();
    let archive = format!("{}/../tests/brokers/{version}/store.tar.gz", env!("CARGO_MANIFEST_DIR"));
    let unpacked = Command::new("tar").args(["-xzf", &archive, "-C", &cli.text("")]).status();
    assert!(unpacked.unwrap().success());
    let conf = "storePathRootDir=@\nstorePathCommitLog=@/a,@/b,@/c\nmappedFileSizeCommitLog=65536\n\
        mappedFileSizeConsumeQueue=400\nmaxHashSlotNum=50\nmaxIndexNum=200\n";
    fs::write(cli.path("broker.conf"), conf.replace('@', &cli.text("store"))).unwrap();
    cli
}

#[test]
fn files_are_written_and_the_printed_lines_pass_the_check() {
    let cli = Cli::filled(900);
    import(&cli, &json!({"web@billing": {"0": 7, "2": 300}}));
    cli.run("config --directory @/a=draining").text();
    let text = cli.run("rocketmq hand-over").text();
    let expected = "# spanlog updated 1 topic and the offsets of 1 cursor\n\
        storePathRootDir=@store\nstorePathCommitLog=@a,@b\nreadOnlyCommitLogStorePaths=@a\n\
        mappedFileSizeCommitLog=65536\nmappedFileSizeConsumeQueue=6000000\n\
        messageIndexEnable=true\nmaxHashSlotNum=305\nmaxIndexNum=1220\n";
    assert_eq!(text, expected.replace('@', &cli.text("")));
    let topic = &config(&cli, "topics.json")["topicConfigTable"]["web"];
    assert_eq!([&topic["readQueueNums"], &topic["writeQueueNums"], &topic["perm"]], [3, 3, 6]);
    let offsets = config(&cli, "consumerOffset.json");
    assert_eq!(offsets, json!({"offsetTable": {"web@billing": {"0": 7, "1": 0, "2": 300}}}));

    fs::write(cli.path("broker.conf"), text).unwrap();
    let again = cli.run("rocketmq hand-over --conf @/broker.conf --json").object();
    assert_eq!([&again["changed_topics"], &again["changed_offsets"]], [0, 0]);
    assert_eq!(again["settings"]["maxIndexNum"], "1220");
}

#[test]
fn files_of_a_broker_are_extended_and_never_set_back() {
    for version in ["v49", "v5"] {
        let cli = of_broker(version);
        let files = || {
            ["topics.json", "consumerOffset.json"]
                .map(|name| cli.path("store/config").join(name))
                .map(|path| fs::read(path).unwrap())
        };
        let before = files();
        let topics = config(&cli, "topics.json");
        cli.run("rocketmq hand-over --conf @/broker.conf").text_with_warnings();
        assert_eq!(files(), before);

        import(&cli, &json!({"Orders@billing": {"0": 1, "2": 5}}));
        cli.run("append --topic Orders --queue 5 more").text();
        cli.run("rocketmq hand-over --conf @/broker.conf").text();
        let offsets = config(&cli, "consumerOffset.json");
        let billing = json!({"0": 9, "1": 9, "2": 5, "3": 2, "5": 0});
        assert_eq!(offsets["offsetTable"]["Orders@billing"], billing);
        assert_eq!(offsets["offsetTable"]["Bulk@audit"]["3"], 30);
        assert_eq!(offsets["groupTopicMap"].is_object(), version == "v5");
        let mut expected = topics["topicConfigTable"].clone();
        let found = config(&cli, "topics.json");
        expected["Orders"]["readQueueNums"] = 6.into();
        assert_eq!(found["topicConfigTable"], expected);
        assert!(
            found["dataVersion"]["counter"].as_u64() > topics["dataVersion"]["counter"].as_u64()
        );
    }
}

#[test]
fn backup_replaces_an_empty_file_and_an_invalid_file_is_kept() {
    let cli = Cli::filled(30);
    import(&cli, &json!({"web@billing": {"0": 2, "1": 2}}));
    let path = cli.path("store/config/consumerOffset.json");
    fs::create_dir(cli.path("store/config")).unwrap();
    fs::write(&path, "{").unwrap();
    fs::write(path.with_extension("json.bak"), r#"{"offsetTable":{"web@billing":{0:8}}}"#).unwrap();
    assert!(refusal(&cli, "", 3).contains("cannot parse consumerOffset.json"));
    assert_eq!(fs::read(&path).unwrap(), b"{");
    // A running broker may be in the middle of writing the file.
    assert_eq!(cli.run("rocketmq groups --json").object()["groups"][0]["lag"], 22);
    fs::write(&path, "").unwrap();
    cli.run("rocketmq hand-over").text();
    let offsets = config(&cli, "consumerOffset.json");
    assert_eq!(offsets["offsetTable"]["web@billing"], json!({"0": 8, "1": 2, "2": 0}));
}

#[test]
fn configuration_that_does_not_match_the_store_is_refused() {
    let cli = Cli::filled(900);
    let conf =
        format!("storePathRootDir={}\nmaxHashSlotNum=9\nmaxIndexNum=9000", cli.text("store"));
    fs::write(cli.path("broker.conf"), conf).unwrap();
    let message = refusal(&cli, "--conf @/broker.conf", 3);
    assert!(message.contains("mappedFileSizeCommitLog is 1073741824, expected 65536"), "{message}");
    assert!(message.contains(&format!("does not list {}", cli.text("b"))), "{message}");
    assert!(!cli.path("store/config").exists());
}

#[test]
fn key_index_is_built_in_the_size_that_the_broker_expects() {
    let cli = Cli::new();
    cli.run("init --key-index=false --segment-size 1MiB").text();
    cli.run("append --topic t --keys k body").text();
    let sizes = "mappedFileSizeCommitLog=1048576\nmaxHashSlotNum=10\nmaxIndexNum=100";
    fs::write(cli.path("broker.conf"), format!("storePathRootDir={}\n{sizes}", cli.text("store")))
        .unwrap();
    for (arguments, slots, entries) in [("", 4882, 19531), ("--conf @/broker.conf", 10, 100)] {
        cli.run(&format!("rocketmq hand-over {arguments}")).text_with_warnings();
        let files = fs::read_dir(cli.path("store/index")).unwrap();
        let files: Vec<_> = files.map(|file| fs::read(file.unwrap().path()).unwrap()).collect();
        assert_eq!((files.len(), files[0].len()), (1, 40 + 4 * slots + 20 * entries));
        assert!(files[0][39] > 1, "the index has no entries");
    }
}

#[test]
fn names_that_a_broker_refuses_are_reported() {
    let cli = Cli::filled(3);
    import(&cli, &json!({"web@a.b": {"0": 1}}));
    let output = cli.run("rocketmq hand-over --json");
    assert_eq!(output.object_with_warnings()["changed_offsets"], 0);
    assert!(output.stderr.contains("skipping cursor a.b"), "{output:?}");
    cli.run(&format!("append --topic {} --queue 70000 body", "t".repeat(128))).text();
    let message = refusal(&cli, "", 3);
    assert!(message.contains("has 128 bytes") && message.contains("70001 queues"), "{message}");
}

#[test]
fn other_entries_in_the_directories_of_the_log_are_reported() {
    let cli = Cli::filled(3);
    fs::create_dir(cli.path("a/.spanlog")).unwrap();
    fs::write(cli.path("a/.spanlog/lock"), "").unwrap();
    let output = cli.run("rocketmq hand-over");
    assert!(output.text_with_warnings().contains("storePathCommitLog"));
    assert!(output.stderr.contains("only RocketMQ 5") && output.stderr.contains("a/.spanlog"));
    fs::write(cli.path("b/123"), vec![0; 65_536]).unwrap();
    let output = cli.run("rocketmq hand-over");
    assert!(output.code == 3 && output.stderr.contains("b/123 is not a segment"), "{output:?}");
}

#[test]
fn other_entries_in_the_directories_of_queues_are_reported() {
    let cli = Cli::filled(3);
    let topic = cli.path("store/consumequeue/web");
    // A broker skips the entries of a topic that are not named by a number.
    fs::create_dir(topic.join("notes")).unwrap();
    fs::write(topic.join("notes/today"), "").unwrap();
    cli.run("rocketmq hand-over").text();
    fs::create_dir(topic.join("0/old")).unwrap();
    let output = cli.run("rocketmq hand-over");
    assert!(output.text_with_warnings().contains("storePathCommitLog"));
    assert!(output.stderr.contains("only RocketMQ 5") && output.stderr.contains("web/0/old"));
    fs::write(topic.join("0/notes"), "").unwrap();
    fs::create_dir_all(cli.path("store/batchconsumequeue/batches/0")).unwrap();
    fs::write(cli.path("store/batchconsumequeue/batches/0/notes"), "").unwrap();
    let message = refusal(&cli, "", 3);
    assert!(message.contains("web/0/notes is not a file of a consume queue"), "{message}");
    assert!(message.contains("batches/0/notes is not"), "{message}");
}

#[test]
fn open_and_damaged_stores_are_refused() {
    let cli = Cli::filled(3000);
    let store = Store::open(cli.path("store"), Options::new()).unwrap();
    refusal(&cli, "", 9);
    let first = store.inspect().unwrap().segments.remove(0).path;
    store.close().unwrap();
    let mut bytes = fs::read(&first).unwrap();
    bytes[90] ^= 1;
    fs::write(&first, bytes).unwrap();
    assert!(refusal(&cli, "", 11).contains("do not start a broker"));
}

#[test]
fn topics_of_the_embedded_broker_keep_their_queues() {
    let cli = Cli::filled(3);
    let store = Store::open(cli.path("store"), Options::new()).unwrap();
    for topic in ["web", "empty"] {
        store.set_state(&format!("rocketmq/topic/{topic}"), Some(br#"{"queues":8}"#)).unwrap();
    }
    store.close().unwrap();
    cli.run("rocketmq hand-over").text();
    let table = &config(&cli, "topics.json")["topicConfigTable"];
    assert_eq!([&table["web"]["writeQueueNums"], &table["empty"]["writeQueueNums"]], [8, 8]);
}

#[test]
fn groups_of_a_broker_are_shown_with_their_lag() {
    for version in ["v49", "v5"] {
        let cli = of_broker(version);
        let report = cli.run("rocketmq groups --conf @/broker.conf --json").object_with_warnings();
        let orders = json!({"topic": "Orders", "queues": 4, "messages": 36});
        assert!(report["topics"].as_array().unwrap().contains(&orders), "{report}");
        let mut groups = report["groups"].as_array().unwrap().iter();
        let billing =
            groups.find(|row| row["group"] == "billing" && row["topic"] == "Orders").unwrap();
        let done = &billing["queues"][0];
        let behind = &billing["queues"][3];
        assert_eq!(
            [&billing["lag"], &done["lag"], &behind["offset"], &behind["lag"]],
            [16, 0, 2, 7]
        );
        assert!(done["age_ms"].is_null() && behind["age_ms"].is_u64(), "{billing}");
        let text = cli.run("rocketmq groups --conf @/broker.conf").text_with_warnings();
        let is_row = |line: &str| line.split_whitespace().take(3).eq(["billing", "Orders", "16"]);
        assert!(text.lines().any(is_row) && !text.contains("RMQ_SYS"), "{text}");
        assert!(!cli.path("store/.spanlog").exists());
    }
}

/// A broker would report neither of them, and delete them with its own retention.
#[test]
fn a_store_with_a_moved_job_or_dead_letter_is_not_handed_over() {
    for state in [JobState::Ready, JobState::Dead] {
        let cli = Cli::new();
        let store = Store::open(cli.path("store"), Options::new().segment_size(1 << 16)).unwrap();
        let cursor = store.cursor("mails", "workers", CursorOptions::new()).unwrap();
        cursor.put(b"job").unwrap();
        if state == JobState::Dead {
            let job = cursor.get(Duration::ZERO).unwrap().unwrap();
            cursor.dead_letter(job.lease(), None).unwrap();
        }
        for _ in 0..12 {
            store.append(&Message::new("other", 0, &[1; 20_000])).unwrap();
        }
        assert!(store.trim(store.watermarks().unwrap().appended).unwrap().get() > 0);
        store.close().unwrap();
        assert!(refusal(&cli, "", 3).contains("cursor workers of topic mails"));

        let store = Store::open(cli.path("store"), Options::new()).unwrap();
        assert_eq!(store.purge("mails", "workers", state).unwrap(), 1);
        store.close().unwrap();
        cli.run("rocketmq hand-over").text();
    }
}
