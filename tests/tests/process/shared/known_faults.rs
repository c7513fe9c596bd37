//! Tests that show entries of `tests/known-faults.md`. Both end with the sharing of record queues,
//! so a refusal to share one counts as right.

use std::path::Path;
use std::sync::Arc;

use spanlog::{ErrorKind, Queue, QueueOptions};
use spanlog_tests::known_faults::known_fault;
use tempfile::tempdir;

use super::NOW;
use super::owner_faults::end_owner_at;
use super::queue::pop_all;

/// Returns `None` if record queues cannot be shared.
fn open(root: &Path) -> Option<Queue> {
    match Queue::open(root, QueueOptions::new().segment_size(4096).shared(true)) {
        Ok(queue) => Some(queue),
        Err(error) => {
            assert_eq!(error.kind(), ErrorKind::Invalid, "{error}");
            None
        }
    }
}

/// Only the owner knows of an acknowledgement that follows an unacknowledged record.
#[test]
fn an_acknowledged_record_is_not_delivered_again_after_a_takeover() {
    let dir = tempdir().unwrap();
    let is_right = open(dir.path()).is_none_or(|owner| {
        let client = open(dir.path()).unwrap();
        owner.push_many(&["a", "b"]).unwrap();
        owner.pop(NOW).unwrap().unwrap();
        client.ack_up_to(client.pop(NOW).unwrap().unwrap().end).unwrap();
        owner.close().unwrap();
        let records = pop_all(&client);
        assert_eq!(records[0], "a");
        records.len() == 1
    });
    known_fault("shared-queue-forgets-acknowledgements", is_right);
}

/// The owner stores the record, and ends before the client has its response.
#[test]
fn a_push_is_stored_once_although_the_owner_ends() {
    let dir = tempdir().unwrap();
    let is_right = open(dir.path()).is_none_or(|owner| {
        let owner = Arc::new(owner);
        end_owner_at(dir.path(), "two teapots", true, move || owner.close().unwrap());
        let client = open(dir.path()).unwrap();
        client.push(b"two teapots").unwrap();
        let records = pop_all(&client);
        assert_eq!(records[0], "two teapots");
        records.len() == 1
    });
    known_fault("shared-queue-repeats-a-push", is_right);
}
