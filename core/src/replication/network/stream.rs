//! One connection to another node.

use std::fmt::Display;
use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use spanlog_engine::disk::Deadline;
use spanlog_engine::error::{Error, ErrorKind, Result};

use super::tls::{Session, Tls};
use crate::replication::network::tcp::TcpSocket;

/// The first byte that a TLS client sends. A RocketMQ slave starts with a position.
const TLS_HANDSHAKE: u8 = 0x16;

/// The socket that the clones of a stream share.
#[derive(Debug)]
pub struct Connection {
    pub socket: TcpSocket,
    pub address: SocketAddr,
    pub is_accepted: bool,
    pub is_established: AtomicBool,
}

impl Connection {
    pub fn new(socket: TcpSocket, address: SocketAddr, is_accepted: bool) -> Self {
        Self { socket, address, is_accepted, is_established: AtomicBool::new(false) }
    }
}

impl Drop for Connection {
    /// Ends the connection even if a child process has a copy of its descriptor.
    fn drop(&mut self) {
        self.socket.end();
    }
}

/// A connection to another node. After a failed read or write, it must not be used again.
#[derive(Debug)]
pub struct Stream {
    connection: Arc<Connection>,
    tls: Option<Arc<Tls>>,
    session: Option<Session>,
    timeout: Duration,
}

impl Stream {
    pub(super) fn new(
        connection: Arc<Connection>,
        tls: Option<Arc<Tls>>,
        timeout: Duration,
    ) -> Result<Self> {
        let mut stream = Self { connection, tls, session: None, timeout };
        stream.set_timeout(timeout)?;
        Ok(stream)
    }

    /// Authenticates the other side of an accepted connection, unless it `may_be_plain`.
    pub(super) fn handshake(&mut self, may_be_plain: bool) -> Result<()> {
        if self.tls.is_some() {
            let first =
                self.peek().map_err(|source| failure("read from", self.address(), source))?;
            if first == TLS_HANDSHAKE {
                return self.start_tls(None);
            }
        }
        let reason = "it has no TLS, and is not in the option peer_allow_plain";
        if may_be_plain { Ok(()) } else { Err(refusal(self.address(), reason)) }
    }

    /// Notes that the other side is authenticated and has spoken. Until then, an accepted
    /// connection gives way to newer ones.
    pub fn set_established(&self) {
        self.connection.is_established.store(true, Ordering::Relaxed);
    }

    /// Starts TLS if it is configured: as a client of `host`, or without it as the server.
    pub(super) fn start_tls(&mut self, host: Option<&str>) -> Result<()> {
        let socket = &self.connection.socket;
        let deadline = Deadline::after(self.timeout);
        let session = self.tls.as_ref().map(|tls| tls.start(host, socket, deadline)).transpose();
        self.session =
            session.map_err(|source| failure("start TLS with", self.address(), source))?;
        Ok(())
    }

    /// Waits for the next byte, and returns it without consuming it.
    fn peek(&self) -> io::Result<u8> {
        let mut next = [0];
        loop {
            match self.connection.socket.peek(&mut next) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                outcome => return outcome.map(|_| next[0]),
            }
        }
    }

    /// Returns the address of the other side.
    pub fn address(&self) -> SocketAddr {
        self.connection.address
    }

    /// Sets how long a read or write may make no progress, also for the clones of the stream.
    pub fn set_timeout(&mut self, timeout: Duration) -> Result<()> {
        // The system has no timeout of zero.
        self.timeout = timeout.max(Duration::from_millis(1));
        let socket = &self.connection.socket;
        let configured = socket
            .set_nodelay(true)
            .and_then(|()| socket.set_read_timeout(Some(self.timeout)))
            .and_then(|()| socket.set_write_timeout(Some(self.timeout)));
        configured.map_err(|source| failure("configure the connection to", self.address(), source))
    }

    /// Fills `bytes`.
    pub fn read_exact(&mut self, bytes: &mut [u8]) -> Result<()> {
        let mut socket = &*self.connection.socket;
        let read = match &mut self.session {
            Some(session) => session.read_exact(socket, bytes),
            None => socket.read_exact(bytes),
        };
        read.map_err(|source| failure("read from", self.address(), source))
    }

    /// Sends all of `bytes`. Never raises `SIGPIPE`.
    pub fn write_all(&mut self, bytes: &[u8]) -> Result<()> {
        let mut socket = &*self.connection.socket;
        let written = match &mut self.session {
            Some(session) => session.write_all(socket, bytes),
            None => socket.write_all(bytes),
        };
        written.map_err(|source| failure("write to", self.address(), source))
    }

    /// Returns another handle of a plain connection, so that two threads can read and write.
    pub fn try_clone(&self) -> Result<Self> {
        if self.session.is_some() {
            return Err(Error::new(ErrorKind::Invalid, "cannot clone a TLS connection"));
        }
        Ok(self.handle())
    }

    /// Returns a handle with which another thread can [end](Stream::shutdown) the connection. The
    /// connection lasts until all handles are dropped.
    pub fn handle(&self) -> Self {
        let connection = Arc::clone(&self.connection);
        Self { connection, tls: self.tls.clone(), session: None, timeout: self.timeout }
    }

    /// Ends the connection. Blocked and later calls fail, also those of its clones.
    pub fn shutdown(&self) {
        self.connection.socket.end();
    }

    /// Returns true if a read of this plain stream would not block. Requires: it has no clone.
    pub fn has_input(&self) -> bool {
        debug_assert!(self.session.is_none(), "TLS would buffer input");
        let socket = &self.connection.socket;
        let peeked = socket.set_nonblocking(true).and_then(|()| socket.peek(&mut [0]));
        socket.set_nonblocking(false).is_ok() && peeked.is_ok_and(|len| len > 0)
    }
}

/// Returns the error for a connection that is not accepted.
pub fn refusal(from: SocketAddr, reason: &str) -> Error {
    Error::new(ErrorKind::Io, format!("refused a connection from {from}: {reason}"))
}

/// Returns the error for an operation that failed at `address`.
pub fn failure(operation: &str, address: impl Display, source: io::Error) -> Error {
    let source = match source.kind() {
        io::ErrorKind::WouldBlock => io::ErrorKind::TimedOut.into(),
        io::ErrorKind::UnexpectedEof => io::Error::new(source.kind(), "the connection was closed"),
        _ => source,
    };
    Error::new(ErrorKind::Io, format!("cannot {operation} {address}")).with_source(source)
}
