//! The lines of `broker.conf` that a broker needs for a store, and the checks that it can load it.

use std::ffi::OsStr;
use std::path::{self, Path, PathBuf};

use spanlog::config::Role;
use spanlog::internal::disk::{Disk, OsDisk};
use spanlog::internal::parse_segment_name;
use spanlog::report::DirectoryReport;
use spanlog::{Options, Store};
use spanlog_args::broker::topics::queue_counts;
use spanlog_args::conf::Conf;
use spanlog_args::failure::{Failure, Outcome};

/// Maximum length of a topic for RocketMQ's clients, and in the records that RocketMQ 4.9 can read.
const MAX_TOPIC_BYTES: usize = 127;

/// A client creates an object for each queue up to the highest number.
const MAX_QUEUES: u64 = 1 << 16;

/// The key and the value of a line.
pub type Setting = (&'static str, String);

/// Returns the settings with which a broker loads the store.
pub fn required(store: &Store, directories: &[DirectoryReport]) -> Outcome<Vec<Setting>> {
    let mut all = Vec::new();
    let mut closed = Vec::new();
    for directory in directories {
        all.push(absolute(&directory.path)?);
        if directory.role != Role::ReadWrite {
            closed.push(absolute(&directory.path)?);
        }
    }
    let mut settings =
        vec![("storePathRootDir", absolute(store.root())?), ("storePathCommitLog", all.join(","))];
    if !closed.is_empty() {
        settings.push(("readOnlyCommitLogStorePaths", closed.join(",")));
    }
    settings.extend(file_settings(&store.options()));
    Ok(settings)
}

fn absolute(path: &Path) -> Outcome<String> {
    let found = path::absolute(path).map_err(|error| Failure::file("resolve", path, &error))?;
    Ok(found.to_string_lossy().into_owned())
}

fn file_settings(options: &Options) -> [Setting; 5] {
    let count = |count: Option<u32>| count.unwrap_or_default().to_string();
    [
        ("mappedFileSizeCommitLog", options.segment_size.to_string()),
        ("mappedFileSizeConsumeQueue", options.queue_file_size.to_string()),
        ("messageIndexEnable", options.key_index.to_string()),
        ("maxHashSlotNum", count(options.index_slots)),
        ("maxIndexNum", count(options.index_entries)),
    ]
}

/// Returns the settings as a Java properties file, which a broker reads as Latin-1.
pub fn to_text(settings: &[Setting]) -> String {
    let escape = |unit: u16| match u8::try_from(unit) {
        Ok(byte @ b' '..=b'~') if byte != b'\\' => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    let line = |(key, value): &Setting| {
        format!("{key}={}\n", value.encode_utf16().map(escape).collect::<String>())
    };
    settings.iter().map(line).collect()
}

/// Returns the reasons why a broker with `conf` would not load the store or not find its keys.
pub fn mismatches(store: &Store, directories: &[DirectoryReport], conf: &Conf) -> Vec<String> {
    let pairs = file_settings(&conf.options).into_iter().zip(file_settings(&store.options()));
    let mut reasons: Vec<_> = pairs
        .filter(|(found, expected)| found != expected)
        .map(|((key, found), (_, expected))| format!("{key} is {found}, expected {expected}"))
        .collect();
    let resolved = |path: &PathBuf| path.canonicalize().unwrap_or_else(|_| path.clone());
    let searched: Vec<_> = conf.searched.iter().map(resolved).collect();
    for DirectoryReport { path, segments, .. } in directories {
        if *segments > 0 && !searched.contains(&resolved(path)) {
            reasons.push(format!("storePathCommitLog does not list {}", path.display()));
        }
    }
    reasons
}

/// Returns the reasons why a broker would not load the directories of the log or of the consume
/// queues: it takes each file there for one of theirs.
pub fn refused_files(store: &Store, conf: &Conf) -> Outcome<Vec<String>> {
    let disk = OsDisk::for_store(store.root())?;
    let segment_size = store.options().segment_size;
    let mut reasons = Vec::new();
    for dir in conf.searched.iter().filter(|dir| dir.is_dir()) {
        for path in loaded_files(&disk, dir)? {
            let len = disk.stat(&path)?.map(|stat| stat.len);
            if !is_named_by_offset(&path) || len != Some(segment_size) {
                reasons.push(format!("{} is not a segment", path.display()));
            }
        }
    }
    // The store rebuilds the files that have a valid name and a wrong length.
    for dir in store.queue_directories()? {
        for path in loaded_files(&disk, &dir)? {
            if !is_named_by_offset(&path) {
                reasons.push(format!("{} is not a file of a consume queue", path.display()));
            }
        }
    }
    Ok(reasons)
}

/// Returns the files of a directory that a broker loads.
fn loaded_files(disk: &OsDisk, dir: &Path) -> Outcome<Vec<PathBuf>> {
    let paths = disk.list(dir)?.into_iter().map(|entry| dir.join(entry.name));
    Ok(paths.filter(|path| !path.is_dir()).collect())
}

/// Warns of the subdirectories among those files, which only RocketMQ 4.9 refuses.
pub fn warn_of_subdirectories(store: &Store, conf: &Conf) -> Outcome<()> {
    let disk = OsDisk::for_store(store.root())?;
    for dir in conf.searched.iter().filter(|dir| dir.is_dir()).chain(&store.queue_directories()?) {
        for entry in disk.list(dir)? {
            let path = dir.join(entry.name);
            if path.is_dir() {
                let shown = path.display();
                log::warn!("only RocketMQ 5 can load the store, unless you move {shown} elsewhere");
            }
        }
    }
    Ok(())
}

fn is_named_by_offset(path: &Path) -> bool {
    let name = path.file_name().and_then(OsStr::to_str);
    name.and_then(parse_segment_name).is_some()
}

/// Returns the reasons why a broker or its clients would refuse topics of the store.
pub fn refused_topics(store: &Store) -> Outcome<Vec<String>> {
    let mut reasons = Vec::new();
    for (topic, queues) in queue_counts(store)? {
        let len = topic.len();
        let too_long = format!("topic {topic} has {len} bytes, expected at most {MAX_TOPIC_BYTES}");
        if len > MAX_TOPIC_BYTES && (topic.starts_with("%RETRY%") || topic.starts_with("%DLQ%")) {
            log::warn!("only RocketMQ 5 can load the store: {too_long}");
        } else if len > MAX_TOPIC_BYTES {
            reasons.push(too_long);
        }
        if topic.contains('.') {
            log::warn!("a broker loads the topic {topic}, but RocketMQ's producers refuse the dot");
        }
        if queues > MAX_QUEUES {
            reasons
                .push(format!("topic {topic} has {queues} queues, expected at most {MAX_QUEUES}"));
        }
    }
    Ok(reasons)
}
