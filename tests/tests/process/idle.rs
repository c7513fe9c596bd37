//! What an open store costs while nothing happens.

use std::fs;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use rusty_fork::rusty_fork_test;
use spanlog::internal::disk::{Clock, MemDisk};
use spanlog::{Message, Queue, QueueOptions, Store};
use spanlog_tests::small_store::{ROOT, TOPIC, bare_options};

use crate::shared::wait_until;

/// Returns how often each thread of spanlog has gone to sleep.
fn count_sleeps() -> Vec<u64> {
    let count = |task: fs::DirEntry| {
        let status = fs::read_to_string(task.path().join("status")).ok()?;
        let mut lines = status.strip_prefix("Name:\tspanlog-")?.lines();
        lines.find_map(|line| line.strip_prefix("voluntary_ctxt_switches:\t"))?.parse().ok()
    };
    fs::read_dir("/proc/self/task").unwrap().flatten().filter_map(count).collect()
}

rusty_fork_test! {
    #[test]
    fn an_idle_store_and_an_idle_queue_each_have_one_thread_that_sleeps() {
        let disk = Arc::new(MemDisk::new());
        let clock = Arc::new(Clock::system());
        let open = |options| Store::open_on(disk.clone(), clock.clone(), ROOT, options).unwrap();
        let message = Message::new(TOPIC, 0, b"tea");
        open(bare_options()).append(&message.clone().delay(Duration::from_secs(86_400))).unwrap();
        let store = open(bare_options().background(true));
        let watch = store.watch(TOPIC, None).unwrap();
        let options = QueueOptions::new().segment_size(1 << 16);
        let queue = Queue::open_on(disk.clone(), clock.clone(), "/queue", options).unwrap();

        // The threads of the steps start and end some time after opening.
        wait_until(|| {
            let before = count_sleeps();
            thread::sleep(Duration::from_millis(1200));
            before.len() == 2 && before == count_sleeps()
        });

        // They start again when there is work.
        let end = store.append(&message).unwrap().end;
        assert!(watch.wait(Duration::from_secs(600)).unwrap());
        wait_until(|| store.inspect().unwrap().watermarks.flushed >= end);
        let end = queue.push(b"tea").unwrap();
        wait_until(|| queue.stat().unwrap().flushed >= end);
    }
}
