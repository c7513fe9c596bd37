//! Jobs: messages that a cursor delivers one by one and that are acknowledged one by one, and
//! thousands of cursors.

use std::time::{Duration, Instant};

use spanlog::{Cursor, CursorOptions, Message, Options, ReadLimits, Store};

use crate::harness::{Figure, Outcome, Setup, median, per_second};

const TOPIC: &str = "jobs";
const ROUNDS: usize = 5;

/// Processes `count` jobs with a body of 128 bytes, and returns how many per second.
fn process(store: &Store, cursor: &Cursor, count: u64, batch: usize) -> Outcome<f64> {
    for _ in 0..count {
        store.append(&Message::new(TOPIC, 0, &[7; 128]))?;
    }
    let limits = ReadLimits { max_messages: batch, ..ReadLimits::default() };
    per_second(count, || {
        let mut done = 0;
        while done < count {
            let delivery = cursor.poll(limits, Duration::ZERO)?;
            for job in delivery.iter() {
                job.decode_verified()?;
                cursor.ack(job.lease())?;
                done += 1;
            }
        }
        Ok(())
    })
}

/// Jobs per second: taken one by one, and in batches.
pub fn measure(setup: &Setup) -> Outcome<Vec<Figure>> {
    let store = Store::open(setup.dir.join("jobs"), Options::new())?;
    let cursor = store.cursor("workers", TOPIC, CursorOptions::default())?;
    let count = setup.sizes.small;
    let figure = |name, batch| -> Outcome<Figure> {
        process(&store, &cursor, count, batch)?;
        let run = |_| process(&store, &cursor, count, batch);
        let mut rates = (0..ROUNDS).map(run).collect::<Outcome<Vec<_>>>()?;
        Ok(Figure { name, value: median(&mut rates), baseline: None })
    };
    Ok(vec![figure("job", 1)?, figure("job_batches_of_256", 256)?])
}

/// Jobs per second beside more than a million that wait for a retry. The baseline has none.
pub fn beside_pending(setup: &Setup) -> Outcome<Vec<Figure>> {
    let open = |name| -> Outcome<(Store, Cursor)> {
        let store = Store::open(setup.dir.join(name), Options::new())?;
        let cursor = store.cursor("workers", TOPIC, CursorOptions::default())?;
        Ok((store, cursor))
    };
    let (calm_store, calm) = open("calm")?;
    let (store, cursor) = open("outage")?;
    let one = ReadLimits { max_messages: 1, ..ReadLimits::default() };
    for number in 0..setup.sizes.small {
        store.append(&Message::new(TOPIC, 0, &[7; 128]))?;
        // With jitter, no two neighbors are saved as one run.
        let delay = Duration::from_secs(3600 + number * 37 % 600);
        for job in cursor.poll(one, Duration::MAX)?.iter() {
            cursor.nack(job.lease(), delay, None)?;
        }
    }
    let mut rates = Vec::new();
    let mut calm_rates = Vec::new();
    for _ in 0..ROUNDS {
        rates.push(process(&store, &cursor, setup.sizes.small, 1)?);
        calm_rates.push(process(&calm_store, &calm, setup.sizes.small, 1)?);
    }
    let baseline = Some(median(&mut calm_rates));
    Ok(vec![Figure { name: "job_beside_a_million_pending", value: median(&mut rates), baseline }])
}

/// The time to open 2,000 cursors, and to commit an acknowledgement of each.
pub fn many(setup: &Setup) -> Outcome<Vec<Figure>> {
    let store = Store::open(setup.dir.join("groups"), Options::new())?;
    store.append(&Message::new(TOPIC, 0, b"job"))?;
    let start = Instant::now();
    let open = |number| store.cursor(&format!("group {number}"), TOPIC, CursorOptions::default());
    let cursors: Vec<_> = (0..2000).map(open).collect::<Result<_, _>>()?;
    let opened = start.elapsed();
    for cursor in &cursors {
        for job in cursor.poll(ReadLimits::default(), Duration::ZERO)?.iter() {
            cursor.ack(job.lease())?;
        }
    }
    let start = Instant::now();
    cursors.iter().try_for_each(Cursor::commit)?;
    let committed = start.elapsed();
    let figure = |name, time: Duration| {
        let value = time.as_secs_f64() * 1000.0;
        Figure { name, value, baseline: None }
    };
    Ok(vec![figure("open_2000_cursors", opened), figure("commit_2000_cursors", committed)])
}
