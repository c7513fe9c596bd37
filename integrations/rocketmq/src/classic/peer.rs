//! A connected client: the groups that it has joined, and the frames that wait to be sent to it.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rocketmq_protocol::RemotingCommand;
use rocketmq_protocol::protocol::LanguageCode;
use rocketmq_proxy::v2::Code;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc::WeakUnboundedSender;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::acl::Account;
use crate::classic::failed_queries::FailedQueries;
use crate::classic::frame::{Request, Response};
use crate::classic::lenient::{self, Constant};
use crate::connection::Connection;
use crate::status::{Refusal, Reply};
use crate::subscription::Filter;

/// Time that a client has to answer a request of the broker.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// One connection.
pub struct Peer {
    pub connection: Arc<Connection>,
    pub client: Mutex<Client>,
    pub failed_queries: Mutex<FailedQueries>,
    outbox: WeakUnboundedSender<Bytes>,
    /// The requests of the broker that wait for an answer, by number.
    asked: Mutex<HashMap<i32, oneshot::Sender<Request>>>,
}

/// What a client has said about itself.
#[derive(Default)]
pub struct Client {
    pub id: String,
    pub language: LanguageCode,
    pub version: i32,
    /// Its last heartbeat, and the requests with which it has left groups since.
    pub registration: Vec<RemotingCommand>,
    /// The time of its last heartbeat, in milliseconds since 1970.
    pub heartbeat_ms: i64,
    /// `None` without access control.
    pub account: Option<Arc<Account>>,
    pub producer_groups: HashSet<String>,
    /// By group.
    pub consumers: HashMap<String, Arc<Consumer>>,
}

/// A consumer in a heartbeat.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Consumer {
    pub group_name: String,
    #[serde(default, deserialize_with = "lenient::consume_type")]
    pub consume_type: Constant,
    #[serde(default, deserialize_with = "lenient::message_model")]
    pub message_model: Constant,
    #[serde(default, deserialize_with = "lenient::start")]
    pub consume_from_where: Constant,
    pub subscription_data_set: Option<Vec<Interest>>,
}

/// A topic and a filter, which RocketMQ calls subscription data.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Interest {
    pub topic: String,
    pub sub_string: Option<String>,
    pub expression_type: Option<String>,
    /// It grows when the consumer changes its filter.
    #[serde(default, deserialize_with = "lenient::number")]
    pub sub_version: i64,
    /// Parsed by the first pull.
    #[serde(skip)]
    pub filter: OnceLock<Reply<Arc<Filter>>>,
}

impl Peer {
    pub fn new(connection: Arc<Connection>, outbox: WeakUnboundedSender<Bytes>) -> Self {
        Self {
            connection,
            client: Mutex::default(),
            failed_queries: Mutex::default(),
            outbox,
            asked: Mutex::default(),
        }
    }

    /// Queues a frame. Closes the connection if the client has stopped reading.
    pub fn send(&self, frame: Response) {
        let connection = &self.connection;
        let has_room = connection.check_unsent().map_err(|status| status.message().to_owned());
        match has_room.and_then(|()| frame.encode().map_err(|error| error.to_string())) {
            Ok(bytes) => {
                drop(self.outbox.upgrade().map(|to| to.send(connection.count_unsent(bytes))))
            }
            Err(text) => {
                log::info!("closing the connection of {}: {text}", connection.peer);
                connection.closing.cancel();
            }
        }
    }

    /// Sends a request that has no response.
    pub fn tell(&self, request: Response) {
        self.send(Response(request.0.mark_oneway_rpc()));
    }

    /// Sends a request, and returns the answer.
    pub async fn ask(&self, request: Response) -> Reply<Request> {
        let number = request.0.opaque();
        let (sender, receiver) = oneshot::channel();
        self.asked.lock().insert(number, sender);
        self.send(request);
        let answer = timeout(ANSWER_TIMEOUT, receiver).await;
        self.asked.lock().remove(&number);
        let silent = || Refusal::new(Code::RequestTimeout, "the client has not answered");
        answer.ok().and_then(Result::ok).ok_or_else(silent)
    }

    /// Passes on the answer to a request of the broker.
    pub fn receive_answer(&self, answer: Request) {
        if let Some(sender) = self.asked.lock().remove(&answer.0.opaque()) {
            let _ = sender.send(answer);
        }
    }

    /// Returns its consumer of a group.
    pub fn consumer(&self, group: &str) -> Option<Arc<Consumer>> {
        self.client.lock().consumers.get(group).cloned()
    }
}

impl Consumer {
    pub fn interests(&self) -> &[Interest] {
        self.subscription_data_set.as_deref().unwrap_or_default()
    }

    pub fn interest(&self, topic: &str) -> Option<&Interest> {
        self.interests().iter().find(|interest| interest.topic == topic)
    }
}
