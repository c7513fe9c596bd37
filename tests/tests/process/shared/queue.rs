//! A shared record queue with several handles.

use std::thread;

use spanlog::config::OnFull;
use spanlog::{Queue, QueueOptions};
use tempfile::tempdir;

use super::*;

fn open<const N: usize>(root: &Path, on_full: OnFull) -> [Queue; N] {
    let options = QueueOptions::new().segment_size(4096).capacity(16384).on_full(on_full);
    [(); N].map(|()| Queue::open(root, options.clone().shared(true)).unwrap())
}

/// Pops all records without acknowledging them.
pub fn pop_all(queue: &Queue) -> Vec<String> {
    std::iter::from_fn(|| queue.pop(NOW).unwrap()).map(|record| text(&record.body)).collect()
}

#[test]
fn an_ack_does_not_cover_the_records_of_other_clients() {
    let dir = tempdir().unwrap();
    let [owner, client] = open(dir.path(), OnFull::Refuse);
    client.push_many(&["a", "b", "c", "d"]).unwrap();
    let popped = [&client, &owner, &client, &owner].map(|queue| queue.pop(NOW).unwrap().unwrap());
    assert_eq!(kind(owner.ack_up_to(popped[0].end)), ErrorKind::Invalid);
    owner.ack_up_to(popped[1].end).unwrap();
    let reader = owner.reader("default").unwrap();
    assert!(!is_readable(reader.event_fd().unwrap(), NOW));
    client.close().unwrap();
    assert!(is_readable(reader.event_fd().unwrap(), NOW));
    assert_eq!(reader.stat().unwrap().unread_records, 2);
    assert_eq!(owner.pop_many(9, 99, NOW).unwrap().len(), 1, "b is not delivered again");
    assert_eq!(pop_all(&owner), ["c"]);
    // These two were popped after d, so its acknowledgement does not cover them.
    owner.ack_up_to(popped[3].end).unwrap();
    assert_eq!(owner.stat().unwrap().records, 4);
    owner.ack_up_to(popped[2].end).unwrap();
    assert_eq!(owner.stat().unwrap().records, 0);
}

#[test]
fn a_read_only_handle_gets_the_statistics_of_the_owner() {
    let dir = tempdir().unwrap();
    let [owner] = open(dir.path(), OnFull::Refuse);
    let end = owner.push(b"popped").unwrap();
    assert_eq!(pop_all(&owner), ["popped"]);
    let observer = Queue::open(&dir, QueueOptions::new().shared(true).read_only(true)).unwrap();
    assert_eq!(observer.stat().unwrap().readers[0].reading, end, "only the owner knows this");
}

#[test]
fn a_record_can_be_acknowledged_after_a_takeover() {
    let dir = tempdir().unwrap();
    let [owner, client] = open(dir.path(), OnFull::Refuse);
    owner.push_many(&["a", "b", "c"]).unwrap();
    let first = client.pop(NOW).unwrap().unwrap();
    owner.pop(NOW).unwrap().unwrap();
    owner.close().unwrap();
    client.ack_up_to(first.end).unwrap();
    assert_eq!(pop_all(&client), ["b", "c"]);
}

#[test]
fn a_blocked_push_survives_a_takeover() {
    let dir = tempdir().unwrap();
    let [owner, producer, consumer] = open(dir.path(), OnFull::Block(LONG));
    thread::scope(|scope| {
        scope.spawn(|| (0..50).for_each(|number| _ = producer.push(&[number; 2000]).unwrap()));
        for number in 0..50 {
            let end = consumer.pop(LONG).unwrap().inspect(|one| assert_eq!(one.body[0], number));
            consumer.ack_up_to(end.unwrap().end).unwrap();
            if number == 10 {
                owner.close().unwrap();
            }
        }
    });
}

#[test]
fn a_blocked_push_times_out_and_space_is_signaled_later() {
    let dir = tempdir().unwrap();
    let [_owner, client] = open(dir.path(), OnFull::Block(Duration::from_millis(250)));
    assert_eq!(kind((0..9).try_for_each(|_| client.push(&[0; 2000]).map(drop))), ErrorKind::Full);
    assert!(!is_readable(client.space_fd().unwrap(), NOW) && !client.wait_space(NOW).unwrap());
    client.ack_up_to(client.pop_many(9, 1 << 20, NOW).unwrap().end().unwrap()).unwrap();
    assert!(is_readable(client.space_fd().unwrap(), LONG) && client.wait_space(LONG).unwrap());
}

#[test]
fn returned_records_that_were_dropped_are_reported() {
    let dir = tempdir().unwrap();
    let [owner, client] = open(dir.path(), OnFull::DropOldest);
    owner.push(b"a").unwrap();
    assert_eq!(pop_all(&client), ["a"]);
    client.close().unwrap();
    (0..20).for_each(|_| _ = owner.push(&[b'b'; 2000]).unwrap());
    assert_eq!(kind(owner.pop(NOW)), ErrorKind::Gone);
    assert_eq!(pop_all(&owner).len() as u64, owner.stat().unwrap().records);
}

#[test]
fn a_takeover_does_not_restore_a_removed_reader() {
    let dir = tempdir().unwrap();
    let [owner, client] = open(dir.path(), OnFull::Refuse);
    let reader = client.reader("old").unwrap();
    owner.remove_reader("old").unwrap();
    assert_eq!(kind(reader.pop(LONG)), ErrorKind::Closed);
    assert!(client.verify().unwrap().is_sound);
    owner.close().unwrap();
    assert_eq!(kind(reader.pop(LONG)), ErrorKind::Closed);
    assert_eq!(client.stat().unwrap().readers, []);
}
