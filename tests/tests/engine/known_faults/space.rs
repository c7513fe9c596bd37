//! Known faults in the use of space.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use spanlog::internal::Limits;
use spanlog::internal::disk::MemDisk;
use spanlog::jobs::JobState;
use spanlog::{Cursor, CursorOptions, ErrorKind, Message, ReadLimits, Result, Store};
use spanlog_tests::known_faults::known_fault;
use spanlog_tests::small_store::{ROOT, TOPIC, append, bare_options, open, options};

use super::{trim_all, with_id};

const HOUR: Duration = Duration::from_secs(3600);

#[test]
fn failing_jobs_do_not_keep_a_store_full() {
    let disk = Arc::new(MemDisk::new());
    disk.set_capacity(Path::new("/"), 4 << 20);
    let options = bare_options().segment_size(1 << 16).queue_file_size(20_000).key_index(false);
    let store = open(&disk, options).unwrap();
    let cursor = store.cursor(TOPIC, "workers", CursorOptions::new().max_attempts(1)).unwrap();
    let mut accepted = 0;
    while store.append(&Message::new(TOPIC, 0, &[1; 1000])).is_ok() {
        accepted += 1;
    }
    let reason = "x".repeat(1000);
    for _ in 0..accepted {
        for job in &cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap() {
            cursor.nack(job.lease(), Duration::ZERO, Some(&reason)).unwrap();
        }
    }
    let letters = store.bounds("%DLQ%workers", 0).unwrap().unwrap_or_default().max.get();
    let unfinished = cursor.lag().unwrap().messages;
    assert_eq!(letters + unfinished, accepted, "no job ends without a dead letter");
    known_fault("failing-jobs-keep-a-store-full", unfinished == 0);
}

#[test]
fn an_id_is_known_although_its_message_was_deleted_on_a_full_disk() {
    let disk = Arc::new(MemDisk::new());
    // Too small for the journal.
    disk.set_capacity(Path::new(ROOT), 1 << 20);
    let store = open(&disk, options()).unwrap();
    store.append(&with_id("a")).unwrap();
    append(&store, 0..60);
    trim_all(&store);
    let store = open(&Arc::new(disk.kill()), options()).unwrap();
    let is_duplicate = store.append(&with_id("a")).unwrap().is_duplicate;
    known_fault("deletion-under-faults-forgets-ids", is_duplicate);
}

/// Finishes every second job, and lets the others wait for a random time. Returns their number.
fn work_with_retries(cursor: &Cursor) -> Result<usize> {
    let mut rng = Rng::with_seed(0);
    let mut count = 0;
    loop {
        let jobs = cursor.poll(ReadLimits::new(), Duration::ZERO)?;
        if jobs.is_empty() {
            return Ok(count);
        }
        for job in &jobs {
            if rng.bool() {
                cursor.ack(job.lease())?;
            } else {
                cursor.nack(job.lease(), HOUR + Duration::from_secs(rng.u64(..3600)), None)?;
            }
            count += 1;
        }
    }
}

/// Returns a cursor with a backlog on a full disk. The journal is smaller than usual, so that few
/// jobs fill it.
fn backlog_on_a_full_disk(jobs: usize) -> (Store, Cursor) {
    let limits = Limits { journal_half_bytes: 4096, ..Limits::DEFAULT };
    let disk = Arc::new(MemDisk::with_limits(limits));
    let options = bare_options().segment_size(1 << 20).queue_file_size(100_000).key_index(false);
    let store = open(&disk, options).unwrap();
    let cursor = store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap();
    store.append_many(&vec![Message::new(TOPIC, 0, b"job"); jobs]).unwrap();
    store.flush().unwrap();
    store.wait_indexed().unwrap();
    disk.set_capacity(Path::new("/"), 0);
    (store, cursor)
}

/// Only workers can free the disk.
#[test]
fn retries_do_not_stop_the_workers_of_any_backlog() {
    let (_store, cursor) = backlog_on_a_full_disk(3000);
    assert_eq!(work_with_retries(&cursor).unwrap(), 3000);
    let (_store, cursor) = backlog_on_a_full_disk(5000);
    let outcome = work_with_retries(&cursor);
    known_fault("retries-fill-the-journal", matches!(outcome, Ok(5000)));
    assert_eq!(outcome.unwrap_err().kind(), ErrorKind::Full);
    assert!(cursor.counts().unwrap().delayed > 100, "the first retries have room");
}

/// The reasons of each queue are within the documented limit, but together they exceed the journal.
#[test]
fn jobs_that_fail_on_a_full_disk_keep_their_reasons() {
    const JOBS: u32 = 1200;
    let disk = Arc::new(MemDisk::new());
    let options = bare_options().segment_size(1 << 16).queue_file_size(4000).forced_clean(false);
    let store = open(&disk, options.clone()).unwrap();
    let cursor = store.cursor(TOPIC, "workers", CursorOptions::new().max_attempts(1)).unwrap();
    let limits = ReadLimits::new().max_messages(JOBS as usize);
    for number in 0..JOBS {
        store.append(&Message::new(TOPIC, number % 20, b"job")).unwrap();
    }
    let jobs = cursor.poll(limits, Duration::ZERO).unwrap();
    assert_eq!(jobs.len(), JOBS as usize);
    cursor.flush().unwrap();
    disk.set_capacity(Path::new("/"), 0);
    // Equal reasons would be saved only once.
    for (number, job) in jobs.iter().enumerate() {
        cursor.nack(job.lease(), Duration::ZERO, Some(&format!("{number:01000}"))).unwrap();
    }
    cursor.flush().unwrap();
    disk.set_capacity(Path::new("/"), 1 << 40);
    let store = open(&Arc::new(disk.kill()), options).unwrap();
    let cursor = store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap();
    assert!(cursor.poll(limits, Duration::ZERO).unwrap().is_empty());
    let dead = cursor.jobs(JobState::Dead, usize::MAX).unwrap();
    assert_eq!(dead.len(), JOBS as usize);
    let has_reasons =
        dead.iter().all(|job| job.reason.as_ref().is_some_and(|text| text.len() == 1000));
    known_fault("full-disk-loses-reasons", has_reasons);
}
