//! Tests of `serve --http`. `tests/monitoring` has those with a browser and with promtool.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::Value;
use spanlog::{Message, Options, Store};

use crate::run::{Cli, command, entries_below};

const HANG_TIMEOUT: Duration = Duration::from_secs(120);

/// `spanlog serve --http` on the store of a [`Cli`]. It is killed on drop.
struct Server {
    child: Child,
    address: String,
}

impl Server {
    fn start(cli: &Cli, options: &str) -> Self {
        let words = cli.words(&format!("serve --json --http 0 {options}"));
        let mut child = command(&words).stderr(Stdio::null()).spawn().unwrap();
        let first = BufReader::new(child.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        let first: Value = serde_json::from_str(&first).unwrap();
        Self { child, address: first["http"].as_str().unwrap().to_owned() }
    }

    /// Returns the status and the body of the response.
    fn request(&self, line: &str, host: &str) -> (u16, String) {
        let mut stream = TcpStream::connect(&self.address).unwrap();
        stream.set_read_timeout(Some(HANG_TIMEOUT)).unwrap();
        write!(stream, "{line} HTTP/1.1\r\nHost: {host}\r\n\r\n").unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        (head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned())
    }

    /// Waits until the response has this status and contains `text`.
    #[track_caller]
    fn wait_for(&self, path: &str, status: u16, text: &str) {
        let start = Instant::now();
        loop {
            let response = self.request(&format!("GET {path}"), &self.address);
            if response.0 == status && response.1.contains(text) {
                return;
            }
            assert!(start.elapsed() < HANG_TIMEOUT, "{response:?}");
            sleep(Duration::from_millis(50));
        }
    }

    fn signal(&self, name: &str) {
        let kill = format!("kill -{name} {}", self.child.id());
        assert!(Command::new("sh").args(["-c", &kill]).status().unwrap().success());
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.child.kill().and_then(|()| self.child.wait()));
    }
}

#[test]
fn the_server_is_local_and_read_only() {
    let cli = Cli::filled(10);
    let changes = || {
        let entries = entries_below(&cli.path("")).into_iter();
        entries.map(|(path, found)| (path, found.modified().unwrap())).collect::<Vec<_>>()
    };
    let before = changes();
    let mut server = Server::start(&cli, "");
    assert!(server.address.starts_with("127.0.0.1:"));
    assert_eq!(server.request("GET /healthz", "localhost:1"), (200, "healthy\n".into()));
    assert_eq!(server.request("HEAD /", "localhost"), (200, String::new()));
    assert_eq!(server.request("GET /", "rebound.example").0, 403);
    assert_eq!(server.request("POST /", "localhost").0, 405);
    assert_eq!(server.request("GET /../store/lock", "localhost").0, 404);
    let second = cli.run(&format!("serve --http {}", server.address));
    assert!(second.code == 1 && second.stderr.contains("cannot listen"), "{second:?}");
    server.signal("TERM");
    assert_eq!(server.child.wait().unwrap().code(), Some(0));
    assert_eq!(changes(), before);
}

#[test]
fn programs_start_and_stop_beside_the_server() {
    let cli = Cli::new();
    let server = Server::start(&cli, "");
    server.wait_for("/healthz", 503, "unreadable: ");
    server.wait_for("/metrics", 200, "\nspanlog_healthy 0\n");
    for (count, is_shared) in (1..).zip([false, true, true]) {
        let options = Options::new().segment_size(1 << 16).shared(is_shared);
        let store = Store::open(cli.path("store"), options).unwrap();
        store.append(&Message::new("web", 0, b"tea")).unwrap();
        server.wait_for("/metrics", 200, &format!("\nspanlog_appended_messages_total {count}\n"));
        server.wait_for("/metrics", 200, &format!("\nspanlog_owner_up {}\n", u8::from(is_shared)));
        server.wait_for("/healthz", 200, "healthy");
    }
}

#[test]
fn health_follows_a_disk_that_disappears_and_returns() {
    let cli = Cli::filled(2000);
    let server = Server::start(&cli, "");
    fs::rename(cli.path("b"), cli.path("lost")).unwrap();
    server.wait_for("/healthz", 503, &format!("offline: {} is offline", cli.text("b")));
    server.wait_for("/metrics", 200, &format!("online{{directory=\"{}\"}} 0", cli.text("b")));
    fs::rename(cli.path("lost"), cli.path("b")).unwrap();
    server.wait_for("/healthz", 200, "healthy");
}

#[test]
fn an_owner_that_hangs_is_reported() {
    let cli = Cli::filled(10);
    let owner = Server::start(&cli, "--owner");
    owner.wait_for("/metrics", 200, "\nspanlog_owner_up 1\n");
    let server = Server::start(&cli, "--timeout 2s");
    owner.signal("STOP");
    server.wait_for("/healthz", 503, "unresponsive: ");
    assert_eq!(cli.run("disks --timeout 2s").code, 17);
    owner.signal("CONT");
    server.wait_for("/healthz", 200, "healthy");
}

#[test]
fn clients_that_send_nothing_lock_nobody_out() {
    let cli = Cli::filled(10);
    let server = Server::start(&cli, "");
    let mut idle: Vec<_> = (0..300).map(|_| TcpStream::connect(&server.address).unwrap()).collect();
    assert_eq!(server.request("GET /healthz", "localhost").0, 200);
    // The answer did not wait for their timeout, because the latest is still served.
    let last = idle.last_mut().unwrap();
    last.write_all(b"GET /healthz HTTP/1.0\r\n\r\n").unwrap();
    assert!(std::io::read_to_string(last).unwrap().ends_with("healthy\n"));
}

#[test]
fn a_leader_serves_http_too() {
    let cli = Cli::filled(10);
    let server = Server::start(&cli, "--peer-listen 0 --peer-allow-plain 127.0.0.1");
    server.wait_for("/", 200, "leading 0 followers");
}
