"""Calls the official Python client on behalf of a test. clients.py describes the protocol."""

import itertools
import json
import os
import queue
import sys
from concurrent.futures import Future

import rocketmq
from rocketmq.grpc_protocol import FilterType

objects = {}
handles = itertools.count()


def register(target):
    handle = next(handles)
    objects[handle] = target
    return handle


def describe(message, target):
    assert not message.corrupted
    return {
        "handle": register(target),
        "id": message.message_id,
        "topic": message.topic,
        "body": message.body.decode(errors="replace"),
        "tag": message.tag or None,
        "keys": list(message.keys),
        "properties": dict(message.properties),
        "group": message.message_group or None,
        "attempt": message.delivery_attempt,
    }


class Inbox(queue.Queue, rocketmq.MessageListener, rocketmq.TransactionChecker):
    def ask(self, message):
        answer = Future()
        self.put(describe(message, answer))
        return answer.result()

    def consume(self, message):
        return rocketmq.ConsumeResult[self.ask(message)]

    def check(self, message):
        answer = self.ask(message).replace("UNKNOWN", "TRANSACTION_RESOLUTION_UNSPECIFIED")
        return rocketmq.TransactionResolution.Value(answer)

    def poll(self):
        try:
            return [self.get(timeout=0.2)]
        except queue.Empty:
            return []


def start(kind, *arguments, address, credentials=(), namespace="", tls=False):
    keys = rocketmq.Credentials(*credentials)
    configuration = rocketmq.ClientConfiguration(address, keys, namespace, request_timeout=120)
    client = kind(configuration, *arguments, tls_enable=tls)
    client.startup()
    return register(client)


def subscription(topic, tags, sql):
    return {
        topic: rocketmq.FilterExpression(sql or tags, FilterType.SQL if sql else FilterType.TAG)
    }


def producer(topic, inbox, **options):
    return start(rocketmq.Producer, [topic], objects[inbox], **options)


def simple(topic, group, tags="*", sql=None, **options):
    return start(rocketmq.SimpleConsumer, group, subscription(topic, tags, sql), 1, **options)


def push(topic, group, inbox, tags="*", sql=None, **options):
    topics = subscription(topic, tags, sql)
    return start(rocketmq.PushConsumer, group, objects[inbox], topics, **options)


def send(target, body, properties=(), transaction=None, **fields):
    message = rocketmq.Message()
    message.body = body.encode()
    names = {"key": "keys", "group": "message_group", "due": "delivery_timestamp"}
    for name, value in fields.items():
        setattr(message, names.get(name, name), value)
    for name in properties:
        message.add_property(name, properties[name])
    receipt = target.send(message, objects.get(transaction))
    return {"id": receipt.message_id, "recall": receipt.recall_handle}


def receive(target, count, lease):
    return [describe(message, message) for message in target.receive(count, lease)]


def renew(target, message, lease):
    target.change_invisible_duration(objects[message], lease)


CALLS = {call.__name__: call for call in (producer, simple, push, send, receive, renew)} | {
    "inbox": lambda: register(Inbox()),
    "poll": lambda target: target.poll(),
    "answer": lambda target, answer: target.set_result(answer),
    "ack": lambda target, message: target.ack(objects[message]),
    "begin": lambda target: register(target.begin_transaction()),
    "commit": lambda target: target.commit().status.code,
    "rollback": lambda target: target.rollback().status.code,
    "recall": lambda target, topic, recall: target.recall_message(topic, recall),
}


def reply(call, **arguments):
    if "target" in arguments:
        arguments["target"] = objects[arguments["target"]]
    try:
        return {"result": CALLS[call](**arguments)}
    except Exception as error:
        return {"types": [type(error).__name__], "error": str(error)}


if __name__ == "__main__":
    for line in sys.stdin:
        print(json.dumps(reply(**json.loads(line))), flush=True)
    os._exit(0)
