//! A record queue that is used while another thread flushes it.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use spanlog::disk::{Clock, MemDisk};
use spanlog::{Queue, QueueOptions};
use spanlog_tests::fault_disk::{FaultDisk, Operation};

#[test]
fn a_push_waits_for_a_flush_that_holds_the_only_free_segment() {
    let disk = Arc::new(FaultDisk::new(Arc::new(MemDisk::new())));
    let options = QueueOptions::new().segment_size(4096).capacity(16384).background(false);
    let queue = Queue::open_on(disk.clone(), Arc::new(Clock::system()), "/queue", options).unwrap();
    let push = || queue.push(&[7; 3000]);
    assert_eq!(std::iter::from_fn(|| push().ok()).count(), 5);
    let end = [(); 2].map(|()| queue.pop(Duration::ZERO).unwrap().unwrap().end)[1];
    thread::scope(|scope| {
        let meta_page = disk.pause(Operation::Sync);
        scope.spawn(|| queue.flush().unwrap());
        meta_page.wait();
        let first_segment = disk.pause(Operation::Sync);
        meta_page.wait();
        first_segment.wait();
        queue.commit(end).unwrap();
        let pushing = scope.spawn(push);
        // Time to be refused. A push that starts later must succeed too.
        thread::sleep(Duration::from_millis(200));
        first_segment.wait();
        pushing.join().unwrap().unwrap();
    });
    assert_eq!(queue.stat().records, 4);
}
