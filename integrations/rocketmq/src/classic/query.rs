//! Finds messages by key and by id, and offsets by time.

use rocketmq_protocol::RequestCode;
use rocketmq_protocol::code::response_code::ResponseCode;
use spanlog::read::{KeyKind, KeyQuery};
use spanlog::{Position, QueueOffset};

use crate::acl::{ANY, SUB};
use crate::broker::{Broker, client_time_ms};
use crate::classic::frame::{BY_UNIQUE_ID, Request, Response};
use crate::classic::service::Classic;
use crate::connection::CONNECTION;
use crate::statistics::now_ms;
use crate::status::Reply;

/// Maximum number of messages that a query returns, as in RocketMQ.
const MAX_MESSAGES: usize = 64;

/// A query returns no further messages once it has this many bytes. Clients take 16 MiB.
const MAX_BYTES: usize = 8 << 20;

impl Classic {
    pub async fn query(&self, request: Request) -> Reply<Response> {
        self.use_topic(request.text("topic")?, SUB).await?;
        let kind = match request.optional("indexType") {
            _ if request.parse_or(BY_UNIQUE_ID, false)? => KeyKind::UniqueId,
            Some("U") => KeyKind::UniqueId,
            Some("T") => KeyKind::Tag,
            _ => KeyKind::Key,
        };
        let query = KeyQuery::new()
            .from_ms(client_time_ms(request.parse("beginTimestamp")?))
            .to_ms(client_time_ms(request.parse("endTimestamp")?))
            .max_messages(request.parse::<usize>("maxNum")?.min(MAX_MESSAGES))
            .kind(kind);
        let permit = CONNECTION.get().begin_read().await?;
        let find = move |Broker { store, .. }: &Broker| {
            let _permit = permit;
            let mut records = Vec::new();
            for stored in store.query(request.text("topic")?, request.text("key")?, &query)?.iter()
            {
                if records.len() < MAX_BYTES {
                    records.extend_from_slice(stored.decode_verified()?.bytes());
                }
            }
            if records.is_empty() {
                return Ok(
                    Response::new(ResponseCode::QueryNotFound).remark("no message has this key")
                );
            }
            // A query also searches what the index does not have yet.
            let response = Response::ok()
                .field("indexLastUpdateTimestamp", now_ms())
                .field("indexLastUpdatePhyoffset", store.watermarks()?.indexed);
            Ok(response.body(records))
        };
        self.broker.blocking(find).await
    }

    pub async fn view(&self, request: &Request) -> Reply<Response> {
        let _permit = CONNECTION.get().begin_read().await?;
        Ok(Response::ok().body(self.read_record(Position::new(request.parse("offset")?)).await?))
    }

    /// Returns a bound of a queue, the offset for a time, or the time of its first message.
    pub async fn queue_offset(&self, request: Request) -> Reply<Response> {
        self.use_topic(request.text("topic")?, ANY).await?;
        let find = move |broker: &Broker| {
            let topic = request.text("topic")?;
            let queue = request.parse("queueId")?;
            let bounds = broker.bounds(topic, queue)?;
            let offset = match request.0.request_code() {
                RequestCode::GetMinOffset => bounds.min,
                RequestCode::GetMaxOffset => bounds.max,
                RequestCode::GetEarliestMsgStoreTime => {
                    let time_ms = stored_ms(broker, topic, queue, bounds.min).unwrap_or(-1);
                    return Ok(Response::ok().field("timestamp", time_ms));
                }
                _ => broker.offset_at(topic, queue, request.parse("timestamp")?)?,
            };
            Ok(Response::ok().field("offset", offset))
        };
        self.broker.blocking(find).await
    }
}

/// Returns the store time of a message, if it can be read.
pub fn stored_ms(broker: &Broker, topic: &str, queue: u32, offset: QueueOffset) -> Option<i64> {
    Some(broker.read_one(topic, queue, offset).ok()?.get(0)?.decode().ok()?.store_ms())
}
