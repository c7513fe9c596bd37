//! Tests of idempotent appends and of the time to live.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use spanlog_engine::base::offsets::QueueOffset;
use spanlog_engine::disk::{Clock, Disk, Limits, MemDisk};
use spanlog_engine::engine::append::Receipt;
use spanlog_engine::engine::background::Next;
use spanlog_engine::error::ErrorKind;
use spanlog_engine::read::ReadLimits;
use spanlog_engine::record::Message;

use crate::cursor::CursorOptions;
use crate::handle::Store;
use crate::options::Options;
use crate::store::Task;

const MINUTE: Duration = Duration::from_secs(60);

/// A store on a disk that can lose its process.
struct Machine {
    disk: Arc<MemDisk>,
    clock: Arc<Clock>,
    options: Options,
    store: Store,
}

/// Returns a disk whose stores leave most ids to the key index.
fn new_disk() -> MemDisk {
    MemDisk::with_limits(Limits { recent_ids: 100, ..Limits::DEFAULT })
}

impl Machine {
    fn boot(disk: MemDisk, now_ms: i64, options: Options) -> Self {
        let disk = Arc::new(disk);
        let clock = Arc::new(Clock::manual(now_ms));
        let files = Arc::clone(&disk) as Arc<dyn Disk>;
        let store = Store::open_on(files, Arc::clone(&clock), "/store", options.clone()).unwrap();
        Self { disk, clock, options, store }
    }

    fn restart(&self) -> Self {
        Self::boot(self.disk.kill(), self.clock.now_ms(), self.options.clone())
    }

    /// Lets time pass, and delivers the messages that are due.
    fn wait(&self, minutes: i64) {
        self.clock.advance(minutes * 60_000);
        while self.store.run(Task::Deliver).unwrap() == Next::Again {}
    }

    fn put(&self, id: &str) -> Receipt {
        self.store.append(&job(id)).unwrap()
    }

    fn bodies(&self) -> Vec<String> {
        let from = self.store.bounds("jobs", 0).unwrap().unwrap_or_default().min;
        let batch = self.store.read("jobs", 0, from, ReadLimits::new()).unwrap();
        batch.iter().map(|stored| text(stored.decode().unwrap().stored_body())).collect()
    }
}

/// Returns a machine with a key index and one without, because they find earlier ids differently.
fn machines() -> [Machine; 2] {
    let options = Options::new().segment_size(4096).queue_file_size(400).background(false);
    [true, false].map(|has_index| {
        Machine::boot(new_disk(), 1_700_000_000_000, options.clone().key_index(has_index))
    })
}

fn job(id: &str) -> Message<'_> {
    Message::new("jobs", 0, id.as_bytes()).id(id)
}

fn text(body: &[u8]) -> String {
    String::from_utf8_lossy(body).into()
}

fn duplicate(mut first: Receipt) -> Receipt {
    first.is_duplicate = true;
    first
}

#[test]
fn an_id_is_known_for_the_window_of_its_first_message() {
    for machine in machines() {
        let first = machine.put("a");
        machine.wait(9);
        assert_eq!(machine.put("a"), duplicate(first));
        let restarted = machine.restart();
        assert_eq!(restarted.put("a"), duplicate(first));
        for machine in [machine, restarted] {
            machine.wait(1);
            let second = machine.put("a");
            assert!(!first.is_duplicate && !second.is_duplicate);
            assert_eq!(machine.restart().put("a"), duplicate(second));
            machine.wait(10);
            assert!(!machine.restart().put("a").is_duplicate);
        }
    }
}

#[test]
fn ids_that_do_not_fit_into_memory_are_known() {
    for machine in machines() {
        let put_all = |machine: &Machine| -> Vec<_> {
            (0..250).map(|number| duplicate(machine.put(&number.to_string()))).collect()
        };
        let receipts = put_all(&machine);
        assert_eq!(put_all(&machine), receipts);
        assert_eq!(put_all(&machine.restart()), receipts);
        assert_eq!(machine.bodies().len(), 250);
    }
}

#[test]
fn a_longer_window_applies_to_earlier_messages() {
    for machine in machines() {
        let first = machine.put("a");
        machine.wait(30);
        machine.put("b");
        machine.store.configure(&Options::new().id_window(60 * MINUTE)).unwrap();
        assert_eq!(machine.put("a"), duplicate(first));
    }
}

#[test]
fn a_time_with_a_wrong_clock_does_not_hide_earlier_ids() {
    for machine in machines() {
        let first = machine.put("a");
        let fill = || machine.store.append(&Message::new("other", 0, &[7; 3000])).unwrap();
        fill();
        for time_ms in [0, first.store_ms] {
            machine.clock.set(time_ms);
            fill();
        }
        machine.store.close().unwrap();
        assert_eq!(machine.restart().put("a"), duplicate(first));
    }
}

#[test]
fn a_step_of_the_clock_neither_ends_nor_extends_the_window() {
    for machine in machines() {
        let first = machine.put("a");
        for step_ms in [3_600_000, -3_600_000] {
            machine.clock.set(first.store_ms + step_ms);
            assert_eq!(machine.put("a"), duplicate(first));
        }
        machine.wait(10);
        assert!(!machine.put("a").is_duplicate);
    }
}

#[test]
fn concurrent_callers_store_an_id_once() {
    let [machine, _] = machines();
    let put_all = || (0..50).filter(|id| !machine.put(&id.to_string()).is_duplicate).count();
    let stored: usize = thread::scope(|scope| {
        [(); 4].map(|()| scope.spawn(put_all)).map(|thread| thread.join().unwrap()).iter().sum()
    });
    assert_eq!((stored, machine.bodies().len()), (50, 50));
}

#[test]
fn a_batch_stores_only_its_new_messages() {
    for machine in machines() {
        let first = machine.store.append_many(&["a", "bb"].map(job)).unwrap();
        assert_eq!(machine.store.append_many(&["a", "bb"].map(job)).unwrap(), duplicate(first));
        let rest = machine.store.append_many(&["a", "c", "c", "dd"].map(job)).unwrap();
        assert_eq!((rest.position, rest.is_duplicate), (first.end, false));
        assert_eq!(machine.bodies(), ["a", "bb", "c", "dd"]);
        assert_eq!(machine.put("dd"), machine.restart().put("dd"));
    }
}

#[test]
fn the_copies_of_a_parked_message_do_not_renew_its_id() {
    for machine in machines() {
        let first = machine.store.append(&job("delayed").delay(5 * MINUTE)).unwrap();
        machine.store.prepare(&job("prepared")).unwrap();
        machine.wait(5);
        machine.store.commit("prepared").unwrap();
        let restarted = machine.restart();
        for machine in [machine, restarted] {
            assert_eq!(machine.put("delayed"), duplicate(first));
            machine.store.prepare(&job("prepared")).unwrap();
            assert_eq!(machine.store.commit("prepared").unwrap_err().kind(), ErrorKind::Invalid);
            machine.wait(5);
            assert!(!machine.put("delayed").is_duplicate && !machine.put("prepared").is_duplicate);
        }
    }
}

#[test]
fn an_open_transaction_keeps_its_id_after_the_window() {
    for machine in machines() {
        machine.store.prepare(&job("a")).unwrap();
        machine.wait(60);
        machine.store.prepare(&job("a")).unwrap();
        assert_eq!(machine.store.transactions(Duration::ZERO, 9).unwrap().len(), 1);
    }
}

#[test]
fn a_durable_duplicate_flushes_the_first_message() {
    let [machine, _] = machines();
    let flushed = || machine.store.watermarks().unwrap().flushed;
    let first = machine.put("a");
    assert!(flushed() < first.end);
    assert_eq!(machine.store.append_durable(&job("a")).unwrap(), duplicate(first));
    assert_eq!(flushed(), first.end);
    // The last receipt is not that of the last record.
    let results = machine.store.append_each_durable(&["b", "a"].map(job)).unwrap();
    assert_eq!(flushed(), results[0].as_ref().unwrap().end);
}

#[test]
fn an_id_outlives_its_segment_but_not_its_topic() {
    for machine in machines() {
        let first = machine.put("a");
        let fill = || machine.store.append(&Message::new("other", 0, &[7; 3000])).unwrap();
        fill();
        assert!(machine.store.trim(fill().position).unwrap() > first.position);
        assert_eq!(machine.put("a"), duplicate(first));
        machine.put("b");
        machine.store.delete_topic("jobs", false).unwrap();
        assert!(!machine.restart().put("b").is_duplicate);
        let second = machine.put("b");
        assert!(!second.is_duplicate);
        assert_eq!(machine.put("b"), duplicate(second));
    }
}

#[test]
fn the_time_to_live_begins_when_a_job_is_due_and_ends_its_retries() {
    let [machine, _] = machines();
    let store = &machine.store;
    let cursor = store.cursor("jobs", "workers", CursorOptions::new()).unwrap();
    let poll = || -> Vec<_> {
        let one = ReadLimits::new().max_messages(1);
        let delivery = cursor.poll(one, Duration::ZERO).unwrap();
        delivery.iter().map(|stored| text(stored.decode().unwrap().stored_body())).collect()
    };
    store.append(&job("late").ttl(2 * MINUTE)).unwrap();
    store.prepare(&job("committed late").ttl(2 * MINUTE)).unwrap();
    store.append(&job("delayed").delay(2 * MINUTE).ttl(2 * MINUTE)).unwrap();
    machine.wait(2);
    store.commit("committed late").unwrap();
    assert_eq!(poll(), ["delayed"]);
    machine.wait(1);
    assert_eq!(poll(), ["delayed"]);
    machine.wait(1);
    assert!(poll().is_empty());
    assert_eq!(cursor.lag().unwrap().messages, 0);
    assert_eq!(store.metrics().unwrap().expired_messages, 3);
    assert_eq!(store.read("jobs", 0, QueueOffset::ZERO, ReadLimits::new()).unwrap().len(), 3);
}

#[test]
fn an_expired_job_becomes_a_dead_letter_without_a_time_to_live() {
    let [machine, _] = machines();
    let store = &machine.store;
    let options = CursorOptions::new().max_attempts(5);
    let cursor = store.cursor("jobs", "workers", options).unwrap();
    let poll = || cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap().len();
    store.append(&job("retried").ttl(MINUTE)).unwrap();
    assert_eq!(poll(), 1);
    store.append(&job("new").ttl(MINUTE)).unwrap();
    machine.wait(1);
    assert_eq!(poll(), 0);
    let dead = store.read("%DLQ%workers", 0, QueueOffset::ZERO, ReadLimits::new()).unwrap();
    let names = ["DLQ_REASON", "DLQ_ATTEMPTS", "__EXPIRES_MS"];
    let failures: Vec<_> =
        dead.iter().map(|letter| letter.decode().unwrap().property_values(names)).collect();
    assert_eq!(failures, ["1", "0"].map(|attempts| [Some("expired"), Some(attempts), None]));
    assert_eq!((cursor.lag().unwrap().messages, store.metrics().unwrap().expired_messages), (0, 2));
}

#[test]
fn deleting_a_topic_frees_the_id_of_a_delayed_message_that_was_delivered() {
    for key_index in [true, false] {
        let options = Options::new().segment_size(1 << 20).background(false).key_index(key_index);
        let machine = Machine::boot(new_disk(), 1_800_000_000_000, options);
        let delayed = job("reminder").delay(MINUTE);
        machine.store.append(&delayed).unwrap();
        machine.wait(2);
        machine.store.delete_topic(delayed.topic, false).unwrap();
        for machine in [machine.restart(), machine] {
            assert!(!machine.put("reminder").is_duplicate);
            assert!(machine.restart().put("reminder").is_duplicate);
        }
    }
}
