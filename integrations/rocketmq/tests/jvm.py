"""Runs Java programs, including RocketMQ's own store and broker."""

import json
import socket
import subprocess
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from types import SimpleNamespace

from server import HANG_TIMEOUT, reserve_port, wait_until

HERE = Path(__file__).resolve().parent
REPOSITORY = HERE.parents[2]
INTEROP = REPOSITORY / "tests/interop"
# Options for a process that ends before the second compiler would pay off.
SHORT_RUN = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")


def java(build, home):
    """Returns the start of a command that runs a class in the Maven output directory `build`."""
    classpath = f"{build}/classes:{(build / 'classpath.txt').read_text().strip()}"
    homes = [f"-D{name}={home}" for name in ("user.home", "java.io.tmpdir", "rocketmq.home.dir")]
    return ["java", f"@{INTEROP}/java.args", "-XX:-UsePerfData", *homes, "-cp", classpath]


def write_conf(path, settings):
    path.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    return path


def write_tables(config, topics, groups):
    """Creates `topics` (name: number of queues) and `groups` (name: whether it is FIFO)."""
    mixed = {"perm": 6, "attributes": {"message.type": "MIXED"}}
    topics = {
        name: {"topicName": name, "readQueueNums": queues, "writeQueueNums": queues} | mixed
        for name, queues in topics.items()
    }
    groups = {name: {"groupName": name, "consumeMessageOrderly": groups[name]} for name in groups}
    config.mkdir(parents=True)
    (config / "topics.json").write_text(json.dumps({"topicConfigTable": topics}))
    (config / "subscriptionGroup.json").write_text(json.dumps({"subscriptionGroupTable": groups}))


def reserve_broker_port(stack):
    """Returns a port. Also reserves the port minus 2 and the HA port, which is the next one."""
    while True:
        port = stack.enter_context(reserve_port()).getsockname()[1]
        with suppress(OSError):
            for neighbor in (port - 2, port + 1):
                stack.enter_context(reserve_port(neighbor))
            return port


def configure_broker(home, ports, settings):
    broker, names, grpc, remoting = ports
    write_conf(home / "namesrv.conf", {"listenPort": names, "bindAddress": "127.0.0.1"})
    cluster = {"namesrvAddr": f"127.0.0.1:{names}"}
    identity = {"brokerName": "broker-a", "storePathRootDir": home / "store", "listenPort": broker}
    hosts = dict.fromkeys(("brokerIP1", "brokerIP2", "bindAddress"), "127.0.0.1")
    ha = {"haListenPort": broker + 1}
    write_conf(home / "broker.conf", cluster | identity | hosts | ha | settings)
    proxy = {
        "grpcServerPort": grpc,
        "remotingListenPort": remoting,
        "enableTopicMessageTypeCheck": False,
        "grpcClientConsumerMinLongPollingTimeoutMillis": 1000,
    }
    (home / "proxy.json").write_text(json.dumps(cluster | proxy))


@contextmanager
def broker(home, settings, options, has_proxy=True):
    """Runs a name server, a broker and its gRPC proxy in one JVM, on the store in `home`/store.
    The proxy listens on all interfaces; it has no setting for the address. Without the proxy,
    `address` is that of the name server."""
    with ExitStack() as stack:
        ports = [reserve_broker_port(stack)]
        ports += [stack.enter_context(reserve_port()).getsockname()[1] for _ in range(3)]
        configure_broker(home, ports, settings)
        log = home / "broker.log"
        output = stack.enter_context(log.open("w"))
        command = [*java(HERE / "java/target/broker", home), *options, "Broker"]
        command += [] if has_proxy else ["--no-proxy"]
        process = subprocess.Popen(command, cwd=home, stdout=output, stderr=output)
        stack.callback(process.kill)
        used = ports if has_proxy else ports[:2]
        wait_until(lambda: process.poll() is not None or all(map(is_listening, used)))
        assert process.poll() is None, log.read_text()
        names, address = (f"127.0.0.1:{port}" for port in ports[1:3])
        address = address if has_proxy else names
        yield SimpleNamespace(pid=process.pid, address=address, name_server=names)
        process.terminate()
        process.wait(HANG_TIMEOUT)


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
