//! A truncation takes the losses after the new end of the log off the list.

use std::path::Path;
use std::sync::Arc;

use spanlog::config::{DirectoryOptions, OnDamage, Role};
use spanlog::internal::disk::{Disk, MemDisk};
use spanlog::report::SegmentReport;
use spanlog::{ErrorKind, Message, Position, Store};
use spanlog_tests::fault_disk::{Conditions, FaultDisk};
use spanlog_tests::small_store::{
    ROOT, append, bare_options, forget_end, numbers, open, options, try_append,
};

use crate::active_disk::active_directory;
use crate::known_faults::abandon;
use crate::losses::{back_up, repair, verify};

const LIST: &str = "/store/.spanlog/losses";

/// A closed store of 80 messages.
struct Closed {
    disk: Arc<MemDisk>,
    positions: Vec<Position>,
}

impl Closed {
    fn new() -> Self {
        let disk = Arc::new(MemDisk::new());
        let store = open(&disk, options()).unwrap();
        let positions = (0..80).map(|n| try_append(&store, n).unwrap().position).collect();
        store.close().unwrap();
        Self { disk, positions }
    }

    /// Returns a store that lists message `number` as lost.
    fn with_loss(number: usize) -> Self {
        let closed = Self::new();
        closed.corrupt(number);
        repair(&closed.disk, &bare_options());
        open(&closed.disk, bare_options()).unwrap().close().unwrap();
        closed
    }

    fn corrupt(&self, number: usize) {
        let position = self.positions[number].get();
        let name = format!("{:020}", position / 4096 * 4096);
        let paths = ["/d0", "/d1", "/d2"].map(|dir| Path::new(dir).join(&name));
        assert!(paths.iter().any(|path| self.disk.flip(path, position % 4096 + 100, 0x10).is_ok()));
    }

    /// Opens the store so that its log ends before message `number`.
    fn truncate_at(&self, number: usize) -> Store {
        self.corrupt(number);
        // Otherwise recovery would not read the record.
        self.disk.lose(Path::new("/store/.spanlog/queues"));
        let store = open(&self.disk, bare_options().on_damage(OnDamage::Truncate)).unwrap();
        assert_eq!(store.recovery().end, self.positions[number]);
        store
    }

    /// Checks where the losses begin, also after another topic has taken the free positions, and
    /// after a power failure.
    fn check(&self, store: &Store, expected: &[Position]) {
        assert_eq!(starts(store), expected);
        for _ in 0..80 {
            store.append(&Message::new("other", 0, &[0; 200])).unwrap();
        }
        store.flush().unwrap();
        assert_eq!(starts(store), expected);
        let store = open(&Arc::new(self.disk.kill()), bare_options()).unwrap();
        assert_eq!(starts(&store), expected);
        append(&store, 0..80);
        assert_eq!(starts(&store), expected);
    }
}

fn starts(store: &Store) -> Vec<Position> {
    store.losses().unwrap().iter().map(|loss| loss.positions.start).collect()
}

#[test]
fn only_the_fillers_before_the_end_stay_listed() {
    for is_described in [true, false] {
        let closed = Closed::new();
        closed.corrupt(10);
        closed.corrupt(60);
        repair(&closed.disk, &bare_options());
        if is_described {
            let store = open(&closed.disk, bare_options()).unwrap();
            assert_eq!(starts(&store), [closed.positions[10], closed.positions[60]]);
            store.close().unwrap();
        }
        closed.check(&closed.truncate_at(30), &[closed.positions[10]]);
    }
}

#[test]
fn a_rewind_takes_later_fillers_off_the_list() {
    let closed = Closed::with_loss(60);
    Store::truncate_on(closed.disk.clone(), ROOT, &bare_options(), closed.positions[30]).unwrap();
    closed.check(&open(&closed.disk, bare_options()).unwrap(), &[]);
}

#[test]
fn a_loss_that_reaches_past_the_end_is_shortened() {
    let closed = Closed::new();
    let store = open(&closed.disk, bare_options()).unwrap();
    back_up(&closed.disk, &store, "/backup");
    let position = closed.positions[40];
    let segment = store.segments().unwrap().into_iter().rfind(|one| one.base <= position).unwrap();
    store.close().unwrap();
    let copy = Path::new("/backup").join(segment.path.file_name().unwrap());
    closed.disk.flip(&copy, position - segment.base + 100, 0x10).unwrap();
    // What a restore leaves of a loss begins after the previous message of the queue.
    let store = abandon(&closed.disk, segment.path.parent().unwrap());
    store.restore("/backup").unwrap();
    assert_eq!(starts(&store), [closed.positions[38]]);
    store.close().unwrap();
    let store = closed.truncate_at(39);
    let loss = store.losses().unwrap().remove(0);
    assert_eq!(loss.positions, closed.positions[38]..closed.positions[39]);
    // No new message takes an offset that is still listed.
    assert!(loss.queues[0].offsets.end <= try_append(&store, 40).unwrap().queue_offset);
    closed.check(&store, &[closed.positions[38]]);
}

#[test]
fn a_list_that_is_unreadable_during_a_truncation_does_not_return() {
    let closed = Closed::with_loss(60);
    let disk = Arc::new(FaultDisk::new(closed.disk.clone()));
    disk.fail_reads(Path::new(LIST));
    Store::truncate_on(disk.clone(), ROOT, &bare_options(), closed.positions[30]).unwrap();
    let store = open(&disk, bare_options()).unwrap();
    for _ in 0..80 {
        store.append(&Message::new("other", 0, &[0; 200])).unwrap();
    }
    store.close().unwrap();
    closed.check(&open(&closed.disk, bare_options()).unwrap(), &[]);
}

#[test]
fn nothing_is_appended_after_a_truncation_until_the_list_is_trimmed() {
    let closed = Closed::with_loss(60);
    let disk = Arc::new(FaultDisk::new(closed.disk.clone()));
    // The file cannot be removed either.
    disk.kill_disk(Path::new(LIST));
    let end = closed.positions[30];
    let error = Store::truncate_on(disk.clone(), ROOT, &bare_options(), end).unwrap_err();
    assert_eq!(error.path(), Some(Path::new(LIST)));
    assert_eq!(open(&disk, bare_options()).unwrap_err().path(), Some(Path::new(LIST)));
    disk.set_conditions(Conditions::default());
    closed.check(&open(&disk, bare_options()).unwrap(), &[]);
}

#[test]
fn abandoning_the_end_of_a_truncated_log_takes_later_losses_off_the_list() {
    let closed = Closed::with_loss(79);
    // As if the process had ended between the truncation and the change of the list.
    let list = closed.disk.read(Path::new(LIST)).unwrap().unwrap();
    Store::truncate_on(closed.disk.clone(), ROOT, &bare_options(), closed.positions[5]).unwrap();
    closed.disk.write(Path::new(LIST), &list);
    forget_end(&closed.disk);

    let store = abandon(&closed.disk, Path::new("/d0"));
    assert!(store.watermarks().unwrap().appended < closed.positions[79]);
    closed.check(&store, &[Position::ZERO]);
}

/// Returns a store with `count` messages and a backup. It has abandoned the directory of its last
/// segment, which had only a message of another topic.
fn with_abandoned_end(count: u32) -> Closed {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    let positions = (0..count).map(|n| try_append(&store, n).unwrap().position).collect();
    let last = active_directory(&store);
    while active_directory(&store) == last {
        store.append(&Message::new("other", 0, &[0; 200])).unwrap();
    }
    back_up(&disk, &store, "/backup");
    let active = active_directory(&store);
    store.close().unwrap();
    abandon(&disk, &active).close().unwrap();
    Closed { disk, positions }
}

/// Checks that a store with the messages below 3 takes those from 99 on, and returns it.
fn check_appends(disk: &Arc<MemDisk>) -> Store {
    let store = open(disk, bare_options()).unwrap();
    append(&store, 99..105);
    assert_eq!(numbers(&store, 0).unwrap(), [0, 99, 102]);
    store
}

/// Also checks that a restore puts no old message in the place of a new one.
fn check_continuation(disk: &Arc<MemDisk>) {
    let store = check_appends(disk);
    store.restore("/backup").unwrap();
    let restored = numbers(&store, 0).unwrap();
    assert!(restored.is_sorted() && restored.ends_with(&[99, 102]), "{restored:?}");
    store.close().unwrap();
    verify(disk);
}

#[test]
fn a_log_that_is_truncated_before_an_abandoned_range_accepts_appends() {
    // With more messages, the truncation also deletes a whole segment before that range.
    for (count, is_damaged) in [(10, true), (20, false)] {
        let closed = with_abandoned_end(count);
        if is_damaged {
            closed.corrupt(3);
            closed.disk.lose(Path::new("/store/.spanlog/queues"));
        }
        let truncate = |disk: &Arc<FaultDisk>| {
            if is_damaged {
                return open(disk, bare_options().on_damage(OnDamage::Truncate))?.close();
            }
            Store::truncate_on(disk.clone(), ROOT, &bare_options(), closed.positions[3])
        };
        // The process ends at each change in turn.
        let mut last_changes = None;
        for nth in 1.. {
            let memory = Arc::new(closed.disk.kill());
            let disk = Arc::new(FaultDisk::new(memory.clone()));
            disk.fail_from(nth);
            let outcome = truncate(&disk);
            if disk.fired().is_empty() {
                outcome.unwrap();
                check_continuation(&memory);
                break;
            }
            if last_changes.replace(disk.changes()) != Some(disk.changes()) {
                let memory = Arc::new(memory.kill());
                truncate(&Arc::new(FaultDisk::new(memory.clone()))).unwrap();
                check_continuation(&memory);
            }
        }
    }
}

/// Returns a store whose fourth segment is abandoned. Recovery finds the first one corrupt.
fn with_abandoned_segment() -> (Closed, Vec<SegmentReport>) {
    let closed = Closed::new();
    let store = open(&closed.disk, bare_options()).unwrap();
    back_up(&closed.disk, &store, "/backup");
    let segments = store.segments().unwrap();
    store.close().unwrap();
    closed.disk.remove(&segments[3].path).unwrap();
    repair(&closed.disk, &bare_options());
    closed.corrupt(3);
    closed.disk.lose(Path::new("/store/.spanlog/queues"));
    (closed, segments)
}

#[test]
fn a_log_that_is_truncated_long_before_an_abandoned_segment_opens_again() {
    let (closed, segments) = with_abandoned_segment();
    let store = open(&closed.disk, bare_options().on_damage(OnDamage::Truncate)).unwrap();
    assert_eq!(store.recovery().end, segments[4].base);
    store.close().unwrap();
    check_appends(&closed.disk).close().unwrap();
    verify(&closed.disk);
}

/// Its records would return at the next opening.
#[test]
fn a_log_does_not_continue_after_a_loss_while_a_truncated_segment_cannot_be_removed() {
    let (closed, segments) = with_abandoned_segment();
    // The error names the file at which the truncation has given up.
    check_truncation_needs_removal(&closed, &segments[4].path);
}

#[test]
fn a_backup_is_foreign_once_new_messages_have_the_offsets_of_truncated_ones() {
    let (closed, _) = with_abandoned_segment();
    open(&closed.disk, bare_options().on_damage(OnDamage::Truncate)).unwrap().close().unwrap();
    let store = check_appends(&closed.disk);
    assert_eq!(store.restore("/backup").unwrap_err().kind(), ErrorKind::Foreign);
    assert_eq!(numbers(&store, 0).unwrap(), [0, 99, 102]);
}

#[test]
fn a_log_is_not_truncated_before_a_loss_while_a_segment_has_a_read_only_duplicate() {
    for at in [0, 2] {
        let (closed, segments) = with_abandoned_segment();
        let path = &segments[at].path;
        let bytes = closed.disk.read(path).unwrap().unwrap();
        let duplicate = Path::new("/old").join(path.file_name().unwrap());
        closed.disk.write(&duplicate, &bytes);
        let old = DirectoryOptions::new("/old").role(Role::ReadOnly);
        let options = options().directory(old).adopt(true).on_damage(OnDamage::Truncate);
        let error = open(&closed.disk, options.clone()).unwrap_err();
        assert_eq!(error.path(), Some(&*duplicate), "{error}");
        assert_eq!(closed.disk.read(path).unwrap(), Some(bytes));

        closed.disk.remove(&duplicate).unwrap();
        open(&closed.disk, options).unwrap().close().unwrap();
        check_appends(&closed.disk);
    }
}

/// Checks that the log is only truncated once the `file` of a later segment can be removed.
fn check_truncation_needs_removal(closed: &Closed, file: &Path) {
    let disk = Arc::new(FaultDisk::new(closed.disk.clone()));
    let foreign = file.parent().map(Path::to_owned);
    disk.set_conditions(Conditions { foreign, ..Conditions::default() });
    let options = bare_options().on_damage(OnDamage::Truncate);
    let error = open(&disk, options.clone()).unwrap_err();
    assert_eq!(error.path(), Some(file), "{error}");
    open(&closed.disk, options).unwrap().close().unwrap();
    check_appends(&closed.disk);
}

#[test]
fn a_log_is_not_truncated_before_a_loss_while_the_old_file_of_a_move_stays() {
    let (closed, segments) = with_abandoned_segment();
    // Otherwise the truncation would fail at another file of that directory.
    for later in &segments[4..] {
        let moved = Path::new("/d0").join(later.path.file_name().unwrap());
        let bytes = closed.disk.read(&later.path).unwrap().unwrap();
        closed.disk.remove(&later.path).unwrap();
        closed.disk.write(&moved, &bytes);
    }
    let old = &segments[2].path;
    let moving = Path::new("/d1").join(old.file_name().unwrap()).with_extension("moving");
    closed.disk.write(&moving, &closed.disk.read(old).unwrap().unwrap());
    check_truncation_needs_removal(&closed, old);
}

/// The old file of a failover is complete if only the flush of a finished segment has failed.
#[test]
fn a_log_is_not_truncated_before_a_loss_while_the_old_file_of_a_failover_stays() {
    let memory = Arc::new(MemDisk::new());
    let disk = Arc::new(FaultDisk::new(memory.clone()));
    let store = open(&disk, options().directory("/d3").directory("/d4")).unwrap();
    let positions = (0..60).map(|n| try_append(&store, n).unwrap().position).collect();
    let segments = store.segments().unwrap();
    let [old, lost] = [2, 3].map(|at| segments[at].path.parent().unwrap().to_owned());
    let failing = vec![old.clone(), lost.clone()];
    disk.set_conditions(Conditions { failing, ..Conditions::default() });
    store.flush().unwrap();
    let moved = store.segments().unwrap();
    assert_ne!(moved[2].path, segments[2].path);
    store.close().unwrap();
    memory.remove(&moved[3].path).unwrap();
    memory.lose(&lost);
    disk.set_conditions(Conditions { foreign: Some(old), ..Conditions::default() });
    let store = open(&disk, bare_options().allow_offline(true)).unwrap();
    store.remove_directory(&lost).unwrap();
    store.close().unwrap();

    let closed = Closed { disk: memory, positions };
    closed.corrupt(3);
    closed.disk.lose(Path::new("/store/.spanlog/queues"));
    check_truncation_needs_removal(&closed, &segments[2].path);
}
