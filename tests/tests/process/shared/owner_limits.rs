//! Faulty clients, which write to the socket themselves. They must not exhaust or block the owner.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;

use tempfile::tempdir;

use super::processes::{kill, start_owner};
use super::*;

const CALL: u8 = 2;
const VALUE: u8 = 5;
const ERROR: u8 = 6;

fn send(stream: &mut UnixStream, kind: u8, id: u64, body: &[u8]) {
    let len = body.len() as u64;
    stream.write_all(&[&[kind][..], &id.to_be_bytes(), &len.to_be_bytes(), body].concat()).unwrap();
}

/// Returns the kind of the response, or `None` if the connection has ended.
fn receive(stream: &mut UnixStream) -> Option<u8> {
    let mut header = [0; 17];
    stream.read_exact(&mut header).ok()?;
    let len = u64::from_be_bytes(header[9..].try_into().unwrap());
    stream.read_exact(&mut vec![0; len as usize]).ok()?;
    Some(header[0])
}

fn connect(root: &Path) -> UnixStream {
    let stream = UnixStream::connect(root.join(SOCKET)).unwrap();
    stream.set_read_timeout(Some(LONG)).unwrap();
    stream
}

fn hello() -> Vec<u8> {
    let version = env!("CARGO_PKG_VERSION");
    [&[version.len() as u8], version.as_bytes(), b"\x05store"].concat()
}

fn connect_as_client(root: &Path) -> UnixStream {
    let mut stream = connect(root);
    send(&mut stream, 0, 1, &hello());
    assert_eq!(receive(&mut stream), Some(VALUE));
    stream
}

#[test]
fn a_long_greeting_is_refused() {
    let dir = tempdir().unwrap();
    let _owner = open(&dir);
    let mut stream = connect(dir.path());
    send(&mut stream, 0, 1, &[hello(), vec![0; 1000]].concat());
    assert_eq!(receive(&mut stream), Some(ERROR));
}

#[test]
fn a_request_that_cannot_be_valid_is_refused_without_being_buffered() {
    let dir = tempdir().unwrap();
    let _owner = open(&dir);
    let client = open(&dir);
    let error = client.append(&Message::new("jobs", 0, &vec![0; 35 << 20])).unwrap_err();
    assert_eq!((error.kind(), error.limit()), (ErrorKind::TooLarge, Some(34 << 20)));
    assert_eq!(put(&client, "job"), 0);
}

#[test]
fn incomplete_requests_do_not_delay_other_clients() {
    let dir = tempdir().unwrap();
    let _owner = open(&dir);
    let mut streams: Vec<_> = (0..20).map(|_| connect_as_client(dir.path())).collect();
    let header = [&[CALL][..], &[0; 8], &(1_u64 << 20).to_be_bytes()].concat();
    streams.iter_mut().for_each(|stream| stream.write_all(&header).unwrap());
    assert_eq!(put(&open(&dir), &"a".repeat(500_000)), 0);
}

#[test]
fn the_owner_limits_a_wait() {
    let dir = tempdir().unwrap();
    let _owner = open(&dir);
    let mut stream = connect_as_client(dir.path());
    // Waits for an append after position 127, for 2^28 seconds.
    send(&mut stream, CALL, 0, &[0x0c, 127, 0x80, 0x80, 0x80, 0x80, 1, 0]);
    assert_eq!(receive(&mut stream), Some(VALUE));
}

#[cfg(target_os = "linux")]
#[test]
fn on_linux_one_process_cannot_take_all_connections() {
    let dir = tempdir().unwrap();
    let owner = start_owner(dir.path());
    let root = dir.path().join("store");
    let limit = libc::rlimit { rlim_cur: 128, rlim_max: 128 };
    let pid = owner.id() as libc::pid_t;
    // SAFETY: `limit` outlives the call, and the old limit may be null.
    assert_eq!(unsafe { libc::prlimit(pid, libc::RLIMIT_NOFILE, &limit, std::ptr::null_mut()) }, 0);
    let mut streams: Vec<_> = (0..200).map(|_| connect(&root)).collect();
    assert_eq!(receive(streams.last_mut().unwrap()), None);
    let descriptors = std::fs::read_dir(format!("/proc/{pid}/fd")).unwrap().count();
    assert!(descriptors < 110, "{descriptors} descriptors");
    assert!(spanlog_tests::fork::succeeds_in_child(|| put(&open(&root), "job") == 0));
    kill(owner);
}
