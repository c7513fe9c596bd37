from contextlib import closing

import pytest

pytest.register_assert_rewrite("group", "node", "rocketmq", "server")

from etcd import Etcd  # noqa: E402
from node import Node  # noqa: E402
from rocketmq import VERSIONS, Broker, Client, NameServer  # noqa: E402


@pytest.fixture(params=VERSIONS)
def version(request):
    """The version of RocketMQ. The test runs once per version."""
    return request.param


@pytest.fixture
def create_jvm(version, tmp_path):
    """Creates processes that are killed after the test. Their output is shown if it fails."""
    created = []

    def create(kind, *arguments):
        home = tmp_path / f"{kind.__name__.lower()}-{len(created)}"
        created.append(kind(version, home, *arguments))
        return created[-1]

    yield create
    for jvm in created:
        jvm.close()
        print(f"== {jvm.home.name}\n{jvm.output}")


@pytest.fixture
def create_broker(create_jvm):
    """A function that configures a Broker, which the test has to start."""
    return lambda settings=None, name_server=None: create_jvm(Broker, settings, name_server)


@pytest.fixture
def name_server(create_jvm):
    """The address of a name server that runs in its own JVM."""
    return create_jvm(NameServer).start().address


@pytest.fixture
def client(create_jvm):
    return create_jvm(Client)


@pytest.fixture
def group_options(tmp_path):
    """Starts etcd. Returns the options of a node, whose lease outlasts a busy machine."""
    with closing(Etcd(tmp_path / "etcd")) as etcd:
        yield [*etcd.start().options, "--group=orders", "--lease=60s"]


@pytest.fixture
def create_node(tmp_path):
    """A function that returns a Node with a name. Its output is shown if the test fails."""
    created = []

    def create(name):
        created.append(Node(tmp_path / name))
        return created[-1]

    yield create
    for node in created:
        node.close()
        print(f"== {node.root.name}\n{node.output}")
