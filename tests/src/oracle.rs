//! Runs RocketMQ's own store in a child process on the directories of a test. It is built by
//! `cargo xtask test interop`. If it was not built or Java is missing, the test is skipped.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde_json::Value;

/// A RocketMQ version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    /// 4.9.8.
    V49,
    /// 5.5.1.
    V55,
}

impl Version {
    /// Both versions, the older one first.
    pub const ALL: [Self; 2] = [Self::V49, Self::V55];

    fn folder(self) -> &'static str {
        match self {
            Self::V49 => "v49",
            Self::V55 => "v55",
        }
    }
}

/// The layout of a store, as configured in RocketMQ.
#[derive(Clone, Debug)]
pub struct Layout {
    /// The root directory, with the consume queues, the index and the checkpoint.
    pub root: PathBuf,
    /// The directories of the commit log.
    pub paths: Vec<PathBuf>,
    /// Length of a segment in bytes.
    pub segment_len: u64,
    /// Length of a consume queue file in bytes.
    pub queue_file_len: u64,
    /// Other settings of RocketMQ's `MessageStoreConfig`, by their Java names.
    pub settings: Vec<(String, String)>,
}

impl Layout {
    /// Creates the layout of a store with the small index of the golden stores. Lengths are in
    /// bytes.
    #[must_use]
    pub fn new(root: &Path, paths: &[PathBuf], segment_len: u64, queue_file_len: u64) -> Self {
        let small = [("maxHashSlotNum", "50"), ("maxIndexNum", "200")];
        let settings = small.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let root = root.to_owned();
        let paths = paths.to_vec();
        Self { root, paths, segment_len, queue_file_len, settings: settings.to_vec() }
    }

    /// Returns the command-line arguments, with the path of the `script` to execute.
    fn arguments(&self, script: Option<&Path>) -> Vec<String> {
        let text = |path: &Path| path.to_str().expect("temporary paths are UTF-8").to_owned();
        let paths: Vec<String> = self.paths.iter().map(|path| text(path)).collect();
        let mut arguments = vec![text(&self.root), paths.join(",")];
        arguments.extend([self.segment_len.to_string(), self.queue_file_len.to_string()]);
        arguments.extend(script.map(text));
        arguments.extend(self.settings.iter().map(|(name, value)| format!("{name}={value}")));
        arguments
    }
}

/// How a writing process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// Shuts the store down.
    Shutdown,
    /// Ends the process without a shutdown.
    Halt,
}

/// The command that runs RocketMQ's store.
#[derive(Clone, Debug)]
pub struct Oracle {
    folder: PathBuf,
}

impl Oracle {
    /// Returns the command. If it cannot run, prints that the test is skipped and returns nothing.
    #[must_use]
    pub fn find() -> Option<Self> {
        let oracle = Self { folder: crate::workspace().join("tests/interop") };
        match oracle.missing() {
            None => Some(oracle),
            Some(reason) => {
                println!("skipped: {reason}");
                None
            }
        }
    }

    fn missing(&self) -> Option<String> {
        let is_built = |version| fs::exists(self.classpath_file(version)).unwrap_or(false);
        if !Version::ALL.into_iter().all(is_built) {
            return Some(
                "RocketMQ's store is not built; run `cargo xtask test interop`".to_owned(),
            );
        }
        let java = Command::new("java").arg("-version").output();
        match java {
            Ok(output) if output.status.success() => None,
            _ => Some("java is not installed".to_owned()),
        }
    }

    fn classpath_file(&self, version: Version) -> PathBuf {
        self.folder.join("target").join(version.folder()).join("classpath.txt")
    }

    /// Opens the store with RocketMQ, including its recovery, returns its content and closes it.
    /// The result has the fields `minPhyOffset`, `maxPhyOffset`, `abortBefore`, `keys`, and
    /// `queues` with `topic`, `queueId`, `min`, `max`, `units`, `messages`, `misses` and `byTime`.
    /// Panics with RocketMQ's output if the process fails.
    #[must_use]
    pub fn read(&self, version: Version, layout: &Layout) -> Value {
        self.run(version, "read", layout.arguments(None))
    }

    /// Runs the timer of RocketMQ 5 until it has delivered all overdue messages.
    pub fn deliver(&self, layout: &Layout) {
        self.run(Version::V55, "deliver", layout.arguments(None));
    }

    /// Executes a `script` of puts; the Java class `Writing` documents its format. Returns
    /// `minPhyOffset`, `maxPhyOffset`, `abortBefore` and one row of `results` per put. Panics with
    /// RocketMQ's output if the process fails.
    #[must_use]
    pub fn write(&self, version: Version, layout: &Layout, script: &Value, end: End) -> Value {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("script.json");
        fs::write(&file, script.to_string()).expect("cannot write the script");
        let mut arguments = layout.arguments(Some(&file));
        if end == End::Halt {
            arguments.push("--halt".to_owned());
        }
        self.run(version, "write", arguments)
    }

    fn run(&self, version: Version, command: &str, arguments: Vec<String>) -> Value {
        let jars =
            fs::read_to_string(self.classpath_file(version)).expect("cannot read the classpath");
        let classes = self.folder.join("target").join(version.folder()).join("classes");
        // A halted JVM does not delete the libraries that it unpacked.
        let unpacked = tempfile::tempdir().unwrap();
        let output = Command::new("java")
            .arg(format!("@{}", self.folder.join("java.args").display()))
            .arg(format!("-Djava.io.tmpdir={}", unpacked.path().display()))
            // The process ends before the second compiler would pay off.
            .args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"])
            .arg("-cp")
            .arg(format!("{}:{}", classes.display(), jars.trim()))
            .args(["org.spanlog.interop.Oracle", command])
            .args(&arguments)
            // Sets the encoding of Java's arguments and of RocketMQ's output.
            .env("LC_ALL", "C.UTF-8")
            .output()
            .expect("cannot start java");
        answer(version, &arguments, &output)
    }
}

fn answer(version: Version, arguments: &[String], output: &Output) -> Value {
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{version:?} failed with {arguments:?}:\n{printed}");
    serde_json::from_slice(&output.stdout).expect("invalid JSON from the oracle")
}
