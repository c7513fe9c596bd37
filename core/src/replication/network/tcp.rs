//! TCP sockets, which forked children do not keep open.

use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::ops::Deref;
use std::os::fd::AsFd;
use std::time::Duration;

use rustix::event::PollFlags;
use spanlog_engine::disk::{CloseOnFork, EventFd, poll};

/// A port that accepts connections.
#[derive(Debug)]
pub struct TcpPort {
    socket: CloseOnFork<TcpListener>,
    /// Ends the wait for a connection.
    stopped: EventFd,
}

/// One end of a connection.
#[derive(Debug)]
pub struct TcpSocket(CloseOnFork<TcpStream>);

impl TcpPort {
    /// Listens on `address`. Also returns the bound address, which differs for port 0.
    pub fn bind(address: SocketAddr) -> io::Result<(Self, SocketAddr)> {
        let stopped = EventFd::open()?;
        let socket = CloseOnFork::new(|| TcpListener::bind(address))?;
        socket.set_nonblocking(true)?;
        let bound = socket.local_addr()?;
        Ok((Self { socket, stopped }, bound))
    }

    /// Waits for a connection. Returns `None` after [`TcpPort::stop`].
    pub fn next(&self) -> io::Result<Option<TcpSocket>> {
        let both = [self.socket.as_fd(), self.stopped.descriptor()];
        let [_, stopped] = poll(both, PollFlags::IN, None)?;
        if !stopped.is_empty() {
            return Ok(None);
        }
        let socket = CloseOnFork::new(|| Ok(self.socket.accept()?.0))?;
        // On macOS, it inherits the mode of the listener.
        socket.set_nonblocking(false)?;
        Ok(Some(TcpSocket(socket)))
    }

    /// Ends the wait for a connection, now and in later calls.
    pub fn stop(&self) {
        self.stopped.raise();
    }
}

impl Drop for TcpPort {
    /// On Linux, frees the port even if a child that is being spawned still has its descriptor.
    fn drop(&mut self) {
        let _ = rustix::net::shutdown(&*self.socket, rustix::net::Shutdown::Both);
    }
}

impl TcpSocket {
    /// Connects to `address`.
    pub fn open(address: SocketAddr, timeout: Duration) -> io::Result<Self> {
        let socket = TcpStream::connect_timeout(&address, timeout)?;
        CloseOnFork::new(|| Ok(socket)).map(Self)
    }

    /// Ends waiting and later calls in both directions.
    pub fn end(&self) {
        // macOS refuses to end both directions if reading has already ended.
        let _ = self.shutdown(Shutdown::Both).or_else(|_| self.shutdown(Shutdown::Write));
    }
}

impl Deref for TcpSocket {
    type Target = TcpStream;

    fn deref(&self) -> &TcpStream {
        &self.0
    }
}
