//! Costs that must not depend on the length of the log. Twelve disks of 5 TB are modeled by as many
//! short files: 60,000 segments, and a file of the key index for every 40 of them.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use spanlog::config::DirectoryOptions;
use spanlog::embedding::Task;
use spanlog::read::{Boundary, KeyQuery, PropertyFilter};
use spanlog::{CursorOptions, Message, Options, QueueOffset, Store};

use crate::harness::{cost, microseconds, percentile, publish, run, size};
use crate::load::{ONE, QUEUES, TOPIC, key, message, wait_indexed};
use crate::protocol::Outcome;

const DIRECTORIES: usize = 12;
const SEGMENT_BYTES: u64 = 4096;
const MESSAGES_PER_SEGMENT: u64 = 3;
const BODY: &[u8] = &[7; 1000];

/// No two of these fit into a segment.
const ROLLING_BODY: &[u8] = &[7; 3000];

/// A column of the table.
struct Column(String);

impl Column {
    /// Publishes the median processor time of `count` calls, in milliseconds.
    fn measure<T>(
        &self,
        row: &str,
        count: usize,
        mut call: impl FnMut() -> spanlog::Result<T>,
    ) -> Outcome<T> {
        let mut result = None;
        let mut costs = Vec::new();
        for _ in 0..count {
            costs.push(cost(|| {
                result = Some(call()?);
                Ok(1)
            })?);
        }
        publish(row, &self.0, percentile(&mut costs, 0.5) / 1e3);
        Ok(result.expect("there is a call"))
    }
}

/// Measures the operations on a short and on a long log.
pub fn measure(dir: &Path) -> Outcome<()> {
    for segments in size([600, 60_000], [20, 40]) {
        let column = Column(format!("{segments} segments, ms"));
        let home = dir.join(segments.to_string());
        let root = home.join("store");
        let messages = segments * MESSAGES_PER_SEGMENT;
        build(&home, &root, messages)?;
        let store = column.measure("open", 1, || Store::open(&root, options()))?;
        reads(&column, &store, messages - 1)?;
        writes(&column, &store)?;
        maintenance(&column, &store)?;
        read_only(&column, &store)?;
        column.measure("close", 1, || store.close())?;
        commands(&column, &root)?;
        broker(&column, &home, &root)?;
        fs::remove_dir_all(home)?;
    }
    Ok(())
}

/// Without threads, each call pays only for its own work.
fn options() -> Options {
    Options::new().background(false)
}

fn directory_name(number: usize) -> String {
    format!("disk-{number}")
}

fn with_files(mut options: Options, home: &Path, directories: usize) -> Options {
    for number in 0..directories {
        options = options.directory(home.join(directory_name(number)));
    }
    // A message has three entries: its id, its key and its tags.
    let options = options.index_entries(Some(361)).index_slots(Some(90));
    options.segment_size(SEGMENT_BYTES).queue_file_size(20_000)
}

/// Writes the log to one directory, and then deals out its segments. Each roll would otherwise
/// measure twelve disks.
fn build(home: &Path, root: &Path, messages: u64) -> Outcome<()> {
    let first = home.join(directory_name(0));
    let store = Store::open(root, with_files(options(), home, 1))?;
    for number in 0..messages {
        store.append(&message((number % u64::from(QUEUES)) as u32, BODY, &[&key(number)]))?;
    }
    wait_indexed(&store)?;
    let segments = store.segments()?;
    for number in 1..DIRECTORIES {
        store.add_directory(&DirectoryOptions::new(home.join(directory_name(number))))?;
    }
    store.close()?;
    for (number, segment) in segments.iter().rev().enumerate() {
        let name = segment.path.strip_prefix(first.canonicalize()?)?;
        fs::rename(&segment.path, home.join(directory_name(number % DIRECTORIES)).join(name))?;
    }
    Ok(())
}

fn reads(column: &Column, store: &Store, last: u64) -> Outcome<()> {
    let last = key(last);
    let found = store.query(TOPIC, &last, &KeyQuery::new().max_messages(1))?;
    let newest = found.get(0).ok_or("the last key is missing")?.decode_verified()?;
    let time_ms = newest.store_ms();
    let id = newest.unique_id().ok_or("the message has no id")?;
    column.measure("read a message", 9, || store.read(TOPIC, 0, QueueOffset::new(5), ONE))?;
    column.measure("find an offset by time", 9, || {
        store.offset_at(TOPIC, 0, time_ms, Boundary::Lower)
    })?;
    let recent = KeyQuery::new().from_ms(time_ms);
    column.measure("look up a key in a time range", 9, || store.query(TOPIC, &last, &recent))?;
    column.measure("look up a key", 9, || store.query(TOPIC, &last, &KeyQuery::new()))?;
    column.measure("look up an id", 9, || store.find_by_id(TOPIC, id))?;
    let mut filtered = CursorOptions::new();
    filtered.condition = Some(PropertyFilter::parse("region = 'south'")?);
    let cursor = store.cursor(TOPIC, "filtered", filtered)?;
    column.measure("poll with a filter that nothing matches", 1, || {
        cursor.poll(ONE, Duration::ZERO)
    })?;
    drop(cursor);
    Ok(store.delete_cursor(TOPIC, "filtered")?)
}

fn writes(column: &Column, store: &Store) -> Outcome<()> {
    let short = Message::new(TOPIC, 0, b"");
    column.measure("append", 101, || store.append(&short))?;
    column.measure("durable append", 101, || store.append_durable(&short))?;
    column
        .measure("append that rolls", 9, || store.append(&Message::new(TOPIC, 0, ROLLING_BODY)))?;
    column.measure("delayed append", 101, || {
        store.append(&short.clone().delay(Duration::from_secs(3600)))
    })?;
    column.measure("transaction", 101, || store.commit(&store.prepare(&short)?))?;
    column.measure("set a value", 101, || store.set_state("key", Some(b"value")))?;
    let jobs = store.cursor("jobs", "workers", CursorOptions::new())?;
    column.measure("job", 101, || {
        store.append(&Message::new("jobs", 0, b""))?;
        jobs.poll(ONE, Duration::ZERO)?.iter().try_for_each(|job| jobs.ack(job.lease()))
    })?;
    column.measure("flush", 1, || store.flush())
}

fn maintenance(column: &Column, store: &Store) -> Outcome<()> {
    column.measure("checkpoint", 9, || {
        store.append(&Message::new(TOPIC, 0, ROLLING_BODY))?;
        store.wait_indexed()?;
        store.run(Task::Checkpoint)
    })?;
    column.measure("probe the disks", 9, || store.run(Task::Probe))?;
    column.measure("clean, with nothing to delete", 3, || store.clean(None))?;
    column
        .measure("trim a segment", 3, || store.trim(store.watermarks()?.start + SEGMENT_BYTES))?;
    column.measure("plan a rebalancing", 3, || store.plan_rebalance())?;
    column.measure("list the queues", 3, || store.queues())?;
    column.measure("list the cursors", 3, || store.cursors())?;
    column.measure("list the disks", 3, || store.disks())?;
    column.measure("list the losses", 3, || store.losses())?;
    column.measure("inspect", 3, || store.inspect())?;
    column.measure("metrics", 3, || store.metrics())?;
    Ok(())
}

fn read_only(column: &Column, store: &Store) -> Outcome<()> {
    let open = || Store::open(store.root(), options().read_only(true));
    let reader = column.measure("open read-only", 1, open)?;
    column.measure("refresh a read-only store", 9, || reader.refresh())?;
    let mut costs = Vec::new();
    for _ in 0..9 {
        store.append(&Message::new(TOPIC, 0, ROLLING_BODY))?;
        costs.push(cost(|| Ok(reader.refresh().map(|_| 1)?))?);
    }
    publish("the same after a roll", &column.0, percentile(&mut costs, 0.5) / 1e3);
    Ok(reader.close()?)
}

/// Measures the commands that are not meant to read the whole log. Each one opens the store.
fn commands(column: &Column, root: &Path) -> Outcome<()> {
    let program = std::env::current_exe()?.with_file_name("spanlog");
    let old_key = key(100);
    let commands: [(&str, &[&str]); 11] = [
        ("config", &[]),
        ("inspect", &[]),
        ("disks", &[]),
        ("topics list", &[]),
        ("cursors list", &[]),
        ("parked delayed", &[]),
        ("state list", &[]),
        ("read", &["--topic", TOPIC, "--last", "10"]),
        ("query", &["--topic", TOPIC, &old_key]),
        ("append", &["--topic", TOPIC, "one"]),
        ("clean", &[]),
    ];
    for (name, arguments) in commands {
        let mut command = Command::new(&program);
        command.args(name.split(' ')).arg("--root").arg(root).args(arguments).stdout(Stdio::null());
        let start = Instant::now();
        run(&mut command)?;
        let row = format!("`spanlog {name}`, elapsed time");
        publish(&row, &column.0, microseconds(start.elapsed()) / 1e3);
    }
    Ok(())
}

/// Leaves only the files that a RocketMQ broker writes.
fn broker(column: &Column, home: &Path, root: &Path) -> Outcome<()> {
    fs::remove_dir_all(root.join(".spanlog"))?;
    // New directories have no labels.
    let plain = home.join("plain");
    for name in (0..DIRECTORIES).map(directory_name) {
        fs::create_dir_all(plain.join(&name))?;
        for file in fs::read_dir(home.join(&name))? {
            let file = file?;
            if file.file_name().as_encoded_bytes().iter().all(u8::is_ascii_digit) {
                fs::rename(file.path(), plain.join(&name).join(file.file_name()))?;
            }
        }
    }
    let options = with_files(options().read_only(true), &plain, DIRECTORIES);
    let open = || Store::open(root, options.clone());
    column.measure("open a broker's store read-only", 1, open)?.close()?;
    let open = || Store::open(root, options.clone().read_only(false));
    Ok(column.measure("open it for writing", 1, open)?.close()?)
}
