//! RocketMQ's remoting protocol, with JSON headers. A frame consists of its length, the length of
//! the header, the header, and a body. Both lengths have 4 bytes.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use serde_json::{Value, json};

/// The longest frame that RocketMQ accepts by default.
const MAX_FRAME_BYTES: u32 = 16 << 20;

/// RocketMQ's number for release 4.9.4. Name servers expect another body from those before 3.0.11.
const VERSION: u32 = 401;

/// The code of a response without an error.
pub const SUCCESS: u32 = 0;

/// A connection to a name server, or from a slave.
#[derive(Debug)]
pub struct Connection(pub TcpStream);

impl Connection {
    /// Connects to the first address of `HOST:PORT` that answers.
    pub fn open(address: &str, timeout: Duration) -> io::Result<Self> {
        let mut outcome = Err(ErrorKind::AddrNotAvailable.into());
        for address in address.to_socket_addrs()? {
            outcome = outcome.or_else(|_| TcpStream::connect_timeout(&address, timeout));
        }
        Self::new(outcome?, timeout)
    }

    /// Makes each read and write of `stream` wait up to `timeout`.
    pub fn new(stream: TcpStream, timeout: Duration) -> io::Result<Self> {
        stream.set_nonblocking(false)?;
        stream.set_read_timeout(Some(timeout))?;
        stream.set_write_timeout(Some(timeout))?;
        Ok(Self(stream))
    }

    /// Sends a request, and returns the body of its response.
    pub fn call(&mut self, code: u32, fields: &Value, body: &[u8]) -> io::Result<Vec<u8>> {
        self.send(json!({"code": code, "flag": 0, "opaque": 0, "extFields": fields}), body)?;
        let (header, body) = self.receive()?;
        let refusal = || format!("request {code} has failed: {}", header["remark"]);
        if header["code"] == SUCCESS { Ok(body) } else { Err(io::Error::other(refusal())) }
    }

    /// Answers the request with the header `request`.
    pub fn respond(&mut self, request: &Value, code: u32, body: &[u8]) -> io::Result<()> {
        self.send(json!({"code": code, "flag": 1, "opaque": request["opaque"]}), body)
    }

    fn send(&mut self, mut header: Value, body: &[u8]) -> io::Result<()> {
        header["language"] = "OTHER".into();
        header["version"] = VERSION.into();
        let header = header.to_string();
        let lengths = [4 + header.len() + body.len(), header.len()];
        let [frame_len, header_len] = lengths.map(|len| (len as u32).to_be_bytes());
        self.0.write_all(&[&frame_len, &header_len, header.as_bytes(), body].concat())
    }

    /// Returns the header and the body of the next frame.
    pub fn receive(&mut self) -> io::Result<(Value, Vec<u8>)> {
        // The top byte of the header's length is not 0 if the header is binary.
        let frame_len = self.read_len()?;
        let header_len = self.read_len()?;
        if frame_len > MAX_FRAME_BYTES || header_len.saturating_add(4) > frame_len {
            let text = "the frame is too long, or has no JSON header";
            return Err(io::Error::new(ErrorKind::InvalidData, text));
        }
        let mut header = vec![0; frame_len as usize - 4];
        self.0.read_exact(&mut header)?;
        let body = header.split_off(header_len as usize);
        Ok((serde_json::from_slice(&header)?, body))
    }

    fn read_len(&mut self) -> io::Result<u32> {
        let mut bytes = [0; 4];
        self.0.read_exact(&mut bytes).map(|()| u32::from_be_bytes(bytes))
    }
}
