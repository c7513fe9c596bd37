//! Accepts connections and serves HTTP/2 on them. The proxy's own server cannot limit them.

use std::convert::Infallible;
use std::error::Error;
use std::num::NonZeroUsize;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rocketmq_proxy::v2::messaging_service_server::MessagingServiceServer;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tokio_util::task::TaskTracker;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::transport::server::TcpConnectInfo;

use crate::connection::{CONNECTION, Connection};
use crate::grpc::Grpc;
use crate::proxy::max_request_bytes;
use crate::tls::Tls;

/// Maximum number of concurrent requests of a connection.
const MAX_STREAMS: u32 = 1024;

/// Time that a client has for the handshake, for its first request, and for answering a ping.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(30);

/// Time that clients have to finish their requests and read the responses during a shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// Serves clients until the broker shuts down, then answers the requests that have begun.
pub async fn serve(listener: TcpListener, tls: Tls, grpc: Grpc, max_connections: NonZeroUsize) {
    let (grpc, tasks) = (Arc::new(grpc), TaskTracker::new());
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
    let connection = Arc::new(Connection::new(socket.peer_addr()?));
    let _closed = connection.closed.drop_guard_ref();
    let (shutdown, requested) = (&grpc.broker.shutdown, Notify::new());
    let handshake = timeout(CLIENT_TIMEOUT, tls.accept(socket));
    let Some(stream) = shutdown.run_until_cancelled(handshake).await else { return Ok(()) };
    let service = service_fn(|request| {
        requested.notify_one();
        CONNECTION.scope(Arc::clone(&connection), respond(request, Arc::clone(&grpc)))
    });
    let mut served = pin!(protocol().serve_connection(TokioIo::new(stream??), service));
    tokio::select! {
        outcome = &mut served => return Ok(outcome?),
        Err(elapsed) = timeout(CLIENT_TIMEOUT, requested.notified()) => return Err(elapsed.into()),
        () = shutdown.cancelled() => served.as_mut().graceful_shutdown(),
    }
    Ok(served.await?)
}

fn protocol() -> http2::Builder<TokioExecutor> {
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder.timer(TokioTimer::new()).auto_date_header(false).max_concurrent_streams(MAX_STREAMS);
    builder.keep_alive_interval(CLIENT_TIMEOUT).keep_alive_timeout(CLIENT_TIMEOUT);
    builder
}

/// Answers a request, and counts its bytes and those of the response.
async fn respond(
    mut request: Request<Incoming>,
    grpc: Arc<Grpc>,
) -> Result<Response<Body>, Infallible> {
    let connection = CONNECTION.get();
    let addresses = TcpConnectInfo { local_addr: None, remote_addr: Some(connection.peer) };
    request.extensions_mut().insert(addresses);
    // The charge lasts until the response begins, or longer if the request is a stream.
    let charge = Arc::new(connection.begin_request());
    let counter = Arc::clone(&charge);
    let request = request.map(|body| {
        StreamBody::new(body.into_data_stream().map(move |data| {
            let data = data.map_err(|error| Status::from_error(error.into()))?;
            counter.receive(data.len()).map(|()| Frame::data(data))
        }))
    });
    let max_bytes = max_request_bytes(&grpc.broker);
    let mut service = MessagingServiceServer::from_arc(grpc).max_decoding_message_size(max_bytes);
    let count = move |frame: Frame<_>| frame.map_data(|data| connection.count_unsent(data));
    Ok(service.call(request).await?.map(|body| Body::new(body.map_frame(count))))
}
