//! A process that has closed its standard streams.

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::time::Duration;

use rusty_fork::rusty_fork_test;
use spanlog::{CursorOptions, Message, Options, Queue, QueueOptions, Store};

const STREAMS: [i32; 3] = [0, 1, 2];

/// Calls `call` with the standard streams closed.
fn without_streams(call: impl FnOnce()) {
    // SAFETY: `fcntl` takes plain numbers here.
    let saved = STREAMS.map(|fd| unsafe { libc::fcntl(fd, libc::F_DUPFD_CLOEXEC, 100) });
    close_streams();
    let outcome = catch_unwind(AssertUnwindSafe(call));
    for (fd, saved) in STREAMS.into_iter().zip(saved) {
        // SAFETY: `dup2` takes plain numbers. It replaces a descriptor that the store left open.
        assert_eq!(unsafe { libc::dup2(saved, fd) }, fd);
    }
    outcome.unwrap_or_else(|panic| resume_unwind(panic));
}

fn close_streams() {
    for fd in STREAMS {
        // SAFETY: no other thread uses the standard streams.
        unsafe { libc::close(fd) };
    }
}

/// Checks that the descriptors 0 to 2 are closed or refer to `/dev/null`, so that output to them is
/// harmless.
fn check_streams(context: &str) {
    for fd in STREAMS {
        let file = fs::read_link(format!("/proc/self/fd/{fd}"));
        let is_free = file.as_ref().map_or(true, |file| file == Path::new("/dev/null"));
        assert!(is_free, "{context}: descriptor {fd} is {file:?}");
    }
}

/// Opens files of every kind: locks, segments, watermarks, cursors and event descriptors.
fn use_everything(dir: &Path, close_twice: bool) {
    let options = Options::new().segment_size(4096).background(false);
    let options = options.directory(dir.join("a")).directory(dir.join("b"));
    let store = Store::open(dir.join("store"), options).unwrap();
    check_streams("an open store");
    if close_twice {
        close_streams();
    }
    let watch = store.watch_appended().unwrap();
    watch.event_fd().unwrap();
    check_streams("an event");
    let cursor = store.cursor("orders", "billing", CursorOptions::new()).unwrap();
    for _ in 0..20 {
        store.append_durable(&Message::new("orders", 0, &[7; 500])).unwrap();
        check_streams("appending");
    }
    store.wait_indexed().unwrap();
    cursor.flush().unwrap();
    let options = QueueOptions::new().segment_size(4096).background(false);
    let queue = Queue::open(dir.join("queue"), options).unwrap();
    queue.push(b"tea").unwrap();
    assert!(queue.pop(Duration::ZERO).unwrap().is_some());
    check_streams("a queue");
}

rusty_fork_test! {
    /// Regression test: the store's files got the descriptors 0 to 2, and output of the process was
    /// written into messages.
    #[test]
    fn output_to_closed_streams_does_not_reach_the_store() {
        for close_twice in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            without_streams(|| use_everything(dir.path(), close_twice));
        }
    }
}
