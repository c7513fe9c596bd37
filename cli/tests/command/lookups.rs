//! Tests for finding messages by tag, time, key, ID and position.

use std::sync::Arc;

use serde_json::{Value, json};
use spanlog::internal::disk::{Clock, OsDisk};
use spanlog::{Message, Options, Store};

use crate::run::{Cli, run_with};

/// Creates a store with ten messages, stored at least one millisecond apart. Message N has the keys
/// `nN` and `all`.
fn filled() -> (Cli, Vec<Value>) {
    let cli = Cli::new();
    for number in 0..10 {
        let tag = if number % 2 == 0 { "even" } else { "odd" };
        let line = format!("append --topic t --queue {} --tags {tag}", number % 3);
        let mut words = cli.words(&line);
        words.extend(["--json".into(), "--keys".into()]);
        words.extend([format!("n{number} all"), format!("body {number}")]);
        let stored_ms = run_with(&words, b"").object()["stored_ms"].as_u64().expect("a time");
        while now_ms() <= u128::from(stored_ms) {
            std::thread::yield_now();
        }
    }
    let all = cli.run("read --json").objects();
    assert_eq!(all.len(), 10);
    (cli, all)
}

fn now_ms() -> u128 {
    std::time::UNIX_EPOCH.elapsed().expect("a time after 1970").as_millis()
}

fn bodies(objects: &[Value]) -> Vec<String> {
    let body = |message: &Value| message["body"].as_str().expect("a text").to_owned();
    objects.iter().map(body).collect()
}

fn expected(numbers: impl IntoIterator<Item = usize>) -> Vec<String> {
    numbers.into_iter().map(|number| format!("body {number}")).collect()
}

#[test]
fn read_filters_by_tag_and_time() {
    let (cli, all) = filled();
    assert_eq!(bodies(&cli.run("read --tags odd --json").objects()), expected([1, 3, 5, 7, 9]));
    let mut words = cli.words("read --json");
    words.extend(["--tags".into(), "odd || even".into()]);
    assert_eq!(bodies(&run_with(&words, b"").objects()), expected(0..10));
    assert_eq!(cli.run("read --tags none --json").objects().len(), 0);
    let time = all[6]["stored_ms"].as_i64().unwrap();
    for time in [time.to_string(), humantime_of(&cli, 6)] {
        let line = format!("read --since {time} --json");
        assert_eq!(bodies(&cli.run(&line).objects()), expected(6..10), "{time}");
        let line = format!("read --since {time} --tags even --topic t --json");
        assert_eq!(bodies(&cli.run(&line).objects()), expected([6, 8]), "{time}");
        let line = format!("read --since 2020-01-01 --until {time} --json");
        assert_eq!(bodies(&cli.run(&line).objects()), expected(0..=6), "{time}");
    }
    assert_eq!(cli.run("read --since 2999-01-01T00:00:00Z --json").objects().len(), 0);
    for invalid in ["--since yesterday", "--since 5 --offset 3", "--until 5 --follow", "--tags ||"]
    {
        assert_eq!(cli.run(&format!("read {invalid}")).code, 2, "{invalid}");
    }
}

/// Returns the store time of a message as printed by the command.
fn humantime_of(cli: &Cli, number: usize) -> String {
    let text = cli.run("read").text();
    let line = text.lines().nth(number).expect("a line");
    line.split_whitespace().next().expect("a time").to_owned()
}

#[test]
fn query_finds_messages_by_key_id_and_tag() {
    let (cli, all) = filled();
    assert_eq!(cli.run("query --topic t n4 --json").objects(), [all[4].clone()]);
    let newest = cli.run("query --topic t all --count 3 --json").objects();
    assert_eq!(bodies(&newest), expected([9, 8, 7]));
    let tagged = cli.run("query --topic t --by tag odd --json").objects();
    assert_eq!(bodies(&tagged), expected([9, 7, 5, 3, 1]));
    let id = all[2]["properties"]["UNIQ_KEY"].as_str().unwrap();
    let by_id = cli.run(&format!("query --topic t --by id {id} --json")).objects();
    assert_eq!(by_id, [all[2].clone()]);
    let from = &all[3]["stored_ms"];
    let to = &all[5]["stored_ms"];
    let line = format!("query --topic t all --since {from} --until {to} --json");
    assert_eq!(bodies(&cli.run(&line).objects()), expected([5, 4, 3]));
    assert!(cli.run("query --topic t n4").text().contains("body 4"));
    assert_eq!(cli.run("query --topic t none").text(), "");
    assert_eq!(cli.run("query --topic other n4").text(), "");
    assert_eq!(cli.run("query --topic t --count 0 n4").code, 2);
}

#[test]
fn query_finds_messages_by_position_and_id() {
    let (cli, all) = filled();
    let position = &all[7]["position"];
    assert_eq!(cli.run(&format!("query --by position {position} --json")).object(), all[7]);
    assert_eq!(cli.run(&format!("query --by position {position} --body")).text(), "body 7");
    let id = all[7]["properties"]["UNIQ_KEY"].as_str().unwrap();
    assert_eq!(cli.run(&format!("query --by id --topic t {id} --json")).object(), all[7]);
    let offset_id = format!("7F00000100002A9F{:016X}", position.as_u64().unwrap());
    assert_eq!(cli.run(&format!("query --by id --topic t {offset_id} --json")).object(), all[7]);
    assert_eq!(cli.run(&format!("query --by id --topic t {offset_id} --until 5")).text(), "");
    assert_eq!(cli.run(&format!("query --by position {position} --topic u")).text(), "");
    assert_eq!(cli.run("query --topic t all --body").text(), "body 9");
    assert_eq!(cli.run("query --topic t none --body").code, 3);
    assert_eq!(cli.run("query --by position 1 --json").error(3)["kind"], json!("invalid"));
    for invalid in ["query --by position nowhere", "query all"] {
        assert_eq!(cli.run(invalid).code, 2, "{invalid}");
    }
}

/// Read-only commands must not complete the index files of a broker.
#[test]
fn query_does_not_create_index_files() {
    let (cli, _) = filled();
    let names = |cli: &Cli| {
        let mut names: Vec<_> = std::fs::read_dir(cli.path("store/index"))
            .map(|files| files.map(|file| file.unwrap().file_name()).collect())
            .unwrap_or_default();
        names.sort();
        names
    };
    let before = names(&cli);
    cli.run("query --topic t all").text();
    assert_eq!(names(&cli), before);
}

#[test]
fn range_of_times_has_whole_days_and_ignores_what_is_outside() {
    const DAY_MS: i64 = 86_400_000;
    let cli = Cli::new();
    // 2023-11-14, in the evening. The clock is set back once.
    let clock = Arc::new(Clock::manual(1_700_000_000_000));
    let options = Options::new().segment_size(1 << 16).background(false);
    let disk = Arc::new(OsDisk::new());
    let store = Store::open_on(disk, Arc::clone(&clock), cli.path("store"), options).unwrap();
    for (body, days) in [("first", 1), ("later", -1), ("second", 1), ("damaged", 0), ("last", 0)] {
        store.append(&Message::new("t", 0, body.as_bytes())).unwrap();
        clock.advance(days * DAY_MS);
    }
    let segment = store.segments().unwrap().remove(0).path;
    store.close().unwrap();
    let mut bytes = std::fs::read(&segment).unwrap();
    let at = bytes.windows(7).position(|window| window == b"damaged").unwrap();
    bytes[at] ^= 1;
    std::fs::write(segment, bytes).unwrap();
    let day = cli.run("read --bodies --since 2023-11-14 --until 2023-11-14");
    assert_eq!(day.text(), "first\nsecond\n");
    assert_eq!(cli.run("read --until 2023-11-13").text(), "");
    cli.run("append --topic t new").text_with_warnings();
    assert_eq!(cli.run("read --bodies --since 1h").text(), "new\n");
}
