//! Runs the `spanlog` binary in a temporary directory.

use std::ffi::OsStr;
use std::fs::{self, Metadata};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;
use tempfile::TempDir;

/// Exit code and output of a command.
#[derive(Debug)]
pub struct CommandOutput {
    pub code: i32,
    pub stdout: Vec<u8>,
    pub stderr: String,
    /// The warnings that a store or queue was created. They are not part of `stderr`.
    pub created: String,
}

/// A temporary directory with a store named `store`.
pub struct Cli(TempDir);

/// A mounted tmpfs. It is unmounted on drop.
pub struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Mounts a tmpfs on a directory. Returns `None` without permission to do so.
    pub fn mount(path: &Path, size: &str) -> Option<Self> {
        let mut mount = Command::new("mount");
        let mount = mount.args(["-t", "tmpfs", "-o", &format!("size={size}"), "none"]).arg(path);
        let is_mounted = mount.output().is_ok_and(|output| output.status.success());
        is_mounted.then(|| Self(path.to_owned()))
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

/// Returns all files and directories below `dir`, in order.
pub fn entries_below(dir: &Path) -> Vec<(PathBuf, Metadata)> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
        let metadata = entry.metadata().unwrap();
        if metadata.is_dir() {
            found.extend(entries_below(&entry.path()));
        }
        found.push((entry.path(), metadata));
    }
    found.sort_by(|a, b| a.0.cmp(&b.0));
    found
}

/// Returns the command with the given arguments, not yet started.
pub fn command<S: AsRef<OsStr>>(args: &[S]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_spanlog"));
    command.args(args).env_remove("NO_COLOR").env_remove("SPANLOG_ROOT").stdin(Stdio::null());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// Runs the command with the given standard input.
pub fn run_with<S: AsRef<OsStr>>(args: &[S], input: &[u8]) -> CommandOutput {
    let mut child = command(args).stdin(Stdio::piped()).spawn().unwrap();
    let mut stdin = child.stdin.take().unwrap();
    let input = input.to_vec();
    // Writing fails if the command exits before it has read everything.
    let writer = std::thread::spawn(move || stdin.write_all(&input).is_ok());
    let output = child.wait_with_output().unwrap();
    writer.join().unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    let (created, stderr) =
        stderr.split_inclusive('\n').partition(|line| line.contains("created a new "));
    CommandOutput {
        created,
        code: output.status.code().unwrap_or(-1),
        stdout: output.stdout,
        stderr,
    }
}

impl CommandOutput {
    /// Returns standard output. Requires success and an empty standard error.
    #[track_caller]
    pub fn text(&self) -> String {
        assert_eq!((self.code, &*self.stderr), (0, ""), "{self:?}");
        String::from_utf8(self.stdout.clone()).unwrap()
    }

    /// Returns standard output. Requires success, but allows warnings.
    #[track_caller]
    pub fn text_with_warnings(&self) -> String {
        assert_eq!(self.code, 0, "{self:?}");
        String::from_utf8(self.stdout.clone()).unwrap()
    }

    /// Returns the only JSON object on standard output. Requires success, but allows warnings.
    #[track_caller]
    pub fn object_with_warnings(&self) -> Value {
        serde_json::from_str(&self.text_with_warnings()).unwrap()
    }

    /// Returns the JSON objects on standard output. Requires success and an empty standard error.
    #[track_caller]
    pub fn objects(&self) -> Vec<Value> {
        self.text().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// Returns the only JSON object on standard output. Requires success and an empty standard
    /// error.
    #[track_caller]
    pub fn object(&self) -> Value {
        let mut objects = self.objects();
        assert_eq!(objects.len(), 1, "{self:?}");
        objects.remove(0)
    }

    /// Returns the error object on standard error. Requires this exit code.
    #[track_caller]
    pub fn error(&self, code: i32) -> Value {
        assert_eq!(self.code, code, "{self:?}");
        let line = self.stderr.lines().last().unwrap_or_default();
        serde_json::from_str::<Value>(line).unwrap()["error"].clone()
    }
}

impl Cli {
    pub fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub fn text(&self, name: &str) -> String {
        self.path(name).to_str().unwrap().to_owned()
    }

    /// Splits a command line into arguments, and replaces `@` by the path of the temporary
    /// directory. Adds `--root` unless the line selects a store. New stores get small segments,
    /// because a store reserves the disk space of its first segment.
    pub fn words(&self, line: &str) -> Vec<String> {
        let here = self.0.path().to_str().unwrap();
        let mut words: Vec<String> =
            line.split_whitespace().map(|word| word.replace('@', here)).collect();
        if !words.iter().any(|word| word == "--root" || word == "--conf") {
            words.push("--root".into());
            words.push(self.text("store"));
            let is_new = line.starts_with("append ") && !self.path("store").exists();
            if is_new && !line.contains("--segment-size") {
                words.extend(["--segment-size".into(), "1MiB".into()]);
            }
        }
        words
    }

    /// Runs a command line; see [`Self::words`].
    pub fn run(&self, line: &str) -> CommandOutput {
        self.run_with(line, b"")
    }

    pub fn run_with(&self, line: &str, input: &[u8]) -> CommandOutput {
        run_with(&self.words(line), input)
    }

    /// Creates a store with two segment directories, `a` and `b`, and `count` messages in three
    /// queues.
    pub fn filled(count: usize) -> Self {
        let cli = Self::new();
        let lines: String = (0..count).map(|n| format!("INFO key-{n} line {n}\n")).collect();
        let line = "append --directory @/a --directory @/b --segment-size 64KiB --topic web --lines \
            --queues 3 --tag-column 1 --json --summary";
        let summary = cli.run_with(line, lines.as_bytes()).object();
        assert_eq!(summary["appended"], count);
        cli
    }
}
