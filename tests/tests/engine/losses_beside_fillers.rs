//! A loss lists no offsets whose messages the store no longer had.

use std::path::Path;
use std::sync::Arc;

use spanlog::config::DirectoryOptions;
use spanlog::internal::disk::{Disk, MemDisk};
use spanlog::{Options, Store};
use spanlog_tests::known_faults::known_fault;
use spanlog_tests::machine::DIRS;
use spanlog_tests::small_store::{bare_options, forget_end, open, options, try_append};

use crate::known_faults::abandon;
use crate::losses::{back_up, repair};

/// Returns a closed store of 80 messages without the `victim`, which it does not list as lost. Its
/// segments were copied to `/backup`.
fn without_message(victim: u32, options: Options) -> Arc<MemDisk> {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options).unwrap();
    let positions: Vec<_> = (0..80).map(|n| try_append(&store, n).unwrap().position).collect();
    let position = positions[victim as usize];
    let segment = store.segments().unwrap().into_iter().rfind(|one| one.base <= position).unwrap();
    store.close().unwrap();
    disk.flip(&segment.path, position - segment.base + 100, 0x10).unwrap();
    repair(&disk, &bare_options());
    // As if the repair had been interrupted before its last step.
    disk.remove(Path::new("/store/.spanlog/losses")).unwrap();
    let store = open(&disk, bare_options()).unwrap();
    back_up(&disk, &store, "/backup");
    store.close().unwrap();
    disk
}

fn is_restored(store: &Store) -> bool {
    store.restore("/backup").unwrap().missing.is_empty()
}

/// Seed 7.
#[test]
fn a_message_that_a_repair_has_removed_is_not_missing_after_a_restore() {
    for (victim, dir) in [0, 5, 77, 79].into_iter().flat_map(|n| DIRS.map(|dir| (n, dir))) {
        let disk = without_message(victim, options());
        let store = abandon(&disk, Path::new(dir));
        let killed = Arc::new(disk.kill());
        assert!(is_restored(&store), "{victim} {dir}");
        assert!(is_restored(&open(&killed, bare_options()).unwrap()), "{victim} {dir}");
    }
}

#[test]
fn nor_is_it_after_a_restore_in_two_parts() {
    let disk = without_message(40, bare_options().directory(DIRS[0]));
    open(&disk, bare_options()).unwrap().add_directory(&DirectoryOptions::new(DIRS[1])).unwrap();
    let name = "00000000000000000000";
    let first = disk.read(&Path::new("/backup").join(name)).unwrap().unwrap();
    disk.write(&Path::new("/first").join(name), &first);
    let store = abandon(&disk, Path::new(DIRS[0]));
    assert_ne!(store.restore("/first").unwrap().missing, []);
    assert!(is_restored(&store));
}

#[test]
fn an_unused_offset_is_not_missing_although_the_queues_were_rebuilt_without_the_disk() {
    let causes: [fn(&MemDisk); 2] =
        [|disk| disk.lose(Path::new("/store/consumequeue")), forget_end];
    for cause in causes {
        let disk = without_message(77, options());
        let store = open(&disk, bare_options()).unwrap();
        let last = store.segments().unwrap().pop().unwrap().path;
        store.close().unwrap();
        cause(&disk);
        let store = abandon(&disk, last.parent().unwrap());
        known_fault("restore-misses-unused-offsets", is_restored(&store));
    }
}
