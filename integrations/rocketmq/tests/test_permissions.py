"""Every call checks the signature and the permissions of its account."""

import hmac

import pytest
from protocol import Stub, message, parts, pb, queue, receiving, seconds

ACL = """
accounts:
  - {accessKey: owner, secretKey: secret, topicPerms: [t=PUB|SUB], groupPerms: [g=SUB]}
  - {accessKey: no-group, secretKey: secret, topicPerms: [t=PUB|SUB]}
  - {accessKey: no-topic, secretKey: secret, defaultGroupPerm: SUB, topicPerms: [other=PUB]}
  - {accessKey: writer, secretKey: secret, defaultGroupPerm: SUB, defaultTopicPerm: PUB}
  - accessKey: reader
    secretKey: secret
    defaultGroupPerm: SUB
    defaultTopicPerm: PUB|SUB
    topicPerms: [t=SUB]
"""
ACCOUNTS = {"owner", "no-group", "no-topic", "writer", "reader"}
PRODUCERS, CONSUMERS = {"owner", "no-group", "writer"}, {"owner", "reader"}

TOPIC, GROUP, QUEUE = {"topic": {"name": "t"}}, {"group": {"name": "g"}}, {"message_queue": queue()}
HANDLE = {"message_id": "1", "receipt_handle": "0:0:0:0"}
ENDPOINTS = {"endpoints": {"addresses": [{"host": "localhost"}]}}
DECISION = {"message_id": "1", "transaction_id": "1", "resolution": pb.COMMIT}
TIME = {"invisible_duration": seconds(1)}
CALLS = [
    ("QueryRoute", TOPIC | ENDPOINTS, PRODUCERS | CONSUMERS),
    ("QueryAssignment", TOPIC | GROUP | ENDPOINTS, CONSUMERS | {"writer"}),
    ("SendMessage", {"messages": [message(b"x")]}, PRODUCERS),
    ("RecallMessage", TOPIC | {"recall_handle": "1"}, PRODUCERS),
    ("EndTransaction", TOPIC | DECISION, PRODUCERS),
    ("ReceiveMessage", receiving(), CONSUMERS),
    ("PullMessage", GROUP | QUEUE | {"batch_size": 1}, CONSUMERS),
    ("AckMessage", TOPIC | GROUP | {"entries": [HANDLE]}, CONSUMERS),
    ("ChangeInvisibleDuration", TOPIC | GROUP | HANDLE | TIME, CONSUMERS),
    ("ForwardMessageToDeadLetterQueue", TOPIC | GROUP | HANDLE, CONSUMERS),
    ("UpdateOffset", GROUP | QUEUE, CONSUMERS),
    ("GetOffset", GROUP | QUEUE, CONSUMERS),
    ("QueryOffset", QUEUE, CONSUMERS | {"no-group"}),
]


def start(server, acl):
    path = server.root.with_name("accounts")
    path.write_text(acl)
    return server.start("--acl", path)


def signed(server, name, secret=b"secret"):
    time = "20260101T000000Z"
    signature = hmac.new(secret, time.encode(), "sha1").hexdigest()
    text = f"MQv2-HMAC-SHA1 Credential={name}, SignedHeaders=x-mq-date-time, Signature={signature}"
    return Stub(server, metadata=[("x-mq-date-time", time), ("authorization", text)])


def code(stub, call, fields):
    response = stub.call(call, **fields)
    return parts([response] if hasattr(response, "status") else response, "status")[0].code


def test_each_call_needs_a_signature_and_its_permissions(server):
    start(server, ACL)
    stubs = {name: signed(server, name) for name in ACCOUNTS}
    strangers = [Stub(server), signed(server, "unknown"), signed(server, "owner", b"wrong")]
    for call, fields, allowed in CALLS:
        assert {code(stub, call, fields) for stub in strangers} == {pb.UNAUTHORIZED}, call
        refused = {name for name in stubs if code(stubs[name], call, fields) == pb.FORBIDDEN}
        assert refused == ACCOUNTS - allowed, call


def test_account_cannot_decide_a_transaction_of_another_topic(server):
    owner = signed(start(server, ACL), "owner")
    sent = owner.send(b"paid", message_type=pb.TRANSACTION)
    assert signed(server, "no-topic").decide(sent, pb.ROLLBACK, "other") == pb.FORBIDDEN
    assert owner.decide(sent, pb.COMMIT) == pb.OK


@pytest.mark.parametrize(
    "acl, text",
    [
        ("accounts: []", "expected an account"),
        (ACL.replace("topicPerms", "topicperms"), "unknown field `topicperms`"),
        (ACL.replace("t=SUB", "t*=DENY"), "expected NAME=PERMISSION"),
        (ACL.replace("secretKey: secret,", ""), "needs an accessKey and a secretKey"),
        (ACL + "globalWhiteRemoteAddresses: ['*']", "unknown field"),
    ],
    ids=["empty", "misspelled", "wildcard", "secret", "addresses"],
)
def test_mistakes_in_the_file_are_errors(server, acl, text):
    with pytest.raises(AssertionError):
        start(server, acl)
    assert server.process.wait() == 1 and text in server.stderr
