"""Runs RocketMQ's name server, broker and classic client. conftest.py has fixtures for them."""

import json
import shutil
import subprocess
from contextlib import ExitStack
from pathlib import Path

from jvm import INTEROP, SHORT_RUN, java, reserve_broker_port, write_conf
from server import HANG_TIMEOUT, reserve_port, wait_until

VERSIONS = ("4.9.7", "5.5.0")
BUILDS = Path(__file__).resolve().parent / "java/target"
LOGGING = INTEROP / "src/main/resources"

OPTIONS = (
    *SHORT_RUN,
    "-Xms64m",
    # Verifying classes and generating a certificate would take most of the time to start.
    "-XX:+UnlockDiagnosticVMOptions",
    "-XX:-BytecodeVerificationRemote",
    "-XX:-PrintWarnings",
    "-Dtls.server.mode=disabled",
    "-Djava.net.preferIPv4Stack=true",
    f"-Dlogback.configurationFile={LOGGING}/logback.xml",
    f"-Drmq.logback.configurationFile={LOGGING}/rmq.logback.xml",
)
SMALL_FILES = {
    "mappedFileSizeCommitLog": 1 << 20,
    "mappedFileSizeConsumeQueue": 6000,
    "maxHashSlotNum": 2000,
    "maxIndexNum": 8000,
    "mappedFileSizeTimerLog": 1 << 20,
}
# An idle 5.5.0 scans its timer wheel every second, and spins until it first saves its metrics.
IDLE = {"timerWheelEnable": "false", "transactionMetricFlushInterval": 500}
# By default, a broker on a busy machine rejects requests.
PATIENT = {
    "brokerFastFailureEnable": "false",
    "osPageCacheBusyTimeOutMills": 600_000,
    "registerBrokerTimeoutMills": 60_000,
    "syncFlushTimeout": 60_000,
    "slaveTimeout": 60_000,
}
SLAVE = {"brokerRole": "SLAVE", "brokerId": 1, "slaveReadEnable": "true"}


class Jvm:
    """A Java process whose files are in `home`. It can be started again after it has ended."""

    def __init__(self, version, home):
        self.version, self.home, self.process = version, home, None
        self._ports = ExitStack()
        (home / "conf").mkdir(parents=True)
        (home / "output.log").touch()
        for name in ("broker", "namesrv"):
            shutil.copy(LOGGING / "logback.xml", home / f"conf/logback_{name}.xml")

    @property
    def output(self):
        """The errors that all runs have logged."""
        return (self.home / "output.log").read_text(errors="replace")

    def _spawn(self, main, stdout=None):
        command = [*java(BUILDS / self.version, self.home), *OPTIONS, main]
        with (self.home / "output.log").open("a") as log:
            streams = {"stdin": subprocess.PIPE, "stdout": stdout or log, "stderr": log}
            self.process = subprocess.Popen(command, cwd=self.home, text=True, **streams)

    def kill(self):
        """Sends signal 9, if the process is running."""
        if self.process:
            with self.process:
                self.process.kill()

    def close(self):
        self.kill()
        self._ports.close()


class Servers(Jvm):
    """A JVM that runs a name server, a broker or both."""

    def _add_name_server(self):
        port = self._ports.enter_context(reserve_port()).getsockname()[1]
        write_conf(self.home / "namesrv.conf", {"listenPort": port, "bindAddress": "127.0.0.1"})
        return f"127.0.0.1:{port}"

    def start(self):
        """Starts the JVM and waits until its servers listen."""
        ready = self.home / "ready"
        ready.unlink(missing_ok=True)
        self._spawn("Servers")
        wait_until(lambda: ready.exists() or self.process.poll() is not None, lambda: self.output)
        assert ready.exists(), self.output
        return self

    def stop(self):
        """Sends SIGTERM and waits for the end of the process. A broker closes its store."""
        self.process.terminate()
        self.process.wait(HANG_TIMEOUT)
        self.process.stdin.close()


class NameServer(Servers):
    """A name server at `address`, for tests in which it has to outlive a broker."""

    def __init__(self, version, home):
        super().__init__(version, home)
        self.address = self._add_name_server()


class Broker(Servers):
    """A broker of the set broker-a. `settings` are added to its configuration file, `conf`.

    Without the address of a `name_server`, it runs one in the same JVM. The HA port listens on all
    interfaces, as do the other ports of 4.9.7: there is no setting for the address.
    """

    def __init__(self, version, home, settings=None, name_server=None):
        super().__init__(version, home)
        port = reserve_broker_port(self._ports)
        self.address, self.ha_address = f"127.0.0.1:{port}", f"127.0.0.1:{port + 1}"
        self.name_server = name_server or self._add_name_server()
        identity = {
            "brokerName": "broker-a",
            "namesrvAddr": self.name_server,
            "listenPort": port,
            "haListenPort": port + 1,
            "storePathRootDir": home / "store",
            "registerNameServerPeriod": 10_000,
        }
        hosts = dict.fromkeys(("brokerIP1", "brokerIP2", "bindAddress"), "127.0.0.1")
        self.settings = identity | hosts | SMALL_FILES | IDLE | PATIENT | (settings or {})
        self.root = Path(self.settings["storePathRootDir"])
        self.conf = write_conf(home / "broker.conf", self.settings)


class Client(Jvm):
    """The official client. Its methods take the address of a name server, and wait for a route."""

    def _request(self, action, name_server, **request):
        if not self.process:
            self._spawn("Client", subprocess.PIPE)
        request |= {"action": action, "nameServer": name_server}
        print(json.dumps(request), file=self.process.stdin, flush=True)
        response = self.process.stdout.readline()
        assert response, self.output
        return json.loads(response)

    def send(self, name_server, topic, numbers, size=0):
        """Sends a message for each number N of a range, to the queues in turn. A new topic has 4.

        The key is key-N, the tag is tag-(N % 3), and the body is message-N, padded to `size`.
        Returns status, queue, offset, key and body of each message.
        """
        numbers = {"first": numbers.start, "count": len(numbers)}
        return self._request("send", name_server, topic=topic, size=size, **numbers)

    def consume(self, name_server, topic, group, at_least=0):
        """Reads all queues from the offsets of a group to their ends, and commits the offsets.

        Repeats this until it has `at_least` messages. Returns queue, offset, position, key, tag
        and body of each.
        """
        received = []
        request = {"topic": topic, "group": group}

        def has_enough():
            received.extend(self._request("consume", name_server, **request))
            return len(received) >= at_least

        wait_until(has_enough, lambda: f"received {len(received)} of {at_least} messages")
        return received

    def query(self, name_server, topic, key):
        """Waits until the broker finds messages with a key, and returns them like `consume`."""
        return self._request("query", name_server, topic=topic, key=key)
