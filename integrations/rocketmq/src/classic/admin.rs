//! The requests with which an administrator changes topics, groups and offsets.

use rocketmq_protocol::RequestCode;
use rocketmq_protocol::code::response_code::ResponseCode;
use serde_json::json;
use spanlog::record::parse_offset_id;
use spanlog::{Position, QueueOffset};

use crate::acl::{SUB, authorize_admin};
use crate::broker::Broker;
use crate::catalog::{self, Group, TopicConfig};
use crate::classic::frame::{Request, Response, offset_table};
use crate::classic::service::Classic;
use crate::status::Reply;

impl Classic {
    pub async fn update_topic(&self, request: &Request) -> Reply<Response> {
        let config = TopicConfig {
            topic_name: request.text("topic")?.to_owned(),
            read_queue_nums: request.parse("readQueueNums")?,
            write_queue_nums: request.parse("writeQueueNums")?,
            perm: request.parse("perm")?,
        };
        self.broker.update_topic(config).await.map(|()| Response::ok())
    }

    pub async fn delete_topic(&self, request: &Request) -> Reply<Response> {
        let name = request.text("topic")?.to_owned();
        self.broker.delete_topic(name).await.map(|()| Response::ok())
    }

    pub async fn update_group(&self, request: &Request) -> Reply<Response> {
        self.broker.update_group(request.json()?).await.map(|()| Response::ok())
    }

    pub async fn delete_group(&self, request: &Request) -> Reply<Response> {
        let name = request.text("groupName")?.to_owned();
        // RocketMQ 5 has renamed the field.
        let with_progress =
            request.parse_or("removeOffset", false)? || request.parse_or("cleanOffset", false)?;
        self.broker.delete_group(name, with_progress).await.map(|()| Response::ok())
    }

    /// Moves a group to a time or to an offset, and tells its consumers, if there are any.
    pub async fn reset_offsets(&self, request: &Request) -> Reply<Response> {
        authorize_admin()?;
        let topic = request.text("topic")?;
        let group = request.text("group")?;
        let time_ms: i64 = request.parse("timestamp")?;
        let may_skip: bool = request.parse("isForce")?;
        let only_queue = u32::try_from(request.parse_or("queueId", -1)?).ok();
        let given = u64::try_from(request.parse_or("offset", -1_i64)?).ok();
        let queues = 0..self.use_topic(topic, SUB).await?.all_queues();
        if catalog::find::<Group>(&self.broker.store, group)?.is_none() {
            return Err(catalog::not_found::<Group>(group));
        }
        let subscription = self.subscription(group, topic).await?;
        let mut rows = Vec::new();
        for queue in queues.filter(|&queue| only_queue.is_none_or(|only| only == queue)) {
            let name = topic.to_owned();
            let find = move |broker: &Broker| match given.filter(|_| only_queue.is_some()) {
                Some(offset) => Ok(QueueOffset::new(offset)),
                None if time_ms < 0 => Ok(broker.bounds(&name, queue)?.max),
                None => broker.offset_at(&name, queue, time_ms),
            };
            let mut offset = self.broker.blocking(find).await?;
            if !may_skip && given.is_none() {
                offset = offset.min(self.broker.group_offset(&subscription, queue).await?);
            }
            self.broker.set_group_offset(&subscription, queue, offset).await?;
            rows.push((self.message_queue(topic, queue), json!(offset.get())));
        }
        let body = format!("{{{}}}", offset_table(&rows));
        for peer in self.members(group) {
            let reset = Response::request(RequestCode::ResetConsumerClientOffset)
                .field("topic", topic)
                .field("group", group)
                .field("timestamp", time_ms)
                .field("isForce", may_skip);
            peer.tell(reset.body(body.clone()));
        }
        Ok(Response::ok().body(body))
    }

    /// Passes a request on to a consumer: to report its state, or to consume one message.
    pub async fn ask_consumer(&self, request: &Request) -> Reply<Response> {
        authorize_admin()?;
        let id = request.text("clientId")?;
        let members = self.members(request.text("consumerGroup")?);
        let Some(peer) = members.iter().rfind(|peer| peer.client.lock().id == id) else {
            let offline = Response::new(ResponseCode::ConsumerNotOnline);
            return Ok(offline.remark(format!("the consumer {id} is not connected")));
        };
        let mut question = Response::request(request.0.request_code());
        // Without the signature, which the consumer could use again.
        for name in ["consumerGroup", "clientId", "jstackEnable", "msgId", "topic"] {
            if let Some(value) = request.optional(name) {
                question = question.field(name, value);
            }
        }
        if let Some((_, position)) = request.optional("msgId").and_then(parse_offset_id) {
            let record = self.read_record(Position::new(position)).await?;
            question = question.field("brokerName", &self.broker.name).body(record);
        }
        let answer = peer.ask(question).await?;
        let remark = answer.0.remark().map_or("", |remark| remark.as_str());
        Ok(Response::new(answer.0.code()).remark(remark).body(answer.body().to_vec()))
    }
}
