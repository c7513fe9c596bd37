//! Queue offsets are never reused, whatever happened to the messages that had them.

use std::path::Path;
use std::sync::Arc;

use spanlog::config::OnDamage;
use spanlog::internal::Limits;
use spanlog::internal::OffsetTable;
use spanlog::internal::disk::{Disk, MemDisk};
use spanlog::repair::{RepairPlan, StoreCopy, Verification};
use spanlog::{ErrorKind, Message, QueueOffset, Store};
use spanlog_tests::fault_disk::Conditions;
use spanlog_tests::machine::Machine;
use spanlog_tests::small_store::{
    QUEUES, ROOT, TOPIC, append, bare_options, files, fixed_clock, open, options, survivors,
    try_append,
};

const DIRS: [&str; 3] = ["/d0", "/d1", "/d2"];
const TABLE: &str = "/store/.spanlog/queues";
const FLOORS: &str = "/store/.spanlog/floors";
const QUEUE_FILES: &str = "/store/consumequeue";

fn write(disk: &Arc<MemDisk>, numbers: std::ops::Range<u32>) {
    let store = open(disk, options()).unwrap();
    append(&store, numbers);
    store.close().unwrap();
}

/// Returns a store that had `total` messages, and whose log is a copy with only `kept` of them.
fn with_older_log(kept: u32, total: u32) -> Arc<MemDisk> {
    let disk = Arc::new(MemDisk::new());
    write(&disk, 0..kept);
    let old = disk.kill();
    write(&disk, kept..total);
    for (path, _) in DIRS.iter().flat_map(|dir| files(&*disk, Path::new(dir))) {
        match old.read(&path).unwrap() {
            Some(bytes) => disk.write(&path, &bytes),
            None => disk.remove(&path).unwrap(),
        }
    }
    disk
}

fn verify(disk: &Arc<MemDisk>) -> Verification {
    let mut verification =
        Verification::on(Arc::clone(disk) as _, fixed_clock(), ROOT, &bare_options()).unwrap();
    verification.run().unwrap();
    verification
}

#[track_caller]
fn assert_sound(disk: &Arc<MemDisk>) {
    let verification = verify(disk);
    assert!(verification.is_sound(), "{:?}", verification.findings());
}

#[track_caller]
fn repair(disk: &Arc<MemDisk>) {
    RepairPlan::of(&verify(disk)).unwrap().apply().unwrap();
    assert_sound(disk);
}

fn without(disk: &MemDisk, paths: &[&str]) -> Arc<MemDisk> {
    let copy = disk.kill();
    paths.iter().for_each(|path| copy.lose(Path::new(path)));
    Arc::new(copy)
}

/// Checks that each queue continues after `total` messages.
#[track_caller]
fn assert_continues(store: &Store, total: u32) {
    for number in total..total + QUEUES {
        let offset = try_append(store, number).unwrap().queue_offset;
        assert_eq!(offset.get(), u64::from(number / QUEUES));
    }
    store.wait_indexed().unwrap();
    let found = survivors(store);
    assert!(found.errors.is_empty(), "{found:?}");
    assert!(found.numbers.ends_with(&[total, total + 1, total + 2]), "{found:?}");
}

/// Checks this after a reopen, with and without the files that can be rebuilt.
#[track_caller]
fn assert_store_continues(disk: &Arc<MemDisk>, total: u32) {
    open(disk, bare_options()).unwrap().close().unwrap();
    for lost in [&[][..], &[TABLE], &[QUEUE_FILES], &[TABLE, QUEUE_FILES]] {
        println!("without {lost:?}");
        let disk = without(disk, lost);
        let store = open(&disk, bare_options()).unwrap();
        assert_continues(&store, total);
        store.close().unwrap();
        assert_sound(&disk);
    }
}

#[test]
fn offsets_survive_the_repair_of_an_older_log() {
    // The lost messages end in the same segment or in a later one. A queue may lose all of them.
    for (kept, total) in [(6, 12), (6, 90), (1, 12), (1, 90), (30, 90)] {
        for lost in [&[][..], &[TABLE], &[QUEUE_FILES]] {
            println!("{kept} of {total} messages, without {lost:?}");
            let disk = without(&with_older_log(kept, total), lost);
            repair(&disk);
            if lost.is_empty() {
                let losses = open(&disk, bare_options().read_only(true)).unwrap().losses().unwrap();
                let messages: u64 = losses.iter().map(|loss| loss.messages).sum();
                assert_eq!(messages, u64::from(total - kept), "{losses:?}");
            }
            assert_store_continues(&disk, total);
        }
    }
}

/// The queues keep their entries of the lost messages, so they look complete until a rebuild.
#[test]
fn offsets_survive_the_loss_of_whole_segments_at_the_end() {
    let disk = Arc::new(MemDisk::new());
    write(&disk, 0..90);
    let segments = open(&disk, bare_options().read_only(true)).unwrap().segments().unwrap();
    segments[segments.len() - 2..].iter().for_each(|last| disk.remove(&last.path).unwrap());
    repair(&disk);
    assert_store_continues(&disk, 90);
}

#[test]
fn offsets_survive_skipping_corrupt_records() {
    let disk = with_older_log(6, 12);
    for _ in 0..2 {
        open(&disk, bare_options().on_damage(OnDamage::Skip)).unwrap().close().unwrap();
    }
    assert_continues(&open(&disk, bare_options().on_damage(OnDamage::Skip)).unwrap(), 12);
}

#[test]
fn offsets_survive_a_rebuild_while_a_directory_is_offline() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    append(&store, 0..30);
    let middle = store.segments().unwrap().pop().unwrap().path;
    while store.segments().unwrap().pop().unwrap().path == middle {
        store.append(&Message::new("other", 0, &[0; 500])).unwrap();
    }
    store.close().unwrap();
    let disk = without(&disk, &[TABLE, middle.parent().unwrap().to_str().unwrap()]);
    let offline = || open(&disk, bare_options().allow_offline(true)).unwrap();
    offline().close().unwrap();
    // Without the table, nothing shows that the files of the queues are complete.
    let store = offline();
    assert_eq!(try_append(&store, 30).unwrap_err().kind(), ErrorKind::Offline);
    store.remove_directory(middle.parent().unwrap()).unwrap();
    assert_continues(&store, 30);
}

/// Returns a store whose 30 messages of [`TOPIC`] have all been deleted with their segments.
fn expired(deletes_topic: bool) -> Arc<MemDisk> {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    append(&store, 0..30);
    if deletes_topic {
        store.delete_topic(TOPIC, false).unwrap();
    }
    for _ in 0..3 {
        store.append(&Message::new("other", 0, &[0; 3000])).unwrap();
    }
    store.trim(store.watermarks().unwrap().appended).unwrap();
    store.close().unwrap();
    disk
}

#[test]
fn offsets_of_expired_and_deleted_messages_survive_a_rebuild() {
    assert_store_continues(&expired(false), 30);
    assert_store_continues(&without(&expired(true), &[TABLE, QUEUE_FILES, FLOORS]), 30);
}

#[test]
fn a_copy_keeps_the_offsets_of_lost_messages() {
    let disk = with_older_log(6, 90);
    repair(&disk);
    let source = open(&disk, bare_options().read_only(true)).unwrap();
    let copied = Arc::new(MemDisk::new());
    let target = open(&copied, options()).unwrap();
    let mut copy = StoreCopy::new(&source, &target).unwrap();
    while copy.step().unwrap().is_some() {}
    target.close().unwrap();
    assert_store_continues(&copied, 90);
}

#[test]
fn a_copy_does_not_reserve_the_offsets_of_later_messages() {
    let source = open(&Arc::new(MemDisk::new()), options()).unwrap();
    let target = open(&Arc::new(MemDisk::new()), options()).unwrap();
    append(&source, 0..6);
    for later in [6..12, 12..12] {
        let mut copy = StoreCopy::new(&source, &target).unwrap();
        append(&source, later);
        source.wait_indexed().unwrap();
        while copy.step().unwrap().is_some() {}
        assert_eq!(copy.records(), 6);
    }
}

/// A broker takes the next offset from the last index entry.
#[test]
fn consume_queues_show_a_broker_the_reserved_offsets() {
    let repaired = |kept, total| {
        let disk = with_older_log(kept, total);
        repair(&disk);
        (disk, total)
    };
    let rebuilt = (without(&expired(false), &[QUEUE_FILES]), 30);
    for (disk, total) in [repaired(1, 12), repaired(6, 90), rebuilt] {
        let store = open(&disk, bare_options()).unwrap();
        store.hand_over().unwrap();
        store.close().unwrap();
        assert_sound(&disk);
        assert_store_continues(&without(&disk, &[TABLE, FLOORS]), total);
    }
}

#[test]
fn a_message_after_a_million_lost_ones_survives_a_kill() {
    let disk = Arc::new(MemDisk::new());
    let open = |disk: &Arc<MemDisk>| open(disk, options().queue_file_size(6_000_000));
    let store = open(&disk).unwrap();
    append(&store, 0..1);
    store.close().unwrap();
    // The offset table shows the messages: appending them would take too long.
    let next = 1_050_000_u64;
    let bytes = disk.read(Path::new(TABLE)).unwrap().unwrap();
    let mut table = OffsetTable::decode(&bytes).unwrap();
    table.queues.get_mut(&(TOPIC.to_owned(), 0)).unwrap().max = QueueOffset::new(next);
    disk.write(Path::new(TABLE), &table.encode());
    open(&disk).unwrap().close().unwrap();
    let store = open(&disk).unwrap();
    assert_eq!(try_append(&store, 0).unwrap().queue_offset.get(), next);
    let recovered = open(&Arc::new(disk.kill())).unwrap();
    assert_eq!(recovered.bounds(TOPIC, 0).unwrap().unwrap().max.get(), next + 1);
}

/// Regression test: the next entry got a new file, and left a hole after the old ones.
#[test]
fn an_emptied_queue_continues_after_reserved_offsets_without_a_hole() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    let quiet = Message::new("quiet", 0, b"rare");
    store.append(&quiet).unwrap();
    append(&store, 0..25);
    // More than a queue file has room for.
    let positions: Vec<_> = (0..45).map(|_| store.append(&quiet).unwrap().position).collect();
    append(&store, 25..60);
    let segments = store.segments().unwrap();
    store.close().unwrap();
    for position in positions {
        let segment = segments.iter().rfind(|segment| segment.base <= position).unwrap();
        disk.flip(&segment.path, position - segment.base + 90, 1).unwrap();
    }
    repair(&disk);
    let store = open(&disk, options()).unwrap();
    store.trim(segments[1].base).unwrap();
    store.close().unwrap();
    let store = open(&disk, options()).unwrap();
    assert_eq!(store.append(&quiet).unwrap().queue_offset.get(), 46);
    store.close().unwrap();
    assert_sound(&disk);
}

/// Regression test: the entries were written but not visible, so the queue seemed empty, and began
/// again when the failed step was repeated.
#[test]
fn indexing_that_fails_again_and_again_reuses_no_offset() {
    let limits = Limits { pending_records: 0, pending_bytes: 0, ..Limits::DEFAULT };
    let machine = Machine::with_limits(limits);
    let store = machine.open(options());
    let quiet = Message::new("quiet", 0, b"rare");
    store.append(&quiet).unwrap();
    append(&store, 0..25);
    store.wait_indexed().unwrap();
    store.append_many(&[quiet.clone(), quiet.clone()]).unwrap();
    append(&store, 25..80);
    store.flush().unwrap();
    let segments = store.segments().unwrap();
    let bad_sector = Some((segments[2].path.clone(), 0));
    machine.disk.set_conditions(Conditions { bad_sector, ..Conditions::default() });
    store.wait_indexed().unwrap_err();
    store.trim(segments[1].base).ok();
    assert_eq!(store.watermarks().unwrap().start, segments[1].base);
    store.wait_indexed().unwrap_err();
    assert_eq!(store.append(&quiet).unwrap().queue_offset.get(), 3);
}

/// Regression test: if the offset table was at the start of the log, a rebuild seemed to have used
/// it, and the bounds of a queue without messages and files returned to 0.
#[test]
fn a_rebuild_from_the_position_of_the_table_keeps_the_bounds() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    append(&store, 0..2 * QUEUES);
    store.drain(DIRS[0]).unwrap();
    store.trim(store.watermarks().unwrap().appended).unwrap();
    let watermarks = store.watermarks().unwrap();
    assert_eq!(watermarks.start, watermarks.appended);
    let disk = Arc::new(disk.kill());
    disk.lose(Path::new(QUEUE_FILES));
    let store = open(&disk, bare_options()).unwrap();
    assert_eq!(store.bounds(TOPIC, 0).unwrap().unwrap().max.get(), 2);
}
