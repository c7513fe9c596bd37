//! Trimming the log, deleting topics, and their names.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use spanlog::config::OnDamage;
use spanlog::embedding::Task;
use spanlog::internal::disk::Disk;
use spanlog::jobs::Seek;
use spanlog::read::{Boundary, KeyQuery};
use spanlog::record::{escape_topic, offset_id, unescape_topic};
use spanlog::repair::{FindingKind, StoreCopy};
use spanlog::{CursorOptions, ErrorKind, Message, Position, Store};
use spanlog_tests::small_store::{
    TOPIC, append, check, cleaning_all_day, files, open, options, try_append,
};

use super::{close_and_verify, filled, verified};

const FILE: &str = "/store/.spanlog/deleted";

#[test]
fn trim_keeps_held_segments_and_the_last_one() {
    let (_, store) = filled(60);
    let holding = CursorOptions::new().hold_bytes(1 << 30);
    let cursor = store.cursor(TOPIC, "a", holding).unwrap();
    let end = store.watermarks().unwrap().appended;
    assert_eq!(store.trim(end).unwrap(), Position::ZERO);
    cursor.seek(Seek::End).unwrap();
    assert_eq!(store.trim(end).unwrap().get(), end.get() / 4096 * 4096);
}

#[test]
fn trim_deletes_nothing_after_its_position_during_a_round_of_cleaning() {
    let (disk, _) = filled(90);
    let store = open(&disk, cleaning_all_day(options().retention(Duration::ZERO))).unwrap();
    store.run(Task::Clean).unwrap();
    assert_eq!(store.trim(Position::new(3 * 4096)).unwrap().get(), 3 * 4096);
    for _ in 0..10 {
        store.run(Task::Clean).unwrap();
    }
    assert_eq!(store.segments().unwrap().len(), 1);
    close_and_verify(&store, &disk);
}

#[test]
fn trim_moves_a_parked_message_or_stops_before_it() {
    for is_corrupt in [false, true] {
        let (disk, store) = filled(60);
        let message = Message::new("later", 0, b"tea").delay(Duration::from_secs(60));
        let at = store.append(&message).unwrap().position.get();
        append(&store, 60..120);
        if is_corrupt {
            disk.flip(&store.segments().unwrap()[at as usize / 4096].path, at % 4096 + 88, 1)
                .unwrap();
        }
        let end = store.watermarks().unwrap().appended;
        let kept = if is_corrupt { at } else { end.get() };
        assert_eq!(store.trim(end).unwrap().get(), kept / 4096 * 4096);
        assert!(is_corrupt || store.delayed(None, 9).unwrap().len() == 1);
    }
}

#[test]
fn a_topic_stays_deleted_when_its_queues_are_rebuilt() {
    for end in [90, 91, 120] {
        let (disk, store) = filled(90);
        store.delete_topic(TOPIC, false).unwrap();
        append(&store, 90..end);
        store.trim(Position::new(4096)).unwrap();
        check(&store, 90..end);
        let before = store.queues().unwrap();
        assert_eq!(before.len(), (end as usize - 90).min(3));
        close_and_verify(&store, &disk);
        for (path, _) in files(&*disk, Path::new("/store/consumequeue")) {
            disk.remove(&path).unwrap();
        }
        disk.remove(Path::new("/store/.spanlog/queues")).unwrap();
        for read_only in [true, false] {
            let store = open(&disk, options().read_only(read_only)).unwrap();
            check(&store, 90..end);
            assert_eq!(store.queues().unwrap(), before);
        }
    }
}

#[test]
fn offsets_continue_after_the_records_of_a_deleted_topic_are_gone() {
    let (disk, store) = filled(30);
    store.delete_topic(TOPIC, false).unwrap();
    store.trim(store.append(&Message::new("other", 0, &[0; 3700])).unwrap().position).unwrap();
    let store = open(&Arc::new(disk.crash(&mut || false)), options()).unwrap();
    assert_eq!(store.queues().unwrap().len(), 1);
    assert_eq!(try_append(&store, 30).unwrap().queue_offset.get(), 10);
}

#[test]
fn lookups_do_not_find_deleted_messages() {
    let (disk, store) = filled(0);
    let message = Message::new(TOPIC, 0, b"tea").keys(&["key"]);
    store.append(&message).unwrap();
    store.wait_indexed().and_then(|()| store.wait_keys_indexed()).unwrap();
    let follower = open(&disk, options().read_only(true)).unwrap();
    let id = offset_id(store.options().store_host, 0);
    assert_eq!(follower.find_by_id(TOPIC, &id).unwrap().len(), 1);
    store.delete_topic(TOPIC, false).unwrap();
    assert!(follower.refresh().unwrap() && !follower.refresh().unwrap());
    store.append(&message).unwrap();
    follower.refresh().unwrap();
    for store in [&store, &follower] {
        assert_eq!(store.query(TOPIC, "key", &KeyQuery::new()).unwrap().len(), 1);
        assert!(store.find_by_id(TOPIC, &id).unwrap().is_empty());
        assert_eq!(store.offset_at(TOPIC, 0, 0, Boundary::Lower).unwrap().get(), 1);
    }
}

#[test]
fn a_follower_never_shows_messages_that_were_deleted_before_it_saw_them() {
    let (disk, store) = filled(1);
    let follower = open(&disk, options().read_only(true)).unwrap();
    append(&store, 1..30);
    store.delete_topic(TOPIC, false).unwrap();
    append(&store, 30..40);
    follower.refresh().unwrap();
    check(&follower, 30..40);
}

#[test]
fn messages_after_a_truncation_do_not_count_as_deleted() {
    let (disk, store) = filled(30);
    store.delete_topic(TOPIC, false).unwrap();
    let (shorter, _) = filled(6);
    shorter.write(Path::new(FILE), &disk.read(Path::new(FILE)).unwrap().unwrap());
    append(&open(&shorter, options()).unwrap(), 6..12);
    check(&open(&shorter, options()).unwrap(), 6..12);
}

#[test]
fn a_corrupt_list_of_deleted_topics_is_reported() {
    let (disk, store) = filled(6);
    store.delete_topic(TOPIC, false).unwrap();
    drop(store);
    disk.flip(Path::new(FILE), 20, 1).unwrap();
    let error = open(&disk, options()).unwrap_err();
    assert_eq!((error.kind(), error.path()), (ErrorKind::Corrupt, Some(Path::new(FILE))));
    assert!(verified(&disk).findings().iter().any(|found| found.kind == FindingKind::Deletions));
    let store = open(&disk, options().on_damage(OnDamage::Skip)).unwrap();
    assert_eq!(store.queues().unwrap(), [], "the journal has the list too");
    close_and_verify(&store, &disk);
}

#[test]
fn repeated_copies_have_the_state_and_the_deletions() {
    let (_, source) = filled(30);
    let (disk, target) = filled(0);
    let copy = |target: &Store| {
        let mut copy = StoreCopy::new(&source, target).unwrap();
        while copy.step().unwrap().is_some() {}
        assert_eq!(
            target.scan_state("", None, 9).unwrap(),
            source.scan_state("", None, 9).unwrap()
        );
        copy.records()
    };
    source.set_state("old", Some(b"1")).unwrap();
    assert_eq!(copy(&target), 30);
    append(&source, 30..40);
    source.delete_topic(TOPIC, false).unwrap();
    source.set_state("old", None).and_then(|()| source.set_state("new", Some(b"2"))).unwrap();
    // Each append after a change adds a record of the journal.
    assert_eq!((copy(&target), copy(&target)), (11, 0));
    append(&source, 40..50);
    assert_eq!(copy(&target), 11);
    close_and_verify(&target, &disk);
    check(&open(&disk, options()).unwrap(), 40..50);
}

#[test]
fn the_escape_is_reversible_and_has_one_topic_for_each_name() {
    let mut random = fastrand::Rng::with_seed(1);
    let letters: Vec<_> = "%2EFe./|_-\0\u{e4}".chars().collect();
    for _ in 0..5000 {
        let name: String = (0..random.u8(1..6)).filter_map(|_| random.choice(&letters)).collect();
        assert_eq!(unescape_topic(&escape_topic(&name).unwrap()).unwrap(), name);
        if let Ok(original) = unescape_topic(&name) {
            assert_eq!(escape_topic(&original).unwrap(), name);
        }
    }
    assert_eq!(escape_topic(&"/".repeat(85)).unwrap().len(), 255);
    assert_eq!(escape_topic(&"/".repeat(86)).unwrap_err().limit(), Some(255));
}
