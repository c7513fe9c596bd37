//! Instructions per operation, counted by callgrind. Unlike a rate, the count does not depend on
//! the load of the machine, so it shows changes of one percent between two commits.
//!
//! Each operation runs in a child process. The instructions of the kernel are not counted.

use std::env;
use std::fs;
use std::hint::black_box;
use std::path::{Path, PathBuf};
use std::process::Command;

use spanlog::{Options, Queue, QueueOptions, Store};

use crate::harness::{publish, run, size};
use crate::jobs::{BODY_BYTES, Jobs};
use crate::load::{Producer, QUEUES, read_all, wait_indexed};
use crate::protocol::{Outcome, random_body};
use crate::worker::Worker;

/// The operations of [`child`], and their rows.
const OPERATIONS: [(&str, &str); 5] = [
    ("instructions_append", "append, without indexing"),
    ("instructions_index", "index a message and its keys"),
    ("instructions_read", "read and verify a message"),
    ("instructions_push", "push to a record queue"),
    ("instructions_job", "put, take and acknowledge a job"),
];

/// Operations before those that are counted. They create files and fill caches.
const WARM_UP: u64 = 1000;

/// All messages fit into one segment of this length.
const SEGMENT_BYTES: u64 = 64 << 20;

/// Returns the number of operations that are counted.
fn count() -> u64 {
    size(100_000, 4000)
}

/// Counts the instructions of all operations.
pub fn measure(dir: &Path) -> Outcome<()> {
    let each = |total: u64| total as f64 / count() as f64;
    let program = compile(dir)?;
    for (row, key_index) in [("append from C", true), ("append from C, no key index", false)] {
        // Callgrind counts the whole process, so the difference of two runs has all threads.
        let total = |appends: u64| {
            // The work of threads depends on their timing, which a test cannot tolerate.
            let options = [
                format!("background={}", size(true, false)),
                format!("key_index={key_index}"),
                format!("segment_size={SEGMENT_BYTES}"),
            ];
            callgrind(dir, |command, data| {
                command.arg(&program).arg(data).arg(appends.to_string()).args(options);
            })
        };
        publish(row, "count", each(total(WARM_UP + count())? - total(WARM_UP)?));
    }
    let this_program = env::current_exe()?;
    for (name, row) in OPERATIONS {
        let total = callgrind(dir, |command, data| {
            command.arg("--toggle-collect=*instructions::counted");
            command.arg(&this_program).args(["--count", name]).arg(data);
        })?;
        publish(row, "count", each(total));
    }
    Ok(())
}

/// Compiles `c/append.c` with the shared library in the folder of this program.
fn compile(dir: &Path) -> Outcome<PathBuf> {
    let library = env::current_exe()?.with_file_name("libspanlog.so");
    let program = dir.join("append");
    let source = Path::new(env!("CARGO_MANIFEST_DIR"));
    run(Command::new("cc")
        .args(["-std=gnu11", "-O2", "-o"])
        .args([&program, &source.join("c/append.c"), &library])
        .arg("-I")
        .arg(source.join("../../include")))?;
    Ok(program)
}

/// Returns the instructions of a program. `complete` adds it to the command, with a path for its
/// data.
fn callgrind(dir: &Path, complete: impl FnOnce(&mut Command, &Path)) -> Outcome<u64> {
    let profile = dir.join("callgrind.out");
    let data = dir.join("data");
    let mut command = Command::new("valgrind");
    command.args(["--tool=callgrind", "--quiet"]);
    command.arg(format!("--callgrind-out-file={}", profile.display()));
    complete(&mut command, &data);
    run(&mut command)?;
    fs::remove_dir_all(data)?;
    let text = fs::read_to_string(profile)?;
    let total = text.lines().find_map(|line| line.strip_prefix("totals: "));
    match total.ok_or("callgrind wrote no total")?.parse()? {
        0 => Err("callgrind counted nothing: the executable must not be stripped".into()),
        total => Ok(total),
    }
}

/// Counts the system calls of all threads for jobs, including those that open and close the store.
pub fn system_calls(dir: &Path) -> Outcome<()> {
    let summary = dir.join("strace.out");
    let mut command = Command::new("strace");
    command.args(["-f", "-c", "-U", "calls", "-o"]).arg(&summary);
    let mut worker = Worker::start(command.arg(env::current_exe()?).arg("--worker"))?;
    let max = size(1_000_000, 1000);
    worker.ask(&format!("open jobs {BODY_BYTES} 1 {max} {}", dir.join("jobs").display()))?;
    let jobs = worker.ask("write 5000")?;
    worker.finish()?;
    let text = fs::read_to_string(summary)?;
    let total = text.lines().find_map(|line| line.strip_suffix("total"));
    let total: f64 = total.ok_or("strace wrote no total")?.trim().parse()?;
    publish("system calls per 1,000 jobs", "count", 1000.0 * total / jobs);
    Ok(())
}

/// Runs the operation `name` on new files in `dir`, without background threads.
pub fn child(name: &str, dir: &Path) -> Outcome<()> {
    let body = random_body(BODY_BYTES);
    let options = Options::new().segment_size(SEGMENT_BYTES).background(false);
    if name == "instructions_push" {
        let options = QueueOptions::new().segment_size(SEGMENT_BYTES).capacity(4 * SEGMENT_BYTES);
        let queue = Queue::open(dir, options.background(false))?;
        let push = |count| Ok((0..count).try_for_each(|_| queue.push(&body).map(drop))?);
        push(WARM_UP)?;
        return counted(&mut || push(count()));
    }
    if name == "instructions_job" {
        let jobs = Jobs::open(dir, options, 1)?;
        jobs.process(&body, WARM_UP)?;
        return counted(&mut || jobs.process(&body, count()).map(drop));
    }
    let store = Store::open(dir, options)?;
    let mut producer = Producer::new(QUEUES);
    let mut append = |count| producer.append_each(&store, &body, count).map(drop);
    append(WARM_UP)?;
    wait_indexed(&store)?;
    match name {
        "instructions_append" => counted(&mut || append(count())),
        "instructions_index" => {
            append(count())?;
            counted(&mut || wait_indexed(&store))
        }
        "instructions_read" => {
            append(count() - WARM_UP)?;
            verify_all(&store)?;
            counted(&mut || verify_all(&store))
        }
        _ => Err(format!("unknown operation {name}").into()),
    }
}

/// Calls `work`. Callgrind finds this function by its name.
#[inline(never)]
fn counted(work: &mut dyn FnMut() -> Outcome<()>) -> Outcome<()> {
    // Otherwise the call would be compiled to a jump.
    black_box(work())
}

fn verify_all(store: &Store) -> Outcome<()> {
    let found = read_all(store, QUEUES, |stored| {
        black_box(stored.decode_verified()?);
        Ok(())
    })?;
    assert_eq!(found, count(), "unexpected number of messages");
    Ok(())
}
