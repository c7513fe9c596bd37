//! Mutual TLS 1.3 through rustls.

use std::fmt::{self, Debug, Display};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::WebPkiClientVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{
    ClientConfig, ClientConnection, Connection, RootCertStore, ServerConfig, ServerConnection,
};
use spanlog_engine::disk::Deadline;
use spanlog_engine::error::{Error, ErrorKind, Result};

use crate::options::Options;

/// The certificates of a node.
pub struct Tls {
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
}

/// The state of a TLS connection.
#[derive(Debug)]
pub struct Session(Box<Connection>);

impl Tls {
    /// Reads the certificates and the key. Returns `None` if TLS is not configured.
    pub fn load(options: &Options) -> Result<Option<Self>> {
        let Some([cert, key, ca]) = options.tls_files()? else { return Ok(None) };
        let provider = provider();
        let identity = Arc::new(identity(cert, key, &provider)?);
        let roots = Arc::new(authorities(ca)?);
        let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone());
        let mut server = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&TLS13])
            .expect("ring supports TLS 1.3")
            .with_client_cert_verifier(verifier.build().map_err(unusable("peer_ca", ca))?)
            .with_cert_resolver(identity.clone());
        let mut client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])
            .expect("ring supports TLS 1.3")
            .with_root_certificates(roots)
            .with_client_cert_resolver(identity);
        // Every connection verifies the certificates again.
        server.send_tls13_tickets = 0;
        client.resumption = Resumption::disabled();
        Ok(Some(Self { client: client.into(), server: server.into() }))
    }

    /// Performs the handshake: as a client of `host`, or without it as the server.
    pub fn start(
        &self,
        host: Option<&str>,
        socket: &TcpStream,
        deadline: Deadline,
    ) -> io::Result<Session> {
        let name = host.map(|host| ServerName::try_from(host.to_owned())).transpose();
        let connection = match name.map_err(io::Error::other)? {
            Some(name) => ClientConnection::new(self.client.clone(), name).map(Connection::from),
            None => ServerConnection::new(self.server.clone()).map(Connection::from),
        };
        let mut session = Session(Box::new(connection.map_err(io::Error::other)?));
        session.send(socket)?;
        while session.0.is_handshaking() {
            // Otherwise, a stranger could keep the connection by sending single bytes.
            if deadline.remaining().is_zero() {
                return Err(io::ErrorKind::TimedOut.into());
            }
            session.receive(socket)?;
        }
        Ok(session)
    }
}

impl Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").finish_non_exhaustive()
    }
}

// Not `rustls::Stream`: it takes a timeout for a non-blocking socket, and its vectored writes can
// raise SIGPIPE.
impl Session {
    /// Fills `bytes`.
    pub fn read_exact(&mut self, socket: &TcpStream, mut bytes: &mut [u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            match self.0.reader().read(bytes) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(len) => bytes = &mut bytes[len..],
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.receive(socket)?,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Sends all of `bytes`.
    pub fn write_all(&mut self, socket: &TcpStream, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            bytes = &bytes[self.0.writer().write(bytes)?..];
            self.send(socket)?;
        }
        Ok(())
    }

    /// Reads from the socket once, and sends the reply or the alert that this causes.
    fn receive(&mut self, mut socket: &TcpStream) -> io::Result<()> {
        match self.0.read_tls(&mut socket) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error),
            _ => {}
        }
        let processed = self.0.process_new_packets().map_err(io::Error::other);
        processed.and(self.send(socket))
    }

    /// Sends all buffered records.
    fn send(&mut self, mut socket: &TcpStream) -> io::Result<()> {
        let mut records = Vec::new();
        while self.0.wants_write() {
            self.0.write_tls(&mut records)?;
        }
        socket.write_all(&records)
    }
}

/// Returns the algorithms. The default provider of the process belongs to the host.
#[allow(deprecated, reason = "it lacks post-quantum key exchange; see docs/design/languages.md")]
pub fn provider() -> Arc<CryptoProvider> {
    rustls::crypto::ring::default_provider().into()
}

/// Reads the certificate chain of this node and its key, and checks that they belong together.
fn identity(cert: &Path, key: &Path, provider: &CryptoProvider) -> Result<SingleCertAndKey> {
    let chain = certificates(cert).map_err(unusable("peer_cert", cert))?;
    let secret = PrivateKeyDer::from_pem_file(key).map_err(unusable("peer_key", key))?;
    let secret = provider.key_provider.load_private_key(secret);
    let identity = CertifiedKey::new(chain, secret.map_err(unusable("peer_key", key))?);
    identity.keys_match().map_err(unusable("peer_cert", cert))?;
    Ok(identity.into())
}

fn authorities(path: &Path) -> Result<RootCertStore> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(path).map_err(unusable("peer_ca", path))? {
        roots.add(certificate).map_err(unusable("peer_ca", path))?;
    }
    Ok(roots)
}

/// Reads at least one certificate. Not through `Disk`, which refuses symbolic links.
fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, pem::Error> {
    let all = CertificateDer::pem_file_iter(path)?.collect::<Result<Vec<_>, _>>()?;
    if all.is_empty() { Err(pem::Error::NoItemsFound) } else { Ok(all) }
}

/// Returns a function that creates the error for the file of an option.
fn unusable<E: Display>(option: &str, path: &Path) -> impl FnOnce(E) -> Error {
    move |reason| {
        let message = format!("cannot use the file of option {option} ({reason})");
        Error::new(ErrorKind::Invalid, message).at(path)
    }
}
