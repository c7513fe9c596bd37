//! Shared by the process that is killed while it appends, and by the tests that kill it.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

use spanlog::config::Placement;
use spanlog::read::ReadStatus;
use spanlog::{Durability, Options, QueueOffset, ReadLimits, Store};

/// The only topic.
pub const TOPIC: &str = "killed";

/// Queues of the topic.
pub const QUEUES: u32 = 3;

/// How both processes open the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The directory of the store and its segments.
    pub dir: PathBuf,
    /// True if an append returns only after it was flushed.
    pub group: bool,
    /// The placement of segments.
    pub placement: Placement,
}

impl Plan {
    /// Returns the store's root directory.
    #[must_use]
    pub fn root(&self) -> PathBuf {
        self.dir.join("root")
    }

    /// Returns options with three directories and small segments.
    #[must_use]
    pub fn options(&self) -> Options {
        let durability = if self.group {
            Durability::Group
        } else {
            Durability::Async { interval: Duration::from_millis(5), bytes: 50_000 }
        };
        let options = Options::new()
            .segment_size(32 * 1024)
            .queue_file_size(2000)
            .prefault(16 * 1024)
            .checkpoint_interval(Duration::from_millis(20))
            .checkpoint_bytes(0)
            // Other tests may fill the disk.
            .forced_clean(false)
            .placement(self.placement)
            .durability(durability);
        let dirs = ["a", "b", "c"].map(|name| self.dir.join(name));
        dirs.iter().fold(options, |options, dir| options.directory(Path::new(dir)))
    }

    /// Returns the command-line arguments for the plan.
    #[must_use]
    pub fn arguments(&self) -> [std::ffi::OsString; 3] {
        let durability = if self.group { "group" } else { "async" };
        [self.dir.clone().into(), durability.into(), self.placement.name().into()]
    }

    /// Parses the result of [`Plan::arguments`].
    #[must_use]
    pub fn parse_arguments(
        mut arguments: impl Iterator<Item = std::ffi::OsString>,
    ) -> Option<Self> {
        let dir = arguments.next()?.into();
        let group = arguments.next()? == "group";
        let placement = arguments.next()?.to_str()?.parse().ok()?;
        Some(Self { dir, group, placement })
    }
}

/// Returns the number of messages in batch `number`. Four of five batches have one.
#[must_use]
pub fn batch_len(number: u64) -> u64 {
    if number.is_multiple_of(5) { 2 + number % 7 } else { 1 }
}

/// Returns the queue of batch `number`.
#[must_use]
pub fn queue(number: u64) -> u32 {
    (number % u64::from(QUEUES)) as u32
}

/// Returns the body of message `member` of batch `number`.
#[must_use]
pub fn body(number: u64, member: u64) -> Vec<u8> {
    let filler = "0123456789".repeat((number * 13 % 61) as usize);
    format!("{number} {member} {filler}").into_bytes()
}

/// Returns the batch number and the member number in a body.
#[must_use]
pub fn parse(body: &[u8]) -> Option<(u64, u64)> {
    let text = std::str::from_utf8(body).ok()?;
    let mut words = text.split(' ');
    Some((words.next()?.parse().ok()?, words.next()?.parse().ok()?))
}

/// Acknowledged batches by number, with the position and queue offset of their first message.
pub type Acknowledged = BTreeMap<u64, (u64, u64)>;

/// A process that appends. Killed on drop.
#[derive(Debug)]
pub struct Appender {
    child: Child,
    lines: std::io::Lines<BufReader<ChildStdout>>,
}

impl Appender {
    /// Starts the program, which appends batches from number `first`.
    #[must_use]
    pub fn start(program: &str, plan: &Plan, first: u64) -> Self {
        let mut child = Command::new(program)
            .arg(first.to_string())
            .args(plan.arguments())
            .stdout(Stdio::piped())
            .spawn()
            .expect("cannot start the appender");
        let lines = BufReader::new(child.stdout.take().expect("stdout is a pipe")).lines();
        Self { child, lines }
    }

    /// Returns the process ID.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Returns the next acknowledgement, or nothing if the process has ended.
    pub fn acknowledgement(&mut self) -> Option<(u64, (u64, u64))> {
        let line = self.lines.next()?.expect("cannot read from the pipe");
        let numbers: Vec<u64> = line.split(' ').map(|word| word.parse().unwrap()).collect();
        Some((numbers[0], (numbers[1], numbers[2])))
    }

    /// Kills the process after `count` acknowledgements. Returns these and the ones that are still
    /// in the pipe.
    #[must_use]
    pub fn kill_after(mut self, count: u64) -> Acknowledged {
        let mut acknowledged: Acknowledged =
            (0..count).map_while(|_| self.acknowledgement()).collect();
        assert_eq!(acknowledged.len() as u64, count, "the appender ended early");
        self.child.kill().expect("cannot kill the appender");
        acknowledged.extend(std::iter::from_fn(|| self.acknowledgement()));
        acknowledged
    }
}

impl Drop for Appender {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns every batch of which a message is stored, with the position and queue offset of its
/// first message, and the numbers of incomplete batches. Panics if a message differs from what was
/// appended.
#[must_use]
pub fn stored_batches(store: &Store) -> (Acknowledged, Vec<u64>) {
    store.wait_indexed().unwrap();
    let mut stored_batches = Acknowledged::new();
    let mut incomplete = Vec::new();
    for queue in 0..QUEUES {
        let members = stored_batches_of(store, queue, &mut stored_batches);
        let is_incomplete =
            |(number, last): (u64, u64)| (last + 1 < batch_len(number)).then_some(number);
        incomplete.extend(members.into_iter().filter_map(is_incomplete));
    }
    (stored_batches, incomplete)
}

/// Adds the batches of a queue to `stored_batches`. Returns the last member of each.
fn stored_batches_of(
    store: &Store,
    queue_number: u32,
    stored_batches: &mut Acknowledged,
) -> BTreeMap<u64, u64> {
    let mut members = BTreeMap::new();
    let mut next = QueueOffset::ZERO;
    loop {
        let batch = store.read(TOPIC, queue_number, next, ReadLimits::new()).unwrap();
        if batch.status() != ReadStatus::Found {
            return members;
        }
        for stored in &batch {
            let view = stored.decode_verified().unwrap();
            let (number, member) = parse(view.stored_body()).expect("unexpected body");
            assert_eq!(view.stored_body(), body(number, member), "{number}");
            assert_eq!(queue(number), queue_number, "{number}");
            assert_eq!(members.insert(number, member).map_or(0, |last| last + 1), member);
            let location = (view.position().get(), view.queue_offset().get());
            stored_batches.entry(number).or_insert(location);
        }
        next = batch.next();
    }
}
