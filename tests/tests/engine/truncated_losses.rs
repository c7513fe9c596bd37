//! A truncation takes the losses after the new end of the log off the list.

use std::path::Path;
use std::sync::Arc;

use spanlog::config::OnDamage;
use spanlog::internal::disk::{Disk, MemDisk};
use spanlog::{Message, Position, Store};
use spanlog_tests::fault_disk::{Conditions, FaultDisk};
use spanlog_tests::small_store::{
    ROOT, append, bare_options, forget_end, open, options, try_append,
};

use crate::known_faults::abandon;
use crate::losses::{back_up, repair};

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
