//! Tests of connections over real sockets.
#![allow(clippy::disallowed_methods)]

#[cfg(feature = "tls")]
#[path = "tls_tests.rs"]
mod tls;

use std::error::Error as _;
use std::net::{TcpListener, TcpStream};
use std::thread::scope;

use super::*;

/// Returns a network that listens on a free port, and whose calls do not time out.
fn network(settings: &[&str]) -> Network {
    try_network(settings).unwrap()
}

fn try_network(settings: &[&str]) -> Result<Network> {
    let defaults = ["peer_listen=0", "peer_timeout=1h", "peer_allow_plain=127.0.0.0/8"];
    Network::new(&Options::parse(defaults.iter().chain(settings))?)
}

fn address(network: &Network) -> String {
    network.local_address().unwrap().to_string()
}

/// Returns the outcomes of `connect` and of the handshake on the side of `server`.
fn meet(server: &Network, connect: impl FnOnce() -> Result<Stream>) -> [Result<Stream>; 2] {
    scope(|threads| {
        let accepted = threads.spawn(|| {
            let mut stream = server.accept().unwrap();
            server.handshake(&mut stream).map(|()| stream)
        });
        [connect(), accepted.join().unwrap()]
    })
}

fn pair(client: &Network, server: &Network) -> [Stream; 2] {
    meet(server, || client.connect(&address(server))).map(Result::unwrap)
}

/// Returns the kind of the system's error.
fn cause(error: &Error) -> io::ErrorKind {
    assert_eq!(error.kind(), ErrorKind::Io, "{error}");
    error.source().unwrap().downcast_ref::<io::Error>().unwrap().kind()
}

/// Checks transfers in both directions, a timeout, and the end of the connection.
fn check_transfers([mut one, mut other]: [Stream; 2]) {
    let sent: Vec<u8> = (0..1_000_003_u32).map(|at| (at % 251) as u8).collect();
    let mut received = vec![0; sent.len()];
    scope(|threads| {
        threads.spawn(|| one.write_all(&sent).unwrap());
        received.chunks_mut(70_001).for_each(|part| other.read_exact(part).unwrap());
    });
    assert!(received == sent);
    other.set_timeout(Duration::ZERO).unwrap();
    assert_eq!(cause(&other.read_exact(&mut [0]).unwrap_err()), io::ErrorKind::TimedOut);
    other.write_all(b"bye").unwrap();
    drop(other);
    one.read_exact(&mut received[..3]).unwrap();
    assert_eq!(&received[..3], b"bye");
    let error = one.read_exact(&mut [0]).unwrap_err();
    assert_eq!(cause(&error), io::ErrorKind::UnexpectedEof);
    assert!(error.message().contains(&one.address().to_string()), "{error}");
}

/// Checks that `close` ends calls whose peers stay open and silent.
fn check_close(node: &Network, peer: &Network) {
    let [mut reader, _first] = pair(node, peer);
    let [_second, mut writer] = pair(peer, node);
    scope(|threads| {
        threads.spawn(|| assert!(node.accept().is_none()));
        threads.spawn(|| reader.read_exact(&mut [0]).unwrap_err());
        threads.spawn(|| while writer.write_all(&[0; 1 << 16]).is_ok() {});
        // Makes it likely that they are blocked. They have to end in either case.
        sleep(Duration::from_millis(50));
        node.close();
    });
    assert_eq!(node.connect(&address(peer)).unwrap_err().kind(), ErrorKind::Closed);
}

#[test]
fn plain_streams_carry_bytes() {
    check_transfers(pair(&network(&["peer_listen=none"]), &network(&[])));
}

#[test]
fn close_ends_all_plain_calls() {
    check_close(&network(&[]), &network(&[]));
}

#[test]
fn nothing_listens_by_default() {
    let network = Network::new(&Options::new()).unwrap();
    assert!(network.local_address().is_none() && network.accept().is_none());
}

#[test]
fn port_is_taken_until_close() {
    // On Linux, no other test uses this address, so none can take the port in between.
    let host = if cfg!(target_os = "linux") { "127.19.0.1" } else { "127.0.0.1" };
    let first = network(&[&format!("peer_listen={host}:0")]);
    let same = format!("peer_listen={}", address(&first));
    let error = try_network(&[&same]).unwrap_err();
    assert_eq!(cause(&error), io::ErrorKind::AddrInUse);
    assert!(error.message().contains(&address(&first)), "{error}");
    let _open = pair(&first, &first);
    first.close();
    assert_eq!(network(&[&same]).local_address(), first.local_address());
}

#[test]
fn failed_connections_name_the_address() {
    for target in ["127.0.0.1:0", "127.0.0.1"] {
        let error = network(&[]).connect(target).unwrap_err();
        assert!(error.kind() == ErrorKind::Io && error.message().contains(target), "{error}");
    }
}

#[test]
fn connection_lasts_until_its_last_clone_is_dropped() {
    let node = network(&[]);
    let [first, mut other] = pair(&node, &node);
    let mut clone = first.try_clone().unwrap();
    drop(first);
    clone.write_all(b"x").unwrap();
    other.read_exact(&mut [0]).unwrap();
    // Like a child process, which has its own descriptor.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let stream = node.connect_plain(&listener.local_addr().unwrap().to_string()).unwrap();
    let connection = node.connections.lock().as_ref().unwrap().last().unwrap().upgrade();
    let _copy = connection.unwrap().socket.try_clone().unwrap();
    drop(stream);
    assert_eq!(io::Read::read(&mut listener.accept().unwrap().0, &mut [0]).unwrap(), 0);
    clone.try_clone().unwrap().shutdown();
    assert!(clone.write_all(b"x").is_err() && other.read_exact(&mut [0]).is_err());
}

/// Connects to `server`, and waits until it closes the connection.
fn expect_refusal(server: &Network) {
    let mut socket = TcpStream::connect(address(server)).unwrap();
    assert_eq!(io::Read::read(&mut socket, &mut [0]).unwrap(), 0);
}

#[test]
fn addresses_outside_the_allow_list_are_refused() {
    let server = network(&["peer_allow_plain=10.0.0.0/8,127.0.0.2"]);
    scope(|threads| {
        threads.spawn(|| assert!(server.accept().is_none()));
        expect_refusal(&server);
        server.close();
    });
}

#[test]
fn accepted_connections_are_limited_and_strangers_give_way() {
    let server = network(&[]);
    let [mut stranger, _accepted] = pair(&server, &server);
    let mut open = Vec::new();
    for _ in 0..MAX_ACCEPTED {
        open.push(pair(&server, &server));
        open.last().unwrap()[1].set_established();
    }
    assert_eq!(cause(&stranger.read_exact(&mut [0]).unwrap_err()), io::ErrorKind::UnexpectedEof);
    let [client, accepted] = meet(&server, || {
        expect_refusal(&server);
        open.pop();
        server.connect(&address(&server))
    });
    assert!(client.is_ok() && accepted.is_ok());
}

#[test]
fn files_for_tls_are_set_together() {
    let options = Options::parse(["peer_cert=a.pem", "peer_ca=b.pem"]).unwrap();
    assert_eq!(options.validate().unwrap_err().kind(), ErrorKind::Invalid);
    assert_eq!(Network::new(&options).unwrap_err().kind(), ErrorKind::Invalid);
    let error = try_network(&["peer_cert=/no/a", "peer_key=/no/b", "peer_ca=/no/c"]).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Invalid);
    assert_eq!(error.path().is_some(), cfg!(feature = "tls"), "{error}");
}
