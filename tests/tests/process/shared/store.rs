//! A shared store with several handles.

use std::io::{Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, thread};

use spanlog::config::{Compression, Role};
use spanlog::internal::disk::{Clock, OsDisk};
use spanlog::repair::Verification;
use spanlog::{Queue, QueueOptions};
use spanlog_tests::mounts::{Mount, mounted};
use tempfile::tempdir;

use super::*;

#[test]
fn handles_that_start_and_end_together_append_each_message_once() {
    let dir = tempdir().unwrap();
    let root = dir.path().join("new");
    thread::scope(|scope| {
        for number in 0..8 {
            let root = &root;
            scope.spawn(move || {
                let store = open(root);
                (0..100).for_each(|at| _ = put(&store, &format!("{number} {at:02}")));
                store.close().unwrap();
            });
        }
    });
    let mut found = bodies(&open(&root));
    found.sort();
    let expected = (0..800).map(|at| format!("{} {:02}", at / 100, at % 100));
    assert_eq!(found, expected.collect::<Vec<_>>());
    assert!(!root.join(SOCKET).exists());
}

#[test]
fn clients_keep_their_jobs_when_the_owner_changes() {
    let dir = tempdir().unwrap();
    let clock = Arc::new(Clock::manual(1 << 40));
    let open = || Store::open_on(Arc::new(OsDisk::new()), clock.clone(), &dir, options()).unwrap();
    let stores = [open(), open(), open()];
    let cursors = [0, 1, 2].map(|at| workers(&stores[at]));
    let leases = [0, 1, 2].map(|at| {
        put(&stores[at], "job");
        lease(&cursors[at], NOW).unwrap().0
    });
    stores[0].close().unwrap();
    assert_eq!(take(&cursors[1], NOW), None, "nothing is delivered in the grace period");
    cursors[1].extend(leases[0], LONG).unwrap();
    wait_until(|| cursors[1].next_due_ms().unwrap() > Some(clock.now_ms() + 60_000));
    clock.advance(60_000);
    assert_eq!(take(&cursors[1], NOW), None, "the jobs were reclaimed");
    cursors[1].ack_up_to(0, QueueOffset::new(3)).unwrap();
    stores[2].close().unwrap();
    cursors[1].lag().unwrap();
    clock.advance(60_000);
    assert_eq!(take(&cursors[1], NOW), Some((2, 2)), "the job of another handle stayed pending");
    assert_eq!(cursors[1].ack(leases[2]).unwrap_err().kind(), ErrorKind::LeaseLost);
    cursors[1].ack(leases[1]).unwrap();
}

/// Forwards requests to `owner`, but loses the response to the first one that contains "lost". If
/// it contains "unsent", the request is lost too.
fn forward(mut client: UnixStream, owner: &Path, was_lost: &AtomicBool) {
    let mut owner = UnixStream::connect(owner).unwrap();
    let mut bytes = [0; 4096];
    while let Ok(len @ 1..) = client.read(&mut bytes) {
        let is_marked = bytes[..len].windows(4).any(|part| part == b"lost");
        let is_unsent = bytes[..len].windows(6).any(|part| part == b"unsent");
        if is_unsent && !was_lost.swap(true, Ordering::Relaxed) {
            return;
        }
        owner.write_all(&bytes[..len]).unwrap();
        let len = owner.read(&mut bytes).unwrap();
        if is_marked && !was_lost.swap(true, Ordering::Relaxed) {
            return;
        }
        client.write_all(&bytes[..len]).unwrap();
    }
}

/// Returns a client that loses one response, and whether it has.
fn lossy_client(root: &Path) -> (Store, Arc<AtomicBool>) {
    let real = root.join("real");
    let was_lost = Arc::new(AtomicBool::new(false));
    fs::rename(root.join(SOCKET), &real).unwrap();
    let proxy = UnixListener::bind(root.join(SOCKET)).unwrap();
    let flag = was_lost.clone();
    thread::spawn(move || {
        for client in proxy.incoming() {
            let real = real.clone();
            let flag = flag.clone();
            thread::spawn(move || forward(client.unwrap(), &real, &flag));
        }
    });
    (open(root), was_lost)
}

#[test]
fn a_batch_whose_response_was_lost_is_stored_once() {
    let dir = tempdir().unwrap();
    let owner = open(&dir);
    let (client, was_lost) = lossy_client(dir.path());
    put(&owner, "lost");
    let batch = [Message::new("jobs", 0, b"lost"), Message::new("jobs", 0, b"too")];
    let receipt = client.append_many(&batch).unwrap();
    assert!(was_lost.load(Ordering::Relaxed));
    assert_eq!(
        (receipt.queue_offset.get(), receipt.end),
        (1, owner.watermarks().unwrap().appended)
    );
    assert_eq!(bodies(&client), ["lost", "lost", "too"]);
}

#[test]
fn a_compressed_message_whose_response_was_lost_is_stored_once() {
    let dir = tempdir().unwrap();
    let owner = Store::open(&dir, options().compression(Compression::Zlib)).unwrap();
    let (client, was_lost) = lossy_client(dir.path());
    let body = "lost".repeat(1000);
    assert_eq!(put(&client, &body), 0);
    assert!(was_lost.load(Ordering::Relaxed));
    assert_eq!(owner.messages("jobs", 0, QueueOffset::ZERO).count(), 1);
    let message = client.messages("jobs", 0, QueueOffset::ZERO).next().unwrap().unwrap();
    assert!(message.view().is_compressed());
    assert_eq!(message.body(), body.as_bytes());
}

#[test]
fn a_repeated_append_is_not_mistaken_for_an_earlier_message_with_its_id() {
    for topic in ["inbox", "jobs"] {
        let dir = tempdir().unwrap();
        let owner = open(&dir);
        let (client, was_lost) = lossy_client(dir.path());
        put(&client, "first");
        let message = |topic| Message::new(topic, 0, b"unsent").properties(&[("UNIQ_KEY", "17")]);
        let original = owner.append(&message(topic)).unwrap();
        assert_eq!(client.append(&message("jobs")).unwrap().position, original.end);
        assert!(was_lost.load(Ordering::Relaxed));
    }
}

#[test]
fn a_batch_with_ids_survives_a_lost_response() {
    let dir = tempdir().unwrap();
    let owner = open(&dir);
    let (client, was_lost) = lossy_client(dir.path());
    let known = Message::new("jobs", 0, b"known").id("17");
    owner.append(&known).unwrap();
    client.append_many(&[known, Message::new("jobs", 0, b"lost")]).unwrap();
    assert!(was_lost.load(Ordering::Relaxed));
    assert_eq!(bodies(&client), ["known", "lost"]);
}

/// Opens a store whose clock stands still, so that a grace period does not end.
fn open_frozen(root: &Path) -> Store {
    Store::open_on(Arc::new(OsDisk::new()), Arc::new(Clock::manual(1 << 40)), root, options())
        .unwrap()
}

/// Leaves the files of an owner whose client processes a job and has not reconnected yet.
fn leave_job_in_process(root: &Path) {
    let store = open_frozen(root);
    put(&store, "job");
    take(&workers(&store), NOW).unwrap();
    store.close().unwrap();
    fs::write(root.join(SOCKET), "").unwrap();
}

#[test]
fn the_grace_period_outlasts_an_owner_that_closes_at_once() {
    let dir = tempdir().unwrap();
    leave_job_in_process(dir.path());
    open_frozen(dir.path()).close().unwrap();
    assert_eq!(take(&workers(&open_frozen(dir.path())), NOW), None);
}

#[test]
fn no_job_runs_twice_while_owners_come_and_go() {
    let dir = tempdir().unwrap();
    let work = |round| {
        let store = open_frozen(dir.path());
        put(&store, "job");
        if round % 2 == 0 {
            let cursor = workers(&store);
            let (job, attempt) = lease(&cursor, LONG).unwrap();
            assert_eq!(attempt, 1);
            thread::sleep(Duration::from_millis(fastrand::u64(..10)));
            cursor.ack(job).unwrap();
        }
        store.close().unwrap();
    };
    thread::scope(|scope| (0..4).for_each(|_| _ = scope.spawn(|| (0..30).for_each(work))));
    assert_eq!(workers(&open_frozen(dir.path())).lag().unwrap().messages, 60);
}

#[test]
fn jobs_count_as_in_process_during_the_grace_period() {
    let dir = tempdir().unwrap();
    leave_job_in_process(dir.path());
    let store = open_frozen(dir.path());
    put(&store, "next");
    let in_order = CursorOptions::new().max_pending(1);
    assert_eq!(take(&store.cursor("jobs", "workers", in_order).unwrap(), NOW), None);
}

#[test]
fn the_socket_is_created_on_a_disk_without_free_inodes() {
    let dir = tempdir().unwrap();
    let Some(disk) = mounted("no inodes", Mount::tmpfs(dir.path(), 64 << 20)) else { return };
    disk.remount("nr_inodes=200").unwrap();
    let fill = || while fs::write(dir.path().join(fastrand::u64(..).to_string()), "").is_ok() {};
    let store = || open(dir.path().join("store"));
    put(&store(), "job");
    fill();
    assert_eq!(bodies(&store()), ["job"]);
}

#[test]
fn a_client_closes_most_connections_after_many_concurrent_calls() {
    let dir = tempfile::tempdir_in("/tmp").unwrap();
    let owner = open(&dir);
    let client = open(&dir);
    let name = dir.path().file_name().unwrap().to_str().unwrap();
    let sockets =
        || String::from_utf8_lossy(&fs::read("/proc/net/unix").unwrap()).matches(name).count();
    thread::scope(|scope| {
        (0..40).for_each(|_| _ = scope.spawn(|| client.wait("jobs", 0, QueueOffset::ZERO, LONG)));
        wait_until(|| sockets() > 30);
        put(&owner, "job");
    });
    wait_until(|| sockets() < 20);
}

#[test]
fn delays_and_transactions_survive_lost_responses() {
    let dir = tempdir().unwrap();
    let owner = open(&dir);
    let (client, was_lost) = lossy_client(dir.path());
    let lose_next = || assert!(was_lost.swap(false, Ordering::Relaxed));
    client.append(&Message::new("jobs", 0, b"lost").delay(LONG * 100)).unwrap();
    assert_eq!(client.delayed(None, 9).unwrap().len(), 1);
    for (id, decide) in [("lost-1", Store::commit as fn(_, _) -> _), ("lost-2", Store::rollback)] {
        lose_next();
        let properties = [("UNIQ_KEY", id)];
        let message = Message::new("jobs", 0, id.as_bytes()).properties(&properties);
        assert_eq!(client.prepare(&message).unwrap(), id);
        assert_eq!(owner.transactions(NOW, 9).unwrap().len(), 1);
        lose_next();
        decide(&client, id).unwrap();
    }
    assert_eq!(bodies(&client), ["lost-1"]);
}

#[test]
fn a_read_only_handle_gets_the_metrics_of_the_owner() {
    let dir = tempdir().unwrap();
    let owner = open(&dir);
    let monitor = Store::open(&dir, options().read_only(true)).unwrap();
    put(&owner, "job");
    take(&workers(&owner), NOW);
    assert_eq!(monitor.metrics().unwrap().delivered_messages, 1);
    owner.close().unwrap();
    assert!(!monitor.metrics().unwrap().is_writer);
}

#[test]
fn delays_do_not_end_early() {
    let dir = tempdir().unwrap();
    let store = open(&dir);
    let delay = Duration::from_millis(5);
    let cursor = workers(&store);
    let now_ms = || std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
    for _ in 0..20 {
        let before_ms = now_ms();
        store.append(&Message::new("later", 0, b"job").delay(LONG * 100)).unwrap();
        let due_ms = store.delayed(None, 99).unwrap().pop().unwrap().time_ms;
        assert!(due_ms > before_ms + (LONG * 100).as_millis() as i64);
        put(&store, "job");
        let (job, _) = lease(&cursor, NOW).unwrap();
        let start = std::time::Instant::now();
        cursor.nack(job, delay, None).unwrap();
        let (job, _) = lease(&cursor, LONG).unwrap();
        assert!(start.elapsed() >= delay);
        cursor.ack(job).unwrap();
    }
}

#[test]
fn order_and_kept_leases_survive_a_takeover() {
    let dir = tempdir().unwrap();
    let clock = Arc::new(Clock::manual(1 << 40));
    let open = || Store::open_on(Arc::new(OsDisk::new()), clock.clone(), &dir, options()).unwrap();
    let owner = open();
    let client = open();
    let options = CursorOptions::new().ordered(true).keep_leases(true);
    let [first, second] = [0, 1].map(|_| client.cursor("jobs", "broker", options.clone()).unwrap());
    ["one", "two"].into_iter().for_each(|body| _ = put(&owner, body));
    let (job, _) = lease(&first, LONG).unwrap();
    second.extend(job, LONG * 100).unwrap();
    let due_ms = second.next_due_ms().unwrap();
    owner.close().unwrap();
    assert_eq!(take(&first, NOW), None);
    first.close().unwrap();
    assert_eq!((take(&second, NOW), second.next_due_ms().unwrap()), (None, due_ms));
    second.dead_letter(job, None).unwrap();
    assert_eq!(take(&second, LONG), Some((1, 1)));
}

#[test]
fn a_client_waits_for_space() {
    let dir = tempdir().unwrap();
    let owner = open(&dir);
    let client = open(&dir);
    let log = dir.path().join("commitlog");
    client.set_usage(&log, spanlog::report::Usage::new(99, 1)).unwrap();
    assert_eq!(kind(client.append(&Message::new("jobs", 0, b"job"))), ErrorKind::Full);
    assert!(!is_readable(client.space_fd().unwrap(), NOW) && !client.wait_space(NOW).unwrap());
    owner.set_usage(&log, None).unwrap();
    assert!(is_readable(client.space_fd().unwrap(), LONG) && client.wait_space(LONG).unwrap());
}

#[test]
fn a_delayed_message_survives_a_trim_and_a_takeover() {
    let dir = tempdir().unwrap();
    let clock = Arc::new(Clock::manual(1 << 40));
    let open = || Store::open_on(Arc::new(OsDisk::new()), clock.clone(), &dir, options()).unwrap();
    let owner = open();
    let client = open();
    for key in ["kept", "canceled"] {
        client.append(&Message::new("jobs", 0, key.as_bytes()).keys(&[key]).delay(LONG)).unwrap();
    }
    let fill = |_| client.append(&Message::new("other", 0, &[0; 900_000])).unwrap();
    let last = [0, 1].map(fill)[1].position;
    assert_eq!(client.trim(last).unwrap(), last);
    assert_eq!(client.cancel("jobs", "canceled").unwrap(), 1);
    owner.close().unwrap();
    clock.advance(LONG.as_millis() as i64);
    assert_eq!(take(&workers(&client), LONG), Some((0, 1)));
    assert_eq!(bodies(&client), ["kept"]);
}

#[test]
fn the_descriptor_of_a_watch_outlives_the_owner() {
    let dir = tempdir().unwrap();
    let owner = open(&dir);
    let client = open(&dir);
    let watch = workers(&client).watch().unwrap();
    let descriptor = watch.event_fd().unwrap();
    let is_quiet = || {
        watch.clear_event().unwrap();
        !is_readable(descriptor, NOW)
    };
    assert!(is_quiet());
    put(&owner, "first");
    assert!(is_readable(descriptor, LONG) && watch.wait(NOW).unwrap());
    assert!(is_quiet());
    owner.close().unwrap();
    wait_until(is_quiet);
    put(&open(&dir), "second");
    assert!(is_readable(descriptor, LONG));
    client.close().unwrap();
    assert_eq!(kind(watch.clear_event()), ErrorKind::Closed);
    assert!(is_readable(descriptor, NOW));
    assert_eq!(kind(watch.wait(LONG)), ErrorKind::Closed);
}

#[test]
fn a_waiting_poll_survives_a_takeover_and_ends_with_its_store() {
    let dir = tempdir().unwrap();
    let owner = open(&dir);
    let client = open(&dir);
    let cursor = workers(&client);
    thread::scope(|scope| {
        let waiting = scope.spawn(|| take(&cursor, LONG));
        owner.close().unwrap();
        put(&client, "job");
        assert_eq!(waiting.join().unwrap(), Some((0, 1)));
        let waiting = scope.spawn(|| kind(cursor.poll(ReadLimits::new(), LONG)));
        client.close().unwrap();
        assert_eq!(waiting.join().unwrap(), ErrorKind::Closed);
    });
}

#[test]
fn a_takeover_keeps_changes_of_the_directories() {
    let dir = tempdir().unwrap();
    let [root, old, new] = ["root", "old", "new"].map(|name| dir.path().join(name));
    let open = || Store::open(&root, options().directory(&old)).unwrap();
    let owner = open();
    let client = open();
    client.add_directory(&new.into()).unwrap();
    client.set_role(&old, Role::Draining).unwrap();
    owner.close().unwrap();
    let roles: Vec<_> = client.disks().unwrap().iter().map(|disk| disk.role).collect();
    assert_eq!(roles, [Role::Draining, Role::ReadWrite]);
}

#[test]
fn a_client_gets_large_messages_and_reports_in_a_deep_directory() {
    let dir = tempdir().unwrap();
    let root = dir.path().join("long".repeat(50));
    let owner = open(&root);
    let client = open(&root);
    let large = "x".repeat(900_000);
    assert_eq!([put(&client, &large), put(&client, &large)], [0, 1]);
    assert_eq!(bodies(&client), [&*large, &large]);
    assert_eq!(client.inspect().unwrap().queues, owner.queues().unwrap());
    assert_eq!(client.plan_clean(true).unwrap().decisions.len(), 2);
    client.flush().unwrap();
    let mut verification = Verification::of(&client).unwrap();
    verification.run().unwrap();
    assert_eq!((verification.is_sound(), verification.report().records), (true, 2));
}

#[test]
fn all_handles_must_agree_to_share() {
    let dir = tempdir().unwrap();
    let alone = Store::open(&dir, options().shared(false)).unwrap();
    assert_eq!(kind(Store::open(&dir, options())), ErrorKind::Locked);
    drop(alone);
    let _owner = open(&dir);
    assert_eq!(kind(Store::open(&dir, options().shared(false))), ErrorKind::Locked);
    assert_eq!(kind(Store::open(&dir, options().background(false))), ErrorKind::Invalid);
}

#[test]
fn those_who_try_to_share_a_record_queue_are_told_to_use_a_store() {
    let dir = tempdir().unwrap();
    let _first = Queue::open(&dir, QueueOptions::new()).unwrap();
    let second = Queue::open(&dir, QueueOptions::new()).unwrap_err();
    assert_eq!(second.kind(), ErrorKind::Locked);
    let option = QueueOptions::new().set("shared", "true").unwrap_err();
    for error in [second, option] {
        assert!(error.to_string().contains("can only share a store"), "{error}");
    }
}

#[test]
fn a_link_to_the_socket_of_another_store_is_not_followed() {
    let dir = tempdir().unwrap();
    let other = tempdir().unwrap();
    let victim = open(&other);
    drop(open(&dir));
    std::os::unix::fs::symlink(other.path().join(SOCKET), dir.path().join(SOCKET)).unwrap();
    put(&open(&dir), "job");
    assert_eq!(bodies(&victim), [""; 0]);
}

#[test]
fn the_owner_survives_random_and_incomplete_requests() {
    let dir = tempdir().unwrap();
    let owner = open(&dir);
    let mut random = fastrand::Rng::with_seed(7);
    let send = |len| {
        let mut stream = UnixStream::connect(dir.path().join(SOCKET)).unwrap();
        stream.write_all(&(0..len).map(|_| random.u8(..)).collect::<Vec<_>>()).unwrap();
        stream
    };
    let _streams: Vec<_> = (0..40).map(send).collect();
    assert_eq!(put(&open(&dir), "job"), 0);
    owner.close().unwrap();
}

#[test]
fn the_owner_needs_no_descriptor_for_a_watch_that_is_not_polled() {
    let dir = tempdir().unwrap();
    let _owner = open(&dir);
    let client = open(&dir);
    let watches: Vec<_> = (0..200).map(|_| client.watch_appended().unwrap()).collect();
    let all = std::fs::read_dir("/proc/self/fd").unwrap();
    let targets = all.filter_map(|entry| entry.unwrap().path().read_link().ok());
    let targets: Vec<_> = targets.map(|target| target.display().to_string()).collect();
    let count = |kind| targets.iter().filter(|target| target.starts_with(kind)).count();
    // With the fallbacks, an event consists of both ends of a pipe.
    let events = count("anon_inode:[eventfd]") + count("pipe:") / 2;
    assert_eq!(events / watches.len(), 1, "{events} descriptors");
}
