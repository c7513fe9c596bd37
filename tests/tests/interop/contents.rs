//! The contents of a store, in the format of RocketMQ's answers.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::SocketAddr;

use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use spanlog::read::ReadStatus;
use spanlog::record::{MessageView, property};
use spanlog::report::QueueReport;
use spanlog::{QueueOffset, ReadLimits, Store};

/// Returns the contents as read by spanlog: the bounds of the log, and for each queue its bounds,
/// index entries and messages.
pub fn read_contents(store: &Store) -> Value {
    store.wait_indexed().expect("wait_indexed failed");
    let watermarks = store.watermarks().unwrap();
    let queues = store.queues().unwrap().into_iter().filter(|queue| queue.bounds.max.get() > 0);
    let queues: Vec<_> = queues.map(|queue| queue_of(store, &queue)).collect();
    json!({
        "minPhyOffset": watermarks.start.get(),
        "maxPhyOffset": watermarks.appended.get(),
        "queues": queues,
    })
}

/// Removes the fields of RocketMQ's answer that spanlog's does not have.
pub fn comparable(mut answer: Value) -> Value {
    let fields = answer.as_object_mut().expect("expected an object");
    fields.remove("abortBefore");
    fields.remove("keys");
    for queue in fields["queues"].as_array_mut().expect("expected an array") {
        let queue = queue.as_object_mut().expect("expected an object");
        queue.remove("byTime");
        assert_eq!(queue.remove("misses"), Some(json!([])), "{queue:?}");
    }
    answer
}

/// Compares queue by queue, so that a failure shows the difference.
#[track_caller]
pub fn check_same(found: &Value, expected: &Value) {
    let names = |answer: &Value| {
        let queues = answer["queues"].as_array().expect("expected an array").iter();
        queues.map(|queue| format!("{}/{}", queue["topic"], queue["queueId"])).collect::<Vec<_>>()
    };
    assert_eq!(names(found), names(expected));
    let pairs = found["queues"].as_array().into_iter().flatten();
    for (at, queue) in pairs.enumerate() {
        assert_eq!(queue, &expected["queues"][at]);
    }
    assert_eq!(found, expected);
}

/// Removes the delivery times from the index entries of scheduled messages. When 4.9.8 rebuilds
/// them in recovery, it has not loaded its delay levels yet and writes 0.
pub fn without_delivery_times(mut answer: Value) -> Value {
    for queue in answer["queues"].as_array_mut().expect("expected an array") {
        let units = queue["units"].as_array_mut().expect("expected an array");
        units.iter_mut().filter(|unit| unit[2].as_i64() > Some(1 << 32)).for_each(|unit| {
            unit[2] = json!(0);
        });
    }
    answer
}

/// Returns the hashes of the bodies in a queue, in order.
pub fn bodies(answer: &Value, topic: &str, queue: u32) -> Vec<String> {
    let queues = answer["queues"].as_array().expect("expected an array");
    let found = queues
        .iter()
        .find(|candidate| candidate["topic"] == topic && candidate["queueId"] == queue);
    let messages =
        found.map(|candidate| candidate["messages"].as_array().expect("expected an array"));
    let body =
        |message: &Value| message["bodySha256"].as_str().expect("expected a hash").to_owned();
    messages.into_iter().flatten().map(body).collect()
}

/// Returns the number of messages in all queues.
pub fn count(answer: &Value) -> usize {
    let queues = answer["queues"].as_array().expect("expected an array").iter();
    queues.map(|queue| queue["messages"].as_array().expect("expected an array").len()).sum()
}

fn queue_of(store: &Store, queue: &QueueReport) -> Value {
    let mut units = Vec::new();
    let mut messages = Vec::new();
    let mut from = queue.bounds.min;
    loop {
        let batch = store.read(&queue.topic, queue.queue, from, ReadLimits::new());
        let batch = batch.expect("read failed");
        if !matches!(batch.status(), ReadStatus::Found | ReadStatus::Removed) {
            break;
        }
        for stored in &batch {
            let view = stored.decode_verified().expect("invalid record");
            units.push(json!([view.position().get(), view.size(), view.tag_code()]));
            messages.push(message(&view, stored.queue_offset()));
        }
        from = batch.next();
    }
    json!({
        "topic": queue.topic,
        "queueId": queue.queue,
        "min": queue.bounds.min.get(),
        "max": queue.bounds.max.get(),
        "units": units,
        "messages": messages,
    })
}

fn message(view: &MessageView<'_>, offset: QueueOffset) -> Value {
    assert_eq!(view.queue_offset(), offset);
    let properties: BTreeMap<_, _> = view.stored_properties().collect();
    let mut answer = json!({
        "position": view.position().get(),
        "size": view.size(),
        "sha256": sha256(view.bytes()),
        "offset": offset.get(),
        "topic": view.topic(),
        "bodyLength": view.stored_body().len(),
        "bodySha256": sha256(view.stored_body()),
        "tags": view.tags(),
        "keys": view.property(property::KEYS),
        "flag": view.flag(),
        "sysFlag": view.sys_flag(),
        "reconsumeTimes": view.reconsume_times(),
        "preparedTransactionOffset": view.prepared_position(),
        "bornTimestamp": view.born_ms(),
        "storeTimestamp": view.store_ms(),
        "bornHost": host(view.born_host()),
        "storeHost": host(view.store_host()),
        "properties": properties,
    });
    if view.is_compressed()
        && let Ok(body) = view.body()
    {
        answer["decompressedSha256"] = json!(sha256(&body));
    }
    answer
}

/// Formats an address like Java, which does not abbreviate zeros.
fn host(host: SocketAddr) -> String {
    match host {
        SocketAddr::V4(host) => host.to_string(),
        SocketAddr::V6(host) => {
            let parts = host.ip().segments().map(|part| format!("{part:x}"));
            format!("[{}]:{}", parts.join(":"), host.port())
        }
    }
}

pub fn sha256(bytes: &[u8]) -> String {
    let mut text = String::new();
    for byte in Sha256::digest(bytes) {
        write!(text, "{byte:02x}").expect("writing to a string cannot fail");
    }
    text
}
