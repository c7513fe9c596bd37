//! Appends, polls, acknowledges out of order and flushes until it is killed. Prints every message
//! before and after it is acknowledged.

use std::error::Error;
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use spanlog::{CursorOptions, Lease, Message, Options, ReadLimits, Store};

fn main() -> ExitCode {
    let Some(dir) = std::env::args_os().nth(1) else { return ExitCode::FAILURE };
    match consume(Path::new(&dir)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn consume(dir: &Path) -> Result<(), Box<dyn Error>> {
    let options = Options::new().segment_size(64 * 1024).queue_file_size(2000).forced_clean(false);
    let store = Store::open(dir, options)?;
    let cursor = store.cursor("orders", "billing", CursorOptions::new())?;
    let mut out = std::io::stdout();
    let limits = ReadLimits::new().max_messages(16);
    for round in 0_u64.. {
        for queue in 0..3 {
            store.append_many(&vec![Message::new("orders", queue, b"a"); 5])?;
        }
        store.wait_indexed()?;
        let delivery = cursor.poll(limits, Duration::ZERO)?;
        let mut delivered: Vec<_> = delivery.iter().map(|message| message.lease()).collect();
        delivered.sort_by_key(|one| (one.offset.get() * 7 + round) % 13 + u64::from(one.queue));
        for lease @ Lease { queue, offset, .. } in delivered {
            if (offset.get() + u64::from(queue)) % 11 == round % 11 {
                continue;
            }
            // Printed before the call: the test must know of every message that may be
            // acknowledged.
            out.write_all(format!("ack {queue} {offset}\n").as_bytes())?;
            cursor.ack(lease)?;
            out.write_all(format!("done {queue} {offset}\n").as_bytes())?;
        }
        if round.is_multiple_of(3) {
            cursor.flush()?;
        }
    }
    Ok(())
}
