//! The HTTP server. It only sends documents that are already rendered, so neither a disk that hangs
//! nor a slow client delays another request.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::ready;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, ToSocketAddrs};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use hyper::header::{self, HeaderName, HeaderValue};
use hyper::http::uri::Authority;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

/// Limit on open connections, which share the process's descriptors with a store. A further one
/// ends the oldest, so idle clients cannot lock others out.
const MAX_CONNECTIONS: usize = 128;

/// Time after which a connection is closed. Each carries one request.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(30);

/// Limit on the header of a request.
const MAX_HEADER_BYTES: usize = 32 << 10;

/// Pause after a connection could not be accepted, usually for lack of descriptors.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

const TEXT: &str = "text/plain; charset=utf-8";

/// Even if a name in the page were not escaped, it could neither run a script nor load anything.
const CONTENT_POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; script-src 'self'; \
    connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'";

/// What the server sends.
#[derive(Debug, Default)]
pub struct Documents {
    /// The page at `/`.
    pub page: String,
    /// The text at `/metrics`.
    pub metrics: String,
    /// The text at `/healthz`.
    pub health: String,
    /// Selects the status of `/healthz`.
    pub is_healthy: bool,
}

/// The latest documents. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Site(Arc<Mutex<Arc<Documents>>>);

/// Parses `PORT`, which is on the loopback interface, or `HOST:PORT`.
pub fn parse_address(text: &str) -> Result<SocketAddr, String> {
    if let Ok(port) = text.parse() {
        return Ok(SocketAddr::new(Ipv4Addr::LOCALHOST.into(), port));
    }
    let found: Vec<_> = text.to_socket_addrs().into_iter().flatten().collect();
    let preferred = found.into_iter().min_by_key(SocketAddr::is_ipv6);
    preferred.ok_or_else(|| "expected PORT or HOST:PORT, such as 9470 or 0.0.0.0:9470".into())
}

impl Site {
    /// Replaces the documents.
    pub fn publish(&self, documents: Documents) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(documents);
    }

    /// Starts a thread that answers requests until the process ends.
    pub fn serve(self, listener: TcpListener) -> io::Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let is_loopback = listener.local_addr()?.ip().is_loopback();
        listener.set_nonblocking(true)?;
        let listener = runtime.block_on(async { tokio::net::TcpListener::from_std(listener) })?;
        let run = move || runtime.block_on(self.accept(listener, is_loopback));
        thread::Builder::new().name("http".into()).spawn(run).map(drop)
    }

    async fn accept(self, listener: tokio::net::TcpListener, is_loopback: bool) {
        let mut connections: VecDeque<JoinHandle<_>> = VecDeque::new();
        loop {
            let accepted = listener.accept().await;
            connections.retain(|connection| !connection.is_finished());
            if (accepted.is_err() || connections.len() == MAX_CONNECTIONS)
                && let Some(oldest) = connections.pop_front()
            {
                oldest.abort();
                drop(oldest.await);
            }
            let Ok((stream, _)) = accepted else {
                sleep(ACCEPT_RETRY).await;
                continue;
            };
            let site = self.clone();
            let respond =
                move |request| ready(Ok::<_, Infallible>(site.respond(&request, is_loopback)));
            let connection = http1::Builder::new()
                .keep_alive(false)
                .half_close(true)
                .max_buf_size(MAX_HEADER_BYTES)
                .serve_connection(TokioIo::new(stream), service_fn(respond));
            connections.push_back(tokio::spawn(timeout(CONNECTION_TIMEOUT, connection)));
        }
    }

    fn respond<B>(&self, request: &Request<B>, is_loopback: bool) -> Response<String> {
        if is_loopback && !request.headers().get_all(header::HOST).iter().all(is_local_name) {
            let text = "this server only answers to localhost and to IP addresses\n";
            return response(StatusCode::FORBIDDEN, TEXT, text);
        }
        if ![Method::GET, Method::HEAD].contains(request.method()) {
            return response(StatusCode::METHOD_NOT_ALLOWED, TEXT, "this server is read-only\n");
        }
        let documents = Arc::clone(&self.0.lock().unwrap_or_else(PoisonError::into_inner));
        let ok = |content_type, body| response(StatusCode::OK, content_type, body);
        match request.uri().path() {
            "/" => ok("text/html; charset=utf-8", &*documents.page),
            "/live.js" => ok("text/javascript; charset=utf-8", include_str!("live.js")),
            "/metrics" => ok("text/plain; version=0.0.4; charset=utf-8", &documents.metrics),
            "/healthz" if documents.is_healthy => ok(TEXT, &documents.health),
            "/healthz" => response(StatusCode::SERVICE_UNAVAILABLE, TEXT, &documents.health),
            _ => response(StatusCode::NOT_FOUND, TEXT, "not found; try /, /metrics or /healthz\n"),
        }
    }
}

/// Returns false for a `Host` that a foreign web site can have. The site could point its name at
/// 127.0.0.1, and then read the page through the operator's browser (DNS rebinding).
fn is_local_name(host: &HeaderValue) -> bool {
    let Ok(authority) = Authority::try_from(host.as_bytes()) else { return false };
    let name = authority.host();
    name.eq_ignore_ascii_case("localhost")
        || name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
}

fn response(status: StatusCode, content_type: &'static str, body: &str) -> Response<String> {
    let headers: [(HeaderName, _); 5] = [
        (header::CONTENT_TYPE, content_type),
        (header::ALLOW, "GET, HEAD"),
        (header::CACHE_CONTROL, "no-store"),
        (header::CONTENT_SECURITY_POLICY, CONTENT_POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    let mut response = Response::new(body.to_owned());
    *response.status_mut() = status;
    response
        .headers_mut()
        .extend(headers.map(|(name, text)| (name, HeaderValue::from_static(text))));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bare_port_is_on_the_loopback_interface() {
        assert_eq!(parse_address("9470").unwrap().to_string(), "127.0.0.1:9470");
        assert_eq!(parse_address("[::]:1").unwrap().to_string(), "[::]:1");
        assert!(parse_address("70000").is_err());
    }

    #[test]
    fn only_names_that_no_site_can_have_are_local() {
        let is_local = |host| is_local_name(&HeaderValue::from_static(host));
        assert!(
            ["localhost", "LOCALHOST:80", "127.0.0.1:9470", "[::1]:1"].into_iter().all(is_local)
        );
        assert!(
            !["a.example", "localhost.a.example", "127.0.0.1.a.example", ""]
                .into_iter()
                .any(is_local)
        );
    }
}
