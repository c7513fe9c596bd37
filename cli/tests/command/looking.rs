//! Commands that only look or plan change nothing, whatever state the store or queue is in.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use spanlog::{CursorOptions, Message, Options, Queue, QueueOptions, Store};

use crate::run::{Cli, entries_below, run_with};

const LOOKING: &[&str] = &[
    "config",
    "read",
    "read --topic unknown --queue 7",
    "query --topic web key",
    "query --by position 0",
    "read --last 10",
    "parked delayed",
    "parked transactions",
    "parked cancel --topic web key",
    "parked rollback unknown",
    "cursors list",
    "cursors lag",
    "cursors export",
    "cursors jobs --topic web --name billing",
    "cursors purge --topic web --name billing",
    "cursors reset --topic web --name billing --to end",
    "cursors delete --topic web --name billing",
    "state list",
    "topics list",
    "state get key",
    "state delete key",
    "inspect",
    "inspect metrics",
    "inspect map",
    "disks",
    "disks rebalance",
    "clean --min-age 1ms",
    "clean --before 65536",
    "delete-topic --topic web",
    "destroy",
    "verify",
    "recover",
    "repair",
    "replication",
    "replication promote --force",
    "replication truncate --at 0",
    "rocketmq groups",
    "queue config",
    "queue peek",
    "queue peek --reader unknown",
    "queue peek --count 9",
    "queue stat",
    "queue verify",
];

/// The other commands: they change a store, or do not open one.
const OTHERS: &str = "init, append, serve, replication promote, import, copy, rocketmq hand-over, \
    bench, dump, generate completions, generate man, parked deliver, parked commit, \
    cursors config, cursors copy, cursors import, cursors redrive, queue init, queue push, \
    queue pop, queue bench, queue import, disks add, disks remove, disks role, disks drain, \
    disks replace, disks restore, state set, queue remove-reader, topics config, scrub";

/// Returns the commands that the help of `parent` lists, down to the last level.
fn commands(parent: &str) -> Vec<String> {
    let words: Vec<_> = parent.split_whitespace().chain(["-h"]).collect();
    let help = run_with(&words, b"").text();
    let is_heading = |line: &str| line.ends_with(':') && !line.starts_with(' ');
    let lines = help.lines().skip_while(|line| !is_heading(line));
    let lines = lines.take_while(|line| !["Arguments:", "Options:"].contains(line));
    let rows = lines.filter(|line| line.starts_with("  ") && !line.starts_with("   "));
    let names = rows.filter_map(|row| row.split_whitespace().next()).filter(|name| *name != "help");
    let below: Vec<_> = names.flat_map(|name| commands(&format!("{parent} {name}"))).collect();
    if below.is_empty() { vec![parent.trim().to_owned()] } else { below }
}

#[test]
fn every_command_is_known_to_look_or_to_change() {
    let known: Vec<_> = LOOKING.iter().copied().chain(OTHERS.split(", ")).collect();
    let is_known = |name: &String| {
        known.iter().any(|line| format!("{line} ").starts_with(&format!("{name} ")))
    };
    let (known, unknown): (Vec<_>, Vec<_>) = commands("").into_iter().partition(is_known);
    assert!(unknown.is_empty() && known.len() > 40, "{unknown:?}");
}

/// Returns all paths with their times of modification and their contents.
fn contents(dir: &Path) -> BTreeSet<(PathBuf, SystemTime, Option<Vec<u8>>)> {
    let read = |(path, found): (PathBuf, fs::Metadata)| {
        let bytes = found.is_file().then(|| fs::read(&path).unwrap());
        (path, found.modified().unwrap(), bytes)
    };
    entries_below(dir).into_iter().map(read).collect()
}

/// Runs all commands that look, with and without `--shared`, and returns those that failed.
fn look(cli: &Cli, state: &str) -> BTreeSet<&'static str> {
    let mut failed = BTreeSet::new();
    let before = contents(&cli.path(""));
    for &line in LOOKING {
        let root = if line.starts_with("queue") { "queue" } else { "store" };
        // For `config`, the flag is a change.
        let flag = if line.ends_with("config") || root == "queue" { "" } else { "--shared" };
        for shared in ["", flag] {
            let ran = cli.run(&format!("{line} --root @/{root} {shared}"));
            assert!(ran.code != 2, "{line}: {ran:?}");
            failed.extend((ran.code != 0).then_some(line));
        }
        let after = contents(&cli.path(""));
        let changed: Vec<_> = before.symmetric_difference(&after).map(|file| &file.0).collect();
        assert!(changed.is_empty(), "{state}: {line} changed {changed:?}");
    }
    failed
}

#[test]
fn looking_changes_nothing() {
    let cli = Cli::new();
    assert_eq!(look(&cli, "missing").len(), LOOKING.len());
    ["store", "queue"].iter().for_each(|name| fs::create_dir(cli.path(name)).unwrap());
    assert_eq!(look(&cli, "empty").len(), LOOKING.len());

    // Without background threads, only the commands could deliver, clean or write anything.
    let options = Options::new().segment_size(1 << 16).queue_file_size(2000).background(false);
    let store = Store::open(cli.path("store"), options.deliver(false)).unwrap();
    for _ in 0..3 {
        store.append(&Message::new("web", 0, &[7; 40_000]).keys(&["key"])).unwrap();
    }
    store.append(&Message::new("web", 0, b"due").delay(Duration::from_millis(1))).unwrap();
    drop(store.cursor("web", "billing", CursorOptions::new()).unwrap());
    store.set_state("key", Some(b"value")).unwrap();
    let options = QueueOptions::new().segment_size(4096).background(false);
    let queue = Queue::open(cli.path("queue"), options).unwrap();
    queue.reader("sender").and_then(|_| queue.push(b"tea")).unwrap();
    let refused = BTreeSet::from(["parked rollback unknown", "read --topic unknown --queue 7"]);
    assert_eq!(look(&cli, "open"), refused);

    store.close().and(queue.close()).unwrap();
    assert_eq!(look(&cli, "closed"), refused);
    fs::write(cli.path("store/abort"), "1").unwrap();
    fs::remove_dir_all(cli.path("store/consumequeue")).unwrap();
    look(&cli, "in need of recovery");
}

/// Regression test: `peek` created a reader that never acknowledged, so the queue filled up for
/// good.
#[test]
fn looking_at_an_open_queue_leaves_no_reader() {
    let cli = Cli::new();
    let owner = Queue::open(cli.path("store"), QueueOptions::new().segment_size(4096)).unwrap();
    owner.push(b"tea").unwrap();
    assert_eq!(cli.run("queue peek").text(), "tea\n");
    assert_eq!(&*owner.peek().unwrap().unwrap().body, b"tea");
    assert_eq!(owner.stat().unwrap().readers, []);
}
