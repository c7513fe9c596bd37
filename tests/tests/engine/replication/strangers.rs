//! Connections that are not from a node of the group.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::process::Command;

use spanlog::Store;
use spanlog_tests::small_store::{append, check, try_append};

use super::{Machine, elect, group, report, start_write, trio, wait_for};

fn connect(store: &Store) -> TcpStream {
    TcpStream::connect(report(store).address.unwrap()).unwrap()
}

/// Sends bytes, and returns the answer when the store has closed the connection.
fn exchange(store: &Store, request: &[u8]) -> Vec<u8> {
    let mut stream = connect(store);
    let mut answer = Vec::new();
    drop(stream.write_all(request));
    drop(stream.shutdown(Shutdown::Write));
    drop(stream.read_to_end(&mut answer));
    answer
}

/// Returns what a real follower sends: valid, but for another store of the same group.
fn requests_of_a_follower() -> Vec<u8> {
    let (_, [leader, _second, _third], link) = trio(true);
    append(&leader, 0..1);
    link.requests()
}

#[test]
fn only_listed_addresses_are_served_without_tls() {
    let leader = Machine::listening().with(&[("peer_allow_plain", "10.0.0.0/8")]).open();
    append(&leader, 0..5);
    // A RocketMQ slave begins with its position.
    for request in [vec![0; 8], requests_of_a_follower()] {
        assert_eq!(exchange(&leader, &request), b"");
    }
}

#[test]
fn idle_strangers_do_not_keep_a_node_with_a_certificate_out() {
    let folder = tempfile::tempdir().unwrap();
    let signed = "-CA ca.pem -CAkey ca.key -addext subjectAltName=IP:127.0.0.1";
    for (name, more) in [("ca", "-addext basicConstraints=critical,CA:true"), ("node", signed)] {
        let arguments = format!(
            "req -x509 -config /dev/null -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes \
             -subj /CN={name} -keyout {name}.key -out {name}.pem {more}"
        );
        let output =
            Command::new("openssl").args(arguments.split(' ')).current_dir(&folder).output();
        assert!(output.as_ref().unwrap().status.success(), "{output:?}");
    }
    let [leader, follower] = group().map(|machine| {
        let machine = machine.with(&[("peer_listen", "0"), ("peer_allow_plain", "none")]);
        let file = |name| Some(folder.path().join(name));
        let options = machine.options.peer_cert(file("node.pem")).peer_key(file("node.key"));
        Machine { options: options.peer_ca(file("ca.pem")), ..machine }.open()
    });
    // Half of them begin a TLS handshake.
    let strangers = || {
        [0, 1].repeat(50).into_iter().map(|len| {
            let mut stream = connect(&leader);
            drop(stream.write_all(&[0x16][..len]));
            stream
        })
    };
    let _before: Vec<_> = strangers().collect();
    elect(&leader, 1, &[&follower]);
    let connection = report(&leader).followers.remove(0).address;
    let _after: Vec<_> = strangers().collect();
    assert_eq!(exchange(&leader, &[0; 8]), b"");
    append(&leader, 0..5);
    assert_eq!(report(&leader).followers[0].address, connection, "the follower was displaced");
}

#[test]
fn implausible_requests_only_end_their_connections() {
    let valid = requests_of_a_follower();
    let mut requests = vec![b"GET / HTTP/1.1\r\n\r\n".to_vec(), i64::MAX.to_be_bytes().to_vec()];
    for at in 0..valid.len().min(120) {
        // The largest numbers, with a fixed and with a variable length.
        for bytes in [[0x7F].as_slice(), &[0xFF; 8], b"\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\x7F"] {
            let rest = valid.get(at + bytes.len()..).unwrap_or_default();
            requests.push([&valid[..at], bytes, rest].concat());
        }
    }
    let machines = group::<2>().map(|machine| machine.with(&[("peer_timeout", "1s")]));
    let [leader, follower] = machines.each_ref().map(Machine::open);
    elect(&leader, 1, &[&follower]);
    for (number, request) in (0..).zip(&requests) {
        [&leader, &follower].iter().for_each(|store| drop(connect(store).write_all(request)));
        if number % 8 == 0 {
            append(&leader, number / 8..number / 8 + 1);
        }
    }
    assert_eq!([&leader, &follower].map(|store| report(store).epoch), [1, 1]);
    drop((leader, follower));
    let [first, second] = machines.each_ref().map(Machine::open);
    elect(&second, 2, &[&first]);
    check(&second, 0..requests.len().div_ceil(8) as u32);
}

#[test]
fn a_slave_cannot_acknowledge_what_it_was_not_sent() {
    let leader = Machine::listening().with(&[("min_followers", "1")]).open();
    let mut slave = connect(&leader);
    slave.write_all(&[0; 8]).unwrap();
    wait_for(&leader, |report| !report.followers.is_empty());
    slave.write_all(&i64::MAX.to_be_bytes()).unwrap();
    drop(slave);
    // The log begins with the options of the leader.
    let seen = wait_for(&leader, |report| report.followers.is_empty());
    assert!(seen.acknowledged < Some(seen.flushed));
}

/// A slave cannot truncate its log.
#[test]
fn a_slave_of_a_group_gets_only_acknowledged_records() {
    let (_, [leader, _second, _third], link) = trio(true);
    let first_header = || {
        let mut slave = connect(&leader);
        slave.write_all(&[0; 8]).unwrap();
        let mut header = [0; 12];
        slave.read_exact(&mut header).unwrap();
        header
    };
    // The first connection waits until the followers know of it.
    first_header();
    let acknowledged = try_append(&leader, 0).unwrap().end;
    link.set_stalled(true);
    let waiting = start_write(&leader, |leader| try_append(leader, 1));
    assert_eq!(first_header()[8..], (acknowledged.get() as u32).to_be_bytes());
    link.set_stalled(false);
    waiting.join().unwrap().unwrap();
}
