//! Opens a shared store and works until it is killed.
//!
//! `sharer store DIR` puts, takes and acknowledges jobs, and prints each step.
//! `sharer own DIR` opens a store in DIR, and then only serves it.
//! `sharer hold DIR` takes one job and forks a child, which lives until standard input is closed.

use std::io::{Read, Write};
use std::path::Path;
use std::time::Duration;

use spanlog::{CursorOptions, Message, Options, ReadLimits, Result, Store};

const ONE: ReadLimits = ReadLimits::new().max_messages(1).max_bytes(1);
const SHORT: Duration = Duration::from_millis(10);

fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().collect();
    if args[1] == "own" {
        return be_owner(Path::new(&args[2]));
    }
    let store = Store::open(&args[2], Options::new().segment_size(1 << 20).shared(true))?;
    let options = CursorOptions::new().visibility(Duration::from_secs(3600));
    let cursor = store.cursor("jobs", "workers", options)?;
    if args[1] == "hold" {
        cursor.poll(ONE, Duration::MAX)?;
        hold();
    }
    for body in bodies() {
        let receipt = store.append(&Message::new("jobs", 0, body.as_bytes()))?;
        print("put", format!("{body} {}", receipt.queue_offset).as_bytes());
        for job in cursor.poll(ONE, SHORT)?.iter() {
            let body = job.decode_verified()?.stored_body();
            print("got", body);
            cursor.ack(job.lease())?;
            print("done", body);
        }
    }
    Ok(())
}

fn be_owner(dir: &Path) -> Result<()> {
    let _store = Store::open(dir.join("store"), Options::new().segment_size(1 << 20).shared(true))?;
    print("owner", b"");
    drop(std::io::stdin().read(&mut [0]));
    Ok(())
}

fn hold() -> ! {
    // SAFETY: the child only uses the standard streams, which no other thread has locked.
    if unsafe { libc::fork() } == 0 {
        print("held", b"");
    }
    drop(std::io::stdin().read(&mut [0]));
    std::process::exit(0)
}

fn bodies() -> impl Iterator<Item = String> {
    let process = fastrand::u64(..);
    (0_u64..).map(move |number| format!("{process:x}-{number}"))
}

/// Prints a line with one write, because the processes share a pipe.
fn print(step: &str, text: &[u8]) {
    let line = [step.as_bytes(), b" ", text, b"\n"].concat();
    std::io::stdout().write_all(&line).expect("the test reads the output");
}
