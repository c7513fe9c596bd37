//! The latency between an append or a push and the wake-up of a waiting thread.

use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use spanlog::{Queue, QueueOffset, QueueOptions};

use crate::harness::{Figure, Outcome, Setup, median};
use crate::load::{TOPIC, body, message, store};

/// Pause between two appends, long enough for the waiting thread and the store's own threads to
/// sleep.
const PAUSE: Duration = Duration::from_millis(2);

/// Timeout of a single wait.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Measures microseconds from the call of an append until a thread that waited for the message
/// continues.
pub fn measure(setup: &Setup) -> Outcome<Vec<Figure>> {
    let store = store(&setup.dir.join("store"), setup.sizes.options())?;
    let body = body(1024);
    // The queue already has one message.
    let wait = |number| {
        while !store.wait(TOPIC, 0, QueueOffset::new(number + 1), TIMEOUT)? {}
        Ok(())
    };
    let value =
        measure_latency(setup.sizes.wakes, wait, || store.append(&message(0, &body)).map(drop))?;
    Ok(vec![Figure { name: "wake", value, baseline: None }])
}

/// Measures microseconds from the call of a push until a waiting pop has returned the record.
pub fn queue(setup: &Setup) -> Outcome<Vec<Figure>> {
    let queue = Queue::open(setup.dir.join("queue"), QueueOptions::new())?;
    let reader = queue.reader("bench")?;
    let body = body(1024);
    let wait = |_| {
        while reader.pop(TIMEOUT)?.is_none() {}
        Ok(())
    };
    let value = measure_latency(setup.sizes.wakes, wait, || queue.push(&body).map(drop))?;
    Ok(vec![Figure { name: "queue_wake", value, baseline: None }])
}

/// Returns the median latency between a call of `act` and the return of `wait` in another thread.
/// `wait` is called with the number of the act, from 0.
fn measure_latency(
    count: u64,
    wait: impl Fn(u64) -> spanlog::Result<()> + Sync,
    act: impl Fn() -> spanlog::Result<()>,
) -> Outcome<f64> {
    let (sender, receiver) = mpsc::channel();
    let mut samples = Vec::new();
    thread::scope(|scope| -> Outcome<()> {
        let wait = &wait;
        let waiter = scope.spawn(move || {
            (0..count).try_for_each(|number| {
                wait(number)?;
                sender.send(Instant::now()).expect("the receiver is alive");
                Ok(())
            })
        });
        for _ in 0..count {
            thread::sleep(PAUSE);
            let before = Instant::now();
            act()?;
            // The channel is closed early if a wait fails.
            let Ok(after) = receiver.recv() else { break };
            let latency = after.checked_duration_since(before).ok_or("a wait ended too early")?;
            samples.push(latency.as_secs_f64() * 1e6);
        }
        let outcome: spanlog::Result<()> = waiter.join().expect("the waiting thread panicked");
        Ok(outcome?)
    })?;
    Ok(median(&mut samples))
}
