//! Tests for `spanlog queue`.

use std::fs;

use serde_json::json;

use crate::run::{Cli, run_with};

const INIT_SMALL: &str = "queue init --segment-size 4KiB --capacity 16KiB";

/// Returns `count` numbered lines and one that is not valid UTF-8.
fn lines(count: usize) -> Vec<u8> {
    let mut text: Vec<u8> =
        (0..count).flat_map(|number| format!("line {number}\n").into_bytes()).collect();
    text.extend_from_slice(b"\xFF\xFE\n");
    text
}

#[test]
fn pushed_lines_can_be_popped() {
    let cli = Cli::new();
    let text = lines(5000);
    fs::write(cli.path("in"), &text).unwrap();
    let pushed = cli.run("queue push --lines @/in --batch 100 --json").object();
    assert_eq!(pushed["pushed"], 5001);
    let stat = cli.run("queue stat --json").object();
    assert_eq!((&stat["records"], &stat["readers"]), (&json!(5001), &json!([])));
    let verified = cli.run("queue verify --json").object();
    assert_eq!(verified["records"], 5001);
    // A new reader starts at the first record that is still in the queue. From then on, the queue
    // keeps records until this reader has acknowledged them.
    assert_eq!(cli.run("queue pop --count 1 --reader other").text(), "line 0\n");
    assert_eq!(cli.run("queue peek").text(), "line 1\n");
    let first = cli.run("queue pop --count 2 --json").objects();
    assert_eq!((&first[0]["body"], &first[1]["number"]), (&json!("line 1"), &json!(2)));
    assert_eq!(cli.run("queue peek --count 2").text(), "line 3\nline 4\n");
    let rest = cli.run("queue pop --wait 10ms");
    assert_eq!((rest.code, &*rest.stdout), (0, &text[21..]));
    assert_eq!(cli.run("queue pop").text(), "");
    let last = cli.run("queue pop --reader other --json").objects();
    assert_eq!(last[4999]["body_base64"], "//4=");
    assert!(cli.run("queue stat").text().contains("other"));
}

#[test]
fn full_and_missing_queues_have_exit_codes() {
    let cli = Cli::new();
    for action in ["pop", "peek", "stat", "verify"] {
        let error = cli.run(&format!("queue {action} --json")).error(3);
        assert_eq!(error["kind"], "invalid", "{action}");
    }
    assert!(
        !fs::exists(cli.path("store")).unwrap_or(true)
            || fs::read_dir(cli.path("store")).unwrap().count() == 0
    );
    cli.run(INIT_SMALL).text();
    let small = "queue push --lines --json";
    let error = cli.run_with(small, &lines(2000)).error(5);
    assert!(error["message"].as_str().unwrap().contains("the queue is full"), "{error}");
    cli.run("queue config --on-full drop-oldest").text();
    let dropping = cli.run_with(small, &lines(2000)).object();
    assert_eq!(dropping["pushed"], 2001);
    assert!(cli.run("queue stat --json").object()["dropped"].as_u64().unwrap() > 1000);
    assert_eq!(cli.run("queue config --on-full sometimes").code, 2);
}

#[test]
fn bench_removes_its_temporary_queue() {
    let cli = Cli::new();
    fs::create_dir(cli.path("in")).unwrap();
    let words = ["queue", "bench", "--in", &cli.text("in"), "--count", "100", "--json"];
    let figures = run_with(&words, b"").objects();
    assert_eq!(figures.len(), 6);
    assert!(figures.iter().all(|row| row["records"] == 100));
    assert_eq!(fs::read_dir(cli.path("in")).unwrap().count(), 0);
}

/// Encodes a little-endian word of the Satellite format.
fn word(value: u64) -> [u8; 8] {
    value.swap_bytes().to_be_bytes()
}

#[test]
fn import_does_not_change_satellite_queue() {
    let cli = Cli::new();
    let dir = cli.path("satellite");
    fs::create_dir(&dir).unwrap();
    let mut segment = Vec::new();
    let mut ends = vec![0];
    for text in ["acknowledged", "flushed", "only written"] {
        segment.extend_from_slice(&word(text.len() as u64));
        segment.extend_from_slice(text.as_bytes());
        ends.push(segment.len() as u64);
    }
    segment.resize(4096, 9);
    fs::write(dir.join("0_segment.dat"), &segment).unwrap();
    let words = [1, 0, ends[3], 0, ends[2], 0, ends[1], 0, ends[1], 10];
    fs::write(dir.join("meta.dat"), words.map(word).concat()).unwrap();
    let line = "queue import @/satellite --json";
    let imported = cli.run(line).object();
    assert_eq!(imported["imported"], 2);
    assert_eq!(imported["taken_beyond_watermark_bytes"], ends[3] - ends[2]);
    assert_eq!(cli.run("queue pop").text(), "flushed\nonly written\n");
    assert_eq!(fs::read(dir.join("0_segment.dat")).unwrap(), segment);
    assert_eq!(cli.run("queue import @/in").code, 3);
}

fn segment_files(cli: &Cli) -> usize {
    fs::read_dir(cli.path("store/segments")).unwrap().count()
}

/// Regression test: inspecting a queue created more segment files than its capacity.
#[test]
fn inspecting_a_queue_respects_its_capacity() {
    let cli = Cli::new();
    cli.run(INIT_SMALL).text();
    cli.run_with("queue push --lines", &lines(100)).text();
    assert!(segment_files(&cli) <= 4);
    for action in ["stat", "peek", "verify", "pop --count 1", "peek --count 9"] {
        let ran = cli.run(&format!("queue {action}"));
        let files = segment_files(&cli);
        assert!(ran.code == 0 && files <= 4, "{action}: {files} files, {ran:?}");
    }
}

#[test]
fn corrupt_records_and_small_capacity_have_exit_codes() {
    let cli = Cli::new();
    cli.run_with("queue push --lines --segment-size 4KiB", &lines(2000)).text();
    let error = cli.run("queue config --capacity 12KiB --json").error(3);
    assert!(error["message"].as_str().unwrap().contains("capacity"), "{error}");

    let file = cli.path("store/segments/00000000000000000000");
    let mut bytes = fs::read(&file).unwrap();
    bytes[32 + 25] ^= 1; // part of the second record
    fs::write(&file, bytes).unwrap();
    let found = cli.run("queue verify --json");
    assert!(String::from_utf8_lossy(&found.stdout).contains(r#""records":2000"#), "{found:?}");
    assert_eq!(found.error(11)["kind"], "corrupt");
    let popped = cli.run("queue pop --json");
    assert_eq!(String::from_utf8_lossy(&popped.stdout).lines().count(), 1);
    assert_eq!(popped.error(11)["kind"], "corrupt");
    assert_eq!(cli.run("queue peek --json").error(11)["kind"], "corrupt");
    let popped = cli.run("queue pop --skip-damaged");
    assert!(popped.stderr.contains("skipped corrupt bytes 32..64"), "{}", popped.stderr);
    let lines = popped.stdout.iter().filter(|byte| **byte == b'\n').count();
    assert_eq!((popped.code, lines), (0, 1999), "all records except the corrupt one");
}

#[test]
fn only_skip_offline_gives_up_the_records_of_a_missing_disk() {
    let cli = Cli::new();
    for dir in ["a", "b"] {
        fs::create_dir(cli.path(dir)).unwrap();
    }
    cli.run(&format!("{INIT_SMALL} --directory @/a --directory @/b")).text_with_warnings();
    let line = format!("{}\n", "x".repeat(1000));
    cli.run_with("queue push --lines", line.repeat(6).as_bytes()).text_with_warnings();
    let file = cli.path("a/00000000000000000000");
    let mut bytes = fs::read(&file).unwrap();
    bytes[4000] ^= 1; // part of the last record before the missing ones
    fs::write(&file, bytes).unwrap();
    fs::rename(cli.path("b"), cli.path("away")).unwrap();
    let records = || cli.run("queue stat --json").object_with_warnings()["records"].clone();

    let popped = cli.run("queue pop --skip-offline");
    assert_eq!((popped.code, popped.stdout.len()), (11, 3 * line.len()));
    let popped = cli.run("queue pop --skip-damaged");
    assert!(popped.code == 7 && popped.stderr.contains("--skip-offline"), "{popped:?}");
    assert_eq!(cli.run("queue peek --skip-damaged --skip-offline").code, 0);
    assert_eq!(records(), 3);
    let popped = cli.run("queue pop --skip-damaged --skip-offline");
    assert!(popped.stderr.contains("skipped offline bytes 4096..6144"), "{popped:?}");
    assert_eq!((popped.code, records()), (0, json!(0)));
}

/// Records can be dropped between two runs of `pop`, when no reader is open.
#[test]
fn reader_is_warned_of_dropped_records() {
    let cli = Cli::new();
    cli.run(&format!("{INIT_SMALL} --on-full drop-oldest")).text();
    let push = "queue push --lines";
    cli.run_with(push, b"first\n").text();
    assert_eq!(cli.run("queue pop --count 1").text(), "first\n");
    cli.run_with(push, &lines(2000)).text();
    for action in ["peek", "pop"] {
        let ran = cli.run(&format!("queue {action}"));
        assert!(ran.code == 0 && ran.stdout.starts_with(b"line 1"), "{action}: {ran:?}");
        assert!(ran.stderr.contains("records before they were acknowledged"), "{action}: {ran:?}");
    }
    assert_eq!(cli.run("queue pop").text(), "");
}

/// After a partial import, the message states how many records are already in the queue.
#[test]
fn import_into_full_queue_reports_progress() {
    let cli = Cli::new();
    let dir = cli.path("satellite");
    fs::create_dir(&dir).unwrap();
    let mut segment = [&word(40)[..], &[b'x'; 40]].concat().repeat(300);
    let end = segment.len() as u64;
    segment.resize(16384, 0);
    fs::write(dir.join("0_segment.dat"), &segment).unwrap();
    let words = [1, 0, end, 0, end, 0, 0, 0, 0, 10];
    fs::write(dir.join("meta.dat"), words.map(word).concat()).unwrap();
    cli.run(INIT_SMALL).text();
    let error = cli.run("queue import @/satellite --json").error(5);
    assert!(error["message"].as_str().unwrap().starts_with("after 256 records"), "{error}");
    assert_eq!(cli.run("queue stat --json").object()["records"], 256);
}

#[test]
fn a_mistyped_reader_gets_a_warning_and_can_be_removed() {
    let cli = Cli::new();
    cli.run("queue init --segment-size 4KiB").text();
    let readers = || cli.run("queue stat --json").object()["readers"].as_array().unwrap().len();
    assert_eq!(cli.run("queue pop --reader upload").created, "");
    assert!(cli.run("queue pop --reader uplaod").created.contains("remove-reader"));
    cli.run("queue remove-reader uplaod").text();
    assert_eq!(readers(), 2);
    cli.run("queue remove-reader uplaod --apply").text();
    assert_eq!(readers(), 1);
    assert_ne!(cli.run("queue remove-reader uplaod").code, 0);
}
