//! The benchmarks: `make bench`, or `cargo xtask bench NAME...` for some of them.
//!
//! Most results have a baseline that is measured alternately in the same run; see `harness`.
//! Messages have a topic of 16 characters, tags, a key, a property, a unique ID and both checksums,
//! and go to eight queues. **Appends are measured until the messages are indexed** (`wait_indexed`
//! returned). Unless a name says otherwise, stores have the default options, including the key
//! index.
//!
//! `BENCH_QUICK=1` runs everything with tiny sizes, which only checks that the benchmarks run.
//! `BENCH_DIR` is the directory of the data, `target/bench` by default.

mod append;
mod c;
mod child;
mod device;
mod disks;
mod harness;
mod instructions;
mod jobs;
mod load;
mod lookup;
mod parked;
mod queue;
mod read;
mod rebuild;
mod reopen;
mod replication;
mod shared;
mod sizes;
mod state;
mod verify;
mod wake;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use harness::{Figure, Outcome, Row, Setup, report, write_json};

/// The benchmarks, in the order of the table.
const ROWS: [Row; 53] = [
    Row { name: "encode_128", unit: "ns" },
    Row { name: "append_128", unit: "msgs/s" },
    Row { name: "append_128_no_keys", unit: "msgs/s" },
    Row { name: "append_1k", unit: "msgs/s" },
    Row { name: "append_1k_no_keys", unit: "msgs/s" },
    Row { name: "append_1k_two_writers", unit: "msgs/s" },
    Row { name: "append_128_1000_queues", unit: "msgs/s" },
    Row { name: "batch_16x128", unit: "msgs/s" },
    Row { name: "durable_groups_of_100", unit: "msgs/s" },
    Row { name: "read_1k_slices", unit: "msgs/s" },
    Row { name: "read_1k_checked", unit: "msgs/s" },
    Row { name: "reopen_killed_4g", unit: "s" },
    Row { name: "reopen_clean_4g", unit: "s" },
    Row { name: "anonymous_mib", unit: "MiB" },
    Row { name: "device_bytes_per_durable_1k", unit: "bytes" },
    Row { name: "wake", unit: "us" },
    Row { name: "c_append_128", unit: "ns" },
    Row { name: "disks_4_async", unit: "B/s" },
    Row { name: "disks_4_group", unit: "B/s" },
    Row { name: "tag_filter", unit: "entries/s" },
    Row { name: "key_lookup", unit: "us" },
    Row { name: "time_lookup", unit: "us" },
    Row { name: "append_1k_two_keys", unit: "msgs/s" },
    Row { name: "rebuild_4g", unit: "s" },
    Row { name: "verify", unit: "B/s" },
    Row { name: "delayed_append", unit: "msgs/s" },
    Row { name: "deliver_in_order", unit: "msgs/s" },
    Row { name: "deliver_shuffled", unit: "msgs/s" },
    Row { name: "deliver_lateness", unit: "ms" },
    Row { name: "transaction", unit: "msgs/s" },
    Row { name: "shared_job_alone", unit: "jobs/s" },
    Row { name: "shared_job_8_processes", unit: "jobs/s" },
    Row { name: "shared_job_batches_of_16", unit: "jobs/s" },
    Row { name: "set_state", unit: "changes/s" },
    Row { name: "scan_state", unit: "entries/s" },
    Row { name: "set_state_durable", unit: "changes/s" },
    Row { name: "job", unit: "jobs/s" },
    Row { name: "job_batches_of_256", unit: "jobs/s" },
    Row { name: "job_beside_a_million_pending", unit: "jobs/s" },
    Row { name: "open_2000_cursors", unit: "ms" },
    Row { name: "commit_2000_cursors", unit: "ms" },
    Row { name: "queue_push_8k", unit: "us" },
    Row { name: "queue_pair_8k", unit: "us" },
    Row { name: "queue_push_128", unit: "msgs/s" },
    Row { name: "queue_push_1k", unit: "msgs/s" },
    Row { name: "queue_push_1k_two_producers", unit: "msgs/s" },
    Row { name: "queue_pop_128", unit: "msgs/s" },
    Row { name: "queue_end_to_end_1k", unit: "msgs/s" },
    Row { name: "queue_end_to_end_1k_processor", unit: "us" },
    Row { name: "queue_push_1k_slowest_in_1000", unit: "us" },
    Row { name: "queue_wake", unit: "us" },
    Row { name: "queue_reopen_516m", unit: "s" },
    Row { name: "queue_resident_mib", unit: "MiB" },
];

/// Measures one or more rows.
type Measure = fn(&Setup) -> Outcome<Vec<Figure>>;

const GROUPS: [(&[&str], Measure); 34] = [
    (&["encode_128"], append::encodings),
    (&["append_128", "append_128_no_keys"], append::small),
    (&["append_1k", "append_1k_no_keys"], append::large),
    (&["append_1k_two_writers"], append::two_writers),
    (&["append_128_1000_queues"], append::many_queues),
    (&["batch_16x128"], append::batches),
    (&["durable_groups_of_100"], append::durable_groups),
    (&["read_1k_slices", "read_1k_checked"], read::measure),
    (&["reopen_killed_4g", "reopen_clean_4g", "anonymous_mib"], reopen::measure),
    (&["device_bytes_per_durable_1k"], device::measure),
    (&["wake"], wake::measure),
    (&["c_append_128"], c::measure),
    (&disks::NAMES, disks::measure),
    (&["tag_filter"], lookup::tags),
    (&["key_lookup", "time_lookup"], lookup::keys_and_times),
    (&["append_1k_two_keys"], append::two_keys),
    (&["rebuild_4g"], rebuild::measure),
    (&["verify"], verify::measure),
    (&shared::NAMES, shared::measure),
    (&parked::NAMES, parked::measure),
    (&["set_state", "scan_state", "set_state_durable"], state::measure),
    (&["job", "job_batches_of_256"], jobs::measure),
    (&["job_beside_a_million_pending"], jobs::beside_pending),
    (&["open_2000_cursors", "commit_2000_cursors"], jobs::many),
    (&["queue_push_8k"], queue::push_8k),
    (&["queue_pair_8k"], queue::pair_8k),
    (&["queue_push_128"], queue::push_128),
    (&["queue_push_1k"], queue::push_1k),
    (&["queue_push_1k_two_producers"], queue::two_producers),
    (&["queue_pop_128"], queue::pop_128),
    (
        &["queue_end_to_end_1k", "queue_end_to_end_1k_processor", "queue_push_1k_slowest_in_1000"],
        queue::end_to_end,
    ),
    (&["queue_wake"], wake::queue),
    (&["queue_reopen_516m"], queue::reopen),
    (&["queue_resident_mib"], queue::resident),
];

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let outcome = match args.as_slice() {
        [flag, task, dir] if flag == "--child" => run_child(task, Path::new(dir)),
        [flag, name, dir] if flag == "--count" => instructions::child(name, Path::new(dir)),
        [name] if name == "instructions" => {
            run_table(name, &instructions::ROWS, instructions::measure)
        }
        [name] if name == "replication" => {
            run_table(name, &replication::ROWS, replication::measure)
        }
        names => run(names),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("bench: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the benchmarks with the given names, or all of them.
fn run(names: &[String]) -> Outcome<()> {
    check_names(names)?;
    let setup = Setup::from_environment()?;
    let mut figures = Vec::new();
    for (rows, measure) in GROUPS {
        if names.is_empty() || rows.iter().any(|row| names.iter().any(|name| name == row)) {
            eprintln!("measuring {}", rows.join(", "));
            figures.extend(measure(&setup)?);
            setup.clear()?;
        }
    }
    publish(&ROWS, &figures)
}

/// Runs the task of a child process.
fn run_child(task: &str, dir: &Path) -> Outcome<()> {
    match task {
        "build" => reopen::build(dir),
        "read" => reopen::read(dir),
        "shared-1" => shared::child(dir, 1),
        "shared-16" => shared::child(dir, 16),
        "queue-fill" => queue::fill_and_wait(dir),
        "queue-resident" => queue::fill_and_measure(dir),
        _ => Err(format!("unknown task {task}").into()),
    }
}

/// Runs a group of benchmarks that has a table of its own.
fn run_table(name: &str, rows: &[Row], measure: Measure) -> Outcome<()> {
    let setup = Setup::from_environment()?;
    eprintln!("measuring {name}");
    let figures = measure(&setup)?;
    setup.clear()?;
    publish(rows, &figures)
}

fn publish(rows: &[Row], figures: &[Figure]) -> Outcome<()> {
    report(rows, figures);
    let path = std::env::var_os("BENCH_JSON").map_or("target/bench.json".into(), PathBuf::from);
    write_json(&path, rows, figures)?;
    println!("written to {}", path.display());
    Ok(())
}

fn check_names(names: &[String]) -> Outcome<()> {
    match names.iter().find(|name| ROWS.iter().all(|row| row.name != name.as_str())) {
        None => Ok(()),
        Some(name) => {
            let known: Vec<_> = ROWS.iter().map(|row| row.name).collect();
            let known = known.join(", ");
            Err(format!("unknown benchmark {name}, expected one of: {known}").into())
        }
    }
}
