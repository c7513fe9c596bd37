"""TLS, namespaces and access keys, with the official clients."""

import subprocess
from contextlib import contextmanager

import pytest
from clients import ClientError

ACL = """\
accounts:
  - accessKey: shop-key
    secretKey: shop-secret
    defaultTopicPerm: DENY
    defaultGroupPerm: DENY
    topicPerms:
      - orders=PUB|SUB
      - prices=SUB
    groupPerms:
      - billing=SUB
"""


def test_java_connects_with_its_default_of_tls(server, start_driver):
    server.start()
    clients = start_driver("java")
    clients.producer(tls=True).send("encrypted")
    clients.producer().send("plain")
    clients.push(tls=True).expect("encrypted", "plain")


def test_a_certificate_makes_tls_mandatory(server, start_driver, language, tmp_path, monkeypatch):
    certificate, key = tmp_path / "certificate.pem", tmp_path / "key.pem"
    request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=broker -addext"
    files = ["-out", certificate, "-keyout", key]
    subprocess.run([*request.split(), "subjectAltName=IP:127.0.0.1", *files], check=True)
    server.start("--tls-cert", certificate, "--tls-key", key)
    # The Python client verifies the certificate; the Java client accepts any.
    monkeypatch.setenv("GRPC_DEFAULT_SSL_ROOTS_FILE_PATH", str(certificate))
    clients = start_driver(language)
    with pytest.raises(ClientError):
        clients.producer().send("plain")
    clients.producer(tls=True).send("encrypted")
    clients.simple(tls=True).expect("encrypted")


def test_namespaces_separate_topics_of_the_same_name(server, clients):
    server.start()
    clients.producer().send("global")
    producer = clients.producer(namespace="shop")
    producer.send("plain")
    producer.commit(producer.prepare("committed"))
    clients.simple(namespace="shop").expect("plain", "committed")
    clients.push(group="audit", namespace="shop").expect("plain", "committed")
    clients.simple().expect("global")


@contextmanager
def refused():
    with pytest.raises(ClientError) as raised:
        yield
    # The Python client reports a refused route query as a plain Exception.
    assert raised.value.types[-1] in ("UnauthorizedException", "ForbiddenException", "Exception")


def test_access_keys_allow_only_what_the_acl_lists(server, clients, tmp_path):
    (tmp_path / "plain_acl.yml").write_text(ACL)
    server.start("--acl", tmp_path / "plain_acl.yml")
    keys = ["shop-key", "shop-secret"]
    producer = clients.producer(credentials=keys)
    producer.commit(producer.prepare("committed"))
    with refused():
        clients.producer().send("anonymous")
    for wrong in (["shop-key", "wrong-secret"], ["wrong-key", "shop-secret"]):
        with refused():
            clients.producer(credentials=wrong).send("forged")
    for producer.topic in ("prices", "salaries"):
        with refused():
            producer.send("forbidden")
    with refused():
        clients.simple("salaries", credentials=keys).receive()
    with refused():
        clients.simple(group="audit", credentials=keys).receive()
    clients.simple(credentials=keys).expect("committed")
    clients.producer(credentials=keys).send("allowed")
    clients.push(credentials=keys).expect("allowed")
