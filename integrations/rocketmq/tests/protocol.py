"""Calls the server without a client library, for requests that the official clients never make."""

import socket
import uuid

import grpc
import h2.connection
import h2.events
from rocketmq.grpc_protocol import definition_pb2 as pb
from rocketmq.grpc_protocol import service_pb2, service_pb2_grpc
from server import HANG_TIMEOUT

CLIENT_ID = "x-mq-client-id"


def seconds(value):
    return {"seconds": int(value), "nanos": int(value % 1 * 1e9)}


def queue(topic="t"):
    return {"topic": {"name": topic}, "id": 0}


def message(body, topic="t", properties=None, **system):
    return {
        "topic": {"name": topic},
        "body": body,
        "user_properties": properties,
        "system_properties": {"message_id": uuid.uuid4().hex, **system},
    }


def receiving(group="g", topic="t", invisible=3600, wait=0, count=32, **fields):
    """Returns the fields of a request to receive messages."""
    return {
        "group": {"name": group},
        "message_queue": queue(topic),
        "batch_size": count,
        "invisible_duration": seconds(invisible),
        "long_polling_timeout": seconds(wait),
        **fields,
    }


def parts(responses, name):
    return [getattr(item, name) for item in responses if item.HasField(name)]


def bodies(messages):
    return [message.body for message in messages]


class Stub:
    """One gRPC connection."""

    def __init__(self, server, client="protocol", metadata=()):
        options = [("grpc.use_local_subchannel_pool", 1), ("grpc.max_receive_message_length", -1)]
        options += [("grpc.enable_http_proxy", 0), ("grpc.enable_retries", 0)]
        self.channel = grpc.insecure_channel(server.address, options)
        self._service = service_pb2_grpc.MessagingServiceStub(self.channel)
        self._options = {"metadata": [(CLIENT_ID, client), *metadata], "timeout": HANG_TIMEOUT}

    def call(self, name, **fields):
        request = getattr(service_pb2, name + "Request")(**fields)
        return getattr(self._service, name)(request, **self._options)

    def try_send(self, *arguments, **fields):
        return self.call("SendMessage", messages=[message(*arguments, **fields)])

    def send(self, *arguments, **fields):
        response = self.try_send(*arguments, **fields)
        assert response.status.code == pb.OK, response.status
        return response.entries[0]

    def try_receive(self, **fields):
        """Returns the status code and the messages."""
        responses = list(self.call("ReceiveMessage", **receiving(**fields)))
        return parts(responses, "status")[0].code, parts(responses, "message")

    def receive(self, **fields):
        """Waits for messages."""
        for _ in range(int(HANG_TIMEOUT) // 20 + 1):
            code, messages = self.try_receive(wait=20, **fields)
            if code != pb.MESSAGE_NOT_FOUND:
                break
        assert code == pb.OK
        return messages

    def ack(self, handle):
        entries = [{"message_id": "unused", "receipt_handle": handle}]
        names = {"group": {"name": "g"}, "topic": {"name": "t"}}
        return self.call("AckMessage", entries=entries, **names).status.code

    def set_invisible(self, handle, time):
        fields = {"receipt_handle": handle, "invisible_duration": seconds(time)}
        names = {"group": {"name": "g"}, "topic": {"name": "t"}}
        return self.call("ChangeInvisibleDuration", **fields, **names).status.code

    def decide(self, sent, resolution, topic="t"):
        ids = {"message_id": sent.message_id, "transaction_id": sent.transaction_id}
        response = self.call("EndTransaction", topic={"name": topic}, resolution=resolution, **ids)
        return response.status.code


class Http2:
    """A connection that can send a part of a request, and never reads more than 64 KiB of data."""

    def __init__(self, server):
        self.socket = socket.create_connection(("127.0.0.1", server.port), HANG_TIMEOUT)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.state = h2.connection.H2Connection()
        self.state.initiate_connection()
        self.headers = {}

    def begin(self, name, **fields):
        """Sends the headers of a request. Returns its stream and its body."""
        stream = self.state.get_next_available_stream_id()
        headers = [(":method", "POST"), (":scheme", "http"), (":authority", "localhost")]
        headers += [(":path", f"/apache.rocketmq.v2.MessagingService/{name}"), (CLIENT_ID, "slow")]
        self.state.send_headers(stream, [*headers, ("content-type", "application/grpc")])
        body = getattr(service_pb2, name + "Request")(**fields).SerializeToString()
        return stream, len(body).to_bytes(5) + body

    def write(self, stream, data, end=True):
        """Sends data, until the server responds."""
        data = memoryview(data)
        while data and stream not in self.headers:
            if size := min(len(data), 16384, self.state.local_flow_control_window(stream)):
                self.state.send_data(stream, bytes(data[:size]), end and size == len(data))
                data = data[size:]
            else:
                self.exchange()
        self.socket.sendall(self.state.data_to_send())

    def exchange(self):
        self.socket.sendall(self.state.data_to_send())
        received = self.socket.recv(1 << 16)
        assert received, "the server closed the connection"
        for event in self.state.receive_data(received):
            if isinstance(event, h2.events.ResponseReceived):
                self.headers[event.stream_id] = dict(event.headers)
