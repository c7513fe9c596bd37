//! TLS. The official clients for Java and Go use it by default, and those for Python and Node.js do
//! not. Like RocketMQ's proxy, the broker therefore accepts both unless it is given a certificate.

use std::error::Error;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::RwLock;
use spanlog_args::failure::{Failure, Outcome};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;

/// The first byte that a TLS client sends (RFC 8446, section 5.1).
const HANDSHAKE: u8 = 22;

type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// Performs the handshakes of new connections.
pub struct Tls {
    /// The files of a certificate chain and its key.
    files: Option<(PathBuf, PathBuf)>,
    acceptor: RwLock<TlsAcceptor>,
}

impl Tls {
    /// Uses the files of a certificate chain and its key, or else a new self-signed certificate.
    pub fn new(files: Option<(PathBuf, PathBuf)>) -> Outcome<Self> {
        Ok(Self { acceptor: RwLock::new(acceptor(files.as_ref())?), files })
    }

    /// Reads the files again, for new connections.
    pub fn reload(&self) -> Outcome<()> {
        if self.files.is_some() {
            *self.acceptor.write() = acceptor(self.files.as_ref())?;
        }
        Ok(())
    }

    /// Performs the handshake, unless the client uses plain text and may do so.
    pub async fn accept(
        &self,
        socket: TcpStream,
    ) -> io::Result<Either<TlsStream<TcpStream>, TcpStream>> {
        let mut first = [0];
        socket.peek(&mut first).await?;
        if self.files.is_some() || first == [HANDSHAKE] {
            let acceptor = self.acceptor.read().clone();
            acceptor.accept(socket).await.map(Either::Left)
        } else {
            Ok(Either::Right(socket))
        }
    }
}

fn acceptor(files: Option<&(PathBuf, PathBuf)>) -> Outcome<TlsAcceptor> {
    let (chain, key) = files.map_or_else(generate, read)?;
    let mut config = ServerConfig::builder_with_provider(default_provider().into())
        .with_safe_default_protocol_versions()
        .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, key))
        .map_err(cannot_set_up)?;
    // Classic clients do not negotiate a protocol.
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Arc::new(config).into())
}

fn generate() -> Outcome<Identity> {
    let new = rcgen::generate_simple_self_signed(["localhost".into()]).map_err(cannot_set_up)?;
    Ok((vec![new.cert.into()], PrivateKeyDer::Pkcs8(new.signing_key.serialize_der().into())))
}

fn read((chain, key): &(PathBuf, PathBuf)) -> Outcome<Identity> {
    let failure = |what, path: &PathBuf| {
        let path = path.clone();
        move |error| Failure::file(what, &path, &io::Error::other(error))
    };
    let certificates = CertificateDer::pem_file_iter(chain).and_then(Iterator::collect);
    Ok((
        certificates.map_err(failure("read the certificate", chain))?,
        PrivateKeyDer::from_pem_file(key).map_err(failure("read the private key", key))?,
    ))
}

fn cannot_set_up(error: impl Error + Send + Sync + 'static) -> Failure {
    Failure::other("set up TLS", &io::Error::other(error))
}
