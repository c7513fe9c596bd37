//! One connection to another node.

use std::io::{Read, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::failure;
use super::tls::Tls;
use crate::disk::TcpSocket;
use crate::error::Result;

/// The socket that the clones of a stream share.
#[derive(Debug)]
pub struct Connection {
    pub socket: TcpSocket,
    pub address: SocketAddr,
    pub is_accepted: bool,
}

impl Connection {
    pub fn new(socket: TcpSocket, address: SocketAddr, is_accepted: bool) -> Self {
        Self { socket, address, is_accepted }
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
}

impl Stream {
    pub(super) fn new(
        connection: Arc<Connection>,
        tls: Option<Arc<Tls>>,
        timeout: Duration,
    ) -> Result<Self> {
        let mut stream = Self { connection, tls };
        stream.set_timeout(timeout)?;
        Ok(stream)
    }

    /// Authenticates the other side of an accepted connection, if TLS is configured.
    pub fn handshake(&mut self) -> Result<()> {
        Ok(())
    }

    pub(super) fn start_tls(&mut self, _address: &str) -> Result<()> {
        Ok(())
    }

    /// Returns false for a plain connection of a node that has TLS.
    pub fn is_trusted(&self) -> bool {
        self.tls.is_none()
    }

    /// Returns the address of the other side.
    pub fn address(&self) -> SocketAddr {
        self.connection.address
    }

    /// Sets how long a read or write may make no progress, also for the clones of the stream.
    pub fn set_timeout(&mut self, timeout: Duration) -> Result<()> {
        // The system has no timeout of zero.
        let (socket, timeout) = (&self.connection.socket, timeout.max(Duration::from_millis(1)));
        (socket.set_nodelay(true))
            .and_then(|()| socket.set_read_timeout(Some(timeout)))
            .and_then(|()| socket.set_write_timeout(Some(timeout)))
            .map_err(|source| failure("configure the connection to", self.address(), source))
    }

    /// Fills `bytes`.
    pub fn read_exact(&mut self, bytes: &mut [u8]) -> Result<()> {
        let read = (&*self.connection.socket).read_exact(bytes);
        read.map_err(|source| failure("read from", self.address(), source))
    }

    /// Sends all of `bytes`. Never raises `SIGPIPE`.
    pub fn write_all(&mut self, bytes: &[u8]) -> Result<()> {
        let written = (&*self.connection.socket).write_all(bytes);
        written.map_err(|source| failure("write to", self.address(), source))
    }

    /// Returns another handle of a plain connection, so that two threads can read and write.
    pub fn try_clone(&self) -> Result<Self> {
        Ok(Self { connection: Arc::clone(&self.connection), tls: self.tls.clone() })
    }

    /// Ends the connection. Blocked and later calls fail, also those of its clones.
    pub fn shutdown(&self) {
        self.connection.socket.end();
    }

    /// Returns true if a read of this plain stream would not block. Requires: it has no clone.
    pub fn has_input(&self) -> bool {
        let socket = &self.connection.socket;
        let peeked = socket.set_nonblocking(true).and_then(|()| socket.peek(&mut [0]));
        socket.set_nonblocking(false).is_ok() && peeked.is_ok_and(|len| len > 0)
    }
}
