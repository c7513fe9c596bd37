//! Clients of an owner that is suspended or gone, or whose socket is. Each call ends, and none
//! reports a failure as a result.

use std::io::{Read, Write};
use std::net::Shutdown;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::process::Child;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, thread};

use spanlog::config::DirectoryOptions;
use tempfile::tempdir;

use super::processes::{kill, start_owner};
use super::*;

const SHORT: Duration = Duration::from_millis(100);

/// Suspends a process until it is dropped.
struct Suspended(libc::pid_t);

impl Suspended {
    fn new(process: &Child) -> Self {
        let pid = process.id() as libc::pid_t;
        // SAFETY: the call takes only integers.
        unsafe { libc::kill(pid, libc::SIGSTOP) };
        // SAFETY: the status may be null.
        unsafe { libc::waitpid(pid, std::ptr::null_mut(), libc::WUNTRACED) };
        Self(pid)
    }
}

impl Drop for Suspended {
    fn drop(&mut self) {
        // SAFETY: the call takes only integers.
        unsafe { libc::kill(self.0, libc::SIGCONT) };
    }
}

/// Repeats a call that has a short timeout, which a busy machine can exceed.
fn answered<T>(call: impl Fn() -> Result<T>) -> T {
    let start = Instant::now();
    loop {
        match call() {
            Err(error) if error.kind() == ErrorKind::Unresponsive && start.elapsed() < LONG => {}
            outcome => return outcome.unwrap(),
        }
    }
}

#[test]
fn calls_fail_while_the_owner_is_suspended_and_work_afterwards() {
    let dir = tempdir().unwrap();
    let owner = start_owner(dir.path());
    let root = dir.path().join("store");
    let impatient = options().owner_timeout(SHORT);
    let store = answered(|| Store::open(&root, impatient.clone()));
    let observer = Store::open(&root, impatient.clone().read_only(true)).unwrap();
    let cursor = answered(|| store.cursor("jobs", "workers", CursorOptions::new()));
    let suspended = Suspended::new(&owner);
    let kinds = [
        kind(store.append(&Message::new("jobs", 0, b"late"))),
        kind(store.bounds("jobs", 0)),
        kind(store.wait("jobs", 0, QueueOffset::ZERO, Duration::MAX)),
        kind(cursor.poll(ReadLimits::new(), NOW)),
        kind(observer.metrics()),
        // More than the socket can buffer.
        kind(store.append(&Message::new("jobs", 0, &vec![0; 1 << 19]))),
        kind(Store::open(&root, impatient)),
    ];
    assert_eq!(kinds, [ErrorKind::Unresponsive; 7]);
    drop(suspended);
    assert_eq!(answered(|| store.bounds("jobs", 0)), None, "an abandoned call is not executed");
    kill(owner);
}

#[test]
fn a_wait_ends_with_its_timeout_although_another_thread_waits_for_the_owner() {
    let dir = tempdir().unwrap();
    let owner = start_owner(dir.path());
    let store = open(dir.path().join("store"));
    let cursor = workers(&store);
    put(&store, "job");
    let suspended = Suspended::new(&owner);
    thread::scope(|scope| {
        let patient = scope.spawn(|| take(&cursor, LONG));
        assert_eq!(take(&cursor, SHORT), None);
        drop(suspended);
        assert_eq!(patient.join().unwrap(), Some((0, 1)));
    });
    kill(owner);
}

/// Bindings wait in slices. If each slice abandoned its call, a slow owner would never deliver.
#[test]
fn a_wait_in_slices_gives_the_owner_the_whole_timeout() {
    let dir = tempdir().unwrap();
    let owner = start_owner(dir.path());
    let store = open(dir.path().join("store"));
    put(&store, "job");
    let suspended = Suspended::new(&owner);
    let resume = thread::spawn(|| {
        thread::sleep(Duration::from_millis(1500));
        drop(suspended);
    });
    let first_slice = |time| store.wait("jobs", 0, QueueOffset::ZERO, time).map(Some);
    assert_eq!(spanlog::internal::wait_in_slices(LONG, first_slice).unwrap(), Some(true));
    resume.join().unwrap();
    kill(owner);
}

#[test]
fn an_owner_that_waits_for_followers_is_not_unresponsive() {
    let dir = tempdir().unwrap();
    let listen = Some(([127, 0, 0, 1], 0).into());
    let mut leader = options().peer_listen(listen).min_followers(1);
    leader.set("peer_allow_plain", "127.0.0.1").unwrap();
    let _owner = Store::open(&dir, leader.replication_timeout(20 * SHORT)).unwrap();
    let client = answered(|| Store::open(&dir, options().owner_timeout(5 * SHORT)));
    let kind = answered(|| match client.append(&Message::new("jobs", 0, b"job")) {
        Err(error) if error.kind() != ErrorKind::Unresponsive => Ok(error.kind()),
        outcome => outcome.map(|_| panic!("no follower has the message")),
    });
    assert_eq!(kind, ErrorKind::Offline);
}

/// The new owner is a new node, which may have followed another leader in between.
#[test]
fn a_flush_reports_that_a_replicated_store_has_a_new_owner() {
    let dir = tempdir().unwrap();
    let mut leader = options().peer_listen(Some(([127, 0, 0, 1], 0).into()));
    leader.set("peer_allow_plain", "127.0.0.1").unwrap();
    let owner = Store::open(&dir, leader.clone()).unwrap();
    let client = Store::open(&dir, leader).unwrap();
    let cursor = workers(&client);
    put(&client, "job");
    cursor.ack(lease(&cursor, LONG).unwrap().0).unwrap();
    owner.close().unwrap();
    assert_eq!(kind(cursor.flush()), ErrorKind::LeaseLost);
    cursor.flush().unwrap();
}

#[test]
fn the_host_can_interrupt_a_call() {
    let dir = tempdir().unwrap();
    let owner = start_owner(dir.path());
    let forever = Duration::from_secs(86_400);
    let store = Store::open(dir.path().join("store"), options().owner_timeout(forever)).unwrap();
    let suspended = Suspended::new(&owner);
    assert_eq!(
        kind(spanlog::embedding::interruptible(|| true, || store.flush())),
        ErrorKind::Unresponsive
    );
    assert_eq!(kind(store.close()), ErrorKind::Unresponsive, "closing must not wait for a day");
    drop(suspended);
    kill(owner);
}

#[test]
fn every_report_fails_after_a_failed_takeover() {
    let dir = tempdir().unwrap();
    let disk = dir.path().join("disk");
    let root = dir.path().join("store");
    let owner = Store::open(&root, options().directory(DirectoryOptions::new(&disk))).unwrap();
    let client = open(&root);
    let cursor = workers(&client);
    let watch = cursor.watch().unwrap();
    put(&client, "job");
    owner.flush().unwrap();
    fs::rename(&disk, dir.path().join("unmounted")).unwrap();
    drop(owner);
    let kinds = [
        kind(client.bounds("jobs", 0)),
        kind(client.queues()),
        kind(client.watermarks()),
        kind(client.segments()),
        kind(client.deleted_segments()),
        kind(cursor.next_due_ms()),
        kind(watch.clear_event()),
    ];
    assert_eq!(kinds, [ErrorKind::Offline; 7]);
}

#[test]
fn a_removed_socket_is_created_again() {
    let dir = tempdir().unwrap();
    let _owner = open(&dir);
    let socket = dir.path().join(SOCKET);
    fs::remove_file(&socket).unwrap();
    assert_eq!(put(&open(&dir), "job"), 0);
    fs::set_permissions(&socket, fs::Permissions::from_mode(0o000)).unwrap();
    wait_until(|| socket.metadata().is_ok_and(|found| !found.permissions().readonly()));
}

#[test]
fn a_directory_in_place_of_the_socket_is_removed() {
    let dir = tempdir().unwrap();
    drop(open(&dir));
    fs::create_dir(dir.path().join(SOCKET)).unwrap();
    assert_eq!(put(&open(&dir), "job"), 0);
}

#[test]
fn the_owner_of_a_moved_store_leaves_the_socket_of_its_successor() {
    let dir = tempdir().unwrap();
    let root = dir.path().join("store");
    let old = open(&root);
    fs::rename(&root, dir.path().join("old")).unwrap();
    let _new = open(&root);
    drop(old);
    assert!(root.join(SOCKET).exists());
}

/// Replaces the socket by a proxy that is unable to receive the response to the first poll or pop.
fn lose_first_delivery(root: &Path) -> Arc<AtomicBool> {
    let real = root.join("real");
    fs::rename(root.join(SOCKET), &real).unwrap();
    let proxy = UnixListener::bind(root.join(SOCKET)).unwrap();
    let was_lost = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&was_lost);
    thread::spawn(move || {
        for client in proxy.incoming() {
            let owner = UnixStream::connect(&real).unwrap();
            let flag = Arc::clone(&flag);
            thread::spawn(move || forward(client.unwrap(), owner, &flag));
        }
    });
    was_lost
}

fn forward(mut client: UnixStream, mut owner: UnixStream, was_lost: &AtomicBool) {
    let mut bytes = [0; 4096];
    while let Ok(len @ 1..) = client.read(&mut bytes) {
        // A call of a handle, with the first kind of request.
        let is_poll = bytes[0] == 2 && bytes[8] != 0 && bytes[17] == 0;
        if is_poll && !was_lost.swap(true, Ordering::Relaxed) {
            owner.shutdown(Shutdown::Read).unwrap();
            owner.write_all(&bytes[..len]).unwrap();
            // Writing fails once the owner has closed the connection.
            return wait_until(|| (&owner).write(&[]).is_err());
        }
        owner.write_all(&bytes[..len]).unwrap();
        let len = owner.read(&mut bytes).unwrap();
        client.write_all(&bytes[..len]).unwrap();
    }
}

#[test]
fn a_job_that_was_not_received_keeps_its_attempt() {
    let dir = tempdir().unwrap();
    let owner = open(&dir);
    put(&owner, "job");
    let was_lost = lose_first_delivery(dir.path());
    let client = open(&dir);
    assert_eq!(take(&workers(&client), NOW), Some((0, 1)));
    assert!(was_lost.load(Ordering::Relaxed));
}

/// Makes `call` in a client whose owner ends when it gets a request that contains `text`. It has
/// executed that request if `is_executed`.
fn with_ending_owner<T>(
    dir: &Path,
    owner: Store,
    text: &str,
    is_executed: bool,
    call: impl FnOnce(&Store) -> T,
) -> T {
    end_owner_at(dir, text, is_executed, move || owner.close().unwrap());
    call(&open(dir))
}

/// Calls `end` when a client that connects later sends a request that contains `text`.
pub fn end_owner_at(
    dir: &Path,
    text: &str,
    is_executed: bool,
    end: impl Fn() + Clone + Send + 'static,
) {
    let real = dir.join("real");
    fs::rename(dir.join(SOCKET), &real).unwrap();
    let proxy = UnixListener::bind(dir.join(SOCKET)).unwrap();
    let text = text.as_bytes().to_vec();
    thread::spawn(move || {
        for client in proxy.incoming() {
            let Ok(server) = UnixStream::connect(&real) else { return };
            let end = end.clone();
            let text = text.clone();
            thread::spawn(move || {
                if forward_until(client.as_ref().unwrap(), &server, &text, is_executed) {
                    end();
                }
            });
        }
    });
}

/// Returns true after a request that contains `text`, whose response the client does not get.
fn forward_until(
    mut client: &UnixStream,
    mut owner: &UnixStream,
    text: &[u8],
    is_executed: bool,
) -> bool {
    let mut bytes = [0; 4096];
    while let Ok(len @ 1..) = client.read(&mut bytes) {
        let is_last = bytes[..len].windows(text.len()).any(|part| part == text);
        if is_last && !is_executed {
            return true;
        }
        let response = owner.write_all(&bytes[..len]).and_then(|()| owner.read(&mut bytes));
        let Ok(len @ 1..) = response else { break };
        if is_last {
            return true;
        }
        client.write_all(&bytes[..len]).unwrap();
    }
    false
}

#[test]
fn a_decision_has_the_same_result_if_the_owner_ends_during_the_call() {
    const ID: &str = "transaction 17";
    let decisions: [fn(&Store, &str) -> Result<()>; 2] = [Store::commit, Store::rollback];
    for earlier in [None, Some(decisions[0]), Some(decisions[1])] {
        for decide in decisions {
            for is_executed in [false, true] {
                let dir = tempdir().unwrap();
                let owner = open(&dir);
                owner.prepare(&Message::new("jobs", 0, b"paid").id(ID)).unwrap();
                if let Some(earlier) = earlier {
                    earlier(&owner, ID).unwrap();
                }
                let call = |client: &Store| decide(client, ID).err().map(|error| error.kind());
                let error = with_ending_owner(dir.path(), owner, ID, is_executed, call);
                assert_eq!(error, earlier.map(|_| ErrorKind::Invalid));
            }
        }
    }
}

#[test]
fn a_cancellation_whose_owner_ends_does_not_report_that_it_found_nothing() {
    let dir = tempdir().unwrap();
    let owner = open(&dir);
    owner.append(&Message::new("jobs", 0, b"pay").id("reminder").delay(LONG)).unwrap();
    let cancel = |client: &Store| kind(client.cancel("jobs", "reminder"));
    let error = with_ending_owner(dir.path(), owner, "reminder", true, cancel);
    assert_eq!(error, ErrorKind::Unresponsive);
}

/// A second deletion would also delete what was appended after the first.
#[test]
fn a_deletion_whose_owner_ends_is_not_repeated() {
    let dir = tempdir().unwrap();
    let owner = open(&dir);
    owner.append(&Message::new("replies", 0, b"old")).unwrap();
    let delete = |client: &Store| kind(client.delete_topic("replies", false));
    let error = with_ending_owner(dir.path(), owner, "replies", true, delete);
    assert_eq!(error, ErrorKind::Unresponsive);
}

#[test]
fn no_call_fails_because_the_owner_closes_the_store() {
    for _ in 0..10 {
        let dir = tempdir().unwrap();
        let owner = open(&dir);
        let client = open(&dir);
        let is_closed = AtomicBool::new(false);
        let (started, has_started) = std::sync::mpsc::channel();
        thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    while !is_closed.load(Ordering::Relaxed) {
                        assert_eq!(client.cancel("jobs", "reminder").unwrap(), 0);
                        started.send(()).unwrap();
                    }
                });
            }
            assert_eq!(has_started.iter().take(20).count(), 20);
            let outcome = owner.close();
            is_closed.store(true, Ordering::Relaxed);
            outcome.unwrap();
        });
    }
}
