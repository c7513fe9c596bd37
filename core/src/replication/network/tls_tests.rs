//! Tests of mutual TLS, with certificates from the command `openssl` of OpenSSL 3.

use std::io::Write;
use std::process::Command;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, ClientConnection, RootCertStore};
use tempfile::TempDir;

use super::*;

/// The certificate `node` for 127.0.0.1, signed by `ca`, and `stranger`, signed by `other`.
struct Certificates(TempDir);

impl Certificates {
    fn new() -> Self {
        let all = Self(TempDir::new().unwrap());
        for (node, ca) in [("node", "ca"), ("stranger", "other")] {
            all.create(ca, "-addext basicConstraints=critical,CA:true");
            let signer = format!("-CA {ca}.pem -CAkey {ca}.key");
            all.create(node, &format!("{signer} -addext subjectAltName=IP:127.0.0.1"));
        }
        all
    }

    fn create(&self, name: &str, more: &str) {
        let arguments = format!(
            "req -x509 -config /dev/null -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes \
             -subj /CN={name} -keyout {name}.key -out {name}.pem {more}"
        );
        let mut openssl = Command::new("openssl");
        let output = openssl.args(arguments.split(' ')).current_dir(&self.0).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    /// Returns a network with the files of `node`, unless `files` or `settings` replace them.
    fn try_network(&self, files: &[(&str, &str)], settings: &[&str]) -> Result<Network> {
        let usual = [("cert", "node.pem"), ("key", "node.key"), ("ca", "ca.pem")];
        let option = |&(name, file)| format!("peer_{name}={}/{file}", self.0.path().display());
        let options: Vec<_> = usual.iter().chain(files).map(option).collect();
        try_network(&[&options.iter().map(String::as_str).collect::<Vec<_>>(), settings].concat())
    }

    fn network(&self, settings: &[&str]) -> Network {
        self.try_network(&[], settings).unwrap()
    }

    /// Returns a network that trusts `ca`, but has a certificate of another authority.
    fn stranger(&self) -> Network {
        self.try_network(&[("cert", "stranger.pem"), ("key", "stranger.key")], &[]).unwrap()
    }
}

/// Returns the error of rustls.
fn tls_error(outcome: Result<impl std::fmt::Debug>) -> rustls::Error {
    let error = outcome.unwrap_err();
    let source = error.source().unwrap().downcast_ref::<io::Error>().unwrap();
    source.get_ref().and_then(|inner| inner.downcast_ref()).cloned().expect("an error of TLS")
}

#[test]
fn nodes_of_one_authority_exchange_bytes() {
    let node = Certificates::new().network(&[]);
    let streams = pair(&node, &node);
    assert_eq!(streams[0].try_clone().unwrap_err().kind(), ErrorKind::Invalid);
    check_transfers(streams);
}

#[test]
fn close_ends_all_calls_and_handshakes() {
    let certificates = Certificates::new();
    check_close(&certificates.network(&[]), &certificates.network(&[]));
    let node = certificates.network(&[]);
    let silent = network(&[]);
    let _client = silent.connect(&address(&node)).unwrap();
    let mut accepted = node.accept().unwrap();
    scope(|threads| {
        threads.spawn(|| accepted.handshake(false).unwrap_err());
        threads.spawn(|| node.connect(&address(&silent)).unwrap_err());
        let mut server = silent.accept().unwrap();
        server.read_exact(&mut [0]).unwrap();
        node.close();
        while server.read_exact(&mut [0]).is_ok() {}
    });
}

#[test]
fn certificates_of_another_authority_are_refused() {
    let certificates = Certificates::new();
    let node = certificates.network(&[]);
    let stranger = certificates.stranger();
    let unknown = rustls::Error::from(rustls::CertificateError::UnknownIssuer);
    let [client, server] = meet(&stranger, || node.connect(&address(&stranger)));
    assert_eq!(tls_error(client), unknown);
    assert!(server.is_err());
    // In TLS 1.3, a client learns of its refusal when it reads.
    let [client, server] = meet(&node, || stranger.connect(&address(&node)));
    assert_eq!(tls_error(server), unknown);
    assert!(client.unwrap().read_exact(&mut [0]).is_err());
}

#[test]
fn certificate_of_another_host_is_refused() {
    let node = Certificates::new().network(&[]);
    let name = format!("localhost:{}", node.local_address().unwrap().port());
    let [client, server] = meet(&node, || node.connect(&name));
    let rustls::Error::InvalidCertificate(reason) = tls_error(client) else { panic!() };
    assert!(matches!(reason, rustls::CertificateError::NotValidForNameContext { .. }), "{reason}");
    assert!(server.is_err());
}

#[test]
fn client_without_a_certificate_is_refused() {
    let certificates = Certificates::new();
    let node = certificates.network(&["peer_allow_plain=127.0.0.1"]);
    let mut roots = RootCertStore::empty();
    roots
        .add(CertificateDer::from_pem_file(certificates.0.path().join("ca.pem")).unwrap())
        .unwrap();
    let provider = crate::replication::network::tls::provider();
    let config =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.unwrap().with_root_certificates(roots).with_no_client_auth();
    let mut client = ClientConnection::new(config.into(), "127.0.0.1".try_into().unwrap()).unwrap();
    let mut socket = TcpStream::connect(address(&node)).unwrap();
    scope(|threads| {
        threads.spawn(|| client.complete_io(&mut socket));
        let outcome = node.handshake(&mut node.accept().unwrap());
        assert_eq!(tls_error(outcome), rustls::Error::NoCertificatesPresented);
    });
}

#[test]
fn plain_connections_must_be_allowed() {
    let certificates = Certificates::new();
    for (allowed, is_accepted) in [("none", false), ("127.0.0.2", false), ("127.0.0.1", true)] {
        let node = certificates.network(&[&format!("peer_allow_plain={allowed}")]);
        let mut client = node.connect_plain(&address(&node)).unwrap();
        client.write_all(&[0, 7]).unwrap();
        let mut server = node.accept().unwrap();
        let mut bytes = [1; 2];
        assert_eq!(node.handshake(&mut server).is_ok(), is_accepted, "{allowed}");
        if is_accepted {
            server.try_clone().unwrap().read_exact(&mut bytes).unwrap();
            assert_eq!(bytes, [0, 7]);
        }
    }
}

#[test]
fn slow_handshake_times_out() {
    let node = Certificates::new().network(&["peer_timeout=100ms"]);
    let mut socket = TcpStream::connect(address(&node)).unwrap();
    // The header of a record that would take minutes to arrive.
    socket.write_all(&[0x16, 3, 1, 0x3f, 0]).unwrap();
    scope(|threads| {
        threads.spawn(|| {
            while socket.write_all(&[0]).is_ok() {
                sleep(Duration::from_millis(20));
            }
        });
        let error = node.handshake(&mut node.accept().unwrap()).unwrap_err();
        assert_eq!(cause(&error), io::ErrorKind::TimedOut);
    });
}

#[test]
fn errors_name_the_unusable_file() {
    let certificates = Certificates::new();
    for (option, file, named) in [
        ("cert", "missing", "missing"),
        ("cert", "ca.key", "ca.key"),
        ("key", "ca.pem", "ca.pem"),
        ("key", "stranger.key", "node.pem"),
        ("ca", "ca.key", "ca.key"),
    ] {
        let error = certificates.try_network(&[(option, file)], &[]).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Invalid, "{error}");
        assert!(error.path().unwrap().ends_with(named), "{error}");
    }
}
