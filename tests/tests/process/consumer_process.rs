//! A real process that acknowledges messages is killed with SIGKILL at random moments. Acknowledged
//! messages are never delivered again, and others are never skipped.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::os::fd::AsRawFd;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use spanlog::{CursorOptions, Options, ReadLimits, Store};
use spanlog_tests::rounds::rounds;

const KILLS: u64 = 8;

/// The smallest possible pipe. The consumer can be ahead of the test by as many messages as the
/// pipe holds, and these must fit into the cursor's window.
const PIPE_BYTES: i32 = 4096;

type Messages = BTreeSet<(u32, u64)>;

/// The messages whose acknowledgement returned, and the ones that may be acknowledged.
#[derive(Default)]
struct Acknowledged {
    saved: Messages,
    uncertain: Messages,
}

/// Runs the consumer, kills it after `lines` lines of output, and evaluates its output.
fn run_and_kill(dir: &Path, lines: usize, acknowledged: &mut Acknowledged) {
    let mut child = Command::new(env!("CARGO_BIN_EXE_consumer"))
        .arg(dir)
        .stdout(Stdio::piped())
        .spawn()
        .expect("cannot start the consumer");
    let pipe = child.stdout.take().expect("stdout is a pipe");
    // SAFETY: the descriptor is open, and the other arguments are plain numbers.
    assert!(unsafe { libc::fcntl(pipe.as_raw_fd(), libc::F_SETPIPE_SZ, PIPE_BYTES) } > 0);
    let mut output = BufReader::new(pipe).lines();
    let mut seen: Vec<String> = output.by_ref().take(lines).map(Result::unwrap).collect();
    assert_eq!(seen.len(), lines, "the consumer ended early");
    child.kill().expect("cannot kill the consumer");
    seen.extend(output.map_while(Result::ok));
    child.wait().expect("wait failed");
    for line in seen {
        // A pipe takes a whole line or nothing.
        let [what, queue, offset] = line.split(' ').collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };
        let id = (queue.parse().unwrap(), offset.parse().unwrap());
        match what {
            "done" => acknowledged.saved.insert(id),
            _ => acknowledged.uncertain.insert(id),
        };
    }
}

/// Returns all messages, and those that the cursor still delivers.
fn read_state(dir: &Path) -> (Messages, Messages) {
    let options = Options::new().create(false).forced_clean(false);
    let store = Store::open(dir, options).unwrap();
    let all = (0..3).flat_map(|queue| {
        let max = store.bounds("orders", queue).unwrap().map_or(0, |bounds| bounds.max.get());
        (0..max).map(move |offset| (queue, offset))
    });
    let all = all.collect();
    // No delivery times out during the test.
    let options = CursorOptions::new()
        .max_pending(65_536)
        .visibility(Duration::from_millis(24 * 60 * 60 * 1000));
    let cursor = store.cursor("orders", "billing", options).unwrap();
    let mut delivered = Messages::new();
    loop {
        let delivery = cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap();
        if delivery.is_empty() {
            break;
        }
        for message in &delivery {
            let id = (message.queue(), message.queue_offset().get());
            assert!(delivered.insert(id), "{id:?} was delivered twice");
        }
    }
    (all, delivered)
}

#[test]
fn acknowledgements_survive_a_kill() {
    let dir = tempfile::tempdir().unwrap();
    let mut acknowledged = Acknowledged::default();
    for kill in 0..rounds(KILLS) {
        run_and_kill(dir.path(), 20 + kill as usize * 37 % 101, &mut acknowledged);
        let (all, delivered) = read_state(dir.path());
        let lost: Vec<_> = acknowledged.saved.intersection(&delivered).collect();
        assert!(lost.is_empty(), "kill {kill}: acknowledged messages were delivered: {lost:?}");
        let rest: Messages = all.difference(&acknowledged.uncertain).copied().collect();
        let skipped: Vec<_> = rest.difference(&delivered).collect();
        assert!(
            skipped.is_empty(),
            "kill {kill}: unacknowledged messages were skipped: {skipped:?}"
        );
        // The cursor now has a known state again.
        acknowledged.uncertain = all.difference(&delivered).copied().collect();
        acknowledged.saved.clone_from(&acknowledged.uncertain);
    }
}
