//! A single operation fails because the process has no free descriptor. The call returns an error,
//! succeeds when it is repeated, and no record is lost or duplicated.

use std::sync::Arc;
use std::time::Duration;

use spanlog::config::QueueDurability;
use spanlog::embedding::Task;
use spanlog::internal::disk::{Clock, Disk, MemDisk};
use spanlog::{Durability, Error, Message, Queue, QueueOptions, Store};
use spanlog_tests::fault_disk::{Failure, FaultDisk, Operation};
use spanlog_tests::small_store::{self, QUEUES, TOPIC, append, body, numbers, try_append};

const OPERATIONS: [Operation; 4] =
    [Operation::Open, Operation::Create, Operation::SyncDir, Operation::Replace];

/// Calls `call` again if it fails. The second call must succeed.
fn retry_once<T>(mut call: impl FnMut() -> Result<T, Error>) -> T {
    call().unwrap_or_else(|error| {
        assert_eq!(error.raw_os_error(), Some(libc::EMFILE), "{error}");
        call().expect("the second call failed")
    })
}

/// Runs `history` repeatedly, and each time fails another call of each operation in [`OPERATIONS`].
/// The history calls its argument with the disk when the failures may start.
fn with_every_failure(history: impl Fn(&dyn Fn(&FaultDisk)) -> Arc<FaultDisk>) {
    for operation in OPERATIONS {
        for nth in 1.. {
            let disk = history(&|disk| disk.fail_nth(operation, nth, Failure::Descriptor));
            if disk.fired().is_empty() {
                break;
            }
        }
    }
}

fn fault_disk(disk: MemDisk) -> Arc<FaultDisk> {
    Arc::new(FaultDisk::new(Arc::new(disk)))
}

fn open_queue(disk: Arc<dyn Disk>, durability: QueueDurability) -> Queue {
    let options = QueueOptions::new().segment_size(4096);
    let options = options.durability(durability).background(false);
    Queue::open_on(disk, Arc::new(Clock::manual(0)), "/queue", options).unwrap()
}

#[test]
fn a_queue_survives_any_descriptor_failure() {
    let interval = QueueDurability::Async { interval: Duration::from_secs(1), records: 1 << 40 };
    for durability in [QueueDurability::Each, QueueDurability::Group, interval] {
        with_every_failure(|start_failures| {
            let mem = Arc::new(MemDisk::new());
            let queue = open_queue(Arc::clone(&mem) as _, interval);
            for number in 0..12 {
                queue.push(&[number; 1500]).unwrap();
            }
            let disk = fault_disk(mem.kill());
            let queue = open_queue(Arc::clone(&disk) as _, durability);
            start_failures(&disk);
            for number in 12..30 {
                retry_once(|| queue.push(&[number; 1500]));
                if number % 10 == 0 {
                    retry_once(|| queue.flush());
                }
            }
            drop(queue);
            disk.heal();
            let queue = open_queue(Arc::clone(&disk) as _, interval);
            let records = queue.pop_many(1000, 1 << 30, Duration::ZERO).unwrap();
            let found: Vec<u8> = records.iter().map(|record| record.body[0]).collect();
            assert_eq!(found, (0..30).collect::<Vec<u8>>());
            disk
        });
    }
}

#[test]
fn a_store_survives_any_descriptor_failure() {
    let interval = Durability::Async { interval: Duration::from_millis(500), bytes: 1 << 30 };
    for (durability, is_durable) in
        [(Durability::Group, false), (interval, false), (interval, true)]
    {
        let append_one = |store: &Store, number| {
            if is_durable {
                let body = body(number);
                store.append_durable(&Message::new(TOPIC, number % QUEUES, body.as_bytes()))
            } else {
                try_append(store, number)
            }
        };
        with_every_failure(|start_failures| {
            let mem = Arc::new(MemDisk::new());
            let options = small_store::options();
            let store = small_store::open(&mem, options.clone().durability(interval)).unwrap();
            append(&store, 0..40);
            let disk = fault_disk(mem.kill());
            let options = options.durability(durability);
            let store = small_store::open(&disk, options.clone()).unwrap();
            start_failures(&disk);
            for number in 40..90 {
                retry_once(|| append_one(&store, number));
                if number % 20 == 0 {
                    retry_once(|| store.flush());
                    retry_once(|| store.run(Task::Index));
                    retry_once(|| store.run(Task::Checkpoint));
                }
            }
            assert!(store.disks().unwrap().iter().all(|row| row.offline.is_none()));
            drop(store);
            disk.heal();
            let store = small_store::open(&disk, options).unwrap();
            store.wait_indexed().unwrap();
            for queue in 0..QUEUES {
                let in_queue: Vec<_> = (0..90).filter(|number| number % QUEUES == queue).collect();
                assert_eq!(numbers(&store, queue).unwrap(), in_queue);
            }
            disk
        });
    }
}
