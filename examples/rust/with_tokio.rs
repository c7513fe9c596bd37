//! Moves records from a small queue to a topic and prints them, with three tasks in one thread of
//! tokio. Each task waits for a descriptor. Usage: with-tokio DIRECTORY

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use spanlog::{ErrorKind, Message, Options, Queue, QueueOffset, QueueOptions, ReadLimits, Store};
use tokio::io::unix::AsyncFd;

type Result = std::result::Result<(), Box<dyn std::error::Error>>;

const COUNT: u64 = 100;

async fn produce(queue: &Queue) -> Result {
    // SAFETY: the descriptor stays open and the same for as long as its owner exists.
    let space = unsafe { AsyncFd::register(queue.space_fd()?) }.map_err(io::Error::from)?;
    for number in 0..COUNT {
        while let Err(error) = queue.push(format!("{number:1000}").as_bytes()) {
            if error.kind() != ErrorKind::Full {
                return Err(error.into());
            }
            space.readable().await?.clear_ready();
        }
    }
    Ok(())
}

async fn forward(queue: &Queue, store: &Store) -> Result {
    // SAFETY: the descriptor stays open and the same for as long as its owner exists.
    let ready = unsafe { AsyncFd::register(queue.reader("forward")?) }.map_err(io::Error::from)?;
    let reader = ready.get_ref();
    let mut count = 0;
    while count < COUNT {
        ready.readable().await?.clear_ready();
        while let Some(record) = reader.pop(Duration::ZERO)? {
            store.append(&Message::new("numbers", 0, record.body.trim_ascii()))?;
            reader.ack_up_to(record.end)?;
            count += 1;
        }
        reader.clear_event()?;
    }
    Ok(())
}

async fn print(store: &Store) -> Result {
    // SAFETY: the descriptor stays open and the same for as long as its owner exists.
    let watch =
        unsafe { AsyncFd::register(store.watch("numbers", Some(0))?) }.map_err(io::Error::from)?;
    let mut next = QueueOffset::ZERO;
    while next.get() < COUNT {
        watch.get_ref().clear()?; // before reading, so that no message is missed
        let batch = store.read("numbers", 0, next, ReadLimits::default())?;
        for stored in batch.iter() {
            println!("{}", String::from_utf8_lossy(&stored.decode_verified()?.body()?));
        }
        if batch.next() == next {
            watch.readable().await?.clear_ready();
        }
        next = batch.next();
    }
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result {
    let dir = PathBuf::from(std::env::args_os().nth(1).ok_or("usage: with-tokio DIRECTORY")?);
    let small = QueueOptions::new().segment_size(4096).capacity(16 << 10);
    let queue = Queue::open(dir.join("queue"), small)?;
    let store = Store::open(dir.join("store"), Options::new())?;
    tokio::try_join!(produce(&queue), forward(&queue, &store), print(&store))?;
    Ok(queue.close().and(store.close())?)
}
