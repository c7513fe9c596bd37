//! Reads lines from a file or standard input in a separate thread. A command that waits for input
//! can therefore react to signals and complete unfinished batches.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread;
use std::time::Duration;

use spanlog_args::failure::{Failure, Outcome};

const CHUNK_BYTES: usize = 1 << 16;

/// Number of chunks to read ahead.
const CHUNKS_AHEAD: usize = 8;

/// The source is idle after this time without a line.
const IDLE_TIMEOUT: Duration = Duration::from_millis(50);

/// The result of waiting for the next line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A line without its `\n`. A carriage return before the `\n` is part of the line.
    Line(Vec<u8>),
    /// No input for now.
    Idle,
    /// The end of the source.
    End,
}

/// Reads lines from a source.
#[derive(Debug)]
pub struct Lines {
    name: PathBuf,
    chunks: Receiver<io::Result<Vec<u8>>>,
    buffer: Vec<u8>,
    /// Start of the next line in the buffer.
    start: usize,
    /// The buffer contains no line end between `start` and this offset.
    searched: usize,
    max_len: u64,
    /// What to do about a longer line.
    advice: Option<&'static str>,
    len: Option<u64>,
    has_ended: bool,
    number: u64,
}

impl Lines {
    /// Opens a file, or standard input for `-`. Lines may have up to `max_len` bytes.
    pub fn open(path: &Path, max_len: u64) -> Outcome<Self> {
        if path == Path::new("-") {
            return Self::of(Box::new(io::stdin()), "standard input".into(), None, max_len);
        }
        let failed = |error: &io::Error| Failure::file("read the lines", path, error);
        let file = File::open(path).map_err(|error| failed(&error))?;
        let metadata = file.metadata().map_err(|error| failed(&error))?;
        if metadata.is_dir() {
            return Err(failed(&io::Error::from(io::ErrorKind::IsADirectory)));
        }
        let len = metadata.is_file().then_some(metadata.len());
        Self::of(Box::new(file), path.to_owned(), len, max_len)
    }

    fn of(
        source: Box<dyn Read + Send>,
        name: PathBuf,
        len: Option<u64>,
        max_len: u64,
    ) -> Outcome<Self> {
        let (sender, chunks) = sync_channel(CHUNKS_AHEAD);
        thread::Builder::new()
            .name("lines".into())
            .spawn(move || read_chunks(source, &sender))
            .map_err(|error| Failure::other("start a thread", &error))?;
        let buffer = Vec::new();
        let start = 0;
        let searched = 0;
        let number = 0;
        Ok(Self {
            name,
            chunks,
            buffer,
            start,
            searched,
            max_len,
            len,
            advice: None,
            has_ended: false,
            number,
        })
    }

    /// Returns the size of the source in bytes, if known.
    pub fn len_bytes(&self) -> Option<u64> {
        self.len
    }

    /// Returns the number of the last line and the name of the source, for error messages.
    pub fn location(&self) -> String {
        format!("line {} of {}", self.number, self.name.display())
    }

    /// Waits up to 50 ms for the next line.
    ///
    /// # Errors
    /// `too_large` for a line that exceeds the limit, also before its end is read.
    pub fn next(&mut self) -> Outcome<Event> {
        loop {
            if let Some(line) = self.take_line() {
                return self.numbered(line);
            }
            if self.has_ended {
                let rest = self.buffer.split_off(self.start);
                self.start = 0;
                self.searched = 0;
                self.buffer.clear();
                return if rest.is_empty() { Ok(Event::End) } else { self.numbered(rest) };
            }
            self.check_length(self.buffer.len() - self.start)?;
            match self.chunks.recv_timeout(IDLE_TIMEOUT) {
                Ok(Ok(chunk)) => self.add(&chunk),
                Ok(Err(error)) => return Err(Failure::file("read the lines", &self.name, &error)),
                Err(RecvTimeoutError::Timeout) => return Ok(Event::Idle),
                Err(RecvTimeoutError::Disconnected) => self.has_ended = true,
            }
        }
    }

    fn numbered(&mut self, line: Vec<u8>) -> Outcome<Event> {
        self.check_length(line.len())?;
        self.number += 1;
        Ok(Event::Line(line))
    }

    /// Adds `advice` to the error for a line that is too long.
    pub fn with_advice(self, advice: &'static str) -> Self {
        Self { advice: Some(advice), ..self }
    }

    fn check_length(&self, len: usize) -> Outcome<()> {
        if len as u64 <= self.max_len {
            return Ok(());
        }
        let text = format!("the body has at least {len} bytes, the limit is {}", self.max_len);
        let mut error = spanlog::Error::new(spanlog::ErrorKind::TooLarge, text)
            .with_offset(len as u64)
            .with_limit(self.max_len);
        if let Some(advice) = self.advice {
            error = error.with_advice(advice);
        }
        let line = self.number + 1;
        let name = self.name.display();
        Err(Failure::from(error).during(format!("line {line} of {name}")))
    }

    fn take_line(&mut self) -> Option<Vec<u8>> {
        let unsearched = self.buffer.get(self.searched..).unwrap_or_default();
        let Some(at) = unsearched.iter().position(|&byte| byte == b'\n') else {
            self.searched = self.buffer.len();
            return None;
        };
        let end = self.searched + at;
        let line = self.buffer[self.start..end].to_vec();
        self.start = end + 1;
        self.searched = end + 1;
        Some(line)
    }

    fn add(&mut self, chunk: &[u8]) {
        self.buffer.drain(..self.start);
        self.searched -= self.start;
        self.start = 0;
        self.buffer.extend_from_slice(chunk);
    }
}

/// Reads chunks until the end of the source, an error, or until the receiver is dropped.
fn read_chunks(mut source: Box<dyn Read + Send>, chunks: &SyncSender<io::Result<Vec<u8>>>) {
    loop {
        let mut chunk = vec![0; CHUNK_BYTES];
        let outcome = match source.read(&mut chunk) {
            Ok(0) => return,
            Ok(len) => {
                chunk.truncate(len);
                Ok(chunk)
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => Err(error),
        };
        let is_last = outcome.is_err();
        if chunks.send(outcome).is_err() || is_last {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use spanlog_args::failure::Cause;

    fn lines(text: &[u8], max_len: u64) -> Outcome<Vec<Vec<u8>>> {
        let source = Box::new(io::Cursor::new(text.to_vec()));
        let mut lines = Lines::of(source, "test".into(), None, max_len)?;
        let mut all = Vec::new();
        loop {
            match lines.next()? {
                Event::Line(line) => all.push(line),
                Event::Idle => {}
                Event::End => return Ok(all),
            }
        }
    }

    #[test]
    fn input_is_split_at_newlines() {
        let rows: [(&[u8], &[&[u8]]); 6] = [
            (b"", &[]),
            (b"a", &[b"a"]),
            (b"a\n", &[b"a"]),
            (b"\n\n", &[b"", b""]),
            (b"a\r\nb\0\xFF\n", &[b"a\r", b"b\0\xFF"]),
            (b"a\n\nb", &[b"a", b"", b"b"]),
        ];
        for (text, expected) in rows {
            assert_eq!(lines(text, 10).unwrap(), expected, "{text:?}");
        }
    }

    #[test]
    fn lines_can_span_chunks() {
        let long = vec![b'x'; 3 * CHUNK_BYTES + 5];
        let text = [&long[..], b"\n", &long, b"\nend"].concat();
        let found = lines(&text, 1 << 20).unwrap();
        assert_eq!(found, [long.clone(), long, b"end".to_vec()]);
    }

    #[test]
    fn endless_line_is_rejected_early() {
        let failure = lines(&vec![b'x'; 2 * CHUNK_BYTES], 100).unwrap_err();
        assert_eq!(failure.cause, Cause::Store(spanlog::ErrorKind::TooLarge));
        assert!(failure.to_string().contains("line 1 of test"), "{failure}");
    }
}
