//! Delayed messages and transactions, on an in-memory disk with a manual clock.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use spanlog::config::{OnDamage, Placement};
use spanlog::embedding::{Next, Task};
use spanlog::internal::disk::{Clock, Disk, MemDisk};
use spanlog::record::{MAX_DELAY_MS, MAX_PROPERTIES_BYTES};
use spanlog::repair::StoreCopy;
use spanlog::report::Usage;
use spanlog::{
    Durability, ErrorKind, Message, Options, QueueOffset, ReadLimits, Receipt, Result, Store,
};
use spanlog_tests::small_store::{NOW_MS, ROOT, TOPIC, bare_options};

const FIRST_SEGMENT: &str = "/store/commitlog/00000000000000000000";
const DAY_MS: i64 = 86_400_000;

struct Machine {
    disk: Arc<MemDisk>,
    clock: Arc<Clock>,
    store: Store,
}

impl Machine {
    fn new(options: Options) -> Self {
        Self::boot(MemDisk::new(), NOW_MS, options)
    }

    fn boot(disk: MemDisk, now_ms: i64, options: Options) -> Self {
        let disk = Arc::new(disk);
        let clock = Arc::new(Clock::manual(now_ms));
        let store = Store::open_on(Arc::clone(&disk) as _, Arc::clone(&clock), ROOT, options);
        Self { disk, clock, store: store.unwrap() }
    }

    fn restart(&self, options: Options) -> Self {
        Self::boot(self.disk.kill(), self.clock.now_ms(), options)
    }

    /// Appends a message whose key and body are `name`.
    fn delay(&self, name: &str, delay_ms: i64) -> Result<Receipt> {
        let due_ms = self.clock.now_ms() + delay_ms;
        self.store.append(&message(name).keys(&[name]).deliver_at_ms(due_ms))
    }

    /// Advances the clock, delivers, and returns the bodies in the topic.
    fn after(&self, ms: i64) -> Vec<String> {
        self.clock.advance(ms);
        while self.store.run(Task::Deliver).unwrap() == Next::Again {}
        bodies(&self.store).into_values().collect()
    }

    fn clean(&self) -> Result<()> {
        self.store.clean(None).map(drop)
    }

    fn fill(&self) -> Result<Receipt> {
        self.store.append(&Message::new("other", 0, &[7; 3000]))
    }
}

fn message(body: &str) -> Message<'_> {
    Message::new(TOPIC, 0, body.as_bytes())
}

fn bodies(store: &Store) -> BTreeMap<QueueOffset, String> {
    let from = store.bounds(TOPIC, 0).unwrap().unwrap_or_default().min;
    let all = ReadLimits::new().max_messages(usize::MAX).max_bytes(1 << 30);
    let batch = store.read(TOPIC, 0, from, all).unwrap();
    let rows =
        batch.iter().map(|stored| (stored.queue_offset(), stored.decode_verified().unwrap()));
    rows.map(|(at, view)| (at, String::from_utf8_lossy(view.stored_body()).into())).collect()
}

/// Returns the keys of all parked messages.
fn parked(store: &Store) -> Vec<String> {
    let open = store.transactions(Duration::ZERO, usize::MAX).unwrap();
    let all = store.delayed(None, usize::MAX).unwrap().into_iter().chain(open);
    all.flat_map(|message| message.keys).collect()
}

#[test]
fn messages_are_delivered_on_time_and_in_order() {
    let machine = Machine::new(bare_options());
    let mut rng = Rng::with_seed(1);
    let mut all: Vec<_> = (0..300).map(|at| (rng.i64(1..=40), at.to_string())).collect();
    for (delay_ms, name) in &all {
        machine.delay(name, *delay_ms).unwrap();
    }
    all.sort_by_key(|row| row.0);
    for now_ms in (4..=40).step_by(4) {
        let (due, later) = all.split_at(all.partition_point(|row| row.0 <= now_ms));
        assert!(machine.after(4).iter().eq(due.iter().map(|row| &row.1)));
        let next = machine.store.delayed(Some(TOPIC), 5).unwrap();
        let keys = next.iter().map(|parked| &parked.keys[0]);
        assert!(keys.eq(later.iter().take(5).map(|row| &row.1)));
    }
}

#[test]
fn background_thread_delivers_and_wakes_readers() {
    for durability in [Durability::default(), Durability::Group] {
        let dir = tempfile::tempdir().unwrap();
        let options = bare_options().background(true).durability(durability);
        let store = Store::open(dir.path(), options).unwrap();
        store.append(&message("a").delay(Duration::from_millis(20))).unwrap();
        assert!(store.wait(TOPIC, 0, QueueOffset::ZERO, Duration::from_secs(60)).unwrap());
    }
}

#[test]
fn identical_messages_are_each_delivered_once() {
    let machine = Machine::new(bare_options());
    let twin = message("a").properties(&[("UNIQ_KEY", "same")]);
    let twins = [1, 2, 2].map(|delay_ms| twin.clone().delay(Duration::from_millis(delay_ms)));
    machine.store.append_many(&twins).unwrap();
    assert_eq!(machine.after(1), ["a"]);
    assert_eq!(machine.restart(bare_options()).after(1), ["a"; 3]);
}

#[test]
fn every_accepted_message_can_be_moved_and_delivered() {
    let machine = Machine::new(bare_options().segment_size(1 << 16));
    let append = |len| {
        let value = "x".repeat(len);
        let message = message("a").delay(Duration::from_millis(MAX_DELAY_MS));
        machine.store.append(&message.properties(&[("p", &value)]))
    };
    (0..MAX_PROPERTIES_BYTES).rev().find(|&len| append(len).is_ok()).unwrap();
    (0..20).try_for_each(|_| machine.fill().map(drop)).unwrap();
    machine.clock.advance(4 * DAY_MS);
    machine.clean().unwrap();
    assert!(machine.store.watermarks().unwrap().start.get() > 0);
    assert_eq!(machine.after(3650 * DAY_MS), ["a"]);
}

#[test]
fn retention_moves_parked_messages_or_keeps_their_segments() {
    for deliver in [true, false] {
        let machine = Machine::new(bare_options().deliver(deliver));
        machine.delay("late", 30 * DAY_MS).unwrap();
        let id = machine.store.prepare(&message("open")).unwrap();
        for _ in 0..3 {
            let last = machine.fill().and_then(|_| machine.fill()).unwrap();
            machine.clock.advance(4 * DAY_MS);
            machine.clean().unwrap();
            assert_eq!(
                last.position.since(machine.store.watermarks().unwrap().start) == 0,
                deliver
            );
        }
        let machine = machine.restart(bare_options());
        machine.store.commit(&id).unwrap();
        assert_eq!(machine.after(18 * DAY_MS), ["open", "late"]);
    }
}

#[test]
fn delivery_continues_while_appends_are_refused() {
    let machine = Machine::new(bare_options());
    machine.delay("a", 1).unwrap();
    machine.store.set_usage("/store/commitlog", Usage::new(95 << 20, 5 << 20)).unwrap();
    assert_eq!(machine.delay("b", 1).unwrap_err().kind(), ErrorKind::Full);
    assert_eq!(machine.after(1), ["a"]);
}

#[test]
fn transactions_are_offered_after_their_timeout() {
    let machine = Machine::new(bare_options());
    let id = machine.store.prepare(&message("a")).unwrap();
    let overdue = || machine.store.transactions(Duration::from_secs(6), 10).unwrap();
    assert!(machine.after(5999).is_empty() && overdue().is_empty());
    assert!(machine.after(1).is_empty() && overdue()[0].id == id);
}

#[test]
fn corrupt_message_does_not_affect_others() {
    let whole = Machine::new(bare_options());
    let end = whole.delay("a", 1).unwrap().end.get();
    whole.delay("b", 1).unwrap();
    whole.store.close().unwrap();
    for (at, on_damage) in (0..end).flat_map(|at| [(at, OnDamage::Refuse), (at, OnDamage::Skip)]) {
        let machine = whole.restart(bare_options().on_damage(on_damage));
        machine.disk.flip(Path::new(FIRST_SEGMENT), at, 0x10).unwrap();
        assert_eq!(machine.after(1), ["b"], "byte {at}");
        assert!(on_damage != OnDamage::Skip || machine.store.delayed(None, 9).is_ok(), "byte {at}");
    }
}

#[test]
fn snapshot_of_a_truncated_log_is_discarded() {
    let machine = Machine::new(bare_options());
    let end = machine.delay("a", 1).unwrap().end;
    assert_eq!(machine.after(1), ["a"]);
    machine.store.close().unwrap();
    machine.disk.flip(Path::new(FIRST_SEGMENT), end.get() + 88, 1).unwrap();
    machine.disk.lose(Path::new("/store/.spanlog/queues"));
    let machine = machine.restart(bare_options().on_damage(OnDamage::Truncate));
    assert_eq!(machine.store.watermarks().unwrap().appended, end);
    machine.fill().unwrap();
    assert_eq!(machine.restart(bare_options()).after(0), ["a"]);
}

#[test]
fn copy_has_the_same_parked_messages() {
    let source = Machine::new(bare_options());
    for (name, delay_ms) in [("early", 1), ("canceled", 2), ("late", 3)] {
        source.fill().and_then(|_| source.delay(name, delay_ms)).unwrap();
    }
    source.store.cancel(TOPIC, "canceled").unwrap();
    source.after(1);
    let target = Machine::new(bare_options().segment_size(1 << 16));
    let mut copy = StoreCopy::new(&source.store, &target.store).unwrap();
    while copy.step().unwrap().is_some() {}
    assert_eq!(target.after(9), ["early"]);
    assert_eq!(target.restart(bare_options()).after(0), ["early", "late"]);
}

#[test]
fn full_store_recovers_despite_parked_messages() {
    for delay_ms in [1, DAY_MS] {
        let machine = Machine::new(bare_options());
        let names: Vec<_> = (0..40).map(|at| at.to_string()).collect();
        names.iter().try_for_each(|name| machine.delay(name, delay_ms).map(drop)).unwrap();
        // Other records, for which moving the parked ones is worthwhile.
        let end = (0..3).map(|_| machine.fill().unwrap().position).max().unwrap();
        let count = machine.store.segments().unwrap().len();
        machine.clock.advance(1);
        for _ in 0..5 * count {
            let freed = machine.store.watermarks().unwrap().start.get();
            let usage = Usage::new((95 << 20) - freed, (5 << 20) + freed);
            machine.store.set_usage("/store/commitlog", usage).unwrap();
            machine.store.run(Task::Deliver).unwrap();
            machine.store.clean(None).unwrap();
            machine.store.run(Task::Clean).unwrap();
        }
        assert!(machine.store.watermarks().unwrap().start >= end);
        assert!(machine.store.segments().unwrap().len() < count);
        let delivered = machine.store.bounds(TOPIC, 0).unwrap().unwrap_or_default().max.get();
        let expected = if delay_ms == 1 { (40, 0) } else { (0, 40) };
        assert_eq!((delivered, parked(&machine.store).len()), expected);
    }
}

#[test]
fn moves_stop_when_they_cannot_free_space() {
    let machine = Machine::new(bare_options());
    (0..30).try_for_each(|_| machine.delay("a", DAY_MS).map(drop)).unwrap();
    machine.store.prepare(&message("b")).unwrap();
    machine.store.set_usage("/store/commitlog", Usage::new(88 << 20, 12 << 20)).unwrap();
    let end_after_rounds = || {
        (0..20).try_for_each(|_| machine.clean().map(|()| drop(machine.after(1)))).unwrap();
        machine.store.watermarks().unwrap().appended
    };
    assert_eq!(end_after_rounds(), end_after_rounds());
    let other = machine.fill().unwrap();
    (0..3).try_for_each(|_| machine.fill().map(drop)).unwrap();
    end_after_rounds();
    assert!(machine.store.watermarks().unwrap().start > other.position);
}

#[test]
fn accepted_messages_can_be_ended_with_other_options() {
    let machine = Machine::new(bare_options().record_checksum(false));
    let append = |len, key| {
        let message = message("ab").delay(Duration::from_millis(1));
        machine.store.append(&message.keys(&[key, &"x".repeat(len)]))
    };
    let len = (0..4096).rev().find(|&len| append(len, "a").is_ok()).unwrap();
    append(len, "b").unwrap();
    let machine = machine.restart(bare_options().record_checksum(true).max_body(1));
    assert_eq!(machine.store.cancel(TOPIC, "b").unwrap(), 1);
    assert_eq!(machine.after(1), ["ab"]);
}

#[test]
fn offline_message_is_not_reported_as_ended() {
    let options = bare_options().directory("/d0").directory("/d1").placement(Placement::Rocketmq);
    let machine = Machine::new(options.clone());
    let id = machine.delay("a", 1).and_then(|_| machine.store.prepare(&message("b"))).unwrap();
    machine.fill().and_then(|_| machine.fill()).and_then(|_| machine.delay("c", 1)).unwrap();
    machine.after(0);
    machine.store.close().unwrap();
    machine.disk.lose(Path::new("/d0"));
    let store = machine.restart(options.allow_offline(true)).store;
    assert_eq!(store.cancel(TOPIC, "a").unwrap_err().kind(), ErrorKind::Offline);
    assert_eq!(store.commit(&id).unwrap_err().kind(), ErrorKind::Offline);
    assert_eq!(store.cancel(TOPIC, "c").unwrap(), 1);
}

#[test]
fn cancellation_of_an_id_that_begins_with_the_topic_survives_a_kill() {
    let machine = Machine::new(bare_options());
    let id = format!("{TOPIC}+7");
    let delayed = message("a").delay(Duration::from_millis(1));
    machine.store.append(&delayed.properties(&[("UNIQ_KEY", &id)])).unwrap();
    assert_eq!(machine.store.cancel(TOPIC, &id).unwrap(), 1);
    assert!(machine.restart(bare_options()).after(1).is_empty());
}

#[test]
fn closing_hands_over_even_before_the_first_delivery_step() {
    let machine = Machine::new(bare_options());
    machine.delay("a", 1).unwrap();
    machine.after(1);
    machine.disk.make_dir(Path::new("/store/config")).unwrap();
    machine.disk.write(Path::new("/store/config/topics.json"), b"{}");
    let machine = machine.restart(bare_options());
    machine.store.close().unwrap();
    assert!(machine.disk.stat(Path::new("/store/config/timercheck")).unwrap().is_some());
}

#[test]
fn hand_over_only_removes_files_of_the_broker() {
    let machine = Machine::new(bare_options());
    let paths = ["", ".4096", ".bak"].map(|suffix| format!("/store/timerwheel{suffix}"));
    for path in &paths {
        machine.disk.write(Path::new(path), b"x");
    }
    machine.delay("a", 1).and_then(|_| machine.store.hand_over()).unwrap();
    let exist = paths.map(|path| machine.disk.stat(Path::new(&path)).unwrap().is_some());
    assert_eq!(exist, [false, false, true]);
}

#[test]
fn message_with_a_level_does_not_keep_a_store_full() {
    let machine = Machine::new(bare_options());
    let level = [("DELAY", "1"), ("REAL_TOPIC", TOPIC), ("REAL_QID", "0")];
    let parked = Message::new("SCHEDULE_TOPIC_XXXX", 0, &[7; 3000]).properties(&level);
    machine.store.append(&parked).and_then(|_| machine.fill()).unwrap();
    machine.store.set_usage("/store/commitlog", Usage::new(95 << 20, 5 << 20)).unwrap();
    for (ms, count) in [(999, 0), (1, 1)] {
        machine.clock.advance(ms);
        machine.clean().unwrap();
        assert_eq!(bodies(&machine.store).len(), count);
    }
}

#[test]
fn all_messages_with_a_reused_key_are_canceled() {
    let machine = Machine::new(bare_options().segment_size(1 << 16));
    for count in [9, 9, 140, 9] {
        (0..count).try_for_each(|_| machine.delay("a", 1).map(drop)).unwrap();
        assert_eq!(machine.store.cancel(TOPIC, "a").unwrap(), count);
        machine.delay("b", 1).unwrap();
    }
}

/// A run reads at most 16 blocks of 64 records. If each delivery read its block again, these
/// messages would take 128 runs.
#[test]
fn shuffled_messages_are_delivered_in_order_without_reading_their_blocks_again() {
    let machine = Machine::new(bare_options().segment_size(1 << 20));
    let count = 2048;
    for number in 0..count {
        let delay_ms = 1 + number * 613 % count;
        machine.delay(&format!("{delay_ms:04}"), delay_ms).unwrap();
    }
    machine.clock.advance(count);
    let runs = (0..).take_while(|_| machine.store.run(Task::Deliver).unwrap() == Next::Again);
    assert!(runs.count() <= 4);
    let delivered = machine.after(0);
    assert!(delivered.len() == count as usize && delivered.is_sorted());
}

#[test]
fn a_fraction_of_a_millisecond_prolongs_a_delay() {
    assert_eq!(message("soon").delay(Duration::from_micros(1001)).delay_ms, 2);
}
