//! Real processes that use one store at the same time: one appends and cleans, and three follow it
//! at their own pace and check every message. A reader may miss only expired messages.

use std::io::{BufRead, BufReader, Lines};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use spanlog::{QueueOffset, ReadLimits, Store};
use spanlog_tests::multiprocess::{END, QUEUES, TOPIC, options};
use spanlog_tests::rounds::rounds;

/// A child process. Killed on drop.
struct Process {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Process {
    fn start(words: [&str; 2], dir: &Path) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_multiprocess"));
        command.arg(words[0]).arg(dir).arg(words[1]);
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("cannot start the process");
        let lines = BufReader::new(child.stdout.take().expect("stdout is a pipe")).lines();
        Self { child, lines }
    }

    /// Returns the next line of its output. Errors are on its standard error stream.
    #[track_caller]
    fn line(&mut self) -> String {
        self.lines.next().expect("the process ended early").expect("the output is not UTF-8")
    }

    /// Waits for the process to end, and returns the numbers in its last line.
    #[track_caller]
    fn end(mut self) -> Vec<u64> {
        let text = self.line();
        let status = self.child.wait().expect("wait failed");
        assert!(status.success(), "{status} after {text}");
        let words = text.split(|c: char| !c.is_ascii_digit()).filter(|word| !word.is_empty());
        words.map(|word| word.parse().unwrap()).collect()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn readers_follow_a_writer_that_deletes_segments() {
    let dir = tempfile::tempdir().unwrap();
    let segments = rounds(400);
    let mut writer = Process::start(["write", &segments.to_string()], dir.path());
    // The first reader keeps up, the second sometimes lags, and the third misses many messages.
    let mut readers = ["0", "30", "300"].map(|pause| Process::start(["read", pause], dir.path()));
    readers.iter_mut().for_each(|reader| assert_eq!(reader.line(), "open"));
    // The writer continues until its standard input is closed, so all readers start in time.
    drop(writer.child.stdin.take());
    let written = writer.end();
    let offsets = &written[1..];
    assert_eq!(offsets.len(), QUEUES as usize, "{written:?}");
    let all: u64 = offsets.iter().map(|count| count + 1).sum();
    for reader in readers {
        let found = reader.end();
        let seen = found[0];
        let expired = found[1];
        let ends = &found[2..];
        assert_eq!(seen + expired, all, "{found:?} of {written:?}");
        assert!(seen > 0, "{found:?} of {written:?}");
        assert!(ends.iter().zip(offsets).all(|(end, count)| *end == count + 1), "{found:?}");
    }
    let store = Store::open(dir.path().join("root"), options(dir.path())).unwrap();
    assert!(store.recovery().was_clean, "readers must not affect the clean shutdown");
    for queue in 0..QUEUES {
        let last = QueueOffset::new(offsets[queue as usize]);
        let batch = store.read(TOPIC, queue, last, ReadLimits::new()).unwrap();
        assert_eq!(batch.get(0).unwrap().decode_verified().unwrap().stored_body(), END);
    }
}
