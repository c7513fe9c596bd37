//! Accepts connections and serves HTTP/2 on them. The proxy's own server cannot limit them.

use std::convert::Infallible;
use std::error::Error;
use std::num::NonZeroUsize;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use tokio_util::task::TaskTracker;
use tonic::Status;

use crate::connection::Connection;
use crate::forward::Forwarder;
use crate::grpc::Grpc;
use crate::request::respond;
use crate::tls::Tls;

/// Maximum number of concurrent requests of a connection.
const MAX_STREAMS: u32 = 1024;

/// Maximum size of the headers of a request. The proxy keeps some of them in a session.
const MAX_HEADER_BYTES: u32 = 8 << 10;

/// Time that a client has for the handshake, for its first authenticated request, and for a ping.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(30);

/// Time that clients have to finish their requests and read the responses before a close.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// Serves clients until the broker shuts down, then answers the requests that have begun.
pub async fn serve(listener: TcpListener, tls: Tls, grpc: Grpc, max_connections: NonZeroUsize) {
    let grpc = Arc::new(grpc);
    let tasks = TaskTracker::new();
    while let Some(accepted) = grpc.broker.shutdown.run_until_cancelled(listener.accept()).await {
        match accepted {
            Ok((_, peer)) if tasks.len() >= max_connections.get() => {
                log::warn!("refusing {peer}: --max-connections is {max_connections}");
            }
            Ok((socket, peer)) => {
                let served = serve_connection(socket, tls.clone(), Arc::clone(&grpc));
                let report = move |error| log::info!("the connection of {peer} failed: {error}");
                tasks.spawn(async move { served.await.unwrap_or_else(report) });
            }
            Err(error) => {
                log::warn!("cannot accept a connection: {error}");
                sleep(Duration::from_millis(100)).await;
            }
        }
    }
    drop(listener);
    tasks.close();
    if timeout(SHUTDOWN_TIMEOUT, tasks.wait()).await.is_err() {
        log::warn!("closing {} connections that did not finish in time", tasks.len());
    }
}

async fn serve_connection(
    socket: TcpStream,
    tls: Tls,
    grpc: Arc<Grpc>,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    socket.set_nodelay(true)?;
    let shutdown = &grpc.broker.shutdown;
    let mut forwarder = Forwarder::new(grpc.broker.cluster.as_ref());
    if let Some(leader) = forwarder.connect().await {
        let forwarded = shutdown.run_until_cancelled(forwarder.forward(socket, leader)).await;
        return Ok(forwarded.unwrap_or(Ok(()))?);
    }
    let connection = Arc::new(Connection::new(socket.peer_addr()?, shutdown.child_token()));
    let _closed = connection.closed.drop_guard_ref();
    let authenticated = connection.authenticated.notified();
    let handshake = timeout(CLIENT_TIMEOUT, tls.accept(socket));
    let Some(stream) = shutdown.run_until_cancelled(handshake).await else { return Ok(()) };
    let service = service_fn(|request| {
        let response = respond(request, Arc::clone(&grpc), Arc::clone(&connection));
        async { Ok::<_, Infallible>(response.await.unwrap_or_else(Status::into_http)) }
    });
    let mut served = pin!(protocol().serve_connection(TokioIo::new(stream??), service));
    tokio::select! {
        outcome = &mut served => return Ok(outcome?),
        Err(elapsed) = timeout(CLIENT_TIMEOUT, authenticated) => return Err(elapsed.into()),
        () = shutdown.cancelled() => {}
        () = forwarder.wait_for_leader() => connection.closing.cancel(),
    }
    served.as_mut().graceful_shutdown();
    Ok(timeout(SHUTDOWN_TIMEOUT, served).await??)
}

fn protocol() -> http2::Builder<TokioExecutor> {
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder.timer(TokioTimer::new()).auto_date_header(false).max_concurrent_streams(MAX_STREAMS);
    builder.keep_alive_interval(CLIENT_TIMEOUT).keep_alive_timeout(CLIENT_TIMEOUT);
    builder.max_header_list_size(MAX_HEADER_BYTES);
    builder
}
