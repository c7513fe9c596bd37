//! Tests for `inspect`, `disks`, `clean`, `recover`, `destroy`, `bench` and generated
//! documentation.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, Stdio};

use serde_json::json;

use crate::run::{Cli, command, run_with};

/// Starts an `append` that keeps the store open after its first message.
fn writer(cli: &Cli) -> (Child, ChildStdin) {
    let words =
        cli.words("append --topic live --lines --receipts --directory @/a --segment-size 64KiB");
    let mut child = command(&words).stdin(Stdio::piped()).spawn().unwrap();
    let mut stdin = child.stdin.take().unwrap();
    stdin.write_all(b"hello\n").unwrap();
    let mut ack = String::new();
    BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut ack).unwrap();
    assert!(ack.starts_with("live/0 #0"), "{ack}");
    (child, stdin)
}

fn files(cli: &Cli) -> Vec<(String, Vec<u8>)> {
    let mut files = Vec::new();
    let mut folders = vec![cli.path("")];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
            } else {
                files.push((path.display().to_string(), fs::read(&path).unwrap()));
            }
        }
    }
    files.sort();
    files
}

#[test]
fn read_only_commands_work_while_store_is_open() {
    let cli = Cli::new();
    let (mut child, stdin) = writer(&cli);
    assert_eq!(cli.run("append --topic live x --json").error(9)["kind"], "locked");
    let message = cli.run("read --topic live --json").object();
    assert_eq!(message["body"], "hello");
    assert_eq!(cli.run("inspect --json").object()["queues"][0]["bounds"]["max"], 1);
    assert!(cli.run("disks").text().contains("accepted"));
    assert!(cli.run("clean").text().contains("the last segment is never deleted"));
    let locked = cli.run("clean --apply --json").error(9);
    assert_eq!(locked["kind"], "locked");
    cli.run("recover --apply --json").error(9);
    cli.run("destroy --apply --json").error(9);
    drop(stdin);
    assert!(child.wait().unwrap().success());
    let before = files(&cli);
    for line in ["read", "inspect", "disks", "clean", "recover"] {
        cli.run(line).text();
    }
    assert!(before == files(&cli), "a read-only command changed a file");
}

#[test]
fn inspect_shows_store_state() {
    let cli = Cli::filled(2000);
    let found = cli.run("inspect --json").object();
    let watermarks = &found["watermarks"];
    assert_eq!((&watermarks["start"], &found["was_clean"]), (&json!(0), &json!(true)));
    assert_eq!(watermarks["flushed"], watermarks["appended"]);
    assert_eq!(watermarks["indexed"], watermarks["appended"]);
    assert_eq!(found["segment_size"], 65_536);
    let directories = found["directories"].as_array().unwrap();
    assert_eq!(directories.len(), 2);
    let used = directories[0]["used_ratio"].as_f64().unwrap();
    assert!((0.0..=1.0).contains(&used));
    let segments = found["segments"].as_array().unwrap();
    let held: u64 = directories.iter().map(|row| row["segments"].as_u64().unwrap()).sum();
    assert_eq!(segments.len() as u64, held);
    let queue = json!({
        "topic": "web", "queue": 1, "bounds": {"min": 0, "max": 667}, "failure": null
    });
    assert_eq!(found["queues"][1], queue);
    let text = cli.run("inspect").text();
    for part in ["Directories", "Segments", "Consume queues", "closed cleanly", &cli.text("b")] {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert!(!text.contains('\u{1b}'), "no colors without a terminal");
}

#[test]
fn disks_shows_usage_and_next_deletions() {
    let cli = Cli::filled(2000);
    cli.run("config --retention 1h --thresholds clean:0.6 --delete-hours 4;16").text();
    let found = cli.run("disks --json").object();
    assert_eq!(found["retention_ms"], 3_600_000);
    assert_eq!(found["refused"], json!(null));
    let thresholds = &found["directories"][0]["thresholds"];
    assert_eq!((&thresholds["clean"], &thresholds["refuse"]), (&json!(0.6), &json!(0.9)));
    let next = &found["next"];
    assert_eq!((&next["delete_count"], &next["start"]), (&json!(0), &json!(null)));
    assert_eq!(next["decisions"][0]["reason"], "kept_young");
    let text = cli.run("disks").text();
    for part in ["60/85/90 %", "retention  1h, deleting at hours 04;16", "expires in"] {
        assert!(text.contains(part), "{part}: {text}");
    }
}

#[test]
fn disks_and_the_page_say_what_takes_the_space_and_what_keeps_it() {
    let cli = Cli::filled(200);
    cli.run("append --topic later --delay 1d one").text();
    let found = cli.run("disks --json").object();
    let kinds = found["files"].as_object().unwrap().values();
    assert_eq!(found["totals"]["store_bytes"], kinds.flat_map(|one| one.as_u64()).sum::<u64>());
    assert_eq!(
        (&found["topics"][0]["topic"], &found["topics"][1]["messages"]),
        (&json!("web"), &json!(0))
    );
    assert!(found["first_full"]["path"].is_string(), "{found}");
    cli.run("config --capacity 16MiB").text();
    for text in [cli.run("disks").text(), cli.run("inspect map").text()] {
        for part in ["journal ", "root disk", "the capacity", "delays and transactions ("] {
            assert!(text.contains(part), "{part}: {text}");
        }
    }
}

#[test]
fn clean_deletes_what_its_plan_shows() {
    let cli = Cli::filled(2000);
    let young = cli.run("clean --apply --json").object();
    assert_eq!((&young["deleted"], &young["start"]), (&json!(0), &json!(0)));
    let plan = cli.run("clean --min-age 0ms --json").object();
    let segments = plan["decisions"].as_array().unwrap().clone();
    let count = segments.len() - 1;
    assert!(count > 1, "{plan}");
    assert_eq!(plan["deleted"], count);
    assert_eq!(segments[0]["reason"], "expired");
    assert_eq!(segments[count]["reason"], "kept_last");
    assert!(fs::exists(segments[0]["path"].as_str().unwrap()).unwrap());
    let text = cli.run("clean --min-age 0ms --apply").text();
    assert!(text.contains(&format!("\n{count} segments deleted")), "{text}");
    for segment in &segments[..count] {
        assert!(!fs::exists(segment["path"].as_str().unwrap()).unwrap());
    }
    let start = &plan["start"];
    assert_eq!(cli.run("inspect --json").object()["watermarks"]["start"], *start);
    let first = cli.run("read --count 1 --json").object();
    assert!(first["position"].as_u64() >= start.as_u64());
    let deleted = cli.run("read --topic web --queue 0 --offset 0 --count 1 --json");
    assert_eq!(deleted.code, 0);
    assert!(deleted.stderr.contains("was deleted, continuing at"), "{deleted:?}");
}

#[test]
fn recover_reports_its_result() {
    let cli = Cli::filled(100);
    let clean = cli.run("recover --apply --json").object();
    assert_eq!((&clean["was_clean"], &clean["records"]), (&json!(true), &json!(0)));
    fs::remove_dir_all(cli.path("store/consumequeue")).unwrap();
    let _ = fs::remove_file(cli.path("store/.spanlog/offset_table"));
    fs::write(cli.path("store/abort"), "").unwrap();
    let report = cli.run("recover --json").object_with_warnings();
    assert_eq!(report["was_clean"], false);
    assert!(!fs::exists(cli.path("store/consumequeue")).unwrap());
    let done = cli.run("recover --apply").text_with_warnings();
    assert!(done.contains("was not closed cleanly"), "{done}");
    assert!(done.contains("rebuilt from the commit log"), "{done}");
    assert_eq!(cli.run("read --json").objects().len(), 100);
    assert_eq!(cli.run("recover --apply --json").object()["was_clean"], true);
}

#[test]
fn destroy_keeps_files_of_others() {
    let cli = Cli::filled(100);
    fs::write(cli.path("a/mine.txt"), "keep").unwrap();
    let done = cli.run("destroy --apply --json").object();
    assert_eq!(done["root"], cli.text("store"));
    assert!(done["segments"].as_u64().unwrap() > 0);
    assert!(!fs::exists(cli.path("store")).unwrap());
    assert!(!fs::exists(cli.path("b")).unwrap());
    assert_eq!(fs::read_to_string(cli.path("a/mine.txt")).unwrap(), "keep");
    assert_eq!(fs::read_dir(cli.path("a")).unwrap().count(), 1);
    cli.run("destroy --apply --json").error(3);
}

#[test]
fn path_option_sets_directory_role() {
    let cli = Cli::filled(10);
    cli.run("config --directory @/a=draining").text();
    let found = cli.run("inspect --json").object();
    let role = |at: usize| found["directories"][at]["role"].clone();
    assert_eq!((role(0), role(1)), (json!("draining"), json!("read-write")));
    assert_eq!(found["directories"][0]["takes_segments"], false);
}

#[test]
fn path_option_sets_directory_thresholds() {
    let cli = Cli::filled(10);
    cli.run("config --directory @/a=force:80%,refuse:1GiB").text();
    let found = cli.run("disks --json").object()["directories"].clone();
    let thresholds = |at: usize| {
        let thresholds = &found[at]["thresholds"];
        (thresholds["force"].clone(), thresholds["refuse_free_bytes"].clone())
    };
    assert_eq!(thresholds(0), (json!(0.8), json!(1 << 30)));
    assert_eq!(thresholds(1), (json!(0.85), json!(0)));
    let wrong = cli.run("disks --directory @/a=clean:5% --directory @/b --json").error(3);
    assert_eq!((&wrong["kind"], &wrong["path"]), (&json!("invalid"), &json!(cli.text("a"))));
}

#[test]
fn bench_removes_its_temporary_store() {
    let cli = Cli::new();
    let line = "bench --in @/ --size 100 --count 500 --threads 2 --batch 4 --json";
    let words: Vec<_> = cli.words(line).into_iter().take(12).collect();
    let figures = run_with(&words, b"").objects();
    let names: Vec<_> = figures.iter().map(|figure| figure["name"].as_str().unwrap()).collect();
    assert_eq!(names, ["append", "read_slices", "read_verified"]);
    for figure in &figures {
        assert_eq!(figure["messages"], 500, "{figure}");
        assert!(figure["messages_per_s"].as_u64().unwrap() > 0);
    }
    assert_eq!(fs::read_dir(cli.path("")).unwrap().count(), 0);
    let kept = cli.run("bench --size 100 --count 10 --durable");
    assert!(kept.text().contains("durable"));
    assert_eq!(cli.run("read --topic spanlog_bench --json").objects().len(), 10);
}

#[test]
fn manual_pages_and_completions_are_generated() {
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let text = run_with(&["generate", "completions", shell], b"").text();
        assert!(text.contains("durability"), "{shell}");
    }
    let cli = Cli::new();
    run_with(&["generate", "man", &cli.text("pages")], b"").text();
    let text = fs::read_to_string(cli.path("pages/spanlog.1")).unwrap();
    assert!(text.contains(".TH spanlog 1") && text.contains("poisoned"), "{text}");
    for name in ["append", "disks-drain"] {
        assert!(fs::exists(cli.path(&format!("pages/spanlog-{name}.1"))).unwrap(), "{name}");
    }
}
