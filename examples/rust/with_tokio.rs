//! Moves records from a small queue to a topic and prints them, with three tasks in one thread of
//! tokio. Each task waits for a descriptor. Usage: with-tokio DIRECTORY
#![forbid(unsafe_code)]

use std::io;
use std::os::fd::BorrowedFd;
use std::path::PathBuf;
use std::time::Duration;

use spanlog::{ErrorKind, Message, Options, Queue, QueueOffset, QueueOptions, Store};
use tokio::net::unix::pipe::Receiver;
use tokio::task::spawn_blocking;

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

const COUNT: u64 = 100;

/// A descriptor of spanlog that tokio polls. It is never read.
struct Event(Receiver);

impl Event {
    fn new(descriptor: BorrowedFd<'_>) -> Result<Self> {
        Ok(Self(Receiver::from_owned_fd_unchecked(descriptor.try_clone_to_owned()?)?))
    }

    async fn wait(&self) -> Result {
        self.0.readable().await?;
        // This makes tokio wait for the next event.
        drop(self.0.try_io(|| Err::<(), _>(io::ErrorKind::WouldBlock.into())));
        Ok(())
    }
}

async fn produce(queue: &Queue) -> Result {
    let space = Event::new(queue.space_fd()?)?;
    for number in 0..COUNT {
        while let Err(error) = queue.push(format!("{number:1000}").as_bytes()) {
            if error.kind() != ErrorKind::Full {
                return Err(error.into());
            }
            space.wait().await?;
        }
    }
    Ok(())
}

async fn forward(queue: &Queue, store: &Store) -> Result {
    let reader = queue.reader("forward")?;
    let ready = Event::new(reader.event_fd()?)?;
    let mut count = 0;
    while count < COUNT {
        ready.wait().await?;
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
    let watch = store.watch("numbers", Some(0))?;
    let ready = Event::new(watch.event_fd()?)?;
    let mut next = QueueOffset::ZERO;
    while next.get() < COUNT {
        ready.wait().await?;
        watch.clear_event()?; // before reading, so that no message is missed
        for message in store.messages("numbers", 0, next) {
            let message = message?;
            println!("{}", String::from_utf8_lossy(message.body()));
            next = message.queue_offset() + 1;
        }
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
    // Calls that wait for the disk belong in another thread.
    Ok(spawn_blocking(move || queue.close().and(store.close())).await??)
}
