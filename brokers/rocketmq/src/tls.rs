//! TLS. The official clients for Java and Go use it by default, and those for Python and Node.js do
//! not. Like RocketMQ's proxy, the broker therefore accepts both unless it is given a certificate.

use std::error::Error;
use std::io;
use std::path::Path;
use std::sync::Arc;

use spanlog_cli::{Failure, Outcome};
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
#[derive(Clone)]
pub struct Tls {
    acceptor: TlsAcceptor,
    is_required: bool,
}

impl Tls {
    /// Uses the files of a certificate chain and its key, or else a new self-signed certificate.
    pub fn new(files: Option<(&Path, &Path)>) -> Outcome<Self> {
        let (chain, key) = files.map_or_else(generate, read)?;
        let mut config = ServerConfig::builder_with_provider(default_provider().into())
            .with_safe_default_protocol_versions()
            .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, key))
            .map_err(cannot_set_up)?;
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Self { acceptor: Arc::new(config).into(), is_required: files.is_some() })
    }

    /// Performs the handshake, unless the client uses plain text and may do so.
    pub async fn accept(
        &self,
        socket: TcpStream,
    ) -> io::Result<Either<TlsStream<TcpStream>, TcpStream>> {
        let mut first = [0];
        socket.peek(&mut first).await?;
        if self.is_required || first == [HANDSHAKE] {
            self.acceptor.accept(socket).await.map(Either::Left)
        } else {
            Ok(Either::Right(socket))
        }
    }
}

fn generate() -> Outcome<Identity> {
    let new = rcgen::generate_simple_self_signed(["localhost".into()]).map_err(cannot_set_up)?;
    Ok((vec![new.cert.into()], PrivateKeyDer::Pkcs8(new.signing_key.serialize_der().into())))
}

fn read((chain, key): (&Path, &Path)) -> Outcome<Identity> {
    let failure = |what, path| move |error| Failure::file(what, path, &io::Error::other(error));
    let certificates = CertificateDer::pem_file_iter(chain).and_then(Iterator::collect);
    Ok((
        certificates.map_err(failure("read the certificate", chain))?,
        PrivateKeyDer::from_pem_file(key).map_err(failure("read the private key", key))?,
    ))
}

fn cannot_set_up(error: impl Error + Send + Sync + 'static) -> Failure {
    Failure::other("set up TLS", &io::Error::other(error))
}
