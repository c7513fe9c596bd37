"""Stores that move between spanlog and a real broker."""

import json

from server import spanlog


def test_store_of_a_broker_has_the_messages_that_its_client_sent(create_broker, client):
    broker = create_broker().start()
    sent = client.send(broker.name_server, "orders", range(20))
    assert len(client.consume(broker.name_server, "orders", "billing", 20)) == 20
    broker.stop()
    lines = spanlog("read", "--conf", broker.conf, "--topic", "orders", "--json").splitlines()
    assert [json.loads(line)["body"] for line in lines] == [message["body"] for message in sent]
