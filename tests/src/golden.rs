//! An unpacked store of `tests/golden`, and functions that read its files.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use flate2::read::GzDecoder;
use serde_json::Value;
use sha2::{Digest, Sha256};
use spanlog::{Error, Options, Result, Store};
use tempfile::TempDir;

const INDEX_ENTRY_BYTES: usize = 20;

/// A store that was written by RocketMQ, unpacked into a temporary directory.
pub struct Golden {
    /// The root directory.
    pub root: PathBuf,
    /// The directories of the log.
    pub paths: Vec<PathBuf>,
    /// What RocketMQ returned for the store.
    pub expected: Value,
    /// The size of its index files, if it is not the default.
    pub slots: Option<u32>,
    entries: Option<u32>,
    _folder: TempDir,
}

/// Returns the directory of the packed stores.
pub fn golden_dir() -> PathBuf {
    crate::workspace().join("tests/golden")
}

fn json(path: &Path) -> Value {
    let text = fs::read_to_string(path).expect("cannot read the golden file");
    serde_json::from_str(&text).expect("invalid JSON in the golden file")
}

impl Golden {
    /// Unpacks the store `name` of [`golden_dir`].
    pub fn unpack(name: &str) -> Self {
        let source = golden_dir().join(name);
        let folder = tempfile::tempdir().unwrap();
        let packed = fs::File::open(source.join("store.tar.gz")).expect("cannot open the archive");
        tar::Archive::new(GzDecoder::new(packed))
            .unpack(folder.path())
            .expect("cannot unpack the store");
        let root = folder.path().join("store");
        let config = json(&source.join("config.json"));
        let paths = match config["paths"].as_array() {
            Some(paths) => paths.iter().map(|path| root.join(text(path))).collect(),
            None => vec![root.join("commitlog")],
        };
        let expected = json(&source.join("expected.json"));
        let size = |name: &str| config["set"][name].as_u64().map(|size| size as u32);
        let slots = size("maxHashSlotNum");
        let entries = size("maxIndexNum");
        Self { root, paths, expected, slots, entries, _folder: folder }
    }

    /// Returns options with the directories and the sizes that the files do not contain.
    pub fn options(&self) -> Options {
        let options = Options::new().background(false);
        let options = options.index_slots(self.slots).index_entries(self.entries);
        self.paths.iter().fold(options, |options, path| options.directory(path))
    }

    /// Opens the store with [`Self::options`].
    pub fn open(&self) -> Store {
        self.try_open(self.options()).expect("open failed")
    }

    /// Opens the store with other options.
    pub fn try_open(&self, options: Options) -> Result<Store> {
        Store::open(&self.root, options)
    }

    /// Opens the store again without any of its settings, because spanlog knows them now.
    pub fn reopen(&self) -> Store {
        self.try_open(Options::new().background(false)).expect("open failed")
    }

    /// Returns the expected records of the log, including padding.
    pub fn records(&self) -> &[Value] {
        rows(&self.expected["records"])
    }

    /// Returns the last expected record that is not padding.
    pub fn last_record(&self) -> &Value {
        let records = self.records().iter().rev();
        records.clone().find(|row| row["blank"].is_null()).expect("the store has a record")
    }

    /// Returns the queues with 20-byte index entries. The others are not used by spanlog.
    pub fn queues(&self) -> impl Iterator<Item = &Value> {
        rows(&self.expected["queues"]).iter().filter(|queue| queue["kind"] == "SimpleCQ")
    }

    /// Returns a range of bytes of the log.
    pub fn log_bytes(&self, range: Range<u64>) -> Vec<u8> {
        let mut bytes = BTreeMap::new();
        for entry in self
            .paths
            .iter()
            .flat_map(|path| fs::read_dir(path).expect("cannot list the directory"))
        {
            let entry = entry.expect("cannot read the directory entry");
            if let Ok(base) = entry.file_name().to_string_lossy().parse::<u64>() {
                bytes.insert(base, fs::read(entry.path()).expect("cannot read the segment"));
            }
        }
        let first = *bytes.keys().next().expect("the log has a segment");
        let log: Vec<u8> = bytes.into_values().flatten().collect();
        let at = |position: u64| usize::try_from(position - first).expect("expected a small store");
        log[at(range.start)..at(range.end).min(log.len())].to_vec()
    }

    /// Returns the index entries of a queue as they are in its files.
    pub fn index_entries(&self, topic: &str, queue: u64, offsets: Range<u64>) -> Vec<[i64; 3]> {
        let dir = self.root.join("consumequeue").join(topic).join(queue.to_string());
        let files = files_below(&dir).into_iter().filter(|(_, file)| !file.bytes.is_empty());
        let mut found = Vec::new();
        for (path, file) in files {
            let name =
                path.file_name().expect("the path has a name").to_string_lossy().into_owned();
            let first: u64 = name.parse().expect("expected the name of a queue file");
            for (number, entry) in file.bytes.chunks(INDEX_ENTRY_BYTES).enumerate() {
                let offset = first / INDEX_ENTRY_BYTES as u64 + number as u64;
                if offsets.contains(&offset) {
                    found.push(parse_entry(entry));
                }
            }
        }
        found
    }
}

/// Returns the error of an operation that must fail. `unwrap_err` would print the whole store.
#[track_caller]
pub fn expect_error<T>(outcome: Result<T>, why: &str) -> Error {
    outcome.err().unwrap_or_else(|| panic!("expected an error: {why}"))
}

/// Returns the position, size and tag code of an index entry.
pub fn parse_entry(entry: &[u8]) -> [i64; 3] {
    let size = i32::from_be_bytes(entry[8..12].try_into().expect("expected 4 bytes"));
    let i64_at =
        |at: usize| i64::from_be_bytes(entry[at..at + 8].try_into().expect("expected 8 bytes"));
    [i64_at(0), size.into(), i64_at(12)]
}

/// Returns the elements of a JSON array. Panics for other values.
pub fn rows(value: &Value) -> &[Value] {
    value.as_array().expect("expected an array")
}

/// Returns a JSON number. Panics for other values.
pub fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or_else(|| panic!("expected a number, found {value}"))
}

/// Returns a JSON string. Panics for other values.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("expected a string, found {value}"))
}

/// Returns bytes in hexadecimal.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").expect("writing to a string cannot fail");
        text
    })
}

/// Returns the SHA-256 digest in hexadecimal.
pub fn sha256(bytes: &[u8]) -> String {
    hex(&Sha256::digest(bytes))
}

/// The content of a file, and when it was changed.
#[derive(Debug, PartialEq, Eq)]
pub struct FileState {
    /// Empty for a directory.
    pub bytes: Vec<u8>,
    modified: SystemTime,
}

/// Returns everything below `dir`, with the time of the last change.
pub fn files_below(dir: &Path) -> BTreeMap<PathBuf, FileState> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).expect("cannot list the directory") {
        let path = entry.expect("cannot read the directory entry").path();
        let metadata = fs::metadata(&path).expect("cannot read the metadata");
        let bytes = if metadata.is_dir() {
            Vec::new()
        } else {
            fs::read(&path).expect("cannot read the file")
        };
        if metadata.is_dir() {
            found.extend(files_below(&path));
        }
        let modified = metadata.modified().expect("no modification time");
        found.insert(path, FileState { bytes, modified });
    }
    found
}
