//! Follows the guide "Many disks" on small real file systems, while a program appends and reads.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use spanlog::{Message, Options, QueueOffset, ReadLimits, Store};

use crate::run::{Cli, SmallDisk};

const GUIDE: &str = include_str!("../../../docs/guides/disks.md");

const TOPIC: &str = "events";

/// Messages before the first command: several segments for each disk.
const FIRST_MESSAGES: u64 = 3000;

/// Returns the blocks of commands, and the events that comments add for this test.
fn steps() -> Vec<&'static str> {
    let mut steps = Vec::new();
    for (start, end) in [("```sh\n", "```"), ("<!-- test: ", "-->")] {
        for (at, _) in GUIDE.match_indices(start) {
            steps.push((at, GUIDE[at + start.len()..].split(end).next().unwrap()));
        }
    }
    steps.sort_unstable();
    steps.into_iter().map(|(_, text)| text).collect()
}

/// Runs commands of the guide, with all paths below `top`. Returns their output.
fn run(commands: &str, top: &Path) -> String {
    let mut script = commands.replace("spanlog init", "spanlog init --segment-size 64KiB");
    for dir in ["/mnt/", "/data/", "/backup/"] {
        script = script.replace(dir, &format!("{}{dir}", top.display()));
    }
    // A child process of another test may hold this test's files until it calls exec.
    let prelude = r#"spanlog() { "$SPANLOG" "$@"; }
        umount() { for _ in $(seq 100); do command umount "$@" && return; sleep 0.1; done; false; }"#;
    let output = Command::new("bash")
        .args(["-e", "-c", &format!("exec 2>&1\n{prelude}\n{script}")])
        .env("SPANLOG", env!("CARGO_BIN_EXE_spanlog"))
        .output()
        .unwrap();
    let text = format!("{script}\n{}", String::from_utf8_lossy(&output.stdout));
    println!("{text}");
    assert!(output.status.success(), "{text}");
    text
}

fn body(number: u64) -> Vec<u8> {
    format!("{number:1000}").into_bytes()
}

/// A program that appends and reads all the time.
#[derive(Default)]
struct Load {
    appended: AtomicU64,
    read: AtomicU64,
    /// Set while no message may be appended, so that the backup has all of the destroyed disk.
    is_paused: AtomicBool,
    is_stopped: AtomicBool,
}

impl Load {
    fn append(&self, store: &Store) {
        while !self.is_stopped.load(Ordering::Relaxed) {
            let number = self.appended.load(Ordering::Relaxed);
            if !self.is_paused.load(Ordering::Relaxed) {
                let receipt = store.append(&Message::new(TOPIC, 0, &body(number))).unwrap();
                assert_eq!(receipt.queue_offset.get(), number);
                self.appended.store(number + 1, Ordering::Relaxed);
            }
            if number >= FIRST_MESSAGES {
                thread::sleep(Duration::from_millis(10));
            }
        }
    }

    fn read(&self, store: &Store) {
        while !self.is_stopped.load(Ordering::Relaxed) {
            store.refresh().unwrap();
            let next = read_from(store, self.read.load(Ordering::Relaxed));
            self.read.store(next, Ordering::Relaxed);
            thread::sleep(Duration::from_millis(10));
        }
    }
}

/// Reads and checks all messages from `next` on. Returns the offset after the last one.
fn read_from(store: &Store, mut next: u64) -> u64 {
    loop {
        let batch = store.read(TOPIC, 0, QueueOffset::new(next), ReadLimits::new()).unwrap();
        if batch.is_empty() {
            return next;
        }
        for stored in &batch {
            assert_eq!(stored.decode_verified().unwrap().stored_body(), body(next));
            next += 1;
        }
    }
}

/// Stops the load when a command fails, so that the test ends.
struct StopOnDrop<'a>(&'a Load);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.is_stopped.store(true, Ordering::Relaxed);
    }
}

#[test]
fn no_append_fails_and_no_message_is_lost() {
    let cli = Cli::new();
    let top = cli.path("");
    let mut disks = Vec::new();
    for name in (1..=13).map(|number| format!("d{number}")).chain(["big".to_owned()]) {
        let dir = top.join("mnt").join(name);
        fs::create_dir_all(&dir).unwrap();
        let Some(disk) = SmallDisk::mount(&dir, "8m") else {
            return println!("skipped: no permission to mount a file system");
        };
        disks.push(disk);
    }
    let steps = steps();
    run(steps[0], &top);
    let root = top.join("data/log");
    let program = Store::open(&root, Options::new()).unwrap();
    let reader = Store::open(&root, Options::new().read_only(true)).unwrap();
    let load = Load::default();
    let mut output = String::new();
    thread::scope(|scope| {
        let _stop = StopOnDrop(&load);
        let threads = [scope.spawn(|| load.append(&program)), scope.spawn(|| load.read(&reader))];
        let wait_until_read = |count| {
            while load.read.load(Ordering::Relaxed) < count {
                assert!(threads.iter().all(|thread| !thread.is_finished()), "the load has failed");
                thread::sleep(Duration::from_millis(10));
            }
        };
        wait_until_read(FIRST_MESSAGES);
        for step in &steps[1..] {
            let destroys_disk = step.contains("umount -l");
            load.is_paused.store(destroys_disk, Ordering::Relaxed);
            wait_until_read(load.appended.load(Ordering::Relaxed) + u64::from(!destroys_disk));
            output += &run(step, &top);
        }
    });
    assert!(output.contains("the store no longer needs") && output.contains(TOPIC), "{output}");
    let count = load.appended.into_inner();
    reader.refresh().unwrap();
    assert_eq!((read_from(&program, 0), read_from(&reader, 0)), (count, count));
    assert_eq!(program.losses().unwrap(), []);
    run("spanlog disks --root /data/log", &top);
}
