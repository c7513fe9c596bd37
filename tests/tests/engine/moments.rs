//! Every crash image, backup and follower is one moment of the whole store: its messages, cursors,
//! state and deleted topics.

use std::path::Path;
use std::sync::Arc;

use fastrand::Rng;
use spanlog::internal::disk::{Disk, MemDisk};
use spanlog::jobs::Seek;
use spanlog::repair::StoreCopy;
use spanlog::{
    CursorOptions, Durability, ErrorKind, Message, Options, Position, QueueOffset, Store,
};
use spanlog_tests::small_store::{TOPIC, bare_options, open};

const JOURNAL: &str = "/store/.spanlog/journal";

/// All that the steps of a [`History`] change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Moment {
    orders: u64,
    /// The messages of a topic that is deleted now and then.
    drafts: (u64, u64),
    acknowledged: Vec<u64>,
    /// The first byte and the length of each value.
    state: [Option<(u8, usize)>; 3],
}

impl Moment {
    pub fn of(store: &Store) -> Self {
        let bounds = |topic| store.bounds(topic, 0).unwrap().unwrap_or_default();
        let cursors = store.cursors().unwrap();
        let queues = cursors.iter().flat_map(|cursor| &cursor.queues);
        Self {
            orders: bounds(TOPIC).max.get(),
            drafts: (bounds("drafts").min.get(), bounds("drafts").max.get()),
            acknowledged: queues.map(|queue| queue.acknowledged.get()).collect(),
            state: ["0", "1", "2"]
                .map(|key| store.state(key).unwrap().map(|value| (value[0], value.len()))),
        }
    }
}

/// Changes a store at random, and remembers each moment since the last durable one.
pub struct History {
    rng: Rng,
    moments: Vec<Moment>,
}

impl History {
    pub fn new(store: &Store, seed: u64) -> Self {
        store.append(&Message::new(TOPIC, 0, b"first")).unwrap();
        drop(store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap());
        store.flush().unwrap();
        Self { rng: Rng::with_seed(seed), moments: vec![Moment::of(store)] }
    }

    pub fn step(&mut self, store: &Store) {
        // Some values need several records, and fill a half of the journal soon.
        let value = vec![self.rng.u8(..); if self.rng.u8(..8) == 0 { 9000 } else { 20 }];
        let key = self.rng.u8(..3).to_string();
        let end = store.bounds(TOPIC, 0).unwrap().unwrap().max;
        let choice = self.rng.u8(..40);
        // A deletion that changes nothing has nothing to flush.
        let has_drafts = store.bounds("drafts", 0).unwrap().is_some_and(|all| all.min < all.max);
        match choice {
            0 => store.flush().unwrap(),
            1 => drop(store.append_durable(&Message::new(TOPIC, 0, b"durable")).unwrap()),
            2 => store.delete_topic("drafts", false).unwrap(),
            3 => store.reset_cursor(TOPIC, "workers", Seek::End).unwrap(),
            4..8 => store.set_state(&key, None).unwrap(),
            8..20 => store.set_state(&key, Some(&value)).unwrap(),
            20..24 => drop(store.append(&Message::new("drafts", 0, b"draft")).unwrap()),
            _ => drop(store.append(&Message::new(TOPIC, 0, &end.get().to_be_bytes())).unwrap()),
        }
        if choice <= 3 && (choice != 2 || has_drafts) {
            self.moments.clear();
        }
        self.moments.push(Moment::of(store));
    }

    #[track_caller]
    pub fn check(&self, copy: &Store) {
        let moment = Moment::of(copy);
        assert!(self.moments.contains(&moment), "{moment:?} is none of {:?}", self.moments);
    }
}

fn copy(source: &Store, target: &Store, mut meanwhile: impl FnMut()) {
    let mut copy = StoreCopy::new(source, target).unwrap();
    meanwhile();
    while copy.step().unwrap().is_some() {}
}

fn new_store(options: Options) -> (Arc<MemDisk>, Store) {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options).unwrap();
    (disk, store)
}

#[test]
fn every_crash_image_is_one_moment() {
    for seed in 0..12 {
        let options = bare_options().key_index(false).segment_size(16 << 10);
        let options = if seed % 4 == 3 { options.durability(Durability::Group) } else { options };
        let (mut disk, mut store) = new_store(options.clone());
        let mut history = History::new(&store, seed);
        let mut rng = Rng::with_seed(seed);
        for _ in 0..12 {
            (0..rng.u8(..25)).for_each(|_| history.step(&store));
            if rng.bool() {
                disk = Arc::new(disk.crash(&mut || rng.u8(..8) > 0));
            } else {
                disk = Arc::new(disk.kill());
                history.moments.drain(..history.moments.len() - 1);
            }
            let seen = Moment::of(&open(&disk, options.clone().read_only(true)).unwrap());
            store = open(&disk, options.clone()).unwrap();
            history.check(&store);
            assert_eq!(seen, Moment::of(&store), "seed {seed}: a reader sees what recovery finds");
            store.flush().unwrap();
            history.moments = vec![seen];
        }
    }
}

#[test]
fn every_backup_is_one_moment() {
    for seed in 0..6 {
        let (disk, store) = new_store(bare_options());
        let (backup, _) = new_store(bare_options());
        let mut history = History::new(&store, seed);
        for round in 0..8 {
            let reader = open(&disk, bare_options().read_only(true)).unwrap();
            let mut moments = vec![Moment::of(&store)];
            let mut change = || {
                for _ in 0..10 {
                    history.step(&store);
                    moments.push(Moment::of(&store));
                }
            };
            change();
            let target = open(&backup, bare_options().deliver(false)).unwrap();
            copy(if round % 2 == 0 { &reader } else { &store }, &target, change);
            let copied = Moment::of(&target);
            assert!(moments.contains(&copied), "seed {seed}: {copied:?} is none of {moments:?}");
        }
    }
}

#[test]
fn a_copy_replaces_only_the_state_of_its_own_backup() {
    let [(_, store), (_, other), (_, backup)] = [(); 3].map(|()| new_store(bare_options()));
    store.append(&Message::new(TOPIC, 0, b"of the store")).unwrap();
    copy(&store, &backup, || ());
    store.set_state("0", Some(b"newer")).unwrap();
    assert_eq!(StoreCopy::new(&backup, &store).unwrap_err().kind(), ErrorKind::Invalid);
    for _ in 0..40 {
        other.append(&Message::new(TOPIC, 0, &[0; 200])).unwrap();
    }
    other.trim(other.watermarks().unwrap().appended).unwrap();
    assert_eq!(StoreCopy::new(&other, &backup).unwrap_err().kind(), ErrorKind::Invalid);
    copy(&store, &backup, || ());
    assert_eq!(backup.state("0").unwrap().unwrap(), b"newer");
}

#[test]
fn retention_loses_no_change_that_only_the_log_had_durably() {
    let (disk, store) = new_store(bare_options());
    store.set_state("0", Some(b"old")).unwrap();
    store.flush().unwrap();
    store.set_state("0", Some(b"new")).unwrap();
    for _ in 0..40 {
        store.append_durable(&Message::new(TOPIC, 0, &[0; 200])).unwrap();
    }
    assert!(store.trim(store.watermarks().unwrap().appended).unwrap() > Position::ZERO);
    let store = open(&Arc::new(disk.crash(&mut || false)), bare_options()).unwrap();
    assert_eq!(store.state("0").unwrap().unwrap(), b"new");
}

#[test]
fn records_that_come_back_online_do_not_undo_later_changes() {
    let options = || bare_options().directory("/d0").directory("/d1");
    let (disk, store) = new_store(options());
    store.set_state("0", Some(b"old")).unwrap();
    store.append_durable(&Message::new(TOPIC, 0, b"after the change")).unwrap();
    let disk = Arc::new(disk.kill());
    let offline = Arc::new(disk.kill());
    offline.lose(Path::new("/d0"));
    let store = open(&offline, options().allow_offline(true)).unwrap();
    store.set_state("0", Some(b"new")).unwrap();
    store.close().unwrap();
    disk.write(Path::new(JOURNAL), &offline.read(Path::new(JOURNAL)).unwrap().unwrap());
    let store = open(&disk, options()).unwrap();
    assert_eq!(store.state("0").unwrap().unwrap(), b"new");
}

#[test]
fn a_topic_can_be_deleted_without_room_for_a_journal() {
    let (disk, store) = new_store(bare_options());
    store.append(&Message::new(TOPIC, 0, b"draft")).unwrap();
    disk.set_capacity(Path::new("/"), disk.space(Path::new("/")).unwrap().used + (100 << 10));
    store.delete_topic(TOPIC, false).unwrap();
    drop(store);
    assert_eq!(open(&disk, bare_options()).unwrap().queues().unwrap(), []);
}

#[test]
fn a_lost_journal_is_rebuilt_from_the_log() {
    let (disk, store) = new_store(bare_options());
    let mut history = History::new(&store, 1);
    (0..60).for_each(|_| history.step(&store));
    store.append(&Message::new(TOPIC, 0, b"last")).unwrap();
    let moment = Moment::of(&store);
    drop(store);
    disk.lose(Path::new(JOURNAL));
    assert_eq!(Moment::of(&open(&disk, bare_options()).unwrap()), moment);
}

#[test]
fn changes_need_no_room_in_the_log_and_reach_it_before_the_next_message() {
    let (_, store) = new_store(bare_options());
    let end = store.append(&Message::new(TOPIC, 0, b"job")).unwrap().end;
    for number in 0..100 {
        store.set_state("0", Some(&[number])).unwrap();
    }
    store.flush().unwrap();
    assert_eq!(store.watermarks().unwrap().appended, end);
    store.append(&Message::new(TOPIC, 0, b"next")).unwrap();
    let records = store.bounds("rmq_sys_journal", 0).unwrap().unwrap();
    assert_eq!(records.max, QueueOffset::new(1), "changes of one key are merged");
}

#[test]
fn callers_cannot_append_changes() {
    let (_, store) = new_store(bare_options());
    let forged = Message::new("rmq_sys_journal", 0, b"\x03\0\0\xff\xff\xff\xff");
    assert_eq!(store.append(&forged).unwrap_err().kind(), ErrorKind::Invalid);
    assert_eq!(store.prepare(&forged).unwrap_err().kind(), ErrorKind::Invalid);
}

/// Regression test: the file had only one half, and closing the store did not write the other.
#[test]
fn a_journal_from_before_a_kill_gets_its_second_half() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, bare_options()).unwrap();
    store.set_state("vote", Some(b"1")).unwrap();
    let disk = Arc::new(disk.kill());
    open(&disk, bare_options()).unwrap().close().unwrap();
    disk.flip(Path::new(JOURNAL), 32, 0x10).unwrap();
    let store = open(&disk, bare_options()).unwrap();
    assert_eq!(store.state("vote").unwrap().unwrap(), b"1");
}
