//! Appends continue while the whole journal is written, and each crash image is still one moment.

use std::path::Path;
use std::sync::Arc;
use std::thread;

use spanlog::embedding::Task;
use spanlog::internal::disk::{Disk, MemDisk};
use spanlog::state::StateUpdate;
use spanlog::{Message, Options, Store};
use spanlog_tests::fault_disk::{FaultDisk, Operation};
use spanlog_tests::sleeping::spawn_sleeping;
use spanlog_tests::small_store::{ROOT, TOPIC, append, bare_options, check, open};

const LARGE_BYTES: usize = 400_000;

fn options() -> Options {
    bare_options().segment_size(4 << 20)
}

fn journal(mem: &MemDisk) -> Vec<u8> {
    mem.read(&Path::new(ROOT).join(".spanlog/journal")).unwrap().unwrap()
}

/// Sets two entries together.
fn set_version(store: &Store, version: u8) {
    let large = vec![version; LARGE_BYTES];
    let small = [version];
    let update = StateUpdate::new().set("large", Some(&large)).set("small", Some(&small));
    store.update_state(&update).unwrap();
}

/// Returns the version that an opening finds, and checks that both entries have it.
fn recovered_version(image: MemDisk, messages: u32) -> u8 {
    let store = open(&Arc::new(image), options()).unwrap();
    check(&store, 0..messages);
    let version = store.state("small").unwrap().unwrap()[0];
    assert!(store.state("large").unwrap().unwrap() == vec![version; LARGE_BYTES]);
    version
}

/// Pauses the first write of `rewrite`, and returns true if `call` returns meanwhile.
pub fn returns_beside(
    disk: &FaultDisk,
    rewrite: impl FnOnce() + Send,
    call: impl FnOnce() + Send,
) -> bool {
    let barrier = disk.pause(Operation::WriteAt);
    thread::scope(|scope| {
        scope.spawn(rewrite);
        barrier.wait();
        let has_returned = spawn_sleeping(scope, call).is_finished();
        barrier.wait();
        has_returned
    })
}

/// The third version does not fit into the first half. The append copies an older value of one
/// of its entries to the log, which recovery must not apply to it.
#[test]
fn an_append_does_not_wait_for_a_new_half() {
    let mem = Arc::new(MemDisk::new());
    let disk = Arc::new(FaultDisk::new(mem.clone()));
    let store = open(&disk, options()).unwrap();
    store.set_state("small", Some(&[0])).unwrap();
    set_version(&store, 1);
    set_version(&store, 2);
    append(&store, 0..1);
    store.set_state("small", Some(&[2])).unwrap();
    let before = journal(&mem);
    let mut image = None;
    let call = || {
        append(&store, 1..2);
        assert_eq!(store.state("small").unwrap().unwrap(), [2]);
        image = Some(mem.kill());
    };
    assert!(returns_beside(&disk, || set_version(&store, 3), call));
    let half = before.len() / 2;
    assert!(journal(&mem)[half..] != before[half..], "the second half was not written");
    assert_eq!(recovered_version(image.unwrap(), 2), 2);
    assert_eq!(recovered_version(mem.kill(), 2), 3);
    store.flush().unwrap();
    assert_eq!(recovered_version(mem.crash(&mut || false), 2), 3);
}

#[test]
fn an_append_does_not_wait_for_a_shorter_file() {
    let mem = Arc::new(MemDisk::new());
    let disk = Arc::new(FaultDisk::new(mem.clone()));
    let store = open(&disk, options()).unwrap();
    let keys = ["a", "b", "c", "d"];
    for key in keys {
        store.set_state(key, Some(&vec![0; LARGE_BYTES])).unwrap();
    }
    append(&store, 0..1);
    store.run(Task::Flush).unwrap();
    for key in keys {
        store.set_state(key, None).unwrap();
    }
    set_version(&store, 1);
    let before = journal(&mem).len();
    let call = || {
        store.append(&Message::new(TOPIC, 0, b"last").id("order")).unwrap();
    };
    let replace = || {
        store.run(Task::Flush).unwrap();
    };
    assert!(returns_beside(&disk, replace, call));
    assert!(journal(&mem).len() < before, "the file was not replaced");
    let store = open(&Arc::new(mem.kill()), options()).unwrap();
    assert_eq!(store.state("a").unwrap(), None);
    assert_eq!(store.state("small").unwrap().unwrap(), [1]);
    assert_eq!(store.bounds(TOPIC, 0).unwrap().unwrap().max.get(), 2);
}
