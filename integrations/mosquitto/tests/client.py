"""Eclipse Paho, with calls that wait for their result."""

import time

from broker import HANG_SECONDS
from paho.mqtt import client as paho
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

V3 = paho.MQTTv311
V5 = paho.MQTTv5
NEVER = 0xFFFFFFFF


def properties(packet=PacketTypes.PUBLISH, **values):
    result = Properties(packet)
    for name, value in values.items():
        setattr(result, name, value)
    return result


class Client:
    """A connection. The session outlives it for `expiry` seconds; in MQTT 3 forever or not."""

    def __init__(self, broker, name="", version=V5, expiry=0, will=None):
        self.messages = []
        self.answers = {}
        self.is_connected = True
        self.had_session = None
        options = {"clean_session": expiry == 0} if version == V3 else {}
        api = paho.CallbackAPIVersion.VERSION2
        self.paho = paho.Client(api, name, protocol=version, reconnect_on_failure=False, **options)
        self.paho.on_connect = self.on_connect
        self.paho.on_disconnect = self.on_disconnect
        self.paho.on_message = lambda _, __, message: self.messages.append(message)
        self.paho.on_publish = self.paho.on_subscribe = self.paho.on_unsubscribe = self.on_answer
        if will:
            self.paho.will_set(**will)
        options = {}
        if version == V5:
            session = properties(PacketTypes.CONNECT, SessionExpiryInterval=expiry)
            options = {"clean_start": expiry == 0, "properties": session}
        self.paho.connect(broker.host, broker.port, keepalive=HANG_SECONDS, **options)
        assert self.run_until(lambda: self.had_session is not None)

    def on_connect(self, _client, _data, flags, reason, _properties):
        assert not reason.is_failure, reason
        self.had_session = flags.session_present

    def on_disconnect(self, *_):
        self.is_connected = False

    def on_answer(self, _client, _data, packet_id, reason, _properties):
        self.answers[packet_id] = reason

    def run_until(self, condition):
        """Returns false if the connection has ended before."""
        deadline = time.monotonic() + HANG_SECONDS
        while self.is_connected and not condition():
            assert time.monotonic() < deadline, "the broker does not answer"
            self.paho.loop(0.1)
        return condition()

    def answer(self, packet_id):
        self.run_until(lambda: packet_id in self.answers)
        return self.answers.pop(packet_id, None)

    def publish(self, topic, payload, qos=1, **options):
        """Returns true if the broker has acknowledged the message."""
        reason = self.answer(self.paho.publish(topic, payload, qos, **options).mid)
        return reason is not None and not reason.is_failure

    def subscribe(self, topic, qos=2, **options):
        [reason] = self.answer(self.paho.subscribe(topic, qos, **options)[1])
        assert not reason.is_failure

    def unsubscribe(self, topic):
        assert self.answer(self.paho.unsubscribe(topic)[1]) is not None

    def receive(self, count):
        assert self.run_until(lambda: len(self.messages) >= count)
        taken = self.messages[:count]
        del self.messages[:count]
        return taken

    def receive_all(self):
        """Returns the queued messages. A new one, which is delivered after them, ends the wait.

        The broker must accept that one: Paho does not report the refusal of a message of QoS 2.
        """
        end = f"$end/{time.monotonic_ns()}"
        self.subscribe(end)
        assert self.publish(end, "", 2)
        assert self.run_until(lambda: self.messages and self.messages[-1].topic == end)
        self.unsubscribe(end)
        return self.receive(len(self.messages))[:-1]

    def disconnect(self):
        self.paho.disconnect()
        self.run_until(lambda: not self.is_connected)


def create_session(broker, name, topic, version=V5, qos=2):
    client = Client(broker, name, version, NEVER)
    client.subscribe(topic, qos)
    client.disconnect()


def drain(broker, name, version=V5):
    """Returns the payloads that were queued for an existing session."""
    client = Client(broker, name, version, NEVER)
    assert client.had_session
    messages = client.receive_all()
    client.disconnect()
    return [message.payload for message in messages]


def retained(broker):
    client = Client(broker)
    client.subscribe("#")
    found = {message.topic: message.payload for message in client.receive_all()}
    client.disconnect()
    return found
