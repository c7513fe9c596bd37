//! Serves one connection: reads its frames, answers them concurrently, and writes the responses.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Acquire;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use rocketmq_protocol::code::response_code::ResponseCode;
use rocketmq_protocol::protocol::LanguageCode;
use rocketmq_protocol::{RemotingCommand, RequestCode};
use rocketmq_proxy::v2::Code;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufWriter};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{Instant, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use crate::acl::ACCOUNT;
use crate::classic::failed_queries::Query;
use crate::classic::frame::{ACCESS_KEY, MAX_HEADER_BYTES, Request, Response};
use crate::classic::peer::Peer;
use crate::classic::service::Classic;
use crate::connection::{CONNECTION, Connection};
use crate::status::{Refusal, Reply};

/// The longest frame that RocketMQ accepts. A message that is too large still gets a response.
const MAX_FRAME_BYTES: usize = 16 << 20;

/// A connection is closed after this time without a frame. Heartbeats come every 30 seconds.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// About the memory that an unanswered request takes in addition to its frame.
const REQUEST_BYTES: usize = 4 << 10;

/// The memory for a decoded field, in addition to its text.
const FIELD_BYTES: usize = 128;

/// A connection that another broker continues.
pub struct Moved<S> {
    pub stream: S,
    /// What that broker has to get first: the registration of the client, and a request that has not begun.
    pub frames: Vec<u8>,
}

impl Classic {
    /// Serves a connection until it ends or is closing. Then completes the requests that have
    /// begun, because a client does not wait for those without a response. Returns a stream that
    /// `is_plain` if the leader is to get its next frames.
    pub async fn serve<S: AsyncRead + AsyncWrite + Send + Unpin + 'static>(
        self: &Arc<Self>,
        stream: S,
        is_plain: bool,
        connection: &Arc<Connection>,
    ) -> io::Result<Option<Moved<S>>> {
        let (mut reader, writer) = tokio::io::split(stream);
        let (outbox, frames) = unbounded_channel();
        let peer = Arc::new(Peer::new(Arc::clone(connection), outbox.downgrade()));
        let closing = connection.closing.clone().drop_guard();
        let writing = AbortOnDropHandle::new(tokio::spawn(async move {
            let _closing = closing;
            write_frames(writer, frames).await
        }));
        let member = self.join(&peer);
        // The writing ends when no request has a copy of `outbox`.
        let read = self.read_requests(&mut reader, &peer, outbox);
        let outcome = self.broker.shutdown.run_until_cancelled(read).await;
        connection.closing.cancel();
        let registration = std::mem::take(&mut peer.client.lock().registration);
        drop(member);
        if is_plain
            && connection.is_moving.load(Acquire)
            && let Some(Ok(late)) = outcome
        {
            // The client sees no new connection, so it would not join its groups again.
            let registration = registration.into_iter().map(RemotingCommand::mark_oneway_rpc);
            let mut frames = Vec::new();
            for command in registration.chain(late.map(|request| request.0)) {
                frames.extend(Response(command).encode()?);
            }
            return Ok(Some(Moved { stream: reader.unsplit(writing.await??), frames }));
        }
        // Closing with unread input would reset the connection, and discard the last responses.
        let mut sink = tokio::io::sink();
        let write = async { writing.await??.shutdown().await };
        let written = tokio::join!(write, tokio::io::copy(&mut reader, &mut sink)).0;
        match outcome {
            Some(Err(error)) if error.kind() != io::ErrorKind::UnexpectedEof => Err(error),
            _ => written.map(|()| None),
        }
    }

    /// Begins each request, and returns between two frames once the connection is closing. Returns
    /// the request that was arriving at that moment, if there is one.
    async fn read_requests(
        self: &Arc<Self>,
        reader: &mut (impl AsyncRead + Unpin),
        peer: &Arc<Peer>,
        outbox: UnboundedSender<Bytes>,
    ) -> io::Result<Option<Request>> {
        let connection = &peer.connection;
        loop {
            let deadline = Instant::now() + IDLE_TIMEOUT;
            let wait = timeout_at(deadline, reader.read_u8());
            let Some(first) = connection.closing.run_until_cancelled(wait).await else {
                return Ok(None);
            };
            let frame = timeout_at(deadline, self.read_frame(first??, reader, connection)).await?;
            // Errors of the socket have other kinds.
            if let Err(error) = &frame
                && error.kind() == io::ErrorKind::Other
                && self.note_refusal(RequestCode::Unknown, true)
            {
                log::warn!("refused a frame of {}: {:.300}", connection.peer, error.to_string());
            }
            let frame = frame?;
            if connection.closing.is_cancelled() {
                return Ok(Some(frame.0));
            }
            self.begin(peer, frame, outbox.clone());
        }
    }

    /// Answers a request at once if that needs no wait, so that sends keep their order.
    fn begin(
        self: &Arc<Self>,
        peer: &Arc<Peer>,
        frame: (Request, usize),
        outbox: UnboundedSender<Bytes>,
    ) {
        let classic = Arc::clone(self);
        let connection = Arc::clone(&peer.connection);
        let peer = Arc::clone(peer);
        let mut answer = Box::pin(CONNECTION.scope(connection, async move {
            let _outbox = outbox;
            classic.answer(&peer, frame).await;
        }));
        if (&mut answer).now_or_never().is_none() {
            tokio::spawn(answer);
        }
    }

    /// Returns the frame that begins with the byte `first`, and its length.
    async fn read_frame(
        &self,
        first: u8,
        reader: &mut (impl AsyncRead + Unpin),
        connection: &Connection,
    ) -> io::Result<(Request, usize)> {
        let mut prefix = [first, 0, 0, 0];
        reader.read_exact(&mut prefix[1..]).await?;
        let len = u32::from_be_bytes(prefix);
        let bytes = len as usize;
        let limit = MAX_FRAME_BYTES.max(self.broker.max_body + MAX_HEADER_BYTES);
        if !(size_of::<u32>()..=limit).contains(&bytes) {
            return Err(io::Error::other(format!("a frame has {len} bytes, limit {limit}")));
        }
        let (request, body_len) = Request::read_header(reader, bytes).await?;
        // The signature covers the body, so it has to be held before it is authenticated.
        let mut _slot = None;
        if let Some(acl) = &self.broker.acl
            && body_len > MAX_HEADER_BYTES
            && !connection.authenticated.is_cancelled()
        {
            if !request.optional(ACCESS_KEY).is_some_and(|key| acl.has_account(key)) {
                return Err(io::Error::other("a large request has no known access key"));
            }
            _slot = self.stranger_slots.acquire().await.ok();
        }
        Ok((request.read_body(reader, body_len).await?, bytes))
    }

    async fn answer(self: &Arc<Self>, peer: &Arc<Peer>, (request, bytes): (Request, usize)) {
        if request.0.is_response_type() {
            return peer.receive_answer(request);
        }
        let connection = &peer.connection;
        let code = request.0.code();
        let kind = request.0.request_code();
        let number = request.0.opaque();
        let encoding = request.0.serialize_type();
        let is_one_way = request.0.is_oneway_rpc();
        // The Go client takes any response to this for a success, and would skip the message.
        let hides_refusal =
            request.0.language() == LanguageCode::GO && kind == RequestCode::ConsumerSendMsgBack;
        let query = (kind == RequestCode::QueryConsumerOffset).then(|| Query::of(&request));
        let response = match self.admit(peer, request, bytes).await {
            Ok(response) => response,
            Err(refusal) => {
                if let Some(query) = query {
                    peer.failed_queries.lock().add(query);
                }
                let is_known = connection.authenticated.is_cancelled();
                // That is how a producer learns that it has to create a topic.
                let is_routine =
                    kind == RequestCode::GetRouteinfoByTopic && refusal.code == Code::TopicNotFound;
                let is_unseen = is_one_way || hides_refusal;
                let is_news = !is_routine && self.note_refusal(kind, is_unseen);
                let level = if is_news { log::Level::Warn } else { log::Level::Debug };
                let text = &refusal.text;
                log::log!(level, "refused request {code} of {}: {text:.300}", connection.peer);
                if is_known && refusal.code == Code::Unauthorized {
                    // Its key was revoked, so the other consumers have to take over its queues.
                    connection.closing.cancel();
                }
                if hides_refusal {
                    return;
                }
                refusal.into()
            }
        };
        if !is_one_way {
            let command = response.0.mark_response_type().set_opaque(number);
            peer.send(Response(command.set_serialize_type(encoding)));
        }
    }

    /// Authenticates a request, counts its memory, and answers it.
    async fn admit(
        self: &Arc<Self>,
        peer: &Arc<Peer>,
        request: Request,
        bytes: usize,
    ) -> Reply<Response> {
        let unknown = || Refusal::new(Code::Unauthorized, "unknown access key or wrong signature");
        let authenticate = |acl| request.authenticate(acl).ok_or_else(unknown);
        let account = self.broker.acl.as_ref().map(authenticate).transpose()?;
        let busy = |status: tonic::Status| Refusal::new(Code::TooManyRequests, status.message());
        let mut charge = peer.connection.begin_request().map_err(busy)?;
        let fields = request.fields().count();
        charge.receive(bytes + REQUEST_BYTES + fields * FIELD_BYTES).map_err(busy)?;
        ACCOUNT.scope(account, self.dispatch(peer, request)).await
    }

    async fn dispatch(self: &Arc<Self>, peer: &Arc<Peer>, request: Request) -> Reply<Response> {
        use RequestCode::*;
        match request.0.request_code() {
            SendMessage | SendMessageV2 | SendBatchMessage => self.send(peer, request).await,
            EndTransaction => self.end_transaction(&request).await,
            PullMessage | LitePullMessage => self.pull(peer, &request).await,
            QueryConsumerOffset => self.group_offset(peer, &request).await,
            UpdateConsumerOffset => self.commit_offset(&request).await,
            ConsumerSendMsgBack => self.send_back(request).await,
            GetMaxOffset | SearchOffsetByTimestamp => self.starting_offset(peer, request).await,
            GetMinOffset | GetEarliestMsgStoreTime => self.queue_offset(request).await,
            HeartBeat => self.heartbeat(peer, &request).await,
            UnregisterClient => self.unregister(peer, &request),
            GetConsumerListByGroup => self.consumer_ids(&request),
            CheckClientConfig => self.check_filter(&request),
            LockBatchMq | UnlockBatchMq => self.lock_queues(&request).await,
            QueryMessage => self.query(request).await,
            ViewMessageById => self.view(&request).await,
            GetRouteinfoByTopic => self.route(peer, &request).await,
            GetBrokerClusterInfo => Ok(self.cluster_info(peer)),
            // Boxed, so that each waiting pull does not take the memory of these.
            _ => Box::pin(self.dispatch_admin(request)).await,
        }
    }

    /// Answers the requests that only `mqadmin` and similar tools make.
    async fn dispatch_admin(self: &Arc<Self>, request: Request) -> Reply<Response> {
        use RequestCode::*;
        match request.0.request_code() {
            UpdateAndCreateTopic => self.update_topic(&request).await,
            DeleteTopicInBroker => self.delete_topic(&request).await,
            UpdateAndCreateSubscriptionGroup => self.update_group(&request).await,
            DeleteSubscriptionGroup => self.delete_group(&request).await,
            InvokeBrokerToResetOffset => self.reset_offsets(&request).await,
            GetConsumerRunningInfo | ConsumeMessageDirectly => self.ask_consumer(&request).await,
            // The name server has no topics of its own, and no table of values.
            DeleteTopicInNamesrv | DeleteKvConfig => Ok(Response::ok()),
            GetKvConfig => Ok(Response::new(ResponseCode::QueryNotFound).remark("no such key")),
            GetAllTopicListFromNameserver | GetTopicsByCluster => {
                self.report(request, Self::topic_list).await
            }
            GetSystemTopicListFromNs | GetSystemTopicListFromBroker => {
                self.report(request, Self::system_topics).await
            }
            GetTopicConfig | GetAllTopicConfig => self.report(request, Self::topic_configs).await,
            GetSubscriptionGroupConfig | GetAllSubscriptionGroupConfig => {
                self.report(request, Self::group_configs).await
            }
            GetTopicStatsInfo => self.report(request, Self::topic_status).await,
            GetConsumeStats => self.report(request, Self::group_status).await,
            QueryTopicConsumeByWho => self.report(request, Self::groups_of_topic).await,
            QueryTopicsByConsumer => self.report(request, Self::topics_of_group).await,
            GetConsumerConnectionList => self.report(request, Self::consumer_connections).await,
            GetProducerConnectionList => self.report(request, Self::producer_connections).await,
            GetAllProducerInfo => self.report(request, Self::producers).await,
            GetBrokerConfig => self.report(request, Self::broker_config).await,
            GetBrokerRuntimeInfo => self.report(request, Self::broker_status).await,
            ViewBrokerStatsData => self.report(request, Self::rates).await,
            _ => {
                let text = format!("request {} is not supported", request.0.code());
                Err(Refusal::new(Code::NotImplemented, text))
            }
        }
    }
}

/// Writes the frames that are ready with one system call, if they are small.
async fn write_frames<W: AsyncWrite + Unpin>(
    writer: W,
    mut frames: UnboundedReceiver<Bytes>,
) -> io::Result<W> {
    let mut writer = BufWriter::new(writer);
    while let Some(frame) = frames.recv().await {
        writer.write_all(&frame).await?;
        if frames.is_empty() {
            writer.flush().await?;
        }
    }
    writer.flush().await?;
    Ok(writer.into_inner())
}
