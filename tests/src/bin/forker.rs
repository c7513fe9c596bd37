//! A process that forks repeatedly while its store is open. Each child opens its own store. Prints
//! how many children succeeded before the first failure.

use std::path::Path;

use spanlog::{Message, Options, Result, Store};
use spanlog_tests::fork::succeeds_in_child;

fn main() -> Result<()> {
    let mut args = std::env::args().skip(1);
    let dir = args.next().expect("missing argument: DIR");
    let children: u32 =
        args.next().and_then(|count| count.parse().ok()).expect("invalid argument: CHILDREN");
    let dir = Path::new(&dir);
    let store = open(&dir.join("parent"))?;
    let mut ended = 0;
    for number in 0..children {
        append(&store, 20)?;
        if !succeeds_in_child(|| use_store(&dir.join(format!("child{number}"))).is_ok()) {
            break;
        }
        ended += 1;
    }
    println!("{ended}");
    store.close()
}

fn open(root: &Path) -> Result<Store> {
    Store::open(root, Options::new().segment_size(1 << 16))
}

fn append(store: &Store, count: u32) -> Result<()> {
    (0..count).try_for_each(|_| store.append(&Message::new("orders", 0, b"tea")).map(drop))
}

/// Uses a new store from open to close.
fn use_store(root: &Path) -> Result<()> {
    let store = open(root)?;
    append(&store, 50)?;
    store.wait_indexed()?;
    store.close()
}
