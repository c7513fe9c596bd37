//! Tests for `spanlog dump`.

use std::fs;

use serde_json::{Value, json};
use spanlog::repair::{FileKind, StoreFile};

use crate::operating::{lines, overwrite};
use crate::run::{Cli, CommandOutput, entries_below, run_with};

const SEGMENT: &str = "a/00000000000000000000";

fn dump(cli: &Cli, file: &str, flags: &[&str]) -> CommandOutput {
    run_with(&[&["dump", &cli.text(file)], flags].concat(), b"")
}

fn elements(cli: &Cli, file: &str) -> Vec<Value> {
    dump(cli, file, &["--json"]).objects()
}

/// Returns the values of the fields with this name.
fn values<'a>(element: &'a Value, name: &str) -> Vec<&'a str> {
    let fields = element["fields"].as_array().unwrap().iter();
    let named = fields.filter(|field| field["name"] == name);
    named.map(|field| field["value"].as_str().unwrap()).collect()
}

fn total_len(elements: &[Value]) -> u64 {
    elements.iter().map(|element| element["len"].as_u64().unwrap()).sum()
}

#[test]
fn dump_supports_all_file_types() {
    let cli = Cli::filled(2000);
    assert_eq!(dump(&cli, SEGMENT, &["--root", "x"]).code, 2, "dump accepts no --root");
    let records = elements(&cli, SEGMENT);
    assert_eq!(records.last().unwrap()["what"], "padding");
    assert_eq!(total_len(&records), 65_536, "the elements cover the whole file");
    assert_eq!(values(&records[0], "topic"), ["web"]);
    assert_eq!(values(&records[0], "body"), ["INFO key-0 line 0"]);
    let text = dump(&cli, SEGMENT, &["--count", "1"]).text();
    assert!(text.contains("stored_ms") && text.matches("  record  ").count() == 1, "{text}");

    let entries = elements(&cli, "store/consumequeue/web/1/00000000000000000000");
    assert_eq!((entries.len(), &entries[0]["what"]), (667, &json!("index entry")));
    assert_eq!(values(&entries[0], "position"), values(&records[1], "position"));
    let index = fs::read_dir(cli.path("store/index")).unwrap().map(|file| file.unwrap().path());
    let keys = elements(&cli, index.min().unwrap().to_str().unwrap());
    assert_eq!(keys[0]["what"], "key index header");
    assert_eq!(values(&keys[0], "next_entry"), [keys.len().to_string()]);
    assert_eq!(values(&keys[1], "position"), ["0"]);

    assert_eq!(elements(&cli, "store/checkpoint")[0]["what"], "checkpoint");
    let slots = elements(&cli, "store/.spanlog/marks");
    assert_eq!((slots.len(), values(&slots[0], "start")), (2, vec!["0"]));
    let table = elements(&cli, "store/.spanlog/queues");
    assert_eq!(values(&table[0], "queue"), ["web/0: 0..667", "web/1: 0..667", "web/2: 0..666"]);
    cli.run_with("cursors import --apply", br#"{"offsetTable":{"web@billing":{0:3,1:4}}}"#).text();
    let cursors = elements(&cli, "store/.spanlog/journal");
    assert_eq!(values(&cursors[0], "settings").len(), 1);
    assert_eq!(
        values(&cursors[0], "progress")[1],
        "web/billing/1: acknowledged below 4, next offset 4, 0 pending"
    );
    assert!(dump(&cli, "store/.spanlog/store", &[]).text().contains("segment_len 65536"));
}

#[test]
fn dump_supports_record_queues() {
    let cli = Cli::new();
    cli.run_with("queue push --lines -", b"tea\ncoffee\n").text();
    cli.run("queue pop --count 1 --reader waiter").text();
    let records = elements(&cli, "store/segments/00000000000000000000");
    let bodies: Vec<_> = records.iter().flat_map(|record| values(record, "body")).collect();
    assert_eq!(bodies, ["tea", "coffee"]);
    assert!(dump(&cli, "store/.spanlog/queue", &[]).text().contains("waiter: acknowledged 32"));
}

#[test]
fn dump_continues_after_corrupt_records() {
    let cli = Cli::filled(2000);
    let second = elements(&cli, SEGMENT)[1]["at"].as_u64().unwrap();
    // The magic of the second record.
    overwrite(&cli.text(SEGMENT), second + 4, b"XXXX");
    let ran = dump(&cli, SEGMENT, &["--json"]);
    let records = lines(&ran);
    assert_eq!(records.iter().filter(|record| !record["damage"].is_null()).count(), 1);
    assert!(values(&records[1], "bytes")[0].contains("58585858"));
    assert_eq!(total_len(&records), 65_536);
    let error = &serde_json::from_str::<Value>(&ran.stderr).unwrap()["error"];
    assert_eq!((ran.code, &error["offset"]), (11, &json!(second)));
    assert!(error["path"].as_str().unwrap().ends_with(SEGMENT));

    overwrite(&cli.text(SEGMENT), 88, b"WARN");
    let records = lines(&dump(&cli, SEGMENT, &["--json"]));
    assert_eq!(records[0]["damage"], "the body does not match its checksum");
    assert_eq!(values(&records[0], "body"), ["WARN key-0 line 0"]);
}

#[test]
fn dump_reports_every_corrupt_file_that_has_a_checksum() {
    let cli = Cli::filled(10);
    for name in ["journal", "deleted", "parked", "replication", "queue"] {
        fs::write(cli.path("store/.spanlog").join(name), b"").unwrap();
    }
    for (path, _) in entries_below(&cli.path("store/.spanlog")) {
        let kind = StoreFile::of(&path).map(|file| file.kind);
        if matches!(kind, None | Some(FileKind::Registry | FileKind::Reserve | FileKind::Label)) {
            continue;
        }
        fs::write(&path, b"XXXX").unwrap();
        let ran = dump(&cli, path.to_str().unwrap(), &["--json"]);
        assert_eq!(ran.code, 11, "{path:?}: {}", ran.stderr);
        assert_eq!(values(&lines(&ran)[0], "bytes"), ["58585858"], "{path:?}");
    }
}

#[test]
fn dump_needs_the_kind_of_a_copy() {
    let cli = Cli::filled(1);
    fs::copy(cli.path("store/.spanlog/queues"), cli.path("copy")).unwrap();
    assert_eq!(dump(&cli, "copy", &[]).code, 2);
    assert!(dump(&cli, "copy", &["--kind", "offset_table"]).text().contains("web/0: 0..1"));
}
