//! Threads are woken when they have work, and not more often.

use std::sync::Arc;
use std::time::Duration;

use spanlog::embedding::{Next, Task};
use spanlog::internal::disk::{Clock, MemDisk};
use spanlog::{CursorOptions, Message, ReadLimits, Store};
use spanlog_tests::small_store::{NOW_MS, ROOT, TOPIC, options};

fn open(clock: &Arc<Clock>, key_index: bool) -> Store {
    let options = options().key_index(key_index);
    Store::open_on(Arc::new(MemDisk::new()), Arc::clone(clock), ROOT, options).unwrap()
}

/// Each append would wake an idle step with a system call.
#[test]
fn the_index_step_is_not_idle_while_the_log_grows() {
    for key_index in [false, true] {
        let store = open(&Arc::new(Clock::manual(NOW_MS)), key_index);
        for is_indexed_by_reader in [false, true] {
            store.append(&Message::new(TOPIC, 0, b"tea")).unwrap();
            if is_indexed_by_reader {
                store.wait_indexed().unwrap();
            }
            assert_eq!(store.run(Task::Index).unwrap(), Next::Soon);
            assert_eq!(store.run(Task::Index).unwrap(), Next::Idle);
        }
    }
}

/// Otherwise a worker would sleep on its watch although a job is ready.
#[test]
fn a_poll_that_times_out_while_it_skips_messages_wakes_the_watch() {
    let clock = Arc::new(Clock::manual(NOW_MS));
    let store = open(&clock, false);
    for _ in 0..20 {
        store.append(&Message::new(TOPIC, 0, b"stale").ttl(Duration::from_secs(1))).unwrap();
    }
    store.append(&Message::new(TOPIC, 0, b"fresh")).unwrap();
    store.wait_indexed().unwrap();
    clock.advance(2000);
    let cursor = store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap();
    let watch = cursor.watch().unwrap();
    let one = ReadLimits::new().max_messages(1);
    let mut timeouts = 0;
    loop {
        watch.clear_event().unwrap();
        if !cursor.poll(one, Duration::from_nanos(1)).unwrap().is_empty() {
            break;
        }
        assert!(watch.wait(Duration::ZERO).unwrap());
        timeouts += 1;
    }
    assert!(timeouts > 0);
}
