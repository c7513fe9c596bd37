//! Replaces `tls.rs` without the feature `tls`. Its types have no values.

use std::io;
use std::net::TcpStream;

use spanlog_engine::disk::Deadline;
use spanlog_engine::error::{Error, ErrorKind, Result};

use crate::options::Options;

/// The certificates of a node.
#[derive(Debug)]
pub enum Tls {}

/// The state of a TLS connection.
#[derive(Debug)]
pub enum Session {}

impl Tls {
    /// Fails if TLS is configured.
    pub fn load(options: &Options) -> Result<Option<Self>> {
        if options.tls_files()?.is_none() {
            return Ok(None);
        }
        let text = "option peer_cert is not supported: spanlog was built without the feature tls";
        Err(Error::new(ErrorKind::Invalid, text))
    }

    pub fn start(&self, _: Option<&str>, _: &TcpStream, _: Deadline) -> io::Result<Session> {
        match *self {}
    }
}

impl Session {
    pub fn read_exact(&mut self, _: &TcpStream, _: &mut [u8]) -> io::Result<()> {
        match *self {}
    }

    pub fn write_all(&mut self, _: &TcpStream, _: &[u8]) -> io::Result<()> {
        match *self {}
    }
}
