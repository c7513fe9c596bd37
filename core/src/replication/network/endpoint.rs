//! Listens, connects, and ends all connections when the store is closed.

use std::fmt::Display;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use spanlog_engine::base::sync::{Mutex, RwLock};
use spanlog_engine::disk::Deadline;
use spanlog_engine::engine::background::sleep;
use spanlog_engine::error::{Error, ErrorKind, Result};

use super::stream::{Connection, Stream, failure, refusal};
use super::tls::Tls;
use crate::options::{AddressSet, Options};
use crate::replication::network::tcp::{TcpPort, TcpSocket};

/// The maximum number of accepted connections that are open at a time. Each one takes a thread.
const MAX_ACCEPTED: usize = 64;

/// The pause after a failure to accept a connection, for example for lack of descriptors.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The minimum time between two warnings, which any host can cause.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The listening port and the connections of a store.
#[derive(Debug)]
pub struct Network {
    /// `None` without `peer_listen`, and after `close`. `accept` holds the lock while it waits.
    port: RwLock<Option<TcpPort>>,
    address: Option<SocketAddr>,
    /// The option `peer_allow_plain`.
    allowed: AddressSet,
    timeout: Duration,
    tls: Option<Arc<Tls>>,
    /// `None` after `close`.
    connections: Mutex<Option<Vec<Weak<Connection>>>>,
    next_warning: Mutex<Deadline>,
}

impl Network {
    /// Loads the certificates, and listens on `peer_listen` if it is set.
    ///
    /// # Errors
    /// `Invalid` for unusable certificates; `Io` if the address cannot be bound.
    pub fn new(options: &Options) -> Result<Self> {
        let tls = Tls::load(options)?.map(Arc::new);
        let (port, address) = match options.peer_listen {
            Some(at) => {
                let (port, address) =
                    TcpPort::bind(at).map_err(|source| failure("listen on", at, source))?;
                (Some(port), Some(address))
            }
            None => (None, None),
        };
        Ok(Self {
            port: RwLock::new(port),
            address,
            allowed: options.peer_allow_plain.clone(),
            timeout: options.peer_timeout,
            tls,
            connections: Mutex::new(Some(Vec::new())),
            next_warning: Mutex::new(Deadline::after(Duration::ZERO)),
        })
    }

    /// Returns the bound address.
    pub fn local_address(&self) -> Option<SocketAddr> {
        self.address
    }

    /// Authenticates the other side of an accepted connection, unless its address needs no TLS.
    pub fn handshake(&self, stream: &mut Stream) -> Result<()> {
        stream.handshake(self.allowed.contains(stream.address().ip()))
    }

    /// Waits for a connection that may be allowed. The caller must call [`Network::handshake`]
    /// next. Returns `None` without `peer_listen`, and after [`Network::close`].
    pub fn accept(&self) -> Option<Stream> {
        let port = self.port.read();
        loop {
            match port.as_ref()?.next() {
                Ok(socket) => match self.admit(socket?) {
                    Ok(stream) => return Some(stream),
                    Err(error) if error.kind() == ErrorKind::Closed => return None,
                    Err(error) => self.warn(&error),
                },
                Err(source) => {
                    self.warn(&failure("accept a connection on", self.address?, source));
                    sleep(RETRY_DELAY);
                }
            }
        }
    }

    /// Connects to `host:port`, with TLS if it is configured. If the other side refuses the
    /// certificate of this node, the first read fails.
    ///
    /// # Errors
    /// `Io` if the connection or the handshake fails; `Closed` after [`Network::close`].
    pub fn connect(&self, address: &str) -> Result<Stream> {
        let mut stream = self.connect_plain(address)?;
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        stream.start_tls(Some(host.trim_matches(['[', ']'])))?;
        Ok(stream)
    }

    /// Connects to `host:port` without TLS. Tries each address of the host.
    ///
    /// # Errors
    /// `Io` if the connection fails; `Closed` after [`Network::close`].
    pub fn connect_plain(&self, address: &str) -> Result<Stream> {
        self.check_open()?;
        let mut last = io::ErrorKind::AddrNotAvailable.into();
        for at in address.to_socket_addrs().map_err(|error| failure("resolve", address, error))? {
            match TcpSocket::open(at, self.timeout) {
                Ok(socket) => return self.register(Connection::new(socket, at, false)),
                Err(source) => last = source,
            }
            self.check_open()?;
        }
        Err(failure("connect to", address, last))
    }

    /// Frees the port, wakes [`Network::accept`], and shuts down all connections.
    pub fn close(&self) {
        let connections = self.connections.lock().take();
        for connection in connections.iter().flatten().filter_map(Weak::upgrade) {
            connection.socket.end();
        }
        if let Some(port) = &*self.port.read() {
            port.stop();
        }
        *self.port.write() = None;
    }

    fn check_open(&self) -> Result<()> {
        self.connections.lock().as_ref().map(drop).ok_or_else(closed)
    }

    fn admit(&self, socket: TcpSocket) -> Result<Stream> {
        let from = socket.peer_addr().map_err(|source| failure("identify", "a peer", source))?;
        let from = SocketAddr::new(from.ip().to_canonical(), from.port());
        if self.tls.is_none() && !self.allowed.contains(from.ip()) {
            return Err(refusal(from, "the address is not in the option peer_allow_plain"));
        }
        self.register(Connection::new(socket, from, true))
    }

    /// Adds a connection to those that `close` shuts down.
    fn register(&self, connection: Connection) -> Result<Stream> {
        let mut connections = self.connections.lock();
        let all = connections.as_mut().ok_or_else(closed)?;
        all.retain(|other| other.strong_count() > 0);
        let accepted = all.iter().filter_map(Weak::upgrade).filter(|other| other.is_accepted);
        let accepted: Vec<_> = accepted.collect();
        if connection.is_accepted && accepted.len() >= MAX_ACCEPTED {
            let Some(stranger) = first_to_give_way(&accepted) else {
                let reason = format!("{MAX_ACCEPTED} others are open");
                return Err(refusal(connection.address, &reason));
            };
            stranger.socket.end();
            all.retain(|other| other.as_ptr() != Arc::as_ptr(stranger));
        }
        let connection = Arc::new(connection);
        all.push(Arc::downgrade(&connection));
        Stream::new(connection, self.tls.clone(), self.timeout)
    }

    /// Logs a warning that another host can cause, unless there was one recently.
    pub fn warn(&self, error: &dyn Display) {
        let mut next = self.next_warning.lock();
        if next.remaining().is_zero() {
            *next = Deadline::after(WARNING_INTERVAL);
            log::warn!("{error}");
        }
    }
}

/// Returns the oldest connection that is not established, from the host that has most of them.
fn first_to_give_way(accepted: &[Arc<Connection>]) -> Option<&Arc<Connection>> {
    let strangers = || accepted.iter().filter(|one| !one.is_established.load(Ordering::Relaxed));
    let of_same_host = |one: &&Arc<Connection>| {
        strangers().filter(|other| other.address.ip() == one.address.ip()).count()
    };
    strangers().rev().max_by_key(of_same_host)
}

fn closed() -> Error {
    Error::new(ErrorKind::Closed, "the store is closed")
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
