//! Tests that `read` returns the messages written by `append`.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;

use serde_json::{Value, json};

use crate::run::{Cli, run_with};

#[test]
fn json_message_has_documented_fields() {
    let cli = Cli::new();
    let mut words = cli.words("append --topic orders --queue 2 --tags new --json");
    let more =
        ["--keys", "order-1 c2", "--keys", "x", "--property", "region=north=east", "two cups"];
    words.extend(more.map(str::to_owned));
    let ack = run_with(&words, b"").object();
    assert_eq!((&ack["offset"], &ack["position"]), (&json!(0), &json!(0)));
    let line = cli.run("read --topic orders --json").text();
    let message: Value = serde_json::from_str(&line).unwrap();
    let names: Vec<_> = message.as_object().unwrap().keys().map(String::as_str).collect();
    let expected = [
        "topic",
        "queue",
        "offset",
        "position",
        "size_bytes",
        "stored_ms",
        "store_host",
        "born_ms",
        "born_host",
        "flag",
        "sys_flag",
        "reconsume_times",
        "prepared_position",
        "tags",
        "keys",
        "properties",
        "body",
    ];
    assert_eq!(names, expected);
    assert_eq!(message["keys"], json!(["order-1", "c2", "x"]));
    assert_eq!((&message["tags"], &message["queue"]), (&json!("new"), &json!(2)));
    assert_eq!(message["body"], "two cups");
    assert_eq!(message["stored_ms"], ack["stored_ms"]);
    let properties = message["properties"].as_object().unwrap();
    assert_eq!(properties["region"], "north=east");
    assert!(!properties.contains_key("TAGS") && !properties.contains_key("KEYS"));
}

#[test]
fn text_and_binary_bodies_round_trip() {
    let cli = Cli::new();
    let binary: Vec<u8> = (0..=255).collect();
    let bodies: [&[u8]; 5] =
        [b"", "caf\u{e9} \u{1F600} \u{4f60}".as_bytes(), b"a\nb\0c\x1b[2J", &binary, b"\xFF"];
    for body in bodies {
        cli.run_with("append --topic t --body-file -", body).text();
    }
    fs::write(cli.path("file"), &binary).unwrap();
    cli.run("append --topic t --body-file @/file").text();
    let mut words: Vec<_> = cli.words("append --topic t").iter().map(Into::into).collect();
    words.push(OsStr::from_bytes(b"\xC3(").to_owned());
    run_with(&words, b"").text();
    let found = cli.run("read --topic t --json").objects();
    let body = |at: usize| found[at]["body"].as_str().map(str::as_bytes);
    for (at, expected) in bodies.iter().enumerate().take(3) {
        assert_eq!(body(at), Some(*expected), "{at}");
    }
    let base64 = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8gISIjJCUmJygpKissLS4vMDEyMzQ1Njc4OTo7";
    for at in [3, 5] {
        assert!(found[at]["body_base64"].as_str().unwrap().starts_with(base64));
        assert_eq!(found[at].get("body"), None);
    }
    assert_eq!(found[4]["body_base64"], "/w==");
    assert_eq!(found[6]["body_base64"], "wyg=");
    let text = cli.run("read --topic t").text();
    assert_eq!(text.lines().count(), 7);
    assert!(text.contains("a\\nb\\u{0}c\\u{1b}[2J") && !text.contains('\u{1b}'), "{text}");
}

#[test]
fn appended_lines_round_trip() {
    let cli = Cli::new();
    let mut input = b"first\n\n  with blanks \r\n\xFF\xFE\nlast without newline".to_vec();
    let summary = cli.run_with("append --topic t --lines --json --summary", &input).object();
    assert_eq!(summary["appended"], 5);
    assert_eq!(summary["body_bytes"].as_u64().unwrap(), input.len() as u64 - 4);
    input.push(b'\n');
    let read = cli.run("read --topic t --queue 0 --bodies");
    assert_eq!(read.stdout, input);
    assert_eq!((read.code, &*read.stderr), (0, ""));
}

#[test]
fn columns_set_tags_and_keys() {
    let cli = Cli::new();
    let input = b"10:00 WARN u7 slow\n10:01\n10:02 INFO u8\n";
    fs::write(cli.path("log"), input).unwrap();
    let line =
        "append --topic t --lines @/log --tag-column 2 --key-column 3 --tags none --keys all";
    assert!(cli.run(line).text().starts_with("appended 3 messages"));
    let found = cli.run("read --topic t --json").objects();
    let row = |at: usize| (found[at]["tags"].clone(), found[at]["keys"].clone());
    assert_eq!(row(0), (json!("WARN"), json!(["all", "u7"])));
    assert_eq!(row(1), (json!("none"), json!(["all"])));
    assert_eq!(row(2), (json!("INFO"), json!(["all", "u8"])));
}

#[test]
fn acks_report_queue_offset_and_position() {
    let cli = Cli::new();
    let input: String = (0..100).map(|n| format!("line {n}\n")).collect();
    for (batch, durable) in [(1, ""), (7, "--durable"), (1000, "")] {
        let topic = format!("t{batch}");
        let line =
            format!("append --topic {topic} --lines --queues 3 --batch {batch} {durable} --json");
        let acks = cli.run_with(&line, input.as_bytes()).objects();
        assert_eq!(acks.len(), 100);
        let found = cli.run(&format!("read --topic {topic} --json")).objects();
        assert_eq!(found.len(), 100);
        for ack in &acks {
            let same = |m: &&Value| ["queue", "offset"].iter().all(|name| m[*name] == ack[*name]);
            let message = found.iter().find(same).unwrap();
            assert_eq!(message["position"], ack["position"], "{batch}");
        }
        for queue in 0..3 {
            let bodies: Vec<_> = found.iter().filter(|m| m["queue"] == queue).collect();
            let numbers = (0..100).filter(|n| n % 3 == queue).map(|n| format!("line {n}"));
            assert!(bodies.iter().map(|m| m["body"].as_str().unwrap()).eq(numbers));
        }
    }
    let text = cli.run_with("append --topic a --lines --receipts", b"x\ny\n").text();
    let rows: Vec<_> = text.lines().collect();
    assert!(rows[0].starts_with("a/0 #0 at position "), "{text}");
    assert!(rows[2].starts_with("appended 2 messages"), "{text}");
}

#[test]
fn queue_is_selected_by_java_hash_of_key() {
    let cli = Cli::new();
    let input = b"a 1\nb 2\na 3\npolygenelubricants 4\na 5\n";
    cli.run_with("append --topic t --lines --queues 4 --key-column 1", input).text();
    let found = cli.run("read --topic t --json").objects();
    let queues: Vec<_> = found.iter().map(|m| m["queue"].as_u64().unwrap()).collect();
    // The Java hash of "a" is 97, of "b" 98, and of "polygenelubricants" -2^31.
    assert_eq!(queues, [1, 2, 1, 0, 1]);
}

#[test]
fn read_merges_queues_in_log_order() {
    let cli = Cli::filled(1000);
    let found = cli.run("read --json").objects();
    let positions: Vec<_> = found.iter().map(|m| m["position"].as_u64().unwrap()).collect();
    assert!(positions.is_sorted() && positions.len() == 1000);
    assert_eq!(found[999]["body"], "INFO key-999 line 999");
    let some = cli.run("read --topic web --queue 1 --offset 300 --count 2 --json").objects();
    let offsets: Vec<_> = some.iter().map(|m| m["offset"].as_u64().unwrap()).collect();
    assert_eq!(offsets, [300, 301]);
    assert_eq!(cli.run("read --topic web --queue 2 --offset 333").text(), "");
    let past_end = cli.run("read --topic web --queue 2 --offset 999");
    assert_eq!((past_end.code, past_end.stdout.len()), (0, 0));
    assert!(past_end.stderr.contains("web/2: offset 999 is past the end, 333"), "{past_end:?}");
}

#[test]
fn summary_reports_counts() {
    let cli = Cli::filled(500);
    let summary = cli.run("read --summary --json").object();
    assert_eq!((&summary["messages"], &summary["damaged"]), (&json!(500), &json!(0)));
    assert_eq!(summary["queues"], 3);
    let text = cli.run("read --summary --topic web --queue 0").text();
    assert!(text.starts_with("read 167 messages from 1 consume queue"), "{text}");
    assert!(text.contains("all checksums are valid"), "{text}");
    assert_eq!(cli.run("read --json").objects().len(), 500);
}

#[test]
fn a_command_with_ids_can_be_repeated() {
    let cli = Cli::new();
    let first = cli.run("append --topic t --queue 1 --id a --ttl 1h --json one").object();
    let second = cli.run("append --topic t --id a --json other").object();
    assert_eq!((&second["queue"], &second["position"]), (&json!(1), &first["position"]));
    assert_eq!((first.get("is_duplicate"), &second["is_duplicate"]), (None, &json!(true)));
    let words = cli.words("append --topic t --lines --id-column 2 --json --summary");
    let summary = run_with(&words, b"x a\ny b\nz b\n").object();
    assert_eq!((&summary["appended"], &summary["duplicates"]), (&json!(1), &json!(2)));
    let stored = cli.run("read --topic t --queue 1 --json").object();
    assert!(stored["properties"]["__EXPIRES_MS"].is_string());
}
