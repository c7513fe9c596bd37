//! Authenticates a request and limits its size before it is decoded. A decoded request can take
//! hundreds of times the memory of its bytes.

use std::convert::Infallible;
use std::io;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::{Frame, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper::{HeaderMap, Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use prost::Message;
use rocketmq_proxy::v2;
use rocketmq_proxy::v2::messaging_service_server::MessagingServiceServer;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;

use crate::acl::{ACCOUNT, Account, Acl};
use crate::broker::Broker;
use crate::connection::{CLIENT_TIMEOUT, CONNECTION, Charge, Connection};
use crate::grpc::calls::{CLIENT_ID, Grpc};
use crate::grpc::proxy::{MAX_METADATA_BYTES, max_send_bytes};

/// Maximum number of concurrent requests of a connection.
const MAX_STREAMS: u32 = 1024;

/// Maximum size of the headers of a request. The proxy keeps some of them in a session.
const MAX_HEADER_BYTES: u32 = 8 << 10;

/// Maximum size of a query for a route. The response repeats it for each queue.
const MAX_ROUTE_BYTES: usize = 2 << 10;

/// Maximum number of clients that the proxy remembers.
const MAX_SESSIONS: usize = 20_000;

/// The key of the field `Message.body`: number 4, with a length.
const BODY_KEY: usize = 4 << 3 | 2;

impl Grpc {
    /// Serves HTTP/2 on a connection. The proxy's own server cannot limit connections.
    pub async fn serve(
        self: &Arc<Self>,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        connection: &Arc<Connection>,
    ) -> io::Result<()> {
        let service = service_fn(|request| {
            let response = respond(request, Arc::clone(self), Arc::clone(connection));
            async { Ok::<_, Infallible>(response.await.unwrap_or_else(Status::into_http)) }
        });
        let mut served = pin!(protocol().serve_connection(TokioIo::new(stream), service));
        if let Some(outcome) = connection.closing.run_until_cancelled(&mut served).await {
            return outcome.map_err(io::Error::other);
        }
        served.as_mut().graceful_shutdown();
        served.await.map_err(io::Error::other)
    }
}

fn protocol() -> http2::Builder<TokioExecutor> {
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder.timer(TokioTimer::new()).auto_date_header(false).max_concurrent_streams(MAX_STREAMS);
    builder.keep_alive_interval(CLIENT_TIMEOUT).keep_alive_timeout(CLIENT_TIMEOUT);
    builder.max_header_list_size(MAX_HEADER_BYTES);
    builder
}

/// Answers a request, and counts its bytes and those of the response.
async fn respond(
    request: Request<Incoming>,
    grpc: Arc<Grpc>,
    connection: Arc<Connection>,
) -> Result<Response<Body>, Status> {
    let (mut head, body) = request.into_parts();
    let account = match grpc.broker.acl.as_ref().map(|acl| authenticate(acl, &head.headers)) {
        Some(None) => return Ok(unauthorized()),
        account => account.flatten(),
    };
    admit(&grpc.broker, account.as_deref(), &mut head.headers)?;
    let mut charge = connection.begin_request()?;
    let name = head.uri.path().rsplit('/').next();
    let is_read = matches!(name, Some("ReceiveMessage" | "PullMessage"));
    let (max_bytes, body) = match name {
        Some("SendMessage") => {
            let max_bytes = max_send_bytes(&grpc.broker);
            (max_bytes, Body::new(Full::new(read_send(body, &mut charge, max_bytes).await?)))
        }
        Some("QueryRoute" | "QueryAssignment") => (MAX_ROUTE_BYTES, Body::new(body)),
        _ => (MAX_METADATA_BYTES, Body::new(body)),
    };
    let mut service = MessagingServiceServer::from_arc(grpc).max_decoding_message_size(max_bytes);
    let call = ACCOUNT.scope(account, service.call(Request::from_parts(head, body)));
    let Ok(response) = CONNECTION.scope(Arc::clone(&connection), call).await;
    // Many requests can begin before the first one ends. A read has checked this itself.
    if !is_read {
        connection.check_unsent()?;
    }
    let count = move |frame: Frame<_>| frame.map_data(|data| connection.count_unsent(data));
    Ok(response.map(|body| Body::new(body.map_frame(count))))
}

/// Returns the account that has signed a request. The header is
/// `MQv2-HMAC-SHA1 Credential=KEY, SignedHeaders=x-mq-date-time, Signature=HEX`.
fn authenticate(acl: &Acl, headers: &HeaderMap) -> Option<Arc<Account>> {
    let fields = headers.get("authorization")?.to_str().ok()?.strip_prefix("MQv2-HMAC-SHA1 ")?;
    let field = |name| fields.split(',').find_map(|field| field.trim().strip_prefix(name));
    // Some clients append a region and a service to the key.
    let access_key = field("Credential=")?.split('/').next()?;
    let time = headers.get("x-mq-date-time")?.as_bytes();
    acl.authenticate(access_key, &[time], &hex::decode(field("Signature=")?).ok()?)
}

/// Returns a response for any call: all of them have the status in their first field.
fn unauthorized() -> Response<Body> {
    let message = "unknown access key or wrong signature".into();
    let status = Some(v2::Status { code: v2::Code::Unauthorized.into(), message });
    let encoded = v2::HeartbeatResponse { status }.encode_to_vec();
    let frame = Bytes::from([&[0][..], &(encoded.len() as u32).to_be_bytes(), &encoded].concat());
    let trailers = HeaderMap::from_iter([(Status::GRPC_STATUS, HeaderValue::from(0))]);
    let body = Full::new(frame).with_trailers(async { Some(Ok(trailers)) });
    let mut response = Response::new(Body::new(body));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    response
}

/// Ties the id of a client to its account, and checks that there is room for its session.
fn admit(
    broker: &Broker,
    account: Option<&Account>,
    headers: &mut HeaderMap,
) -> Result<(), Status> {
    let Some(id) = headers.get_mut(CLIENT_ID) else { return Ok(()) };
    if let Some(account) = account {
        // Otherwise one account could act as a client of another.
        let qualified = [account.access_key.as_bytes(), b"/", id.as_bytes()].concat();
        *id = HeaderValue::from_bytes(&qualified).expect("both parts are from headers");
    }
    let is_new = || broker.sessions.get(id.to_str().unwrap_or_default()).is_none();
    if broker.sessions.len() >= MAX_SESSIONS && is_new() {
        return Err(Status::resource_exhausted(format!("more than {MAX_SESSIONS} clients")));
    }
    Ok(())
}

/// Reads a request to send messages. Only their bodies may be large.
async fn read_send(mut body: Incoming, charge: &mut Charge, max: usize) -> Result<Bytes, Status> {
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| Status::from_error(error.into()))?;
        let Some(data) = frame.data_ref() else { continue };
        charge.receive(data.len())?;
        if bytes.len() + data.len() > max {
            return Err(Status::out_of_range(format!("the request exceeds {max} bytes")));
        }
        bytes.extend_from_slice(data);
    }
    if bytes.len() - body_bytes(&bytes) > MAX_METADATA_BYTES {
        let text = format!("the request exceeds {MAX_METADATA_BYTES} bytes without its bodies");
        return Err(Status::out_of_range(text));
    }
    Ok(bytes.into())
}

/// Returns the total size of the bodies in the first gRPC frame, a `SendMessageRequest`.
fn body_bytes(frame: &[u8]) -> usize {
    let Some((&[_, ref len @ ..], rest)) = frame.split_first_chunk::<5>() else { return 0 };
    let request = rest.get(..u32::from_be_bytes(*len) as usize).unwrap_or_default();
    let fields = fields(request).flat_map(|(_, message)| fields(message));
    fields.filter(|(key, _)| *key == BODY_KEY).map(|(_, body)| body.len()).sum()
}

/// Returns the keys and values of a protobuf message, up to the first field without a length.
fn fields(mut bytes: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    std::iter::from_fn(move || {
        let mut number = || prost::decode_length_delimiter(&mut bytes).ok();
        let key = number().filter(|key| key & 7 == 2)?;
        let len = number()?;
        Some((key, bytes.split_off(..len)?))
    })
}
