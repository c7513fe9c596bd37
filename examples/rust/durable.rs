//! Two ways to make messages durable: `durable DIRECTORY`.

use spanlog::{Durability, Message, Options, Result, Store};

fn main() -> Result<()> {
    let root = std::env::args().nth(1).unwrap_or_else(|| "durable-store".into());

    // Single messages: the store flushes in the background, but this append waits for the flush.
    let store = Store::open(&root, Options::new())?;
    store.append(&Message::new("audit", 0, b"flushed later"))?;
    let receipt = store.append_durable(&Message::new("audit", 0, b"flushed now"))?;
    assert!(store.watermarks()?.flushed >= receipt.end);
    store.close()?;

    // All messages: appends return after the flush. Concurrent appends share a flush, and a batch
    // needs only one for all of its messages.
    let store = Store::open(&root, Options::new().durability(Durability::Group))?;
    let bodies: Vec<String> = (0..100).map(|number| format!("entry {number}")).collect();
    let batch: Vec<_> = bodies.iter().map(|b| Message::new("audit", 0, b.as_bytes())).collect();
    let receipt = store.append_many(&batch)?;
    println!("messages up to {} are durable", receipt.queue_offset + (batch.len() as u64 - 1));
    store.close()
}
