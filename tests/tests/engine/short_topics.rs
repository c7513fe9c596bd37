//! Short-lived topics give back their files, and deleted ones their names too.

use std::path::Path;
use std::sync::Arc;

use spanlog::internal::Limits;
use spanlog::internal::disk::{Disk, MemDisk};
use spanlog::{CursorOptions, Message, Options, QueueOffset, ReadLimits, Store};
use spanlog_tests::small_store::{ROOT, bare_options, open};

const LIMITS: Limits =
    Limits { journal_half_bytes: 16_384, expired_queues: 4, deleted_queues: 4, ..Limits::DEFAULT };

fn new_disk() -> Arc<MemDisk> {
    Arc::new(MemDisk::with_limits(LIMITS))
}

fn put(store: &Store, topic: &str) -> u64 {
    store.append(&Message::new(topic, 0, b"reply")).unwrap().queue_offset.get()
}

fn count_from(store: &Store, topic: &str, offset: u64) -> usize {
    store.read(topic, 0, QueueOffset::new(offset), ReadLimits::new()).unwrap().len()
}

/// Deletes all records so far.
fn pass_log(store: &Store) {
    let filler = Message::new("filler", 0, &[0; 3000]);
    store.append(&filler).unwrap();
    store.trim(store.append(&filler).unwrap().position).unwrap();
}

fn folders(disk: &MemDisk) -> Vec<String> {
    let entries = disk.list(&Path::new(ROOT).join("consumequeue")).unwrap();
    let mut names: Vec<_> = entries.into_iter().map(|entry| entry.name).collect();
    names.retain(|name| name.starts_with("reply"));
    names
}

#[test]
fn a_deleted_topic_leaves_no_files_and_keeps_its_offset() {
    let disk = new_disk();
    let store = open(&disk, bare_options()).unwrap();
    for _ in 0..50 {
        put(&store, "reply");
    }
    store.delete_topic("reply", false).unwrap();
    pass_log(&store);
    assert_eq!(folders(&disk), [""; 0]);
    for disk in [disk.kill(), disk.crash(&mut || false)] {
        let store = open(&Arc::new(disk), bare_options()).unwrap();
        assert!(!store.recovery().rebuilt_queues);
        assert_eq!(put(&store, "reply"), 50);
    }
    assert_eq!(put(&store, "reply"), 50);
    store.close().unwrap();
    assert_eq!(count_from(&open(&disk, bare_options()).unwrap(), "reply", 50), 1);
}

#[test]
fn many_expired_topics_lose_their_files_but_never_their_offsets() {
    for (count, kept) in [(2, 2), (10, 0)] {
        let disk = new_disk();
        let store = open(&disk, bare_options()).unwrap();
        for number in 0..count {
            put(&store, &format!("reply{number}"));
        }
        pass_log(&store);
        store.delete_topic("other", false).unwrap();
        store.close().unwrap();
        assert_eq!(folders(&disk).len(), kept);
        assert_eq!(put(&open(&disk, bare_options()).unwrap(), "reply1"), 1);
    }
}

/// Their messages are so short that all of them fit into the last segment, which is never deleted.
#[test]
fn the_files_of_short_topics_do_not_fill_a_capacity() {
    let options = Options::new().capacity(4 << 20).key_index(false).background(false);
    for topics_per_opening in [400, 50] {
        let disk = new_disk();
        for opening in 0..400 / topics_per_opening {
            let store = open(&disk, options.clone()).unwrap();
            for number in 0..topics_per_opening {
                let topic = format!("reply{opening}-{number}");
                assert_eq!(put(&store, &topic), 0);
                assert_eq!(count_from(&store, &topic, 0), 1);
            }
        }
        assert!(folders(&disk).len() < 300);
    }
}
