//! A store with three directories that both programs use, and the messages that are written to it.

use std::collections::BTreeMap;
use std::fs;
use std::net::Ipv6Addr;
use std::path::{Path, PathBuf};

use spanlog::config::Placement;
use spanlog::record::sys_flag;
use spanlog::{Message, Options, Store};
use spanlog_tests::oracle::{Layout, Oracle, Version};
use tempfile::TempDir;

use crate::contents;

pub const SEGMENT_LEN: u64 = 4096;
pub const QUEUE_FILE_LEN: u64 = 400;

/// The directories of a store.
pub struct World {
    pub root: PathBuf,
    pub paths: Vec<PathBuf>,
    _folder: TempDir,
}

impl World {
    pub fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let base = folder.path().canonicalize().expect("cannot resolve the path");
        let paths = ["a", "b", "c"].map(|name| base.join(name)).to_vec();
        Self { root: base.join("root"), paths, _folder: folder }
    }

    pub fn layout(&self) -> Layout {
        Layout::new(&self.root, &self.paths, SEGMENT_LEN, QUEUE_FILE_LEN)
    }

    pub fn options(&self, placement: Placement) -> Options {
        options(&self.paths).placement(placement)
    }

    pub fn open(&self, placement: Placement) -> Store {
        Store::open(&self.root, self.options(placement)).expect("open failed")
    }

    /// Checks that RocketMQ reads the same contents as spanlog.
    #[track_caller]
    pub fn check_read(&self, oracle: &Oracle, version: Version, expected: &serde_json::Value) {
        self.check_no_folders();
        let read = contents::comparable(oracle.read(version, &self.layout()));
        contents::check_same(&read, expected);
    }

    /// Like [`World::check_read`], if RocketMQ has to rebuild the index entries itself.
    #[track_caller]
    pub fn check_recovered(&self, oracle: &Oracle, version: Version, expected: &serde_json::Value) {
        self.check_no_folders();
        let read = contents::comparable(oracle.read(version, &self.layout()));
        match version {
            Version::V55 => contents::check_same(&read, expected),
            Version::V49 => contents::check_same(
                &contents::without_delivery_times(read),
                &contents::without_delivery_times(expected.clone()),
            ),
        }
    }

    /// Checks that the log directories have no subdirectories, because RocketMQ 4.9.8 does not
    /// accept them.
    #[track_caller]
    pub fn check_no_folders(&self) {
        for entry in self
            .paths
            .iter()
            .flat_map(|path| fs::read_dir(path).expect("cannot list the directory"))
        {
            let path = entry.expect("cannot read the directory entry").path();
            assert!(path.is_file(), "{path:?}");
        }
    }

    /// Returns all files with their content, as they would be if the process ended now.
    pub fn snapshot(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let dirs = self.paths.iter().chain([&self.root]);
        let files = dirs.flat_map(|dir| files(dir));
        files.map(|path| (path.clone(), fs::read(path).expect("cannot read the file"))).collect()
    }

    /// Restores all files of a snapshot.
    pub fn restore(&self, snapshot: &BTreeMap<PathBuf, Vec<u8>>) {
        for path in self.paths.iter().chain([&self.root]).flat_map(|dir| files(dir)) {
            fs::remove_file(path).expect("cannot delete the file");
        }
        for (path, bytes) in snapshot {
            fs::create_dir_all(path.parent().expect("cannot list the directory"))
                .expect("cannot create the directory");
            fs::write(path, bytes).expect("cannot write the file");
        }
    }
}

/// Returns the options of the tests' stores. Background tasks only run when a test calls them.
pub fn options(paths: &[PathBuf]) -> Options {
    let options = Options::new().checkpoint_bytes(0).background(false);
    let options = options.segment_size(SEGMENT_LEN).queue_file_size(QUEUE_FILE_LEN);
    // The same sizes as in `Layout::new`.
    let options = options.index_slots(Some(50)).index_entries(Some(200));
    paths.iter().fold(options, |options, path| options.directory(path))
}

/// Returns all files below `dir`.
fn files(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).expect("cannot list the directory") {
        let path = entry.expect("cannot read the directory entry").path();
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            found.push(path);
        }
    }
    found
}

/// Appends every kind of message: three in each round, and a batch in some.
pub fn write(store: &Store, rounds: std::ops::Range<u32>) {
    for round in rounds {
        append_order(store, round);
        append_others(store, round);
        if round % 4 == 0 {
            append_many(store, round);
        }
    }
}

fn append_order(store: &Store, round: u32) {
    let tags = format!("Tag{}", round % 5);
    let key = format!("order-{round}");
    let body = format!("order {round} {}", "x".repeat(usize::try_from(round % 7).unwrap() * 60));
    let keys = [key.as_str(), "all"];
    let message = Message::new("Orders", round % 3, body.as_bytes())
        .tags(&tags)
        .keys(&keys)
        .properties(&[("WAIT", "true"), ("shop", "K\u{f6}ln")])
        .born_ms(1_700_000_000_000 + i64::from(round));
    store.append(&message).expect("append failed");
}

/// Appends a message with a special property, a different one in each round.
fn append_others(store: &Store, round: u32) {
    let all_bytes: Vec<u8> = (0..=255).collect();
    let ipv6 = (Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1), 40_000).into();
    let message = match round % 8 {
        0 => Message::new("Bodies", 0, b""),
        1 => Message::new("Bodies", 0, &all_bytes).flag(7),
        2 => Message::new("Bodies", 4, "\u{1F600} \u{4f60}\u{597d}".as_bytes())
            .tags("\u{1F600}")
            .keys(&["\u{4f60}\u{597d}"]),
        3 => Message::new("Six", 1, b"ipv6 host").born_host(ipv6).tags("v6"),
        4 => Message::new("%RETRY%group_one", 0, b"again").reconsume_times(3),
        // Prepared and rolled-back messages are stored without an index entry; committed ones have
        // one.
        5 => Message::new("Pay", 0, b"prepared").sys_flag(sys_flag::PREPARED),
        6 => Message::new("Pay", 0, b"rolled back").sys_flag(sys_flag::ROLLBACK),
        _ => Message::new("Pay", 0, b"committed").sys_flag(sys_flag::COMMIT),
    };
    store.append(&message).expect("append failed");
    // A message that is scheduled for delivery in two hours. Its index entry contains the delivery
    // time.
    let scheduled = Message::new("SCHEDULE_TOPIC_XXXX", 17, b"later");
    let properties = [("DELAY", "18"), ("REAL_TOPIC", "Orders"), ("REAL_QID", "1")];
    store.append(&scheduled.properties(&properties)).expect("append failed");
}

fn append_many(store: &Store, round: u32) {
    let bodies: Vec<_> = (0..3).map(|number| format!("batch {round} {number}")).collect();
    let messages: Vec<_> =
        bodies.iter().map(|body| Message::new("Batch", 1, body.as_bytes()).tags("B")).collect();
    store.append_many(&messages).expect("append failed");
}

/// Appends a message whose topic needs the second record version, which RocketMQ 4.9 does not
/// support.
pub fn append_long_topic(store: &Store) {
    let topic = format!("%RETRY%{}", "g".repeat(121));
    store.append(&Message::new(&topic, 0, b"long")).expect("append failed");
    store.append(&Message::new("Short", 0, b"after it")).expect("append failed");
}
