//! Tests for `verify`, `repair`, `import`, `copy`, `inspect map` and `disks restore`.

use std::fs;
use std::os::unix::fs::FileExt;
use std::process::Command;

use serde_json::{Value, json};

use crate::run::{Cli, CommandOutput, entries_below, run_with};

/// Overwrites bytes of a file.
pub fn overwrite(path: &str, at: u64, bytes: &[u8]) {
    let file = fs::OpenOptions::new().write(true).open(path).unwrap();
    file.write_all_at(bytes, at).unwrap();
}

/// Returns the JSON objects on standard output, whatever the exit code is.
pub fn lines(ran: &CommandOutput) -> Vec<Value> {
    let text = String::from_utf8(ran.stdout.clone()).unwrap();
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn bodies(cli: &Cli, store: &str) -> Vec<u8> {
    cli.run(&format!("read --bodies --root @/{store}")).stdout
}

#[test]
fn verify_finds_no_damage_in_intact_store() {
    let cli = Cli::filled(2000);
    let sum = cli.run("verify --json").object();
    assert_eq!((&sum["is_sound"], &sum["records"]), (&json!(true), &json!(2000)));
    assert_eq!((&sum["findings"], &sum["was_closed"]), (&json!([]), &json!(true)));
    let text = cli.run("verify").text();
    assert!(text.starts_with("no problems found; read 2,000 records"), "{text}");
    let plan = cli.run("repair --json").object();
    assert_eq!((&plan["actions"], &plan["is_sound"]), (&json!([]), &json!(true)));
    cli.run("verify --root @/nothing --json").error(3);
}

#[test]
fn damage_is_reported_planned_and_repaired() {
    let cli = Cli::filled(2000);
    let segment = cli.text("a/00000000000000000000");
    overwrite(&segment, 300, b"XXXX");
    let verified = cli.run("verify --json");
    assert_eq!((verified.code, &*verified.stderr), (1, ""));
    let found = lines(&verified);
    assert_eq!((found.len(), &found[0]["is_sound"]), (1, &json!(false)));
    let found = &found[0]["findings"];
    assert_eq!((&found[0]["kind"], &found[0]["is_damage"]), (&json!("record"), &json!(true)));
    assert_eq!(found[0]["path"], segment);
    let at = found[0]["offset"].as_u64().unwrap();
    assert!(at <= 300 && 300 < at + found[0]["len_bytes"].as_u64().unwrap());

    let before = fs::read(&segment).unwrap();
    let plan = cli.run("repair");
    assert_eq!(plan.code, 1);
    let text = String::from_utf8(plan.stdout).unwrap();
    for part in ["Planned repairs", "1. ", "2. ", "repairs are needed"] {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert!(fs::read(&segment).unwrap() == before, "planning changed the segment");

    let repaired = cli.run("repair --apply --json").object_with_warnings();
    assert_eq!((&repaired["applied"], &repaired["is_sound"]), (&json!(true), &json!(true)));
    let saved = fs::read(repaired["saved"][0].as_str().unwrap()).unwrap();
    assert_eq!(saved, before[at as usize..at as usize + saved.len()]);
    cli.run("verify").text();
    assert!(cli.run("repair --apply").text().contains("nothing to repair"));
    let read = cli.run("read --summary --skip-damaged --json");
    assert!(read.stderr.contains("skipping the lost messages 0..1"), "{}", read.stderr);
    let left = read.object_with_warnings();
    assert_eq!((&left["messages"], &left["damaged"]), (&json!(1999), &json!(0)));
}

#[test]
fn corrupt_registry_is_rebuilt_from_path_options() {
    let cli = Cli::filled(100);
    overwrite(&cli.text("store/.spanlog/store"), 12, b"X");
    let verified = cli.run("verify --json");
    assert_eq!(
        (verified.code, &lines(&verified)[0]["findings"][0]["kind"]),
        (1, &json!("registry"))
    );
    let named =
        cli.run("repair --apply --json --directory @/a --directory @/b").object_with_warnings();
    assert_eq!(named["actions"][0]["action"], "rewrite_registry");
    cli.run("verify").text();
}

/// Appends messages with various bodies, and with special characters in topic, tags, keys and
/// properties.
fn append_varied_messages(cli: &Cli) {
    let long = "x".repeat(100_000);
    let bodies: [&[u8]; 6] = [
        b"",
        b"plain",
        "caf\u{e9} \u{1F600}".as_bytes(),
        b"\xFF\x00\x01",
        b"a\nb\r\n",
        long.as_bytes(),
    ];
    for (number, body) in bodies.iter().enumerate() {
        let words = [
            "append",
            "--topic",
            "t|%_-1",
            "--queue",
            if number % 2 == 0 { "0" } else { "7" },
            "--tags",
            "a b",
            "--keys",
            "k1 k\u{e9}2",
            "--property",
            "name=va lue\u{1F600}",
            "--body-file",
            "-",
            "--segment-size",
            "256KiB",
            "--root",
            &cli.text("store"),
        ];
        assert_eq!(run_with(&words, body).code, 0);
    }
}

/// Removes the fields that an import does not preserve.
fn imported_fields(line: &Value) -> Value {
    let mut line = line.clone();
    for name in ["position", "size_bytes", "stored_ms", "store_host"] {
        line.as_object_mut().unwrap().remove(name);
    }
    line
}

#[test]
fn exported_messages_can_be_imported() {
    let cli = Cli::new();
    append_varied_messages(&cli);
    let exported = cli.run("read --json").text();
    let file = cli.text("all.jsonl");
    fs::write(&file, &exported).unwrap();
    let imported = cli.run(&format!("import {file} --root @/other --segment-size 256KiB --json"));
    assert_eq!(imported.object()["messages"], 6);
    let again = cli.run("read --json --root @/other").objects();
    let first: Vec<Value> =
        exported.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(
        again.iter().map(imported_fields).collect::<Vec<_>>(),
        first.iter().map(imported_fields).collect::<Vec<_>>()
    );
    assert!(bodies(&cli, "other") == bodies(&cli, "store"));
    assert!(first.iter().any(|line| line["body_base64"] == "/wAB"), "{exported}");
    cli.run("verify --root @/other").text();
    // Import reports the number of an invalid line.
    let bad = cli.run_with("import - --json", b"{\"topic\":\"a\",\"queue\":0}\n{\"topic\":1}\n");
    let error = bad.error(3);
    assert!(error["message"].as_str().unwrap().contains("line 2"), "{error}");
}

/// Truncating a corrupt log saves the records after the corruption. Importing them restores all
/// messages except the corrupt one.
#[test]
fn saved_records_can_be_imported() {
    let cli = Cli::filled(2000);
    let whole = bodies(&cli, "store");
    let segment = cli.text("a/00000000000000000000");
    let before = cli.text("00000000000000000000-0.bytes");
    fs::copy(&segment, &before).unwrap();
    overwrite(&segment, 300, b"XXXX");
    // Without the offset table, opening the store scans the whole log.
    fs::remove_file(cli.path("store/.spanlog/queues")).unwrap();
    assert_eq!(cli.run("recover --apply --on-damage truncate").code, 0);
    let left = bodies(&cli, "store").split(|&byte| byte == b'\n').count();
    assert!(left < 10, "{left} messages are left");
    let dir = cli.path("store/.spanlog/saved");
    let saved: Vec<_> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    assert_eq!(saved.len(), 1, "{saved:?}");
    cli.run(&format!("import {}", saved[0].display())).text();
    let back = bodies(&cli, "store");
    assert_eq!(
        back.split(|&byte| byte == b'\n').count(),
        2000,
        "1999 messages and the text after the last newline"
    );
    assert!(back.len() < whole.len());

    let imported = cli.run(&format!("import {before} --root @/range --json")).object();
    assert!(imported["messages"].as_u64() > Some(10), "{imported}");
}

/// System flags and bodies in base64. The first two are 4096 times the letter x, compressed by a
/// RocketMQ producer with zlib and Zstandard. The last one is not compressed despite its flag.
const COMPRESSED: [(i32, &str); 3] = [
    (769, "eF7twQENAAAAwqDaj28PBxQAAADwblRpgGo="),
    (513, "KLUv/QBYTAAAEHh4AQD79wEWAQAA"),
    (1, "dGVh"),
];

#[test]
fn compressed_bodies_are_decompressed() {
    let cli = Cli::new();
    let line = |(flags, body)| {
        json!({"topic": "t", "queue": 0, "sys_flag": flags, "body_base64": body}).to_string() + "\n"
    };
    let mut lines: String = COMPRESSED.into_iter().map(line).collect();
    lines.push_str("{\"topic\":\"t\",\"queue\":0,\"body\":\"last\"}\n");
    cli.run_with("import - --segment-size 64KiB", lines.as_bytes()).text();

    // A body that cannot be decompressed is an error, but the other messages are printed.
    let read = cli.run("read --topic t --bodies");
    let long = "x".repeat(4096);
    assert_eq!((read.code, read.stdout), (11, format!("{long}\n{long}\nlast\n").into_bytes()));
    assert!(read.stderr.contains("cannot decompress the body"), "{}", read.stderr);
    assert_eq!(cli.run("query --by position 0 --body").stdout, long.as_bytes());
    let segment = cli.text("store/commitlog/00000000000000000000");
    let dumped = run_with(&["dump", &segment, "--count", "1"], b"").text();
    assert!(dumped.contains("decompressed"), "{dumped}");
    assert!(dumped.contains("4096 bytes: xxx"), "{dumped}");

    let exported = cli.run("read --json");
    assert_eq!(exported.code, 11);
    cli.run_with("import - --root @/other --segment-size 64KiB", &exported.stdout).text();
    for store in ["store", "other"] {
        let lines = self::lines(&cli.run(&format!("read --json --root @/{store}")));
        let flags_and_body = |line: &Value| (line["sys_flag"].clone(), line["body"].clone());
        let found: Vec<_> = lines.iter().map(flags_and_body).collect();
        let expected = [(0, &*long), (0, &*long), (1, "tea"), (0, "last")];
        assert!(found == expected.map(|(flag, body)| (json!(flag), json!(body))), "{lines:?}");
    }
}

#[test]
fn copy_preserves_messages() {
    let cli = Cli::filled(2000);
    let line =
        "copy @/new --copy-directory @/c --copy-directory @/d --copy-segment-size 16KiB --json";
    let copied = cli.run(line).object_with_warnings();
    assert_eq!(copied["records"], 2000);
    assert_eq!(copied["segment_size"], 16_384);
    let automatic = cli.run("copy @/automatic --copy-segment-size 0 --json").object_with_warnings();
    assert!(automatic["segment_size"].as_u64() >= Some(8 << 20));
    let messages = |root: &str| {
        let lines = cli.run(&format!("read --json --root @/{root}")).objects();
        let strip = |mut line: Value| {
            line.as_object_mut().unwrap().remove("position");
            line
        };
        lines.into_iter().map(strip).collect::<Vec<_>>()
    };
    // Queue offsets, store times, IDs and properties are preserved.
    assert_eq!(messages("new"), messages("store"));
    let inspected = cli.run("inspect --root @/new --json").object();
    assert_eq!(inspected["directories"].as_array().unwrap().len(), 2);
    // After its own appends, the copy can no longer be updated from the source.
    cli.run("append --root @/new --topic web --queue 0 more").text();
    cli.run("verify --root @/new").text();
    assert_eq!(cli.run(line).code, 3, "the copy has other messages");
}

/// A repeated copy is an incremental backup.
#[test]
fn repeated_copy_adds_new_messages() {
    let cli = Cli::filled(2000);
    let offsets = r#"{"offsetTable":{"web@billing":{0:10,1:20}}}"#;
    fs::write(cli.path("offsets.json"), offsets).unwrap();
    cli.run("cursors import --apply @/offsets.json").text();
    let copy = "copy @/backup --json";
    // The import has written the new cursor to the log.
    assert_eq!(cli.run(copy).object()["records"], 2001);
    assert_eq!(cli.run(copy).object()["records"], 0);
    for text in ["one", "two", "three"] {
        cli.run(&format!("append --topic web --queue 1 {text}")).text();
        assert_eq!(cli.run(copy).object_with_warnings()["records"], 1);
    }
    assert_eq!(bodies(&cli, "backup"), bodies(&cli, "store"));
    // To restore the backup, move it back.
    fs::remove_dir_all(cli.path("store")).unwrap();
    fs::rename(cli.path("backup"), cli.path("store")).unwrap();
    cli.run("verify").text();
    let cursors = cli.run("cursors list --json").objects();
    assert_eq!(cursors[0]["name"], "billing", "{cursors:?}");
}

#[test]
fn rsync_takes_only_the_new_files_of_a_backup_to_another_place() {
    let cli = Cli::filled(2000);
    let transferred = || {
        cli.run("copy @/backup").text();
        // The window compares the times of the files to the nanosecond.
        let mut rsync = Command::new("rsync");
        rsync.args(["-aS", "--delete", "--modify-window=-1", "--out-format=%n"]);
        let output = rsync.arg(cli.text("backup") + "/").arg(cli.path("far")).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let names = String::from_utf8(output.stdout).unwrap();
        let is_numbered = |name: &&str| name.contains("/00000");
        names.lines().filter(is_numbered).map(str::to_owned).collect::<Vec<_>>()
    };
    let first = transferred();
    assert!(first.iter().filter(|name| name.starts_with("commitlog")).count() > 3, "{first:?}");
    cli.run("append --topic web --queue 1 new").text();
    let last_in = |dir| first.iter().rfind(|name| name.starts_with(dir)).unwrap().as_str();
    assert_eq!(transferred(), [last_in("commitlog"), last_in("consumequeue/web/1")]);
    assert!(cli.run("inspect --json").object()["backup_age_ms"].is_u64());
    fs::remove_dir_all(cli.path("backup")).unwrap();
    cli.run("verify --root @/far").text();
    assert_eq!(bodies(&cli, "far"), bodies(&cli, "store"));
    cli.run("append --topic web --queue 1 newer").text();
    assert_eq!(cli.run("copy @/far --json").object()["records"], 1);
}

#[test]
fn map_is_a_self_contained_page() {
    let cli = Cli::filled(2000);
    let page = cli.run("inspect map").text();
    for part in ["<svg", "start", "appended", "prefers-color-scheme: dark", "2 of 2"] {
        assert!(page.contains(part), "{part} is not on the page");
    }
    for external in ["<script", "http:", "https:", "url(", "@import", "<link", "<img"] {
        assert!(!page.contains(external), "the page needs {external}");
    }
    let blocks = page.matches("title=\"positions ").count();
    let segments = cli.run("inspect --json").object()["segments"].take();
    assert_eq!(segments.as_array().unwrap().len(), blocks, "one block for each segment");
}

/// The map shows each cursor at its first unacknowledged message.
#[test]
fn map_shows_cursors() {
    let cli = Cli::filled(900);
    let text =
        r#"{"offsetTable":{"web@billing":{0:150,1:200,2:300},"web@done":{0:300,1:300,2:300}}}"#;
    cli.run_with("cursors import --apply", text.as_bytes()).text();
    let page = cli.run("inspect map").text();
    let cursors =
        page.lines().filter(|line| line.contains("class=\"cursor\"") && line.contains("<path"));
    let [billing, done] = &*cursors.collect::<Vec<_>>() else { panic!("expected two cursors") };
    assert!(billing.contains("billing (web): position "), "{billing}");
    assert!(billing.contains("lag: 250 messages"), "{billing}");
    assert!(billing.contains("queue 1: offset 200 of 300"), "{billing}");
    assert!(done.contains("done (web): position "), "{done}");
    let x = |cursor: &str| {
        let rest = cursor.split_once("<path d=\"M").unwrap().1;
        rest.split_once(' ').unwrap().0.parse::<f64>().unwrap()
    };
    assert!(x(billing) < x(done) && x(done) > 980.0, "{} {}", x(billing), x(done));
}

/// Root and directories are taken from the configuration file of a broker.
#[test]
fn conf_option_selects_the_store() {
    let cli = Cli::filled(500);
    let conf = format!(
        "storePathRootDir={}\nstorePathCommitLog={},{}\n",
        cli.text("store"),
        cli.text("a"),
        cli.text("b")
    );
    fs::write(cli.path("broker.conf"), conf).unwrap();
    assert_eq!(cli.run("verify --conf @/broker.conf --json").object()["records"], 500);
    assert_eq!(cli.run("repair --conf @/broker.conf --json").object()["actions"], json!([]));
    assert_eq!(cli.run("read --json --conf @/broker.conf").objects().len(), 500);
    assert!(cli.run("inspect map --conf @/broker.conf").text().contains("</html>"));
}

/// Regression test: the checkpoint counted as damage that no repair removed, and `repair --apply`
/// ended by asking for `--apply`.
#[test]
fn an_offline_end_of_the_log_needs_no_repair() {
    let cli = Cli::filled(1000);
    let segments = ["a", "b"].map(|dir| entries_below(&cli.path(dir))).concat();
    let (last, _) = segments.iter().max_by_key(|(path, _)| path.file_name()).unwrap();
    fs::rename(last.parent().unwrap(), cli.path("away")).unwrap();
    let text = cli.run("repair --allow-offline --apply").text_with_warnings();
    assert!(text.ends_with("nothing to repair: the store has no damage\n"), "{text}");
}

#[test]
fn restore_puts_a_lost_disk_back_and_fails_while_messages_are_missing() {
    let cli = Cli::filled(2000);
    let before = bodies(&cli, "store");
    cli.run("copy @/backup").text();
    fs::remove_dir_all(cli.path("b")).unwrap();
    cli.run("init --root @/empty --segment-size 64KiB").text_with_warnings();
    assert_eq!(cli.run("disks restore @/empty").code, 7);
    cli.run("disks remove @/b --apply").text_with_warnings();
    let copied = cli.run("copy --root @/backup @/store");
    assert!(
        copied.code != 0 && copied.stderr.contains("spanlog disks restore"),
        "{}",
        copied.stderr
    );
    assert!(cli.run("verify").text().contains("messages are lost: web/0 offsets"));
    let restored = cli.run("disks restore @/backup --json").object_with_warnings();
    assert_eq!(restored["missing"], json!([]));
    assert!(bodies(&cli, "store") == before);
    assert!(cli.run("verify").text().starts_with("no problems found"));
}

#[test]
fn replace_gives_no_message_up_unless_it_is_told_to() {
    let cli = Cli::filled(2000);
    let before = bodies(&cli, "store");
    cli.run("disks replace @/a @/c").text_with_warnings();
    cli.run("copy @/backup").text();
    // The second time, the store cannot tell where its log ends.
    for (old, new, flags) in [("b", "d", "--json"), ("c", "c", "--json --accept-loss")] {
        fs::remove_dir_all(cli.path(old)).unwrap();
        let replace = format!("disks replace @/{old} @/{new}");
        assert_eq!(cli.run(&replace).code, 7);
        let result =
            cli.run(&format!("{replace} --backup @/backup {flags}")).object_with_warnings();
        assert_eq!(result["restored"]["missing"], json!([]));
        assert!(bodies(&cli, "store") == before);
        assert!(cli.run("verify").text().starts_with("no problems found"));
    }
    fs::remove_dir_all(cli.path("d")).unwrap();
    assert_eq!(cli.run("disks replace @/d @/e --accept-loss").code, 6);
    cli.run("disks restore @/backup").text_with_warnings();
}
